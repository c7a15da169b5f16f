//! Keys: each entry is posted under the key that the fewest events have.
//!
//! The paper keys an entry by an attribute that every match has. Here the key is a predicate on that attribute. An
//! entry whose predicate allows a single code is posted under that code. For a range, the key is the smallest *bucket
//! range* that contains it: a run of 4^s histogram buckets on one of two grids, the second shifted by half a run. A
//! range's key is thus at most about eight times as probable as the range, and a value lies in at most nine bucket
//! ranges. Runs of 2^s buckets would fit more tightly, but looking up twice as many lists costs more than scanning
//! longer ones. Where codes and buckets are too coarse, [cells](super::cells) provide the key.

use crate::engine::predicates::slots::Aspect;
use crate::engine::rows::{Kind, Predicate};
use crate::engine::simd::set_bits;
use crate::engine::statistics::{Histogram, is_sharp};
use enroute_filter::keys::Cell;

/// The largest s, at which one run has all buckets.
const MAX_LEVEL: u32 = 4;

/// The key of entries that have no usable predicate.
pub(crate) const UNKEYED: u64 = 2 << 32;

/// The key of dense entries. Its lowest bit is the generation's parity.
pub(crate) const DENSE: u64 = 3 << 32;

/// Returns the key for one code of a slot.
#[inline]
pub(crate) fn equality(slot: u32, code: u32) -> u64 {
    u64::from(slot << 2) << 32 | u64::from(code)
}

/// Returns the slot of an equality key, or `None` for other keys.
pub(crate) fn equality_slot(key: u64) -> Option<u32> {
    let tag = (key >> 32) as u32;
    (tag & 3 == 0).then_some(tag >> 2)
}

/// Returns the key for a search. Slot 0 has no equalities, so searches use its codes.
#[inline]
pub(crate) fn search(number: u32) -> u64 {
    equality(0, number)
}

/// Returns the search of a key, or `None` for other keys.
pub(crate) fn as_search(key: u64) -> Option<u32> {
    u32::try_from(key).ok()
}

/// Returns the key for one cell of a slot. Slot 0 has no cells, so this is never [`UNKEYED`].
#[inline]
pub(crate) fn cell(slot: u32, cell: Cell) -> u64 {
    u64::from(slot << 2 | 2) << 32 | u64::from(cell.hash)
}

/// Returns the key for the set of the test with this number. Slot 0 has no tests, so this is never [`DENSE`].
#[inline]
pub(crate) fn set(slot: u32, test: u32) -> u64 {
    u64::from(slot << 2 | 3) << 32 | u64::from(test)
}

/// Returns the slot and the test of a set's key, or `None` for the keys of other lists.
pub(crate) fn as_set(key: u64) -> Option<(u32, u32)> {
    let tag = (key >> 32) as u32;
    (tag & 3 == 3).then_some((tag >> 2, key as u32))
}

/// Returns the key for a bucket range of a [`view`].
#[inline]
fn bucket(view: u32, kind: u32, index: u32) -> u64 {
    u64::from(view << 2 | 1) << 32 | u64::from(kind << 9 | index)
}

/// Returns the number of a *view*: the histogram of one slot for one generation parity.
#[inline]
pub(crate) fn view(slot: u32, parity: u32) -> u32 {
    slot << 1 | parity
}

/// The number of kinds of bucket range. A kind is 2s on the plain grid and 2s - 1 on the shifted one, which does not
/// exist for s = 0.
const KINDS: u32 = 2 * MAX_LEVEL + 1;

/// Returns the index of the bucket range of this kind that contains `bucket`.
#[inline]
fn index(kind: u32, bucket: u8) -> u32 {
    let size = 2 * kind.div_ceil(2);
    let shift = if kind & 1 == 1 { (1_u32 << size) >> 1 } else { 0 };
    (u32::from(bucket) + shift) >> size
}

/// A run of buckets, identified by its kind and its index in that kind's grid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BucketRange {
    kind: u32,
    index: u32,
}

