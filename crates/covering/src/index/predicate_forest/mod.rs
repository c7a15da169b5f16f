//! The predicates of one attribute, ordered by covering.
//!
//! What a conjunction says of the attribute is a predicate, seen as the [`Span`](crate::index::span::Span) of its values. Equal
//! predicates lie together, and the order is such that both those that may cover a given predicate and those that it may
//! cover are a few ranges, found by binary search:
//!
//! - `>=` (or `<=`) is a chain: each predicate covers all that follow (or precede) it;
//! - points lie in the order of their values, so that those under a range follow one another;
//! - intervals are grouped by how many digits their two ends have in common. Those that hold a value begin, in each group, in
//!   the cell of so many digits that holds the value, and not behind it. A prefix of a string is such an interval: it lies
//!   with the other prefixes of its length.
//!
//! So the forest is kept without nodes and edges: a sorted list is a chain, and a binary search walks it.
//!
//! The list is cut into blocks. Only the first key of each is kept; a block is not sorted within, so that a user takes eight
//! bytes, and what is looked up is a few users more than asked for. They are candidates, to be verified in any case.

mod blocks;

use crate::index::span::{Code, Group, Keys};
use blocks::{Blocks, is_next_of_its_key, rank};
pub(crate) use blocks::{NOWHERE, Place};
use enroute_tables::Order;
use smallvec::SmallVec;
use std::ops::RangeInclusive;

/// Somebody who has a predicate on the attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct User {
    /// The number the owner of the forest knows it by.
    pub(crate) id: u32,
    /// Tells at a glance that it has nothing to do with another conjunction.
    pub(crate) signature: u32,
}

/// The users of one block.
pub(crate) type Users = Vec<User>;

/// The place of a predicate in the order.
pub(crate) type Key = (Group, Code);

/// See the [module page](self). A block with more than `MAX_BLOCK` users is cut in half when [`Credit`] allows.
#[derive(Clone, Debug, Default)]
pub(crate) struct PredicateForest<const MAX_BLOCK: usize> {
    blocks: Blocks,
    /// How many users each group has, sorted; none of them 0.
    groups: Vec<(Group, usize)>,
}

/// How many users may still be moved to cut blocks. Each that is added earns twice what cutting takes in the long run, so that no
/// addition has to cut many blocks, though many may become full at once.
#[derive(Clone, Debug)]
pub(crate) struct Credit(usize);

/// The most that is saved up.
const MOST_CREDIT: usize = 512;

impl Default for Credit {
    fn default() -> Credit {
        Credit(MOST_CREDIT)
    }
}

impl Credit {
    fn earn(&mut self) {
        self.0 = MOST_CREDIT.min(self.0 + 2);
    }

    fn spend(&mut self, users: usize) -> bool {
        let left = self.0.checked_sub(users);
        self.0 = left.unwrap_or(self.0);
        left.is_some()
    }
}

impl<const MAX_BLOCK: usize> PredicateForest<MAX_BLOCK> {
    /// Two neighbours with at most so many users in all become one.
    const MIN_BLOCK: usize = MAX_BLOCK / 2;

    pub(crate) fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// How many users there are.
    pub(crate) fn len(&self) -> usize {
        self.groups.iter().map(|(_, users)| users).sum()
    }

    /// All users, in the order of their blocks.
    pub(crate) fn all_users(&self) -> impl Iterator<Item = &User> {
        self.blocks.all().flatten()
    }

