//! Stores each entry (a conjunction and its subscriber) as a *row* of 32-bit words in a paged arena.
//!
//! A row begins with a [`Header`] of eight words. Its predicates follow, least likely first. Searches, formulas and
//! their constants come last.
//!
//! A predicate is `slot << 4 | kind`, a first and a last code, and any extra words of its [`Kind`].

mod header;

use super::predicates::codes::{implied_key, with_low};
use super::simd::LINE;
use enroute_collections::prefetch;
pub(super) use header::{Header, HeaderMut};
use std::mem::size_of;

pub(super) const HEADER: usize = 8;
/// The other users of a row's number keep a flag in its highest bit.
const MAX_ROW: u32 = u32::MAX >> 1;
const PAGE: usize = 1 << 14;
const NONE: u32 = u32::MAX;
/// The most words of a row that are prefetched.
const MAX_PREFETCH_WORDS: usize = 4 * LINE;

/// The meaning of a predicate's words. Every kind except `Absent` requires a value in the slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    /// The code is between the first and the last.
    Codes = 0,
    /// The key is between two keys with implied lows.
    Keys = 1,
    /// The key is between two keys, whose lows are in two extra words.
    KeysWithLows = 2,
    /// The key is at most the first key or at least the last. Their lows are in two extra words.
    Outside = 3,
    /// The code is not between the first and the last.
    NotCodes = 4,
    /// The code is in range, and at either end a test must pass. An extra word has the test's number.
    Edges = 5,
    /// The code is in range, and a test must pass. An extra word has the test's number.
    Test = 6,
    /// The code is in a two-word bit mask of the codes 1 to 64.
    Mask = 7,
    /// The slot has no value.
    Absent = 8,
    /// The code is in a four-word bit mask of the codes 1 to 128.
    WideMask = 9,
    /// The code is in range, and a test on a formula must pass. An extra word has the test's number.
    Formula = 10,
    /// The formulas of an outline must pass. An extra word has the outline's number. This predicate uses slot 0 and
    /// comes last, followed by the constants of the row's first subscription.
    Outline = 11,
    /// An element of the array has this code, which is both the first and the last.
    Element = 12,
    /// The attribute is present, and a [search](super::text) must pass. An extra word has its number.
    Search = 13,
}

impl Kind {
    pub(super) const ALL: [Kind; 16] = [
        Kind::Codes,
        Kind::Keys,
        Kind::KeysWithLows,
        Kind::Outside,
        Kind::NotCodes,
        Kind::Edges,
        Kind::Test,
        Kind::Mask,
        Kind::Absent,
        Kind::WideMask,
        Kind::Formula,
        Kind::Outline,
        Kind::Element,
        Kind::Search,
        // These are never written. They pad the table, so that indexing by four bits needs no bounds check.
        Kind::Absent,
        Kind::Absent,
    ];

    #[inline]
    pub(super) fn words(self) -> usize {
        match self {
            Kind::Codes | Kind::Keys | Kind::NotCodes | Kind::Mask | Kind::Absent | Kind::Element => 3,
            Kind::KeysWithLows | Kind::Outside | Kind::WideMask => 5,
            Kind::Edges | Kind::Test | Kind::Formula | Kind::Outline | Kind::Search => 4,
        }
    }
}

/// A predicate as it is stored in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Predicate {
    pub(super) slot: u32,
    pub(super) kind: Kind,
    /// The first code, the last code and the kind's extra words, padded with zeros.
    pub(super) words: [u32; 4],
}

impl Predicate {
    /// Reads the predicate at the start of `words`, and returns it with its length.
    #[inline]
    pub(super) fn read(words: &[u32]) -> (Predicate, usize) {
        let kind = Kind::ALL[words[0] as usize & 15];
        let mut rest = [0; 4];
        let length = kind.words();
        rest[..length - 1].copy_from_slice(&words[1..length]);
        (Predicate { slot: words[0] >> 4, kind, words: rest }, length)
    }

    pub(super) fn first(&self) -> u32 {
        self.words[0]
    }

    pub(super) fn last(&self) -> u32 {
        self.words[1]
    }

    /// Returns the first and last key. For `Outside` they enclose the excluded range, and for `Test` all values that
    /// may pass.
    #[inline]
    pub(super) fn keys(&self) -> (u64, u64) {
        let (first, last) = (self.first(), self.last());
        match self.kind {
            Kind::KeysWithLows | Kind::Outside => (with_low(first, self.words[2]), with_low(last, self.words[3])),
            Kind::Test => (with_low(first, 0), with_low(last, u32::MAX)),
            Kind::Codes
            | Kind::Keys
            | Kind::NotCodes
            | Kind::Edges
            | Kind::Mask
            | Kind::WideMask
            | Kind::Absent
            | Kind::Formula
            | Kind::Outline
            | Kind::Search
            | Kind::Element => (implied_key(first), implied_key(last)),
        }
    }

    /// Returns the mask of a mask predicate, in which bit n stands for code n + 1.
    #[inline]
    pub(super) fn mask(&self) -> u128 {
        self.words.iter().rev().fold(0, |mask, &word| mask << 32 | u128::from(word))
    }

    /// Returns the codes in the mask.
    pub(super) fn codes(&self) -> impl Iterator<Item = u32> {
        let mask = self.mask();
        (1..=128).filter(move |code| mask >> (code - 1) & 1 == 1)
    }

