//! Replays that the core runs for itself, and the positions after which it resumes them.

use super::{Key, Replays, Selection, Target};
use crate::context::Context;
use crate::envelope::Stream;
use crate::envelope::reserved::LAST_BACKFILL_CLIENT;
use crate::interest::Network;
use crate::streams::base::Base;
use crate::streams::journal::Journal;
use crate::streams::readers::Readers;
use crate::streams::shared::FOREVER;
use crate::streams::sources::Sources;
use crate::{BrokerId, ClientId, EventId, Gap, Position, Time};
use enroute_filter::Filter;
use std::collections::BTreeMap;
use std::time::Duration;

/// The details of a gap from which a backfill can tell whether it has missed anything.
#[derive(Debug)]
pub(crate) struct BackfillGap {
    pub(crate) client: ClientId,
    /// The position at which the replay continues.
    pub(crate) until: EventId,
    /// The latest time at which the lost events were published.
    pub(crate) latest: Time,
    /// The gap, if damage or a restore has caused it, and not retention.
    pub(crate) loss: Option<Gap>,
}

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
        readers: &Readers,
        sources: &Sources,
        net: &Network,
    ) -> Reach {
        if let Some(relay) = self.relay_of(key) {
            return relay.reach(id, since, net);
        }
        let progress = self.replays.get(key).and_then(|it| it.sources.get(&id.origin)).copied().unwrap_or_default();
        if progress.is_live || progress.offset >= id.into() {
            Reach::Reached
        } else if readers.can_fetch_from(id.origin, sources, net) {
            Reach::Behind
        } else {
            Reach::Absent(progress.offset)
        }
    }

    /// Allocates the client id for the replay of a backfill.
    pub(crate) fn new_backfill_client(&mut self) -> ClientId {
        let client = ClientId(LAST_BACKFILL_CLIENT - self.backfills);
        self.backfills += 1;
        client
    }

    pub(super) fn is_backfill(&self, client: ClientId) -> bool {
        LAST_BACKFILL_CLIENT - client.0 < self.backfills
    }

    pub(super) fn note_backfill_gap(
        &mut self,
        client: ClientId,
        until: EventId,
        loss: Option<Gap>,
        age: Duration,
        cx: &Context,
    ) {
        if self.is_backfill(client) {
            self.backfill_gaps.push(BackfillGap { client, until, latest: cx.latest_publish_time(age), loss });
        }
    }

    pub(crate) fn take_backfill_gaps(&mut self) -> Vec<BackfillGap> {
        std::mem::take(&mut self.backfill_gaps)
    }

    /// Starts a replay at a leaf broker that requests nothing from the parent, and so reads only the leaf's own log.
    pub(crate) fn replay_without_relay(
        &mut self,
        key: &Key,
        filter: Filter,
        after: Vec<EventId>,
        base: &mut Base,
        net: &mut Network,
    ) {
        self.begin_replay(key, Target::Client, Selection::after_events(filter, FOREVER, after), base, net);
        if let Some(replay) = self.replays.get_mut(key) {
            replay.relay = None;
        }
        self.resume_replay(key, base, net);
    }

    /// Starts a replay at a leaf broker that does not read the leaf's own log. It sends barriers only if it `asks_leaves`.
    pub(crate) fn replay_only_relay(
        &mut self,
        key: &Key,
        selection: Selection,
        asks_leaves: bool,
        base: &mut Base,
        net: &mut Network,
    ) {
        let named: Vec<BrokerId> = selection.after.iter().map(|(source, _)| *source).collect();
        self.begin_replay(key, Target::Client, selection, base, net);
        if let Some(replay) = self.replays.get_mut(key) {
            replay.sources.clear();
            replay.asks_leaves = asks_leaves;
        }
        self.ask_relay_about(key, named, net);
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
        positions.filter(|(_, at)| *at != Position::default()).collect()
    }

    /// Whether a replay has delivered all events of this broker's own log. `None` if the log has none.
    pub(crate) fn has_replayed_own_log(&self, key: &Key, cx: &Context) -> Option<bool> {
        Some(self.replays.get(key)?.sources.get(&cx.identity.id)?.is_live)
    }
}
