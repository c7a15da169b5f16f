//! The stored state of the [archive](crate::streams::archive).

use super::segments::LastEntries;
use super::{Journal, LogRecord};
use crate::context::Context;
use crate::envelope::{EntryKind, PositionKind, Trail, is_same_run};
use crate::{BrokerId, Position, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The part of the ledger that describes the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ArchiveIndex {
    pub(crate) heads: BTreeMap<BrokerId, Head>,
    pub(crate) entries: LastEntries,
    /// The end of the last range that damage has taken from the middle of the archive.
    pub(crate) damaged_upto: Position,
    pub(crate) followed: BTreeMap<BrokerId, Followed>,
}

/// The extent of one leaf's stream in the archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    /// The position in the stream.
    pub(crate) at: Position,
    /// The positions of its first and last entries in this log.
    pub(crate) first: Position,
    pub(crate) last: Position,
    /// The running time of the last entry.
    pub(crate) stored: Time,
    pub(crate) has_diverged: bool,
    pub(crate) is_given_up: bool,
}

/// The progress in another hub's archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Followed {
    pub(crate) at: Position,
    /// The recent runs of that hub's log, as it has been since this log's position `since`.
    runs: Trail,
    since: Position,
}

impl ArchiveIndex {
    pub(super) fn apply(&mut self, at: Position, record: &LogRecord) {
        self.entries.note_entry(at, matches!(record, LogRecord::Archived { .. }));
        match *record {
            LogRecord::Archived { ref entry, stored } => {
                let head = self.heads.entry(entry.source).or_insert(Head { first: at, ..Head::default() });
                head.at = entry.at;
                head.last = at;
                head.stored = stored;
                head.has_diverged =
                    entry.previous == entry.at && (head.has_diverged || entry.kind == EntryKind::Diverged);
                head.is_given_up = entry.kind == EntryKind::Unreachable;
                if let Some((hub, position)) = entry.via {
                    self.followed.entry(hub).or_default().runs.push(position);
                }
            }
            LogRecord::Followed { hub, at: None } => {
                self.followed.insert(hub, Followed { since: at, ..Followed::default() });
            }
            LogRecord::Followed { hub, at: Some(position) } => self.follow(hub, position),
            // A lost tail takes the heads with it, so its events are archived again.
            LogRecord::Lost { after, until }
                if after < self.entries.last && self.entries.may_lie_between(after, until) =>
            {
                self.damaged_upto = self.damaged_upto.max(until.min(self.entries.last));
            }
            _ => {}
        }
    }

    fn follow(&mut self, hub: BrokerId, position: Position) {
        let followed = self.followed.entry(hub).or_default();
        followed.at = position;
        followed.runs.push(position);
    }

    pub(crate) fn head(&self, source: BrokerId) -> Head {
        self.heads.get(&source).copied().unwrap_or_default()
    }

    /// Whether a reader that has `read` another hub's archive has passed the original of the copy at `at`.
    pub(crate) fn is_read_elsewhere(
        &self,
        at: Position,
        (hub, original): (BrokerId, Position),
        read: Position,
    ) -> bool {
        let has_both = |it: &Followed| it.since < at && it.runs.positions().any(|run| is_same_run(run, read));
        original <= read && (is_same_run(original, read) || self.followed.get(&hub).is_some_and(has_both))
    }
}

impl Journal {
    pub(crate) fn archive(&self) -> &ArchiveIndex {
        &self.ledger.archive
    }

    /// Moves the position in another hub's archive without an entry. A crash only makes that hub repeat some pages.
    pub(crate) fn note_followed(&mut self, hub: BrokerId, at: Position) {
        self.ledger.archive.follow(hub, at);
    }

    /// Makes room for new leaves, by dropping the heads of the retired ones whose entries retention has deleted. A head
    /// keeps a leaf that returns from being archived twice, so they stay while half of the table is free.
    pub(crate) fn forget_retired_heads(&mut self, cx: &Context) {
        if 2 * self.ledger.archive.heads.len() >= cx.config.brokers {
            let mut heads = std::mem::take(&mut self.ledger.archive.heads);
            heads.retain(|source, head| self.ledger.evicted_upto < head.last || !self.is_retired(*source));
            self.ledger.archive.heads = heads;
        }
    }

    /// The position after which a reader of the archive continues, unless it has read another log.
    pub(crate) fn place_of(&self, at: Position, cx: &Context) -> Option<Position> {
        if at.is_unset() { Some(at) } else { self.positions(cx).shared_part(at) }
    }
}