impl BucketRange {
    /// Returns the smallest bucket range that contains `first..=last`. Kind 0 is single buckets, and then each size has
    /// a shifted and a plain grid.
    pub(crate) fn around(first: u8, last: u8) -> BucketRange {
        // Lower kinds are too narrow.
        let least = (u8::BITS - (last - first).leading_zeros()).div_ceil(2) * 2;
        let kinds = least.saturating_sub(1).min(KINDS - 1)..KINDS;
        let kind = kinds.into_iter().find(|&kind| index(kind, first) == index(kind, last)).unwrap_or(KINDS - 1);
        BucketRange { kind, index: index(kind, first) }
    }

    /// Returns the first and the last bucket.
    pub(crate) fn buckets(self) -> (u8, u8) {
        let size = 2 * self.kind.div_ceil(2);
        let shift = if self.kind & 1 == 1 { (1_u32 << size) >> 1 } else { 0 };
        let first = (self.index << size).saturating_sub(shift).max(1);
        let last = ((self.index + 1) << size) - shift - 1;
        (first as u8, last.min(255) as u8)
    }

    pub(crate) fn key(self, view: u32) -> u64 {
        bucket(view, self.kind, self.index)
    }

    /// Records in the histogram that entries are posted under this range.
    pub(crate) fn post(self, histogram: &mut Histogram) {
        let posted = histogram.posted.get_or_insert_with(|| Box::new([0; 256]));
        let (first, last) = self.buckets();
        if posted[usize::from(first)] >> self.kind & 1 == 0 {
            for kinds in &mut posted[usize::from(first)..=usize::from(last)] {
                *kinds |= 1 << self.kind;
            }
        }
    }
}

/// Returns the keys of the bucket ranges that contain a bucket and have had entries posted.
#[inline]
pub(crate) fn keys_of(histogram: &Histogram, view: u32, value_bucket: u8) -> impl Iterator<Item = u64> {
    let kinds = histogram.posted.as_ref().map_or(0, |posted| posted[usize::from(value_bucket)]);
    set_bits(kinds).map(move |kind| bucket(view, kind as u32, index(kind as u32, value_bucket)))
}

/// A predicate with its buckets, positions and probability according to its slot's histogram.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RatedPredicate {
    pub(crate) predicate: Predicate,
    pub(crate) view: u32,
    /// The predicate may hold in this bucket and the next `span`, wrapping around. Bucket 0 is absence.
    pub(crate) first: u8,
    pub(crate) span: u8,
    /// The first position and the span of positions at which it may hold. Strictly inside them it certainly holds,
    /// unless it has a test or a mask.
    pub(crate) positions: [u16; 2],
    /// The probability that an event has a value in the slot.
    pub(crate) present: f32,
    /// The probability that the predicate holds, given such a value.
    pub(crate) truth: f32,
}

impl RatedPredicate {
    pub(crate) fn new(predicate: Predicate, aspect: Aspect, view: u32, histogram: &Histogram, present: f32) -> Self {
        let keys = predicate.keys();
        let from = histogram.position(keys.0.max(1 << 32));
        let to = if keys.1 == keys.0 { from } else { histogram.position(keys.1.max(1 << 32)) };
        let positions = positions(&predicate, aspect, [from, to]);
        // The buckets of the first and the last code.
        let (start, end) = ((from >> 8) as u8, (to >> 8) as u8);
        let (first, span, truth) = match predicate.kind {
            Kind::Codes
            | Kind::Keys
            | Kind::KeysWithLows
            | Kind::Edges
            | Kind::Test
            | Kind::Formula
            | Kind::Outline => {
                let first = predicate.first();
                let is_one = first == predicate.last();
                let share =
                    if is_one { histogram.probability_in(first, start) } else { histogram.probability(start, end) };
                (start, end - start, share)
            }
            Kind::Mask | Kind::WideMask => {
                let mask = predicate.mask();
                let (start, end) =
                    (histogram.bucket(mask.trailing_zeros() + 1), histogram.bucket(128 - mask.leading_zeros()));
                (start, end - start, predicate.codes().map(|code| histogram.probability_of(code)).sum::<f32>().min(1.0))
            }
            Kind::Outside => {
                let (below, above) = (start, end);
                let inside = if above > below + 1 { histogram.probability(below + 1, above - 1) } else { 0.0 };
                let span = if above > below { below.wrapping_sub(above) } else { 255 };
                // A range that wraps around includes absence, so it pays off only if it excludes many values.
                if inside > 0.5 { (above, span, 1.0 - inside) } else { (1, 254, 1.0 - inside) }
            }
            Kind::NotCodes | Kind::Search => (1, 254, 1.0),
            // The slot holds only one of the elements, so its bucket says nothing about the others.
            Kind::Element => (1, 254, histogram.probability_in(predicate.first(), start)),
            Kind::Absent => (0, 0, 1.0 - present),
        };
        RatedPredicate { predicate, view, first, span, positions, present, truth: truth.clamp(0.0001, 1.0) }
    }

