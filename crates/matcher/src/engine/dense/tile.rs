//! A tile holds several thousand dense entries with their bitmaps.

use super::record::{BANDS, EventBuckets, MAX_VIEWS, Record};
use crate::engine::event::EventState;
use crate::engine::simd::{STRIP, set_bits, union_into};
use crate::engine::subscribers::owner_tag::OwnerTag;
use enroute_collections::{Pages, prefetch};

/// The entries per tile: enough for long sequential reads, and few enough that an update touches few memory pages. It
/// is lower in unit tests.
pub(super) const TILE: usize = if cfg!(test) { 1_536 } else { 24_576 };
/// The initial length of a bitmap. Bitmaps grow gradually.
const MIN_BITMAP_WORDS: usize = STRIP;

#[derive(Clone, Debug, Default)]
pub(super) struct Tile {
    count: usize,
    /// Records beyond `count` belong to removed entries, and still describe the bits in the bitmaps.
    records: Pages<Record>,
    /// Two parts per view, up to the last view that an entry of this tile constrains. See [`part_of`].
    failing: Vec<Bitmaps>,
}

/// The concatenated bitmaps for half of a view's bands. Growing those of all bands together would take a millisecond.
#[derive(Clone, Debug)]
struct Bitmaps {
    bits: Box<[u64]>,
    /// The length of each bitmap.
    words: usize,
}

/// Buffers for finding the survivors of a tile.
pub(super) struct ScanBuffers {
    /// The union of the bitmaps.
    failing: [u64; TILE / 64],
    /// The indexes of the words in `failing` that still have survivors.
    open: [u16; TILE / 64],
}

impl ScanBuffers {
    #[inline(always)]
    pub(super) fn new() -> ScanBuffers {
        ScanBuffers { failing: [0; _], open: [0; _] }
    }
}

const HALF: usize = BANDS / 2;

/// Returns the index of the [`Bitmaps`] that hold a band of a view.
#[inline]
fn part_of(view: usize, band: usize) -> usize {
    2 * view + band / HALF
}

impl Bitmaps {
    fn new(words: usize) -> Bitmaps {
        Bitmaps { bits: vec![0; HALF * words].into(), words }
    }

    #[inline]
    fn of_band(&self, band: usize) -> &[u64] {
        &self.bits[band % HALF * self.words..][..self.words]
    }

    /// `band` is relative to this half.
    fn flip(&mut self, band: usize, index: usize) {
        self.bits[band * self.words + index / 64] ^= 1 << (index % 64);
    }

    fn widen(&mut self, words: usize) {
        let mut wide = Bitmaps::new(words);
        for (to, from) in wide.bits.chunks_mut(words).zip(self.bits.chunks(self.words)) {
            to[..from.len()].copy_from_slice(from);
        }
        *self = wide;
    }
}

