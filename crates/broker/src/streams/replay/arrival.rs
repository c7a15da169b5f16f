//! Decides whether a replay has the events of a source that was unreachable.

use super::source_read::Barrier;
use super::{Key, Namespace, Replays};
use crate::envelope::{PositionKind, Stream};
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::streams::readers::Supply;
use crate::{BrokerId, Position, Time};

impl Replays {
    /// The state of a source for a replay, feed or relay of a core broker.
    pub(crate) fn supply(&mut self, key: &Key, source: BrokerId, base: &Base, net: &Network) -> Supply {
        let Some(replay) = self.replays.get(key).filter(|it| it.is_caught_up && !it.is_scanning()) else {
            return Supply::Delayed;
        };
        if self.stream == Stream::Reliable {
            return self.reliable_supply(key, source, base, net);
        }
        let (origin, progress) = ((source, Stream::Durable), replay.sources.get(&source));
        let (cursor, asks) = (base.readers.cursors().get(&origin), replay.asks(source, &self.archive));
        let offset = progress.map_or_else(Position::default, |it| it.offset);
        let offset = if asks { offset } else { offset.max(self.archive.stored_head(source, base.journal)) };
        let keeps_up = match cursor {
            Some(_) if asks => progress.is_none_or(|it| it.is_live),
            Some(cursor) => cursor.caught_up_at().is_some_and(|at| at <= offset),
            None => offset.is_unset() || progress.is_some_and(|it| it.is_live),
        };
        // A leaf that has left a question unanswered may be behind a dead link, which looks reachable.
        let is_silent = self.standby.is_silent(source);
        let has_all = replay.target.leaf().is_some_and(|(leaf, _)| leaf == source)
            || base.journal.goodbye_of(source).is_some_and(|it| it.is_reached(Stream::Durable, offset))
            || keeps_up && !is_silent && base.readers.is_current(origin, base.sources, base.journal, net);
        if !has_all {
            return base.readers.prospect(source, base.journal, net);
        }
        if let Some(progress) = self.replays.get_mut(key).and_then(|replay| replay.sources.get_mut(&source)) {
            // The next outage needs a gap of its own.
            progress.is_reported = false;
        }
        Supply::Complete
    }

    /// The replay that serves a feed or relay of a leaf, and the number of its last message.
    pub(crate) fn serving(&self, leaf: BrokerId, feed: Position) -> Option<(Key, u64)> {
        let key = self
            .replays_of(Namespace::of_leaf(leaf))
            .find(|key| self.replays[*key].target.leaf() == Some((leaf, feed)))?;
        Some((key.clone(), self.replays[key].delivered))
    }

    /// Gives a leaf that has found a new path the full time for its barriers again.
    pub(crate) fn note_new_offer(&mut self, leaf: BrokerId, now: Time) {
        self.note_answer(leaf);
        self.roll_calls.remove(&Some(leaf));
        for key in self.askers_of(leaf) {
            let progress = self.replays.get_mut(&key).and_then(|replay| replay.sources.get_mut(&leaf));
            if let Some(Barrier::Sent(at)) = progress.map(|it| &mut it.read.barrier) {
                *at = now;
            }
        }
    }

    /// Notes that a leaf has answered a fetch, if only late.
    pub(crate) fn note_answer(&mut self, leaf: BrokerId) {
        self.overdue.remove(&leaf);
    }
}
