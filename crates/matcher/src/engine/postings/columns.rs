//! Groups: entries of one list with predicates on the same slots, laid out in columns of 16-bit words.
//!
//! What a predicate takes is told in [`super::shapes`]. Where the event's position lies strictly inside of what all of them
//! allow, and nothing else was to be tested, the entry matches, and its row is not needed to know.
//!
//! A group's blocks divide its entries by the order of one predicate's positions, as the leaves of a B-tree would. So most
//! blocks are passed over as a whole, or need no look at this predicate.
//!
//! A visit to a group costs as much as to compare some hundred entries. So the first entries on the same slots share one group, whichever
//! ends their ranges have: see [`Form`].

use super::blocks::{BLOCK, Block};
use super::scans::Visits;
use super::shapes::{About, Form, MOST_COLUMNS, Shape};
use crate::engine::event::Reading;
use crate::engine::predicates::codes::code_of;
use crate::engine::simd::Probe;
use crate::engine::subscribers::owner_tag::Whose;
use enroute_tables::{Order, prefetch_all};
use smallvec::SmallVec;
use std::mem::size_of;

/// The most blocks of a group.
const MOST_BLOCKS: usize = 1024;
/// A group in the loose form takes entries until it has so many words. Few in unit tests.
const MOST_LOOSE: usize = if cfg!(test) { 128 } else { 3_072 };

/// Entries of one shape.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    /// The first one is that by which entries are ordered, if any can be.
    predicates: SmallVec<[(u32, About); MOST_COLUMNS]>,
    is_complete: bool,
    /// Some may be empty.
    blocks: Vec<Block>,
    count: usize,
}

/// Where an entry has its place in the order of its group, and its last position.
fn place_and_reach(about: About, words: &[u16]) -> (u16, u16) {
    match about {
        About::AtLeast | About::AtMost => (words[0], words[0]),
        About::Range => (words[0], words[0] + words[1]),
        About::Cyclic | About::Absence | About::Codes(_) => (0, 0),
    }
}

impl Group {
    pub(crate) fn new(shape: &Shape, form: Form) -> Group {
        let mut predicates: SmallVec<[_; MOST_COLUMNS]> =
            shape.cellular.iter().map(|cellular| (cellular.view, cellular.about.in_form(form))).collect();
        if let Some(ordered) = predicates.iter().position(|(_, about)| about.has_order()) {
            predicates[..=ordered].rotate_right(1);
        }
        Group { predicates, is_complete: shape.is_complete, blocks: Vec::new(), count: 0 }
    }

