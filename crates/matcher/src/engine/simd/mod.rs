//! Vectorised loops, compiled once per instruction set and selected at run time.
//!
//! [`take_ids`] and [`find_passing`] have no AVX-512 variant, because it gained under 2 % over AVX2 with a million
//! subscriptions.
//!
//! Most variants come from the same source. Some loops are hand-written for AVX2 and AVX-512, and tests compare each
//! variant with a scalar one. This is the crate's only `unsafe` code. A function compiled for an instruction set may
//! run only on a CPU that has it, so each call follows a feature check. Some of those functions also load and store
//! vectors through pointers.

#![allow(unsafe_code, reason = "functions compiled for an instruction set, and their loads and stores")]

/// Checks for CPU features. A build with `--cfg enroute_small` has only the portable variants.
#[cfg(target_arch = "x86_64")]
macro_rules! has {
    ($($instructions:tt),+) => {
        !cfg!(enroute_small) $(&& is_x86_feature_detected!($instructions))+
    };
}

pub(super) mod grams;

/// Passes the probes as an array, so that the function is compiled for each count and keeps them in registers.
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
use enroute_collections::prefetch;

/// The number of entries that are compared together. Columns are padded to a multiple of it.
pub(super) const LANES: usize = 32;

/// The event's side of a test on one or two columns. All tests have the same form, so that the loops need no branch: an
/// entry's *distance* must not exceed its *bound*.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Probe {
    /// The first column.
    column: u16,
    /// The distance is `base` minus the entry's word, wrapping, and masked with `bits`.
    base: u16,
    bits: u16,
    /// The bound. If the next column has a bound for each entry, this is zero and `spans` is all ones.
    bound: u16,
    spans: u16,
    /// Non-zero if a distance of zero or at the bound also needs no recheck.
    exact: u16,
}

impl Probe {
    /// Tests that `position` is at least the column's value.
    #[inline(always)]
    pub(super) fn at_least(column: u16, position: u16) -> Probe {
        Probe { column, base: position, bits: u16::MAX, bound: position, spans: 0, exact: 0 }
    }

    /// Tests that `position` is at most the column's value.
    #[inline(always)]
    pub(super) fn at_most(column: u16, position: u16) -> Probe {
        Probe { column, base: u16::MAX, bits: u16::MAX, bound: !position, spans: 0, exact: 0 }
    }

    /// Tests that `position` is in the range whose start and span are in two columns.
    #[inline(always)]
    pub(super) fn range(column: u16, position: u16) -> Probe {
        Probe { column, base: position, bits: u16::MAX, bound: 0, spans: u16::MAX, exact: 0 }
    }

    /// Tests that `bit` is set in the column's mask.
    #[inline(always)]
    pub(super) fn mask(column: u16, bit: u16) -> Probe {
        Probe { column, base: u16::MAX, bits: bit, bound: 0, spans: 0, exact: 1 }
    }

    /// Returns the first and the last column.
    #[inline(always)]
    fn columns(self) -> [usize; 2] {
        [self.column, self.column + (self.spans & 1)].map(usize::from)
    }
}

/// At most 32 times [`LANES`] entries, stored in columns.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entries<'a> {
    pub(super) count: usize,
    pub(super) words: &'a [[u16; LANES]],
    /// The number of elements of `words` per column.
    pub(super) stride: usize,
    /// One number per entry, padded like a column.
    pub(super) numbers: &'a [[u32; LANES]],
}

impl<'a> Entries<'a> {
    /// Returns the first and the last column of a probe, cut to the length of `numbers`.
    #[inline(always)]
    fn columns(self, probe: Probe) -> [&'a [[u16; LANES]]; 2] {
        let [first, last] = probe.columns();
        let parts = self.numbers.len();
        [&self.words[first * self.stride..][..parts], &self.words[last * self.stride..][..parts]]
    }

    /// Prefetches the memory that [`select`] will read.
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

    /// Returns one bit for each occupied lane of a part.
    #[inline(always)]
    fn used(self, part: usize) -> u32 {
        u32::MAX >> ((part + 1) * LANES).saturating_sub(self.count)
    }
}

/// One bit for each entry that must be rechecked against its row.
pub(super) type RecheckMask = [u32; 32];

