//! The entries of a posting list that are in no group.
//!
//! Each predicate is stored as a bucket word ([`super::keys::RatedPredicate::word`]). The first column has each entry's
//! least likely predicate, given the key, and most of a scan reads nothing else. A column of second words follows, and
//! then the details: further words, the row and the [`OwnerTag`]. An event strictly inside all ranges certainly
//! matches, so the row is not read. If words cannot describe an entry completely, one of them is
//! [`super::keys::ALWAYS`], which no event is strictly inside.
//!
//! An entry with at most two predicates stores their positions in its details. Positions need far fewer rechecks than
//! buckets.

use super::keys::{ALWAYS_INSIDE, is_strictly_inside, passes};
use crate::engine::event::EventState;
use crate::engine::simd::find_passing;
use crate::engine::subscribers::owner_tag::OwnerTag;
use enroute_collections::{prefetch, prefetch_all};

/// There are three columns with one word per entry: the first two predicates and the shape.
const COLUMNS: usize = 3;
const FIRST: usize = 0;
const SECOND: usize = 1;
const SHAPE: usize = 2;
/// The length of an entry's details: the owner tag, the row and four more predicates.
const DETAILS: usize = 6;
/// The number of bucket words per entry.
pub(crate) const WORDS: usize = 6;
/// Replaces an entry's third word if two position ranges follow. No predicate has this word.
const POSITIONS: u32 = 0;
/// One new entry in this many searches for others of its shape.
const GROUP_CHECK_INTERVAL: usize = 2;
/// That search covers this many of the newest entries.
const GROUP_CHECK_WINDOW: usize = 1024;

/// The shape of an entry of which only the first word is known.
pub(crate) const UNKNOWN_SHAPE: u32 = 0;

/// An entry to be posted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UngroupedEntry {
    pub(crate) row: u32,
    /// The bucket words, least likely first.
    pub(crate) words: [u32; WORDS],
    /// See [`Shape::positions`](super::shapes::Shape::positions).
    pub(crate) positions: Option<[u32; 2]>,
    pub(crate) tag: OwnerTag,
    /// The hash of the entry's shape.
    pub(crate) shape: u32,
}

/// See the [module documentation](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct Ungrouped {
    /// The columns, each `capacity` words long, followed by the details of each entry.
    words: Box<[u32]>,
    count: u32,
    capacity: u32,
}

impl Ungrouped {
    pub(crate) fn len(&self) -> usize {
        self.count as usize
    }

    /// Returns the offset of an entry's word in a column.
    fn at(&self, column: usize, index: usize) -> usize {
        column * self.capacity as usize + index
    }

    fn details(&self, index: usize) -> std::ops::Range<usize> {
        let start = self.at(COLUMNS, 0) + index * DETAILS;
        start..start + DETAILS
    }

    pub(crate) fn row(&self, index: usize) -> u32 {
        self.words[self.details(index).start + 1]
    }

    pub(crate) fn first_word(&self, index: usize) -> u32 {
        self.words[self.at(FIRST, index)]
    }

    /// Returns the bucket words of an entry.
    #[inline(always)]
    pub(crate) fn words(&self, index: usize) -> [u32; WORDS] {
        let [first, second] = [FIRST, SECOND].map(|column| self.words[self.at(column, index)]);
        let [_, _, a, b, c, d] = *self.words[self.details(index)].first_chunk().expect("details have a fixed length");
        if a == POSITIONS {
            [first, second, ALWAYS_INSIDE, ALWAYS_INSIDE, ALWAYS_INSIDE, d]
        } else {
            [first, second, a, b, c, d]
        }
    }

    /// Returns the row of the first entry, if only its first word was known when it was posted.
    pub(crate) fn incomplete_row(&self) -> Option<u32> {
        (self.len() > 0 && self.words[self.at(SHAPE, 0)] == UNKNOWN_SHAPE).then(|| self.row(0))
    }

    pub(crate) fn push(&mut self, entry: &UngroupedEntry) {
        if self.count == self.capacity {
            self.resize((self.capacity + self.capacity / 2).max(self.capacity + 2));
        }
        self.count += 1;
        let index = self.len() - 1;
        let [first, second, ref more @ ..] = entry.words;
        for (column, word) in [(FIRST, first), (SECOND, second), (SHAPE, entry.shape)] {
            self.words[self.at(column, index)] = word;
        }
        let details = self.details(index);
        let details = &mut self.words[details];
        details[..2].copy_from_slice(&[entry.tag.0, entry.row]);
        details[2..].copy_from_slice(&entry.positions.map_or(*more, |[a, b]| [POSITIONS, a, b, more[3]]));
    }

    fn resize(&mut self, capacity: u32) {
        let words = vec![0_u32; capacity as usize * (COLUMNS + DETAILS)].into();
        let other = std::mem::replace(self, Ungrouped { words, count: self.count, capacity });
        let count = self.len();
        let columns = (0..COLUMNS).map(|column| (column, count));
        let details = (COLUMNS, count * DETAILS);
        for (column, count) in columns.chain([details]) {
            let (to, from) = (self.at(column, 0), other.at(column, 0));
            self.words[to..][..count].copy_from_slice(&other.words[from..][..count]);
        }
    }

