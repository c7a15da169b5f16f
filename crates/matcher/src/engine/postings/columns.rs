//! A group stores the entries of one list that constrain the same slots, in columns of 16-bit words.
//!
//! [`super::shapes`] defines the columns of each predicate. If the event's positions are strictly inside all ranges of
//! an entry, and the entry has no other tests, it matches without a look at its row.
//!
//! A group's blocks partition its entries by the positions of one predicate, like the leaves of a B-tree. So most
//! blocks are either skipped entirely or need no test of that predicate.
//!
//! Starting to scan a group costs as much as comparing a few hundred entries. So the first entries on the same slots
//! share one group, whichever ends of their ranges are bounded: see [`Form`].

use super::blocks::{BLOCK, Block};
use super::scans::BlockScans;
use super::shapes::{ColumnLayout, Form, MAX_COLUMNS, Shape};
use crate::engine::event::EventState;
use crate::engine::predicates::codes::code_of;
use crate::engine::simd::Probe;
use crate::engine::subscribers::owner_tag::OwnerTag;
use enroute_collections::{Order, prefetch_all};
use smallvec::SmallVec;
use std::mem::size_of;

const MAX_BLOCKS: usize = 1024;
/// A loose group accepts entries until it has this many words. It is lower in unit tests.
const MAX_LOOSE_WORDS: usize = if cfg!(test) { 128 } else { 3_072 };

/// Entries of one shape.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    /// The view and layout of each predicate. The first orders the entries, if any predicate can.
    predicates: SmallVec<(u32, ColumnLayout), MAX_COLUMNS>,
    is_complete: bool,
    /// Some blocks may be empty.
    blocks: Vec<Block>,
    count: usize,
}

/// Returns an entry's order key within its group, and its upper position.
fn order_key_and_reach(layout: ColumnLayout, words: &[u16]) -> (u16, u16) {
    match layout {
        ColumnLayout::AtLeast | ColumnLayout::AtMost => (words[0], words[0]),
        ColumnLayout::Range => (words[0], words[0] + words[1]),
        ColumnLayout::Cyclic | ColumnLayout::Absence | ColumnLayout::Codes(_) => (0, 0),
    }
}

impl Group {
    pub(crate) fn new(shape: &Shape, form: Form) -> Group {
        let mut predicates: SmallVec<_, MAX_COLUMNS> =
            shape.encoded.iter().map(|encoded| (encoded.view, encoded.layout.in_form(form))).collect();
        if let Some(ordered) = predicates.iter().position(|(_, layout)| layout.has_order()) {
            predicates[..=ordered].rotate_right(1);
        }
        Group { predicates, is_complete: shape.is_complete, blocks: Vec::new(), count: 0 }
    }

