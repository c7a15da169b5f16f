//! Loops that the compiler turns into vector code, once for each instruction set; the best one is chosen while the program runs.
//!
//! Most variants are one source. For AVX2 and AVX-512 three are written out; tests hold each variant against a plain one. This module is the only
//! place with `unsafe`: a function compiled for an instruction set may be called only where the processor has it, and each call
//! stands behind the question whether it does; inside of some, vectors are loaded from memory and stored there.

#![allow(unsafe_code, reason = "functions compiled for an instruction set, and their loads and stores")]

/// Whether the processor has some instructions. A program that is built with `--cfg enroute_small` has the plain variants alone.
#[cfg(target_arch = "x86_64")]
macro_rules! has {
    ($($instructions:tt),+) => {
        !cfg!(enroute_small) $(&& is_x86_feature_detected!($instructions))+
    };
}

/// Calls a function with some probes as an array. So it is compiled for each number of them, and keeps them in registers.
#[cfg(target_arch = "x86_64")]
macro_rules! with_array {
    ($function:path, $probes:expr, $($more:expr),+) => {
        match *$probes {
            [] => $function([], $($more),+),
            [a] => $function([a], $($more),+),
            [a, b] => $function([a, b], $($more),+),
            [a, b, c] => $function([a, b, c], $($more),+),
            [a, b, c, d] => $function([a, b, c, d], $($more),+),
            [a, b, c, d, e] => $function([a, b, c, d, e], $($more),+),
            [a, b, c, d, e, f] => $function([a, b, c, d, e, f], $($more),+),
            _ => unreachable!("no group has more predicates"),
        }
    };
}

#[cfg(target_arch = "x86_64")]
mod avx2;
#[cfg(target_arch = "x86_64")]
mod avx512;
#[cfg(test)]
mod tests;

use super::postings::keys::passes;
use crate::SubscriptionId;
use enroute_tables::prefetch;

/// Entries that are compared at once. Columns are padded to a multiple.
pub(super) const LANES: usize = 32;

/// What an event has for one column or two. All tests have one form, so that no loop asks which it makes: an entry's *distance* must not be
/// above its *bound*.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Probe {
    /// The (first) column.
    column: u16,
    /// The distance is this less the entry's word, cyclically, as far as it has the `bits`.
    base: u16,
    bits: u16,
    /// The bound, unless the next column has one for each entry. Then it is zero, and `spans` has all ones.
    bound: u16,
    spans: u16,
    /// Not zero if a distance of zero, or at the bound, leaves no doubt either.
    exact: u16,
}

impl Probe {
    /// This position is at least that in the column.
    #[inline(always)]
    pub(super) fn at_least(column: u16, position: u16) -> Probe {
        Probe { column, base: position, bits: u16::MAX, bound: position, spans: 0, exact: 0 }
    }

    /// This position is at most that in the column.
    #[inline(always)]
    pub(super) fn at_most(column: u16, position: u16) -> Probe {
        Probe { column, base: u16::MAX, bits: u16::MAX, bound: !position, spans: 0, exact: 0 }
    }

    /// This position lies in the range of first position and span, which stand in two columns.
    #[inline(always)]
    pub(super) fn range(column: u16, position: u16) -> Probe {
        Probe { column, base: position, bits: u16::MAX, bound: 0, spans: u16::MAX, exact: 0 }
    }

    /// This bit is in the mask that stands in the column.
    #[inline(always)]
    pub(super) fn mask(column: u16, bit: u16) -> Probe {
        Probe { column, base: u16::MAX, bits: bit, bound: 0, spans: 0, exact: 1 }
    }

    /// Its first and last column.
    #[inline(always)]
    fn columns(self) -> [usize; 2] {
        [self.column, self.column + (self.spans & 1)].map(usize::from)
    }
}

/// At most 32 times [`LANES`] entries, column by column.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entries<'a> {
    pub(super) count: usize,
    pub(super) words: &'a [[u16; LANES]],
    /// How many of the `words` a column takes.
    pub(super) stride: usize,
    /// A number for each entry, padded like a column.
    pub(super) numbers: &'a [[u32; LANES]],
}

impl<'a> Entries<'a> {
    /// The first and the last column of a probe, as long as the numbers.
    #[inline(always)]
    fn columns(self, probe: Probe) -> [&'a [[u16; LANES]]; 2] {
        let ([first, last], parts) = (probe.columns(), self.numbers.len());
        [&self.words[first * self.stride..][..parts], &self.words[last * self.stride..][..parts]]
    }

    /// Asks the processor for what selecting among them will need.
    #[inline(always)]
    pub(super) fn prefetch(self, probes: &[Probe]) {
        for probe in probes {
            let [first, last] = probe.columns();
            for lanes in &self.words[first * self.stride..last * self.stride + self.numbers.len()] {
                prefetch(lanes);
            }
        }
        self.numbers.as_flattened().iter().step_by(LINE).for_each(prefetch);
    }

