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

#[cfg(target_arch = "x86_64")]
mod avx2;
#[cfg(target_arch = "x86_64")]
mod avx512;
#[cfg(test)]
mod tests;

use super::keys::passes;

/// Entries that are compared at once. Columns are padded to a multiple.
pub(super) const LANES: usize = 32;

/// What an event has for one column or two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Probe {
    /// The (first) column.
    pub(super) column: u16,
    pub(super) test: Test,
}

/// How the entries of a column are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Test {
    /// This position is at least that in the column.
    AtLeast(u16),
    /// This position is at most that in the column.
    AtMost(u16),
    /// This position lies in the range of first position and span, which stand in two columns.
    Range(u16),
    /// One of these bits is in the mask that stands in one column.
    Mask(u16),
}

/// For each of some entries two bits: whether it may match, and whether its ranges leave no doubt that it does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) maybe: u32,
    pub(super) surely: u32,
}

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

/// Judges entries, [`LANES`] for each verdict, by columns of `stride` words.
#[inline]
pub(super) fn judge(probes: &[Probe], columns: &[u16], stride: usize, verdicts: &mut [Verdict]) {
    #[cfg(target_arch = "x86_64")]
    {
        if has!("avx512bw") {
            // SAFETY: the processor has the instructions, as was just asked.
            return unsafe { avx512::judge(probes, columns, stride, verdicts) };
        }
        if has!("avx2") {
            // SAFETY: as above.
            return unsafe { avx2::judge(probes, columns, stride, verdicts) };
        }
    }
    judge_lanes(probes, columns, stride, verdicts);
}

/// The lanes of one column in one block of them.
#[inline(always)]
fn lanes(columns: &[u16], column: u16, stride: usize, block: usize) -> &[u16; LANES] {
    columns[usize::from(column) * stride + block * LANES..].first_chunk().expect("columns are padded")
}

#[inline(always)]
fn judge_lanes(probes: &[Probe], columns: &[u16], stride: usize, verdicts: &mut [Verdict]) {
    for (block, verdict) in verdicts.iter_mut().enumerate() {
        let mut maybe = [u16::MAX; LANES];
        let mut surely = [u16::MAX; LANES];
        for probe in probes {
            let firsts = lanes(columns, probe.column, stride, block);
            match probe.test {
                Test::AtLeast(position) => {
                    for lane in 0..LANES {
                        maybe[lane] &= if position >= firsts[lane] { u16::MAX } else { 0 };
                        surely[lane] &= if position > firsts[lane] { u16::MAX } else { 0 };
                    }
                }
                Test::AtMost(position) => {
                    for lane in 0..LANES {
                        maybe[lane] &= if position <= firsts[lane] { u16::MAX } else { 0 };
                        surely[lane] &= if position < firsts[lane] { u16::MAX } else { 0 };
                    }
                }
                Test::Range(position) => {
                    let spans = lanes(columns, probe.column + 1, stride, block);
                    for lane in 0..LANES {
                        let distance = position.wrapping_sub(firsts[lane]);
                        maybe[lane] &= if distance <= spans[lane] { u16::MAX } else { 0 };
                        surely[lane] &= if distance < spans[lane] { u16::MAX } else { 0 };
                        surely[lane] &= if distance > 0 { u16::MAX } else { 0 };
                    }
                }
                Test::Mask(bits) => {
                    for lane in 0..LANES {
                        maybe[lane] &= if firsts[lane] & bits != 0 { u16::MAX } else { 0 };
                    }
                }
            }
        }
        let maybe = bits(&maybe);
        *verdict = Verdict { maybe, surely: maybe & bits(&surely) };
    }
}

/// One bit of each lane, which is all ones or all zeros.
#[inline(always)]
fn bits(lanes: &[u16; LANES]) -> u32 {
    let bytes = lanes.map(|lane| lane as u8);
    let mut bits = 0;
    for (place, eight) in bytes.as_chunks::<8>().0.iter().enumerate() {
        // Multiplying moves bit 0 of byte k to bit 56 + k, with nothing carried in between.
        let eight = (u64::from_le_bytes(*eight) & 0x0101_0101_0101_0101).wrapping_mul(0x0102_0408_1020_4080) >> 56;
        bits |= (eight as u32) << (8 * place);
    }
    bits
}

/// Some numbers, and a bit for each that is chosen.
pub(super) type Choice<'a> = (&'a [u32; LANES], u32);

