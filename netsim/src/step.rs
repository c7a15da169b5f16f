//! What a scenario does, step by step.

use crate::chaos::Chaos;
use crate::rates::Rate;
use enroute_broker::Mode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Events that clients publish for a while.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stream {
    /// For how long.
    pub seconds: f64,
    /// Events a second, of all clients together.
    pub rate: Rate,
    /// The client or the population that publishes. Who does is drawn for each event; left out, from all clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The event, as a line of JSON; left out, one about a topic of the population, or a random one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
    /// What is promised of the events.
    #[serde(default, skip_serializing_if = "is_best_effort")]
    pub mode: Mode,
    /// Whether the events are equally far from each other, not as far as chance has it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub even: bool,
}

/// Something to do. Times are virtual.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Step {
    /// Wait until the network has come to rest, then check all that must be so.
    Settle {
        /// It is wrong if that takes longer; a minute if left out.
        within_ms: Option<u64>,
    },
    /// Let time pass.
    Wait {
        /// How many milliseconds.
        #[serde(default, skip_serializing_if = "is_zero")]
        ms: u64,
        /// And microseconds.
        #[serde(default, skip_serializing_if = "is_zero")]
        us: u64,
    },
    /// Place a subscription.
    Subscribe {
        /// The client's name.
        client: String,
        /// The name to place it under.
        name: String,
        /// The filter; a random one if left out.
        filter: Option<String>,
        /// Whether to go on only when it is answered.
        #[serde(default = "yes")]
        wait: bool,
    },
    /// Withdraw a subscription; nothing happens if there is none of that name.
    Unsubscribe {
        /// The client's name.
        client: String,
        /// The subscription's name.
        name: String,
    },
    /// Withdraw all subscriptions of all clients, end the durable ones, and leave all groups.
    UnsubscribeAll,
    /// Place a durable subscription, or take the one of that name, which its broker's clients share. A client that connects again
    /// takes it again.
    SubscribeDurably {
        /// The client's name.
        client: String,
        /// The durable subscription's name.
        name: String,
        /// The filter; a random one if left out.
        filter: Option<String>,
        /// Whether it is for several clients, each of which gets other events and acknowledges them by itself.
        #[serde(default, skip_serializing_if = "is_false")]
        shared: bool,
    },
    /// Acknowledge what a durable subscription has brought since the client took it.
    Acknowledge {
        /// The client's name.
        client: String,
        /// The durable subscription's name.
        name: String,
        /// So many of the last events are not acknowledged yet.
        #[serde(default, skip_serializing_if = "is_none")]
        but: usize,
    },
    /// Ask which other broker has a durable subscription.
    FindDurable {
        /// The client's name.
        client: String,
        /// The durable subscription's name.
        name: String,
    },
    /// End a durable subscription, whoever takes it.
    Forget {
        /// The client's name.
        client: String,
        /// The durable subscription's name.
        name: String,
    },
    /// Become a member of a group, or one with another filter: of the events that several members want each goes to one.
    Join {
        /// The client's name.
        client: String,
        /// The group's name.
        group: String,
        /// The filter; a random one if left out.
        filter: Option<String>,
        /// The attribute whose values each go to one member.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// Leave a group; nothing happens if the client is no member.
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
        /// The name to make it under.
        name: String,
        /// The filter; a random one if left out.
        filter: Option<String>,
    },
    /// Withdraw an advertisement; nothing happens if there is none of that name.
    Unadvertise {
        /// The client's name.
        client: String,
        /// The advertisement's name.
        name: String,
    },
    /// A client's connection ends, and with it all that it has placed, until it connects again.
    Disconnect {
        /// The client's name.
        client: String,
    },
    /// A client connects again, and places again what it wants.
    Connect {
        /// The client's name.
        client: String,
    },
    /// All clients that are away connect again.
    ConnectAll,
    /// A client reads nothing for a while; its queue holds only so many deliveries, and drops the oldest.
    StallClient {
        /// The client's name.
        client: String,
        /// For how many milliseconds.
        ms: u64,
        /// Deliveries that its queue holds.
        #[serde(default = "queue")]
        queue: usize,
    },
    /// Publish events.
    Publish {
        /// The client that publishes; left out, the clients take turns.
        client: Option<String>,
        /// The event, as a line of JSON; a random one if left out.
        event: Option<String>,
        /// What is promised of it.
        #[serde(default, skip_serializing_if = "is_best_effort")]
        mode: Mode,
        /// How many events.
        #[serde(default = "one", skip_serializing_if = "is_one")]
        count: u64,
        /// Time between two of them.
        #[serde(default, skip_serializing_if = "is_zero")]
        gap_us: u64,
    },
    /// Publish an event that whoever gets it may answer. All do but one in seven connections, some milliseconds later.
    Request {
        /// The client that asks.
        client: String,
        /// The event, as a line of JSON; a random one if left out.
        event: Option<String>,
    },
    /// Publish the events of a file of JSON lines.
    Replay {
        /// The file, from the scenario's folder; may be compressed with gzip.
        file: PathBuf,
        /// The attribute that says who publishes.
        by: String,
        /// Its values and the clients' names.
        clients: BTreeMap<String, String>,
        /// What is promised of the events.
        #[serde(default, skip_serializing_if = "is_best_effort")]
        mode: Mode,
        /// Time between two events.
        #[serde(default)]
        gap_us: u64,
        /// At most so many events.
        limit: Option<usize>,
        /// So many events at the beginning are left out.
        #[serde(default, skip_serializing_if = "is_none")]
        skip: usize,
        /// The attribute that says when an event was: they come in that order, and as long after each other.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        time: Option<String>,
        /// How many times faster than that.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        speed: Option<f64>,
    },
    /// Publish for a while, at a rate that may change.
    Traffic(Stream),
    /// Do something to the network after a while, beside the steps that follow.
    Later {
        /// After how many milliseconds.
        after_ms: u64,
        /// A fault or the end of one, as a step of its own.
        step: Box<Step>,
    },
    /// Cut a link. As all faults, it does nothing where it does not apply any more.
    Cut {
        /// The brokers at its ends.
        link: [String; 2],
    },
    /// Heal a link: it is whole again, and nothing slows it or makes it flap.
    Heal {
        /// The brokers at its ends.
        link: [String; 2],
    },
    /// Heal all links.
    HealAll,
    /// Dial a link that is there already, as a broker does that has not heard of the other's dial.
    DialAgain {
        /// Who dials, and whom.
        link: [String; 2],
    },
    /// Slow a link down until it is healed. With different delays, control and events overtake each other.
    Slow {
        /// The brokers at its ends.
        link: [String; 2],
        /// Microseconds more for each control message.
        #[serde(default, skip_serializing_if = "is_zero")]
        control_us: u64,
        /// Microseconds more for each event.
        #[serde(default, skip_serializing_if = "is_zero")]
        events_us: u64,
        /// Bytes a second for events, and again for control; left out, what all links have.
        bandwidth: Option<u64>,
    },
    /// Let nothing more leave over a link for a while. It stays up.
    Stall {
        /// The brokers at its ends.
        link: [String; 2],
        /// For how many milliseconds.
        ms: u64,
    },
    /// Cut and heal a link again and again, beside the steps that follow, until it is healed by one of them.
    Flap {
        /// The brokers at its ends.
        link: [String; 2],
        /// How often it is cut.
        times: u32,
        /// For how many milliseconds it is cut.
        down_ms: u64,
        /// For how many milliseconds it is whole.
        up_ms: u64,
    },
    /// Cut all links between groups; brokers that are named in no group make one together.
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
    /// A broker's disk does nothing for a while: it is full, or hangs.
    FillDisk {
        /// The broker's name.
        broker: String,
        /// For how many milliseconds.
        ms: u64,
    },
    /// A broker's disk fails, until the broker has crashed and started again.
    FailDisk {
        /// The broker's name.
        broker: String,
    },
    /// A broker speaks in the name of another one: in that name it tells its neighbours, and all others, that there is no link, that
    /// nothing is published, and that nothing is wanted.
    Lie {
        /// Who lies.
        broker: String,
        /// In whose name.
        of: String,
    },
    /// Do random things.
    Chaos(Chaos),
    /// Check that a client got what the scenario says: exactly so many events, counted from the beginning.
    Expect {
        /// The client's name.
        client: String,
        /// How many.
        received: u64,
    },
    /// Check how many brokers have gone down because their identity is in use elsewhere, and forgive them.
    ExpectInUse {
        /// How many.
        brokers: u64,
    },
    /// Check that all tables equal those of a fresh build; what is kept for a while must have run out.
    CheckFresh,
    /// Check that no broker holds anybody's interest.
    CheckEmpty,
}

