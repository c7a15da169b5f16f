//! The actions that a scenario's steps expand to.

use crate::World;
use enroute_filter::{Event, Filter};
use enroute_types::Mode;
use std::time::Duration;

/// An operation on a simulated network.
pub type Order = Box<dyn FnOnce(&mut World) + Send>;

/// One action, with all names resolved and all random values drawn. Brokers, links and clients are numbered from 0.
///
/// Each action that both simulated and real brokers support has its own variant, which both runners must handle.
#[allow(missing_docs)]
pub enum Action {
    /// Add the next client.
    Come { name: String, broker: usize },
    /// Wait for convergence and run all checks. Exceeding the time limit is a violation.
    Settle(Duration),
    /// Let time pass. Between two publications, this is the average interval.
    Wait(Duration),
    /// Subscribe, and with `wait` continue only after the confirmation.
    Subscribe { client: usize, name: String, filter: Filter, wait: bool },
    /// Withdraw a subscription, if there is one of that name.
    Unsubscribe { client: usize, name: String },
    /// Withdraw all subscriptions of all clients, and delete the durable ones.
    UnsubscribeAll,
    /// Attach to a durable subscription at the client's broker, and create it or change its filter if necessary.
    SubscribeDurably { client: usize, name: String, filter: Filter, shared: bool },
    /// Acknowledge the events that a sole consumer has received, except for the last ones.
    Acknowledge { client: usize, name: String, but: usize },
    /// Make an advertisement.
    Advertise { client: usize, name: String, filter: Filter },
    /// Withdraw an advertisement, if there is one of that name.
    Unadvertise { client: usize, name: String },
    /// Disconnect a client.
    Disconnect(usize),
    /// Reconnect a client, if it is disconnected.
    Connect(usize),
    /// Publish an event.
    Publish { client: usize, event: Event, mode: Mode },
    /// Cut a link.
    Cut(usize),
    /// Heal a link.
    Heal(usize),
    /// Cut and heal a link repeatedly, while the following actions run.
    Flap { link: usize, times: u32, down: Duration, up: Duration },
    /// Block a link for a while.
    Stall(usize, Duration),
    /// Cut all links between groups of brokers. The brokers that are in no group form one more.
    Partition(Vec<Vec<usize>>),
    /// Crash a broker.
    Crash(usize),
    /// Start a broker, if it is down.
    Restart(usize),
    /// Check the number of events that a client has received.
    Expect { client: usize, received: u64 },
    /// An operation that only the simulator supports.
    OnlyVirtual(Order),
}
