//! The protocols that a broker understands. Code asks whether a peer has a [`Capability`], and never for its release.
//!
//! A broker **states** its capabilities in a form that releases before 0.1.3 ignore:
//!
//! - Between core brokers, the statement ends each prompt and each fetch. It is also a signal of its own,
//!   where filters would be widened for lack of it, or where a replay fetches before any prompt.
//! - A leaf broker sends a signal up each new path, and its core broker
//!   answers with one. Each leaf in between removes what it lacks, so a path has the capabilities of all its hops.
//!
//! Releases before 0.1.3 state nothing. Only this module knows how their start nonces and frame ids reveal what they
//! support. A new capability takes the next bit, and needs no other change to the exchange.

use crate::{BrokerId, EventId, is_extended, is_reliable, is_replicated};
use std::collections::BTreeMap;

/// Control frames count their sequences down from here, while events count up. Release 0.1.1 counts down from the top.
pub(crate) const LAST_CONTROL_SEQUENCE: u64 = u64::MAX - (1 << 60);

/// One protocol. The numbers are bit positions on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Capability {
    /// Control messages in event frames: streams, groups, lookups and replies.
    ControlFrames = 0,
    /// Signals and packed stream messages, and gaps that lead back to a lower position.
    Signals = 1,
    /// Relays, which bring the replays of a leaf broker the events of other brokers.
    ReplayRelay = 2,
    StoredSessions = 3,
    RetainedMessages = 4,
    /// The broker is replicated, so a successor on another machine may replace it at any time.
    Failover = 5,
    /// Trails and verdicts, and gaps that name their lost range.
    Lineage = 6,
    // Bits 7, 18 and 24 are stated for each hop on the channels of stored sessions; see `envelope::session`.
    /// The broker indexes the expression tests of its peers, so it can be sent any number of them.
    IndexedTests = 8,
    /// The roster, and the goodbye at a clean stop.
    Roster = 9,
    /// Feed requests that omit dispensable positions.
    BriefFeeds = 10,
    /// Feed requests in which new filters have their own starts.
    FeedStarts = 11,
    /// A leaf's reports of its backlog, and the bounds that precede its gaps.
    Profiles = 12,
    /// Feeds that omit the events outside the leaf's announced interest.
    PrunedFeeds = 13,
    /// Feeds and relays that keep positions in the hubs' archives.
    Bookmarks = 17,
    /// A leaf's questions about the sources that were unreachable, and the rechecks of its audits. Such a leaf also
    /// accepts its parent's refusal of a relay and its notice of a partition, and
    /// forwards a forbidden event's position without the event.
    Inquiries = 19,
    /// New events that list a predecessor for each of their readers.
    ListedPredecessors = 20,
    /// The question of how far a leaf's durable events are stored, and its answer.
    StoredPositions = 21,
    /// The answer that a recheck of reliable events has found nothing, and a core broker's goodbye to its leaves.
    Clearances = 22,
    /// Events of a catch-up that several readers get in one frame.
    SharedCatchUp = 23,
    /// The marks of events whose ages are unknown, and a core broker's time in its answer to a leaf's statement.
    UnknownAges = 25,
    /// Frames that carry one event to several replays, feeds or relays of one broker.
    SharedReplays = 26,
    /// A source's reports to a reader whose events keep waiting.
    LagReports = 27,
}

/// A set of capabilities.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Capabilities(u64);

impl Capabilities {
    pub(crate) const NONE: Capabilities = Capabilities(0);
    const OF_0_1_1: Capabilities = Capabilities::NONE.with(Capability::ControlFrames);
    const OF_0_1_2: Capabilities = Capabilities::OF_0_1_1
        .with(Capability::Signals)
        .with(Capability::ReplayRelay)
        .with(Capability::StoredSessions)
        .with(Capability::RetainedMessages);

    /// The capabilities that a broker has before it states any.
    pub(crate) fn of_start(start_nonce: u64) -> Capabilities {
        match start_nonce {
            nonce if is_replicated(nonce) => Capabilities::OF_0_1_2.with(Capability::Failover),
            nonce if is_extended(nonce) => Capabilities::OF_0_1_2,
            nonce if is_reliable(nonce) => Capabilities::OF_0_1_1,
            _ => Capabilities::NONE,
        }
    }

    /// The same for the sender of a control frame, which may be a distant leaf. `None` for the id of an event.
    pub(crate) fn of_control_frame(id: EventId) -> Option<Capabilities> {
        let is_old = id.sequence > LAST_CONTROL_SEQUENCE;
        (id.sequence >= 3 << 62).then_some(if is_old { Capabilities::OF_0_1_1 } else { Capabilities::OF_0_1_2 })
    }

    /// Decodes a statement. The bits of later releases are kept, and mean nothing here.
    pub(crate) fn from_bits(bits: u64) -> Capabilities {
        Capabilities(bits)
    }

    pub(crate) fn bits(self) -> u64 {
        self.0
    }

    pub(crate) fn supports(self, capability: Capability) -> bool {
        self.0 & 1 << capability as u8 != 0
    }

    pub(crate) const fn with(self, capability: Capability) -> Capabilities {
        Capabilities(self.0 | 1 << capability as u8)
    }

    pub(crate) fn union(self, other: Capabilities) -> Capabilities {
        Capabilities(self.0 | other.0)
    }

    pub(crate) fn intersection(self, other: Capabilities) -> Capabilities {
        Capabilities(self.0 & other.0)
    }
}

/// The latest statement of each peer. For a leaf broker and its core broker, it describes the path between them.
#[derive(Debug, Default)]
pub(crate) struct Statements(BTreeMap<BrokerId, Capabilities>);

impl Statements {
    pub(crate) fn of(&self, peer: BrokerId) -> Capabilities {
        self.0.get(&peer).copied().unwrap_or_default()
    }

    /// Replaces a peer's statement. [`Capabilities::NONE`] withdraws it.
    pub(crate) fn set(&mut self, peer: BrokerId, stated: Capabilities) {
        match stated {
            Capabilities::NONE => _ = self.0.remove(&peer),
            _ => _ = self.0.insert(peer, stated),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{extended_start_nonce, replicated_start_nonce, start_nonce};

    #[test]
    fn each_release_has_its_bits() {
        let nonces = [7, start_nonce(7), extended_start_nonce(u16::MAX), replicated_start_nonce(7)];
        assert_eq!(nonces.map(|nonce| Capabilities::of_start(nonce).bits()), [0, 0b1, 0b1_1111, 0b11_1111]);
        assert_eq!(Capabilities::NONE.with(Capability::Lineage).bits(), 0b100_0000);
    }
}
