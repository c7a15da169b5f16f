//! The replays and feeds that are catching up with a leaf, for which that leaf keeps its events.
//!
//! One that has stalled does not count. Two full leaves would otherwise wait for each other's feeds.

use super::{Key, Progress, Replay, Replays};
use crate::{BrokerId, Position, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A replay has stalled when it has neither sent a fetch nor got a response for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The replays that have fetched from each leaf. With them, an answer to a leaf need not visit the feeds of all others.
#[derive(Debug, Default)]
pub(super) struct FetchingFromLeaves {
    by_leaf: BTreeMap<BrokerId, BTreeSet<Key>>,
    /// The last time at which the replays that have ended or stalled were removed.
    swept_at: Time,
}

/// The progress of a replay in a leaf's stream, if it is still catching up.
fn catching_up(replay: Option<&Replay>, leaf: BrokerId, now: Time) -> Option<&Progress> {
    replay?.sources.get(&leaf).filter(|it| !it.is_live && now < it.read.active_at + STALL_TIMEOUT)
}

impl FetchingFromLeaves {
    pub(super) fn insert(&mut self, leaf: BrokerId, key: &Key, replays: &BTreeMap<Key, Replay>, now: Time) {
        if now >= self.swept_at + STALL_TIMEOUT {
            self.sweep(replays, now);
        }
        self.by_leaf.entry(leaf).or_default().insert(key.clone());
    }

    pub(super) fn remove(&mut self, leaf: BrokerId, key: &Key) {
        if let Some(keys) = self.by_leaf.get_mut(&leaf) {
            keys.remove(key);
        }
    }

    fn sweep(&mut self, replays: &BTreeMap<Key, Replay>, now: Time) {
        self.swept_at = now;
        self.by_leaf.retain(|leaf, keys| {
            // A silent response may still continue, without another fetch that would list its replay again.
            let is_open = |key: &Key| {
                replays.get(key).and_then(|it| it.sources.get(leaf)).is_some_and(|it| it.read.fetching.is_open())
            };
            keys.retain(|key| is_open(key) || catching_up(replays.get(key), *leaf, now).is_some());
            !keys.is_empty()
        });
    }
}

impl Replays {
    /// The lowest position in a leaf's stream among the replays that are catching up with it.
    pub(crate) fn lowest_catch_up(&self, leaf: BrokerId, now: Time) -> Option<Position> {
        let keys = self.fetching_from_leaves.by_leaf.get(&leaf)?;
        // A replay that has gone over to the archive stays at its last match, and needs nothing of the leaf.
        let asking = |key| self.replays.get(key).filter(|replay| replay.asks(leaf, &self.archive));
        keys.iter().filter_map(|key| catching_up(asking(key), leaf, now)).map(|it| it.offset).min()
    }
}
