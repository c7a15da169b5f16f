//! End-to-end tests of the built program. Those that send signals or run shell commands need Unix.

#![cfg_attr(not(unix), allow(dead_code, unused_imports))]

#[cfg(target_os = "linux")]
mod bookkeeping;
mod closed_network;
mod config;
mod config_rules;
mod consumers;
mod delays;
mod demo;
#[cfg(target_os = "linux")]
mod device;
mod documents;
mod durable;
#[cfg(feature = "gateway")]
mod environment;
mod filter_sets;
mod filters;
mod fleet;
mod gateway;
mod groups;
mod health;
mod import;
mod input;
mod leaves;
mod live;
#[cfg(all(unix, feature = "gateway"))]
mod load_balancer;
mod logging;
mod manual;
mod mesh;
mod mosquitto;
mod network;
mod old_data;
#[cfg(feature = "gateway")]
mod provision;
#[cfg(feature = "websocket")]
mod proxy;
#[cfg(unix)]
mod real;
mod recovery;
mod reload;
mod requests;
#[cfg(target_os = "linux")]
mod reserves;
mod restarts;
#[cfg(feature = "gateway")]
mod stored_state;
mod stored_tables;
mod support;
mod topics;
mod usage;
#[cfg(all(unix, feature = "gateway"))]
mod whole_records;
