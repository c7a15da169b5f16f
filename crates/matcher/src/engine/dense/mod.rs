//! The dense case: entries without a key that events seldom have, as bitmaps of failure.
//!
//! For each slot and each *bucket* of its cells there is a bitmap of the entries that fail if the event's value lies there; a
//! further one is for events without a value. The bitmaps that an event selects, one for each slot, are united ([`tile`]). What is in
//! none of them is compared with its [`Record`], and where that leaves a doubt, tested in its row. The bits of an entry
//! are 64 for each slot.
//!
//! The time goes into reading memory, so an event reads as few bitmaps as it can:
//!
//! - Very many entries are divided among *shelves*. All entries of a shelf fail outside of the same first or last buckets of one slot. An
//!   event outside of these passes the shelf by. Shelves for two slots make bitmaps so short that memory brings them more slowly.
//! - A bitmap is left out if it takes longer to read than the records that it would rule out.

mod record;
mod tile;

use super::PerPredicate;
use super::event::EventState;
use super::postings::keys::RatedPredicate;
use super::predicates::slots::Slots;
use super::rows::{Rows, VARIANTS};
use super::simd::{set_bits, vectorised};
use super::subscribers::owner_tag::OwnerTag;
use enroute_tables::Order;
use record::{BANDS, Buckets, EventBuckets, MAX_VIEWS, Record, band};
use smallvec::SmallVec;
use tile::{ScanBuffers, TILE, Tile};

/// So many entries stand on the first shelf, which no event passes by: short bitmaps are not worth dividing. Few in unit tests.
const PARTITION_THRESHOLD: usize = if cfg!(test) { TILE + 64 } else { 4 * TILE };
/// The rows of fewer entries stay in the cache, where a doubt costs less than the positions of an event. Few in unit tests.
const POSITIONS_THRESHOLD: usize = if cfg!(test) { 32 } else { 16_384 };
/// How many first or last buckets a shelf may be for.
const WINDOWS: [u32; 4] = [18, 27, 36, 48];
/// A record takes as long to read as the bits of so many entries in a bitmap.
const RECORD_COST_BITS: f32 = 1024.0;
/// The bits of an entry's place that say where it is on its shelf. The others say the shelf.
const INDEX_BITS: u32 = 24;

/// The entries without a good key, as seen through the lenses of one parity.
#[derive(Clone, Debug, Default)]
pub(super) struct Dense {
    /// The views that have bitmaps.
    views: Vec<u32>,
    /// By view and bucket: how many entries fail there.
    failing: Vec<[u32; BANDS]>,
    /// At most 256. They keep their numbers, so some may be empty.
    partitions: Vec<Partition>,
    count: usize,
    /// Whether a record may have positions.
    wants_positions: bool,
}

/// Entries that fail unless the event lies in a window.
#[derive(Clone, Debug)]
struct Partition {
    window: Window,
    /// All but the last are full, and none is empty.
    tiles: Vec<Tile>,
}

/// Some buckets of a view, as bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Window {
    view: usize,
    bands: u64,
}

const EVERYWHERE: Window = Window { view: 0, bands: u64::MAX };

impl Window {
    /// The smallest window outside of which an entry fails.
    fn of(buckets: &Buckets, views: usize) -> Window {
        let ends = |count: u32| [0, BANDS as u32 - 1 - count].map(|first| ((1_u64 << count) - 1) << first);
        let smallest = (0..views).filter_map(|view| {
            let passing = buckets.passing(view);
            let bands = WINDOWS.into_iter().flat_map(ends).find(|bands| passing & !bands == 0)?;
            Some(Window { view, bands })
        });
        smallest.min_by_key(|window| window.bands.count_ones()).unwrap_or(EVERYWHERE)
    }
}

impl Partition {
    fn len(&self) -> usize {
        self.tiles.last().map_or(0, |last| (self.tiles.len() - 1) * TILE + last.len())
    }
}

impl Dense {
    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Adds an entry, and notes its place in its row.
    pub(super) fn insert(&mut self, row: u32, rated: &[RatedPredicate], rows: &mut Rows) {
        let header = rows.header_mut(row);
        let with_views: PerPredicate<_> = rated.iter().filter_map(|it| Some((self.number(it.view)?, it))).collect();
        // What it says of formulas is not among the weighed predicates.
        let is_all = with_views.len() == rated.len() && header[5] & VARIANTS == 0;
        self.wants_positions |= !cfg!(enroute_small) && self.count >= POSITIONS_THRESHOLD;
        let record = Record::new(row, OwnerTag::of(row, header), &with_views, is_all, self.wants_positions);
        let buckets = record.buckets();
        let is_divided = self.partitions.first().is_some_and(|first| first.len() >= PARTITION_THRESHOLD);
        let number = self.partition_for(if is_divided { Window::of(&buckets, self.views.len()) } else { EVERYWHERE });
        let partition = &mut self.partitions[number];
        header[4] = (number << INDEX_BITS | partition.len()) as u32;
        if partition.tiles.last().is_none_or(|last| last.len() == TILE) {
            partition.tiles.push(Tile::default());
        }
        partition.tiles.last_mut().expect("one was just made, if there was none").push(record, self.views.len());
        self.update_counts(&buckets, 1);
    }