    /// Adds a user of a predicate, soonest if its block is `near`. `keys_of` says the keys of any users, and `ranks_of`, which is faster, numbers that order users
    /// as their keys do but for ties.
    pub(crate) fn insert(
        &mut self,
        user: User,
        key: Key,
        near: Place,
        credit: &mut Credit,
        ranks_of: impl Fn(&[User]) -> Vec<u64>,
        keys_of: impl Fn(&[User]) -> Vec<Key>,
    ) {
        credit.earn();
        match self.groups.binary_search_by_key(&key.0, |(group, _)| *group) {
            Ok(index) => self.groups[index].1 += 1,
            Err(index) => self.groups.insert(index, (key.0, 1)),
        }
        let full_key = (key, user.id);
        let place = self.blocks.last_up_to(&full_key, near).unwrap_or_else(|| {
            self.blocks.begin_with(full_key.clone());
            Place::default()
        });
        let (rank, is_full) = (rank(&full_key), self.blocks.users(place).len() >= MAX_BLOCK);
        let most = self.blocks.most_mut(place);
        // Users of one predicate mostly come in their order. Behind a full block such a one begins the next, and no keys are needed.
        let before = std::mem::replace(most, rank.max(*most));
        if is_full && is_next_of_its_key(rank, before) {
            return self.blocks.insert_behind(place, full_key, vec![user], rank);
        }
        let users = self.blocks.users_mut(place);
        reserve_little(users);
        users.push(user);
        if users.len() > MAX_BLOCK && credit.spend(MAX_BLOCK / 2) {
            self.cut(place, ranks_of, keys_of);
        }
    }

    /// Removes a user that [`insert`](Self::insert) was told of under the same key.
    pub(crate) fn remove(&mut self, id: u32, key: Key) {
        if let Ok(index) = self.groups.binary_search_by_key(&key.0, |(group, _)| *group) {
            self.groups[index].1 -= 1;
            if self.groups[index].1 == 0 {
                self.groups.remove(index);
            }
        }
        let place = self.blocks.last_up_to(&(key, id), NOWHERE).expect("users are in the block of their key");
        let users = self.blocks.users_mut(place);
        let at = users.iter().position(|user| user.id == id).expect("users are in the block of their key");
        users.swap_remove(at);
        if users.is_empty() {
            self.blocks.remove(place);
        } else if users.len() <= Self::MIN_BLOCK {
            self.join(place);
        }
    }

    /// Cuts a block in half.
    fn cut(&mut self, place: Place, ranks_of: impl Fn(&[User]) -> Vec<u64>, keys_of: impl Fn(&[User]) -> Vec<Key>) {
        let users = self.blocks.users(place);
        let mut users: Vec<(u64, User)> = ranks_of(users).into_iter().zip(users.iter().copied()).collect();
        users.order_by_key(|(rank, _)| *rank);
        let middle = users.len() / 2;
        let median = users[middle].0;
        // Where to cut between those of one rank, their keys decide.
        let begin = users.partition_point(|(lesser, _)| *lesser < median);
        let tied = &mut users[begin..];
        let end = tied.partition_point(|(same, _)| *same == median);
        let alike: Vec<User> = tied[..end].iter().map(|(_, user)| *user).collect();
        let mut exact: Vec<((Key, u32), User)> =
            keys_of(&alike).into_iter().zip(alike).map(|(key, user)| ((key, user.id), user)).collect();
        exact.select_nth_unstable(middle - begin);
        for ((_, user), (_, exact)) in tied.iter_mut().zip(&exact) {
            *user = *exact;
        }
        let first = exact.swap_remove(middle - begin).0;
        let half = |users: &[(u64, User)]| users.iter().map(|(_, user)| *user).collect();
        *self.blocks.users_mut(place) = half(&users[..middle]);
        let most = std::mem::replace(self.blocks.most_mut(place), rank(&first));
        self.blocks.insert_behind(place, first, half(&users[middle..]), most);
    }

    /// Joins a block with a neighbour if both are small, and lets go of memory it does not need.
    fn join(&mut self, mut place: Place) {
        let blocks = &self.blocks;
        let pairs = [blocks.behind(place).map(|right| (place, right)), blocks.before(place).map(|left| (left, place))];
        let are_small = |&(left, right): &_| blocks.users(left).len() + blocks.users(right).len() <= Self::MIN_BLOCK;
        if let Some((left, right)) = pairs.into_iter().flatten().find(are_small) {
            *self.blocks.most_mut(left) = *self.blocks.most_mut(right);
            let users = self.blocks.remove(right);
            self.blocks.users_mut(left).extend(users);
            place = left;
        }
        let users = self.blocks.users_mut(place);
        if users.len() < users.capacity() / 2 {
            users.shrink_to(users.len() + users.len() / 8);
        }
    }

