//! The subscribers of entries: subscriptions, their owners, and groups of subscriptions that share an entry.

pub(super) mod owner_tag;
mod position_index;
pub(super) mod variants;

use super::event::EventState;
use super::rows::Rows;
use super::simd::take_ids;
use crate::scratch::Marks;
use crate::{Owner, SubscriptionId};
use enroute_collections::{Directory, Pages, prefetch};
use position_index::PositionIndex;
use std::collections::BTreeMap;
use std::mem::size_of;

/// A flag in [`Subscription::rows`] for the number of a list of several rows.
const SEVERAL: u32 = 1 << 31;
/// The rows of the filter FALSE, which has none.
const NO_ROWS: u32 = u32::MAX;
/// A flag in [`Subscribers::by_id`] for a subscription number, as opposed to a row.
const NUMBER: u32 = 1 << 31;

/// A flag for a group number among the ids of a [`CompactGroup`].
const SPILLED: u32 = 1 << 31;
/// The most subscriptions in a [`CompactGroup`].
const COMPACT_IDS: usize = 7;

/// Groups are prefetched in batches of this size.
pub(super) const PREFETCH_GROUPS: usize = 32;

#[derive(Clone, Copy, Debug)]
pub(super) struct Subscription {
    pub(super) id: SubscriptionId,
    pub(super) owner: u32,
    /// The only row, the number of a list of rows with [`SEVERAL`], or [`NO_ROWS`]. Vacant subscriptions also have
    /// `NO_ROWS`.
    rows: u32,
}

/// The result of looking up a subscription id.
#[derive(Clone, Copy, Debug)]
pub(super) enum Location {
    /// The subscription's only row, which it does not share.
    Row(u32),
    /// The subscription's number.
    Subscription(u32),
}

/// The subscriptions that share one entry.
#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    /// The ids of the subscriptions that have no other entry.
    pub(super) alone: Vec<SubscriptionId>,
    /// The numbers of the other subscriptions.
    pub(super) others: Vec<u32>,
    /// The number of subscriptions of each owner.
    pub(super) owners: BTreeMap<u32, u32>,
    alone_positions: PositionIndex,
    other_positions: PositionIndex,
}

impl Group {
    /// Adds a subscription. `only` is its id if it has no other entry.
    pub(super) fn add(&mut self, number: u32, only: Option<SubscriptionId>, owner: u32) {
        match only {
            Some(id) => {
                self.alone.push(id);
                self.alone_positions.append(self.alone.len(), |index| self.alone[index].0);
            }
            None => {
                self.others.push(number);
                self.other_positions.append(self.others.len(), |index| self.others[index].into());
            }
        }
        *self.owners.entry(owner).or_default() += 1;
    }

    /// Removes a subscription, and returns whether it was the last.
    pub(super) fn remove(&mut self, number: u32, only: Option<SubscriptionId>, owner: u32) -> bool {
        let is_in = "every subscription is in its group";
        match only {
            Some(id) => {
                let index = self.alone_positions.take(id.0, self.alone.len(), |index| self.alone[index].0);
                self.alone.swap_remove(index.expect(is_in));
            }
            None => {
                let key_at = |index: usize| u64::from(self.others[index]);
                let index = self.other_positions.take(number.into(), self.others.len(), key_at);
                self.others.swap_remove(index.expect(is_in));
            }
        }
        let count = self.owners.get_mut(&owner).expect(is_in);
        *count -= 1;
        if *count == 0 {
            self.owners.remove(&owner);
        }
        self.owners.is_empty()
    }

    fn memory_usage(&self) -> usize {
        self.alone.capacity() * size_of::<SubscriptionId>()
            + self.others.capacity() * size_of::<u32>()
            + self.owners.len() * 16
            + self.alone_positions.memory_usage()
            + self.other_positions.memory_usage()
    }
}

/// A group in half a cache line, because most groups are small and an event may match thousands. The ids come first,
/// and their count is last. If a group is large, has a long id, or has a subscription with other entries, its only id
/// is its number with [`SPILLED`].
#[derive(Clone, Copy, Debug, Default)]
#[repr(align(32))]
struct CompactGroup([u32; COMPACT_IDS + 1]);

