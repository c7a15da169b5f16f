//! The entries of the roster, and the messages about them. A message is a [signal](super::Signal) whose content is in
//! bincode. The log stores entries too, so their encoding never changes.

use super::{PositionKind, Profile, PublishBound, Stream, content, is_same_run};
use crate::{BrokerId, Position};

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The most characters of a name.
const MAX_NAME_CHARS: usize = 256;

/// Limits a name, and removes the characters that could control a terminal.
pub(crate) fn printable(name: &str) -> String {
    name.chars().filter(|it| !it.is_control()).take(MAX_NAME_CHARS).collect()
}

/// The number of the last reliable event in a run that has crashed.
const UNKNOWN_HEAD: u64 = u64::MAX;

/// A broker's last message before a clean stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Goodbye {
    pub(crate) incarnation: u64,
    /// The final position of each stream, or 0.0 if it has not begun.
    pub(crate) heads: [Position; 2],
    pub(crate) durable_subscriptions: u64,
}

impl Goodbye {
    /// Whether a reader at this position has reached the end of a stream.
    pub(crate) fn is_reached(&self, stream: Stream, at: Position) -> bool {
        let head = self.heads[stream as usize];
        is_same_run(at, head) && at >= head
    }
}

/// The last run of a broker that has ended, and may have had reliable events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EndedRun {
    /// The positions that enclose its events.
    pub(crate) between: [Position; 2],
    /// The least time since its end.
    pub(crate) age: Duration,
}

impl EndedRun {
    pub(crate) fn incarnation(&self) -> u64 {
        self.between[0].incarnation
    }

    /// The earliest start of a later run.
    pub(crate) fn next(&self) -> Position {
        Position::start_of(self.incarnation().saturating_add(1))
    }
}

/// The last thing that has happened to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RosterState {
    Connected,
    /// A leaf's path has ended without a goodbye.
    Disconnected,
    Stopped,
    Retired,
}

/// The order of the entries about one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Revision {
    /// The highest incarnation so far, which orders the entries of authors that have not heard from each other.
    pub(crate) incarnation: u64,
    pub(crate) number: u64,
    pub(crate) author: u64,
}

/// What the core brokers know about one broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RosterEntry {
    pub(crate) id: BrokerId,
    pub(crate) revision: Revision,
    pub(crate) state: RosterState,
    pub(crate) incarnation: u64,
    /// The core broker at the end of a leaf's last path. A core broker names itself.
    pub(crate) hub: BrokerId,
    pub(crate) name: String,
    /// Whether it is known to have no log. Such a broker usually has a new key at each start.
    pub(crate) is_transient: bool,
    /// Whether it archived the events of its leaves when it last was a core broker.
    pub(crate) is_archiving: bool,
    /// Its last goodbye, which may be from an earlier incarnation.
    pub(crate) goodbye: Option<Goodbye>,
    /// The end of its last reliable stream that had events and a goodbye, or the start of a later run that has
    /// [declared](crate::streams::sources) its stream. It is 0.0 if there is neither.
    pub(crate) reliable_end: Position,
    /// The time since the last contact, when the entry was sent or stored.
    pub(crate) age: Duration,
}

impl RosterEntry {
    pub(crate) fn new(id: BrokerId) -> RosterEntry {
        RosterEntry {
            id,
            revision: Revision::default(),
            state: RosterState::Connected,
            incarnation: 0,
            hub: id,
            name: String::new(),
            is_transient: false,
            is_archiving: false,
            goodbye: None,
            reliable_end: Position::default(),
            age: Duration::ZERO,
        }
    }

    pub(crate) fn is_leaf(&self) -> bool {
        self.hub != self.id
    }

    /// Whether it is a core broker with an archive.
    pub(crate) fn has_archive(&self) -> bool {
        self.is_archiving && !self.is_leaf()
    }

    /// Whether it is a hub that has become a leaf, to hand its events over.
    pub(crate) fn is_former_hub(&self) -> bool {
        self.is_archiving && self.is_leaf()
    }

