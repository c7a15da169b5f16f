//! The released type of a step.

use crate::scenario::step::{is_one, queue, yes};
use crate::{Chaos, StepExt, Stream};
use enroute_broker::Mode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// A step in [`Scenario::steps`](crate::Scenario::steps). Times are virtual.
///
/// [`StepExt`] has these steps and all others. `Step::from` accepts any of them, and [`Step::extension`] returns those
/// that have no variant here.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Step {
    /// Wait until the network has converged, then run all checks.
    Settle {
        /// The time limit, whose excess is a violation. Default: one minute after the last `later` step, and after
        /// the last delivery of a backlog.
        within_ms: Option<u64>,
    },
    /// Let time pass.
    Wait {
        /// The milliseconds to wait.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        ms: u64,
        /// Additional microseconds.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        us: u64,
    },
    /// Add or replace a subscription.
    Subscribe {
        /// The client's name.
        client: String,
        /// The subscription's name.
        name: String,
        /// The filter. Default: a random filter.
        filter: Option<String>,
        /// Whether to wait for the confirmation.
        #[serde(default = "yes")]
        wait: bool,
    },
    /// Withdraw a subscription, if it exists.
    Unsubscribe {
        /// The client's name.
        client: String,
        /// The subscription's name.
        name: String,
    },
    /// Withdraw all subscriptions of all clients, delete the durable ones, and leave all groups.
    UnsubscribeAll,
    /// Attach to a durable subscription at the client's broker, and create it if needed. The client attaches again
    /// after a reconnect.
    SubscribeDurably {
        /// The client's name.
        client: String,
        /// The durable subscription's name.
        name: String,
        /// The filter. Default: a random filter.
        filter: Option<String>,
        /// Whether several consumers share it. Each receives different events and acknowledges them automatically.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        shared: bool,
    },
    /// Acknowledge the events that a durable subscription has delivered since the client attached.
    Acknowledge {
        /// The client's name.
        client: String,
        /// The durable subscription's name.
        name: String,
        /// The number of most recent events to leave unacknowledged.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        but: usize,
    },
    /// Look up the home of a durable subscription among the other brokers.
    FindDurable {
        /// The client's name.
        client: String,
        /// The durable subscription's name.
        name: String,
    },
    /// Delete a durable subscription, even if it has consumers.
    Forget {
        /// The client's name.
        client: String,
        /// The durable subscription's name.
        name: String,
    },
    /// Join a queue group, or change the member's filter. Each event goes to one matching member.
    Join {
        /// The client's name.
        client: String,
        /// The group's name.
        group: String,
        /// The filter. Default: a random filter.
        filter: Option<String>,
        /// The ordering key. Events with the same value of this attribute go to the same member.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// Leave a group, if the client is a member.
    Leave {
        /// The client's name.
        client: String,
        /// The group's name.
        group: String,
    },
    /// Make an advertisement.
    Advertise {
        /// The client's name.
        client: String,
        /// The advertisement's name.
        name: String,
        /// The filter. Default: a random filter.
        filter: Option<String>,
    },
    /// Withdraw an advertisement, if it exists.
    Unadvertise {
        /// The client's name.
        client: String,
        /// The advertisement's name.
        name: String,
    },
    /// Disconnect a client, which withdraws its subscriptions and advertisements until it reconnects.
    Disconnect {
        /// The client's name.
        client: String,
    },
    /// Reconnect a client, which restores its subscriptions and advertisements.
    Connect {
        /// The client's name.
        client: String,
    },
    /// Reconnect all disconnected clients.
    ConnectAll,
    /// Make a client stop reading for a while. Its queue drops the oldest delivery when it is full.
    StallClient {
        /// The client's name.
        client: String,
        /// The duration in milliseconds.
        ms: u64,
        /// The capacity of its queue.
        #[serde(default = "queue")]
        queue: usize,
    },
    /// Publish events.
    Publish {
        /// The publisher. Default: all clients in turn.
        client: Option<String>,
        /// The event as a line of JSON. Default: a random event.
        event: Option<String>,
        /// The delivery guarantee.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        mode: Mode,
        /// The number of events.
        #[serde(default = "crate::one", skip_serializing_if = "is_one")]
        count: u64,
        /// The interval between events.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        gap_us: u64,
    },
    /// Send a request. Six of seven connections that receive it reply a few milliseconds later.
    Request {
        /// The requester.
        client: String,
        /// The event as a line of JSON. Default: a random event.
        event: Option<String>,
    },
    /// Publish the events of a file in any format that `enroute pub` detects.
    Replay {
        /// The file, relative to the scenario's directory. It may be compressed with gzip.
        file: PathBuf,
        /// The attribute that selects the publisher. It may be empty if there is only one.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        by: String,
        /// The client for each value of that attribute. A file names a single publisher as `client = "NAME"`.
        #[serde(default, alias = "client", deserialize_with = "crate::scenario::playback::clients")]
        clients: BTreeMap<String, String>,
        /// The delivery guarantee.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        mode: Mode,
        /// The interval between events.
        #[serde(default)]
        gap_us: u64,
        /// The most events to publish.
        limit: Option<usize>,
        /// The number of events to skip at the start.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        skip: usize,
        /// The attribute with the event's time, which determines the order and the intervals.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        time: Option<String>,
        /// The speed-up relative to those times.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        speed: Option<f64>,
    },
    /// Publish for a while, at a rate that may change.
    Traffic(Stream),
    /// Schedule a fault or repair while the following steps run.
    Later {
        /// The delay in milliseconds.
        after_ms: u64,
        /// The fault or repair.
        step: Box<Step>,
    },
    /// Cut a link. Like all faults, this has no effect where it does not apply.
    Cut {
        /// The brokers at its ends.
        link: [String; 2],
    },
    /// Repair a link, and end its slowness and flapping.
    Heal {
        /// The brokers at its ends.
        link: [String; 2],
    },
    /// Heal all links.
    HealAll,
    /// Open a second connection over a link, as a broker does that has not noticed the other end's dial.
    DialAgain {
        /// The dialling broker and its neighbour.
        link: [String; 2],
    },
    /// Slow a link down until it is healed. With different delays, control and events overtake each other.
    Slow {
        /// The brokers at its ends.
        link: [String; 2],
        /// The extra delay per control message, in microseconds.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        control_us: u64,
        /// The extra delay per event, in microseconds.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        events_us: u64,
        /// Bytes per second or a string such as `"1 Mbit/s"`, for events and for control messages each. Default: the
        /// link's bandwidth.
        #[serde(default, deserialize_with = "crate::scenario::units::rate")]
        bandwidth: Option<u64>,
    },
    /// Block a link for a while without closing it.
    Stall {
        /// The brokers at its ends.
        link: [String; 2],
        /// The duration in milliseconds.
        ms: u64,
    },
    /// Cut and heal a link repeatedly while the following steps run. Healing the link stops this.
    Flap {
        /// The brokers at its ends.
        link: [String; 2],
        /// The number of cuts.
        times: u32,
        /// The duration of each cut, in milliseconds.
        down_ms: u64,
        /// The time between cuts, in milliseconds.
        up_ms: u64,
    },
    /// Cut all links between groups. The brokers that are in no group form one more.
    Partition {
        /// Names of brokers.
        groups: Vec<Vec<String>>,
    },
    /// Crash a broker.
    Crash {
        /// Its name.
        broker: String,
    },
    /// Start a crashed broker again.
    Restart {
        /// Its name.
        broker: String,
    },
    /// Start all crashed brokers again.
    RestartAll,
    /// Block a broker's disk for a while, as if it were full or hanging.
    FillDisk {
        /// The broker's name.
        broker: String,
        /// The duration in milliseconds.
        ms: u64,
    },
    /// Make a broker's disk fail until the broker restarts.
    FailDisk {
        /// The broker's name.
        broker: String,
    },
    /// Make one broker spoof another, and announce that the other has no links, publishers or subscribers.
    Lie {
        /// The spoofing broker.
        broker: String,
        /// The spoofed broker.
        of: String,
    },
    /// Run random actions.
    Chaos(Chaos),
    /// Check the exact number of events that a client has received since the start.
    Expect {
        /// The client's name.
        client: String,
        /// The number of events.
        received: u64,
    },
    /// Check how many brokers have stopped because their identity is in use, and reset that count.
    ExpectInUse {
        /// The number of brokers.
        brokers: u64,
    },
    /// Check that all tables equal those of a fresh build. All temporary state must have expired.
    CheckFresh,
    /// Check that no broker holds any filter.
    CheckEmpty,
}

impl Step {
    /// The step's name in a scenario file.
    pub fn name(&self) -> String {
        StepExt::from(self.clone()).name()
    }
}
