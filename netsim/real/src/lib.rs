//! Runs the simulator's scenarios with real brokers. Each broker is a process, on loopback or in its own network
//! namespace, and each link is a proxy.
//!
//! [`run`] takes the same file as the simulator and returns the same report. A crash is SIGKILL, and a restart reuses
//! the data directory. A cut closes the link's connections and refuses new ones. Clients are sessions in this process.
//! Brokers connect only through the proxies, and only to their neighbours in the topology unless they choose their links.
//!
//! # Differences from the simulator
//!
//! - Brokers use their own timeouts to detect dead links and to redial, so `links.detection_us`, `redial_us` and
//!   `jitter_us` have no effect.
//! - A network has converged when the status of every broker passes [`Network::unsettled`] twice in a row.
//! - The oracle sees the clients' requests and deliveries, but not the links. After a fault, it cannot tell explained
//!   from unexplained losses until the network has converged again.
//! - Link traffic is taken from the brokers' status, which is polled before each fault and during convergence.
//! - Steps that inspect brokers or reorder messages are refused by name.
//!
//! Running brokers needs Unix. [`Network`] and [`Proxy`] can also be used without a scenario. [`replicas`] is a separate
//! run, for a replica set. `netsim real ordinary` is another, with leaves and every kind of reader.
//! `netsim up` keeps a [`Network`] running for other programs.

mod client;
mod clock;
mod consumers;
mod deferred;
mod disk;
mod durable;
mod faults;
pub mod fleet;
mod generated;
mod log;
mod mqtt;
mod namespace;
mod network;
mod oracle;
pub mod ordinary;
mod platform;
mod ports;
mod preload;
mod process;
mod program;
mod proxy;
mod random;
pub mod replicas;
mod report;
mod requests;
mod run;
mod setup;
mod status;
mod trial;
mod unsupported;
pub mod up;

pub use log::Reader;
pub use network::{Network, Plans};
pub use proxy::{Proxy, ProxyTraffic, Wire};
pub use random::{Kind, RandomFaults};
pub use run::{Settings, beside, run};
pub use trial::{Fault, Trial};
pub use {platform::StopSignals, run::find_broker, unsupported::warnings};

use enroute_netsim::ScenarioError;
use std::time::Duration;

/// The reason why a scenario cannot be run with real brokers.
#[derive(Debug, thiserror::Error)]
pub enum RealError {
    /// The scenario is invalid.
    #[error(transparent)]
    Scenario(#[from] ScenarioError),
    /// The scenario needs a feature of the simulator. Use `netsim run` instead.
    #[error("real brokers do not support {what}; use `netsim run`")]
    OnlyVirtual {
        /// The setting or step.
        what: String,
    },
    /// A broker failed to start, perhaps because the executable is the wrong one.
    #[error("broker {broker} failed to start: {reason}")]
    Start {
        /// The broker's name.
        broker: String,
        /// The cause.
        reason: String,
    },
    /// The network did not converge.
    #[error("not converged within {within:?}: {why}")]
    Unsettled {
        /// The time limit.
        within: Duration,
        /// The condition that was not met.
        why: String,
    },
    /// A port could not be opened, or a process could not be controlled.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}