    /// The blocks with what `keys` names, group by group, ascending and apart. The first one is found soonest if it is `near`.
    pub(crate) fn find(&self, keys: impl Fn(Group) -> Option<Keys>, near: Place) -> Found {
        let mut found = Found::default();
        for &(group, _) in &self.groups {
            let Some((first, last)) = keys(group) else { continue };
            let begin = self.blocks.last_up_to(&((group, first), 0), near).unwrap_or_default();
            let end = self.blocks.last_up_to(&((group, last), u32::MAX), begin);
            let Some(end) = end.filter(|end| begin <= *end) else { continue };
            match found.runs.last_mut() {
                Some(run) if begin <= *run.end() => *run = *run.start()..=end.max(*run.end()),
                Some(_) | None => found.runs.push(begin..=end),
            }
        }
        found
    }

    /// The users in some of its blocks, block by block. Nothing of a block is read for this.
    pub(crate) fn users<'a>(&'a self, found: &Found) -> impl Iterator<Item = &'a Users> {
        found.runs.iter().flat_map(|run| self.blocks.run(run))
    }

    /// The block to which a user with this key would probably be added. Nothing of it is read for this.
    pub(crate) fn neighbours(&self, key: Key) -> Option<(Place, &Users)> {
        self.blocks.last_up_to(&(key, u32::MAX), NOWHERE).map(|place| (place, self.blocks.users(place)))
    }
}

/// Makes room for one more, and not for twice as many: there are millions.
fn reserve_little(users: &mut Vec<User>) {
    if users.len() == users.capacity() {
        users.reserve_exact(users.len() / 4 + 1);
    }
}

/// Blocks that hold what was looked for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    runs: SmallVec<[RangeInclusive<Place>; 2]>,
}