    /// A bit for each lane of a part that has an entry.
    #[inline(always)]
    fn used(self, part: usize) -> u32 {
        u32::MAX >> ((part + 1) * LANES).saturating_sub(self.count)
    }
}

/// A bit for each entry.
pub(super) type RecheckMask = [u32; 32];

/// Does some work, compiled for the best instruction set as far as it is inlined.
#[inline]
pub(super) fn vectorised<T>(work: impl FnOnce() -> T) -> T {
    #[cfg(target_arch = "x86_64")]
    if has!("avx2", "bmi1", "bmi2", "popcnt") {
        // SAFETY: the processor has the instructions, as was just asked.
        return unsafe { with_avx2(work) };
    }
    work()
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2,bmi1,bmi2,popcnt")]
fn with_avx2<T>(work: impl FnOnce() -> T) -> T {
    work()
}

/// Appends the numbers of the entries that pass all probes without a doubt. Marks those that pass with one, and says whether there are any.
#[inline]
pub(super) fn select(probes: &[Probe], entries: Entries<'_>, into: &mut Vec<u32>, recheck: &mut RecheckMask) -> bool {
    #[cfg(target_arch = "x86_64")]
    if has!("avx512bw", "popcnt") {
        // SAFETY: the processor has the instructions, as was just asked.
        return unsafe { with_array!(avx512::select, probes, entries, into, recheck) };
    }
    select_without_avx512(probes, entries, into, recheck)
}

#[inline]
fn select_without_avx512(
    probes: &[Probe],
    entries: Entries<'_>,
    into: &mut Vec<u32>,
    recheck: &mut RecheckMask,
) -> bool {
    #[cfg(target_arch = "x86_64")]
    if has!("avx2", "popcnt") {
        // SAFETY: the processor has the instructions, as was just asked.
        return unsafe { with_array!(avx2::select, probes, entries, into, recheck) };
    }
    select_lanes(probes, entries, into, recheck)
}

fn select_lanes(probes: &[Probe], entries: Entries<'_>, into: &mut Vec<u32>, recheck: &mut RecheckMask) -> bool {
    for (part, numbers) in entries.numbers.iter().enumerate() {
        let (mut maybe, mut certain) = ([u16::MAX; LANES], [u16::MAX; LANES]);
        for &probe in probes {
            let [words, spans] = entries.columns(probe);
            let (words, spans) = (&words[part], &spans[part]);
            for lane in 0..LANES {
                let distance = probe.base.wrapping_sub(words[lane]) & probe.bits;
                let bound = spans[lane] & probe.spans | probe.bound;
                let margin = distance.min(bound.wrapping_sub(distance)) | probe.exact;
                maybe[lane] &= if distance <= bound { u16::MAX } else { 0 };
                certain[lane] &= if margin != 0 { u16::MAX } else { 0 };
            }
        }
        let (maybe, certain) = (bits(&maybe) & entries.used(part), bits(&certain));
        set_bits(maybe & certain).for_each(|lane| into.push(numbers[lane]));
        recheck[part] = maybe & !certain;
    }
    recheck[..entries.numbers.len()].iter().any(|&recheck| recheck != 0)
}

/// One bit of each lane, which is all ones or all zeros.
#[inline(always)]
fn bits(lanes: &[u16; LANES]) -> u32 {
    let bytes = lanes.map(|lane| lane as u8);
    let mut bits = 0;
    for (index, eight) in bytes.as_chunks::<8>().0.iter().enumerate() {
        // Multiplying moves bit 0 of byte k to bit 56 + k, with nothing carried in between.
        let eight = (u64::from_le_bytes(*eight) & 0x0101_0101_0101_0101).wrapping_mul(0x0102_0408_1020_4080) >> 56;
        bits |= (eight as u32) << (8 * index);
    }
    bits
}

/// Appends the numbers below a limit to some ids, and keeps the others.
#[inline]
pub(super) fn take_ids(numbers: &mut Vec<u32>, limit: u32, ids: &mut Vec<SubscriptionId>) {
    #[cfg(target_arch = "x86_64")]
    if has!("avx512f", "popcnt") {
        // SAFETY: the processor has the instructions, as was just asked.
        return unsafe { avx512::take_ids(numbers, limit, ids) };
    }
    take_ids_without_avx512(numbers, limit, ids);
}

#[inline]
fn take_ids_without_avx512(numbers: &mut Vec<u32>, limit: u32, ids: &mut Vec<SubscriptionId>) {
    #[cfg(target_arch = "x86_64")]
    if has!("avx2", "popcnt") {
        // SAFETY: the processor has the instructions, as was just asked.
        return unsafe { avx2::take_ids(numbers, limit, ids) };
    }
    take_each_id(numbers, limit, ids);
}

fn take_each_id(numbers: &mut Vec<u32>, limit: u32, ids: &mut Vec<SubscriptionId>) {
    ids.extend(numbers.iter().filter(|&&number| number < limit).map(|&id| SubscriptionId(id.into())));
    numbers.retain(|&number| number >= limit);
}

/// Appends the places of those words that are true of an event with these cells: see [`passes`].
///
/// # Panics
/// A word is about a view that has no cell, or, as cells are followed by three more, perhaps about one of those.
#[inline]
pub(super) fn find_passing(words: &[u32], buckets: &[u8], into: &mut Vec<u32>) {
    #[cfg(target_arch = "x86_64")]
    if has!("avx512f", "popcnt") {
        // SAFETY: the processor has the instructions, as was just asked.
        return unsafe { avx512::find_passing(words, buckets, into) };
    }
    find_passing_without_avx512(words, buckets, into);
}

#[inline]
fn find_passing_without_avx512(words: &[u32], buckets: &[u8], into: &mut Vec<u32>) {
    #[cfg(target_arch = "x86_64")]
    if has!("avx2", "popcnt") {
        // SAFETY: the processor has the instructions, as was just asked.
        return unsafe { avx2::find_passing(words, buckets, into) };
    }
    find_passing_each(words, buckets, into);
}

fn find_passing_each(words: &[u32], buckets: &[u8], into: &mut Vec<u32>) {
    let (start, mut count) = (into.len(), 0);
    into.resize(start + words.len(), 0);
    for (index, &word) in words.iter().enumerate() {
        // Without a branch, as nobody could predict it.
        into[start + count] = index as u32;
        count += usize::from(passes(word, buckets));
    }
    into.truncate(start + count);
}

/// Numbers that are compared at once with one.
pub(super) const LINE: usize = 16;

/// How many numbers of a line are at most this one.
#[inline(always)]
pub(super) fn count_up_to(line: &[u32; LINE], number: u32) -> usize {
    // Counted in 32 bits, so that the compiler makes vector code of it.
    line.iter().map(|&other| u32::from(other <= number)).sum::<u32>() as usize
}

/// The places of the ones.
#[inline]
pub(super) fn set_bits(bits: impl Into<u64>) -> impl Iterator<Item = usize> {
    let mut bits = bits.into();
    std::iter::from_fn(move || {
        if bits == 0 {
            return None;
        }
        let index = bits.trailing_zeros() as usize;
        bits &= bits - 1;
        Some(index)
    })
}

/// Bitmaps are padded to a multiple of so many words, a cache line.
pub(super) const STRIP: usize = 8;
/// Words that are united at once where there are so many.
const WIDE_STRIP: usize = 32;

/// The union of some bitmaps, as far as `into` goes.
#[inline]
pub(super) fn union_into(into: &mut [u64], bitmaps: &[&[u64]]) {
    #[cfg(target_arch = "x86_64")]
    {
        if has!("avx512f") {
            // SAFETY: the processor has the instructions, as was just asked.
            return unsafe { union_avx512(into, bitmaps) };
        }
        if has!("avx2") {
            // SAFETY: as above.
            return unsafe { union_avx2(into, bitmaps) };
        }
    }
    union_strips(into, bitmaps);
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f")]
fn union_avx512(into: &mut [u64], bitmaps: &[&[u64]]) {
    union_strips(into, bitmaps);
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn union_avx2(into: &mut [u64], bitmaps: &[&[u64]]) {
    union_strips(into, bitmaps);
}

#[inline(always)]
fn union_strips(into: &mut [u64], bitmaps: &[&[u64]]) {
    let (wide, rest) = into.as_chunks_mut::<WIDE_STRIP>();
    let start = wide.len() * WIDE_STRIP;
    for (number, strip) in wide.iter_mut().enumerate() {
        union_strip(strip, bitmaps, number * WIDE_STRIP);
    }
    for (number, strip) in rest.as_chunks_mut::<STRIP>().0.iter_mut().enumerate() {
        union_strip(strip, bitmaps, start + number * STRIP);
    }
}

#[inline(always)]
fn union_strip<const WORDS: usize>(into: &mut [u64; WORDS], bitmaps: &[&[u64]], start: usize) {
    let mut union = [0; WORDS];
    for bitmap in bitmaps {
        let strip: &[u64; WORDS] = bitmap[start..].first_chunk().expect("bitmaps are padded");
        for (word, from) in union.iter_mut().zip(strip) {
            *word |= from;
        }
    }
    *into = union;
}
