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

use super::Each;
use super::event::Reading;
use super::postings::keys::Weighed;
use super::predicates::slots::Slots;
use super::rows::{Rows, VARIANTS};
use super::simd::{ones, vectorised};
use super::subscribers::owner_tag::Whose;
use enroute_tables::Order;
use record::{BUCKETS, Cells, MOST_VIEWS, Record, Seen, bucket};
use smallvec::SmallVec;
use tile::{Room, TILE, Tile};

/// So many entries stand on the first shelf, which no event passes by: short bitmaps are not worth dividing. Few in unit tests.
const UNDIVIDED: usize = if cfg!(test) { TILE + 64 } else { 4 * TILE };
/// The rows of fewer entries stay in the cache, where a doubt costs less than the positions of an event. Few in unit tests.
const FINE_FROM: usize = if cfg!(test) { 32 } else { 16_384 };
/// How many first or last buckets a shelf may be for.
const WINDOWS: [u32; 4] = [18, 27, 36, 48];
/// A record takes as long to read as the bits of so many entries in a bitmap.
const RECORD: f32 = 1024.0;
/// The bits of an entry's place that say where it is on its shelf. The others say the shelf.
const PLACE_BITS: u32 = 24;

/// The entries without a good key, as seen through the lenses of one parity.
#[derive(Clone, Debug, Default)]
pub(super) struct Dense {
    /// The views that have bitmaps.
    views: Vec<u32>,
    /// By view and bucket: how many entries fail there.
    failing: Vec<[u32; BUCKETS]>,
    /// At most 256. They keep their numbers, so some may be empty.
    shelves: Vec<Shelf>,
    count: usize,
    /// Whether a record may have positions.
    wants_positions: bool,
}

/// Entries that fail unless the event lies in a window.
#[derive(Clone, Debug)]
struct Shelf {
    window: Window,
    /// All but the last are full, and none is empty.
    tiles: Vec<Tile>,
}

/// Some buckets of a view, as bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Window {
    view: usize,
    buckets: u64,
}

const EVERYWHERE: Window = Window { view: 0, buckets: u64::MAX };

impl Window {
    /// The smallest window outside of which an entry fails.
    fn of(cells: &Cells, views: usize) -> Window {
        let ends = |count: u32| [0, BUCKETS as u32 - 1 - count].map(|first| ((1_u64 << count) - 1) << first);
        let smallest = (0..views).filter_map(|view| {
            let passing = cells.passing(view);
            let buckets = WINDOWS.into_iter().flat_map(ends).find(|buckets| passing & !buckets == 0)?;
            Some(Window { view, buckets })
        });
        smallest.min_by_key(|window| window.buckets.count_ones()).unwrap_or(EVERYWHERE)
    }
}

impl Shelf {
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
    pub(super) fn insert(&mut self, row: u32, weighed: &[Weighed], rows: &mut Rows) {
        let header = rows.header_mut(row);
        let with_views: Each<_> = weighed.iter().filter_map(|it| Some((self.number(it.view)?, it))).collect();
        // What it says of formulas is not among the weighed predicates.
        let is_all = with_views.len() == weighed.len() && header[5] & VARIANTS == 0;
        self.wants_positions |= !cfg!(enroute_small) && self.count >= FINE_FROM;
        let record = Record::new(row, Whose::of(row, header), &with_views, is_all, self.wants_positions);
        let cells = record.cells();
        let is_divided = self.shelves.first().is_some_and(|first| first.len() >= UNDIVIDED);
        let number = self.shelf_for(if is_divided { Window::of(&cells, self.views.len()) } else { EVERYWHERE });
        let shelf = &mut self.shelves[number];
        header[4] = (number << PLACE_BITS | shelf.len()) as u32;
        if shelf.tiles.last().is_none_or(|last| last.len() == TILE) {
            shelf.tiles.push(Tile::default());
        }
        shelf.tiles.last_mut().expect("one was just made, if there was none").push(record, self.views.len());
        self.count_in(&cells, 1);
    }

    /// The number of a view among those with bitmaps, if there is room for it.
    fn number(&mut self, view: u32) -> Option<usize> {
        if !self.views.contains(&view) && self.views.len() < MOST_VIEWS {
            self.views.push(view);
            self.failing.push([0; BUCKETS]);
        }
        self.views.iter().position(|other| *other == view)
    }

    /// One entry more or less.
    fn count_in(&mut self, cells: &Cells, more: i32) {
        self.count = self.count.wrapping_add_signed(more as isize);
        for (view, counts) in self.failing.iter_mut().enumerate() {
            for bucket in ones(cells.failing(view)) {
                counts[bucket] = counts[bucket].wrapping_add_signed(more);
            }
        }
    }

