//! Measures forwarding over loopback from a publisher through a chain of brokers to subscribers, for Enroute and other
//! systems.
//!
//! Every broker and client is a separate process, controlled by JSON lines on its standard input and output. The
//! systems alternate in each case and round, so that ratios are reliable on a noisy machine. CPU time and memory are
//! read from `/proc`, so the benchmark needs Linux.
//!
//! - [`input`]: the events and the background subscriptions.
//! - [`foreign`]: the clients and brokers that hold those subscriptions, and a bare matcher for comparison.
//! - [`role`]: the control protocol, and the publisher and subscriber loops that all systems share.
//! - [`enroute`], [`stream`]: Enroute, and bare libp2p streams with copying relays as a baseline. Zenoh, NATS and
//!   Mosquitto are run by the program in `crates/tools/bench/peers` and by the programs that `servers` starts.
//! - [`process`], [`network`], [`mod@run`], [`report`]: child processes, their topology, the measurement and the table.

pub(crate) mod broker;
mod command;
pub mod enroute;
pub mod foreign;
pub mod input;
pub mod network;
pub mod process;
pub mod report;
pub mod role;
pub mod run;
pub(crate) mod servers;
pub mod stream;

pub use command::{Options, RoleOptions, play, run};
