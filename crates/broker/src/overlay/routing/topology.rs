//! The known network: the link states and scopes of all brokers, and the resulting routes.

use super::internal_parts::{part_contains, part_overlaps};
use super::link_states::LinkStateDb;
use super::paths::{Before, Route, Routes};
use crate::{AnnouncedFilter, BrokerId, LinkState, RecordVersions, Scope, ScopeRecord, Time, Version};
use enroute_collections::Order;
use enroute_covering::covers;
use enroute_filter::{Conjunction, Event, Filter};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of filters in a scope. A larger scope becomes "anything".
pub(crate) const MAX_SCOPE_FILTERS: usize = 256;

/// The maximum bytes of filters in a scope. A larger scope becomes "anything".
pub(crate) const MAX_SCOPE_BYTES: usize = 128 << 10;
/// The maximum bytes of all stored scopes. At the limit, further scopes are stored as "anything".
const MAX_TOTAL_SCOPE_BYTES: usize = 64 << 20;

/// The size up to which a link state is always accepted. Larger ones are accepted while the total stays within this
/// size per possible broker.
const LINK_STATE_BYTES: usize = 1 << 10;

/// A scope with its filters decoded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum ScopeView {
    /// The broker has no publishers.
    #[default]
    Nobody,
    /// The broker may publish any event.
    Anything,
    /// The broker publishes only events that match one of these.
    Filters(Vec<Conjunction>),
}

impl ScopeView {
    /// Decodes a scope. A malformed or oversized one becomes `Anything`, because a narrower reading would lose events.
    pub(crate) fn read(scope: &Scope) -> ScopeView {
        match scope {
            Scope::Nobody => ScopeView::Nobody,
            Scope::Anything => ScopeView::Anything,
            Scope::Filters(filters) if filters.len() > MAX_SCOPE_FILTERS => ScopeView::Anything,
            Scope::Filters(filters) => {
                match filters.iter().map(AnnouncedFilter::conjunction).collect::<Result<Vec<_>, _>>() {
                    Ok(conjunctions) if !conjunctions.contains(&Conjunction::always()) => {
                        ScopeView::Filters(conjunctions)
                    }
                    Ok(_) | Err(_) => ScopeView::Anything,
                }
            }
        }
    }

    /// The scope as text.
    pub(crate) fn describe(&self) -> String {
        match self {
            ScopeView::Nobody => crate::NO_PUBLISHERS.into(),
            ScopeView::Anything => "anything".into(),
            ScopeView::Filters(filters) => {
                filters.iter().map(|filter| filter.to_string()).collect::<Vec<_>>().join(" OR ")
            }
        }
    }

    /// As [`ScopeView::describe`], but shows hidden filters as the widest scope.
    pub(crate) fn describe_unless(&self, is_hidden: bool) -> String {
        match self {
            ScopeView::Filters(_) if is_hidden => ScopeView::Anything.describe(),
            scope => scope.describe(),
        }
    }

    pub(crate) fn contains(&self, event: &Event) -> bool {
        match self {
            ScopeView::Nobody => false,
            ScopeView::Anything => true,
            ScopeView::Filters(roots) => roots.iter().any(|root| part_contains(root, event)),
        }
    }

    /// A scope whose events are all within both: the filters of each that the other covers.
    pub(crate) fn common_part(&self, other: &ScopeView) -> ScopeView {
        match (self, other) {
            (ScopeView::Nobody, _) | (_, ScopeView::Nobody) => ScopeView::Nobody,
            (ScopeView::Anything, scope) | (scope, ScopeView::Anything) => scope.clone(),
            (ScopeView::Filters(own), ScopeView::Filters(others)) => {
                let is_in = |all: &[Conjunction], one: &Conjunction| {
                    all.contains(one) || all.iter().any(|root| covers(root, one))
                };
                let (kept, rest): (Vec<_>, Vec<_>) = own.iter().cloned().partition(|it| is_in(others, it));
                let narrowed = others.iter().filter(|it| is_in(&rest, it) && !kept.contains(it));
                ScopeView::Filters(kept.iter().chain(narrowed).cloned().collect())
            }
        }
    }