    /// The number of a view among those with bitmaps, if there is room for it.
    fn number(&mut self, view: u32) -> Option<usize> {
        if !self.views.contains(&view) && self.views.len() < MAX_VIEWS {
            self.views.push(view);
            self.failing.push([0; BANDS]);
        }
        self.views.iter().position(|other| *other == view)
    }

    /// One entry more or less.
    fn update_counts(&mut self, buckets: &Buckets, more: i32) {
        self.count = self.count.wrapping_add_signed(more as isize);
        for (view, counts) in self.failing.iter_mut().enumerate() {
            for band in set_bits(buckets.failing(view)) {
                counts[band] = counts[band].wrapping_add_signed(more);
            }
        }
    }

    /// A shelf of this window that has room. There are 217 windows, and all rows together fill no more than twelve shelves.
    fn partition_for(&mut self, window: Window) -> usize {
        let found = self
            .partitions
            .iter()
            .position(|partition| partition.window == window && partition.len() < 1 << INDEX_BITS);
        found.unwrap_or_else(|| {
            self.partitions.push(Partition { window, tiles: Vec::new() });
            self.partitions.len() - 1
        })
    }

    /// Removes the entry at a place; the last one of its shelf takes it.
    pub(super) fn remove(&mut self, index: usize, rows: &mut Rows) {
        let gone = self.record_mut(index).buckets();
        let (partition, at) = (&mut self.partitions[index >> INDEX_BITS], index % (1 << INDEX_BITS));
        let record = partition.tiles.last_mut().and_then(Tile::pop).expect("there is an entry to remove");
        partition.tiles.pop_if(|tile| tile.len() == 0);
        if at < partition.len() {
            partition.tiles[at / TILE].set_record(at % TILE, record, self.views.len());
            rows.header_mut(record.row)[4] = index as u32;
        }
        self.update_counts(&gone, -1);
        if self.is_empty() {
            *self = Dense::default();
        }
    }

    pub(super) fn set_tag(&mut self, index: usize, tag: OwnerTag) {
        self.record_mut(index).tag = tag;
    }

    fn record_mut(&mut self, index: usize) -> &mut Record {
        let (partition, at) = (&mut self.partitions[index >> INDEX_BITS], index % (1 << INDEX_BITS));
        partition.tiles[at / TILE].record_mut(at % TILE)
    }

    /// Appends the rows that the event may match, with [`CERTAIN`](super::postings::CERTAIN) if it does. If ids are wanted, they are noted instead where there is
    /// no doubt.
    pub(super) fn candidates(&self, state: &mut EventState, slots: &Slots) {
        vectorised(
            #[inline(always)]
            || self.scan(state, slots),
        );
    }

    #[inline(always)]
    fn scan(&self, state: &mut EventState, slots: &Slots) {
        let event = self.event_buckets(state, slots);
        let is_open =
            |partition: &&Partition| partition.window.bands >> band(event.buckets[partition.window.view]) & 1 == 1;
        let tiles = || self.partitions.iter().filter(is_open).flat_map(|partition| &partition.tiles);
        let bitmaps = self.select_bitmaps(&event.buckets, tiles().map(Tile::len).sum());
        let mut indexes = std::mem::take(&mut state.indexes);
        let mut buffers = ScanBuffers::new();
        for tile in tiles() {
            indexes.clear();
            tile.survivors(&bitmaps, &mut buffers, &mut indexes);
            tile.evaluate(&indexes, &event, state);
        }
        state.indexes = indexes;
    }

    /// An event by the views that have bitmaps.
    #[inline(always)]
    fn event_buckets(&self, state: &EventState, slots: &Slots) -> EventBuckets {
        let mut event = EventBuckets::default();
        for (number, &view) in self.views.iter().enumerate() {
            event.buckets[number] = state.buckets[view as usize];
            if self.wants_positions && event.buckets[number] != 0 {
                let (slot, key) = (&slots[view >> 1], state.keys[view as usize >> 1]);
                event.positions[number] = slot.histograms[view as usize & 1].position(slot.aspect.full_key(key));
            }
        }
        event
    }

    /// The views and buckets whose bitmaps are to be read for an event with these cells, among so many entries.
    fn select_bitmaps(&self, buckets: &[u8; 32], entries: usize) -> SmallVec<[(usize, usize); 32]> {
        let failing = |&(view, band): &(usize, usize)| self.failing[view][band];
        let mut bitmaps: SmallVec<[_; 32]> = (0..self.views.len()).zip(buckets.map(band)).collect();
        bitmaps.order_by_key(|bitmap| std::cmp::Reverse(failing(bitmap)));
        // As if slots had nothing to do with each other.
        let mut left = self.count as f32;
        let pays = |bitmap: &(usize, usize)| {
            let ruled_out = left * failing(bitmap) as f32 / self.count as f32;
            left -= ruled_out;
            ruled_out * RECORD_COST_BITS > entries as f32
        };
        bitmaps.into_iter().take_while(pays).collect()
    }

    pub(super) fn memory_usage(&self) -> usize {
        let tiles = |partition: &Partition| partition.tiles.iter().map(Tile::memory_usage).sum::<usize>();
        let partition = |partition: &Partition| partition.tiles.capacity() * size_of::<Tile>() + tiles(partition);
        self.views.capacity() * size_of::<u32>()
            + self.failing.capacity() * size_of::<[u32; BANDS]>()
            + self.partitions.capacity() * size_of::<Partition>()
            + self.partitions.iter().map(partition).sum::<usize>()
    }
}
