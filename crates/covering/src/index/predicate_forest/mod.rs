//! The predicates of one attribute, ordered by covering.
//!
//! A predicate is a conjunction's constraint on the attribute, represented by the [`Span`](crate::index::span::Span) of
//! its values. The order keeps equal predicates together. The predicates that may cover a given one, and those that it
//! may cover, each form a few ranges that binary search finds:
//!
//! - `>=` predicates form a chain in which each covers all that follow. For `<=`, each covers all that precede it.
//! - Points are sorted by value, so the points inside a range are contiguous.
//! - Intervals are grouped by the number of leading digits that their two ends share. Within a group, an interval that
//!   contains a value starts at or before it, in the cell of codes with the same leading digits. A string prefix is
//!   such an interval, and is grouped with the other prefixes of its length.
//!
//! The forest therefore needs no nodes or edges: a sorted list is a chain, and binary search walks it.
//!
//! The list is split into blocks. Only the first key of each block is stored, and a block is not sorted internally, so
//! a posting takes eight bytes. A lookup returns a few extra postings, which is harmless because the caller verifies
//! every candidate.

mod blocks;

use crate::index::span::{Code, Group, Keys};
pub(crate) use blocks::{BlockPosition, NO_HINT};
use blocks::{Blocks, is_next_of_its_key, rank};
use enroute_collections::Order;
use smallvec::SmallVec;
use std::ops::RangeInclusive;

/// A root that has a predicate on the attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Posting {
    /// The root's id in the index.
    pub(crate) id: u32,
    /// Bits that quickly show that the root is unrelated to another conjunction.
    pub(crate) signature: u32,
}

/// The postings of one block.
pub(crate) type Postings = Vec<Posting>;

/// The sort key of a predicate.
pub(crate) type Key = (Group, Code);

/// See the [module documentation](self). A block with more than `MAX_BLOCK` postings is split when [`SplitCredit`]
/// allows.
#[derive(Clone, Debug, Default)]
pub(crate) struct PredicateForest<const MAX_BLOCK: usize> {
    blocks: Blocks,
    /// The number of postings in each non-empty group, sorted by group.
    groups: Vec<(Group, usize)>,
}

/// The number of postings that block splits may still move. Each insertion earns twice the amortised cost of splitting,
/// so no single insertion splits many blocks, even if many fill up together.
#[derive(Clone, Debug)]
pub(crate) struct SplitCredit(usize);

const MAX_CREDIT: usize = 512;

impl Default for SplitCredit {
    fn default() -> SplitCredit {
        SplitCredit(MAX_CREDIT)
    }
}

impl SplitCredit {
    fn earn(&mut self) {
        self.0 = MAX_CREDIT.min(self.0 + 2);
    }

    fn spend(&mut self, postings: usize) -> bool {
        let left = self.0.checked_sub(postings);
        self.0 = left.unwrap_or(self.0);
        left.is_some()
    }
}

impl<const MAX_BLOCK: usize> PredicateForest<MAX_BLOCK> {
    /// Two neighbouring blocks are merged if they have at most this many postings together.
    const MIN_BLOCK: usize = MAX_BLOCK / 2;

    pub(crate) fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Returns the number of postings.
    pub(crate) fn len(&self) -> usize {
        self.groups.iter().map(|(_, postings)| postings).sum()
    }

    /// Returns all postings in block order.
    pub(crate) fn all_postings(&self) -> impl Iterator<Item = &Posting> {
        self.blocks.all().flatten()
    }

    /// Adds a posting, fastest if its block is close to `hint`. For splitting a block, `keys_of` returns the keys of
    /// postings, and the faster `ranks_of` returns numbers in the same order that may tie.
    pub(crate) fn insert(
        &mut self,
        posting: Posting,
        key: Key,
        hint: BlockPosition,
        credit: &mut SplitCredit,
        ranks_of: impl Fn(&[Posting]) -> Vec<u64>,
        keys_of: impl Fn(&[Posting]) -> Vec<Key>,
    ) {
        credit.earn();
        match self.groups.binary_search_by_key(&key.0, |(group, _)| *group) {
            Ok(index) => self.groups[index].1 += 1,
            Err(index) => self.groups.insert(index, (key.0, 1)),
        }
        let full_key = (key, posting.id);
        let position = self.blocks.last_up_to(&full_key, hint).unwrap_or_else(|| {
            self.blocks.begin_with(full_key.clone());
            BlockPosition::default()
        });
        let rank = rank(&full_key);
        let is_full = self.blocks.postings(position).len() >= MAX_BLOCK;
        let max_rank = self.blocks.max_rank_mut(position);
        // Postings of one predicate usually arrive in id order. Such a posting can start a new block after a full one,
        // without fetching any keys.
        let before = std::mem::replace(max_rank, rank.max(*max_rank));
        if is_full && is_next_of_its_key(rank, before) {
            return self.blocks.insert_after(position, full_key, vec![posting], rank);
        }
        let postings = self.blocks.postings_mut(position);
        reserve_little(postings);
        postings.push(posting);
        if postings.len() > MAX_BLOCK && credit.spend(MAX_BLOCK / 2) {
            self.split(position, ranks_of, keys_of);
        }
    }

