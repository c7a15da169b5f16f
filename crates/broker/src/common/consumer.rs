//! Parts that durable subscriptions, replays and groups share: a filter index, the window of unacknowledged deliveries,
//! and the expiry of events.

use super::{Batch, Expense, Matcher, PeerIndex};
use crate::Position;
use crate::envelope::has_tests;
use crate::envelope::reserved::attribute::TTL;
use enroute_filter::{Event, Filter, ValueRef};
use enroute_matcher::{Owner, SubscriptionId};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The most events that a consumer may leave unacknowledged.
pub(crate) const MAX_UNACKNOWLEDGED_EVENTS: usize = 4_096;
/// The most bytes that a consumer may leave unacknowledged.
const MAX_UNACKNOWLEDGED_BYTES: usize = 16 << 20;

/// Whether a consumer with these unacknowledged events and bytes gets no more. The simulator's consumers use it too.
pub fn is_window_full(events: usize, bytes: usize) -> bool {
    events >= MAX_UNACKNOWLEDGED_EVENTS || bytes >= MAX_UNACKNOWLEDGED_BYTES
}

/// Whether an event of this age has exceeded its time to live.
pub(crate) fn is_expired(event: &Event, age: Duration) -> bool {
    time_to_live(event).is_some_and(|ttl| age.as_secs_f64() > ttl)
}

/// An event's time to live, in seconds.
pub(crate) fn time_to_live(event: &Event) -> Option<f64> {
    match event.get(TTL)? {
        ValueRef::Int(seconds) => Some(seconds as f64),
        ValueRef::Float(seconds) => Some(seconds),
        // Tabular input may turn numbers into strings.
        ValueRef::String(text) => text.trim().parse().ok(),
        _ => None,
    }
}

/// A matcher over filters that are identified by keys.
pub(crate) struct FilterIndex<K> {
    /// Allocated only while there are filters, because most indexes of most brokers are empty.
    matcher: Option<Box<Matcher<SubscriptionId>>>,
    /// A reusable buffer for its result.
    matching: Vec<SubscriptionId>,
    /// The filters of other brokers that have expression tests. Each has its id as its owner.
    peer_tests: PeerIndex,
    keys: BTreeMap<SubscriptionId, K>,
    filters: BTreeMap<K, (SubscriptionId, Arc<Filter>)>,
}

impl<K> Default for FilterIndex<K> {
    fn default() -> FilterIndex<K> {
        FilterIndex {
            matcher: None,
            matching: Vec::new(),
            peer_tests: PeerIndex::default(),
            keys: BTreeMap::new(),
            filters: BTreeMap::new(),
        }
    }
}

impl<K: Ord + Clone> FilterIndex<K> {
    pub(crate) fn is_empty(&self) -> bool {
        self.filters.is_empty()
    }

    /// Inserts a filter, and returns the one that it replaces.
    pub(crate) fn insert(
        &mut self,
        id: SubscriptionId,
        key: K,
        filter: &Arc<Filter>,
    ) -> Option<(SubscriptionId, Arc<Filter>)> {
        self.matcher.get_or_insert_default().engine_mut().insert(id, Owner(0), filter);
        self.register(id, key, filter)
    }

    /// Like [`FilterIndex::insert`], for a filter that another broker sent. It may then match events that fail its
    /// expression tests; see [`PeerIndex`].
    pub(crate) fn insert_for_peer(
        &mut self,
        id: SubscriptionId,
        key: K,
        filter: &Arc<Filter>,
    ) -> Option<(SubscriptionId, Arc<Filter>)> {
        if !filter.conjunctions().iter().any(has_tests) {
            return self.insert(id, key, filter);
        }
        self.peer_tests.insert(id, Owner(id.0), filter.conjunctions());
        self.register(id, key, filter)
    }

