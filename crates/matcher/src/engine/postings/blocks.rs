//! A block stores up to [`BLOCK`] entries of a group in columns.

use crate::engine::simd::{Entries, LANES};
use crate::engine::subscribers::owner_tag::OwnerTag;
use enroute_collections::{prefetch, prefetch_all};
use std::mem::size_of;

/// The most entries in a block, a power of two.
pub(crate) const BLOCK: usize = 1024;

#[derive(Clone, Debug)]
pub(crate) struct Block {
    /// One allocation with two halves: the entries' [`OwnerTag`]s, and then their rows.
    numbers: Box<[u32]>,
    /// The columns, one after another.
    pub(crate) words: Box<[u16]>,
    length: u16,
    capacity: u16,
    /// The least order key that belongs in this block. Entries with lower keys go to other blocks.
    pub(crate) from: u16,
    /// The least and greatest order key of any entry since the block was last empty.
    pub(crate) order_range: [u16; 2],
    /// The greatest upper position of any such entry.
    pub(crate) reach: u16,
}

impl Block {
    pub(crate) fn new(columns: usize, from: u16) -> Block {
        Block { from, order_range: [u16::MAX, 0], reach: 0, ..Block::with_capacity(LANES, columns) }
    }

    fn with_capacity(capacity: usize, columns: usize) -> Block {
        Block {
            numbers: vec![0; 2 * capacity].into(),
            words: vec![0; columns * capacity].into(),
            length: 0,
            capacity: capacity as u16,
            from: 0,
            order_range: [u16::MAX, 0],
            reach: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.length.into()
    }

    /// Returns the capacity in entries, a multiple of [`LANES`].
    pub(crate) fn capacity(&self) -> usize {
        self.capacity.into()
    }

    /// Returns the index of an entry's row in `numbers`.
    fn row_at(&self, lane: usize) -> usize {
        self.capacity() + lane
    }

    pub(crate) fn is_full(&self) -> bool {
        self.len() == BLOCK
    }

    fn resize(&mut self, capacity: usize, columns: usize) {
        let mut other = Block::with_capacity(capacity, columns);
        let length = self.len();
        other.numbers[..length].copy_from_slice(&self.numbers[..length]);
        other.numbers[capacity..][..length].copy_from_slice(&self.numbers[self.row_at(0)..][..length]);
        for column in 0..columns {
            other.words[column * capacity..][..length]
                .copy_from_slice(&self.words[column * self.capacity()..][..length]);
        }
        *self =
            Block { length: self.length, from: self.from, order_range: self.order_range, reach: self.reach, ..other };
    }

    /// Appends an entry to a block that is not full, and returns its lane. The caller writes its columns.
    pub(crate) fn push(&mut self, row: u32, tag: OwnerTag, columns: usize) -> usize {
        if self.len() == self.capacity() {
            let more = (self.capacity() / 4).max(1).next_multiple_of(LANES);
            self.resize((self.capacity() + more).min(BLOCK), columns);
        }
        self.numbers[self.row_at(self.len())] = row;
        self.length += 1;
        self.set_tag(self.len() - 1, tag);
        self.len() - 1
    }

    /// Removes an entry by moving the last one into its lane. Returns the row that moved, if any.
    pub(crate) fn swap_remove(&mut self, lane: usize, columns: usize) -> Option<u32> {
        let last = self.len() - 1;
        self.numbers[lane] = self.numbers[last];
        for column in 0..columns {
            self.words[column * self.capacity() + lane] = self.words[column * self.capacity() + last];
        }
        self.numbers[self.row_at(lane)] = self.row(last);
        self.length -= 1;
        let moved = (lane < last).then(|| self.row(lane));
        if self.len() * 4 < self.capacity() && self.capacity() > LANES {
            self.resize((self.capacity() / 2).next_multiple_of(LANES), columns);
        }
        moved
    }

    pub(crate) fn row(&self, lane: usize) -> u32 {
        self.numbers[self.row_at(lane)]
    }

    pub(crate) fn set_tag(&mut self, lane: usize, tag: OwnerTag) {
        self.numbers[lane] = tag.0;
    }

    pub(crate) fn tag(&self, lane: usize) -> OwnerTag {
        OwnerTag(self.numbers[lane])
    }

    /// Prefetches the memory that appending an entry will write.
    pub(crate) fn prefetch_end(&self) {
        let lane = self.len().min(self.capacity() - 1);
        prefetch(&self.numbers[lane]);
        prefetch(&self.numbers[self.row_at(lane)]);
        for column in self.words.chunks(self.capacity()) {
            prefetch(&column[lane]);
        }
    }

    /// Prefetches the first columns.
    pub(crate) fn prefetch_columns(&self) {
        for column in self.words.chunks(self.capacity()).take(4) {
            prefetch_all(&column[..self.len()]);
        }
    }

    /// Returns the entries, each identified by its [`OwnerTag`] or by its row.
    #[inline(always)]
    pub(crate) fn entries(&self, with_tags: bool) -> Entries<'_> {
        let stride = self.capacity() / LANES;
        let parts = self.len().div_ceil(LANES);
        let numbers = &self.numbers.as_chunks().0[if with_tags { 0 } else { stride }..][..parts];
        Entries { count: self.len(), words: self.words.as_chunks().0, stride, numbers }
    }

    pub(crate) fn memory_usage(&self) -> usize {
        size_of::<Block>() + size_of_val(&*self.numbers) + size_of_val(&*self.words)
    }
}
