//! The dense case: entries that have no selective key are matched with bitmaps.
//!
//! Four adjacent histogram buckets form a *band*. For each slot and band, a bitmap marks the entries that fail if the
//! event's value is in that band. One more bitmap is for events without a value, so an entry takes 64 bits per slot. An
//! event selects one bitmap per slot, and [`tile`] computes their union. Each entry outside the union is checked
//! against its [`Record`], and against its row if that is inconclusive.
//!
//! The time goes into reading memory, so an event reads as few bitmaps as possible:
//!
//! - Large numbers of entries are divided into *partitions*. All entries of a partition fail outside the same first or
//!   last bands of one slot, so an event outside those bands skips it. Partitioning by two slots would make the bitmaps
//!   too short to stream efficiently from memory.
//! - A bitmap is skipped if reading it takes longer than reading the records that it would rule out.

mod record;
mod tile;

use super::PerPredicate;
use super::event::EventState;
use super::postings::keys::RatedPredicate;
use super::predicates::slots::Slots;
use super::rows::Rows;
use super::simd::{set_bits, vectorised};
use super::subscribers::owner_tag::OwnerTag;
use enroute_collections::Order;
use record::{BANDS, Buckets, EventBuckets, MAX_VIEWS, Record, band};
use smallvec::SmallVec;
use tile::{ScanBuffers, TILE, Tile};

/// This many entries go into the first partition, which every event reads, because short bitmaps are not worth
/// dividing. It is lower in unit tests.
const PARTITION_THRESHOLD: usize = if cfg!(test) { TILE + 64 } else { 4 * TILE };
/// With fewer entries the rows stay in the cache, where rechecking one is cheaper than computing the event's positions.
/// It is lower in unit tests.
const POSITIONS_THRESHOLD: usize = if cfg!(test) { 32 } else { 16_384 };
/// The numbers of first or last bands that a partition can be for.
const WINDOWS: [u32; 4] = [18, 27, 36, 48];
/// Reading one record takes as long as reading this many bits of a bitmap.
const RECORD_COST_BITS: f32 = 1024.0;
/// The low bits of an entry's index give its position in its partition. The high bits select the partition.
const INDEX_BITS: u32 = 24;

/// The dense entries of one generation parity.
#[derive(Clone, Debug, Default)]
pub(super) struct Dense {
    /// The views that have bitmaps.
    views: Vec<u32>,
    /// The number of entries that fail, by view and band.
    failing: Vec<[u32; BANDS]>,
    /// There are at most 256. Partitions keep their numbers, so some may be empty.
    partitions: Vec<Partition>,
    count: usize,
    /// Whether records may contain positions.
    wants_positions: bool,
}

/// Entries that can match only if the event lies in a window.
#[derive(Clone, Debug)]
struct Partition {
    window: Window,
    /// All tiles but the last are full, and none is empty.
    tiles: Vec<Tile>,
}

/// A bit set of the bands of one view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Window {
    view: usize,
    bands: u64,
}

const EVERYWHERE: Window = Window { view: 0, bands: u64::MAX };

impl Window {
    /// Returns the smallest window outside which an entry fails.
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

    /// Adds an entry, and writes its index into its row.
    pub(super) fn insert(&mut self, row: u32, rated: &[RatedPredicate], rows: &mut Rows) {
        let header = rows.header(row);
        let with_views: PerPredicate<_> = rated.iter().filter_map(|it| Some((self.number(it.view)?, it))).collect();
        // A row's parameterised expressions are not among the rated predicates.
        let is_all = with_views.len() == rated.len() && !header.has_outline();
        self.wants_positions |= !cfg!(enroute_small) && self.count >= POSITIONS_THRESHOLD;
        let record = Record::new(row, OwnerTag::of(row, header), &with_views, is_all, self.wants_positions);
        let buckets = record.buckets();
        let is_divided = self.partitions.first().is_some_and(|first| first.len() >= PARTITION_THRESHOLD);
        let number = self.partition_for(if is_divided { Window::of(&buckets, self.views.len()) } else { EVERYWHERE });
        let partition = &mut self.partitions[number];
        rows.header_mut(row).set_index((number << INDEX_BITS | partition.len()) as u32);
        if partition.tiles.last().is_none_or(|last| last.len() == TILE) {
            partition.tiles.push(Tile::default());
        }
        partition.tiles.last_mut().expect("one was just made, if there was none").push(record, self.views.len());
        self.update_counts(&buckets, 1);
    }

