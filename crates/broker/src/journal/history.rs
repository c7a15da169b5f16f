//! The incarnations that wrote this log, and the ranges of it that are lost.

use crate::envelope::{Origin, PositionKind, Stream};
use crate::{EventId, Gap, Position};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The most incarnations, and the most lost ranges, that are remembered.
const MAX_RECORDS: usize = 4_096;

/// Part of each checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    pub(crate) incarnations: BTreeMap<u64, Incarnation>,
    /// Lost ranges: from the last position before each to the last one in it.
    pub(crate) gaps: BTreeMap<Position, Position>,
    /// Whether `incarnations` reaches back to the first entry of the log. It does not in a
    /// [migrated](super::migrate) log, or after [`MAX_RECORDS`] restarts.
    is_complete: bool,
    /// The start of each gap that was reported because its source was unreachable, oldest first. While such gaps are
    /// only a [delay](super::delays), its [`mark`] precedes them.
    unreachable: VecDeque<EventId>,
}

/// One run of the broker that wrote to the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Incarnation {
    /// The number of its last entry.
    pub(crate) last: u64,
    /// The broker's total downtime before it.
    pub(crate) downtime: Duration,
}

/// Stands for an open delay among the starts of gaps. No event has this id.
fn mark((origin, stream): Origin) -> EventId {
    EventId { origin, incarnation: u64::MAX, sequence: stream as u64 }
}

fn read_mark(id: &EventId) -> Option<Origin> {
    Stream::ALL.into_iter().map(|stream| (id.origin, stream)).find(|origin| mark(*origin) == *id)
}

impl History {
    /// The history of a log that has no entries yet.
    pub(super) fn of_new_log() -> History {
        History { is_complete: true, ..History::default() }
    }

    /// Whether the history reaches back to the first entry of the log.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Records an entry. `downtime` is the broker's total downtime so far.
    pub(super) fn note_entry(&mut self, at: Position, downtime: Duration) {
        self.incarnations.entry(at.incarnation).or_insert(Incarnation { last: 0, downtime }).last = at.number;
        if self.incarnations.len() > MAX_RECORDS {
            self.incarnations.pop_first();
            self.is_complete = false;
        }
    }

    /// Records a lost range.
    pub(super) fn note_gap(&mut self, after: Position, until: Position) {
        let end = self.gaps.entry(after).or_insert(until);
        *end = until.max(*end);
        if self.gaps.len() > MAX_RECORDS {
            self.gaps.pop_first();
        }
    }

    /// Records a gap that was stored for the durable subscriptions.
    pub(super) fn note_missing(&mut self, gap: Gap) {
        if gap.is_unreachable() && !self.was_unreachable(gap.after) {
            self.unreachable.push_back(gap.after);
            if self.unreachable.len() > MAX_RECORDS + self.delays().count()
                && let Some(oldest) = self.unreachable.iter().position(|id| read_mark(id).is_none())
            {
                self.unreachable.remove(oldest);
            }
        }
    }

    /// The streams for which the durable subscriptions wait.
    pub(crate) fn delays(&self) -> impl Iterator<Item = Origin> {
        self.unreachable.iter().filter_map(read_mark)
    }

    /// Whether a stored gap belongs to an open delay.
    pub(crate) fn is_delay(&self, gap: Gap) -> bool {
        gap.is_unreachable() && self.delays().any(|(source, _)| source == gap.after.origin)
    }

    pub(super) fn begin_delay(&mut self, origin: Origin) {
        self.unreachable.push_back(mark(origin));
    }

    /// Forgets a delay and its gaps, so that the next outage is reported even if it starts at the same position.
    pub(super) fn end_delay(&mut self, origin: Origin) {
        if let Some(start) = self.unreachable.iter().position(|id| *id == mark(origin)) {
            let later = self.unreachable.split_off(start).into_iter().skip(1);
            self.unreachable.extend(later.filter(|id| id.origin != origin.0 || read_mark(id).is_some()));
        }
    }

    /// Forgets a delay, whose gaps remain as losses.
    pub(super) fn abandon_delay(&mut self, origin: Origin) {
        self.unreachable.retain(|id| *id != mark(origin));
    }

    /// Whether the events after this one have already been reported as unreachable.
    pub(crate) fn was_unreachable(&self, after: EventId) -> bool {
        self.unreachable.contains(&after)
    }

    /// Whether a position can belong to this log. A reader with any other position has read another copy of the log.
    pub(crate) fn may_contain(&self, at: Position) -> bool {
        let is_recorded = self.is_complete || self.incarnations.range(..=at.incarnation).next().is_some();
        let is_written = self.incarnations.get(&at.incarnation).is_some_and(|known| at.number <= known.last);
        // Number 0 is the start of an incarnation, which may have written nothing.
        !at.is_entry() || !is_recorded || is_written || self.gaps.values().any(|until| *until == at)
    }

    /// The broker's total downtime before it wrote an entry, or a later value if that is not known.
    pub(super) fn downtime_before(&self, at: Position) -> Option<Duration> {
        self.incarnations.range(at.incarnation..).next().map(|(_, incarnation)| incarnation.downtime)
    }
}