impl CompactGroup {
    fn of(number: u32, group: &Group) -> CompactGroup {
        let is_short = |id: &SubscriptionId| id.0 < SPILLED.into();
        if group.alone.len() > COMPACT_IDS || !group.others.is_empty() || !group.alone.iter().all(is_short) {
            return CompactGroup([number | SPILLED, 0, 0, 0, 0, 0, 0, 1]);
        }
        let mut compact = CompactGroup([group.alone.len() as u32; COMPACT_IDS + 1]);
        for (short, id) in compact.0.iter_mut().zip(&group.alone) {
            *short = id.0 as u32;
        }
        compact
    }
}

#[derive(Clone, Copy, Debug)]
struct OwnerUse {
    owner: Owner,
    subscriptions: u32,
}

/// All subscriptions, owners and groups.
#[derive(Clone, Debug, Default)]
pub(super) struct Subscribers {
    subscriptions: Pages<Subscription>,
    /// Maps an id to the subscription's row, if it has only one and does not share it, because that row names the
    /// subscription. Otherwise it maps to the subscription's number with [`NUMBER`].
    by_id: Directory,
    lists: Pages<Box<[u32]>>,
    owners: Pages<OwnerUse>,
    by_owner: Directory,
    pub(super) groups: Pages<Group>,
    /// Indexed by group number.
    compact_groups: Pages<CompactGroup>,
    owner_count: usize,
}

impl Subscribers {
    /// Prefetches the lookup of an id.
    pub(super) fn prefetch_id(&self, id: SubscriptionId) {
        self.by_id.prefetch(self.by_id.hash(id));
    }

    pub(super) fn find(&self, id: SubscriptionId, rows: &Rows) -> Option<Location> {
        let id_of = |target: u32| match target & NUMBER {
            0 => {
                rows.prefetch(target);
                rows.header(target).id()
            }
            _ => self.subscriptions[target & !NUMBER].id,
        };
        let target = self.by_id.find(self.by_id.hash(id), |target| id_of(target) == id)?;
        Some(if target & NUMBER == 0 { Location::Row(target) } else { Location::Subscription(target & !NUMBER) })
    }

    /// Adds a new subscription, and returns its number and its owner's number. It can be found only after
    /// [`Subscribers::set_rows`].
    pub(super) fn insert(&mut self, id: SubscriptionId, owner: Owner) -> (u32, u32) {
        let hash = self.by_owner.hash(owner);
        let known = self.by_owner.find(hash, |number| self.owners[number].owner == owner);
        let owner = known.unwrap_or_else(|| {
            let number = self.owners.insert(OwnerUse { owner, subscriptions: 0 });
            self.by_owner.insert(hash, number);
            self.owner_count += 1;
            number
        });
        self.owners[owner].subscriptions += 1;
        let number = self.subscriptions.insert(Subscription { id, owner, rows: NO_ROWS });
        (number, owner)
    }

    /// Sets the rows of a new subscription. `is_exclusive` says that it has one row and does not share it.
    pub(super) fn set_rows(&mut self, number: u32, rows: &[u32], is_exclusive: bool) {
        let (rows, target) = match rows {
            [] => (NO_ROWS, number | NUMBER),
            [row] => (*row, if is_exclusive { *row } else { number | NUMBER }),
            several => (self.lists.insert(several.into()) | SEVERAL, number | NUMBER),
        };
        self.subscriptions[number].rows = rows;
        self.by_id.insert(self.by_id.hash(self.subscriptions[number].id), target);
    }

    /// Records that a row of this subscription has become shared.
    pub(super) fn share_row(&mut self, number: u32) {
        let Subscription { id, rows, .. } = self.subscriptions[number];
        let hash = self.by_id.hash(id);
        if rows & SEVERAL == 0 && self.by_id.remove(hash, rows) {
            self.by_id.insert(hash, number | NUMBER);
        }
    }

    pub(super) fn rows(&self, number: u32) -> &[u32] {
        let rows = &self.subscriptions[number].rows;
        match *rows {
            NO_ROWS => &[],
            list if list & SEVERAL != 0 => &self.lists[list & !SEVERAL],
            _ => std::slice::from_ref(rows),
        }
    }