impl Found {
    /// The first of them.
    pub(crate) fn first(&self) -> Place {
        self.runs.first().map_or(NOWHERE, |run| *run.start())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::{mixed_tests, number_tests};
    use crate::index::span::Span;
    use enroute_filter::Test;

    /// Users come and go; whoever is left is where the others look for it, and nowhere is anybody else.
    #[test]
    fn users_are_found_among_those_that_cover_and_those_that_are_covered() {
        let tests: Vec<Test> = [number_tests(), mixed_tests()].concat();
        let span = |id: u32| Span::of(&tests[id as usize % tests.len()]);
        let key_of = |id| (span(id).group, span(id).key());
        let rank_of = |id| span(id).outline(&tests[id as usize % tests.len()]).rank();
        let mut forest = PredicateForest::<4>::default();
        let ids = 0..3 * tests.len() as u32;
        let order = |id: &u32| (id.wrapping_mul(0x9E37_79B1), *id);
        let mut shuffled: Vec<u32> = ids.clone().collect();
        shuffled.sort_by_key(order);
        for &id in &shuffled {
            let (user, near) = (User { id, signature: 0 }, (id % 5, id % 3));
            forest.insert(user, key_of(id), near, &mut Credit::default(), of_all(rank_of), of_all(key_of));
        }
        for (removed, &id) in shuffled.iter().enumerate() {
            if removed % 16 == 0 {
                let left = &shuffled[removed..];
                for mine in ids.clone().step_by(7).map(span) {
                    let covering = |group| mine.keys_of_covering(group);
                    let covered = |group| mine.keys_of_covered(group);
                    assert_finds(&forest, left, &covering, &key_of);
                    assert_finds(&forest, left, &covered, &key_of);
                }
            }
            forest.remove(id, key_of(id));
        }
        assert!(forest.is_empty() && forest.groups.is_empty());
    }

    /// Many blocks become full together; each is cut in its turn.
    #[test]
    fn an_addition_cuts_few_blocks() {
        const FORESTS: usize = 2 * MOST_CREDIT;
        let test = Test::compare(enroute_filter::Comparison::Eq, 1);
        let key_of = |_| (Span::of(&test).group, Span::of(&test).key());
        let mut forests = vec![PredicateForest::<8>::default(); FORESTS];
        let mut credit = Credit::default();
        let mut add = |id| {
            let blocks = |forests: &[PredicateForest<8>]| {
                forests.iter().map(|forest| forest.blocks.all().count()).sum::<usize>()
            };
            let before = blocks(&forests);
            for forest in &mut forests {
                let user = User { id, signature: 0 };
                forest.insert(user, key_of(id), NOWHERE, &mut credit, of_all(|_| 0), of_all(key_of));
            }
            blocks(&forests) - before
        };
        let cut: Vec<usize> = (0..24).rev().map(&mut add).collect();
        assert!(cut[7] == 0 && cut[8] > 0 && cut[8] < FORESTS, "{cut:?}");
        assert!(forests.iter().flat_map(|forest| forest.blocks.all()).all(|users| users.len() <= 11), "{cut:?}");
    }

    #[test]
    fn users_of_one_predicate_fill_their_blocks_and_others_get_no_block_each() {
        let lengths = |ids: &[u32], value_of: fn(u32) -> i64| {
            let test = |id| Test::compare(enroute_filter::Comparison::Eq, value_of(id));
            let key_of = |id| (Span::of(&test(id)).group, Span::of(&test(id)).key());
            let (mut forest, mut credit) = (PredicateForest::<8>::default(), Credit::default());
            for &id in ids {
                let user = User { id, signature: 0 };
                forest.insert(user, key_of(id), NOWHERE, &mut credit, of_all(|_| 0), of_all(key_of));
            }
            forest.blocks.all().map(Vec::len).collect::<Vec<_>>()
        };
        let (rising, falling) = (Vec::from_iter(0..80), Vec::from_iter((0..8).chain((8..80).rev())));
        assert_eq!(lengths(&rising, |_| 7), [8; 10]);
        let falling_values = lengths(&rising, |id| if id < 8 { 0 } else { 1_000 - i64::from(id) });
        for lengths in [falling_values, lengths(&falling, |_| 7)] {
            assert!(lengths.len() <= 80 / 4, "{lengths:?}");
        }
    }

    fn of_all<T>(of_one: impl Fn(u32) -> T) -> impl Fn(&[User]) -> Vec<T> {
        move |users| users.iter().map(|user| of_one(user.id)).collect()
    }

    fn assert_finds(
        forest: &PredicateForest<4>,
        left: &[u32],
        keys: &dyn Fn(Group) -> Option<Keys>,
        key_of: &dyn Fn(u32) -> Key,
    ) {
        let found = forest.find(keys, NOWHERE);
        for near in [found.first(), (0, 0), (1, 1), (2, 9)] {
            assert_eq!(forest.find(keys, near).runs, found.runs);
        }
        let mut users: Vec<u32> = forest.users(&found).flatten().map(|user| user.id).collect();
        users.sort_unstable();
        assert!(users.is_sorted_by(|a, b| a < b), "no user is found twice");
        let is_wanted = |id: u32| {
            let (group, key) = key_of(id);
            keys(group).is_some_and(|(first, last)| first <= key && key <= last)
        };
        let wanted: Vec<u32> = left.iter().copied().filter(|&id| is_wanted(id)).collect();
        assert!(wanted.iter().all(|id| users.binary_search(id).is_ok()));
        assert!(users.iter().all(|id| left.contains(id)));
        // A few more than asked for: at most those that share the first and the last block of a group.
        assert!(
            users.len() - wanted.len()
                <= 2 * 4 * forest.groups.iter().filter(|(group, _)| keys(*group).is_some()).count()
        );
    }
}