/// Runs `work`. As far as it is inlined, it is compiled for AVX2 if the CPU has that.
#[inline]
pub(super) fn vectorised<T>(work: impl FnOnce() -> T) -> T {
    #[cfg(target_arch = "x86_64")]
    if has!("avx2", "bmi1", "bmi2", "popcnt") {
        // SAFETY: the CPU features were just checked.
        return unsafe { with_avx2(work) };
    }
    work()
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2,bmi1,bmi2,popcnt")]
fn with_avx2<T>(work: impl FnOnce() -> T) -> T {
    work()
}

/// Appends the numbers of the entries that certainly pass all probes. Marks those that need a recheck, and returns
/// whether there are any.
#[inline]
pub(super) fn select(probes: &[Probe], entries: Entries<'_>, into: &mut Vec<u32>, recheck: &mut RecheckMask) -> bool {
    #[cfg(target_arch = "x86_64")]
    if has!("avx512bw", "popcnt") {
        // SAFETY: the CPU features were just checked.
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
        // SAFETY: the CPU features were just checked.
        return unsafe { with_array!(avx2::select, probes, entries, into, recheck) };
    }
    select_lanes(probes, entries, into, recheck)
}

fn select_lanes(probes: &[Probe], entries: Entries<'_>, into: &mut Vec<u32>, recheck: &mut RecheckMask) -> bool {
    for (part, numbers) in entries.numbers.iter().enumerate() {
        let mut maybe = [u16::MAX; LANES];
        let mut certain = [u16::MAX; LANES];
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
        let maybe = bits(&maybe) & entries.used(part);
        let certain = bits(&certain);
        set_bits(maybe & certain).for_each(|lane| into.push(numbers[lane]));
        recheck[part] = maybe & !certain;
    }
    recheck[..entries.numbers.len()].iter().any(|&recheck| recheck != 0)
}

/// Packs lanes that are all ones or all zeros into one bit each.
#[inline(always)]
fn bits(lanes: &[u16; LANES]) -> u32 {
    let bytes = lanes.map(|lane| lane as u8);
    let mut bits = 0;
    for (index, eight) in bytes.as_chunks::<8>().0.iter().enumerate() {
        // The multiplication moves bit 0 of byte k to bit 56 + k, without carries.
        let eight = (u64::from_le_bytes(*eight) & 0x0101_0101_0101_0101).wrapping_mul(0x0102_0408_1020_4080) >> 56;
        bits |= (eight as u32) << (8 * index);
    }
    bits
}

/// Moves the numbers below `limit` to `ids`, and keeps the others.
#[inline]
pub(super) fn take_ids(numbers: &mut Vec<u32>, limit: u32, ids: &mut Vec<SubscriptionId>) {
    #[cfg(target_arch = "x86_64")]
    if has!("avx2", "popcnt") {
        // SAFETY: the CPU features were just checked.
        return unsafe { avx2::take_ids(numbers, limit, ids) };
    }
    take_each_id(numbers, limit, ids);
}

fn take_each_id(numbers: &mut Vec<u32>, limit: u32, ids: &mut Vec<SubscriptionId>) {
    ids.extend(numbers.iter().filter(|&&number| number < limit).map(|&id| SubscriptionId(id.into())));
    numbers.retain(|&number| number >= limit);
}

/// Appends the indexes of the bucket words that an event with these buckets [`passes`].
///
/// # Panics
///
/// If a word's view is out of bounds. It may also panic if the view is in the last three bytes, which are padding.
#[inline]
pub(super) fn find_passing(words: &[u32], buckets: &[u8], into: &mut Vec<u32>) {
    #[cfg(target_arch = "x86_64")]
    if has!("avx2", "popcnt") {
        // SAFETY: the CPU features were just checked.
        return unsafe { avx2::find_passing(words, buckets, into) };
    }
    find_passing_each(words, buckets, into);
}

fn find_passing_each(words: &[u32], buckets: &[u8], into: &mut Vec<u32>) {
    let start = into.len();
    let mut count = 0;
    into.resize(start + words.len(), 0);
    for (index, &word) in words.iter().enumerate() {
        // This avoids a branch, which would be unpredictable.
        into[start + count] = index as u32;
        count += usize::from(passes(word, buckets));
    }
    into.truncate(start + count);
}

/// The number of 32-bit words in a cache line.
pub(super) const LINE: usize = 16;

/// Counts the numbers in a line that are at most `number`.
#[inline(always)]
pub(super) fn count_up_to(line: &[u32; LINE], number: u32) -> usize {
    // Counting in 32 bits lets the compiler vectorise this.
    line.iter().map(|&other| u32::from(other <= number)).sum::<u32>() as usize
}

/// Returns the indexes of the set bits, lowest first.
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

/// Bitmaps are padded to a multiple of this many words, which is one cache line.
pub(super) const STRIP: usize = 8;
/// The number of words that are combined together in long bitmaps.
const WIDE_STRIP: usize = 32;

/// Fills `into` with the union of the bitmaps.
#[inline]
pub(super) fn union_into(into: &mut [u64], bitmaps: &[&[u64]]) {
    #[cfg(target_arch = "x86_64")]
    {
        if has!("avx512f") {
            // SAFETY: the CPU features were just checked.
            return unsafe { union_avx512(into, bitmaps) };
        }
        if has!("avx2") {
            // SAFETY: the CPU features were just checked.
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
