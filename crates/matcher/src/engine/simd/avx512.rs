//! The loops for processors with AVX-512.

use super::{Choice, LANES, Probe, Test, Verdict};
use std::arch::x86_64::*;

/// As [`super::judge_lanes`], with what the compiler does not find by itself: that comparisons give bits.
#[target_feature(enable = "avx512bw")]
pub(super) fn judge(probes: &[Probe], columns: &[u16], stride: usize, verdicts: &mut [Verdict]) {
    verdicts.fill(Verdict { maybe: u32::MAX, surely: u32::MAX });
    let (count, all) = (verdicts.len(), |word: u16| _mm512_set1_epi16(word as i16));
    let column = |column: u16| {
        let parts = columns[usize::from(column) * stride..][..count * LANES].as_chunks::<LANES>().0;
        // SAFETY: the lanes are as many bytes as are loaded, wherever they lie.
        parts.iter().map(|lanes| unsafe { _mm512_loadu_si512(lanes.as_ptr().cast()) })
    };
    for probe in probes {
        let parts = verdicts.iter_mut().zip(column(probe.column));
        match probe.test {
            Test::AtLeast(position) => parts.for_each(|(verdict, least)| {
                verdict.maybe &= _mm512_cmpge_epu16_mask(all(position), least);
                verdict.surely &= _mm512_cmpgt_epu16_mask(all(position), least);
            }),
            Test::AtMost(position) => parts.for_each(|(verdict, most)| {
                verdict.maybe &= _mm512_cmple_epu16_mask(all(position), most);
                verdict.surely &= _mm512_cmplt_epu16_mask(all(position), most);
            }),
            Test::Range(position) => parts.zip(column(probe.column + 1)).for_each(|((verdict, first), span)| {
                let distance = _mm512_sub_epi16(all(position), first);
                verdict.maybe &= _mm512_cmple_epu16_mask(distance, span);
                verdict.surely &= _mm512_cmplt_epu16_mask(distance, span) & _mm512_test_epi16_mask(distance, distance);
            }),
            Test::Mask(bits) => parts.for_each(|(verdict, mask)| {
                let has_one = _mm512_test_epi16_mask(mask, all(bits));
                *verdict = Verdict { maybe: verdict.maybe & has_one, surely: verdict.surely & has_one };
            }),
        }
    }
}

/// As [`super::choose_each`], sixteen at a time without a branch.
#[target_feature(enable = "avx512f,popcnt")]
pub(super) fn choose(choices: &[Choice<'_>], limit: u32, mut into: [&mut Vec<u32>; 2]) {
    into.iter_mut().for_each(|into| into.reserve(choices.len() * LANES));
    let rooms = into.each_mut().map(|into| into.spare_capacity_mut().as_mut_ptr());
    let (limit, mut counts) = (_mm512_set1_epi32(limit as i32), [0; 2]);
    for (numbers, bits) in choices {
        for (sixteen, bits) in numbers.as_chunks::<16>().0.iter().zip([*bits as u16, (bits >> 16) as u16]) {
            // SAFETY: sixteen numbers are read.
            let numbers = unsafe { _mm512_loadu_si512(sixteen.as_ptr().cast()) };
            let below = _mm512_mask_cmplt_epu32_mask(bits, numbers, limit);
            for (list, bits) in [below, bits ^ below].into_iter().enumerate() {
                let chosen = _mm512_maskz_compress_epi32(bits, numbers);
                // SAFETY: sixteen are written behind at most as many as were read before these: there is room for all.
                unsafe { _mm512_storeu_si512(rooms[list].add(counts[list]).cast(), chosen) };
                counts[list] += bits.count_ones() as usize;
            }
        }
    }
    // SAFETY: so many of each room were written.
    into.into_iter().zip(counts).for_each(|(into, count)| unsafe { into.set_len(into.len() + count) });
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
