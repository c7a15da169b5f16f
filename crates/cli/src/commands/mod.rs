//! One module per command.

pub(crate) mod access;
pub(crate) mod advertise;
pub(crate) mod backup;
pub(crate) mod config;
pub(crate) mod demo;
pub(crate) mod durable;
pub(crate) mod filter;
pub(crate) mod fleet;
#[cfg_attr(not(feature = "gateway"), path = "no_gateway.rs")]
pub(crate) mod gateway;
pub(crate) mod key;
pub(crate) mod live;
pub(crate) mod log;
pub(crate) mod network;
pub(crate) mod pages;
pub(crate) mod producer;
#[cfg(feature = "gateway")]
pub(crate) mod provision;
pub(crate) mod publish;
pub(crate) mod replicas;
pub(crate) mod request;
pub(crate) mod run;
pub(crate) mod set;
#[cfg(feature = "gateway")]
mod site;
pub(crate) mod status;
pub(crate) mod subscribe;
pub(crate) mod tables;
#[cfg(feature = "gateway")]
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod trace;
pub(crate) mod wake;
