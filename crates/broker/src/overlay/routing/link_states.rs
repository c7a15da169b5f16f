//! The link-state database, and the links that follow from it.

use super::index::BrokerIndex;
use super::paths::Distance;
use crate::{BrokerId, LinkEnd, LinkState};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The link states, indexed by the numbers of their origins.
#[derive(Clone, Debug, Default)]
pub(super) struct LinkStateDb {
    pub(super) numbers: BrokerIndex,
    held: Vec<Option<Arc<Node>>>,
    count: usize,
    bytes: usize,
    /// The half links, which only one end lists or whose nonces differ. Each entry is the other end and the broker that
    /// lists it.
    half: BTreeSet<(BrokerId, BrokerId)>,
}

/// A broker's link state and its confirmed links. It is immutable, so that copies of the database can share it.
#[derive(Debug)]
struct Node {
    record: Arc<LinkState>,
    /// The neighbour's number and the length of each link, ordered by the neighbour's id.
    links: Box<[(u32, Distance)]>,
}

impl LinkStateDb {
    pub(super) fn get(&self, origin: BrokerId) -> Option<&Arc<LinkState>> {
        self.at(self.numbers.get(origin)?)
    }

    /// The link state of the broker with a number.
    pub(super) fn at(&self, number: u32) -> Option<&Arc<LinkState>> {
        self.node(number).map(|node| &node.record)
    }

    fn node(&self, number: u32) -> Option<&Node> {
        self.held.get(number as usize)?.as_deref()
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// The approximate memory of all link states.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// All link states with the numbers of their origins, ordered by id.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &Arc<LinkState>)> {
        self.numbers.iter().filter_map(|(_, number)| Some((number, self.at(number)?)))
    }

    /// Stores a link state. Returns the number of its origin and the replaced record.
    pub(super) fn insert(&mut self, record: Arc<LinkState>) -> (u32, Option<Arc<LinkState>>) {
        let origin = record.origin;
        let number = self.numbers.assign(origin);
        let place = number as usize;
        if self.held.len() <= place {
            self.held.resize(place + 1, None);
        }
        let old = self.held[place].take();
        // The old links stay until they are updated below.
        let (old, links) = match &old {
            Some(node) => (Some(node.record.clone()), node.links.clone()),
            None => (None, Box::default()),
        };
        self.held[place] = Some(Arc::new(Node { record: record.clone(), links }));
        self.count += usize::from(old.is_none());
        self.bytes += record.bytes();
        self.bytes -= old.as_ref().map_or(0, |old| old.bytes());
        self.update_links(old.as_deref(), Some(&record));
        self.update_links(Some(&record), old.as_deref());
        (number, old)
    }

    pub(super) fn remove(&mut self, origin: BrokerId) {
        let place = self.numbers.get(origin).and_then(|number| self.held.get_mut(number as usize));
        if let Some(old) = place.and_then(Option::take) {
            self.count -= 1;
            self.bytes -= old.record.bytes();
            self.update_links(Some(&old.record), None);
        }
    }

    /// Updates the links and half links that are in `listing` but are missing or different in `other`, which is another
    /// link state of the same broker.
    fn update_links(&mut self, listing: Option<&LinkState>, other: Option<&LinkState>) {
        let Some(listing) = listing else { return };
        let mut judged = false;
        for link in listing.links.iter().filter(|link| other.and_then(|it| it.link_to(link.neighbour)) != Some(link)) {
            judged = true;
            self.update_link(link.neighbour, listing.origin);
            for (from, to) in [(listing.origin, link.neighbour), (link.neighbour, listing.origin)] {
                let lists = self.get(from).is_some_and(|record| record.link_to(to).is_some());
                if lists && self.link(from, to).is_none() {
                    self.half.insert((to, from));
                } else {
                    self.half.remove(&(to, from));
                }
            }
        }
        if judged {
            self.rebuild_links(listing.origin);
        }
    }

