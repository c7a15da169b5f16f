//! The subscription lists L(a), and the balancing of their number and lengths (section 4.1 of the paper).

use super::entry::{Entry, Keys, Posting};
use super::predicates::PredicateLists;
use crate::index::slab::{Slab, grow_to};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Bound;

/// Number of entries that one update tries to move out of a list that is being dissolved, and again out of overlong
/// lists.
const MAX_MOVES_PER_UPDATE: usize = 4;

/// Entries under their key attributes. An attribute is a key exactly while its list holds entries.
///
/// Matching costs about |A| + |L|: the number of key attributes plus the mean list length. That is minimal when both
/// are near the square root of the number of entries |S|. An update therefore opens a list while |A|² < |S|, gradually
/// empties the shortest list while |A|² > 4 |S|, and moves a few entries out of lists with |L|² > 4 |S|.
#[derive(Clone, Debug, Default)]
pub(super) struct SubscriptionLists {
    /// L(a) by attribute.
    lists: Vec<Vec<u32>>,
    /// For each attribute, the number of entries that could use it as their key.
    users: Vec<u32>,
    /// The lists that are not empty, as (length, attribute).
    by_length: BTreeSet<(usize, u32)>,
    /// Entries that no attribute can be the key of.
    unkeyed: Vec<u32>,
    /// The lists up to this one, in the order of `by_length`, could not be dissolved.
    dissolve_cursor: Option<(usize, u32)>,
    /// The attribute of the overlong list that is being shortened, and the position at which to resume.
    shorten_cursor: (u32, usize),
}

impl SubscriptionLists {
    /// L(a), which is empty if the attribute is not a key.
    pub(super) fn list(&self, attribute: u32) -> &[u32] {
        self.lists.get(attribute as usize).map_or(&[], Vec::as_slice)
    }

    /// The entries to test against every event.
    pub(super) fn unkeyed(&self) -> &[u32] {
        &self.unkeyed
    }

    /// Lists a new entry and does one step of rebalancing. The caller has already called [`Self::count_users`].
    pub(super) fn add(&mut self, number: u32, entries: &mut Slab<Entry>, predicates: &PredicateLists) {
        match entries[number].keys.clone() {
            Keys::Any(candidates) => {
                let key = self.choose(&candidates, entries.len(), predicates);
                self.post(number, Some(key), entries);
            }
            Keys::All(attributes) => {
                for key in attributes {
                    self.post(number, Some(key), entries);
                }
            }
            Keys::None => self.post(number, None, entries),
        }
        self.dissolve(entries, predicates);
        self.shorten_long_lists(entries, predicates);
    }

    /// Unlists an entry that was removed from `entries`, and does one step of rebalancing.
    pub(super) fn remove(&mut self, entry: &Entry, entries: &mut Slab<Entry>, predicates: &PredicateLists) {
        if let Keys::Any(candidates) = &entry.keys {
            for &attribute in candidates {
                self.users[attribute as usize] -= 1;
            }
        }
        for &posting in &entry.postings {
            self.unpost(posting, entries);
        }
        self.dissolve(entries, predicates);
        self.shorten_long_lists(entries, predicates);
    }

    /// Counts an entry as a user of each attribute that it may be listed under.
    pub(super) fn count_users(&mut self, keys: &Keys) {
        let (Keys::Any(attributes) | Keys::All(attributes)) = keys else { return };
        for &attribute in attributes {
            grow_to(&mut self.lists, attribute);
            *grow_to(&mut self.users, attribute) += u32::from(matches!(keys, Keys::Any(_)));
        }
    }

    /// Chooses the list for an entry. While there are too few lists, or if no candidate has one, it opens a list under
    /// the most used candidate. Otherwise it takes the shortest open list. Ties go to the smaller name.
    fn choose(&self, candidates: &[u32], entries: usize, predicates: &PredicateLists) -> u32 {
        let length = |attribute: u32| self.list(attribute).len();
        let closed = candidates.iter().copied().filter(|&attribute| length(attribute) == 0);
        let open = candidates.iter().copied().filter(|&attribute| length(attribute) > 0);
        let most_common = closed
            .min_by_key(|&attribute| (Reverse(self.users[attribute as usize]), predicates.attribute_name(attribute)));
        let shortest = open.min_by_key(|&attribute| (length(attribute), predicates.attribute_name(attribute)));
        let too_few = self.by_length.len().pow(2) < entries;
        let (first, second) = if too_few { (most_common, shortest) } else { (shortest, most_common) };
        first.or(second).expect("an entry with keys has at least one")
    }

    /// Appends the entry to the list of an attribute, or to that of the entries without a key.
    pub(super) fn post(&mut self, number: u32, key: Option<u32>, entries: &mut Slab<Entry>) {
        let list = key.map_or(&mut self.unkeyed, |attribute| &mut self.lists[attribute as usize]);
        let position = u32::try_from(list.len()).expect("no list is longer than there are entries");
        list.push(number);
        let length = list.len();
        entries[number].postings.push(Posting { key, position });
        if let Some(attribute) = key {
            self.by_length.remove(&(length - 1, attribute));
            self.by_length.insert((length, attribute));
        }
    }