impl Step {
    /// Its name, as a file has it.
    pub fn name(&self) -> String {
        let step = self.extension().map_or_else(|| serde_json::to_value(self), serde_json::to_value).ok();
        step.and_then(|step| Some(step.get("do")?.as_str()?.to_owned())).unwrap_or_default()
    }

    /// The client that it is about.
    pub(crate) fn client(&self) -> Option<&String> {
        match self {
            Step::Subscribe { client, .. }
            | Step::Unsubscribe { client, .. }
            | Step::SubscribeDurably { client, .. }
            | Step::Acknowledge { client, .. }
            | Step::Forget { client, .. }
            | Step::FindDurable { client, .. }
            | Step::Join { client, .. }
            | Step::Leave { client, .. }
            | Step::Request { client, .. }
            | Step::Advertise { client, .. }
            | Step::Unadvertise { client, .. }
            | Step::Disconnect { client }
            | Step::Connect { client }
            | Step::StallClient { client, .. }
            | Step::Expect { client, .. } => Some(client),
            Step::Publish { client, .. } => client.as_ref(),
            Step::Settle { .. }
            | Step::Wait { .. }
            | Step::UnsubscribeAll
            | Step::ConnectAll
            | Step::Replay { .. }
            | Step::Traffic(_)
            | Step::Later { .. }
            | Step::Cut { .. }
            | Step::Heal { .. }
            | Step::HealAll
            | Step::DialAgain { .. }
            | Step::Slow { .. }
            | Step::Stall { .. }
            | Step::Flap { .. }
            | Step::Partition { .. }
            | Step::Crash { .. }
            | Step::Restart { .. }
            | Step::RestartAll
            | Step::FillDisk { .. }
            | Step::FailDisk { .. }
            | Step::Lie { .. }
            | Step::Chaos(_)
            | Step::ExpectInUse { .. }
            | Step::CheckFresh
            | Step::CheckEmpty => None,
        }
    }

