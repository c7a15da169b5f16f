//! What the dense case knows of an entry without its row.

use crate::engine::postings::keys::Weighed;
use crate::engine::subscribers::owner_tag::Whose;

/// Buckets of four cells, and the one of absence, which is the last.
pub(super) const BUCKETS: usize = 64;
/// The most views with bitmaps; predicates on others are tested in the row.
pub(super) const MOST_VIEWS: usize = 27;
/// The most ranges that a record has by their positions.
const FEW: usize = 11;
/// The first cell and the span of what every cell is strictly inside of, absence too; there are no cells 254 and 255.
const ANY: (u8, u8) = (255, 255);

/// An event by the views that have bitmaps. Behind these it is absent.
#[derive(Default)]
pub(super) struct Seen {
    pub(super) cells: [u8; 32],
    pub(super) positions: [u16; 32],
}

/// An entry in one cache line.
#[derive(Clone, Copy, Debug)]
#[repr(align(64))]
pub(super) struct Record {
    says: Says,
    pub(super) row: u32,
    pub(super) whose: Whose,
}

#[derive(Clone, Copy, Debug)]
enum Says {
    /// All that the entry says: for each range its view, its first position and its span. Lanes that are left over repeat the first.
    /// Positions leave a hundredth of the doubts that cells do.
    Positions { views: [u8; FEW], firsts: [u16; FEW], spans: [u16; FEW] },
    /// Of any other entry. If it is not whole, only the row says everything.
    Cells { cells: Cells, is_whole: bool },
}

const _: () = assert!(size_of::<Record>() == 64);

/// By view: the first cell and the span of those in which an entry may be true.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cells {
    firsts: [u8; MOST_VIEWS],
    spans: [u8; MOST_VIEWS],
}

impl Record {
    /// Of a place that no entry has had. It fails nowhere.
    pub(super) const NONE: Record =
        Record { says: Says::Cells { cells: Cells::ANY, is_whole: false }, row: 0, whose: Whose(0) };

    /// Of an entry with these predicates, each with the number of its view. If `is_all`, the entry says nothing else. Only a `fine` record
    /// may need the positions of an event.
    pub(super) fn new(row: u32, whose: Whose, predicates: &[(usize, &Weighed)], is_all: bool, fine: bool) -> Record {
        let is_whole = is_all && predicates.iter().all(|(_, weighed)| weighed.is_range());
        let says = if fine && is_whole && (1..=FEW).contains(&predicates.len()) {
            let lanes: [_; FEW] = std::array::from_fn(|lane| *predicates.get(lane).unwrap_or(&predicates[0]));
            let [firsts, spans] = [0, 1].map(|word| lanes.map(|(_, weighed)| weighed.positions[word]));
            Says::Positions { views: lanes.map(|(view, _)| view as u8), firsts, spans }
        } else {
            let mut cells = Cells::ANY;
            for &(view, weighed) in predicates {
                cells.set(view, weighed.cells());
            }
            Says::Cells { cells, is_whole }
        };
        Record { says, row, whose }
    }

    /// Whether an event may match, and whether it does for sure.
    #[inline(always)]
    pub(super) fn judge(&self, seen: &Seen) -> (bool, bool) {
        let (mut fails, mut doubts) = (false, false);
        match &self.says {
            Says::Positions { views, firsts, spans } => {
                for lane in 0..FEW {
                    let distance = seen.positions[usize::from(views[lane]) % 32].wrapping_sub(firsts[lane]);
                    fails |= distance > spans[lane];
                    doubts |= (distance == 0) | (distance == spans[lane]);
                }
            }
            Says::Cells { cells, is_whole } => {
                for view in 0..MOST_VIEWS {
                    let distance = seen.cells[view].wrapping_sub(cells.firsts[view]);
                    fails |= distance > cells.spans[view];
                    doubts |= (distance == 0) | (distance == cells.spans[view]);
                }
                doubts |= !is_whole;
            }
        }
        (!fails, !(fails | doubts))
    }

    /// What its bits in the bitmaps follow from.
    pub(super) fn cells(&self) -> Cells {
        match self.says {
            Says::Cells { cells, .. } => cells,
            Says::Positions { views, firsts, spans } => {
                let mut cells = Cells::ANY;
                for lane in 0..FEW {
                    let [first, last] =
                        [firsts[lane], firsts[lane] + spans[lane]].map(|position| (position >> 8) as u8);
                    cells.set(views[lane].into(), (first, last - first));
                }
                cells
            }
        }
    }
}

impl Cells {
    const ANY: Cells = Cells { firsts: [ANY.0; MOST_VIEWS], spans: [ANY.1; MOST_VIEWS] };

    fn set(&mut self, view: usize, cells: (u8, u8)) {
        (self.firsts[view], self.spans[view]) = cells;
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
        !self.passing(view)
    }
}

#[inline]
pub(super) fn bucket(cell: u8) -> usize {
    if cell == 0 { BUCKETS - 1 } else { ((cell as usize - 1) / 4).min(BUCKETS - 2) }
}