    /// Removes a posting that was [inserted](Self::insert) with the same key.
    pub(crate) fn remove(&mut self, id: u32, key: Key) {
        if let Ok(index) = self.groups.binary_search_by_key(&key.0, |(group, _)| *group) {
            self.groups[index].1 -= 1;
            if self.groups[index].1 == 0 {
                self.groups.remove(index);
            }
        }
        let position = self.blocks.last_up_to(&(key, id), NO_HINT).expect("users are in the block of their key");
        let postings = self.blocks.postings_mut(position);
        let at = postings.iter().position(|posting| posting.id == id).expect("users are in the block of their key");
        postings.swap_remove(at);
        if postings.is_empty() {
            self.blocks.remove(position);
        } else if postings.len() <= Self::MIN_BLOCK {
            self.join(position);
        }
    }

    /// Splits a block in half.
    fn split(
        &mut self,
        position: BlockPosition,
        ranks_of: impl Fn(&[Posting]) -> Vec<u64>,
        keys_of: impl Fn(&[Posting]) -> Vec<Key>,
    ) {
        let postings = self.blocks.postings(position);
        let mut postings: Vec<(u64, Posting)> = ranks_of(postings).into_iter().zip(postings.iter().copied()).collect();
        postings.order_by_key(|(rank, _)| *rank);
        let middle = postings.len() / 2;
        let median = postings[middle].0;
        // Among postings of the median rank, the exact keys decide the split point.
        let begin = postings.partition_point(|(lesser, _)| *lesser < median);
        let tied = &mut postings[begin..];
        let end = tied.partition_point(|(same, _)| *same == median);
        let alike: Vec<Posting> = tied[..end].iter().map(|(_, posting)| *posting).collect();
        let mut exact: Vec<((Key, u32), Posting)> =
            keys_of(&alike).into_iter().zip(alike).map(|(key, posting)| ((key, posting.id), posting)).collect();
        exact.select_nth_unstable(middle - begin);
        for ((_, posting), (_, exact)) in tied.iter_mut().zip(&exact) {
            *posting = *exact;
        }
        let first = exact.swap_remove(middle - begin).0;
        let half = |postings: &[(u64, Posting)]| postings.iter().map(|(_, posting)| *posting).collect();
        *self.blocks.postings_mut(position) = half(&postings[..middle]);
        let max_rank = std::mem::replace(self.blocks.max_rank_mut(position), rank(&first));
        self.blocks.insert_after(position, first, half(&postings[middle..]), max_rank);
    }

    /// Merges a block with a neighbour if both are small, and frees spare capacity.
    fn join(&mut self, mut position: BlockPosition) {
        let blocks = &self.blocks;
        let pairs = [
            blocks.after(position).map(|right| (position, right)),
            blocks.before(position).map(|left| (left, position)),
        ];
        let are_small =
            |&(left, right): &_| blocks.postings(left).len() + blocks.postings(right).len() <= Self::MIN_BLOCK;
        if let Some((left, right)) = pairs.into_iter().flatten().find(are_small) {
            *self.blocks.max_rank_mut(left) = *self.blocks.max_rank_mut(right);
            let postings = self.blocks.remove(right);
            self.blocks.postings_mut(left).extend(postings);
            position = left;
        }
        let postings = self.blocks.postings_mut(position);
        if postings.len() < postings.capacity() / 2 {
            postings.shrink_to(postings.len() + postings.len() / 8);
        }
    }

    /// Finds the blocks for the key range that `keys` returns for each group, as ascending, disjoint runs. This is
    /// fastest if the first block is close to `hint`.
    pub(crate) fn find(&self, keys: impl Fn(Group) -> Option<Keys>, hint: BlockPosition) -> Found {
        let mut found = Found::default();
        for &(group, _) in &self.groups {
            let Some((first, last)) = keys(group) else { continue };
            let begin = self.blocks.last_up_to(&((group, first), 0), hint).unwrap_or_default();
            let end = self.blocks.last_up_to(&((group, last), u32::MAX), begin);
            let Some(end) = end.filter(|end| begin <= *end) else { continue };
            match found.runs.last_mut() {
                Some(run) if begin <= *run.end() => *run = *run.start()..=end.max(*run.end()),
                Some(_) | None => found.runs.push(begin..=end),
            }
        }
        found
    }

    /// Returns the postings of the found blocks, without reading the blocks' memory.
    pub(crate) fn postings<'a>(&'a self, found: &Found) -> impl Iterator<Item = &'a Postings> {
        found.runs.iter().flat_map(|run| self.blocks.run(run))
    }

    /// Returns the block that a posting with this key would probably join, without reading its memory.
    pub(crate) fn neighbours(&self, key: Key) -> Option<(BlockPosition, &Postings)> {
        self.blocks.last_up_to(&(key, u32::MAX), NO_HINT).map(|position| (position, self.blocks.postings(position)))
    }
}

