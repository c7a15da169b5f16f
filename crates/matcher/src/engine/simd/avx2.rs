//! Hand-written loops for AVX2.

use super::grams::{self, BIT_SELECTORS, GramHasher};
use super::{Entries, LANES, Probe, RecheckMask, passes};
use crate::SubscriptionId;
use std::arch::x86_64::*;

/// The number of 32-bit words in a vector.
const EIGHT: usize = 8;

/// For each byte value, the indexes of its set bits, one per byte and lowest first.
static ONES: [u64; 256] = {
    let mut ones = [0; 256];
    let mut byte = 1_usize;
    while byte < 256 {
        ones[byte] = ones[byte & (byte - 1)] << 8 | byte.trailing_zeros() as u64;
        byte += 1;
    }
    ones
};

/// Returns the indexes of a byte's set bits, one per word.
#[inline]
#[target_feature(enable = "avx2")]
fn set_bit_indexes(bits: u8) -> __m256i {
    _mm256_cvtepu8_epi32(_mm_cvtsi64_si128(ONES[usize::from(bits)] as i64))
}

/// Like [`super::select_lanes`]. AVX2 has no unsigned comparison, so this uses saturating subtraction.
#[target_feature(enable = "avx2,popcnt")]
pub(super) fn select<const N: usize>(
    probes: [Probe; N],
    entries: Entries<'_>,
    into: &mut Vec<u32>,
    recheck: &mut RecheckMask,
) -> bool {
    let zero = _mm256_setzero_si256();
    let all = |word: u16| _mm256_set1_epi16(word as i16);
    // SAFETY: each half of the lanes has exactly the 32 bytes that are loaded, and the load needs no alignment.
    let load =
        |lanes: &[u16; LANES], half: usize| unsafe { _mm256_loadu_si256(lanes[half * LANES / 2..].as_ptr().cast()) };
    let zeros = |[low, high]: [__m256i; 2]| {
        let bytes = _mm256_packs_epi16(_mm256_cmpeq_epi16(low, zero), _mm256_cmpeq_epi16(high, zero));
        _mm256_movemask_epi8(_mm256_permute4x64_epi64::<0b11_01_10_00>(bytes)) as u32
    };
    let columns = probes.map(|probe| entries.columns(probe));
    into.reserve(entries.numbers.len() * LANES);
    let room = into.spare_capacity_mut().as_mut_ptr();
    let mut count = 0;
    let mut any = 0;
    for (part, (numbers, recheck)) in entries.numbers.iter().zip(recheck).enumerate() {
        // `outside` is non-zero where the event fails a range. `inside` is its least margin within all ranges.
        let mut outside = [zero; 2];
        let mut inside = [all(u16::MAX); 2];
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
            // SAFETY: eight numbers are read. Eight are written at `count`, which is at most the number of lanes before
            // these, so they fit in the reserved capacity.
            unsafe {
                let chosen =
                    _mm256_permutevar8x32_epi32(_mm256_loadu_si256(eight.as_ptr().cast()), set_bit_indexes(bits));
                _mm256_storeu_si256(room.add(count).cast(), chosen);
            }
            count += bits.count_ones() as usize;
        }
    }
    // SAFETY: the first `count` elements of the spare capacity were written.
    unsafe { into.set_len(into.len() + count) };
    any != 0
}

/// Like [`super::take_each_id`], but eight at a time and without branches.
#[target_feature(enable = "avx2,popcnt")]
pub(super) fn take_ids(numbers: &mut Vec<u32>, limit: u32, ids: &mut Vec<SubscriptionId>) {
    // The padding is not below the limit, so it is kept and then truncated.
    let parts = numbers.len().div_ceil(EIGHT);
    let padding = parts * EIGHT - numbers.len();
    numbers.extend_from_slice(&[u32::MAX; EIGHT]);
    ids.reserve(parts * EIGHT);
    let start = numbers.as_mut_ptr();
    let room = ids.spare_capacity_mut().as_mut_ptr();
    let mut taken = 0;
    let mut kept = 0;
    for part in 0..parts {
        // SAFETY: the eight numbers of a part are read. Eight ids, which are `u64`, and eight numbers are written, at
        // offsets no greater than the part's own. So the ids fit in the reserved capacity, and later parts are not
        // overwritten.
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
    // SAFETY: the first `taken` elements of the spare capacity were written.
    unsafe { ids.set_len(ids.len() + taken) };
}

/// Like [`super::find_passing_each`], but eight at a time and without branches.
#[target_feature(enable = "avx2,popcnt")]
pub(super) fn find_passing(words: &[u32], buckets: &[u8], into: &mut Vec<u32>) {
    // The gather reads four bytes at each bucket, of which only the first is used.
    let bound = _mm256_set1_epi32(buckets.len().saturating_sub(3).min(1 << 16) as i32);
    let low_byte = _mm256_set1_epi32(0xFF);
    into.reserve(words.len());
    let room = into.spare_capacity_mut();
    let mut count = 0;
    let (parts, rest) = words.as_chunks::<EIGHT>();
    for (number, part) in parts.iter().enumerate() {
        // SAFETY: the eight words of the part are read. All views are checked to be below `bound`, so `buckets` has
        // four bytes at each. Eight indexes are written to a slice of eight.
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
    // SAFETY: the first `count` elements of the spare capacity were written.
    unsafe { into.set_len(into.len() + count) };
}

/// See [`grams::hits`].
#[inline]
#[target_feature(enable = "avx2")]
pub(super) fn gram_hits(words: &[u32], hasher: GramHasher, text: &[u8]) -> u64 {
    let all = |word: u32| _mm256_set1_epi32(word as i32);
    // The indexes of the first four bytes of each position, and of the next four.
    let low = _mm256_mullo_epi32(_mm256_setr_epi32(0, 1, 2, 3, 4, 5, 6, 7), all(0x0101_0101));
    // An index with its highest bit set yields zero, which masks the gram.
    let shuffle = |first: u32, mask: u32| _mm256_or_si256(_mm256_add_epi32(low, all(first)), all(!mask));
    let shuffles = [shuffle(0x0302_0100, hasher.masks[0]), shuffle(0x0706_0504, hasher.masks[1])];
    let shift = all(u32::BITS - words.len().ilog2().min(31));
    let mut hits = 0;
    for (start, group) in grams::groups(text) {
        // SAFETY: a group has the 16 bytes that are loaded, and the load needs no alignment.
        let bytes = _mm256_broadcastsi128_si256(unsafe { _mm_loadu_si128(group.as_ptr().cast()) });
        let product =
            |half: usize| _mm256_mullo_epi32(_mm256_shuffle_epi8(bytes, shuffles[half]), all(hasher.multipliers[half]));
        let hashes = _mm256_add_epi32(product(0), product(1));
        // SAFETY: the shift leaves indexes below the greatest power of two that is at most the length, and below 2^31.
        let found = unsafe { _mm256_i32gather_epi32::<4>(words.as_ptr().cast(), _mm256_srlv_epi32(hashes, shift)) };
        let to_sign = |selector| _mm256_sllv_epi32(found, _mm256_and_si256(selector, all(31)));
        let one = to_sign(_mm256_srli_epi32::<{ BIT_SELECTORS[0] }>(hashes));
        let both = _mm256_and_si256(one, to_sign(_mm256_srli_epi32::<{ BIT_SELECTORS[1] }>(hashes)));
        hits |= (_mm256_movemask_ps(_mm256_castsi256_ps(both)) as u64) << start;
    }
    hits
}