    /// Whether this is a leaf's first entry, which its hub writes before it knows whether the leaf has a log.
    pub(crate) fn precedes_hello(&self) -> bool {
        self.revision.number == 1
    }

    /// The run that has declared a reliable stream, unless it has said goodbye.
    pub(crate) fn declared_run(&self) -> Option<u64> {
        (self.reliable_end.is_set() && !self.reliable_end.is_entry()).then_some(self.reliable_end.incarnation)
    }

    /// The positions that enclose the last run which has ended, and may have had reliable events.
    pub(crate) fn ended_run(&self) -> Option<[Position; 2]> {
        let end = self.last_reliable_end(self.incarnation);
        let last = if end.is_entry() { end } else { Position::start_of(end.incarnation.saturating_add(1)) };
        end.is_set().then(|| [Position::start_of(end.incarnation), last])
    }

    /// The value that `reliable_end` has had for the last such run, once an incarnation has begun.
    fn last_reliable_end(&self, incarnation: u64) -> Position {
        if self.declared_run().is_none_or(|run| run < incarnation) {
            return self.reliable_end;
        }
        match self.goodbye.map(|it| it.heads[Stream::Reliable as usize]).filter(Position::is_entry) {
            Some(head) if head.number == UNKNOWN_HEAD => Position::start_of(head.incarnation),
            head => head.unwrap_or_default(),
        }
    }

    /// Records a goodbye, and the end of its reliable events.
    pub(crate) fn note_goodbye(&mut self, goodbye: Goodbye) {
        self.goodbye = Some(goodbye);
        let head = goodbye.heads[Stream::Reliable as usize];
        if head.is_entry() {
            self.reliable_end = head;
        } else if self.declared_run() == Some(goodbye.incarnation) {
            self.reliable_end = Position::default();
        }
    }

    /// Keeps what an earlier entry says about reliable events. A broker without a log does not remember its runs.
    ///
    /// While a declaration takes up `reliable_end`, the last ended run is kept as a goodbye. If that run has crashed,
    /// its goodbye has a head that no reader reaches.
    pub(crate) fn inherit_reliable_end(&mut self, earlier: &RosterEntry) {
        if self.reliable_end.is_unset() {
            self.reliable_end = earlier.reliable_end;
        }
        if let Some(goodbye) = self.goodbye.filter(|it| self.declared_run() == Some(it.incarnation)) {
            self.note_goodbye(goodbye);
        }
        let ended = earlier.last_reliable_end(self.incarnation);
        // The hub that has written this entry may have been cut off from a run. A reset ends the order of the runs.
        let is_later = self.last_reliable_end(self.incarnation) < ended && ended.incarnation <= self.incarnation;
        if self.reliable_end.is_unset() || is_later && self.declared_run() != Some(self.incarnation) {
            self.reliable_end = ended;
        } else if is_later {
            let head = if ended.is_entry() { ended } else { Position { number: UNKNOWN_HEAD, ..ended } };
            let heads = [head, Position::default()];
            self.goodbye = Some(Goodbye { incarnation: ended.incarnation, heads, durable_subscriptions: 0 });
        }
    }

    /// The goodbye, unless the broker has been connected since.
    pub(crate) fn final_goodbye(&self) -> Option<Goodbye> {
        self.goodbye.filter(|goodbye| goodbye.incarnation == self.incarnation)
    }
}

