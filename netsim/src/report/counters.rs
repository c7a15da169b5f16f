//! Counters of the traffic on links.

use enroute_broker::{LeafMessage, Message, Payload, RoutedBody, Time};
use serde::Serialize;
use std::collections::BTreeMap;

/// Messages and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Count {
    /// The number of messages.
    pub messages: u64,
    /// The bytes of their frames.
    pub bytes: u64,
}

impl Count {
    /// Counts one message.
    pub(crate) fn add(&mut self, bytes: u64) {
        self.messages += 1;
        self.bytes += bytes;
    }

    pub(crate) fn plus(self, other: Count) -> Count {
        Count { messages: self.messages + other.messages, bytes: self.bytes + other.bytes }
    }

    /// The increase since an earlier count.
    pub(crate) fn minus(self, before: Count) -> Count {
        Count { messages: self.messages - before.messages, bytes: self.bytes - before.bytes }
    }
}

/// The traffic of one link, in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LinkTally {
    /// The events from the first end to the second, and in reverse.
    pub events: [u64; 2],
    /// The events that led to no subscriber. Only converged periods are checked.
    pub useless: u64,
    /// Bytes of events.
    pub event_bytes: u64,
    /// The events that a full queue dropped.
    pub dropped: u64,
    /// The longest queueing delay of an event, in microseconds.
    pub longest_wait_us: u64,
    /// Control messages.
    pub control: Count,
}

/// The traffic of all links.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    /// The control messages by kind.
    pub(crate) control: BTreeMap<&'static str, Count>,
    pub(crate) events: Count,
    pub(crate) links: Vec<LinkTally>,
    /// The control and event bytes per second of virtual time.
    pub(crate) seconds: Vec<[u64; 2]>,
    /// The number of closed connections, by reason.
    pub(crate) closes: BTreeMap<String, u64>,
}

/// The number of seconds for which traffic is recorded individually.
const MOST_SECONDS: usize = 3_600;

impl Tally {
    /// Adds control and event bytes to the current second.
    pub(crate) fn at(&mut self, now: Time, bytes: [u64; 2]) {
        let second = (now.0 / 1_000_000) as usize;
        if second < MOST_SECONDS {
            if self.seconds.len() <= second {
                self.seconds.resize(second + 1, [0; 2]);
            }
            self.seconds[second][0] += bytes[0];
            self.seconds[second][1] += bytes[1];
        }
    }
}

/// The name of a control message's kind. A batch of different kinds is called "letters".
pub(crate) fn kind(message: &Message) -> &'static str {
    match message {
        Message::Offer { .. } => "offer",
        Message::Synced => "synced",
        Message::SyncedAck => "synced-ack",
        Message::LinkState(_) => "link-state",
        Message::Scope(_) => "scope",
        Message::Routed(letters) => {
            let mut kinds = letters.0.iter().map(|letter| kind_of_letter(&letter.body));
            let first = kinds.next().unwrap_or("letters");
            if kinds.all(|kind| kind == first) { first } else { "letters" }
        }
        Message::Leaf(message) => match message {
            LeafMessage::Attach(_) => "leaf-attach",
            LeafMessage::Path(_) => "leaf-path",
            LeafMessage::Interest(_) => "leaf-interest",
            LeafMessage::Held { .. } => "leaf-held",
            LeafMessage::Scope { .. } => "leaf-scope",
            LeafMessage::Renew { .. } | LeafMessage::Lease { .. } | LeafMessage::Revoke => "lease",
            LeafMessage::Detach(_) => "detach",
        },
    }
}

fn kind_of_letter(body: &RoutedBody) -> &'static str {
    match body {
        RoutedBody::Data { payload: Payload::Interest(_), .. } => "interest",
        RoutedBody::Data { payload: Payload::Resync { .. }, .. } => "resync",
        RoutedBody::Data { payload: Payload::Detach(_), .. } => "detach",
        RoutedBody::Ack { .. } => "ack",
        RoutedBody::Restart { .. } => "restart",
    }
}
