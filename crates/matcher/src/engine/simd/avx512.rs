//! The loops for processors with AVX-512.

use super::{LANES, Probe, Test, Verdict, lanes};
use crate::SubscriptionId;
use std::arch::x86_64::*;

/// As [`super::judge_lanes`], with what the compiler does not find by itself: that comparisons give bits.
#[target_feature(enable = "avx512bw")]
pub(super) fn judge(probes: &[Probe], columns: &[u16], stride: usize, verdicts: &mut [Verdict]) {
    for (block, verdict) in verdicts.iter_mut().enumerate() {
        let (mut maybe, mut surely) = (u32::MAX, u32::MAX);
        for probe in probes {
            let load = |column: u16| {
                let lanes = lanes(columns, column, stride, block);
                // SAFETY: the lanes are as many bytes as are loaded, wherever they lie.
                unsafe { _mm512_loadu_si512(lanes.as_ptr().cast()) }
            };
            match probe.test {
                Test::AtLeast(position) => {
                    let (position, least) = (_mm512_set1_epi16(position as i16), load(probe.column));
                    maybe &= _mm512_cmpge_epu16_mask(position, least);
                    surely &= _mm512_cmpgt_epu16_mask(position, least);
                }
                Test::AtMost(position) => {
                    let (position, most) = (_mm512_set1_epi16(position as i16), load(probe.column));
                    maybe &= _mm512_cmple_epu16_mask(position, most);
                    surely &= _mm512_cmplt_epu16_mask(position, most);
                }
                Test::Range(position) => {
                    let distance = _mm512_sub_epi16(_mm512_set1_epi16(position as i16), load(probe.column));
                    let span = load(probe.column + 1);
                    maybe &= _mm512_cmple_epu16_mask(distance, span);
                    surely &= _mm512_cmplt_epu16_mask(distance, span) & _mm512_test_epi16_mask(distance, distance);
                }
                Test::Mask(bits) => {
                    maybe &= _mm512_test_epi16_mask(load(probe.column), _mm512_set1_epi16(bits as i16));
                }
            }
        }
        *verdict = Verdict { maybe, surely: maybe & surely };
    }
}

/// As [`super::choose_each`], eight at a time without a branch.
#[target_feature(enable = "avx512f,popcnt")]
pub(super) fn choose(ids: &[u32], chosen: &[u32], into: &mut Vec<SubscriptionId>) {
    const EIGHT: usize = 8;
    let count: usize = chosen.iter().map(|bits| bits.count_ones() as usize).sum();
    into.reserve(count + EIGHT);
    let mut length = into.len();
    for (ids, bits) in ids.as_chunks::<LANES>().0.iter().zip(chosen).filter(|(_, bits)| **bits != 0) {
        for (part, ids) in ids.as_chunks::<EIGHT>().0.iter().enumerate() {
            let bits = (bits >> (EIGHT * part)) as u8;
            // SAFETY: eight ids are read. Eight, each a u64, are written from `length` on, which is at most `count`
            // more than it was: there is room for so many and eight.
            unsafe {
                let ids = _mm512_cvtepu32_epi64(_mm256_loadu_si256(ids.as_ptr().cast()));
                let ids = _mm512_maskz_compress_epi64(bits, ids);
                _mm512_storeu_si512(into.as_mut_ptr().add(length).cast(), ids);
            }
            length += bits.count_ones() as usize;
        }
    }
    // SAFETY: all up to there was written, and there is room for it, as said above.
    unsafe { into.set_len(length) };
}

/// As [`super::find_passing_each`], sixteen at a time without a branch.
#[target_feature(enable = "avx512f,popcnt")]
pub(super) fn find_passing(words: &[u32], cells: &[u8], into: &mut Vec<u32>) {
    const WORDS: usize = 16;
    // What is gathered are four bytes from a cell on, of which the first is meant.
    let bound = cells.len().saturating_sub(3);
    into.reserve(words.len() + WORDS);
    let mut length = into.len();
    let low_byte = _mm512_set1_epi32(0xFF);
    let (mut places, step) =
        (_mm512_setr_epi32(0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15), _mm512_set1_epi32(WORDS as i32));
    for part in words.chunks(WORDS) {
        let lanes = u16::MAX >> (WORDS - part.len());
        // SAFETY: only the words of the part are read. Only lanes whose views are less than `bound` are gathered, from where on the
        // cells have four bytes. Sixteen places are written from `length` on, which has grown by at most as many as there were words
        // before: there is room for all words and sixteen.
        let passing = unsafe {
            let words = _mm512_maskz_loadu_epi32(lanes, part.as_ptr().cast());
            let views = _mm512_srli_epi32::<16>(words);
            let known = _mm512_cmplt_epu32_mask(views, _mm512_set1_epi32(bound as i32));
            assert!(known & lanes == lanes, "every word is about a view that has a cell");
            let cells = _mm512_mask_i32gather_epi32::<1>(_mm512_setzero_si512(), lanes, views, cells.as_ptr().cast());
            let distance = _mm512_and_si512(_mm512_sub_epi32(cells, _mm512_srli_epi32::<8>(words)), low_byte);
            let passing = _mm512_mask_cmple_epu32_mask(lanes, distance, _mm512_and_si512(words, low_byte));
            let passing_places = _mm512_maskz_compress_epi32(passing, places);
            _mm512_storeu_si512(into.as_mut_ptr().add(length).cast(), passing_places);
            passing
        };
        length += passing.count_ones() as usize;
        places = _mm512_add_epi32(places, step);
    }
    // SAFETY: all up to there was written, and there is room for it, as said above.
    unsafe { into.set_len(length) };
}