    /// Whether an event within this scope could match the filter.
    pub(crate) fn overlaps_any(&self, filter: &Filter) -> bool {
        filter.conjunctions().iter().any(|conjunction| self.overlaps(conjunction))
    }

    /// Whether an event within this scope could match the conjunction.
    pub(crate) fn overlaps(&self, conjunction: &Conjunction) -> bool {
        match self {
            ScopeView::Nobody => false,
            ScopeView::Anything => true,
            ScopeView::Filters(filters) => filters.iter().any(|filter| part_overlaps(filter, conjunction)),
        }
    }
}

/// A broker's latest scope record and its decoded form.
#[derive(Clone, Debug)]
struct StoredScope {
    record: Arc<ScopeRecord>,
    scope: ScopeView,
}

/// The result of storing a record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Accepted {
    /// It is not newer than the stored one.
    Old,
    /// It was stored.
    New {
        /// Whether it is the first record of its incarnation.
        is_new_incarnation: bool,
        /// Whether its links differ, so that routes may change.
        links_changed: bool,
    },
    /// Its broker id belongs to another peer.
    Clash {
        /// That peer.
        held_by: Arc<str>,
    },
    /// The limit for brokers or for link-state bytes is reached.
    Full,
}

/// The effect of a route update on reachability.
#[derive(Debug, Default)]
pub(crate) struct RouteChange {
    /// The brokers that have become reachable.
    pub(crate) appeared: Vec<BrokerId>,
    /// The brokers that have become unreachable.
    pub(crate) vanished: Vec<BrokerId>,
    /// The brokers whose next hop has changed.
    pub(crate) moved: Vec<BrokerId>,
}

/// The network as this broker knows it. Link states and routes are in arrays. The other state is in sparse maps,
/// because most brokers are reachable and publish nothing.
#[derive(Debug)]
pub(crate) struct Topology {
    me: BrokerId,
    capacity: usize,
    link_states: LinkStateDb,
    routes: Routes,
    scopes: BTreeMap<BrokerId, StoredScope>,
    /// The total size of `scopes`.
    scope_bytes: usize,
    /// The known brokers without a route, and the time at which each lost it.
    unreachable: BTreeMap<BrokerId, Time>,
    /// The brokers whose records a neighbour may lack, because they were unreachable.
    withheld: BTreeSet<BrokerId>,
    /// The brokers that others are linked to but that are not admitted here. There are at most `capacity`.
    outsiders: BTreeSet<BrokerId>,
    /// The brokers whose records have changed since the last route update, with their link states at that time.
    changed: Before<Arc<LinkState>>,
    /// The highest [delay](Route::delay) of a route, and the number of its destination.
    farthest: (Duration, u32),
}

impl Topology {
    pub(super) fn new(me: BrokerId, capacity: usize) -> Topology {
        let mut link_states = LinkStateDb::default();
        let routes = Routes::new(link_states.numbers.assign(me));
        Topology {
            me,
            capacity,
            link_states,
            routes,
            scopes: BTreeMap::new(),
            scope_bytes: 0,
            unreachable: BTreeMap::new(),
            withheld: BTreeSet::new(),
            outsiders: BTreeSet::new(),
            changed: Before::new(),
            farthest: Default::default(),
        }
    }

    /// Replaces all link states and recomputes the routes.
    pub(super) fn load(&mut self, mut link_states: LinkStateDb, now: Time) {
        self.routes = Routes::from_scratch(link_states.numbers.assign(self.me), &link_states);
        self.changed.clear();
        let out_of_reach = |&(broker, number): &(BrokerId, u32)| broker != self.me && self.routes.get(number).is_none();
        self.unreachable = link_states.numbers.iter().filter(out_of_reach).map(|(broker, _)| (broker, now)).collect();
        self.withheld = self.unreachable.keys().copied().collect();
        self.link_states = link_states;
        self.farthest = self.farthest_of(self.link_states.numbers.iter().map(|(_, number)| number));
    }