    /// Removes a subscription that no row refers to any more.
    pub(super) fn remove(&mut self, number: u32) {
        let Subscription { id, owner, rows } = self.subscriptions[number];
        let hash = self.by_id.hash(id);
        if !self.by_id.remove(hash, number | NUMBER) {
            self.by_id.remove(hash, rows);
        }
        if rows != NO_ROWS && rows & SEVERAL != 0 {
            self.lists[rows & !SEVERAL] = Box::default();
            self.lists.vacate(rows & !SEVERAL);
        }
        self.subscriptions[number].rows = NO_ROWS;
        self.subscriptions.vacate(number);
        self.owners[owner].subscriptions -= 1;
        if self.owners[owner].subscriptions == 0 {
            self.by_owner.remove(self.by_owner.hash(self.owners[owner].owner), owner);
            self.owners.vacate(owner);
            self.owner_count -= 1;
        }
    }

    pub(super) fn prefetch_subscription(&self, number: u32) {
        prefetch(&self.subscriptions[number]);
    }

    /// Applies `change` to a group, and updates its compact form.
    pub(super) fn change_group<T>(&mut self, number: u32, change: impl FnOnce(&mut Group) -> T) -> T {
        let changed = change(&mut self.groups[number]);
        while self.compact_groups.bound() <= number as usize {
            self.compact_groups.insert(CompactGroup::default());
        }
        self.compact_groups[number] = CompactGroup::of(number, &self.groups[number]);
        changed
    }

    /// Prefetches the compact form of a group.
    #[inline]
    pub(super) fn prefetch_group(&self, group: u32) {
        prefetch(&self.compact_groups[group]);
    }

    /// Appends the subscriptions of the groups in [`EventState::tags`] to `out`.
    #[inline(always)]
    pub(super) fn report(&self, state: &mut EventState, marks: &mut Marks, out: &mut Vec<SubscriptionId>) {
        let EventState { tags: groups, compact_ids: words, .. } = state;
        words.clear();
        words.resize(groups.len() * COMPACT_IDS + 1, 0);
        let mut count = 0;
        // This avoids an unpredictable branch, which also lets the cache misses of many groups overlap.
        for &group in groups.iter() {
            let compact = &self.compact_groups[group].0;
            words[count..][..COMPACT_IDS + 1].copy_from_slice(compact);
            count += compact[COMPACT_IDS] as usize;
        }
        words.truncate(count);
        take_ids(words, SPILLED, out);
        for some in words.chunks(PREFETCH_GROUPS) {
            let mut groups = [&self.groups[some[0] & !SPILLED]; PREFETCH_GROUPS];
            let groups = &mut groups[..some.len()];
            for (group, &number) in groups.iter_mut().zip(some) {
                *group = &self.groups[number & !SPILLED];
                prefetch(&group.alone);
            }
            groups.iter().filter_map(|group| group.alone.first()).for_each(prefetch);
            for group in groups {
                out.extend_from_slice(&group.alone);
                out.extend(group.others.iter().filter(|&&number| marks.report(number)).map(|&number| self.id(number)));
            }
        }
    }

    pub(super) fn id(&self, number: u32) -> SubscriptionId {
        self.subscriptions[number].id
    }

    pub(super) fn owner_of(&self, number: u32) -> u32 {
        self.subscriptions[number].owner
    }

    pub(super) fn owner(&self, number: u32) -> Owner {
        self.owners[number].owner
    }

    pub(super) fn len(&self) -> usize {
        self.subscriptions.len()
    }

    pub(super) fn owner_count(&self) -> usize {
        self.owner_count
    }

    /// Returns an exclusive upper bound on subscription numbers.
    pub(super) fn bound(&self) -> usize {
        self.subscriptions.bound()
    }

    /// Returns an exclusive upper bound on owner numbers.
    pub(super) fn owner_bound(&self) -> usize {
        self.owners.bound()
    }

    pub(super) fn memory_usage(&self) -> usize {
        self.subscriptions.memory_usage()
            + self.by_id.memory_usage()
            + self.lists.memory_usage()
            + self.lists.iter().map(|rows| size_of_val(&**rows)).sum::<usize>()
            + self.owners.memory_usage()
            + self.by_owner.memory_usage()
            + self.groups.memory_usage()
            + self.compact_groups.memory_usage()
            + self.groups.iter().map(Group::memory_usage).sum::<usize>()
    }
}
