//! The oracle's rules for the limits of a log that has a budget, under the policy `evict`.
//!
//! 1. A segment that exceeds a limit is deleted within a few seconds. It may stay while the broker has copied a budget
//!    more than it has stored of other entries, because further copies then wait.
//! 2. A log with a limit in bytes does not stay above one and a half times that limit.
//! 3. Such a log writes at most twice its new bytes and one budget. Each period of an age limit adds a budget.
//!
//! Sizes are those of the entries, without checkpoints. The copies of a sweep that a crash has ended do not count.

use super::backlogs::BUNDLE_CHARGE_BYTES;
use super::{Checked, require};
use enroute_types::Position;
use std::time::Duration;

/// The number of the driver's requests in a row, a second apart, after which a working broker must have caught up.
const PATIENCE: u64 = 5;

/// The state of these rules for one broker, since its limits were set or its log went back.
#[derive(Debug, Default)]
pub(crate) struct Limits {
    /// The segment that is due, and the number of requests for it.
    due: (Position, u64),
    /// The running time since which the log breaks the bound of rule 2.
    too_large_since: Option<Duration>,
    /// The part of the budget that copies have taken, as far as other entries have not made up for it.
    debt: u64,
    new_bytes: u64,
    /// The bundles and the records of deletions.
    copied_bytes: u64,
    /// The bundles since the last deletion.
    unlisted_bytes: u64,
    /// The running time at which the counts began.
    since: Duration,
}

impl Limits {
    /// Begins again with a log that has these bytes, which count as new. The broker keeps its debt meanwhile.
    pub(super) fn reset(&mut self, bytes: u64, ran: Duration) {
        *self = Limits { debt: self.debt, new_bytes: bytes, since: ran, ..Limits::default() };
    }

    pub(super) fn note_entry(&mut self, bytes: u64) {
        self.new_bytes += bytes;
        self.debt = self.debt.saturating_sub(bytes);
    }

    pub(super) fn note_bundle(&mut self, bytes: u64) {
        self.copied_bytes += bytes;
        self.unlisted_bytes += bytes;
        self.debt += bytes.max(BUNDLE_CHARGE_BYTES);
    }

    pub(super) fn note_deletion(&mut self, record_bytes: u64) {
        self.copied_bytes += record_bytes;
        self.unlisted_bytes = 0;
    }

    pub(super) fn note_start(&mut self) {
        self.copied_bytes -= std::mem::take(&mut self.unlisted_bytes);
        self.debt = 0;
        self.note_outage();
    }

    /// Notes that the broker cannot work.
    pub(super) fn note_outage(&mut self) {
        self.due.1 = 0;
        self.too_large_since = None;
    }

    /// Checks rule 1 at a request for the segment that ends at a position.
    pub(super) fn check_request(&mut self, upto: Position, budget: u64) -> Checked {
        let is_repeated = self.due.0 == upto && self.debt <= budget;
        self.due = (upto, if is_repeated { self.due.1 + 1 } else { 0 });
        require(self.due.1 != PATIENCE, "keeps history beyond its limit")
    }

    /// Checks rule 2 at a running time.
    pub(super) fn check_size(&mut self, bytes: u64, limit: u64, ran: Duration) -> Checked {
        self.too_large_since = self.too_large_since.or(Some(ran)).filter(|_| bytes > limit + limit / 2);
        let overdue = self.too_large_since.take_if(|since| ran > *since + Duration::from_secs(PATIENCE));
        require(overdue.is_none(), "keeps a log of more than 1.5 times its limit")
    }

    /// Checks rule 3 at a running time.
    pub(super) fn check_writes(&self, budget: u64, max_age: Option<Duration>, ran: Duration) -> Checked {
        let periods = max_age.map_or(0.0, |age| ran.saturating_sub(self.since).div_duration_f64(age));
        let allowed = self.new_bytes.saturating_add(budget.saturating_mul(1 + periods as u64));
        require(self.copied_bytes <= allowed, "writes more than twice its new bytes and one budget")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: u64 = 10_000;

    fn is_late(limits: &mut Limits, segments: impl Iterator<Item = u64>) -> bool {
        segments.map(|number| Position { incarnation: 1, number }).any(|at| limits.check_request(at, BUDGET).is_err())
    }

    #[test]
    fn a_segment_stays_only_after_a_budget_of_copies() {
        let mut limits = Limits::default();
        assert!(!is_late(&mut limits, 1..100));
        limits.note_bundle(BUDGET + 1);
        assert!(!is_late(&mut limits, [100; 10].into_iter()));
        limits.note_entry(1);
        assert!(is_late(&mut limits, [100; 10].into_iter()));
    }

    #[test]
    fn a_log_must_not_stay_too_large() {
        let check = |sizes: [u64; 3]| {
            let mut limits = Limits::default();
            (0..).zip(sizes).try_for_each(|(n, bytes)| limits.check_size(bytes, 100, Duration::from_secs(3 * n)))
        };
        assert_eq!([[150; 3], [900, 150, 900], [151; 3]].map(|sizes| check(sizes).is_ok()), [true, true, false]);
    }

    #[test]
    fn only_a_crash_or_an_age_limit_excuses_further_copies() {
        let mut limits = Limits::default();
        let minute = Duration::from_secs(60);
        limits.note_entry(500);
        limits.note_bundle(BUDGET + 400);
        limits.note_deletion(100);
        assert_eq!(limits.check_writes(BUDGET, None, minute), Ok(()));
        limits.note_bundle(1);
        assert!(limits.check_writes(BUDGET, None, minute).is_err());
        assert_eq!(limits.check_writes(BUDGET, Some(minute), minute), Ok(()));
        limits.note_start();
        assert_eq!(limits.check_writes(BUDGET, None, minute), Ok(()));
    }
}
