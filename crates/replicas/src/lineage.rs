//! The runs of an event log, by which two replicas see whether their logs have diverged.
//!
//! An event log takes only committed entries, so of two replicas' logs one continues the other. That fails only if a
//! replica was rolled back, and has helped to elect a leader that lacks committed entries. Raft's own ids cannot show
//! this reliably: the replica has forgotten its terms too, and a snapshot replaces the entries that differ.

use enroute_log::Position;
use serde::{Deserialize, Serialize};

/// The most runs that are remembered. Every report carries them.
const MAX_RUNS: usize = 64;

/// The entries of one incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    incarnation: u64,
    /// The number of its first entry, if that is known. It is random if the incarnation may have been used before.
    first: Option<u64>,
    last: u64,
}

/// The latest runs, oldest first and without omissions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage(Vec<Run>);

impl Lineage {
    /// The lineage of a log of which only the last position is known.
    pub(crate) fn ending_at(last: Position) -> Lineage {
        Lineage(vec![Run { incarnation: last.life, first: None, last: last.number }])
    }

    /// Adds a committed entry. A restart applies some entries again, which changes nothing.
    pub(crate) fn note(&mut self, Position { life: incarnation, number }: Position) {
        match self.0.iter().rposition(|run| run.incarnation <= incarnation) {
            Some(index) if self.0[index].incarnation == incarnation => {
                self.0[index].last = self.0[index].last.max(number);
            }
            Some(index) => {
                self.0.insert(index + 1, Run { incarnation, first: Some(number), last: number });
                self.0.drain(..self.0.len().saturating_sub(MAX_RUNS));
            }
            None => {}
        }
    }

    /// Takes another record of the same log if that reaches further.
    pub(crate) fn keep_longer(&mut self, other: Lineage) {
        if other.ends().last() > self.ends().last() {
            *self = other;
        }
    }

    /// The last position of each run.
    pub(crate) fn ends(&self) -> impl Iterator<Item = Position> {
        self.0.iter().map(|run| Position { life: run.incarnation, number: run.last })
    }

    /// Whether the runs that both remember show that neither log continues the other.
    pub(crate) fn diverges_from(&self, other: &Lineage) -> bool {
        let start = [self, other].iter().filter_map(|it| it.0.first()).map(|run| run.incarnation).max();
        let [own, others] = [self, other].map(|it| &it.0[it.0.partition_point(|run| Some(run.incarnation) < start)..]);
        own.iter().zip(others).enumerate().any(|(index, (one, other))| {
            let shorter = if one.last < other.last { own } else { others };
            one.incarnation != other.incarnation
                || one.first.zip(other.first).is_some_and(|(one, other)| one != other)
                || (one.last != other.last && index + 1 < shorter.len())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(entries: &[(u64, u64)]) -> Lineage {
        let mut positions = entries.iter().map(|&(life, number)| Position { life, number });
        let mut lineage = positions.next().map(Lineage::ending_at).unwrap_or_default();
        for at in positions {
            lineage.note(at);
        }
        lineage
    }

    #[test]
    fn no_two_parts_of_one_log_diverge() {
        let log: Vec<_> = (1..MAX_RUNS as u64 + 9).flat_map(|life| [(life, 1), (life, 2)]).collect();
        let starts = (0..log.len()).step_by(13);
        let ranges = starts.flat_map(|start| (start..=log.len()).step_by(9).map(move |end| start..end));
        let parts: Vec<_> = ranges.map(|range| of(&log[range])).collect();
        assert!(parts.iter().all(|one| parts.iter().all(|other| !one.diverges_from(other))));
        assert_eq!(of(&log.repeat(2)), of(&log));
    }

    #[test]
    fn a_shortened_a_missing_or_a_repeated_run_diverges() {
        let intact = of(&[(10, 5), (20, 1), (20, 9)]);
        let others: [&[_]; 5] = [
            &[(10, 5), (20, 1), (20, 8), (30, 1)],
            &[(10, 4), (20, 1), (20, 9)],
            &[(10, 5), (30, 1)],
            &[(10, 5), (15, 1)],
            &[(10, 5), (20, 7 << 32)],
        ];
        for other in others.map(of) {
            assert!(intact.diverges_from(&other) && other.diverges_from(&intact), "{other:?}");
        }
    }
}