/// See the [module documentation](self).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RosterMessage {
    /// A leaf introduces itself on a new path, and again when it declares its reliable stream.
    Hello {
        name: String,
        has_log: bool,
        /// It is encoded after the message.
        #[serde(skip)]
        has_declared: bool,
    },
    /// A leaf stops, or the core broker above it. A leaf also repeats the goodbye of an earlier run.
    Goodbye(Goodbye),
    /// Another process has used a leaf's key. If this incarnation is still running, there are two.
    KeyUsed { incarnation: u64 },
    /// The answer of that incarnation.
    DuplicateKey,
    /// Entries for another core broker.
    Entries {
        batch: u64,
        entries: Vec<RosterEntry>,
        /// They are encoded after the message.
        #[serde(skip)]
        profiles: Vec<(BrokerId, Profile)>,
        /// They are encoded after the profiles.
        #[serde(skip)]
        ended_runs: Vec<(BrokerId, EndedRun)>,
    },
    /// Acknowledges entries. Batch 0 only shows that the sender keeps a roster.
    Ack { batch: u64 },
    /// Asks a leaf to release the sessions of a retired broker, which may have been below it.
    Release(BrokerId),
    /// A leaf has at least this many events to send.
    Backlog(u64),
    /// The bound that applies to the following gaps of a source, for a leaf.
    Bound { source: BrokerId, bound: Option<PublishBound> },
    /// A leaf has a position in the reliable stream of this incarnation of its hub, and so will notice its end.
    KnowsStream { incarnation: u64 },
}

impl RosterMessage {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = content::encode(self);
        match self {
            RosterMessage::Entries { profiles, ended_runs, .. } if !ended_runs.is_empty() => {
                bytes.extend(content::encode(&(profiles, ended_runs)))
            }
            RosterMessage::Entries { profiles, .. } if !profiles.is_empty() => bytes.extend(content::encode(profiles)),
            RosterMessage::Hello { has_declared: true, .. } => bytes.extend(content::encode(&true)),
            _ => {}
        }
        bytes
    }

    /// Unreadable profiles count as missing, so that the entries still arrive.
    pub(super) fn read(bytes: &[u8]) -> Option<RosterMessage> {
        let (mut message, rest) = content::decode_first(bytes)?;
        match &mut message {
            RosterMessage::Entries { profiles, ended_runs, .. } => {
                let (read, rest) = content::decode_first(rest).unwrap_or_default();
                *profiles = read;
                *ended_runs = content::decode(rest).unwrap_or_default();
            }
            RosterMessage::Hello { has_declared, .. } => *has_declared = content::decode(rest).unwrap_or_default(),
            _ => {}
        }
        Some(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(earlier: &RosterEntry, incarnation: u64, change: impl FnOnce(&mut RosterEntry)) -> RosterEntry {
        let mut entry = RosterEntry { incarnation, ..RosterEntry::new(earlier.id) };
        change(&mut entry);
        entry.inherit_reliable_end(earlier);
        entry
    }

    fn declare(entry: &mut RosterEntry) {
        entry.reliable_end = Position::start_of(entry.incarnation);
    }

    fn stop_after(entry: &mut RosterEntry, number: u64) {
        let heads = [Position { incarnation: entry.incarnation, number }, Position::default()];
        entry.note_goodbye(Goodbye { incarnation: entry.incarnation, heads, durable_subscriptions: 0 });
    }

    #[test]
    fn an_ended_run_outlasts_a_later_declaration_without_events() {
        let first = next(&RosterEntry::new(BrokerId(1)), 10, declare);
        assert_eq!(first.ended_run(), None);
        let stopped = next(&first, 10, |it| stop_after(it, 7));
        let crash = [Position::start_of(10), Position::start_of(11)];
        let stop = [Position::start_of(10), Position { incarnation: 10, number: 7 }];
        for (earlier, between) in [(first, crash), (stopped, stop)] {
            let second = next(&earlier, 20, declare);
            assert_eq!((second.declared_run(), second.ended_run()), (Some(20), Some(between)));
            assert_eq!(second.final_goodbye(), None);
            assert_eq!(next(&second, 20, |it| stop_after(it, 0)).ended_run(), Some(between));
        }
    }

    #[test]
    fn an_entry_with_an_earlier_end_keeps_the_later_one() {
        let declared = next(&RosterEntry::new(BrokerId(1)), 20, declare);
        let outdated = next(&declared, 30, |it| it.reliable_end = Position { incarnation: 10, number: 7 });
        assert_eq!(outdated.ended_run(), Some([Position::start_of(20), Position::start_of(21)]));
    }
}
