//! Bucket bounds for the numbers and times that a sample lacks.
//!
//! Alerts have their thresholds beyond the usual values. With bounds from the sample alone, all of those would share
//! one position, and an unusual event would be compared with each of them.

use enroute_collections::Order;
use std::iter::successors;
use std::ops::RangeInclusive;

/// One in this many operands outside the sample is a landmark.
const OPERANDS_PER_LANDMARK: usize = 16;
/// The ratio between the distances of consecutive landmarks from the known codes.
const GROWTH: u32 = 16;

/// Returns a few dozen codes outside the `sample`, in any order. There are none without `operands`.
pub(super) fn landmarks(sample: &[u32], operands: &[u32]) -> Vec<u32> {
    let Some(known) = extent(sample.iter().chain(operands)).filter(|_| !operands.is_empty()) else { return Vec::new() };
    // These serve the later filters, which lie beyond all known operands if they arrive sorted.
    let mut landmarks: Vec<u32> = around(&known).collect();
    let Some(sampled) = extent(sample.iter()) else { return landmarks };

    let mut operands = operands.to_vec();
    operands.order();
    let below = &operands[..operands.partition_point(|code| code < sampled.start())];
    let above = &operands[operands.partition_point(|code| code <= sampled.end())..];
    for side in [below, above] {
        let Some(named) = extent(side.iter()) else { continue };
        landmarks.extend(side.iter().step_by(OPERANDS_PER_LANDMARK));
        // These separate a value on its way to the thresholds from the nearest ones, which the operands may lack.
        landmarks.extend(around(&named).filter(|code| known.contains(code) && !sampled.contains(code)));
    }
    landmarks
}

fn extent<'a>(codes: impl Iterator<Item = &'a u32> + Clone) -> Option<RangeInclusive<u32>> {
    Some(*codes.clone().min()?..=*codes.max()?)
}

/// Returns codes at growing distances on both sides of a range, up to the least and the greatest code.
fn around(range: &RangeInclusive<u32>) -> impl Iterator<Item = u32> {
    let nearest = (range.end() - range.start()) / GROWTH + 1;
    let distances = successors(Some(nearest), |distance| distance.checked_mul(GROWTH)).chain([u32::MAX]);
    // The code 0 stands for absence.
    distances.flat_map(|distance| [range.start().saturating_sub(distance).max(1), range.end().saturating_add(distance)])
}