    /// Updates one link of a broker. The others are not rebuilt, because a hub has many links and this runs for each of
    /// its neighbours.
    fn update_link(&mut self, broker: BrokerId, neighbour: BrokerId) {
        let numbers = &self.numbers;
        let (Some(number), Some(neighbours_number)) = (numbers.get(broker), numbers.get(neighbour)) else { return };
        let Some(node) = self.node(number) else { return };
        let place = node.links.binary_search_by_key(&Some(neighbour), |&(it, _)| numbers.id(it));
        let mut links = node.links.to_vec();
        match (place, self.link(broker, neighbour)) {
            (Ok(place), Some(length)) => links[place].1 = length,
            (Ok(place), None) => drop(links.remove(place)),
            (Err(place), Some(length)) => links.insert(place, (neighbours_number, length)),
            (Err(_), None) => return,
        }
        self.held[number as usize] = Some(Arc::new(Node { record: node.record.clone(), links: links.into() }));
    }

    fn rebuild_links(&mut self, broker: BrokerId) {
        let Some(number) = self.numbers.get(broker) else { return };
        let Some(record) = self.at(number).cloned() else { return };
        let link = |end: &LinkEnd| {
            let neighbour = self.numbers.get(end.neighbour)?;
            Some((neighbour, length(&record, self.at(neighbour)?)?))
        };
        let links = record.links.iter().filter_map(link).collect();
        self.held[number as usize] = Some(Arc::new(Node { record, links }));
    }

    /// The half links, as pairs of the other end and the broker that lists it.
    pub(super) fn half_links(&self) -> impl Iterator<Item = (BrokerId, BrokerId)> {
        self.half.iter().copied()
    }

    /// The length of the link between two brokers, if both list it with the same nonce.
    pub(super) fn link(&self, a: BrokerId, b: BrokerId) -> Option<Distance> {
        length(self.get(a)?, self.get(b)?)
    }

    /// The links of a broker, each with the neighbour's number.
    pub(super) fn links_of(&self, number: u32) -> &[(u32, Distance)] {
        self.node(number).map_or(&[], |node| &node.links)
    }
}

/// The length of the link between the origins of two link states, if both list it with the same nonce.
pub(super) fn length(a: &LinkState, b: &LinkState) -> Option<Distance> {
    let (there, back) = (a.link_to(b.origin)?, b.link_to(a.origin)?);
    let cost = there.cost.max(back.cost).max(1);
    (there.nonce == back.nonce).then(|| Distance::of_link(cost, a.origin, b.origin))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlay::routing::link_state_with;

    /// Adds, changes and removes random link states, and compares the incremental result with a full search.
    #[test]
    fn links_and_half_links_are_those_that_a_search_finds() {
        let mut random = enroute_testkit::Random(1);
        let mut below = move |bound: u64| random.below(bound);
        let (mut records, mut found, mut lengths) = (LinkStateDb::default(), 0, 0);
        for _ in 0..3_000 {
            let origin = BrokerId(below(6));
            if below(5) == 0 {
                records.remove(origin);
                records.numbers.release(origin);
            } else {
                let neighbours = (0..6).map(BrokerId).filter(|&it| it != origin && below(2) == 0).collect::<Vec<_>>();
                let end = |neighbour| LinkEnd { neighbour, cost: 1, nonce: below(2) };
                let record = link_state_with(origin, neighbours.into_iter().map(end).collect());
                records.insert(Arc::new(record));
            }
            let all =
                records.iter().flat_map(|(_, record)| record.links.iter().map(|link| (link.neighbour, record.origin)));
            let halves: BTreeSet<_> = all.filter(|&(to, from)| records.link(from, to).is_none()).collect();
            found += halves.len();
            assert_eq!(records.half_links().collect::<BTreeSet<_>>(), halves);
            assert_eq!(records.len(), records.iter().count());
            for (number, record) in records.iter() {
                let link = |end: &LinkEnd| {
                    Some((records.numbers.get(end.neighbour)?, records.link(record.origin, end.neighbour)?))
                };
                let links: Vec<_> = record.links.iter().filter_map(link).collect();
                lengths += links.len();
                assert_eq!(records.links_of(number), links);
            }
        }
        assert!(found > 3_000 && lengths > 3_000, "there are to be some: {found}, {lengths}");
    }
}
