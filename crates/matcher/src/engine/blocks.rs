//! Blocks: up to [`BLOCK`] entries of a group, column by column.

use super::lists::SURE;
use super::reading::Reading;
use super::rows::{ALONE, SHARED, VARIANTS, id};
use super::simd::{LANES, Verdict, choose, ones};
use crate::SubscriptionId;
use enroute_tables::{prefetch, prefetch_all};
use std::mem::size_of;

/// The most entries of a block, a power of two.
pub(super) const BLOCK: usize = 1024;

/// What can be said of whose an entry is without its row.
#[derive(Clone, Copy, Debug)]
pub(super) enum Whose {
    /// The only subscription's, which has no other entry.
    Only(SubscriptionId),
    /// A group's.
    Group(u32),
    /// It takes the row to know.
    Unsaid,
}

impl Whose {
    /// As it is in a row with this header.
    pub(super) fn of(header: &[u32]) -> Whose {
        if header[5] & VARIANTS != 0 {
            Whose::Unsaid
        } else if header[0] & SHARED != 0 {
            Whose::Group(header[0] & !SHARED)
        } else if header[5] & ALONE != 0 {
            Whose::Only(id(header))
        } else {
            Whose::Unsaid
        }
    }
}

/// Some entries of a group.
#[derive(Clone, Debug)]
pub(super) struct Block {
    /// Three parts in one piece of memory: [kinds](Block::kinds), [whose](Block::all_whose) entries are, and their rows.
    numbers: Box<[u32]>,
    /// Column by column.
    pub(super) words: Box<[u16]>,
    length: u16,
    capacity: u16,
    /// Entries before this place in the group's order stand in other blocks, if there are any.
    pub(super) from: u16,
    /// The least and the greatest place in the group's order of entries that were here since it was empty.
    pub(super) places: [u16; 2],
    /// The greatest last position of such.
    pub(super) reach: u16,
}

impl Block {
    pub(super) fn new(columns: usize, from: u16) -> Block {
        Block { from, places: [u16::MAX, 0], reach: 0, ..Block::with_capacity(LANES, columns) }
    }

