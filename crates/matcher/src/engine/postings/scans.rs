//! Scans blocks for an event. In a large index, blocks are prefetched and scanned in batches, so that their cache
//! misses overlap.

use super::CERTAIN;
use super::blocks::Block;
use super::shapes::MAX_COLUMNS;
use crate::engine::event::EventState;
use crate::engine::simd::{LANES, Probe, RecheckMask, select, set_bits};
use smallvec::SmallVec;
use std::ops::Range;

const BATCH_BLOCKS: usize = 8;

/// A block, and the event's probes for its columns.
struct BlockScan<'a> {
    block: &'a Block,
    probes: [Probe; MAX_COLUMNS],
    /// The probes that can reject entries of this block.
    deciding: Range<u8>,
    /// Whether passing the columns proves a match.
    is_certain: bool,
}

impl BlockScan<'_> {
    #[inline(always)]
    fn probes(&self) -> &[Probe] {
        &self.probes[self.deciding.start.into()..self.deciding.end.into()]
    }

    /// Records the entries that certainly match. Those that need a recheck become candidates.
    #[inline(always)]
    fn run(&self, recheck: &mut RecheckMask, state: &mut EventState) {
        let reports_tags = self.is_certain && state.wants_ids;
        let before = state.candidates.len();
        let entries = self.block.entries(reports_tags);
        let into = if reports_tags { &mut state.tags } else { &mut state.candidates };
        let needs_recheck = select(self.probes(), entries, into, recheck);
        if self.is_certain {
            for row in &mut state.candidates[before..] {
                *row |= CERTAIN;
            }
        }
        if needs_recheck {
            for (part, &recheck) in recheck[..entries.numbers.len()].iter().enumerate() {
                set_bits(recheck).for_each(|lane| state.candidates.push(self.block.row(part * LANES + lane)));
            }
        }
    }
}

/// The pending batch of block scans.
pub(crate) struct BlockScans<'a> {
    waiting: SmallVec<BlockScan<'a>, BATCH_BLOCKS>,
    recheck: RecheckMask,
}

impl<'a> BlockScans<'a> {
    #[inline(always)]
    pub(crate) fn new() -> BlockScans<'a> {
        BlockScans { waiting: SmallVec::new(), recheck: [0; _] }
    }

    /// Adds a scan, which runs in [`BlockScans::finish`] at the latest. Only the `deciding` probes are evaluated.
    #[inline(always)]
    pub(crate) fn add(
        &mut self,
        block: &'a Block,
        probes: [Probe; MAX_COLUMNS],
        deciding: Range<u8>,
        is_certain: bool,
        state: &mut EventState,
    ) {
        let scan = BlockScan { block, probes, deciding, is_certain };
        if !state.is_memory_bound {
            return scan.run(&mut self.recheck, state);
        }
        block.entries(is_certain && state.wants_ids).prefetch(scan.probes());
        self.waiting.push(scan);
        if self.waiting.len() == BATCH_BLOCKS {
            self.finish(state);
        }
    }

    /// Runs the pending scans.
    pub(crate) fn finish(&mut self, state: &mut EventState) {
        for scan in &self.waiting {
            scan.run(&mut self.recheck, state);
        }
        self.waiting.clear();
    }
}
