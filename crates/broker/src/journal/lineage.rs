//! The runs that wrote this log, and the branches that other copies of it have taken.
//!
//! A restore takes a log back to an earlier position, its **fork**. The entries that the replaced copy had after the
//! fork are an **abandoned branch**. Their positions can be lower or higher than those of the entries that follow the
//! fork in this log, because incarnations come from a clock. This module decides where a position belongs.

use super::history::History;
use super::segments::LastEntries;
use crate::envelope::{LostRange, PositionKind, Trail, is_same_run};
use crate::{BrokerId, Position};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// The most runs, and the most branches, that are remembered.
const MAX_RECORDS: usize = 1_024;

/// One incarnation that has written to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Run {
    /// A random number.
    pub(super) id: u64,
    /// The last entry of the run before it.
    pub(super) predecessor: Position,
    /// The number after which its entries begin.
    pub(super) base: u64,
    /// Whether its incarnation says nothing about the time, so that an abandoned branch may have any higher one.
    pub(super) is_clock_behind: bool,
}

/// An abandoned branch that a reader has seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Branch {
    pub(crate) fork: Position,
    /// A position in each of its known runs.
    pub(super) seen: Vec<Position>,
    /// The end of the lost range, unless an earlier record reports that loss already.
    pub(crate) until: Option<Position>,
}

/// The part of the ledger that only a log of format 2 has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    pub(super) runs: BTreeMap<u64, Run>,
    /// Each branch, by the position of its record.
    pub(super) branches: BTreeMap<Position, Branch>,
    /// This broker's trails in the logs of other brokers.
    pub(crate) trails: BTreeMap<BrokerId, Trail>,
    /// The last incarnation that may have acknowledged reliable events which some reader has never heard of.
    pub(crate) unconfirmed_reliable: Option<u64>,
    /// The entries with this broker's events. The first run stands for all earlier ones.
    pub(super) published: LastEntries,
}

impl Lineage {
    pub(super) fn note_run(&mut self, incarnation: u64, run: Run) {
        self.runs.insert(incarnation, run);
        if self.runs.len() > MAX_RECORDS {
            self.runs.pop_first();
        }
    }

    pub(super) fn note_branch(&mut self, at: Position, branch: Branch) {
        self.branches.insert(at, branch);
        if self.branches.len() > MAX_RECORDS {
            self.branches.pop_first();
        }
    }
}

/// An item of the list of losses. A reader that moves from `after` to `until` gets a gap for `range`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    pub(crate) after: Position,
    pub(crate) until: Position,
    pub(crate) range: LostRange,
}

/// The conclusions from a reader's trail.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    /// The branches that the trail reveals, as far as they are news.
    pub(crate) branches: Vec<Branch>,
    /// The position after which the reader has to continue, if that is not its own.
    pub(crate) resume: Option<Position>,
    /// The end of the range that the reader has lost, if its own position is on an abandoned branch.
    pub(crate) lost_until: Option<Position>,
}

/// Answers questions about positions in this log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Positions<'a> {
    pub(crate) history: &'a History,
    pub(crate) lineage: &'a Lineage,
    pub(super) stored: Position,
    pub(super) incarnation: u64,
}

