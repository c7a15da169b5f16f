//! End-to-end tests of replica sets, with one process for each replica.

#![cfg(unix)]

#[cfg(target_os = "linux")]
mod chaos;
mod commands;
mod conversion;
mod failover;
mod gateway;
mod recovery;
mod retention;
mod set;
mod successor;
#[path = "../it/support/mod.rs"]
#[allow(dead_code, unused_imports)]
mod support;
