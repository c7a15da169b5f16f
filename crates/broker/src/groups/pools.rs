//! A pool consists of a group's clients that have the same filter and ordering key. It has one entry in the index, and
//! keeps its clients in the order in which they get events, so an event's cost does not grow with their number.

use crate::ClientId;
use crate::overlay::interest::MemberFilter;
use enroute_filter::Filter;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Identifies a pool within its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PoolId(u64);

/// A filter and an ordering key.
type Terms = (Filter, Option<Arc<str>>);

/// The pools of one group.
#[derive(Debug, Default)]
pub(super) struct Pools {
    ids: BTreeMap<Terms, PoolId>,
    pools: BTreeMap<PoolId, Pool>,
    last_id: u64,
    /// The clients that have room, by their pools and ranks.
    turns: BTreeSet<((PoolId, u64), ClientId)>,
}

#[derive(Debug)]
struct Pool {
    terms: Terms,
    /// Sorted, and never empty.
    clients: Vec<ClientId>,
}

impl Pools {
    /// Adds a client to the pool for its filter.
    pub(super) fn join(&mut self, client: ClientId, filter: &MemberFilter) -> PoolId {
        let terms = (filter.filter.clone(), filter.ordering_key.clone());
        self.last_id += 1;
        let id = *self.ids.entry(terms.clone()).or_insert(PoolId(self.last_id));
        let clients = &mut self.pools.entry(id).or_insert(Pool { terms, clients: Vec::new() }).clients;
        clients.insert(clients.partition_point(|other| *other < client), client);
        id
    }

    /// Removes a client that has no turn.
    pub(super) fn leave(&mut self, id: PoolId, client: ClientId) {
        let Some(pool) = self.pools.get_mut(&id) else { return };
        if let Ok(place) = pool.clients.binary_search(&client) {
            pool.clients.remove(place);
        }
        if pool.clients.is_empty() {
            self.ids.remove(&pool.terms);
            self.pools.remove(&id);
        }
    }

    /// Changes the pool and the rank with which a client waits for an event. It has none while it is full.
    pub(super) fn move_turn(&mut self, client: ClientId, from: Option<(PoolId, u64)>, to: Option<(PoolId, u64)>) {
        if from == to {
            return;
        }
        if let Some(turn) = from {
            self.turns.remove(&(turn, client));
        }
        self.turns.extend(to.map(|turn| (turn, client)));
    }

    /// The lowest rank among a pool's clients that have room, and its client.
    pub(super) fn first(&self, id: PoolId) -> Option<(u64, ClientId)> {
        let &((pool, rank), client) = self.turns.range(((id, 0), ClientId(0))..).next()?;
        (pool == id).then_some((rank, client))
    }

    /// Whether any client has room.
    pub(super) fn have_room(&self) -> bool {
        !self.turns.is_empty()
    }

    pub(super) fn clients(&self, id: PoolId) -> &[ClientId] {
        self.pools.get(&id).map_or(&[], |pool| &pool.clients)
    }

    pub(super) fn ordering_key(&self, id: PoolId) -> Option<&Arc<str>> {
        self.pools.get(&id)?.terms.1.as_ref()
    }
}
