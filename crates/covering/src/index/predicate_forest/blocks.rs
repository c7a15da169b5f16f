//! A two-level B-tree of blocks, sorted by their first keys. Inserting a block moves only the blocks of one page.

use super::{Key, Postings};
use enroute_collections::prefetch_all;
use std::ops::RangeInclusive;

/// A page with more blocks is split in half. It is small in tests, so that they see several pages.
const MAX_PAGE_BLOCKS: usize = if cfg!(test) { 3 } else { 64 };

/// This many blocks after a hint are checked before a full search.
const MAX_HINT_DISTANCE: usize = 4;

/// Postings with adjacent keys.
#[derive(Clone, Debug)]
struct Block {
    /// At most every key in this and later blocks, and greater than every key before. It is boxed because it is rarely
    /// read.
    first: Box<(Key, u32)>,
    postings: Postings,
    /// An upper bound on the [`rank`] of the postings.
    max_rank: u128,
}

/// A block's page and its index there. It is valid until a block is inserted or removed.
pub(crate) type BlockPosition = (u32, u32);

pub(crate) const NO_HINT: BlockPosition = (u32::MAX, 0);

/// Sorted items with the [`rank`] of each one's first key. Most lookups read only the ranks, which are compact.
#[derive(Clone, Debug)]
struct Ranked<T> {
    ranks: Vec<u128>,
    items: Vec<T>,
}

impl<T> Default for Ranked<T> {
    fn default() -> Ranked<T> {
        Ranked { ranks: Vec::new(), items: Vec::new() }
    }
}

impl<T> Ranked<T> {
    /// Returns the index of the last item that starts at or before `key`.
    #[inline]
    fn last_up_to(&self, key: &(Key, u32), first_of: impl Fn(&T) -> &(Key, u32)) -> Option<usize> {
        let rank = rank(key);
        let end = self.ranks.partition_point(|other| *other <= rank);
        if !key.0.1.is_long() {
            return end.checked_sub(1);
        }
        let begin = self.ranks.partition_point(|other| *other < rank);
        (begin + self.items[begin..end].partition_point(|item| first_of(item) <= key)).checked_sub(1)
    }

    fn insert(&mut self, at: usize, rank: u128, item: T) {
        self.ranks.reserve_exact(usize::from(self.ranks.is_empty()));
        self.items.reserve_exact(usize::from(self.items.is_empty()));
        self.ranks.insert(at, rank);
        self.items.insert(at, item);
    }

    fn remove(&mut self, at: usize) -> T {
        self.ranks.remove(at);
        self.items.remove(at)
    }
}

/// See the [module documentation](self). No page is empty.
#[derive(Clone, Debug, Default)]
pub(super) struct Blocks(Ranked<Ranked<Block>>);