    fn farthest_of(&self, numbers: impl Iterator<Item = u32>) -> (Duration, u32) {
        numbers.filter_map(|number| Some((self.routes.get(number)?.delay(), number))).max().unwrap_or_default()
    }

    /// The highest [delay](Route::delay) of any route.
    pub(super) fn longest_delay(&self) -> Duration {
        self.farthest.0
    }

    pub(crate) fn link_state(&self, broker: BrokerId) -> Option<&Arc<LinkState>> {
        self.link_states.get(broker)
    }

    pub(crate) fn scope_record(&self, broker: BrokerId) -> Option<&Arc<ScopeRecord>> {
        self.scopes.get(&broker).map(|known| &known.record)
    }

    /// The scope of a broker's current incarnation. It is empty if none is known.
    pub(crate) fn scope(&self, broker: BrokerId) -> &ScopeView {
        const NOBODY: &ScopeView = &ScopeView::Nobody;
        self.scopes.get(&broker).map_or(NOBODY, |known| &known.scope)
    }

    pub(crate) fn scope_version(&self, broker: BrokerId) -> Version {
        self.scopes.get(&broker).map_or(Version::default(), |known| known.record.version)
    }

    /// The incarnation in a broker's link state.
    pub(crate) fn incarnation(&self, broker: BrokerId) -> Option<u64> {
        self.link_state(broker).map(|record| record.version.incarnation)
    }

    pub(crate) fn route(&self, broker: BrokerId) -> Option<&Route> {
        self.routes.get(self.link_states.numbers.get(broker)?)
    }

    /// The neighbours with which a broker has a link that both list, each with its cost.
    pub(crate) fn links_of(&self, broker: BrokerId) -> impl Iterator<Item = (BrokerId, u64)> {
        let numbers = &self.link_states.numbers;
        let links = numbers.get(broker).map_or(&[][..], |number| self.link_states.links_of(number));
        links.iter().filter_map(|(number, length)| Some((numbers.id(*number)?, length.cost)))
    }

    /// The last broker before this one on the path to it.
    pub(crate) fn predecessor(&self, broker: BrokerId) -> Option<BrokerId> {
        let parent = self.routes.parent(self.link_states.numbers.get(broker)?)?;
        self.link_states.at(parent).map(|record| record.origin)
    }

    /// All other reachable brokers, ordered by id.
    pub(crate) fn reachable(&self) -> impl Iterator<Item = BrokerId> {
        let reached = |&(_, number): &(BrokerId, u32)| self.routes.get(number).is_some();
        self.link_states.numbers.iter().filter(reached).map(|(broker, _)| broker)
    }

    /// Marks a broker as not admitted, so that nothing waits for it.
    pub(super) fn exclude(&mut self, broker: BrokerId) {
        if self.link_state(broker).is_none() && self.outsiders.len() < self.capacity {
            self.outsiders.insert(broker);
        }
    }

    pub(crate) fn is_outsider(&self, broker: BrokerId) -> bool {
        self.outsiders.contains(&broker)
    }

    /// The unreachable brokers that this broker or a reachable one lists as a neighbour, and that do not list the link
    /// yet.
    pub(crate) fn about_to_be_reachable(&self) -> impl Iterator<Item = BrokerId> {
        let is_reachable = |broker: BrokerId| broker == self.me || self.route(broker).is_some();
        let coming =
            move |&(to, from): &(BrokerId, BrokerId)| !is_reachable(to) && is_reachable(from) && !self.is_outsider(to);
        self.link_states.half_links().filter(coming).map(|(to, _)| to)
    }

