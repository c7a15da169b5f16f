//! The summary of a dense entry, which decides most candidates without their rows.

use crate::engine::postings::keys::RatedPredicate;
use crate::engine::subscribers::owner_tag::OwnerTag;

/// 63 bands of four buckets each, and a last band for an absent value.
pub(super) const BANDS: usize = 64;
/// The most views with bitmaps. Predicates on further views are tested in the row.
pub(super) const MAX_VIEWS: usize = 27;
/// The most ranges that a record can store as positions.
const MAX_RANGES: usize = 11;
/// A first bucket and span that strictly contain every bucket, including absence. Buckets 254 and 255 do not exist.
const ANY: (u8, u8) = (255, 255);

/// An event's buckets and positions for the views that have bitmaps. The remaining elements mean "absent".
#[derive(Default)]
pub(super) struct EventBuckets {
    pub(super) buckets: [u8; 32],
    pub(super) positions: [u16; 32],
}

/// An entry in one cache line.
#[derive(Clone, Copy, Debug)]
#[repr(align(64))]
pub(super) struct Record {
    data: RecordData,
    pub(super) row: u32,
    pub(super) tag: OwnerTag,
}

#[derive(Clone, Copy, Debug)]
enum RecordData {
    /// The complete entry: the view, first position and span of each range. Unused lanes repeat the first. Positions
    /// need a hundred times fewer rechecks than buckets.
    Positions { views: [u8; MAX_RANGES], firsts: [u16; MAX_RANGES], spans: [u16; MAX_RANGES] },
    /// Any other entry. Unless it is complete, only its row can confirm a match.
    Buckets { buckets: Buckets, is_complete: bool },
}

const _: () = assert!(size_of::<Record>() == 64);

/// For each view, the first bucket and the span of buckets in which an entry may match.
#[derive(Clone, Copy, Debug)]
pub(super) struct Buckets {
    firsts: [u8; MAX_VIEWS],
    spans: [u8; MAX_VIEWS],
}

impl Record {
    /// The record of an index that was never used. It fails in no band.
    pub(super) const NONE: Record =
        Record { data: RecordData::Buckets { buckets: Buckets::ANY, is_complete: false }, row: 0, tag: OwnerTag(0) };

    /// Takes the entry's predicates, each with the number of its view. `is_all` says that the entry has no other tests.
    /// The record uses positions only if `allow_positions` is set.
    pub(super) fn new(
        row: u32,
        tag: OwnerTag,
        predicates: &[(usize, &RatedPredicate)],
        is_all: bool,
        allow_positions: bool,
    ) -> Record {
        let is_complete = is_all && predicates.iter().all(|(_, rated)| rated.is_range());
        let data = if allow_positions && is_complete && (1..=MAX_RANGES).contains(&predicates.len()) {
            let lanes: [_; MAX_RANGES] = std::array::from_fn(|lane| *predicates.get(lane).unwrap_or(&predicates[0]));
            let [firsts, spans] = [0, 1].map(|word| lanes.map(|(_, rated)| rated.positions[word]));
            RecordData::Positions { views: lanes.map(|(view, _)| view as u8), firsts, spans }
        } else {
            let mut buckets = Buckets::ANY;
            for &(view, rated) in predicates {
                buckets.set(view, rated.buckets());
            }
            RecordData::Buckets { buckets, is_complete }
        };
        Record { data, row, tag }
    }

    /// Returns whether the event may match, and whether it certainly does.
    #[inline(always)]
    pub(super) fn evaluate(&self, event: &EventBuckets) -> (bool, bool) {
        let mut fails = false;
        let mut recheck = false;
        match &self.data {
            RecordData::Positions { views, firsts, spans } => {
                for lane in 0..MAX_RANGES {
                    let distance = event.positions[usize::from(views[lane]) % 32].wrapping_sub(firsts[lane]);
                    fails |= distance > spans[lane];
                    recheck |= (distance == 0) | (distance == spans[lane]);
                }
            }
            RecordData::Buckets { buckets, is_complete } => {
                for view in 0..MAX_VIEWS {
                    let distance = event.buckets[view].wrapping_sub(buckets.firsts[view]);
                    fails |= distance > buckets.spans[view];
                    recheck |= (distance == 0) | (distance == buckets.spans[view]);
                }
                recheck |= !is_complete;
            }
        }
        (!fails, !(fails | recheck))
    }

    /// Returns the bucket ranges that determine the entry's bits in the bitmaps.
    pub(super) fn buckets(&self) -> Buckets {
        match self.data {
            RecordData::Buckets { buckets, .. } => buckets,
            RecordData::Positions { views, firsts, spans } => {
                let mut buckets = Buckets::ANY;
                for lane in 0..MAX_RANGES {
                    let [first, last] =
                        [firsts[lane], firsts[lane] + spans[lane]].map(|position| (position >> 8) as u8);
                    buckets.set(views[lane].into(), (first, last - first));
                }
                buckets
            }
        }
    }
}

impl Buckets {
    const ANY: Buckets = Buckets { firsts: [ANY.0; MAX_VIEWS], spans: [ANY.1; MAX_VIEWS] };

    fn set(&mut self, view: usize, buckets: (u8, u8)) {
        (self.firsts[view], self.spans[view]) = buckets;
    }

    /// Returns the bands in which the predicate on a view may hold, as bits.
    pub(super) fn passing(&self, view: usize) -> u64 {
        let (first, span) = (self.firsts[view], self.spans[view]);
        if (first, span) == ANY {
            return u64::MAX;
        }
        if (first, span) == (0, 0) {
            return 1 << (BANDS - 1);
        }
        let (first, last) = (u32::from(first), u32::from(first) + u32::from(span));
        let run = |first: u32, last: u32| {
            let (first, last) = (band(first.max(1) as u8), band(last.max(1) as u8));
            (u64::MAX >> (63 - (last - first))) << first
        };
        if last > 255 {
            // The range wraps around through bucket 0, but never accepts absence.
            return run(first, 255) | if last > 256 { run(1, last - 256) } else { 0 };
        }
        run(first, last)
    }

    /// Returns the bands in which the predicate on a view fails, as bits.
    pub(super) fn failing(&self, view: usize) -> u64 {
        !self.passing(view)
    }
}

#[inline]
pub(super) fn band(bucket: u8) -> usize {
    if bucket == 0 { BANDS - 1 } else { ((bucket as usize - 1) / 4).min(BANDS - 2) }
}
