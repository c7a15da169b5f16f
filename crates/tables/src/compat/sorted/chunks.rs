//! The storage of a sorted map: a sequence that is cut into chunks, so that a change shifts few items.

use std::ops::{Index, IndexMut};

/// The length at which a chunk of a short sequence is split.
const MIN_SPLIT_LEN: usize = 32;
/// Two adjacent chunks with at most this many items in total are merged, which limits the unused memory.
const MERGE_LEN: usize = MIN_SPLIT_LEN / 2;
/// The number of chunks divided by this is the length at which a chunk of a long sequence is split. With a fixed
/// length, the splits would take quadratic time.
const COUNT_TO_LEN_RATIO: usize = 32;

/// The position of an item, or the position at which one can be inserted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) chunk: usize,
    pub(super) index: usize,
}

impl Place {
    pub(super) fn next(self) -> Place {
        Place { index: self.index + 1, ..self }
    }
}

/// No chunk is empty, except that an emptied sequence may keep a small chunk for the next item.
#[derive(Clone)]
pub(super) struct Chunks<T> {
    pub(super) list: Vec<Vec<T>>,
    pub(super) len: usize,
}

impl<T> Chunks<T> {
    pub(super) const fn new() -> Chunks<T> {
        Chunks { list: Vec::new(), len: 0 }
    }

    /// The place of the first item at or after a place.
    pub(super) fn first_from(&self, place: Place) -> Option<Place> {
        if place.index < self.list.get(place.chunk)?.len() {
            return Some(place);
        }
        let chunk = place.chunk + 1;
        if chunk < self.list.len() { Some(Place { chunk, index: 0 }) } else { None }
    }

    /// The place of the last item.
    pub(super) fn last(&self) -> Option<Place> {
        let index = self.list.last()?.len().checked_sub(1)?;
        Some(Place { chunk: self.list.len() - 1, index })
    }

    /// The place after the last item.
    pub(super) fn end(&self) -> Place {
        match self.last() {
            Some(last) => last.next(),
            None => Place::default(),
        }
    }

    /// Inserts an item before a place, and returns its place.
    #[inline(never)]
    pub(super) fn insert(&mut self, mut place: Place, item: T) -> Place {
        if self.list.is_empty() {
            self.list = Vec::with_capacity(1);
            self.list.insert(0, Vec::new());
        }
        let split_len = MIN_SPLIT_LEN.max(self.list.len() / COUNT_TO_LEN_RATIO);
        let is_last = place.chunk + 1 == self.list.len();
        let chunk = &mut self.list[place.chunk];
        if chunk.len() >= split_len {
            // Keys often ascend. The last chunk is left full in that case, because it will get no further items.
            let at = if is_last && place.index == chunk.len() { place.index } else { chunk.len() / 2 };
            let second = chunk.split_off(at);
            self.list.insert(place.chunk + 1, second);
            if place.index >= at {
                place = Place { chunk: place.chunk + 1, index: place.index - at };
            }
        }
        self.list[place.chunk].insert(place.index, item);
        self.len += 1;
        place
    }

    /// Removes an item. The place then leads to the following item, through [`Chunks::first_from`].
    #[inline(never)]
    pub(super) fn remove(&mut self, place: &mut Place) -> T {
        let item = self.list[place.chunk].remove(place.index);
        self.len -= 1;
        if self.len == 0 && self.list[0].capacity() > MERGE_LEN {
            // A burst has ended, and thousands of idle maps must not keep its memory.
            self.list = Vec::new();
        } else if place.chunk > 0 && self.merge_with_next(place.chunk - 1, &mut place.index) {
            place.chunk -= 1;
        } else {
            self.merge_with_next(place.chunk, &mut 0);
        }
        item
    }

    /// Merges two chunks if they are short or one is empty, and adjusts an index into the second.
    #[inline(never)]
    fn merge_with_next(&mut self, chunk: usize, index: &mut usize) -> bool {
        let [first, second, ..] = &mut self.list[chunk..] else { return false };
        if first.len() + second.len() > MERGE_LEN && !first.is_empty() && !second.is_empty() {
            return false;
        }
        *index += first.len();
        first.append(second);
        self.list.remove(chunk + 1);
        true
    }
}

impl<T> Index<Place> for Chunks<T> {
    type Output = T;

    fn index(&self, place: Place) -> &T {
        &self.list[place.chunk][place.index]
    }
}

impl<T> IndexMut<Place> for Chunks<T> {
    fn index_mut(&mut self, place: Place) -> &mut T {
        &mut self.list[place.chunk][place.index]
    }
}