    pub(crate) fn is_absence(&self) -> bool {
        self.predicate.kind == Kind::Absent
    }

    /// Returns the probability that the predicate holds for an event.
    pub(crate) fn probability(&self) -> f32 {
        if self.is_absence() { self.truth } else { self.present * self.truth }
    }

    /// Returns whether the predicate allows a single code.
    pub(crate) fn is_equality(&self) -> bool {
        let first_and_last = (self.predicate.first(), self.predicate.last());
        match self.predicate.kind {
            Kind::Codes
            | Kind::Keys
            | Kind::KeysWithLows
            | Kind::Edges
            | Kind::Test
            | Kind::Formula
            | Kind::Outline
            | Kind::Element => first_and_last.0 == first_and_last.1,
            Kind::Outside | Kind::NotCodes | Kind::Mask | Kind::WideMask | Kind::Absent | Kind::Search => false,
        }
    }

    /// Returns whether the predicate allows a single code, or a list with few other codes between its ends.
    pub(crate) fn names_values(&self) -> bool {
        let is_narrow = |mask: u128| u128::BITS - mask.leading_zeros() - mask.trailing_zeros() <= 2 * mask.count_ones();
        self.is_equality()
            || matches!(self.predicate.kind, Kind::Mask | Kind::WideMask) && is_narrow(self.predicate.mask())
    }

    /// Returns the bucket range that contains the predicate, which is the whole slot if it wraps around.
    fn bucket_range(&self) -> BucketRange {
        let last = u16::from(self.first) + u16::from(self.span);
        if last > 255 { BucketRange::around(1, 255) } else { BucketRange::around(self.first, last as u8) }
    }

    /// Returns the key that this predicate offers, if any, and the probability that an event has that key.
    pub(crate) fn key(&self, histogram: &Histogram) -> Option<(Placement, f32)> {
        if self.is_absence() || self.predicate.kind == Kind::Search {
            return None;
        }
        if self.is_equality() {
            return Some((Placement::Equality(self.predicate.slot, self.predicate.first()), self.probability()));
        }
        let bucket_range = self.bucket_range();
        let (first, last) = bucket_range.buckets();
        Some((Placement::Range(self.view, bucket_range), self.present * histogram.probability(first, last)))
    }

    /// Returns the first bucket and the span. A range without an upper bound extends to 255, so that no value falls on
    /// its edge.
    pub(crate) fn buckets(&self) -> (u8, u8) {
        let [first, span] = self.positions;
        let is_open = self.is_range() && first + span == u16::MAX;
        (self.first, if is_open { u8::MAX - self.first } else { self.span })
    }

    /// Returns the predicate's *bucket word*: the view (16 bits), the first bucket and the span. If the view does not
    /// fit, the word always passes.
    pub(crate) fn word(&self) -> u32 {
        let (first, span) = self.buckets();
        if self.view < 1 << 16 { self.view << 16 | u32::from(first) << 8 | u32::from(span) } else { ALWAYS }
    }

    /// Returns whether every value strictly inside its buckets or positions satisfies the predicate.
    pub(crate) fn is_range(&self) -> bool {
        match self.predicate.kind {
            Kind::Codes | Kind::Keys | Kind::KeysWithLows | Kind::Edges => true,
            Kind::Outside
            | Kind::NotCodes
            | Kind::Mask
            | Kind::WideMask
            | Kind::Absent
            | Kind::Test
            | Kind::Formula
            | Kind::Outline
            | Kind::Search
            | Kind::Element => false,
        }
    }
}