/// Appends the chosen numbers below a limit to the first list, and the other chosen ones to the second.
#[inline]
pub(super) fn choose(choices: &[Choice<'_>], limit: u32, into: [&mut Vec<u32>; 2]) {
    #[cfg(target_arch = "x86_64")]
    if has!("avx512f", "popcnt") {
        // SAFETY: the processor has the instructions, as was just asked.
        return unsafe { avx512::choose(choices, limit, into) };
    }
    choose_without_avx512(choices, limit, into);
}

#[inline]
fn choose_without_avx512(choices: &[Choice<'_>], limit: u32, into: [&mut Vec<u32>; 2]) {
    #[cfg(target_arch = "x86_64")]
    if has!("avx2", "popcnt") {
        // SAFETY: the processor has the instructions, as was just asked.
        return unsafe { avx2::choose(choices, limit, into) };
    }
    choose_each(choices, limit, into);
}

fn choose_each(choices: &[Choice<'_>], limit: u32, into: [&mut Vec<u32>; 2]) {
    for (numbers, bits) in choices {
        ones(*bits).for_each(|lane| into[usize::from(numbers[lane] >= limit)].push(numbers[lane]));
    }
}

/// Appends the places of those words that are true of an event with these cells: see [`passes`].
///
/// # Panics
/// A word is about a view that has no cell, or, as cells are followed by three more, perhaps about one of those.
#[inline]
pub(super) fn find_passing(words: &[u32], cells: &[u8], into: &mut Vec<u32>) {
    #[cfg(target_arch = "x86_64")]
    if has!("avx512f", "popcnt") {
        // SAFETY: the processor has the instructions, as was just asked.
        return unsafe { avx512::find_passing(words, cells, into) };
    }
    find_passing_without_avx512(words, cells, into);
}

#[inline]
fn find_passing_without_avx512(words: &[u32], cells: &[u8], into: &mut Vec<u32>) {
    #[cfg(target_arch = "x86_64")]
    if has!("avx2", "popcnt") {
        // SAFETY: the processor has the instructions, as was just asked.
        return unsafe { avx2::find_passing(words, cells, into) };
    }
    find_passing_each(words, cells, into);
}

fn find_passing_each(words: &[u32], cells: &[u8], into: &mut Vec<u32>) {
    let (start, mut count) = (into.len(), 0);
    into.resize(start + words.len(), 0);
    for (place, &word) in words.iter().enumerate() {
        // Without a branch, as nobody could predict it.
        into[start + count] = place as u32;
        count += usize::from(passes(word, cells));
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
pub(super) fn ones(bits: impl Into<u64>) -> impl Iterator<Item = usize> {
    let mut bits = bits.into();
    std::iter::from_fn(move || {
        if bits == 0 {
            return None;
        }
        let place = bits.trailing_zeros() as usize;
        bits &= bits - 1;
        Some(place)
    })
}

/// Bitmaps are padded to a multiple of so many words, a cache line.
pub(super) const STRIP: usize = 8;
/// Words that are united at once where there are so many.
const WIDE_STRIP: usize = 32;

/// The union of some bitmaps, as far as `into` goes.
#[inline]
pub(super) fn unite(into: &mut [u64], bitmaps: &[&[u64]]) {
    #[cfg(target_arch = "x86_64")]
    {
        if has!("avx512f") {
            // SAFETY: the processor has the instructions, as was just asked.
            return unsafe { unite_avx512(into, bitmaps) };
        }
        if has!("avx2") {
            // SAFETY: as above.
            return unsafe { unite_avx2(into, bitmaps) };
        }
    }
    unite_strips(into, bitmaps);
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f")]
fn unite_avx512(into: &mut [u64], bitmaps: &[&[u64]]) {
    unite_strips(into, bitmaps);
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn unite_avx2(into: &mut [u64], bitmaps: &[&[u64]]) {
    unite_strips(into, bitmaps);
}

#[inline(always)]
fn unite_strips(into: &mut [u64], bitmaps: &[&[u64]]) {
    let (wide, rest) = into.as_chunks_mut::<WIDE_STRIP>();
    let start = wide.len() * WIDE_STRIP;
    for (number, strip) in wide.iter_mut().enumerate() {
        unite_strip(strip, bitmaps, number * WIDE_STRIP);
    }
    for (number, strip) in rest.as_chunks_mut::<STRIP>().0.iter_mut().enumerate() {
        unite_strip(strip, bitmaps, start + number * STRIP);
    }
}

#[inline(always)]
fn unite_strip<const WORDS: usize>(into: &mut [u64; WORDS], bitmaps: &[&[u64]], start: usize) {
    let mut union = [0; WORDS];
    for bitmap in bitmaps {
        let strip: &[u64; WORDS] = bitmap[start..].first_chunk().expect("bitmaps are padded");
        for (word, from) in union.iter_mut().zip(strip) {
            *word |= from;
        }
    }
    *into = union;
}
