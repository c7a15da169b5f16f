//! Fleet scenarios: two hubs, and many metered leaves with one MQTT device each.
//!
//! A [`Plan`] is the short form of an ordinary [`Scenario`](crate::Scenario), and its phases expand to [`Action`]s.
//! [`simulate`] plays them in that scenario's [`World`](crate::World) and `netsim real` with processes, and both check
//! the deliveries with a [`Ledger`]. This module is internal to those two programs.
//!
//! Brokers are numbered from 0, hubs first. Each has one MQTT client with the same number and a persistent session: an
//! application at a hub, or a device at a leaf.

mod device;
mod ledger;
mod plan;
mod report;
mod script;
mod simulation;
mod topics;

pub use ledger::{Gaps, Ledger, Publication};
pub use plan::{Phase, Plan};
pub use report::{FleetReport, HubUsage, Measurement, Outcome};
pub use script::{Action, ClockError, script};
pub use simulation::simulate;
pub use topics::{Topics, subscription};

use std::time::Duration;

/// The number of hubs.
pub const HUBS: usize = 2;

/// The longest time for which [`Action::Drain`] waits.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

/// The name of a broker, which is also the id of its client. All sites have names of one length, so that the traffic of
/// small and large fleets can be compared.
pub fn name(broker: usize) -> String {
    broker.checked_sub(HUBS).map_or_else(|| format!("hub-{broker}"), |site| format!("site-{site:05}"))
}