impl Positions<'_> {
    /// The list from which every reader takes its gaps, in the order of the log. A loss that was found later than it
    /// happened stands at its record, because readers may have passed its fork. It counts once that record is stored.
    pub(crate) fn losses(self) -> impl Iterator<Item = Loss> {
        let losses = self.history.gaps.iter().map(move |(&after, &until)| self.loss(after, until));
        losses.filter(move |loss| loss.until <= self.stored || !self.lineage.branches.contains_key(&loss.until))
    }

    pub(crate) fn loss(self, after: Position, until: Position) -> Loss {
        // No start can tell that its clock is right, so the lost end of a log may have had any incarnation.
        let follows_restore = |run: &Run| run.base > 0 || run.is_clock_behind;
        let is_open = !until.is_entry() && self.lineage.runs.get(&until.incarnation).is_some_and(follows_restore);
        let range = match self.lineage.branches.get(&until) {
            Some(&Branch { fork, until: Some(until), .. }) => LostRange { after: fork, until },
            _ => LostRange { after, until: if is_open { LostRange::OPEN_END } else { until } },
        };
        Loss { after, until, range }
    }

    /// The first loss that ends after a position.
    pub(crate) fn next_loss(self, at: Position) -> Option<Loss> {
        self.losses().find(|loss| at < loss.until)
    }

    /// Whether a position can belong to this log, or lies in a range that it is known to have lost.
    pub(crate) fn contains(self, at: Position) -> bool {
        let base = self.lineage.runs.get(&at.incarnation).map_or(0, |run| run.base);
        let is_lost = self.next_loss(at).is_some_and(|loss| loss.after <= at);
        is_lost || self.history.may_contain(at) && (at.precedes_events() || base < at.number)
    }

    /// Whether this log has written to the run of a position.
    pub(crate) fn has_run_of(self, at: Position) -> bool {
        let run = self.history.incarnations.get(&at.incarnation);
        run.is_some_and(|run| at.precedes_events() || is_same_run(Position { number: run.last, ..at }, at))
    }

    /// The range that a reader at `at` lacks if the entries up to `until` are deleted. Those can include the records of
    /// lost branches, whose positions may be lower or higher.
    pub(crate) fn deleted_range(self, at: Position, until: Position) -> LostRange {
        // A run has a base if its incarnation may be lower than a lost one.
        let may_be_behind = self.lineage.runs.get(&until.incarnation).is_some_and(|run| run.base > 0);
        let is_seen_beyond = |branch: &Branch| branch.seen.iter().any(|seen| until < *seen);
        // Once the log has overtaken a branch, it is no longer a separate loss for every new reader.
        let applies = |loss: &Loss| {
            at.is_set() || may_be_behind || self.lineage.branches.get(&loss.until).is_some_and(is_seen_beyond)
        };
        let deleted = self.losses().filter(|loss| at < loss.until && loss.until <= until).filter(applies);
        deleted.fold(LostRange { after: at, until }, |all, Loss { range, .. }| LostRange {
            after: all.after.min(range.after),
            until: all.until.max(range.until),
        })
    }

    /// The last position up to which this log shares the run of a position.
    pub(crate) fn shared_part(self, at: Position) -> Option<Position> {
        let run = self.history.incarnations.get(&at.incarnation);
        let end = run.map(|run| Position { number: run.last, ..at });
        // The start of an unknown incarnation may belong to either copy.
        let is_known = at.is_entry() || end.is_some() || self.history.gaps.values().any(|until| *until == at);
        if is_known && self.contains(at) { Some(at) } else { end.filter(|end| *end < at && is_same_run(*end, at)) }
    }

    /// The start of this log's first incarnation after that of a position.
    pub(crate) fn next_start(self, at: Position) -> Option<Position> {
        let later = self.history.incarnations.range((Excluded(at.incarnation), Unbounded)).next();
        let incarnation = later.map_or(self.incarnation, |(incarnation, _)| *incarnation);
        (incarnation > at.incarnation).then_some(Position::start_of(incarnation))
    }

    /// The end of the range that is lost with a position on the branch after a fork. The branch has ended before this
    /// log's next start, unless that start shows that a clock was behind.
    pub(crate) fn end_of_branch(self, fork: Position, at: Position) -> Position {
        let is_plausible =
            |start: &Position| !self.lineage.runs.get(&start.incarnation).is_some_and(|it| it.is_clock_behind);
        self.next_start(fork).filter(|start| at < *start).filter(is_plausible).unwrap_or(LostRange::OPEN_END)
    }

    /// Whether the branch of a position may have any higher incarnation.
    pub(crate) fn is_on_open_branch(self, at: Position) -> bool {
        LostRange { after: at, until: self.end_of_branch(at, at) }.is_open()
    }

    /// Whether this log has a run, or the rest of one, after `after` and up to `until`.
    pub(crate) fn has_entries_between(self, after: Position, until: Position) -> bool {
        let runs = self.history.incarnations.range(after.incarnation..);
        let mut runs = runs.take_while(|(incarnation, _)| **incarnation <= until.incarnation);
        after < until && runs.any(|(&incarnation, run)| after < Position { incarnation, number: run.last })
    }

    /// The fork of the known branch that has a position.
    pub(crate) fn known_fork(self, at: Position) -> Option<Position> {
        // The start of a run has no base, so only its incarnation identifies that run.
        let is_foreign_start = !at.is_entry() && !self.history.incarnations.contains_key(&at.incarnation);
        let is_in = |seen: &Position| is_same_run(*seen, at) || is_foreign_start && seen.incarnation == at.incarnation;
        let has = |branch: &&Branch| branch.seen.iter().any(is_in);
        self.lineage.branches.values().rev().find(has).map(|branch| branch.fork)
    }

    /// The position from which a reader without a trail continues, if a witness has explained its branch. That reader
    /// may have read more of the fork's run than the witness has, so it skips the rest of that run.
    pub(crate) fn end_of_fork_run(self, at: Position) -> Option<Position> {
        let fork = self.known_fork(at)?;
        let run = self.history.incarnations.get(&fork.incarnation);
        Some(run.map_or(fork, |run| Position { number: run.last.max(fork.number), ..fork }))
    }

    /// The likely fork of a position that no reader has explained. The runs since a restore are newer than the position,
    /// although they are below it, if their clock was behind.
    pub(crate) fn likely_fork(self, at: Position) -> Option<Position> {
        let earlier = self.lineage.runs.range(..=at.incarnation).rev();
        let mut behind = earlier.take_while(|(_, run)| run.is_clock_behind);
        let restore =
            behind.find_map(|(&incarnation, _)| self.losses().find(|it| it.until == Position::start_of(incarnation)));
        self.shared_part(at).or(restore.map(|loss| loss.after))
    }

    /// The end of the last run before a position.
    pub(crate) fn end_before(self, at: Position) -> Position {
        let earlier = self.history.incarnations.range(..at.incarnation).next_back();
        earlier.map_or_else(Position::default, |(&incarnation, run)| Position { incarnation, number: run.last })
    }

    /// The end of a listed loss that includes everything after a fork up to the end of an abandoned position's branch.
    fn reported_end(self, fork: Position, at: Position) -> Option<Position> {
        let all = self.history.gaps.iter().map(|(&after, &until)| self.loss(after, until));
        let is_at_fork = |loss: &Loss| match self.lineage.branches.get(&loss.until) {
            Some(branch) => branch.fork == fork || branch.seen.iter().any(|seen| is_same_run(*seen, at)),
            None => fork < loss.until && loss.after < at,
        };
        all.filter(is_at_fork).map(|loss| loss.range.until).find(|until| self.end_of_branch(fork, at) <= *until)
    }

    /// The start of this log, if a reader has read none of it although it has runs below the reader's position. That
    /// happens if a device is given a new log, and starts it with a slow clock.
    fn unread_start(self, trail: &Trail, at: Position) -> Option<Position> {
        let (&first, _) = self.history.incarnations.first_key_value().filter(|(first, _)| **first < at.incarnation)?;
        let is_original =
            self.history.is_complete() && self.history.gaps.values().all(|it| self.lineage.branches.contains_key(it));
        // A reader of an old copy of this log may have forgotten the runs that the copy has.
        let would_remember = !trail.is_full()
            || trail.positions().any(|it| it.incarnation < first)
            || self.lineage.runs.get(&first).is_some_and(|run| run.is_clock_behind);
        let is_unread = trail.positions().chain([at]).all(|it| self.shared_part(it).is_none());
        (is_original && would_remember && is_unread).then_some(Position::start_of(1))
    }

    /// Compares a reader's trail, and its position `at`, with this log.
    pub(crate) fn examine(self, trail: &Trail, at: Position) -> Findings {
        let start = self.unread_start(trail, at);
        let mut shared = start;
        let mut latest = start;
        let mut branches = Vec::<Branch>::new();
        // The start of an incarnation belongs to the run in which the reader has continued, which may be another copy's.
        let is_foreign_start = |start: &Position| {
            let is_foreign = |it: Position| it.incarnation == start.incarnation && self.shared_part(it).is_none();
            !start.is_entry() && trail.positions().chain([at]).any(is_foreign)
        };
        // With a slow clock, a lost range can also hold the runs of a copy that had left this log before the range began.
        let has_left_earlier = |position: Position, latest: Option<Position>| {
            let loss =
                self.next_loss(position).filter(|it| it.range.is_open() && it.after.incarnation < position.incarnation);
            loss.zip(latest).is_some_and(|(loss, latest)| latest.incarnation < loss.after.incarnation)
        };
        for position in trail.positions().filter(|it| !is_foreign_start(it)).chain([at]).filter(Position::is_set) {
            let part = self.shared_part(position).filter(|_| !has_left_earlier(position, latest));
            (shared, latest) = (part.or(shared), latest.max(part));
            let is_news = |known: Position| shared.is_some_and(|shared| known.incarnation < shared.incarnation);
            if part != Some(position) && position.is_entry() && self.known_fork(position).is_none_or(is_news) {
                // A reader that has come back to this log in between has seen two branches.
                match branches.last_mut().filter(|branch| shared <= Some(branch.fork)) {
                    Some(branch) => branch.seen.push(position),
                    None => {
                        let fork = shared.or(self.likely_fork(position)).unwrap_or(self.end_before(position));
                        branches.push(Branch { fork, seen: vec![position], until: None });
                    }
                }
            }
        }
        for Branch { fork, seen, until } in &mut branches {
            let last = seen.iter().copied().max().filter(|last| self.reported_end(*fork, *last).is_none());
            *until = last.map(|last| self.end_of_branch(*fork, last));
        }
        if at.is_unset() || shared == Some(at) {
            // A log can return to a branch that the reader has left.
            let resume = latest.filter(|latest| at.is_set() && at < *latest);
            return Findings { branches, resume, lost_until: None };
        }
        let resume = latest.filter(|latest| at.is_entry() || self.has_entries_between(*latest, at));
        let lost_until = resume.map(|fork| self.reported_end(fork, at).unwrap_or(self.end_of_branch(fork, at)));
        let is_recorded = |branch: &Branch| branch.seen.iter().any(|seen| is_same_run(*seen, at));
        if !at.is_entry() && self.known_fork(at).is_none() && !branches.iter().any(is_recorded) {
            // Readers without a trail, such as an archive, may be at the same start. Only a record leads them back.
            branches.extend(resume.map(|fork| Branch { fork, seen: vec![at], until: None }));
        }
        Findings { branches, resume, lost_until }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::random_base;
    use std::time::Duration;

    fn at(incarnation: u64, number: u64) -> Position {
        Position { incarnation, number }
    }

    /// A log whose runs end at these positions.
    fn history(ends: &[Position]) -> History {
        let mut history = History::of_new_log();
        for end in ends {
            history.note_entry(*end, Duration::ZERO);
        }
        history
    }

    fn examine(history: &History, lineage: &Lineage, passed: &[Position], position: Position) -> Findings {
        let (&incarnation, _) = history.incarnations.last_key_value().expect("a run");
        let positions = Positions { history, lineage, stored: at(u64::MAX, 0), incarnation };
        positions.examine(&passed.iter().copied().collect(), position)
    }

    #[test]
    fn a_reader_of_this_log_reveals_nothing() {
        let (log, lineage) = (history(&[at(10, 5), at(20, 9)]), Lineage::default());
        for position in [Position::default(), at(20, 9), at(25, 0)] {
            assert_eq!(examine(&log, &lineage, &[at(10, 5), at(20, 9)], position), Findings::default(), "{position:?}");
        }
        assert_eq!(examine(&log, &lineage, &[at(10, 5)], at(20, 0)), Findings::default());
    }

    #[test]
    fn a_reader_that_returns_to_a_run_skips_the_part_that_it_has_read() {
        let (log, lineage) = (history(&[at(10, 5), at(20, 9)]), Lineage::default());
        let expected = Findings { resume: Some(at(20, 9)), ..Findings::default() };
        assert_eq!(examine(&log, &lineage, &[at(10, 5), at(20, 9)], at(20, 0)), expected);
    }

    #[test]
    fn a_reader_of_an_abandoned_branch_returns_to_the_fork_whatever_the_order_of_incarnations() {
        let (log, lineage) = (history(&[at(10, 5), at(20, 9), at(40, 3)]), Lineage::default());
        for (abandoned, end) in
            [(at(15, 7), at(20, 0)), (at(30, 7), LostRange::OPEN_END), (at(50, 7), LostRange::OPEN_END)]
        {
            let branch = Branch { fork: at(10, 5), seen: vec![at(10, 8), abandoned], until: Some(end) };
            let expected = Findings { branches: vec![branch], resume: Some(at(10, 5)), lost_until: Some(end) };
            assert_eq!(examine(&log, &lineage, &[at(10, 8)], abandoned), expected);
        }
    }

    #[test]
    fn a_reader_of_another_log_reads_the_runs_that_a_slow_clock_has_put_below_its_position() {
        let (log, lineage) = (history(&[at(10, 5), at(20, 9), at(41, 3)]), Lineage::default());
        let findings = examine(&log, &lineage, &[at(30, 2)], at(40, 7));
        assert_eq!((findings.resume, findings.lost_until), (Some(at(1, 0)), Some(LostRange::OPEN_END)));
        let many_runs: Vec<_> = (22..40).map(|incarnation| at(incarnation, 2)).collect();
        assert_eq!(examine(&log, &lineage, &many_runs, at(40, 7)).resume, None, "it may have read those runs");
    }

    #[test]
    fn a_repeated_incarnation_is_another_run() {
        let (base, mut lineage) = (random_base(7), Lineage::default());
        lineage.note_run(20, Run { id: 7, predecessor: at(10, 5), base, is_clock_behind: true });
        let findings = examine(&history(&[at(10, 5), at(20, base + 9)]), &lineage, &[at(10, 5)], at(20, 4));
        assert_eq!((findings.resume, findings.lost_until), (Some(at(10, 5)), Some(LostRange::OPEN_END)));
    }

    #[test]
    fn the_start_of_a_repeated_incarnation_is_not_shared() {
        let (base, mut lineage) = (random_base(7), Lineage::default());
        lineage.note_run(20, Run { id: 7, predecessor: at(15, 3), base, is_clock_behind: true });
        let log = history(&[at(10, 5), at(15, 3), at(20, base + 9)]);
        let findings = examine(&log, &lineage, &[at(10, 5), at(20, 0)], at(20, 2 * base + 4));
        assert_eq!(findings.resume, Some(at(10, 5)));
    }

    #[test]
    fn a_known_loss_is_not_recorded_again() {
        let (mut log, mut lineage) = (history(&[at(10, 5), at(20, 9)]), Lineage::default());
        log.note_gap(at(10, 5), at(20, 0));
        assert_eq!(examine(&log, &lineage, &[at(10, 8)], at(15, 7)), Findings::default());
        let branch = examine(&log, &lineage, &[at(10, 5)], at(30, 7)).branches.pop().expect("the gap ends below it");
        lineage.note_branch(at(20, 10), branch);
        assert_eq!(examine(&log, &lineage, &[at(10, 5)], at(30, 9)).branches, []);
    }
}