    /// A shelf of this window that has room. There are 217 windows, and all rows together fill no more than twelve shelves.
    fn shelf_for(&mut self, window: Window) -> usize {
        let found = self.shelves.iter().position(|shelf| shelf.window == window && shelf.len() < 1 << PLACE_BITS);
        found.unwrap_or_else(|| {
            self.shelves.push(Shelf { window, tiles: Vec::new() });
            self.shelves.len() - 1
        })
    }

    /// Removes the entry at a place; the last one of its shelf takes it.
    pub(super) fn remove(&mut self, place: usize, rows: &mut Rows) {
        let gone = self.record_mut(place).cells();
        let (shelf, at) = (&mut self.shelves[place >> PLACE_BITS], place % (1 << PLACE_BITS));
        let record = shelf.tiles.last_mut().and_then(Tile::pop).expect("there is an entry to remove");
        shelf.tiles.pop_if(|tile| tile.len() == 0);
        if at < shelf.len() {
            shelf.tiles[at / TILE].set_record(at % TILE, record, self.views.len());
            rows.header_mut(record.row)[4] = place as u32;
        }
        self.count_in(&gone, -1);
        if self.is_empty() {
            *self = Dense::default();
        }
    }

    pub(super) fn set_whose(&mut self, place: usize, whose: Whose) {
        self.record_mut(place).whose = whose;
    }

    fn record_mut(&mut self, place: usize) -> &mut Record {
        let (shelf, at) = (&mut self.shelves[place >> PLACE_BITS], place % (1 << PLACE_BITS));
        shelf.tiles[at / TILE].record_mut(at % TILE)
    }

    /// Appends the rows that the event may match, with [`SURE`](super::postings::SURE) if it does. If ids are wanted, they are noted instead where there is
    /// no doubt.
    pub(super) fn candidates(&self, reading: &mut Reading, slots: &Slots) {
        vectorised(
            #[inline(always)]
            || self.scan(reading, slots),
        );
    }

    #[inline(always)]
    fn scan(&self, reading: &mut Reading, slots: &Slots) {
        let seen = self.see(reading, slots);
        let is_open = |shelf: &&Shelf| shelf.window.buckets >> bucket(seen.cells[shelf.window.view]) & 1 == 1;
        let tiles = || self.shelves.iter().filter(is_open).flat_map(|shelf| &shelf.tiles);
        let bitmaps = self.worth_reading(&seen.cells, tiles().map(Tile::len).sum());
        let mut places = std::mem::take(&mut reading.places);
        let mut room = Room::new();
        for tile in tiles() {
            places.clear();
            tile.survivors(&bitmaps, &mut room, &mut places);
            tile.judge(&places, &seen, reading);
        }
        reading.places = places;
    }

    /// An event by the views that have bitmaps.
    #[inline(always)]
    fn see(&self, reading: &Reading, slots: &Slots) -> Seen {
        let mut seen = Seen::default();
        for (number, &view) in self.views.iter().enumerate() {
            seen.cells[number] = reading.cells[view as usize];
            if self.wants_positions && seen.cells[number] != 0 {
                let (slot, key) = (&slots[view >> 1], reading.keys[view as usize >> 1]);
                seen.positions[number] = slot.lenses[view as usize & 1].position(slot.aspect.full_key(key));
            }
        }
        seen
    }

    /// The views and buckets whose bitmaps are to be read for an event with these cells, among so many entries.
    fn worth_reading(&self, cells: &[u8; 32], entries: usize) -> SmallVec<[(usize, usize); 32]> {
        let failing = |&(view, bucket): &(usize, usize)| self.failing[view][bucket];
        let mut bitmaps: SmallVec<[_; 32]> = (0..self.views.len()).zip(cells.map(bucket)).collect();
        bitmaps.order_by_key(|bitmap| std::cmp::Reverse(failing(bitmap)));
        // As if slots had nothing to do with each other.
        let mut left = self.count as f32;
        let pays = |bitmap: &(usize, usize)| {
            let ruled_out = left * failing(bitmap) as f32 / self.count as f32;
            left -= ruled_out;
            ruled_out * RECORD > entries as f32
        };
        bitmaps.into_iter().take_while(pays).collect()
    }

    pub(super) fn memory_usage(&self) -> usize {
        let tiles = |shelf: &Shelf| shelf.tiles.iter().map(Tile::memory_usage).sum::<usize>();
        let shelf = |shelf: &Shelf| shelf.tiles.capacity() * size_of::<Tile>() + tiles(shelf);
        self.views.capacity() * size_of::<u32>()
            + self.failing.capacity() * size_of::<[u32; BUCKETS]>()
            + self.shelves.capacity() * size_of::<Shelf>()
            + self.shelves.iter().map(shelf).sum::<usize>()
    }
}