    /// Returns whether this group stores entries of `shape` in `form`.
    pub(crate) fn is_of(&self, shape: &Shape, form: Form) -> bool {
        self.is_complete == shape.is_complete
            && self.predicates.len() == shape.encoded.len()
            && shape.encoded.iter().all(|it| self.predicates.contains(&(it.view, it.layout.in_form(form))))
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Returns whether one more entry is certain to fit.
    pub(crate) fn has_room(&self) -> bool {
        self.blocks.len() < MAX_BLOCKS
    }

    /// Returns whether the group is so large that further entries are better stored in the tight form.
    pub(crate) fn is_large(&self) -> bool {
        self.count * self.columns() >= MAX_LOOSE_WORDS
    }

    fn columns(&self) -> usize {
        self.predicates.iter().map(|(_, layout)| layout.columns()).sum()
    }

    /// Adds an entry. Calls `moved` with the row and new index of this entry, and of every other that moves.
    pub(crate) fn push(&mut self, row: u32, tag: OwnerTag, shape: &Shape, mut moved: impl FnMut(u32, usize)) {
        let mut words = [0; 8 * MAX_COLUMNS];
        let mut columns = 0;
        for &(view, layout) in &self.predicates {
            let encoded = shape.encoded.iter().find(|encoded| encoded.view == view);
            let count = layout.columns();
            words[columns..][..count].copy_from_slice(encoded.expect("the entry is of the shape").words(layout));
            columns += count;
        }
        let block = self.block_for(order_key_and_reach(self.predicates[0].1, &words).0, &mut moved);
        self.push_to(block, row, tag, &words[..columns], &mut moved);
        self.count += 1;
    }

    fn push_to(&mut self, number: usize, row: u32, tag: OwnerTag, words: &[u16], moved: &mut impl FnMut(u32, usize)) {
        let block = &mut self.blocks[number];
        if block.len() == 0 {
            block.order_range = [u16::MAX, 0];
            block.reach = 0;
        }
        let lane = block.push(row, tag, words.len());
        for (column, word) in words.iter().enumerate() {
            block.words[column * block.capacity() + lane] = *word;
        }
        let (order_key, reach) = order_key_and_reach(self.predicates[0].1, words);
        block.order_range = [block.order_range[0].min(order_key), block.order_range[1].max(order_key)];
        block.reach = block.reach.max(reach);
        moved(row, number * BLOCK + lane);
    }

    /// Returns a block with room for an entry with this order key, splitting a full one if necessary.
    fn block_for(&mut self, order_key: u16, moved: &mut impl FnMut(u32, usize)) -> usize {
        let in_order = |(_, block): &(usize, &Block)| (block.from, !block.is_full());
        let found = self.blocks.iter().enumerate().filter(|(_, block)| block.from <= order_key).max_by_key(in_order);
        let Some((number, block)) = found else { return self.new_block(0) };
        if !block.is_full() {
            return number;
        }
        let order_keys = &block.words[..if self.predicates[0].1.has_order() { BLOCK } else { 0 }];
        let mut sorted = order_keys.to_vec();
        sorted.order();
        let Some(&middle) = sorted.get(BLOCK / 2).filter(|&&middle| middle > sorted[0]) else {
            // The order keys are too similar to split the block.
            return self.new_block(order_key);
        };
        let other = self.new_block(middle);
        let columns = self.columns();
        for lane in (0..BLOCK).rev() {
            let block = &mut self.blocks[number];
            if block.words[lane] < middle {
                continue;
            }
            let words: SmallVec<u16, 16> =
                (0..columns).map(|column| block.words[column * block.capacity() + lane]).collect();
            let row = block.row(lane);
            let tag = block.tag(lane);
            if let Some(last) = block.swap_remove(lane, columns) {
                moved(last, number * BLOCK + lane);
            }
            self.push_to(other, row, tag, &words, moved);
        }
        self.blocks[number].order_range[1] = middle - 1;
        if order_key < middle { number } else { other }
    }

    /// Returns an empty block for order keys from `from` upwards.
    fn new_block(&mut self, from: u16) -> usize {
        let block = Block::new(self.columns(), from);
        if let Some(empty) = self.blocks.iter().position(|block| block.len() == 0) {
            self.blocks[empty] = block;
            return empty;
        }
        self.blocks.push(block);
        self.blocks.len() - 1
    }

    /// Removes an entry by moving another into its place. Returns the row that moved, if any.
    pub(crate) fn swap_remove(&mut self, index: usize) -> Option<u32> {
        let columns = self.columns();
        self.count -= 1;
        if self.count == 0 {
            self.blocks = Vec::new();
            return None;
        }
        self.blocks[index / BLOCK].swap_remove(index % BLOCK, columns)
    }

    pub(crate) fn set_tag(&mut self, index: usize, tag: OwnerTag) {
        self.blocks[index / BLOCK].set_tag(index % BLOCK, tag);
    }

    /// Returns `false` if the first predicate needs a value that the event lacks, or forbids one that it has.
    #[inline(always)]
    pub(crate) fn may_match(&self, state: &EventState) -> bool {
        let (view, layout) = self.predicates[0];
        (state.positions[view as usize] == 0) == (layout == ColumnLayout::Absence)
    }

    /// Prefetches the block headers.
    #[inline]
    pub(crate) fn prefetch(&self) {
        prefetch_all(&self.blocks);
    }

    /// Prefetches the memory that adding an entry will write, if there is only one block.
    pub(crate) fn prefetch_end(&self) {
        if let [only] = &self.blocks[..] {
            only.prefetch_end();
        }
    }

    /// Prefetches the memory that a scan will read, if there is only one block.
    pub(crate) fn prefetch_columns(&self) {
        if let [only] = &self.blocks[..] {
            only.prefetch_columns();
        }
    }

    /// Fills in the event's probe for each predicate, and returns their number. Returns `None` if a missing or
    /// unexpected value rules out all entries.
    #[inline(always)]
    fn probes(&self, state: &EventState, probes: &mut [Probe; MAX_COLUMNS]) -> Option<usize> {
        let mut column = 0;
        let mut count = 0;
        for &(view, layout) in &self.predicates {
            let position = state.positions[view as usize];
            if (position == 0) != (layout == ColumnLayout::Absence) {
                return None;
            }
            probes[count] = match layout {
                ColumnLayout::Absence => continue,
                ColumnLayout::AtLeast => Probe::at_least(column, position),
                ColumnLayout::AtMost => Probe::at_most(column, position),
                ColumnLayout::Range | ColumnLayout::Cyclic => Probe::range(column, position),
                ColumnLayout::Codes(words) => {
                    let index = code_of(state.keys[view as usize / 2]).wrapping_sub(1);
                    if index >= 16 * u32::from(words) {
                        return None;
                    }
                    Probe::mask(column + index as u16 / 16, 1 << (index % 16))
                }
            };
            column += layout.columns() as u16;
            count += 1;
        }
        Some(count)
    }

    /// Adds the blocks that may contain a match to `scans`.
    #[inline(always)]
    pub(crate) fn scan<'a>(&'a self, is_key_exact: bool, scans: &mut BlockScans<'a>, state: &mut EventState) {
        if !self.may_match(state) {
            return;
        }
        let mut probes = [Probe::default(); MAX_COLUMNS];
        let Some(count) = self.probes(state, &mut probes) else { return };
        let is_certain = self.is_complete && is_key_exact && !state.has_inexact;
        let (view, layout) = self.predicates[0];
        let position = state.positions[view as usize];
        for block in self.blocks.iter().filter(|block| block.len() > 0) {
            let [least, greatest] = block.order_range;
            // The first predicate may reject the whole block, or certainly hold for all of it.
            let (is_none, is_all) = match layout {
                ColumnLayout::AtLeast => (position < least, position > greatest),
                ColumnLayout::AtMost => (position > greatest, position < least),
                ColumnLayout::Range => (position < least || position > block.reach, false),
                ColumnLayout::Cyclic | ColumnLayout::Absence | ColumnLayout::Codes(_) => (false, false),
            };
            if !is_none {
                scans.add(block, probes, is_all.into()..count as u8, is_certain, state);
            }
        }
    }

    pub(crate) fn memory_usage(&self) -> usize {
        self.blocks.iter().map(Block::memory_usage).sum::<usize>()
            + (self.blocks.capacity() - self.blocks.len()) * size_of::<Block>()
    }
}
