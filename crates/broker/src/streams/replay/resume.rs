//! Replays that the core runs for itself, and the positions after which it resumes them.

use super::{Key, Target};
use crate::context::Context;
use crate::envelope::Stream;
use crate::interest::Network;
use crate::streams::{FOREVER, Streams};
use crate::{BrokerId, EventId, Position};
use enroute_filter::Filter;
use std::collections::BTreeMap;

impl Streams {
    /// Starts a replay at a leaf broker that requests nothing from the parent, and so reads only the leaf's own log.
    pub(crate) fn replay_without_relay(&mut self, key: &Key, filter: Filter, after: Vec<EventId>, net: &mut Network) {
        let after = after.into_iter().map(|id| (id.origin, id.into())).collect();
        self.begin_replay(key, Target::Client, filter, FOREVER, after, net);
        if let Some(replay) = self.replays.replays.get_mut(key) {
            replay.relay = None;
        }
        self.resume_replay(key, net);
    }

    /// The position in each source up to which a replay has delivered all matching events. Unlike the id of the last
    /// delivery, it advances while no event matches.
    pub(crate) fn replay_positions(&self, key: &Key, cx: &Context) -> BTreeMap<BrokerId, Position> {
        let sources = self.replays.replays.get(key).into_iter().flat_map(|replay| &replay.sources);
        let positions = sources.map(|(&source, progress)| {
            let read = match source == cx.identity.id {
                true => Some(self.storage.last_stored()),
                // A cursor that has not moved since the last response may be at a position that the source has lost.
                false => {
                    let cursor = self.cursors.get(&(source, Stream::Durable));
                    cursor.map(|cursor| cursor.offset()).filter(|read| *read != progress.passed)
                }
            };
            (source, progress.offset.max(read.filter(|_| progress.is_live).unwrap_or_default()))
        });
        positions.filter(|(_, at)| *at != Position::default()).collect()
    }

    /// Whether a replay has delivered all events of this broker's own log. `None` if the log has none.
    pub(crate) fn has_replayed_own_log(&self, key: &Key, cx: &Context) -> Option<bool> {
        Some(self.replays.replays.get(key)?.sources.get(&cx.identity.id)?.is_live)
    }

    /// Whether a broker is known to have durable events.
    pub(crate) fn is_durable_source(&self, broker: BrokerId, cx: &Context) -> bool {
        self.durable_sources(cx).any(|source| source == broker)
    }
}
