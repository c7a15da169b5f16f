//! Tiles: some thousand entries with their bitmaps.

use super::record::{BANDS, EventBuckets, MAX_VIEWS, Record};
use crate::engine::event::EventState;
use crate::engine::simd::{STRIP, set_bits, union_into};
use crate::engine::subscribers::owner_tag::OwnerTag;
use enroute_tables::{Pages, prefetch};

/// The entries of a tile. Its bitmaps are long enough to be read in long runs, and few enough that an update touches few pages.
/// Few in unit tests.
pub(super) const TILE: usize = if cfg!(test) { 1_536 } else { 24_576 };
/// Bitmaps have at first so many words, and are widened by and by.
const MIN_BITMAP_WORDS: usize = STRIP;

#[derive(Clone, Debug, Default)]
pub(super) struct Tile {
    count: usize,
    /// Those behind the last entry are of removed entries: the bitmaps still say that.
    records: Pages<Record>,
    /// Two for each view, as far as the tile has entries that say something about it: see [`part_of`].
    failing: Vec<Bitmaps>,
}

/// The bitmaps of half the buckets of a view, one behind the other. Those of all would take a millisecond to widen.
#[derive(Clone, Debug)]
struct Bitmaps {
    bits: Box<[u64]>,
    /// Of each bitmap.
    words: usize,
}

/// What is written while the survivors of a tile are found.
pub(super) struct ScanBuffers {
    /// The union of the bitmaps.
    failing: [u64; TILE / 64],
    /// The numbers of its words that have survivors left.
    open: [u16; TILE / 64],
}

impl ScanBuffers {
    #[inline(always)]
    pub(super) fn new() -> ScanBuffers {
        ScanBuffers { failing: [0; _], open: [0; _] }
    }
}

const HALF: usize = BANDS / 2;

/// Which [`Bitmaps`] of a tile have a bucket of a view.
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

    /// The bucket is counted within its half.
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
    /// The words that bitmaps have when there are so many entries: room for a third more, so that they can be widened one part at a
    /// time.
    fn words(entries: usize) -> usize {
        (entries / 48).next_power_of_two().clamp(MIN_BITMAP_WORDS, TILE / 64)
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn record_mut(&mut self, index: usize) -> &mut Record {
        &mut self.records[index as u32]
    }

    /// Takes the last entry away.
    pub(super) fn pop(&mut self) -> Option<Record> {
        self.count = self.count.checked_sub(1)?;
        Some(self.records[self.count as u32])
    }

    /// Puts an entry behind the last one.
    pub(super) fn push(&mut self, record: Record, views: usize) {
        let index = self.len();
        self.count += 1;
        let words = Tile::words(index);
        // One insertion may move several entries. Long bitmaps are widened seldom, so that it meets one part at most.
        if index.is_multiple_of(words / STRIP)
            && let Some(narrow) = self.failing.iter_mut().find(|bitmaps| bitmaps.words < words)
        {
            narrow.widen(words);
        }
        if index == self.records.bound() {
            self.records.insert(Record::NONE);
        }
        self.set_record(index, record, views);
    }

    /// Puts another record in a place, and flips its bits wherever they differ; `views` is how many views there are.
    pub(super) fn set_record(&mut self, index: usize, record: Record, views: usize) {
        let (old, new) = (std::mem::replace(&mut self.records[index as u32], record).buckets(), record.buckets());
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

    /// Appends those of some entries that an event may match, as [`super::Dense::candidates`] does.
    #[inline(always)]
    pub(super) fn evaluate(&self, indexes: &[u32], event: &EventBuckets, state: &mut EventState) {
        // The processor drops some of the hints. A short loop of reads waits for many records at a time.
        std::hint::black_box(indexes.iter().fold(0, |rows, &index| rows ^ self.records[index].row));
        for indexes in indexes.chunks(64) {
            // Nobody could predict the verdicts, so they are noted without a branch.
            let (mut sure, mut uncertain) = (0_u64, 0_u64);
            let (mut rows, mut tag) = ([0; 64], [0; 64]);
            for (at, &index) in indexes.iter().enumerate() {
                let record = &self.records[index];
                let (may, surely) = record.evaluate(event);
                let surely = surely & !state.has_inexact;
                sure |= u64::from(surely) << at;
                uncertain |= u64::from(may & !surely) << at;
                (rows[at], tag[at]) = (record.row, record.tag.0);
            }
            set_bits(sure).for_each(|at| state.add_match(rows[at], OwnerTag(tag[at])));
            set_bits(uncertain).for_each(|at| state.candidates.push(rows[at]));
        }
    }

    /// Appends the places of entries that are in none of the bitmaps of some views and buckets, and asks the processor for their records.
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
        // Few words have a survivor, and nobody could predict which or how many: each round takes one of each word that has any left.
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
