//! The state of one stream at its source: the retained events, and the progress of each reader.

use super::storage_poll::Poll;
use crate::common::Backoff;
use crate::envelope::{Origin, PositionKind, Pushes, Stream, is_same_run};
use crate::{BrokerId, Position, ReliableStatus, Time};
use enroute_filter::Event;
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Index, IndexMut};
use std::time::Duration;

/// A proxy expects the delayed events that its leaf has announced for this long after the leaf's last message.
const DELAYED_EVENT_TIMEOUT: Duration = Duration::from_secs(10);

/// An event that is retained in memory.
#[derive(Clone, Debug)]
pub(super) struct Retained {
    pub(super) at: Position,
    /// The publication time, measured in the broker's total running time.
    pub(super) published: Time,
    /// The time for which the broker had been awake then.
    pub(super) awake: Duration,
    /// The time that the event waited at its leaf broker before `published`.
    pub(super) delay: Duration,
    pub(super) event: Event,
}

/// A position in a stream, with the time at which the stream was there.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Moment {
    pub(super) at: Position,
    pub(super) time: Time,
}

/// The time for which the events up to a position have waited at their leaf broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AnnouncedDelay {
    pub(super) upto: Position,
    pub(super) length: Duration,
}

/// The bytes that a reader may not have acknowledged.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Unacknowledged {
    mark: Position,
    up_to_mark: usize,
    after_mark: usize,
}

impl Unacknowledged {
    pub(super) fn bytes(&self) -> usize {
        self.up_to_mark + self.after_mark
    }
}

/// The state of a reader, as its source sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReaderState {
    /// The reader has not fetched yet.
    #[default]
    Prompted,
    /// The reader has to fetch again.
    Behind,
    /// The reader gets each matching event as it is published.
    Live,
}

/// A source's record of one reader.
#[derive(Debug, Default)]
pub(super) struct Reader {
    pub(super) prompt: Position,
    /// The id of the last accepted fetch.
    pub(super) fetch_id: Position,
    pub(super) state: ReaderState,
    /// Whether the route to it has been lost since that fetch, so that it is about to fetch again.
    pub(super) was_cut_off: bool,
    pub(super) sent: Position,
    /// The time at which messages were last seen to be on their way to the reader.
    pub(super) sent_at: Time,
    pub(super) acked: Position,
    /// At a proxy: the reader's last answer to a [poll](super::storage_poll).
    pub(super) stored: Option<Position>,
    /// Whether that answer has said that it cannot store.
    pub(super) cannot_store: bool,
    /// The acknowledged position when the last reminder was due.
    pub(super) reminded: Position,
    pub(super) retry: Backoff,
    pub(super) unacked: Unacknowledged,
    /// The delay that has last been passed on to it, after the fetch with this id.
    pub(super) delay: (Position, AnnouncedDelay),
}

impl Reader {
    /// Stops live events until the reader has fetched again.
    pub(super) fn fall_behind(&mut self) {
        if self.state == ReaderState::Live {
            self.state = ReaderState::Behind;
        }
    }

    /// Whether the reader still has to fetch or to acknowledge.
    pub(super) fn is_due(&self) -> bool {
        self.state != ReaderState::Live || self.acked < self.sent
    }

    pub(super) fn sent(&mut self, at: Position, bytes: usize, now: Time) {
        (self.sent, self.sent_at) = (at, now);
        self.unacked.after_mark += bytes;
    }

    /// Records a response of this size that ended at a position.
    pub(super) fn note_response(&mut self, at: Position, bytes: usize, state: ReaderState, now: Time) {
        self.state = state;
        self.unacked = Unacknowledged { mark: at, ..Unacknowledged::default() };
        self.sent(at, bytes, now);
    }

    pub(super) fn acknowledge(&mut self, upto: Position) {
        self.acked = self.acked.max(upto.min(self.sent));
        if self.acked >= self.unacked.mark {
            self.unacked = Unacknowledged { mark: self.sent, up_to_mark: self.unacked.after_mark, after_mark: 0 };
        }
        if self.acked == self.sent {
            (self.unacked.up_to_mark, self.unacked.after_mark) = (0, 0);
        }
    }
}

/// A stream that this broker serves: its own, or that of a leaf broker whose proxy it is.
#[derive(Debug, Default)]
pub(super) struct Source {
    pub(super) events: VecDeque<Retained>,
    pub(super) bytes: usize,
    /// The position and time of the last event evicted from memory, or the start of the stream. `None` if the stream
    /// has not begun.
    pub(super) evicted: Option<Moment>,
    pub(super) readers: BTreeMap<BrokerId, Reader>,
    /// The leaf broker's incarnation, if this broker is its proxy.
    pub(super) leaf_incarnation: Option<u64>,
    /// That leaf has pushed its events after this position, so the leaves in between have delivered them.
    pub(super) pushed_after: Option<Position>,
    /// Whether that leaf [skips](super::upstream) unwanted events, so that `events` may lack some.
    pub(super) is_partial: bool,
    /// Whether that leaf has found a loss, which its scope may not cover yet.
    pub(super) has_new_loss: bool,
    /// Whether that leaf has been asked to hold back its new events.
    pub(super) is_held: bool,
    /// Set once that leaf has asked how far its events are stored.
    pub(super) poll: Option<Poll>,
    /// The time of the last event or response from that leaf.
    pub(super) heard_at: Time,
    pub(super) prompted: u64,
    /// At a leaf broker: the last event that was sent upstream.
    pub(super) sent_up: Position,
    /// At a leaf broker: the events after `sent_up` that have been evicted from memory.
    pub(super) evicted_unsent: u64,
    /// The delay that a leaf broker has announced.
    pub(super) delay: AnnouncedDelay,
    /// Every live reader has been sent its events, or an empty message, up to this position.
    pub(super) announced: Position,
    /// All reachable readers have acknowledged their events up to here, or are no longer waited for.
    pub(super) acked: Position,
}

