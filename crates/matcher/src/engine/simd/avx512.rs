//! The hand-written column scan for AVX-512.

use super::{Entries, LANES, Probe, RecheckMask};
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
    let room = into.spare_capacity_mut().as_mut_ptr();
    let mut count = 0;
    let mut any = 0;
    // Non-zero in the occupied lanes.
    let mut left = _mm512_subs_epu16(all(entries.count as u16), load(&std::array::from_fn(|lane| lane as u16)));
    for (part, (numbers, recheck)) in entries.numbers.iter().zip(recheck).enumerate() {
        // `maybe` marks the entries that may match. `inside` is the event's least margin within all their ranges.
        let mut maybe = _mm512_test_epi16_mask(left, left);
        let mut inside = all(u16::MAX);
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