    /// Whether entries of this shape stand here in this form.
    pub(crate) fn is_of(&self, shape: &Shape, form: Form) -> bool {
        self.is_complete == shape.is_complete
            && self.predicates.len() == shape.cellular.len()
            && shape.cellular.iter().all(|it| self.predicates.contains(&(it.view, it.about.in_form(form))))
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Whether one more entry finds a place for sure.
    pub(crate) fn has_room(&self) -> bool {
        self.blocks.len() < MOST_BLOCKS
    }

    /// Whether it is so large that further entries are better off in the tight form.
    pub(crate) fn is_large(&self) -> bool {
        self.count * self.columns() >= MOST_LOOSE
    }

    fn columns(&self) -> usize {
        self.predicates.iter().map(|(_, about)| about.columns()).sum()
    }

    /// Adds an entry. Tells `moved` of it, and of others that got another place, the row and the place.
    pub(crate) fn push(&mut self, row: u32, whose: Whose, shape: &Shape, mut moved: impl FnMut(u32, usize)) {
        let mut words = [0; 8 * MOST_COLUMNS];
        let mut columns = 0;
        for &(view, about) in &self.predicates {
            let cellular = shape.cellular.iter().find(|cellular| cellular.view == view);
            let count = about.columns();
            words[columns..][..count].copy_from_slice(cellular.expect("the entry is of the shape").words(about));
            columns += count;
        }
        let block = self.block_for(place_and_reach(self.predicates[0].1, &words).0, &mut moved);
        self.push_to(block, row, whose, &words[..columns], &mut moved);
        self.count += 1;
    }

    fn push_to(&mut self, number: usize, row: u32, whose: Whose, words: &[u16], moved: &mut impl FnMut(u32, usize)) {
        let block = &mut self.blocks[number];
        if block.len() == 0 {
            block.places = [u16::MAX, 0];
            block.reach = 0;
        }
        let lane = block.push(row, whose, words.len());
        for (column, word) in words.iter().enumerate() {
            block.words[column * block.capacity() + lane] = *word;
        }
        let (place, reach) = place_and_reach(self.predicates[0].1, words);
        block.places = [block.places[0].min(place), block.places[1].max(place)];
        block.reach = block.reach.max(reach);
        moved(row, number * BLOCK + lane);
    }

    /// The block for an entry with this place in the order; it is not full.
    fn block_for(&mut self, place: u16, moved: &mut impl FnMut(u32, usize)) -> usize {
        let in_order = |(_, block): &(usize, &Block)| (block.from, !block.is_full());
        let found = self.blocks.iter().enumerate().filter(|(_, block)| block.from <= place).max_by_key(in_order);
        let Some((number, block)) = found else { return self.new_block(0) };
        if !block.is_full() {
            return number;
        }
        let places = &block.words[..if self.predicates[0].1.has_order() { BLOCK } else { 0 }];
        let mut sorted = places.to_vec();
        sorted.order();
        let Some(&middle) = sorted.get(BLOCK / 2).filter(|&&middle| middle > sorted[0]) else {
            // They are all about the same.
            return self.new_block(place);
        };
        let other = self.new_block(middle);
        let columns = self.columns();
        for lane in (0..BLOCK).rev() {
            let block = &mut self.blocks[number];
            if block.words[lane] < middle {
                continue;
            }
            let words: SmallVec<[u16; 16]> =
                (0..columns).map(|column| block.words[column * block.capacity() + lane]).collect();
            let (row, whose) = (block.row(lane), block.whose(lane));
            if let Some(last) = block.swap_remove(lane, columns) {
                moved(last, number * BLOCK + lane);
            }
            self.push_to(other, row, whose, &words, moved);
        }
        self.blocks[number].places[1] = middle - 1;
        if place < middle { number } else { other }
    }

    /// An empty block, for entries from this place on.
    fn new_block(&mut self, from: u16) -> usize {
        let block = Block::new(self.columns(), from);
        if let Some(empty) = self.blocks.iter().position(|block| block.len() == 0) {
            self.blocks[empty] = block;
            return empty;
        }
        self.blocks.push(block);
        self.blocks.len() - 1
    }

    /// Removes an entry; another takes its place. Says the row of that one, if there is one.
    pub(crate) fn swap_remove(&mut self, place: usize) -> Option<u32> {
        let columns = self.columns();
        self.count -= 1;
        if self.count == 0 {
            self.blocks = Vec::new();
            return None;
        }
        self.blocks[place / BLOCK].swap_remove(place % BLOCK, columns)
    }

    pub(crate) fn set_whose(&mut self, place: usize, whose: Whose) {
        self.blocks[place / BLOCK].set_whose(place % BLOCK, whose);
    }

    /// No if the first predicate wants a value that the event lacks, or none where it has one.
    #[inline(always)]
    pub(crate) fn may_match(&self, reading: &Reading) -> bool {
        let (view, about) = self.predicates[0];
        (reading.positions[view as usize] == 0) == (about == About::Absence)
    }

    /// Asks the processor for what a look at its blocks begins with.
    #[inline]
    pub(crate) fn prefetch(&self) {
        prefetch_all(&self.blocks);
    }

    /// Asks the processor for what adding an entry will need, if it is known in which block.
    pub(crate) fn prefetch_end(&self) {
        if let [only] = &self.blocks[..] {
            only.prefetch_end();
        }
    }

    /// Asks the processor for what a visit will need, if it is known in which block.
    pub(crate) fn prefetch_columns(&self) {
        if let [only] = &self.blocks[..] {
            only.prefetch_columns();
        }
    }

    /// Fills in what the event has for each predicate, and says the count. None if the event has no value where all entries want
    /// one.
    #[inline(always)]
    fn probes(&self, reading: &Reading, probes: &mut [Probe; MOST_COLUMNS]) -> Option<usize> {
        let (mut column, mut count) = (0, 0);
        for &(view, about) in &self.predicates {
            let position = reading.positions[view as usize];
            if (position == 0) != (about == About::Absence) {
                return None;
            }
            probes[count] = match about {
                About::Absence => continue,
                About::AtLeast => Probe::at_least(column, position),
                About::AtMost => Probe::at_most(column, position),
                About::Range | About::Cyclic => Probe::range(column, position),
                About::Codes(words) => {
                    let place = code_of(reading.keys[view as usize / 2]).wrapping_sub(1);
                    if place >= 16 * u32::from(words) {
                        return None;
                    }
                    Probe::mask(column + place as u16 / 16, 1 << (place % 16))
                }
            };
            column += about.columns() as u16;
            count += 1;
        }
        Some(count)
    }

    /// Tells `visits` of the blocks in which the event may match something.
    #[inline(always)]
    pub(crate) fn visit<'a>(&'a self, is_key_sure: bool, visits: &mut Visits<'a>, reading: &mut Reading) {
        if !self.may_match(reading) {
            return;
        }
        let mut probes = [Probe::default(); MOST_COLUMNS];
        let Some(count) = self.probes(reading, &mut probes) else { return };
        let is_sure = self.is_complete && is_key_sure && !reading.has_inexact;
        let (view, about) = self.predicates[0];
        let position = reading.positions[view as usize];
        for block in self.blocks.iter().filter(|block| block.len() > 0) {
            let [least, greatest] = block.places;
            // Whether none of the block can match for this predicate, and whether all of it surely do.
            let (is_none, is_all) = match about {
                About::AtLeast => (position < least, position > greatest),
                About::AtMost => (position > greatest, position < least),
                About::Range => (position < least || position > block.reach, false),
                About::Cyclic | About::Absence | About::Codes(_) => (false, false),
            };
            if !is_none {
                visits.add(block, probes, is_all.into()..count as u8, is_sure, reading);
            }
        }
    }

    pub(crate) fn memory_usage(&self) -> usize {
        self.blocks.iter().map(Block::memory_usage).sum::<usize>()
            + (self.blocks.capacity() - self.blocks.len()) * size_of::<Block>()
    }
}
