//! Visits of an event to blocks, some at a time: memory brings the columns of all of them side by side, and then the ids of all.

use super::blocks::{BLOCK, Block};
use super::reading::Reading;
use super::shapes::MOST_COLUMNS;
use super::simd::{LANES, Probe, Test, Verdict, judge, vectorised};
use std::ops::Range;

/// Blocks that are visited together.
const TOGETHER: usize = 8;

/// A block, and what an event has for its columns.
pub(super) struct Visit<'a> {
    pub(super) block: &'a Block,
    pub(super) probes: [Probe; MOST_COLUMNS],
    /// The probes that decide something in this block.
    pub(super) used: Range<usize>,
    /// Whether the columns say all that is to be tested.
    pub(super) is_sure: bool,
}

/// The visits that are still to be made.
#[derive(Default)]
pub(super) struct Visits<'a> {
    waiting: [Option<Visit<'a>>; TOGETHER],
    count: usize,
}

impl<'a> Visits<'a> {
    /// One more, which is made by [`Visits::finish`] at the latest.
    #[inline(always)]
    pub(super) fn add(&mut self, visit: Visit<'a>, reading: &mut Reading) {
        for probe in &visit.probes[visit.used.clone()] {
            visit.block.prefetch_column(probe.column);
            if let Test::Range(_) = probe.test {
                visit.block.prefetch_column(probe.column + 1);
            }
        }
        self.waiting[self.count] = Some(visit);
        self.count += 1;
        if self.count == TOGETHER {
            self.finish(reading);
        }
    }

    /// Notes what the event may match in the blocks that wait.
    pub(super) fn finish(&mut self, reading: &mut Reading) {
        let waiting = &self.waiting[..std::mem::take(&mut self.count)];
        if !waiting.is_empty() {
            vectorised(
                #[inline(always)]
                || make(waiting, reading),
            );
        }
    }
}

#[inline(always)]
fn make(visits: &[Option<Visit<'_>>], reading: &mut Reading) {
    let mut all = [[Verdict::default(); BLOCK / LANES]; TOGETHER];
    for (Visit { block, probes, used, .. }, verdicts) in visits.iter().flatten().zip(&mut all) {
        let verdicts = &mut verdicts[..block.len().div_ceil(LANES)];
        judge(&probes[used.clone()], &block.words, block.capacity, verdicts);
        verdicts.last_mut().expect("no block is empty").maybe &= u32::MAX >> (LANES - 1 - (block.len() - 1) % LANES);
        block.prefetch_notes(verdicts);
    }
    for (Visit { block, is_sure, .. }, verdicts) in visits.iter().flatten().zip(&all) {
        block.note(&verdicts[..block.len().div_ceil(LANES)], *is_sure, reading);
    }
}
