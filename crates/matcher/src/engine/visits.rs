//! Visits of an event to blocks, some at a time: memory brings the columns of all of them side by side, and then the ids of all.

use super::blocks::{BLOCK, Block};
use super::reading::Reading;
use super::shapes::MOST_COLUMNS;
use super::simd::{LANES, Probe, Test, Verdict, judge, vectorised};

/// Blocks that are visited together.
const TOGETHER: usize = 8;

/// A block, and what an event has for its columns.
#[derive(Clone, Copy)]
struct Visit<'a> {
    block: Option<&'a Block>,
    /// The first `count` decide something in this block.
    probes: [Probe; MOST_COLUMNS],
    count: u8,
    /// Whether the columns say all that is to be tested.
    is_sure: bool,
}

/// The visits that are still to be made.
pub(super) struct Visits<'a> {
    waiting: [Visit<'a>; TOGETHER],
    count: usize,
}

impl<'a> Visits<'a> {
    pub(super) fn new() -> Visits<'a> {
        let probes = [Probe { column: 0, test: Test::AtLeast(0) }; MOST_COLUMNS];
        Visits { waiting: [Visit { block: None, probes, count: 0, is_sure: false }; TOGETHER], count: 0 }
    }

    /// One more, which is made by [`Visits::finish`] at the latest.
    #[inline(always)]
    pub(super) fn add(&mut self, block: &'a Block, probes: &[Probe], is_sure: bool, reading: &mut Reading) {
        let visit = &mut self.waiting[self.count];
        (visit.block, visit.count, visit.is_sure) = (Some(block), probes.len() as u8, is_sure);
        for (kept, &Probe { column, test }) in visit.probes.iter_mut().zip(probes) {
            *kept = Probe { column, test };
            block.prefetch_column(column);
            if let Test::Range(_) = test {
                block.prefetch_column(column + 1);
            }
        }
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
fn make(visits: &[Visit<'_>], reading: &mut Reading) {
    let mut all = [[Verdict::default(); BLOCK / LANES]; TOGETHER];
    for (Visit { block, probes, count, .. }, verdicts) in visits.iter().zip(&mut all) {
        let Some(block) = block else { break };
        let verdicts = &mut verdicts[..block.len().div_ceil(LANES)];
        judge(&probes[..usize::from(*count)], &block.words, block.capacity(), verdicts);
        verdicts.last_mut().expect("no block is empty").maybe &= u32::MAX >> (LANES - 1 - (block.len() - 1) % LANES);
        block.prefetch_notes(verdicts);
    }
    for (Visit { block, is_sure, .. }, verdicts) in visits.iter().zip(&all) {
        let Some(block) = block else { break };
        block.note(&verdicts[..block.len().div_ceil(LANES)], *is_sure, reading);
    }
}
