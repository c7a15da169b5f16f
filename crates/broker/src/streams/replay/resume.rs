//! The positions that a replay has reached, from which a subsystem hands over or resumes.

use super::{Key, Replays};
use crate::context::Context;
use crate::envelope::{PositionKind, Stream};
use crate::journal::{Journal, expected_time};
use crate::overlay::interest::Network;
use crate::streams::readers::Readers;
use crate::streams::sources::Sources;
use crate::{BrokerId, EventId, Position, Time};
use std::collections::BTreeMap;

/// How a replay stands towards a position in a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// It has delivered all matching events up to there.
    Reached,
    /// The rest is on its way.
    Behind,
    /// The source is unreachable, and the replay is at this position.
    Absent(Position),
    /// The source is no longer expected, and the replay is at this position.
    Retired(Position),
    /// This leaf has no relay at the moment.
    Unknown,
}

impl Replays {
    /// Compares a replay with a position that this broker's cursor or feed has reached by the time `since`.
    pub(crate) fn reach(
        &self,
        key: &Key,
        id: EventId,
        since: Time,
        (readers, sources, journal): (&Readers, &Sources, &Journal),
        net: &Network,
    ) -> Reach {
        if let Some(relay) = self.relay_of(key).filter(|_| id.origin != net.cx.identity.id) {
            return match relay.reach(id, since, readers, net) {
                // A leaf can remember a source that no core broker knows any more.
                Reach::Absent(at) if net.cx.now.since(since) >= expected_time(&net.cx) => Reach::Retired(at),
                reach => reach,
            };
        }
        let progress = self.replays.get(key).and_then(|it| it.sources.get(&id.origin)).copied().unwrap_or_default();
        if progress.is_live || progress.offset >= id.into() && !readers.is_abandoned(id.origin, progress.offset) {
            Reach::Reached
        } else if readers.can_fetch_from(id.origin, sources, net) {
            Reach::Behind
        } else if journal.is_retired(id.origin) || readers.is_source_retired(id.origin, journal, &net.cx) {
            Reach::Retired(progress.offset)
        } else {
            Reach::Absent(progress.offset)
        }
    }

    /// Whether a replay has read the archive beyond an event. It keeps a position only for the events that it wants.
    pub(crate) fn has_passed_in_archive(&self, key: &Key, id: EventId, journal: &Journal) -> bool {
        self.replays.get(key).is_some_and(|it| !it.is_scanning() && !it.asks(id.origin, &self.archive))
            && self.archive.stored_head(id.origin, journal) >= id.into()
    }

    /// The position in each source up to which a replay has delivered all matching events. Unlike the id of the last
    /// delivery, it advances while no event matches.
    pub(crate) fn replay_positions(
        &self,
        key: &Key,
        readers: &Readers,
        journal: &Journal,
        cx: &Context,
    ) -> BTreeMap<BrokerId, Position> {
        let sources = self.replays.get(key).into_iter().flat_map(|replay| &replay.sources);
        let positions = sources.map(|(&source, progress)| {
            let read = match source == cx.identity.id {
                true => Some(journal.last_stored()),
                // A cursor that has not moved since the last response may be at a position that the source has lost.
                false => {
                    let cursor = readers.cursors().get(&(source, Stream::Durable));
                    cursor.map(|cursor| cursor.offset()).filter(|read| *read != progress.passed)
                }
            };
            (source, progress.offset.max(read.filter(|_| progress.is_live).unwrap_or_default()))
        });
        positions.filter(|(_, at)| at.is_set()).collect()
    }

    /// Whether a replay has delivered all events of this broker's own log. `None` if the log has none.
    pub(crate) fn has_replayed_own_log(&self, key: &Key, cx: &Context) -> Option<bool> {
        Some(self.replays.get(key)?.sources.get(&cx.identity.id)?.is_live)
    }
}
