//! Tiles: some thousand entries with their bitmaps.

use super::record::{BUCKETS, MOST_VIEWS, Record, Seen};
use crate::engine::event::Reading;
use crate::engine::simd::{STRIP, ones, unite};
use crate::engine::subscribers::owner_tag::Whose;
use enroute_tables::{Pages, prefetch};

/// The entries of a tile. Its bitmaps are long enough to be read in long runs, and few enough that an update touches few pages.
/// Few in unit tests.
pub(super) const TILE: usize = if cfg!(test) { 1_536 } else { 24_576 };
/// Bitmaps have at first so many words, and are widened by and by.
const LEAST_WORDS: usize = STRIP;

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
pub(super) struct Room {
    /// The union of the bitmaps.
    failing: [u64; TILE / 64],
    /// The numbers of its words that have survivors left.
    open: [u16; TILE / 64],
}

impl Room {
    #[inline(always)]
    pub(super) fn new() -> Room {
        Room { failing: [0; _], open: [0; _] }
    }
}

const HALF: usize = BUCKETS / 2;

/// Which [`Bitmaps`] of a tile have a bucket of a view.
#[inline]
fn part_of(view: usize, bucket: usize) -> usize {
    2 * view + bucket / HALF
}

impl Bitmaps {
    fn new(words: usize) -> Bitmaps {
        Bitmaps { bits: vec![0; HALF * words].into(), words }
    }

    #[inline]
    fn of_bucket(&self, bucket: usize) -> &[u64] {
        &self.bits[bucket % HALF * self.words..][..self.words]
    }

    /// The bucket is counted within its half.
    fn flip(&mut self, bucket: usize, place: usize) {
        self.bits[bucket * self.words + place / 64] ^= 1 << (place % 64);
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
        (entries / 48).next_power_of_two().clamp(LEAST_WORDS, TILE / 64)
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn record_mut(&mut self, place: usize) -> &mut Record {
        &mut self.records[place as u32]
    }

    /// Takes the last entry away.
    pub(super) fn pop(&mut self) -> Option<Record> {
        self.count = self.count.checked_sub(1)?;
        Some(self.records[self.count as u32])
    }

    /// Puts an entry behind the last one.
    pub(super) fn push(&mut self, record: Record, views: usize) {
        let place = self.len();
        self.count += 1;
        let words = Tile::words(place);
        // One insertion may move several entries. Long bitmaps are widened seldom, so that it meets one part at most.
        if place.is_multiple_of(words / STRIP)
            && let Some(narrow) = self.failing.iter_mut().find(|bitmaps| bitmaps.words < words)
        {
            narrow.widen(words);
        }
        if place == self.records.bound() {
            self.records.insert(Record::NONE);
        }
        self.set_record(place, record, views);
    }

    /// Puts another record in a place, and flips its bits wherever they differ; `views` is how many views there are.
    pub(super) fn set_record(&mut self, place: usize, record: Record, views: usize) {
        let (old, new) = (std::mem::replace(&mut self.records[place as u32], record).cells(), record.cells());
        for view in 0..views {
            let differing = old.failing(view) ^ new.failing(view);
            if differing != 0 && self.failing.len() <= 2 * view {
                let words = Tile::words(self.len());
                self.failing.resize_with(2 * (view + 1), || Bitmaps::new(words));
            }
            let halves = [differing as u32, (differing >> HALF) as u32];
            for (bitmaps, differing) in self.failing.iter_mut().skip(part_of(view, 0)).zip(halves) {
                for bucket in ones(differing) {
                    bitmaps.flip(bucket, place);
                }
            }
        }
    }

    /// Appends those of some entries that an event may match, as [`super::Dense::candidates`] does.
    #[inline(always)]
    pub(super) fn judge(&self, places: &[u32], seen: &Seen, reading: &mut Reading) {
        // The processor drops some of the hints. A short loop of reads waits for many records at a time.
        std::hint::black_box(places.iter().fold(0, |rows, &place| rows ^ self.records[place].row));
        for places in places.chunks(64) {
            // Nobody could predict the verdicts, so they are noted without a branch.
            let (mut sure, mut doubtful) = (0_u64, 0_u64);
            let (mut rows, mut whose) = ([0; 64], [0; 64]);
            for (at, &place) in places.iter().enumerate() {
                let record = &self.records[place];
                let (may, surely) = record.judge(seen);
                let surely = surely & !reading.has_inexact;
                sure |= u64::from(surely) << at;
                doubtful |= u64::from(may & !surely) << at;
                (rows[at], whose[at]) = (record.row, record.whose.0);
            }
            ones(sure).for_each(|at| reading.note_sure(rows[at], Whose(whose[at])));
            ones(doubtful).for_each(|at| reading.candidates.push(rows[at]));
        }
    }

    /// Appends the places of entries that are in none of the bitmaps of some views and buckets, and asks the processor for their records.
    #[inline(always)]
    pub(super) fn survivors(
        &self,
        chosen: &[(usize, usize)],
        Room { failing, open }: &mut Room,
        places: &mut Vec<u32>,
    ) {
        let words = self.len().div_ceil(64);
        let mut bitmaps: [&[u64]; MOST_VIEWS] = [&[]; MOST_VIEWS];
        let own = |&(view, bucket): &_| Some(self.failing.get(part_of(view, bucket))?.of_bucket(bucket));
        let own = chosen.iter().filter_map(own);
        let count = bitmaps.iter_mut().zip(own).map(|(bitmap, own)| *bitmap = own).count();
        unite(&mut failing[..words.next_multiple_of(STRIP)], &bitmaps[..count]);
        failing[words - 1] |= !(u64::MAX >> (words * 64 - self.len()));
        // Few words have a survivor, and nobody could predict which or how many: each round takes one of each word that has any left.
        let mut count = 0;
        for (part, failing) in failing[..words].chunks(64).enumerate() {
            let some = failing.iter().enumerate().fold(0, |some, (at, &word)| some | u64::from(word != u64::MAX) << at);
            for word in ones(some) {
                open[count] = (part * 64 + word) as u16;
                count += 1;
            }
        }
        while count > 0 {
            let round = std::mem::take(&mut count);
            for at in 0..round {
                let word = usize::from(open[at]);
                let place = (word * 64) as u32 + failing[word].trailing_ones();
                prefetch(&self.records[place]);
                places.push(place);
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
