//! Visits of an event to blocks. In a large engine they are made some at a time: memory brings what all of them need side by side.

use super::SURE;
use super::blocks::Block;
use super::shapes::MOST_COLUMNS;
use crate::engine::event::Reading;
use crate::engine::simd::{Doubts, LANES, Probe, ones, select};
use smallvec::SmallVec;
use std::ops::Range;

/// Blocks that are visited together.
const TOGETHER: usize = 8;

/// A block, and what an event has for its columns.
struct Visit<'a> {
    block: &'a Block,
    probes: [Probe; MOST_COLUMNS],
    /// The probes that decide something in this block.
    deciding: Range<u8>,
    /// Whether the columns say all that is to be tested.
    is_sure: bool,
}

impl Visit<'_> {
    #[inline(always)]
    fn probes(&self) -> &[Probe] {
        &self.probes[self.deciding.start.into()..self.deciding.end.into()]
    }

    /// Notes whose the entries are that match for sure. The entries that need their rows become candidates.
    #[inline(always)]
    fn make(&self, doubts: &mut Doubts, reading: &mut Reading) {
        let (tells_whose, before) = (self.is_sure && reading.wants_ids, reading.candidates.len());
        let entries = self.block.entries(tells_whose);
        let into = if tells_whose { &mut reading.whose } else { &mut reading.candidates };
        let has_doubts = select(self.probes(), entries, into, doubts);
        if self.is_sure {
            for row in &mut reading.candidates[before..] {
                *row |= SURE;
            }
        }
        if has_doubts {
            for (part, &doubts) in doubts[..entries.numbers.len()].iter().enumerate() {
                ones(doubts).for_each(|lane| reading.candidates.push(self.block.row(part * LANES + lane)));
            }
        }
    }
}

/// The visits that are still to be made.
pub(crate) struct Visits<'a> {
    waiting: SmallVec<[Visit<'a>; TOGETHER]>,
    doubts: Doubts,
}

impl<'a> Visits<'a> {
    #[inline(always)]
    pub(crate) fn new() -> Visits<'a> {
        Visits { waiting: SmallVec::new(), doubts: [0; _] }
    }

    /// One more, which is made by [`Visits::finish`] at the latest. Only some of the probes decide something in this block.
    #[inline(always)]
    pub(crate) fn add(
        &mut self,
        block: &'a Block,
        probes: [Probe; MOST_COLUMNS],
        deciding: Range<u8>,
        is_sure: bool,
        reading: &mut Reading,
    ) {
        let visit = Visit { block, probes, deciding, is_sure };
        if !reading.are_groups_far {
            return visit.make(&mut self.doubts, reading);
        }
        block.entries(is_sure && reading.wants_ids).prefetch(visit.probes());
        self.waiting.push(visit);
        if self.waiting.len() == TOGETHER {
            self.finish(reading);
        }
    }

    /// Notes what the event may match in the blocks that wait.
    pub(crate) fn finish(&mut self, reading: &mut Reading) {
        for visit in &self.waiting {
            visit.make(&mut self.doubts, reading);
        }
        self.waiting.clear();
    }
}
