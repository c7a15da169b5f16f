//! What the dense case knows of an entry without its row.

use crate::engine::whose::Whose;

/// Buckets of eight cells, and the one of absence, which is the last.
pub(super) const BUCKETS: usize = 33;
/// The most slots with bitmaps; predicates on others are tested in the row.
pub(super) const MOST_SLOTS: usize = 27;
/// Where a record says whether it says everything.
const WHOLE: usize = MOST_SLOTS;
/// Where a record has the row, and whose it is.
const NUMBERS: usize = 28;
/// The first cell and the span of what every cell is strictly inside of, absence too; there are no cells 254 and 255.
const ANY: (u8, u8) = (255, 255);

/// An entry in one cache line: by view, and behind that for whether this is all there is to say, the first cell and the span of
/// those it may be true in; then its row, and whose it is.
#[derive(Clone, Copy, Debug)]
#[repr(align(64))]
pub(super) struct Record {
    firsts: [u8; 32],
    spans: [u8; 32],
}

impl Record {
    pub(super) fn new(row: u32, whose: Whose) -> Record {
        let mut record = Record { firsts: [ANY.0; 32], spans: [ANY.1; 32] };
        record.firsts[NUMBERS..].copy_from_slice(&row.to_le_bytes());
        record.set_whose(whose);
        record
    }

    /// Notes the first cell and the span of the predicate on a view.
    pub(super) fn set(&mut self, view: usize, cells: (u8, u8)) {
        (self.firsts[view], self.spans[view]) = cells;
    }

    /// Notes that only the row says everything.
    pub(super) fn leave_doubt(&mut self) {
        self.firsts[WHOLE] = 0;
    }

    #[inline(always)]
    pub(super) fn row(&self) -> u32 {
        u32::from_le_bytes(std::array::from_fn(|at| self.firsts[NUMBERS + at]))
    }

    #[inline(always)]
    pub(super) fn whose(&self) -> Whose {
        Whose(u32::from_le_bytes(std::array::from_fn(|at| self.spans[NUMBERS + at])))
    }

    pub(super) fn set_whose(&mut self, whose: Whose) {
        self.spans[NUMBERS..].copy_from_slice(&whose.0.to_le_bytes());
    }

    /// Whether an event with these cells may match, and whether it does for sure.
    #[inline(always)]
    pub(super) fn judge(&self, cells: &[u8; 32]) -> (bool, bool) {
        let (mut fails, mut doubts) = (0_u8, 0_u8);
        for (lane, cell) in cells.iter().enumerate() {
            let distance = cell.wrapping_sub(self.firsts[lane]);
            let is_used = if lane < NUMBERS { u8::MAX } else { 0 };
            fails |= if distance > self.spans[lane] { is_used } else { 0 };
            doubts |= if distance == 0 || distance >= self.spans[lane] { is_used } else { 0 };
        }
        (fails == 0, fails | doubts == 0)
    }

    /// The buckets in which the predicate on a view may be true, as bits.
    pub(super) fn passing(&self, view: usize) -> u64 {
        let (first, span) = (self.firsts[view], self.spans[view]);
        if (first, span) == ANY {
            return u64::MAX;
        }
        if (first, span) == (0, 0) {
            return 1 << (BUCKETS - 1);
        }
        let (first, last) = (u32::from(first), u32::from(first) + u32::from(span));
        let run = |first: u32, last: u32| {
            let (first, last) = (bucket(first.max(1) as u8), bucket(last.max(1) as u8));
            (u64::MAX >> (63 - (last - first))) << first
        };
        if last > 255 {
            // Around the end, through absence, which this never allows.
            return run(first, 255) | if last > 256 { run(1, last - 256) } else { 0 };
        }
        run(first, last)
    }

    /// The buckets in which the predicate on a view fails, as bits.
    pub(super) fn failing(&self, view: usize) -> u64 {
        !self.passing(view) & ((1 << BUCKETS) - 1)
    }
}

#[inline]
pub(super) fn bucket(cell: u8) -> usize {
    if cell == 0 { BUCKETS - 1 } else { (cell as usize - 1) / 8 }
}