    /// Returns the number of a view among those with bitmaps, adding it if there is room.
    fn number(&mut self, view: u32) -> Option<usize> {
        if !self.views.contains(&view) && self.views.len() < MAX_VIEWS {
            self.views.push(view);
            self.failing.push([0; BANDS]);
        }
        self.views.iter().position(|other| *other == view)
    }

    /// Counts an entry in (`more` is 1) or out (-1).
    fn update_counts(&mut self, buckets: &Buckets, more: i32) {
        self.count = self.count.wrapping_add_signed(more as isize);
        for (view, counts) in self.failing.iter_mut().enumerate() {
            for band in set_bits(buckets.failing(view)) {
                counts[band] = counts[band].wrapping_add_signed(more);
            }
        }
    }

    /// Returns a partition for this window that has room. There are 217 windows, and all rows together can fill at most
    /// twelve partitions, so the number fits in a byte.
    fn partition_for(&mut self, window: Window) -> usize {
        let fits = |partition: &Partition| partition.window == window && partition.len() < 1 << INDEX_BITS;
        self.partitions.iter().position(fits).unwrap_or_else(|| {
            self.partitions.push(Partition { window, tiles: Vec::new() });
            self.partitions.len() - 1
        })
    }

    /// Removes an entry by moving the last one of its partition into its place.
    pub(super) fn remove(&mut self, index: usize, rows: &mut Rows) {
        let gone = self.record_mut(index).buckets();
        let partition = &mut self.partitions[index >> INDEX_BITS];
        let at = index % (1 << INDEX_BITS);
        let record = partition.tiles.last_mut().and_then(Tile::pop).expect("there is an entry to remove");
        partition.tiles.pop_if(|tile| tile.len() == 0);
        if at < partition.len() {
            partition.tiles[at / TILE].set_record(at % TILE, record, self.views.len());
            rows.header_mut(record.row).set_index(index as u32);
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
        let partition = &mut self.partitions[index >> INDEX_BITS];
        let at = index % (1 << INDEX_BITS);
        partition.tiles[at / TILE].record_mut(at % TILE)
    }

    /// Adds the rows that the event may match to its candidates. Certain matches go to [`EventState::add_match`].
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

    /// Returns the event's buckets and positions for the views that have bitmaps.
    #[inline(always)]
    fn event_buckets(&self, state: &EventState, slots: &Slots) -> EventBuckets {
        let mut event = EventBuckets::default();
        for (number, &view) in self.views.iter().enumerate() {
            event.buckets[number] = state.buckets[view as usize];
            if self.wants_positions && event.buckets[number] != 0 {
                let slot = &slots[view >> 1];
                let key = state.keys[view as usize >> 1];
                event.positions[number] = slot.histograms[view as usize & 1].position(slot.aspect.full_key(key));
            }
        }
        event
    }

    /// Returns the view and band of each bitmap that is worth reading for an event, in a scan of `entries` entries.
    fn select_bitmaps(&self, buckets: &[u8; 32], entries: usize) -> SmallVec<(usize, usize), 32> {
        let failing = |&(view, band): &(usize, usize)| self.failing[view][band];
        let mut bitmaps: SmallVec<_, 32> = (0..self.views.len()).zip(buckets.map(band)).collect();
        bitmaps.order_by_key(|bitmap| std::cmp::Reverse(failing(bitmap)));
        // The estimate assumes that slots are independent.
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
