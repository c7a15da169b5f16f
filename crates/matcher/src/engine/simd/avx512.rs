//! Hand-written loops for AVX-512.

use super::{Entries, LANES, Probe, RecheckMask};
use crate::SubscriptionId;
use std::arch::x86_64::*;

/// The number of 32-bit words in a vector.
const WORDS: usize = 16;

/// Like [`super::select_lanes`], but with mask registers, which the compiler does not use by itself.
#[target_feature(enable = "avx512bw,popcnt")]
pub(super) fn select<const N: usize>(
    probes: [Probe; N],
    entries: Entries<'_>,
    into: &mut Vec<u32>,
    recheck: &mut RecheckMask,
) -> bool {
    let all = |word: u16| _mm512_set1_epi16(word as i16);
    // SAFETY: the lanes have exactly the 64 bytes that are loaded, and the load needs no alignment.
    let load = |lanes: &[u16; LANES]| unsafe { _mm512_loadu_si512(lanes.as_ptr().cast()) };
    let columns = probes.map(|probe| entries.columns(probe));
    into.reserve(entries.numbers.len() * LANES);
    let (room, mut count, mut any) = (into.spare_capacity_mut().as_mut_ptr(), 0, 0);
    // Non-zero in the occupied lanes.
    let mut left = _mm512_subs_epu16(all(entries.count as u16), load(&std::array::from_fn(|lane| lane as u16)));
    for (part, (numbers, recheck)) in entries.numbers.iter().zip(recheck).enumerate() {
        // `maybe` marks the entries that may match. `inside` is the event's least margin within all their ranges.
        let (mut maybe, mut inside) = (_mm512_test_epi16_mask(left, left), all(u16::MAX));
        left = _mm512_subs_epu16(left, all(LANES as u16));
        for (probe, [words, spans]) in probes.iter().zip(&columns) {
            let distance = _mm512_and_si512(_mm512_sub_epi16(all(probe.base), load(&words[part])), all(probe.bits));
            let bound = _mm512_or_si512(_mm512_and_si512(load(&spans[part]), all(probe.spans)), all(probe.bound));
            let margin = _mm512_min_epu16(distance, _mm512_sub_epi16(bound, distance));
            inside = _mm512_min_epu16(inside, _mm512_or_si512(margin, all(probe.exact)));
            maybe = _mm512_mask_cmple_epu16_mask(maybe, distance, bound);
        }
        let certain = _mm512_mask_test_epi16_mask(maybe, inside, inside);
        *recheck = maybe ^ certain;
        any |= *recheck;
        if certain == 0 {
            continue;
        }
        for (sixteen, bits) in numbers.as_chunks::<WORDS>().0.iter().zip([certain as u16, (certain >> 16) as u16]) {
            // SAFETY: sixteen numbers are read. Sixteen are written at `count`, which is at most the number of lanes
            // before these, so they fit in the reserved capacity.
            unsafe {
                let chosen = _mm512_maskz_compress_epi32(bits, _mm512_loadu_si512(sixteen.as_ptr().cast()));
                _mm512_storeu_si512(room.add(count).cast(), chosen);
            }
            count += bits.count_ones() as usize;
        }
    }
    // SAFETY: the first `count` elements of the spare capacity were written.
    unsafe { into.set_len(into.len() + count) };
    any != 0
}

/// Like [`super::take_each_id`], but sixteen at a time and without branches.
#[target_feature(enable = "avx512f,popcnt")]
pub(super) fn take_ids(numbers: &mut Vec<u32>, limit: u32, ids: &mut Vec<SubscriptionId>) {
    // The padding is not below the limit, so it is kept and then truncated.
    let parts = numbers.len().div_ceil(WORDS);
    let padding = parts * WORDS - numbers.len();
    numbers.extend_from_slice(&[u32::MAX; WORDS]);
    ids.reserve(parts * WORDS);
    let (start, room, mut taken, mut kept) = (numbers.as_mut_ptr(), ids.spare_capacity_mut().as_mut_ptr(), 0, 0);
    for part in 0..parts {
        // SAFETY: the sixteen numbers of a part are read. Sixteen ids, which are `u64`, and sixteen numbers are
        // written, at offsets no greater than the part's own. So the ids fit in the reserved capacity, and later parts
        // are not overwritten.
        unsafe {
            let sixteen = _mm512_loadu_si512(start.add(part * WORDS).cast());
            let below = _mm512_cmplt_epu32_mask(sixteen, _mm512_set1_epi32(limit as i32));
            let short = _mm512_maskz_compress_epi32(below, sixteen);
            let (low, high) = (_mm512_castsi512_si256(short), _mm512_extracti64x4_epi64::<1>(short));
            _mm512_storeu_si512(room.add(taken).cast(), _mm512_cvtepu32_epi64(low));
            _mm512_storeu_si512(room.add(taken + WORDS / 2).cast(), _mm512_cvtepu32_epi64(high));
            _mm512_storeu_si512(start.add(kept).cast(), _mm512_maskz_compress_epi32(!below, sixteen));
            taken += below.count_ones() as usize;
            kept += below.count_zeros() as usize;
        }
    }
    numbers.truncate(kept - padding);
    // SAFETY: the first `taken` elements of the spare capacity were written.
    unsafe { ids.set_len(ids.len() + taken) };
}

/// Like [`super::find_passing_each`], but sixteen at a time and without branches.
#[target_feature(enable = "avx512f,popcnt")]
pub(super) fn find_passing(words: &[u32], buckets: &[u8], into: &mut Vec<u32>) {
    // The gather reads four bytes at each bucket, of which only the first is used.
    let bound = buckets.len().saturating_sub(3);
    into.reserve(words.len() + WORDS);
    let mut length = into.len();
    let low_byte = _mm512_set1_epi32(0xFF);
    let (mut indexes, step) =
        (_mm512_setr_epi32(0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15), _mm512_set1_epi32(WORDS as i32));
    for part in words.chunks(WORDS) {
        let lanes = u16::MAX >> (WORDS - part.len());
        // SAFETY: only the words of the part are read. Only lanes with views below `bound` are gathered, and `buckets`
        // has four bytes at each. Sixteen indexes are written at `length`, which has grown by at most the number of
        // earlier words, and capacity was reserved for all words plus sixteen.
        let passing = unsafe {
            let words = _mm512_maskz_loadu_epi32(lanes, part.as_ptr().cast());
            let views = _mm512_srli_epi32::<16>(words);
            let known = _mm512_cmplt_epu32_mask(views, _mm512_set1_epi32(bound as i32));
            assert!(known & lanes == lanes, "every word is about a view that has a cell");
            let buckets =
                _mm512_mask_i32gather_epi32::<1>(_mm512_setzero_si512(), lanes, views, buckets.as_ptr().cast());
            let distance = _mm512_and_si512(_mm512_sub_epi32(buckets, _mm512_srli_epi32::<8>(words)), low_byte);
            let passing = _mm512_mask_cmple_epu32_mask(lanes, distance, _mm512_and_si512(words, low_byte));
            let passing_places = _mm512_maskz_compress_epi32(passing, indexes);
            _mm512_storeu_si512(into.as_mut_ptr().add(length).cast(), passing_places);
            passing
        };
        length += passing.count_ones() as usize;
        indexes = _mm512_add_epi32(indexes, step);
    }
    // SAFETY: all elements up to `length` were written, within the reserved capacity.
    unsafe { into.set_len(length) };
}
