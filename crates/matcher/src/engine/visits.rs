//! Visits of an event to blocks, some at a time: memory brings the columns of all of them side by side, and then [`Whose`] the entries are.

use super::blocks::{BLOCK, Block};
use super::reading::Reading;
use super::shapes::MOST_COLUMNS;
use super::simd::{Choice, LANES, Probe, Verdict, choose, judge};
use super::whose::Whose;
use enroute_tables::prefetch;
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
}

/// The visits that are still to be made.
pub(super) struct Visits<'a> {
    waiting: SmallVec<[Visit<'a>; TOGETHER]>,
    /// Room for the entries that match for sure.
    hits: [Choice<'a>; TOGETHER * BLOCK / LANES],
}

impl<'a> Visits<'a> {
    #[inline(always)]
    pub(super) fn new() -> Visits<'a> {
        Visits { waiting: SmallVec::new(), hits: [(&[0; LANES], 0); _] }
    }

    /// One more, which is made by [`Visits::finish`] at the latest. Only some of the probes decide something in this block.
    #[inline(always)]
    pub(super) fn add(
        &mut self,
        block: &'a Block,
        (probes, deciding): ([Probe; MOST_COLUMNS], Range<u8>),
        is_sure: bool,
        reading: &mut Reading,
    ) {
        let visit = Visit { block, probes, deciding, is_sure };
        block.prefetch(visit.probes());
        self.waiting.push(visit);
        if self.waiting.len() == TOGETHER {
            self.finish(reading);
        }
    }

    /// Notes what the event may match in the blocks that wait.
    pub(super) fn finish(&mut self, reading: &mut Reading) {
        let mut count = 0;
        for visit in &self.waiting {
            count += make(visit, &mut self.hits[count..], reading);
        }
        self.waiting.clear();
        for (whose, _) in &self.hits[..count] {
            [0, LANES / 2, LANES - 1].iter().for_each(|&lane| prefetch(&whose[lane]));
        }
        choose(&self.hits[..count], Whose::GROUP, [&mut reading.ids, &mut reading.groups]);
    }
}

/// Judges a block. The entries that need their rows become candidates, the others are hits. Says the count of these.
#[inline(always)]
fn make<'a>(visit: &Visit<'a>, hits: &mut [Choice<'a>], reading: &mut Reading) -> usize {
    let block = visit.block;
    let mut verdicts = [Verdict::default(); BLOCK / LANES];
    let verdicts = &mut verdicts[..block.len().div_ceil(LANES)];
    judge(visit.probes(), &block.words, block.capacity(), verdicts);
    verdicts.last_mut().expect("no block is empty").maybe &= u32::MAX >> (LANES - 1 - (block.len() - 1) % LANES);
    if !(visit.is_sure && reading.wants_ids) {
        block.note_rows(verdicts, visit.is_sure, reading);
        return 0;
    }
    let (mut count, mut doubts) = (0, 0);
    for (verdict, whose) in verdicts.iter_mut().zip(block.all_whose().as_chunks().0) {
        // Without a branch, as nobody could predict it.
        let told = verdict.maybe & verdict.surely;
        hits[count] = (whose, told);
        count += usize::from(told != 0);
        verdict.maybe &= !told;
        doubts |= verdict.maybe;
    }
    if doubts != 0 {
        block.note_rows(verdicts, true, reading);
    }
    count
}