impl Blocks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.items.is_empty()
    }

    /// Returns the last block that starts at or before `key`. This is fastest if it is at or shortly after `hint`, but
    /// any hint is safe.
    #[inline]
    pub(super) fn last_up_to(&self, key: &(Key, u32), hint: BlockPosition) -> Option<BlockPosition> {
        self.search_near(hint, rank(key)).or_else(|| self.search(key))
    }

    /// Returns the block for a rank, if the ranks alone show that it is the hinted one or one of the next few on its
    /// page.
    #[inline]
    fn search_near(&self, (page, at): BlockPosition, rank: u128) -> Option<BlockPosition> {
        let ranks = self.0.items.get(page as usize)?.ranks.get(at as usize..)?;
        let before = ranks.iter().take(MAX_HINT_DISTANCE).take_while(|other| **other < rank).count();
        let next = ranks.get(before).or_else(|| self.0.ranks.get(page as usize + 1));
        (before > 0 && next.is_none_or(|next| *next > rank)).then(|| (page, at + before as u32 - 1))
    }

    fn search(&self, key: &(Key, u32)) -> Option<BlockPosition> {
        let page = self.0.last_up_to(key, |page| &page.items[0].first)?;
        prefetch_all(&self.0.items[page].ranks);
        Some((page as u32, self.0.items[page].last_up_to(key, |block| &block.first)? as u32))
    }

    pub(super) fn after(&self, (page, at): BlockPosition) -> Option<BlockPosition> {
        match at as usize + 1 < self.0.items[page as usize].items.len() {
            true => Some((page, at + 1)),
            false => (page as usize + 1 < self.0.items.len()).then_some((page + 1, 0)),
        }
    }

    pub(super) fn before(&self, (page, at): BlockPosition) -> Option<BlockPosition> {
        let last_of = |page: u32| (page, self.0.items[page as usize].items.len() as u32 - 1);
        at.checked_sub(1).map(|at| (page, at)).or_else(|| page.checked_sub(1).map(last_of))
    }

    pub(super) fn postings(&self, (page, at): BlockPosition) -> &Postings {
        &self.0.items[page as usize].items[at as usize].postings
    }

    pub(super) fn postings_mut(&mut self, (page, at): BlockPosition) -> &mut Postings {
        &mut self.0.items[page as usize].items[at as usize].postings
    }

    /// Returns the upper bound on the [`rank`] of a block's postings.
    pub(super) fn max_rank_mut(&mut self, (page, at): BlockPosition) -> &mut u128 {
        &mut self.0.items[page as usize].items[at as usize].max_rank
    }

    /// Returns the postings of a run of blocks, without reading the blocks' memory.
    pub(super) fn run(&self, run: &RangeInclusive<BlockPosition>) -> impl Iterator<Item = &Postings> + use<'_> {
        let last = *run.end();
        let after = move |position: &BlockPosition| if *position < last { self.after(*position) } else { None };
        std::iter::successors(Some(*run.start()), after).map(|position| self.postings(position))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Postings> {
        self.0.items.iter().flat_map(|page| &page.items).map(|block| &block.postings)
    }

    /// Lowers the start of the first block to a key that precedes all others. Creates the block if there is none.
    pub(super) fn begin_with(&mut self, first: (Key, u32)) {
        let rank = rank(&first);
        if self.is_empty() {
            self.0.insert(0, rank, Ranked::default());
            let block = Block { first: Box::new(first), postings: Postings::new(), max_rank: 0 };
            return self.0.items[0].insert(0, rank, block);
        }
        self.0.ranks[0] = rank;
        self.0.items[0].ranks[0] = rank;
        *self.0.items[0].items[0].first = first;
    }

    pub(super) fn insert_after(
        &mut self,
        (page, at): BlockPosition,
        first: (Key, u32),
        postings: Postings,
        max_rank: u128,
    ) {
        let blocks = &mut self.0.items[page as usize];
        blocks.insert(at as usize + 1, rank(&first), Block { first: Box::new(first), postings, max_rank });
        if blocks.items.len() > MAX_PAGE_BLOCKS {
            let half = blocks.items.len() / 2;
            let later = Ranked { ranks: blocks.ranks.split_off(half), items: blocks.items.split_off(half) };
            blocks.ranks.shrink_to(MAX_PAGE_BLOCKS);
            blocks.items.shrink_to(MAX_PAGE_BLOCKS);
            self.0.insert(page as usize + 1, later.ranks[0], later);
        }
    }

    pub(super) fn remove(&mut self, (page, at): BlockPosition) -> Postings {
        let (page, at) = (page as usize, at as usize);
        let block = self.0.items[page].remove(at);
        match self.0.items[page].ranks.first() {
            Some(first) => self.0.ranks[page] = *first,
            None => _ = self.0.remove(page),
        }
        block.postings
    }
}

/// Maps a key and a posting id to a number in the same order. Only long strings with a common prefix tie.
#[inline]
pub(super) fn rank(((group, code), posting): &(Key, u32)) -> u128 {
    let last = if code.is_long() { 1 << 32 } else { u128::from(*posting) };
    u128::from(group.number()) << 97 | u128::from(code.head()) << 33 | last
}

/// Returns whether `rank` is greater than `other` while both keys have the same group and head.
pub(super) fn is_next_of_its_key(rank: u128, other: u128) -> bool {
    rank > other && rank >> 33 == other >> 33
}
