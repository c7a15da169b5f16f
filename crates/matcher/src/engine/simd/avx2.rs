//! The loops for processors with AVX2.

use super::{Choice, LANES, Probe, Test, Verdict, lanes, passes};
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
fn places_of_ones(bits: u8) -> __m256i {
    _mm256_cvtepu8_epi32(_mm_cvtsi64_si128(ONES[usize::from(bits)] as i64))
}

/// As [`super::judge_lanes`]. AVX2 compares no unsigned numbers, so this subtracts them, down to zero at most.
#[target_feature(enable = "avx2")]
pub(super) fn judge(probes: &[Probe], columns: &[u16], stride: usize, verdicts: &mut [Verdict]) {
    let (zero, all) = (_mm256_setzero_si256(), |word: u16| _mm256_set1_epi16(word as i16));
    let zeros = |[low, high]: [__m256i; 2]| {
        let bytes = _mm256_packs_epi16(_mm256_cmpeq_epi16(low, zero), _mm256_cmpeq_epi16(high, zero));
        _mm256_movemask_epi8(_mm256_permute4x64_epi64::<0b11_01_10_00>(bytes)) as u32
    };
    for (block, verdict) in verdicts.iter_mut().enumerate() {
        // Not zero where the event is outside of a range; and how far it is inside of all.
        let (mut outside, mut inside) = ([zero; 2], [all(u16::MAX); 2]);
        let load = |column: u16| {
            let (low, high) = lanes(columns, column, stride, block).split_at(LANES / 2);
            // SAFETY: each half of the lanes is as many bytes as are loaded, wherever it lies.
            unsafe { [_mm256_loadu_si256(low.as_ptr().cast()), _mm256_loadu_si256(high.as_ptr().cast())] }
        };
        for probe in probes {
            let firsts = load(probe.column);
            let (lesser, greater) = match probe.test {
                Test::AtLeast(position) => (firsts, [all(position); 2]),
                Test::AtMost(position) => ([all(position); 2], firsts),
                Test::Range(position) => {
                    let mut distances = [all(position); 2];
                    for half in 0..2 {
                        distances[half] = _mm256_sub_epi16(distances[half], firsts[half]);
                        inside[half] = _mm256_min_epu16(inside[half], distances[half]);
                    }
                    (distances, load(probe.column + 1))
                }
                Test::Mask(bits) => {
                    for half in 0..2 {
                        let lacks = _mm256_cmpeq_epi16(_mm256_and_si256(firsts[half], all(bits)), zero);
                        outside[half] = _mm256_or_si256(outside[half], lacks);
                    }
                    continue;
                }
            };
            for half in 0..2 {
                outside[half] = _mm256_or_si256(outside[half], _mm256_subs_epu16(lesser[half], greater[half]));
                inside[half] = _mm256_min_epu16(inside[half], _mm256_subs_epu16(greater[half], lesser[half]));
            }
        }
        let maybe = zeros(outside);
        *verdict = Verdict { maybe, surely: maybe & !zeros(inside) };
    }
}

/// As [`super::choose_each`], eight at a time without a branch.
#[target_feature(enable = "avx2,popcnt")]
pub(super) fn choose(choices: &[Choice<'_>], limit: u32, mut into: [&mut Vec<u32>; 2]) {
    into.iter_mut().for_each(|into| into.reserve(choices.len() * LANES));
    let rooms = into.each_mut().map(|into| into.spare_capacity_mut().as_mut_ptr());
    let (limit, mut counts) = (_mm256_set1_epi32(limit as i32), [0; 2]);
    for (numbers, bits) in choices {
        for (eight, bits) in numbers.as_chunks::<EIGHT>().0.iter().zip(bits.to_le_bytes()) {
            // SAFETY: eight numbers are read.
            let numbers = unsafe { _mm256_loadu_si256(eight.as_ptr().cast()) };
            let others = _mm256_cmpeq_epi32(_mm256_max_epu32(numbers, limit), numbers);
            let others = _mm256_movemask_ps(_mm256_castsi256_ps(others)) as u8;
            for (list, bits) in [bits & !others, bits & others].into_iter().enumerate() {
                let chosen = _mm256_permutevar8x32_epi32(numbers, places_of_ones(bits));
                // SAFETY: eight are written behind at most as many as were read before these: there is room for all.
                unsafe { _mm256_storeu_si256(rooms[list].add(counts[list]).cast(), chosen) };
                counts[list] += bits.count_ones() as usize;
            }
        }
    }
    // SAFETY: so many of each room were written.
    into.into_iter().zip(counts).for_each(|(into, count)| unsafe { into.set_len(into.len() + count) });
}

/// As [`super::find_passing_each`], eight at a time without a branch.
#[target_feature(enable = "avx2,popcnt")]
pub(super) fn find_passing(words: &[u32], cells: &[u8], into: &mut Vec<u32>) {
    // What is gathered are four bytes from a cell on, of which the first is meant.
    let bound = _mm256_set1_epi32(cells.len().saturating_sub(3).min(1 << 16) as i32);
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
            let cells = _mm256_i32gather_epi32::<1>(cells.as_ptr().cast(), views);
            let distance = _mm256_and_si256(_mm256_sub_epi32(cells, _mm256_srli_epi32::<8>(words)), low_byte);
            let failing = _mm256_cmpgt_epi32(distance, _mm256_and_si256(words, low_byte));
            let passing = !_mm256_movemask_ps(_mm256_castsi256_ps(failing)) as u8;
            let places = _mm256_add_epi32(places_of_ones(passing), _mm256_set1_epi32((number * EIGHT) as i32));
            _mm256_storeu_si256(room[count..count + EIGHT].as_mut_ptr().cast(), places);
            count += passing.count_ones() as usize;
        }
    }
    for (place, &word) in (parts.len() * EIGHT..).zip(rest) {
        room[count].write(place as u32);
        count += usize::from(passes(word, cells));
    }
    // SAFETY: so many of the room were written.
    unsafe { into.set_len(into.len() + count) };
}