    /// Removes a posting. The list's last entry takes its position.
    fn unpost(&mut self, posting: Posting, entries: &mut Slab<Entry>) {
        let list = posting.key.map_or(&mut self.unkeyed, |attribute| &mut self.lists[attribute as usize]);
        list.swap_remove(posting.position as usize);
        let length = list.len();
        if let Some(&moved) = list.get(posting.position as usize) {
            let from = Posting { key: posting.key, position: length as u32 };
            let place = entries[moved].postings.iter_mut().find(|place| **place == from);
            *place.expect("a listed entry knows its place") = posting;
        }
        if list.capacity() > 4 * length {
            list.shrink_to(2 * length);
        }
        if let Some(attribute) = posting.key {
            self.by_length.remove(&(length + 1, attribute));
            if length > 0 {
                self.by_length.insert((length, attribute));
            }
        }
    }

    /// If there are too many lists, moves a few entries of the smallest into other lists that are open.
    ///
    /// A list whose entries cannot move is skipped, and retried after all others. This bounds the work per update and
    /// keeps one list from blocking the rest.
    fn dissolve(&mut self, entries: &mut Slab<Entry>, predicates: &PredicateLists) {
        if self.by_length.len().pow(2) <= 4 * entries.len() {
            return;
        }
        let from = self.dissolve_cursor.map_or(Bound::Unbounded, Bound::Excluded);
        let Some(&(length, attribute)) = self.by_length.range((from, Bound::Unbounded)).next() else {
            self.dissolve_cursor = None;
            return;
        };
        let tail: Vec<u32> = self.list(attribute).iter().rev().take(MAX_MOVES_PER_UPDATE).copied().collect();
        self.dissolve_cursor = Some((length, attribute));
        for number in tail {
            if let Some(key) = self.alternative_key(attribute, &entries[number].keys, predicates) {
                self.relist(number, key, entries);
                self.dissolve_cursor = None;
            }
        }
    }

    /// Examines a few entries of overlong lists, and moves each to a list at most half as long, if it has one.
    ///
    /// A list grows too long when its entries had no alternative at insertion. The scan is cyclic, because a list that
    /// was opened later may suit such an entry.
    fn shorten_long_lists(&mut self, entries: &mut Slab<Entry>, predicates: &PredicateLists) {
        let bound = 4 * entries.len();
        let too_long = |length: usize| length.pow(2) > bound;
        if !self.by_length.last().is_some_and(|&(length, _)| too_long(length)) {
            return;
        }
        let (mut attribute, mut position) = self.shorten_cursor;
        for _ in 0..MAX_MOVES_PER_UPDATE {
            let length = self.list(attribute).len();
            if position >= length || !too_long(length) {
                let next =
                    self.by_length.range(..(length, attribute)).next_back().filter(|&&(length, _)| too_long(length));
                let Some(&(_, found)) = next.or(self.by_length.last()) else { break };
                (attribute, position) = (found, 0);
            }
            let length = self.list(attribute).len();
            let number = self.list(attribute)[position];
            match self.alternative_key(attribute, &entries[number].keys, predicates) {
                Some(key) if self.list(key).len() * 2 <= length => self.relist(number, key, entries),
                Some(_) | None => position += 1,
            }
        }
        self.shorten_cursor = (attribute, position);
    }

    /// Moves an entry from its only list to another.
    fn relist(&mut self, number: u32, key: u32, entries: &mut Slab<Entry>) {
        let posting = entries[number].postings.pop().expect("a listed entry has a place");
        self.unpost(posting, entries);
        self.post(number, Some(key), entries);
    }

    /// The shortest other open list that an entry may move to.
    fn alternative_key(&self, attribute: u32, keys: &Keys, predicates: &PredicateLists) -> Option<u32> {
        let Keys::Any(candidates) = keys else { return None };
        let others = candidates.iter().copied().filter(|&other| other != attribute && !self.list(other).is_empty());
        others.min_by_key(|&other| (self.list(other).len(), predicates.attribute_name(other)))
    }

    /// Bytes in use.
    pub(super) fn memory_usage(&self) -> usize {
        let lists: usize = self.lists.iter().map(|list| list.capacity() * size_of::<u32>()).sum();
        lists
            + self.lists.capacity() * size_of::<Vec<u32>>()
            + (self.users.capacity() + self.unkeyed.capacity()) * size_of::<u32>()
            + self.by_length.len() * size_of::<(usize, u32)>()
    }
}

#[cfg(test)]
impl SubscriptionLists {
    /// The key attributes, shortest list first.
    pub(super) fn keys(&self) -> impl Iterator<Item = u32> {
        self.by_length.iter().map(|&(_, attribute)| attribute)
    }

    pub(super) fn users(&self, attribute: u32) -> u32 {
        self.users.get(attribute as usize).copied().unwrap_or_default()
    }
}