impl Source {
    /// A proxy's copy of a leaf broker's stream, which has events up to `head`.
    pub(super) fn of_leaf(prompt: Position, head: Moment) -> Source {
        let Position { incarnation, number } = prompt;
        let is_partial = Pushes::of(prompt) == Pushes::Wanted;
        Source {
            evicted: Some(head),
            leaf_incarnation: Some(incarnation),
            is_partial,
            pushed_after: Some(head.at),
            prompted: number,
            ..Source::default()
        }
    }

    /// Records that the proxy has missed events up to a position, so that all readers must fetch.
    pub(super) fn miss(&mut self, upto: Position, now: Time) {
        self.events.clear();
        self.pushed_after = Some(upto);
        (self.bytes, self.evicted) = (0, Some(Moment { at: upto, time: now }));
        for reader in self.readers.values_mut() {
            reader.fall_behind();
        }
    }

    pub(super) fn status(&self, is_reachable: impl Fn(&BrokerId) -> bool) -> ReliableStatus {
        let behind = self.readers.iter().filter(|(broker, reader)| reader.is_due() && is_reachable(broker));
        ReliableStatus {
            kept: self.events.len() as u64,
            kept_bytes: self.bytes as u64,
            behind: behind.count() as u64,
            asking: 0,
        }
    }

    pub(super) fn head(&self) -> Position {
        self.events.back().map(|kept| kept.at).or(self.evicted.map(|it| it.at)).unwrap_or_default()
    }

    /// The index of the first event that has not been sent upstream.
    pub(super) fn first_unsent(&self) -> usize {
        // Usually that is the latest one.
        match self.events.len().checked_sub(2) {
            Some(index) if self.events[index].at == self.sent_up => index + 1,
            _ => self.events.partition_point(|kept| kept.at <= self.sent_up),
        }
    }

    /// The position before the latest events that have not been sent upstream and are within both limits.
    pub(super) fn before_unsent(&self, events: usize, bytes: usize) -> Position {
        let mut left = bytes;
        let latest = self.events.iter().rev().take(events).take_while(|kept| {
            let fits = kept.event.as_bytes().len() <= left;
            left = left.saturating_sub(kept.event.as_bytes().len());
            fits && kept.at > self.sent_up
        });
        let first = self.events.len() - latest.count();
        let before = first.checked_sub(1).map(|before| self.events[before].at);
        before.or(self.evicted.map(|it| it.at)).unwrap_or_default()
    }

    /// The last position that a response may reveal.
    pub(super) fn visible_head(&self, is_on_leaf: bool) -> Position {
        if is_on_leaf { self.sent_up } else { self.head() }
    }

    /// Whether the leaf broker is pushing events that have waited there.
    pub(super) fn expects_delayed_events(&self, now: Time) -> bool {
        self.delay.upto > self.head() && now.since(self.heard_at) < DELAYED_EVENT_TIMEOUT
    }

    pub(super) fn delay_of(&self, at: Position) -> Duration {
        if at <= self.delay.upto { self.delay.length } else { Duration::ZERO }
    }

    /// Removes the events up to a position from memory, so that readers before it are served from the log.
    pub(super) fn evict_up_to(&mut self, end: Position) {
        while self.events.front().is_some_and(|kept| kept.at <= end) {
            self.evict_oldest();
        }
        if let Some(evicted) = &mut self.evicted {
            evicted.at = end.max(evicted.at);
        }
    }

    /// Whether a reader's position in a leaf's stream is known to be valid. Otherwise only the leaf can tell.
    pub(super) fn knows_position(&self, at: Position, stream: Stream) -> bool {
        let is_known = || {
            self.evicted.is_some_and(|evicted| evicted.at == at)
                || self.events.binary_search_by_key(&at, |kept| kept.at).is_ok()
        };
        // A restored leaf can repeat an incarnation, with higher or lower numbers than the lost run had.
        let may_be_other_run = at.is_entry()
            && Some(at.incarnation) == self.leaf_incarnation
            && !(self.head().is_entry() && is_same_run(at, self.head()));
        Some(at.incarnation) <= self.leaf_incarnation && (stream == Stream::Reliable && !may_be_other_run || is_known())
    }

    pub(super) fn evict_oldest(&mut self) {
        if let Some(kept) = self.events.pop_front() {
            self.bytes -= kept.event.as_bytes().len();
            self.evicted_unsent += u64::from(kept.at > self.sent_up);
            self.evicted = Some(Moment { at: kept.at, time: kept.published });
        }
    }
}

/// This broker's own streams, and those of the leaf brokers whose proxy it is. An absent stream reads as empty.
#[derive(Debug, Default)]
pub(super) struct StreamTable {
    streams: BTreeMap<Origin, Source>,
    none: Source,
}

impl StreamTable {
    pub(super) fn get_mut(&mut self, origin: Origin) -> Option<&mut Source> {
        self.streams.get_mut(&origin)
    }

    pub(super) fn forget(&mut self, origin: Origin) {
        self.streams.remove(&origin);
    }

    pub(super) fn origins(&self) -> impl Iterator<Item = Origin> {
        self.streams.keys().copied()
    }
}

impl Index<Origin> for StreamTable {
    type Output = Source;

    fn index(&self, origin: Origin) -> &Source {
        self.streams.get(&origin).unwrap_or(&self.none)
    }
}

impl IndexMut<Origin> for StreamTable {
    fn index_mut(&mut self, origin: Origin) -> &mut Source {
        self.streams.entry(origin).or_default()
    }
}