/// Returns the first position and the wrapping span at which a predicate may hold, given the positions of its keys.
/// Events have even positions. An end is made odd if it is exact, so that an event next to it needs no recheck.
fn positions(predicate: &Predicate, aspect: Aspect, [from, to]: [u16; 2]) -> [u16; 2] {
    const BEFORE_ALL: u16 = 255;
    const AFTER_ALL: u16 = u16::MAX;
    let sharpen = |position: u16, sharp: u16| if is_sharp(position) { sharp } else { position };
    let (from, to) = match predicate.kind {
        Kind::Codes | Kind::Keys | Kind::KeysWithLows => {
            let (first, last) = predicate.keys();
            let (least, greatest) = aspect.ends();
            (
                if first <= least { BEFORE_ALL } else { sharpen(from, from - 1) },
                if last >= greatest { AFTER_ALL } else { sharpen(to, to + 1) },
            )
        }
        Kind::Edges | Kind::Test | Kind::Formula | Kind::Outline => (from, to),
        Kind::Outside => {
            let (below, above) = (from, to);
            match above > below {
                true => (sharpen(above, above - 1), sharpen(below, below + 1)),
                // The range covers everything, and only this position needs a recheck.
                false => (above, above - 1),
            }
        }
        Kind::NotCodes => (sharpen(from, from + 1), from - 1),
        Kind::Mask | Kind::WideMask | Kind::Element | Kind::Search => (BEFORE_ALL, AFTER_ALL),
        Kind::Absent => (AFTER_ALL, 1),
    };
    [from, to.wrapping_sub(from)]
}

/// A bucket word that every event passes, but never strictly: slot 0 always has bucket 1.
pub(crate) const ALWAYS: u32 = 1 << 8;

/// Returns whether an event passes a bucket word. `buckets` is indexed by view.
#[inline]
pub(crate) fn passes(word: u32, buckets: &[u8]) -> bool {
    buckets[(word >> 16) as usize].wrapping_sub((word >> 8) as u8) <= word as u8
}

/// A bucket word that every event is strictly inside.
pub(crate) const ALWAYS_INSIDE: u32 = 2;

/// Returns whether the event's bucket is strictly inside the range of a bucket word.
#[inline]
pub(crate) fn is_strictly_inside(word: u32, buckets: &[u8]) -> bool {
    let distance = buckets[(word >> 16) as usize].wrapping_sub((word >> 8) as u8);
    (distance > 0) & (distance < word as u8)
}

/// Where an entry is posted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    Unkeyed,
    /// In the dense bitmaps of this parity.
    Dense(u32),
    Equality(u32, u32),
    Range(u32, BucketRange),
    /// Under this key of a [`cell`] or a [`set`].
    Cells(u64),
    Search(u32),
}

impl Placement {
    pub(crate) fn key(self) -> u64 {
        match self {
            Placement::Unkeyed => UNKEYED,
            Placement::Dense(parity) => DENSE | u64::from(parity),
            Placement::Equality(slot, code) => equality(slot, code),
            Placement::Range(view, bucket_range) => bucket_range.key(view),
            Placement::Cells(key) => key,
            Placement::Search(number) => search(number),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_range_contains_its_range_and_is_looked_up() {
        for first in 1..=255_u8 {
            for last in first..=255 {
                let bucket_range = BucketRange::around(first, last);
                let (start, end) = bucket_range.buckets();
                assert!(start <= first && last <= end, "{first} {last} {bucket_range:?}");
                let width = u32::from(last - first) + 1;
                assert!(u32::from(end - start) < 8 * width, "{first} {last} {bucket_range:?}");
                let mut histogram = Histogram::default();
                bucket_range.post(&mut histogram);
                for bucket in [first, last] {
                    assert!(keys_of(&histogram, 6, bucket).any(|key| key == bucket_range.key(6)));
                }
            }
        }
    }
}