    fn with_capacity(capacity: usize, columns: usize) -> Block {
        Block {
            numbers: vec![0; 2 * (capacity / LANES + capacity)].into(),
            words: vec![0; columns * capacity].into(),
            length: 0,
            capacity: capacity as u16,
            from: 0,
            places: [u16::MAX, 0],
            reach: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.length.into()
    }

    /// The entries that there is room for, a multiple of [`LANES`].
    pub(super) fn capacity(&self) -> usize {
        self.capacity.into()
    }

    /// The place in `numbers` of an entry's subscriber.
    fn whose_at(&self, lane: usize) -> usize {
        self.capacity() / LANES * 2 + lane
    }

    /// The place of its row.
    fn row_at(&self, lane: usize) -> usize {
        self.whose_at(self.capacity()) + lane
    }

    /// By entry, [`LANES`] in a word: whether an id says whose it is, and whether a group does.
    fn kinds(&self) -> &[[u32; 2]] {
        self.numbers[..self.whose_at(0)].as_chunks().0
    }

    /// Whose each entry is, if that can be said in 32 bits: of the only subscription, the id; of a group of them, its number.
    fn all_whose(&self) -> &[u32] {
        &self.numbers[self.whose_at(0)..self.row_at(0)]
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() == BLOCK
    }

    fn resize(&mut self, capacity: usize, columns: usize) {
        let mut other = Block::with_capacity(capacity, columns);
        let length = self.len();
        let [from, to] = [&*self, &other].map(|block| [0, block.whose_at(0), block.row_at(0)]);
        for (part, count) in [2 * length.div_ceil(LANES), length, length].into_iter().enumerate() {
            other.numbers[to[part]..][..count].copy_from_slice(&self.numbers[from[part]..][..count]);
        }
        for column in 0..columns {
            other.words[column * capacity..][..length]
                .copy_from_slice(&self.words[column * self.capacity()..][..length]);
        }
        *self = Block { length: self.length, from: self.from, places: self.places, reach: self.reach, ..other };
    }

    /// Appends an entry to a block that is not full; says where. Its words are still to be written.
    pub(super) fn push(&mut self, row: u32, whose: Whose, columns: usize) -> usize {
        if self.len() == self.capacity() {
            let more = (self.capacity() / 4).max(1).next_multiple_of(LANES);
            self.resize((self.capacity() + more).min(BLOCK), columns);
        }
        self.numbers[self.row_at(self.len())] = row;
        self.length += 1;
        self.set_whose(self.len() - 1, whose);
        self.len() - 1
    }

    /// Removes an entry; the last one takes its place. Says the row of that one, unless it was the last itself.
    pub(super) fn swap_remove(&mut self, lane: usize, columns: usize) -> Option<u32> {
        let last = self.len() - 1;
        self.set_whose(lane, self.whose(last));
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

    pub(super) fn row(&self, lane: usize) -> u32 {
        self.numbers[self.row_at(lane)]
    }

    /// Notes whose an entry is.
    pub(super) fn set_whose(&mut self, lane: usize, whose: Whose) {
        let (number, kinds) = match whose {
            Whose::Only(id) => (id.0 as u32, [u32::try_from(id.0).is_ok(), false]),
            Whose::Group(group) => (group, [false, true]),
            Whose::Unsaid => (0, [false, false]),
        };
        self.numbers[self.whose_at(lane)] = number;
        for (word, is) in self.numbers[lane / LANES * 2..].iter_mut().zip(kinds) {
            *word = *word & !(1 << (lane % LANES)) | u32::from(is) << (lane % LANES);
        }
    }

    pub(super) fn whose(&self, lane: usize) -> Whose {
        let is = |kind: u32| kind >> (lane % LANES) & 1 == 1;
        match self.kinds()[lane / LANES] {
            [only, _] if is(only) => Whose::Only(SubscriptionId(self.all_whose()[lane].into())),
            [_, group] if is(group) => Whose::Group(self.all_whose()[lane]),
            _ => Whose::Unsaid,
        }
    }

    /// Asks the processor for what adding an entry will need.
    pub(super) fn prefetch_end(&self) {
        let lane = self.len().min(self.capacity() - 1);
        [lane / LANES * 2, self.whose_at(lane), self.row_at(lane)].iter().for_each(|&at| prefetch(&self.numbers[at]));
        self.words.chunks(self.capacity()).for_each(|column| prefetch(&column[lane]));
    }

    /// Asks the processor for a column.
    #[inline]
    pub(super) fn prefetch_column(&self, column: u16) {
        prefetch_all(&self.words[usize::from(column) * self.capacity()..][..self.len()]);
    }

    /// Asks the processor for what [`Block::note`] will need.
    #[inline]
    pub(super) fn prefetch_notes(&self, verdicts: &[Verdict]) {
        prefetch_all(self.kinds());
        for (number, (whose, verdict)) in self.all_whose().as_chunks::<LANES>().0.iter().zip(verdicts).enumerate() {
            if verdict.maybe != 0 {
                prefetch(&whose[0]);
                prefetch(&whose[LANES / 2]);
                prefetch(&whose[LANES - 1]);
            }
            let doubted = verdict.maybe & !verdict.surely;
            if doubted != 0 {
                prefetch(&self.numbers[self.row_at(number * LANES + doubted.trailing_zeros() as usize)]);
            }
        }
    }

    /// Notes what of its entries may match.
    #[inline(always)]
    pub(super) fn note(&self, verdicts: &[Verdict], is_sure: bool, reading: &mut Reading) {
        let wants_whose = reading.wants_ids && is_sure;
        let (mut ids, mut groups, mut any_groups) = ([0; BLOCK / LANES], [0; BLOCK / LANES], 0);
        for (number, (verdict, [only, group])) in verdicts.iter().zip(self.kinds()).enumerate() {
            let surely = if is_sure { verdict.surely & verdict.maybe } else { 0 };
            let told = if wants_whose { surely & (only | group) } else { 0 };
            (ids[number], groups[number]) = (told & only, told & group);
            any_groups |= told & group;
            for lane in ones(verdict.maybe & !told) {
                let sure = if surely >> lane & 1 == 1 { SURE } else { 0 };
                reading.candidates.push(self.row(number * LANES + lane) | sure);
            }
        }
        if wants_whose {
            choose(self.all_whose(), &ids[..verdicts.len()], &mut reading.ids);
        }
        if any_groups != 0 {
            choose(self.all_whose(), &groups[..verdicts.len()], &mut reading.groups);
        }
    }

    pub(super) fn memory_usage(&self) -> usize {
        size_of::<Block>() + size_of_val(&*self.numbers) + size_of_val(&*self.words)
    }
}
