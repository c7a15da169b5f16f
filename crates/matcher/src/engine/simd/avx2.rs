//! The loops for processors with AVX2.

use super::{Entries, LANES, Probe, RecheckMask, passes};
use crate::SubscriptionId;
use std::arch::x86_64::*;

/// Words of 32 bits in a vector.
const EIGHT: usize = 8;

/// By a byte: the places of its ones, a byte each, the lowest first.
static ONES: [u64; 256] = {
    let (mut ones, mut byte) = ([0; 256], 1_usize);
    while byte < 256 {
        ones[byte] = ones[byte & (byte - 1)] << 8 | byte.trailing_zeros() as u64;
        byte += 1;
    }
    ones
};

/// The places of the ones of a byte, a word each.
#[inline]
#[target_feature(enable = "avx2")]
fn set_bit_indexes(bits: u8) -> __m256i {
    _mm256_cvtepu8_epi32(_mm_cvtsi64_si128(ONES[usize::from(bits)] as i64))
}

/// As [`super::select_lanes`]. AVX2 compares no unsigned numbers, so this subtracts them, down to zero at most.
#[target_feature(enable = "avx2,popcnt")]
pub(super) fn select<const N: usize>(
    probes: [Probe; N],
    entries: Entries<'_>,
    into: &mut Vec<u32>,
    recheck: &mut RecheckMask,
) -> bool {
    let (zero, all) = (_mm256_setzero_si256(), |word: u16| _mm256_set1_epi16(word as i16));
    // SAFETY: each half of the lanes is as many bytes as are loaded, wherever it lies.
    let load =
        |lanes: &[u16; LANES], half: usize| unsafe { _mm256_loadu_si256(lanes[half * LANES / 2..].as_ptr().cast()) };
    let zeros = |[low, high]: [__m256i; 2]| {
        let bytes = _mm256_packs_epi16(_mm256_cmpeq_epi16(low, zero), _mm256_cmpeq_epi16(high, zero));
        _mm256_movemask_epi8(_mm256_permute4x64_epi64::<0b11_01_10_00>(bytes)) as u32
    };
    let columns = probes.map(|probe| entries.columns(probe));
    into.reserve(entries.numbers.len() * LANES);
    let (room, mut count, mut any) = (into.spare_capacity_mut().as_mut_ptr(), 0, 0);
    for (part, (numbers, recheck)) in entries.numbers.iter().zip(recheck).enumerate() {
        // Not zero where the event is outside of a range; and how far it is inside of all.
        let (mut outside, mut inside) = ([zero; 2], [all(u16::MAX); 2]);
        for (probe, [words, spans]) in probes.iter().zip(&columns) {
            for half in 0..2 {
                let distance = _mm256_sub_epi16(all(probe.base), load(&words[part], half));
                let distance = _mm256_and_si256(distance, all(probe.bits));
                let bound = _mm256_and_si256(load(&spans[part], half), all(probe.spans));
                let bound = _mm256_or_si256(bound, all(probe.bound));
                let margin = _mm256_min_epu16(distance, _mm256_sub_epi16(bound, distance));
                outside[half] = _mm256_or_si256(outside[half], _mm256_subs_epu16(distance, bound));
                inside[half] = _mm256_min_epu16(inside[half], _mm256_or_si256(margin, all(probe.exact)));
            }
        }
        let maybe = zeros(outside) & entries.used(part);
        *recheck = maybe & zeros(inside);
        any |= *recheck;
        let certain = maybe ^ *recheck;
        if certain == 0 {
            continue;
        }
        for (eight, bits) in numbers.as_chunks::<EIGHT>().0.iter().zip(certain.to_le_bytes()) {
            // SAFETY: eight numbers are read. Eight are written behind at most as many as stand before these: there is room for all.
            unsafe {
                let chosen =
                    _mm256_permutevar8x32_epi32(_mm256_loadu_si256(eight.as_ptr().cast()), set_bit_indexes(bits));
                _mm256_storeu_si256(room.add(count).cast(), chosen);
            }
            count += bits.count_ones() as usize;
        }
    }
    // SAFETY: so many of the room were written.
    unsafe { into.set_len(into.len() + count) };
    any != 0
}