/// Grows by a quarter instead of doubling, because there are millions of postings.
fn reserve_little(postings: &mut Vec<Posting>) {
    if postings.len() == postings.capacity() {
        postings.reserve_exact(postings.len() / 4 + 1);
    }
}

/// The blocks that a lookup found.
#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    runs: SmallVec<RangeInclusive<BlockPosition>, 2>,
}

impl Found {
    /// Returns the first block.
    pub(crate) fn first(&self) -> BlockPosition {
        self.runs.first().map_or(NO_HINT, |run| *run.start())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::{mixed_tests, number_tests};
    use crate::index::span::Span;
    use enroute_filter::Test;

    /// While postings are removed, lookups must find every remaining posting that fits, and no removed one.
    #[test]
    fn covering_and_covered_postings_are_found() {
        let tests: Vec<Test> = [number_tests(), mixed_tests()].concat();
        let span = |id: u32| Span::of(&tests[id as usize % tests.len()]);
        let key_of = |id| (span(id).group, span(id).key());
        let rank_of = |id| span(id).compact(&tests[id as usize % tests.len()]).rank();
        let mut forest = PredicateForest::<4>::default();
        let ids = 0..3 * tests.len() as u32;
        let order = |id: &u32| (id.wrapping_mul(0x9E37_79B1), *id);
        let mut shuffled: Vec<u32> = ids.clone().collect();
        shuffled.sort_by_key(order);
        for &id in &shuffled {
            let (posting, hint) = (Posting { id, signature: 0 }, (id % 5, id % 3));
            forest.insert(posting, key_of(id), hint, &mut SplitCredit::default(), of_all(rank_of), of_all(key_of));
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

    /// Many blocks fill up together, and their splits are spread over later insertions.
    #[test]
    fn an_insertion_splits_few_blocks() {
        const FORESTS: usize = 2 * MAX_CREDIT;
        let test = Test::compare(enroute_filter::Comparison::Eq, 1);
        let key_of = |_| (Span::of(&test).group, Span::of(&test).key());
        let mut forests = vec![PredicateForest::<8>::default(); FORESTS];
        let mut credit = SplitCredit::default();
        let mut add = |id| {
            let blocks = |forests: &[PredicateForest<8>]| {
                forests.iter().map(|forest| forest.blocks.all().count()).sum::<usize>()
            };
            let before = blocks(&forests);
            for forest in &mut forests {
                let posting = Posting { id, signature: 0 };
                forest.insert(posting, key_of(id), NO_HINT, &mut credit, of_all(|_| 0), of_all(key_of));
            }
            blocks(&forests) - before
        };
        let split: Vec<usize> = (0..24).rev().map(&mut add).collect();
        assert!(split[7] == 0 && split[8] > 0 && split[8] < FORESTS, "{split:?}");
        assert!(forests.iter().flat_map(|forest| forest.blocks.all()).all(|block| block.len() <= 11), "{split:?}");
    }

    #[test]
    fn blocks_are_well_filled_in_any_insertion_order() {
        let lengths = |ids: &[u32], value_of: fn(u32) -> i64| {
            let test = |id| Test::compare(enroute_filter::Comparison::Eq, value_of(id));
            let key_of = |id| (Span::of(&test(id)).group, Span::of(&test(id)).key());
            let (mut forest, mut credit) = (PredicateForest::<8>::default(), SplitCredit::default());
            for &id in ids {
                let posting = Posting { id, signature: 0 };
                forest.insert(posting, key_of(id), NO_HINT, &mut credit, of_all(|_| 0), of_all(key_of));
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

    fn of_all<T>(of_one: impl Fn(u32) -> T) -> impl Fn(&[Posting]) -> Vec<T> {
        move |postings| postings.iter().map(|posting| of_one(posting.id)).collect()
    }

    fn assert_finds(
        forest: &PredicateForest<4>,
        left: &[u32],
        keys: &dyn Fn(Group) -> Option<Keys>,
        key_of: &dyn Fn(u32) -> Key,
    ) {
        let found = forest.find(keys, NO_HINT);
        for hint in [found.first(), (0, 0), (1, 1), (2, 9)] {
            assert_eq!(forest.find(keys, hint).runs, found.runs);
        }
        let mut postings: Vec<u32> = forest.postings(&found).flatten().map(|posting| posting.id).collect();
        postings.sort_unstable();
        assert!(postings.is_sorted_by(|a, b| a < b), "no user is found twice");
        let is_wanted = |id: u32| {
            let (group, key) = key_of(id);
            keys(group).is_some_and(|(first, last)| first <= key && key <= last)
        };
        let wanted: Vec<u32> = left.iter().copied().filter(|&id| is_wanted(id)).collect();
        assert!(wanted.iter().all(|id| postings.binary_search(id).is_ok()));
        assert!(postings.iter().all(|id| left.contains(id)));
        // The only extra postings are those that share the first or last block of a group.
        assert!(
            postings.len() - wanted.len()
                <= 2 * 4 * forest.groups.iter().filter(|(group, _)| keys(*group).is_some()).count()
        );
    }
}