    /// Returns the number of the predicate's test, if it has one.
    pub(super) fn test(&self) -> Option<u32> {
        matches!(self.kind, Kind::Edges | Kind::Test).then_some(self.words[2])
    }

    pub(super) fn write(&self, row: &mut Vec<u32>) {
        row.push(self.slot << 4 | self.kind as u32);
        row.extend_from_slice(&self.words[..self.kind.words() - 1]);
    }
}

/// Encodes a constant for a row.
pub(super) fn constant_words(constant: f64) -> [u32; 2] {
    [constant.to_bits() as u32, (constant.to_bits() >> 32) as u32]
}

/// Decodes the constants in `words`.
#[inline]
pub(super) fn constants(words: &[u32]) -> impl Iterator<Item = f64> + Clone {
    words.as_chunks().0.iter().map(|&[low, high]| f64::from_bits(with_low(high, low)))
}

pub(super) fn predicates(row: &[u32]) -> impl Iterator<Item = Predicate> {
    let mut rest = &row[HEADER..];
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let (predicate, length) = Predicate::read(rest);
        rest = if predicate.kind == Kind::Outline { &[] } else { &rest[length..] };
        Some(predicate)
    })
}

/// The arena. A row is identified by its offset, and the space of a removed row is reused for one of the same length.
#[derive(Clone, Debug, Default)]
pub(super) struct Rows {
    pages: Vec<Vec<u32>>,
    /// The head of a free list for each length. The first word of a free row links to the next.
    vacant: Vec<u32>,
    /// The page that is being filled.
    open: Option<usize>,
    /// Pages that once held a single oversized row.
    empty_pages: Vec<usize>,
    /// The moving average of the lengths of new rows, at most [`MAX_PREFETCH_WORDS`].
    usual_length: f32,
}

impl Rows {
    #[inline]
    pub(super) fn row(&self, row: u32) -> &[u32] {
        let words = &self.pages[row as usize / PAGE][row as usize % PAGE..];
        &words[..Header::of(words).length()]
    }

    #[inline]
    pub(super) fn prefetch(&self, row: u32) {
        let words = &self.pages[row as usize / PAGE][row as usize % PAGE..];
        // The row's length is unknown until it is loaded. Prefetching a fixed number of words keeps the loop
        // predictable.
        let last = (self.usual_length as usize).min(words.len()) - 1;
        (0..last).step_by(LINE).chain([last]).for_each(|word| prefetch(&words[word]));
    }

    #[inline]
    pub(super) fn header(&self, row: u32) -> Header<'_> {
        Header::of(&self.pages[row as usize / PAGE][row as usize % PAGE..])
    }

    #[inline]
    pub(super) fn header_mut(&mut self, row: u32) -> HeaderMut<'_> {
        HeaderMut::of(&mut self.pages[row as usize / PAGE][row as usize % PAGE..])
    }

    /// Writes the length into a row, stores it, and returns its offset.
    pub(super) fn insert(&mut self, row: &mut [u32]) -> u32 {
        let length = row.len();
        HeaderMut::of(row).set_length(length);
        self.usual_length =
            (self.usual_length + (length.min(MAX_PREFETCH_WORDS) as f32 - self.usual_length) / 64.0).max(HEADER as f32);
        if length > PAGE {
            let page = self.empty_pages.pop().unwrap_or_else(|| {
                self.pages.push(Vec::new());
                self.pages.len() - 1
            });
            self.pages[page] = row.to_vec();
            return number(page * PAGE);
        }
        if self.vacant.len() <= length {
            self.vacant.resize(length + 1, NONE);
        }
        let index = self.vacant[length];
        if index != NONE {
            let words = &mut self.pages[index as usize / PAGE][index as usize % PAGE..][..length];
            self.vacant[length] = words[0];
            words.copy_from_slice(row);
            return index;
        }
        let page = match self.open {
            Some(page) if self.pages[page].len() + length <= PAGE => page,
            _ => {
                // The first page grows on demand, so that a small index stays small.
                self.pages.push(if self.pages.is_empty() { Vec::new() } else { Vec::with_capacity(PAGE) });
                self.pages.len() - 1
            }
        };
        self.open = Some(page);
        let start = page * PAGE + self.pages[page].len();
        self.pages[page].extend_from_slice(row);
        number(start)
    }

    pub(super) fn remove(&mut self, row: u32) {
        let words = &mut self.pages[row as usize / PAGE][row as usize % PAGE..];
        let length = Header::of(words).length();
        if length > PAGE {
            self.pages[row as usize / PAGE] = Vec::new();
            self.empty_pages.push(row as usize / PAGE);
            return;
        }
        words[0] = self.vacant[length];
        self.vacant[length] = row;
    }

    pub(super) fn memory_usage(&self) -> usize {
        let pages: usize = self.pages.iter().map(|page| page.capacity() * size_of::<u32>()).sum();
        pages + self.pages.capacity() * size_of::<Vec<u32>>() + self.vacant.capacity() * size_of::<u32>()
    }
}

/// Converts an offset to a row number.
fn number(start: usize) -> u32 {
    u32::try_from(start).ok().filter(|start| *start <= MAX_ROW).expect("rows take less than 8 GiB")
}