    /// All link states including this broker's, ordered by id. Each comes with whether its origin is reachable.
    pub(crate) fn link_states(&self) -> impl Iterator<Item = (&Arc<LinkState>, bool)> {
        self.link_states
            .iter()
            .map(|(number, record)| (record, record.origin == self.me || self.routes.get(number).is_some()))
    }

    /// The number of link states, including this broker's.
    pub(crate) fn len(&self) -> usize {
        self.link_states.len()
    }

    /// The number of other reachable brokers whose link states are unsigned.
    pub(crate) fn unsigned(&self) -> u64 {
        let is_unsigned = |&(record, is_reachable): &(&Arc<LinkState>, bool)| is_reachable && record.seal.is_none();
        self.link_states().filter(is_unsigned).filter(|(record, _)| record.origin != self.me).count() as u64
    }

    /// All brokers with a link state, including this one.
    pub(crate) fn brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.link_states.iter().map(|(_, record)| record.origin)
    }

    /// The brokers that have a link state and a non-empty scope.
    pub(crate) fn publishers(&self) -> impl Iterator<Item = (BrokerId, &ScopeView)> {
        let publishes = |(broker, known): &(&BrokerId, &StoredScope)| {
            known.scope != ScopeView::Nobody && self.link_states.get(**broker).is_some()
        };
        self.scopes.iter().filter(publishes).map(|(&broker, known)| (broker, &known.scope))
    }

    pub(crate) fn unreachable_since(&self, broker: BrokerId) -> Option<Time> {
        self.unreachable.get(&broker).copied()
    }

    /// The known brokers without a route, each with the time since when.
    pub(crate) fn unreachable(&self) -> impl Iterator<Item = (BrokerId, Time)> {
        self.unreachable.iter().map(|(broker, since)| (*broker, *since))
    }

    /// The record versions to offer to a new neighbour: those of this broker and of all reachable ones.
    pub(super) fn offer(&self) -> Vec<RecordVersions> {
        let held = |record: &LinkState| {
            let origin = record.origin;
            RecordVersions { origin, links: record.version, scope: self.scope_version(origin) }
        };
        self.link_states().filter(|(_, is_reachable)| *is_reachable).map(|(record, _)| held(record)).collect()
    }

    /// Notes the unreachable brokers, which a sync leaves out.
    pub(super) fn withhold_unreachable(&mut self) {
        self.withheld.extend(self.unreachable.keys());
    }

    /// Clears a broker's withheld mark, and returns whether it was set.
    pub(super) fn take_withheld(&mut self, broker: BrokerId) -> bool {
        self.withheld.remove(&broker)
    }

    /// Stores a link state if it is newer than the stored one, or is a signed copy of an unsigned one. A restored
    /// broker can repeat a version, and the higher nonce then prevails.
    pub(super) fn accept_link_state(&mut self, record: Arc<LinkState>) -> Accepted {
        let origin = record.origin;
        let rank = |it: &LinkState| (it.version, it.seal.is_some(), it.start_nonce);
        let (is_new_incarnation, links_changed) = match self.link_state(origin) {
            // A signature proves ownership of the id.
            Some(held) if held.peer_id != record.peer_id && record.seal.is_some() && held.seal.is_none() => {
                self.remove_scope(origin);
                (true, true)
            }
            Some(held) if held.peer_id != record.peer_id => return Accepted::Clash { held_by: held.peer_id.clone() },
            Some(held) if rank(held) >= rank(&record) => return Accepted::Old,
            Some(held) => (held.version.incarnation < record.version.incarnation, held.links != record.links),
            None if self.link_states.len() >= self.capacity => return Accepted::Full,
            None => (true, true),
        };
        let all = self.link_states.bytes() + record.bytes();
        if origin != self.me && record.bytes() > LINK_STATE_BYTES && all > LINK_STATE_BYTES * self.capacity {
            return Accepted::Full;
        }
        if self.scope_version(origin).incarnation < record.version.incarnation {
            self.remove_scope(origin);
        }
        self.outsiders.remove(&origin);
        let (number, old) = self.link_states.insert(record);
        self.changed.entry(number).or_insert(old);
        Accepted::New { is_new_incarnation, links_changed }
    }

    /// Stores a scope if it is newer than the stored one and not from an earlier incarnation. It may arrive before its
    /// origin's link state.
    pub(super) fn accept_scope(&mut self, record: Arc<ScopeRecord>) -> Accepted {
        let origin = record.origin;
        let version = record.version;
        let present = self.incarnation(origin);
        let numbers = &self.link_states.numbers;
        if !numbers.is_known(origin) && numbers.len() >= self.capacity {
            return Accepted::Full;
        }
        let held = self.scope_version(origin);
        let is_sealed = self.scope_record(origin).is_some_and(|held| held.seal.is_some());
        if (version, record.seal.is_some()) <= (held, is_sealed)
            || present.is_some_and(|present| version.incarnation < present)
        {
            return Accepted::Old;
        }
        // Without a link state of this incarnation, the origin's reachability has not been evaluated, and it would
        // never be purged. The first incarnation can be any number, including 0.
        let first = held == Version::default() || held.incarnation < version.incarnation;
        let is_new_incarnation = first && present != Some(version.incarnation);
        let number = self.link_states.numbers.assign(origin);
        if is_new_incarnation {
            self.changed.entry(number).or_insert_with(|| self.link_states.at(number).cloned());
        }
        self.remove_scope(origin);
        let record = self.bounded(record);
        let scope = ScopeView::read(&record.scope);
        self.scope_bytes += record.scope.bytes();
        self.scopes.insert(origin, StoredScope { record, scope });
        Accepted::New { is_new_incarnation, links_changed: false }
    }

    /// Replaces a scope with "anything" if it exceeds the limit for one scope or for all scopes together.
    fn bounded(&self, record: Arc<ScopeRecord>) -> Arc<ScopeRecord> {
        let bytes = record.scope.bytes();
        let fits = bytes <= MAX_SCOPE_BYTES && self.scope_bytes + bytes <= MAX_TOTAL_SCOPE_BYTES;
        match fits || record.origin == self.me {
            true => record,
            false => Arc::new(ScopeRecord { scope: Scope::Anything, seal: record.seal.clone(), ..*record }),
        }
    }

    fn remove_scope(&mut self, of: BrokerId) {
        if let Some(known) = self.scopes.remove(&of) {
            self.scope_bytes -= known.record.scope.bytes();
        }
    }

    /// Updates the routes that the changed records affect, and returns the changes in reachability.
    pub(super) fn update_routes(&mut self, now: Time) -> RouteChange {
        let changed = std::mem::take(&mut self.changed);
        let before = self.routes.update(&changed, &self.link_states);
        self.farthest = match before.contains_key(&self.farthest.1) {
            true => self.farthest_of(self.link_states.numbers.iter().map(|(_, number)| number)),
            false => self.farthest_of(before.keys().copied()).max(self.farthest),
        };
        let mut change = RouteChange::default();
        let judged: BTreeSet<u32> = before.keys().chain(changed.keys()).copied().collect();
        let named = judged.iter().filter_map(|&number| Some((self.link_states.numbers.id(number)?, number)));
        let mut named: Vec<(BrokerId, u32)> = named.collect();
        // Sorting makes the consequences independent of the order in which the brokers became known.
        named.order();
        for (broker, number) in named {
            let present = self.routes.get(number);
            match (before.get(&number), present) {
                (Some(None), Some(_)) => change.appeared.push(broker),
                (Some(Some(old)), Some(new)) if old.next_hop != new.next_hop => change.moved.push(broker),
                (Some(_) | None, Some(_) | None) => {}
            }
            if broker == self.me || present.is_some() {
                self.unreachable.remove(&broker);
            } else if let Entry::Vacant(unreachable) = self.unreachable.entry(broker) {
                unreachable.insert(now);
                // A neighbour may purge the broker first, so its records are sent again when it returns.
                self.withheld.insert(broker);
                change.vanished.push(broker);
            }
        }
        change
    }

    /// Removes all state of a broker.
    pub(super) fn purge(&mut self, broker: BrokerId) {
        if let Some(number) = self.link_states.numbers.get(broker) {
            self.changed.remove(&number);
        }
        self.link_states.remove(broker);
        self.link_states.numbers.release(broker);
        self.remove_scope(broker);
        self.unreachable.remove(&broker);
        self.withheld.remove(&broker);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LinkEnd;
    use crate::overlay::routing::link_state_with;

    const ME: BrokerId = BrokerId(1);
    const OTHER: BrokerId = BrokerId(2);
    const STRANGER: BrokerId = BrokerId(3);

    fn record(peer_id: &str, sequence: u64, sealed: bool) -> Arc<LinkState> {
        let seal = sealed.then(|| vec![0].into());
        let version = Version { incarnation: 1, sequence };
        Arc::new(LinkState { peer_id: peer_id.into(), version, seal, ..link_state_with(OTHER, vec![]) })
    }

    #[test]
    fn a_signed_record_wins_an_id_clash() {
        let mut topology = Topology::new(ME, 10);
        let new = Accepted::New { is_new_incarnation: true, links_changed: true };
        assert_eq!(topology.accept_link_state(record("liar", 9, false)), new);
        assert!(matches!(topology.accept_link_state(record("owner", 1, false)), Accepted::Clash { .. }));
        assert_eq!(topology.accept_link_state(record("owner", 1, true)), new);
        for sealed in [false, true] {
            assert!(matches!(topology.accept_link_state(record("liar", 10, sealed)), Accepted::Clash { .. }));
        }
    }

    #[test]
    fn a_signed_copy_replaces_an_unsigned_record() {
        let mut topology = Topology::new(ME, 10);
        topology.accept_link_state(record("other", 1, false));
        let same = Accepted::New { is_new_incarnation: false, links_changed: false };
        assert_eq!(topology.accept_link_state(record("other", 1, true)), same);
        for sealed in [false, true] {
            assert_eq!(topology.accept_link_state(record("other", 1, sealed)), Accepted::Old);
        }
    }

    #[test]
    fn only_the_records_of_reachable_brokers_are_offered() {
        let mut topology = Topology::new(ME, 10);
        let link = |neighbour| LinkEnd { neighbour, cost: 1, nonce: 1 };
        for (origin, neighbour) in [(ME, OTHER), (OTHER, ME), (STRANGER, OTHER)] {
            topology.accept_link_state(Arc::new(link_state_with(origin, vec![link(neighbour)])));
        }
        topology.update_routes(Time(0));
        let is_offered = |broker| topology.offer().iter().any(|record| record.origin == broker);
        assert_eq!([OTHER, STRANGER].map(is_offered), [true, false]);
    }

    #[test]
    fn an_outsider_is_not_awaited() {
        let mut topology = Topology::new(ME, 10);
        let link = |neighbour| LinkEnd { neighbour, cost: 1, nonce: 1 };
        topology.accept_link_state(Arc::new(link_state_with(ME, vec![link(OTHER)])));
        topology.accept_link_state(Arc::new(link_state_with(OTHER, vec![link(ME), link(STRANGER)])));
        topology.update_routes(Time(0));
        let coming = |topology: &Topology| topology.about_to_be_reachable().collect::<Vec<_>>();
        assert_eq!(coming(&topology), [STRANGER]);
        topology.exclude(STRANGER);
        assert_eq!(coming(&topology), []);
        // The broker is admitted after all.
        topology.accept_link_state(Arc::new(link_state_with(STRANGER, vec![link(OTHER)])));
        assert!(!topology.is_outsider(STRANGER));
    }
}