    /// Removes an entry by moving the last one into its place. Returns the row that moved, if any.
    pub(crate) fn swap_remove(&mut self, index: usize) -> Option<u32> {
        self.count -= 1;
        let last = self.len();
        for column in 0..COLUMNS {
            self.words[self.at(column, index)] = self.words[self.at(column, last)];
        }
        self.words.copy_within(self.details(last), self.details(index).start);
        let moved = (index < last).then(|| self.row(index));
        if self.count * 4 < self.capacity && self.capacity > 4 {
            self.resize(self.count * 2);
        }
        moved
    }

    pub(crate) fn set_tag(&mut self, index: usize, tag: OwnerTag) {
        self.words[self.details(index).start] = tag.0;
    }

    /// Returns the rows of recent entries with this shape, if there are at least `least`.
    pub(crate) fn rows_of_shape(&self, shape: u32, least: usize) -> Option<Vec<u32>> {
        let shapes = &self.words[self.at(SHAPE, 0)..][..self.len()];
        if !shapes.len().is_multiple_of(GROUP_CHECK_INTERVAL) {
            return None;
        }
        let from = shapes.len().saturating_sub(GROUP_CHECK_WINDOW);
        let has_shape = |index: &usize| shapes[*index] == shape;
        // Counting in 32 bits lets the compiler vectorise this.
        let count = shapes[from..].iter().map(|&other| u32::from(other == shape)).sum::<u32>() as usize;
        (count >= least).then(|| (from..shapes.len()).filter(has_shape).map(|index| self.row(index)).collect())
    }

    /// Prefetches the start of the first column.
    #[inline]
    pub(crate) fn prefetch(&self) {
        prefetch_all(&self.words[..self.len().min(256)]);
    }

    /// Prefetches the memory that appending an entry will write.
    pub(crate) fn prefetch_end(&self) {
        if self.count > 0 {
            self.prefetch_entry(self.len() - 1);
        }
    }

    /// Prefetches the memory that removing an entry will touch.
    pub(crate) fn prefetch_entry(&self, index: usize) {
        for index in [index, self.len() - 1] {
            for column in 0..COLUMNS {
                prefetch(&self.words[self.at(column, index)]);
            }
            prefetch(&self.words[self.details(index).start]);
        }
    }

    fn column(&self, column: usize) -> &[u32] {
        &self.words[self.at(column, 0)..][..self.len()]
    }

    /// Appends the indexes of the entries whose first words pass, and prefetches their second words.
    #[inline(always)]
    pub(crate) fn filter_first(&self, buckets: &[u8], indexes: &mut Vec<u32>) {
        let before = indexes.len();
        let seconds = self.column(SECOND);
        find_passing(self.column(FIRST), buckets, indexes);
        for &index in &indexes[before..] {
            prefetch(&seconds[index as usize]);
        }
    }

    /// Moves the indexes whose second words pass to the front, prefetches their details, and returns their number.
    #[inline(always)]
    pub(crate) fn filter_second(&self, buckets: &[u8], indexes: &mut [u32]) -> usize {
        let seconds = self.column(SECOND);
        let count = keep(indexes, |index| passes(seconds[index], buckets));
        for &index in &indexes[..count] {
            // The details may span two cache lines.
            let details = &self.words[self.details(index as usize)];
            prefetch(&details[0]);
            prefetch(&details[DETAILS - 1]);
        }
        count
    }

    /// Evaluates the details of the entries at `indexes`, and records matches and candidates. No match is certain
    /// unless the key is exact.
    #[inline(always)]
    pub(crate) fn evaluate(&self, indexes: &[u32], is_key_exact: bool, state: &mut EventState) {
        let details = self.words[self.at(COLUMNS, 0)..].as_chunks::<DETAILS>().0;
        let firsts = self.column(FIRST);
        let seconds = self.column(SECOND);
        for index in indexes.iter().map(|&index| index as usize) {
            let buckets = &state.buckets[..];
            let first = firsts[index];
            let second = seconds[index];
            let [tag, row, ref more @ ..] = details[index];
            let mut may_match = true;
            let mut is_certain = is_key_exact;
            match *more {
                [POSITIONS, a, b, _] if state.has_positions => {
                    for (word, positions) in [(first, a), (second, b)] {
                        let distance = state.positions[(word >> 16) as usize].wrapping_sub((positions >> 16) as u16);
                        may_match &= distance <= positions as u16;
                        is_certain &= (distance > 0) & (distance < positions as u16);
                    }
                }
                [POSITIONS, _, _, last] => {
                    is_certain &= is_strictly_inside(first, buckets)
                        & is_strictly_inside(second, buckets)
                        & (last == ALWAYS_INSIDE);
                }
                _ => {
                    for &word in more {
                        may_match &= passes(word, buckets);
                        is_certain &= is_strictly_inside(word, buckets);
                    }
                    is_certain &= is_strictly_inside(first, buckets) & is_strictly_inside(second, buckets);
                }
            }
            match (may_match, is_certain) {
                (false, _) => {}
                (true, true) => state.add_match(row, OwnerTag(tag)),
                (true, false) => state.candidates.push(row),
            }
        }
    }

    pub(crate) fn memory_usage(&self) -> usize {
        size_of_val(&*self.words)
    }
}

/// Moves the indexes that pass to the front, and returns their number. It avoids a branch, which would be
/// unpredictable.
#[inline(always)]
fn keep(indexes: &mut [u32], passes: impl Fn(usize) -> bool) -> usize {
    let mut count = 0;
    for at in 0..indexes.len() {
        let index = indexes[at];
        indexes[count] = index;
        count += usize::from(passes(index as usize));
    }
    count
}