    fn register(&mut self, id: SubscriptionId, key: K, filter: &Arc<Filter>) -> Option<(SubscriptionId, Arc<Filter>)> {
        let replaced = self.filters.insert(key.clone(), (id, filter.clone()));
        self.keys.insert(id, key);
        self.unregister(replaced)
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<(SubscriptionId, Arc<Filter>)> {
        let removed = self.filters.remove(key);
        self.unregister(removed)
    }

    fn unregister(&mut self, removed: Option<(SubscriptionId, Arc<Filter>)>) -> Option<(SubscriptionId, Arc<Filter>)> {
        if let Some((id, _)) = &removed {
            if let Some(matcher) = &mut self.matcher {
                matcher.engine_mut().remove(*id);
            }
            self.peer_tests.remove(*id);
            self.keys.remove(id);
        }
        if self.is_empty() {
            self.matcher = None;
        }
        removed
    }

    /// See [`PeerIndex::untested`].
    pub(crate) fn untested(&self) -> u64 {
        self.peer_tests.untested()
    }

    pub(crate) fn most_expensive(&self, describe: impl FnOnce(&K) -> String) -> Option<Expense<'_>> {
        let (id, steps) = self.matcher.as_ref()?.engine().costliest()?;
        let key = self.keys.get(&id)?;
        Some(Expense { name: describe(key), filter: &self.filters.get(key)?.1, steps })
    }

    pub(crate) fn match_batch(&mut self, batch: &mut Batch) {
        if let Some(matcher) = &mut self.matcher {
            matcher.match_batch(batch);
        }
        self.peer_tests.match_batch(batch);
    }

    pub(crate) fn matches(&mut self, event: &Event) -> Vec<K> {
        if self.is_empty() {
            return Vec::new();
        }
        let mut owners = Vec::new();
        self.peer_tests.add_owners(event, &mut owners);
        let mut keys: Vec<K> = owners.iter().filter_map(|id| self.keys.get(&SubscriptionId(id.0)).cloned()).collect();
        if let Some(matcher) = &mut self.matcher {
            matcher.find(event, &mut self.matching);
            keys.extend(self.matching.iter().filter_map(|id| self.keys.get(id).cloned()));
        }
        keys
    }
}

impl<K: fmt::Debug> fmt::Debug for FilterIndex<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(&self.filters).finish()
    }
}

/// The deliveries that a consumer has not acknowledged.
#[derive(Debug, Default)]
pub(crate) struct Window {
    unacknowledged: VecDeque<InFlight>,
    bytes: usize,
}

/// One unacknowledged delivery.
#[derive(Debug)]
struct InFlight {
    at: Position,
    bytes: usize,
}

impl Window {
    pub(crate) fn has_room(&self) -> bool {
        !is_window_full(self.unacknowledged.len(), self.bytes)
    }

    /// As [`Window::has_room`], with another limit on the number of deliveries.
    pub(crate) fn is_below(&self, events: usize) -> bool {
        self.unacknowledged.len() < events && self.bytes < MAX_UNACKNOWLEDGED_BYTES
    }

    pub(crate) fn len(&self) -> usize {
        self.unacknowledged.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unacknowledged.is_empty()
    }

    /// Removes one delivery, which was acknowledged or is taken back. Returns whether it was in the window.
    pub(crate) fn remove(&mut self, at: Position) -> bool {
        let place = self.positions().position(|held| held == at);
        let removed = place.and_then(|place| self.unacknowledged.remove(place));
        self.bytes -= removed.as_ref().map_or(0, |delivery| delivery.bytes);
        removed.is_some()
    }

    pub(crate) fn push(&mut self, at: Position, bytes: usize) {
        self.unacknowledged.push_back(InFlight { at, bytes });
        self.bytes += bytes;
    }

    /// The positions of the unacknowledged deliveries, in delivery order.
    pub(crate) fn positions(&self) -> impl Iterator<Item = Position> {
        self.unacknowledged.iter().map(|delivery| delivery.at)
    }

    /// Acknowledges a delivery and all earlier ones, and returns their positions.
    pub(crate) fn acknowledge(&mut self, upto: Position) -> Vec<Position> {
        let place = self.positions().position(|at| at == upto);
        let count = place.map_or_else(|| self.positions().take_while(|at| *at <= upto).count(), |place| place + 1);
        let done = self.unacknowledged.drain(..count);
        let mut positions = Vec::with_capacity(count);
        for InFlight { at, bytes, .. } in done {
            self.bytes -= bytes;
            positions.push(at);
        }
        positions
    }
}