/// As [`super::take_each_id`], eight at a time without a branch.
#[target_feature(enable = "avx2,popcnt")]
pub(super) fn take_ids(numbers: &mut Vec<u32>, limit: u32, ids: &mut Vec<SubscriptionId>) {
    // The padding is kept, as it is not below the limit, and then cut off.
    let parts = numbers.len().div_ceil(EIGHT);
    let padding = parts * EIGHT - numbers.len();
    numbers.extend_from_slice(&[u32::MAX; EIGHT]);
    ids.reserve(parts * EIGHT);
    let (start, room, mut taken, mut kept) = (numbers.as_mut_ptr(), ids.spare_capacity_mut().as_mut_ptr(), 0, 0);
    for part in 0..parts {
        // SAFETY: the eight numbers of a part are read. Eight ids, which are u64, and eight numbers are written, each behind at most as
        // many as stand before the part. So there is room for the ids, and later parts stay as they are.
        unsafe {
            let eight = _mm256_loadu_si256(start.add(part * EIGHT).cast());
            let others = _mm256_cmpeq_epi32(_mm256_max_epu32(eight, _mm256_set1_epi32(limit as i32)), eight);
            let others = _mm256_movemask_ps(_mm256_castsi256_ps(others)) as u8;
            let short = _mm256_permutevar8x32_epi32(eight, set_bit_indexes(!others));
            let (low, high) = (_mm256_castsi256_si128(short), _mm256_extracti128_si256::<1>(short));
            _mm256_storeu_si256(room.add(taken).cast(), _mm256_cvtepu32_epi64(low));
            _mm256_storeu_si256(room.add(taken + EIGHT / 2).cast(), _mm256_cvtepu32_epi64(high));
            _mm256_storeu_si256(start.add(kept).cast(), _mm256_permutevar8x32_epi32(eight, set_bit_indexes(others)));
            taken += others.count_zeros() as usize;
            kept += others.count_ones() as usize;
        }
    }
    numbers.truncate(kept - padding);
    // SAFETY: so many of the room were written.
    unsafe { ids.set_len(ids.len() + taken) };
}

/// As [`super::find_passing_each`], eight at a time without a branch.
#[target_feature(enable = "avx2,popcnt")]
pub(super) fn find_passing(words: &[u32], buckets: &[u8], into: &mut Vec<u32>) {
    // What is gathered are four bytes from a cell on, of which the first is meant.
    let bound = _mm256_set1_epi32(buckets.len().saturating_sub(3).min(1 << 16) as i32);
    let low_byte = _mm256_set1_epi32(0xFF);
    into.reserve(words.len());
    let (room, mut count) = (into.spare_capacity_mut(), 0);
    let (parts, rest) = words.as_chunks::<EIGHT>();
    for (number, part) in parts.iter().enumerate() {
        // SAFETY: the eight words of the part are read. All views are less than `bound`, from where on the cells have four bytes.
        // Eight places are written to as many of the room.
        unsafe {
            let words = _mm256_loadu_si256(part.as_ptr().cast());
            let views = _mm256_srli_epi32::<16>(words);
            let known = _mm256_movemask_epi8(_mm256_cmpgt_epi32(bound, views));
            assert!(known == -1, "every word is about a view that has a cell");
            let buckets = _mm256_i32gather_epi32::<1>(buckets.as_ptr().cast(), views);
            let distance = _mm256_and_si256(_mm256_sub_epi32(buckets, _mm256_srli_epi32::<8>(words)), low_byte);
            let failing = _mm256_cmpgt_epi32(distance, _mm256_and_si256(words, low_byte));
            let passing = !_mm256_movemask_ps(_mm256_castsi256_ps(failing)) as u8;
            let indexes = _mm256_add_epi32(set_bit_indexes(passing), _mm256_set1_epi32((number * EIGHT) as i32));
            _mm256_storeu_si256(room[count..count + EIGHT].as_mut_ptr().cast(), indexes);
            count += passing.count_ones() as usize;
        }
    }
    for (index, &word) in (parts.len() * EIGHT..).zip(rest) {
        room[count].write(index as u32);
        count += usize::from(passes(word, buckets));
    }
    // SAFETY: so many of the room were written.
    unsafe { into.set_len(into.len() + count) };
}