    /// The link that it is about.
    pub(crate) fn link(&self) -> Option<&[String; 2]> {
        match self {
            Step::Cut { link }
            | Step::Heal { link }
            | Step::DialAgain { link }
            | Step::Slow { link, .. }
            | Step::Stall { link, .. }
            | Step::Flap { link, .. } => Some(link),
            Step::Later { step, .. } => step.link(),
            _ => None,
        }
    }

    /// The brokers without which it has no meaning.
    pub(crate) fn brokers(&self) -> Vec<&String> {
        match self {
            Step::Crash { broker }
            | Step::Restart { broker }
            | Step::FillDisk { broker, .. }
            | Step::FailDisk { broker } => vec![broker],
            Step::Lie { broker, of } => vec![broker, of],
            Step::Later { step, .. } => step.brokers(),
            _ => self.link().into_iter().flatten().collect(),
        }
    }
}

fn yes() -> bool {
    true
}

fn one() -> u64 {
    1
}

fn is_one(number: &u64) -> bool {
    *number == 1
}

fn is_none(number: &usize) -> bool {
    *number == 0
}

fn is_false(is: &bool) -> bool {
    !is
}

/// Whether nothing is promised.
fn is_best_effort(mode: &Mode) -> bool {
    *mode == Mode::BestEffort
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Deliveries that a client's queue holds, if nothing else is said.
fn queue() -> usize {
    64
}