impl Tile {
    /// Returns the bitmap length for this many entries. It leaves room for a third more, so that the parts can grow one
    /// at a time.
    fn words(entries: usize) -> usize {
        (entries / 48).next_power_of_two().clamp(MIN_BITMAP_WORDS, TILE / 64)
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn record_mut(&mut self, index: usize) -> &mut Record {
        &mut self.records[index as u32]
    }

    /// Removes the last entry.
    pub(super) fn pop(&mut self) -> Option<Record> {
        self.count = self.count.checked_sub(1)?;
        Some(self.records[self.count as u32])
    }

    /// Appends an entry.
    pub(super) fn push(&mut self, record: Record, views: usize) {
        let index = self.len();
        self.count += 1;
        let words = Tile::words(index);
        // One insertion may move several entries. Long bitmaps grow at wide intervals, so that it pays for one part at
        // most.
        if index.is_multiple_of(words / STRIP)
            && let Some(narrow) = self.failing.iter_mut().find(|bitmaps| bitmaps.words < words)
        {
            narrow.widen(words);
        }
        // With many views, short bitmaps fill up before each has had its turn.
        if index.is_multiple_of(64 * STRIP) {
            for full in self.failing.iter_mut().filter(|bitmaps| 64 * bitmaps.words <= index) {
                full.widen(words);
            }
        }
        if index == self.records.bound() {
            self.records.insert(Record::NONE);
        }
        self.set_record(index, record, views);
    }

    /// Replaces a record, and flips the bits that differ in the first `views` views.
    pub(super) fn set_record(&mut self, index: usize, record: Record, views: usize) {
        let old = std::mem::replace(&mut self.records[index as u32], record).buckets();
        let new = record.buckets();
        for view in 0..views {
            let differing = old.failing(view) ^ new.failing(view);
            if differing != 0 && self.failing.len() <= 2 * view {
                let words = Tile::words(self.len());
                self.failing.resize_with(2 * (view + 1), || Bitmaps::new(words));
            }
            let halves = [differing as u32, (differing >> HALF) as u32];
            for (bitmaps, differing) in self.failing.iter_mut().skip(part_of(view, 0)).zip(halves) {
                for band in set_bits(differing) {
                    bitmaps.flip(band, index);
                }
            }
        }
    }

    /// Checks the records at `indexes`, and reports the results as [`super::Dense::candidates`] does.
    #[inline(always)]
    pub(super) fn evaluate(&self, indexes: &[u32], event: &EventBuckets, state: &mut EventState) {
        // The CPU drops some prefetch hints. A tight loop of loads makes the cache misses of many records overlap.
        std::hint::black_box(indexes.iter().fold(0, |rows, &index| rows ^ self.records[index].row));
        for indexes in indexes.chunks(64) {
            // The results are unpredictable, so they are collected without branches.
            let mut sure = 0_u64;
            let mut uncertain = 0_u64;
            let mut rows = [0; 64];
            let mut tag = [0; 64];
            for (at, &index) in indexes.iter().enumerate() {
                let record = &self.records[index];
                let (may, surely) = record.evaluate(event);
                let surely = surely & !state.has_inexact;
                sure |= u64::from(surely) << at;
                uncertain |= u64::from(may & !surely) << at;
                rows[at] = record.row;
                tag[at] = record.tag.0;
            }
            set_bits(sure).for_each(|at| state.add_match(rows[at], OwnerTag(tag[at])));
            set_bits(uncertain).for_each(|at| state.candidates.push(rows[at]));
        }
    }

    /// Appends the indexes of the entries that are in none of the chosen bitmaps, and prefetches their records.
    #[inline(always)]
    pub(super) fn survivors(
        &self,
        chosen: &[(usize, usize)],
        ScanBuffers { failing, open }: &mut ScanBuffers,
        indexes: &mut Vec<u32>,
    ) {
        let words = self.len().div_ceil(64);
        let mut bitmaps: [&[u64]; MAX_VIEWS] = [&[]; MAX_VIEWS];
        let own = |&(view, band): &_| Some(self.failing.get(part_of(view, band))?.of_band(band));
        let own = chosen.iter().filter_map(own);
        let count = bitmaps.iter_mut().zip(own).map(|(bitmap, own)| *bitmap = own).count();
        union_into(&mut failing[..words.next_multiple_of(STRIP)], &bitmaps[..count]);
        failing[words - 1] |= !(u64::MAX >> (words * 64 - self.len()));
        // Few words have survivors, and their numbers are unpredictable. So each round takes one from every word that
        // has any left.
        let mut count = 0;
        for (part, failing) in failing[..words].chunks(64).enumerate() {
            let some = failing.iter().enumerate().fold(0, |some, (at, &word)| some | u64::from(word != u64::MAX) << at);
            for word in set_bits(some) {
                open[count] = (part * 64 + word) as u16;
                count += 1;
            }
        }
        while count > 0 {
            let round = std::mem::take(&mut count);
            for at in 0..round {
                let word = usize::from(open[at]);
                let index = (word * 64) as u32 + failing[word].trailing_ones();
                prefetch(&self.records[index]);
                indexes.push(index);
                failing[word] |= failing[word].wrapping_add(1);
                open[count] = word as u16;
                count += usize::from(failing[word] != u64::MAX);
            }
        }
    }

    pub(super) fn memory_usage(&self) -> usize {
        self.records.memory_usage()
            + self.failing.capacity() * size_of::<Bitmaps>()
            + self.failing.iter().map(|bitmaps| size_of_val(&*bitmaps.bits)).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bitmaps_of_all_views_grow_in_time() {
        let mut tile = Tile { failing: vec![Bitmaps::new(MIN_BITMAP_WORDS); 2 * MAX_VIEWS], ..Tile::default() };
        for entries in 1..=TILE {
            tile.push(Record::NONE, MAX_VIEWS);
            assert!(tile.failing.iter().all(|bitmaps| 64 * bitmaps.words >= entries), "{entries} entries");
        }
    }
}
