//! Tests of the protocol core through its public API, as a driver uses it.

mod failover;
mod groups;
mod interest;
mod invariants;
mod leaves;
mod requests;
mod retained;
mod routing;
mod sessions;
mod status;
mod streams;
mod support;
mod timeouts;
mod trace;
mod transcript;
