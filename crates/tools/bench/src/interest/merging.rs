//! Measures how far merging reduces the roots of the covering forest, and what each change of the roots costs.
//!
//! 1. **Insert.** All subscriptions are inserted into a covering forest, and each change of its roots is merged.
//!    Imperfect merging observes one event before each insertion.
//! 2. **Compare.** The announced filters are compared with the roots by number, by size and by the events that they
//!    match. For imperfect merging, false positives are counted.
//! 3. **Remove.** A tenth of the subscriptions is removed and timed, then the rest. Nothing may remain announced.
//!
//! Changes are timed in thread CPU time, excluding the forest's own work.

use crate::clock::thread_time;
use crate::covering::{SELECTION_STREAM, Times, draw_removals};
use crate::random::Random;
use crate::report::{columns, format_number, microseconds, write_differences};
use crate::workload::Input;
use enroute_covering::{Forest, Merging, MergingConfig, RootChange};
use enroute_filter::{Conjunction, Event};
use serde::Serialize;
use std::fmt;
use std::sync::Arc;

/// Parameters of the benchmark.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Number of subscriptions.
    pub subscriptions: usize,
    /// How to merge.
    pub merging: MergingConfig,
    /// Number of events to compare. Imperfect merging is trained on other events.
    pub events: usize,
    /// Seed for selecting removals.
    pub seed: u64,
}

/// Results of the benchmark.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Number of inserted conjunctions, including duplicates.
    pub subscriptions: usize,
    /// The roots after all insertions.
    pub roots: Size,
    /// The announced filters after all insertions.
    pub announced: Size,
    /// The changes of the roots during insertion.
    pub insert: Changes,
    /// The changes of the roots during the timed removals.
    pub remove: Changes,
    /// The false-positive rate on the training events, as estimated by merging itself.
    pub estimated_false_interest: Option<f64>,
    /// The measured false-positive rate on the compared events.
    pub false_interest: f64,
    /// Failed correctness checks.
    pub differences: Vec<String>,
}

/// The size of a set of conjunctions.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Size {
    /// Number of conjunctions.
    pub filters: usize,
    /// Their total encoded size.
    pub bytes: usize,
}

/// Changes of the roots.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Changes {
    /// Time to merge a change.
    pub times: Times,
    /// Mean number of conjunctions announced or withdrawn per change.
    pub told: f64,
    /// Mean number of conjunctions that would be announced or withdrawn without merging.
    pub told_unmerged: f64,
    /// Mean announcement size per change.
    pub bytes: f64,
}

/// Runs the benchmark.
pub fn measure(input: &Input, plan: &Plan) -> Report {
    let subscriptions: Vec<Conjunction> = input.conjunctions().take(plan.subscriptions).collect();
    let mut events = input.events();
    let (mut forest, mut merging) = (Forest::new(), Merging::new(plan.merging));
    let mut differences = Vec::new();

    let insert = merged(&mut merging, 0..subscriptions.len(), |index, merging| {
        if plan.merging.imperfect.is_some()
            && let Some(event) = events.next()
        {
            // Any effect of the event is announced with the next change of the roots.
            merging.observe(&event);
        }
        forest.insert(index as u64, &subscriptions[index])
    });
    let (roots, announced) = (Size::of(forest.roots()), Size::of(merging.announced()));
    let false_interest = compare(&forest, &merging, plan, events, &mut differences);
    let estimated_false_interest = merging.false_interest();

    let mut live: Vec<usize> = (0..subscriptions.len()).collect();
    let leaving = draw_removals(&mut live, &mut Random::new(plan.seed, SELECTION_STREAM));
    let mut leave = |index| forest.remove(index as u64, &subscriptions[index]);
    let remove = merged(&mut merging, leaving, |index, _| leave(index));
    for index in live {
        merging.apply(&leave(index));
    }
    if merging.announced().len() > 0 {
        differences.push(format!("{} are announced when nothing is wanted", merging.announced().len()));
    }
    let subscriptions = subscriptions.len();
    Report { subscriptions, roots, announced, insert, remove, estimated_false_interest, false_interest, differences }
}

/// Runs the operations and times the merging of their changes. Operations that change no root are not counted.
fn merged(
    merging: &mut Merging,
    operations: impl IntoIterator<Item = usize>,
    mut operate: impl FnMut(usize, &mut Merging) -> RootChange,
) -> Changes {
    let mut times = Vec::new();
    let (mut told, mut told_unmerged, mut bytes) = (0, 0, 0);
    for operation in operations {
        let change = operate(operation, merging);
        if change.is_empty() {
            continue;
        }
        let start = thread_time();
        let announced = merging.apply(&change);
        times.push(microseconds(thread_time() - start));
        let parts = |change: &RootChange| [change.added.clone(), change.removed.clone()].concat();
        let size = Size::of(parts(&announced).iter().map(Arc::as_ref));
        told += size.filters;
        bytes += size.bytes;
        told_unmerged += parts(&change).len();
    }
    let [told, told_unmerged, bytes] = [told, told_unmerged, bytes].map(|sum| sum as f64 / times.len().max(1) as f64);
    Changes { times: Times::of(times), told, told_unmerged, bytes }
}

impl Size {
    fn of<'a>(conjunctions: impl Iterator<Item = &'a Conjunction>) -> Size {
        conjunctions.fold(Size { filters: 0, bytes: 0 }, |size, conjunction| Size {
            filters: size.filters + 1,
            bytes: size.bytes + conjunction.to_bytes().len(),
        })
    }
}

/// Returns the false-positive rate of the announced filters, and records any missed event as a difference.
fn compare(
    forest: &Forest,
    merging: &Merging,
    plan: &Plan,
    events: impl Iterator<Item = Event>,
    differences: &mut Vec<String>,
) -> f64 {
    let roots: Vec<&Conjunction> = forest.roots().collect();
    let announced: Vec<&Conjunction> = merging.announced().collect();
    let mut unneeded = 0;
    for event in events.take(plan.events) {
        let matches = |conjunctions: &[&Conjunction]| conjunctions.iter().any(|one| one.matches(&event));
        match (matches(&roots), matches(&announced)) {
            (true, true) | (false, false) => {}
            (true, false) => differences.push(format!("wanted but not announced: {event:?}")),
            (false, true) if plan.merging.imperfect.is_some() => unneeded += 1,
            (false, true) => differences.push(format!("announced but not wanted: {event:?}")),
        }
    }
    f64::from(unneeded) / plan.events.max(1) as f64
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { subscriptions, roots, announced, false_interest, .. } = self;
        writeln!(f, "{subscriptions} subscriptions")?;
        writeln!(f, "{} roots of {} bytes", roots.filters, roots.bytes)?;
        writeln!(f, "{} announced of {} bytes", announced.filters, announced.bytes)?;
        if let Some(estimate) = self.estimated_false_interest {
            writeln!(f, "false interest {} (estimated {})", format_number(*false_interest), format_number(estimate))?;
        }
        let titles = ["changes", "mean us", "p50", "p99", "max", "told", "unmerged", "bytes"];
        writeln!(f, "{:<8}{}", "", columns(9, titles))?;
        for (name, changes) in [("insert", &self.insert), ("remove", &self.remove)] {
            let figures = columns(9, [changes.told, changes.told_unmerged, changes.bytes].map(format_number));
            writeln!(f, "{name:<8}{:>9}{}{figures}", changes.times.operations, changes.times.columns())?;
        }
        write_differences(f, &self.differences)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::Workload;
    use enroute_covering::Budget;

    #[test]
    fn all_workloads_are_right_when_small() {
        for workload in [Workload::W1b, Workload::W3, Workload::Flights] {
            for imperfect in [None, Some(Budget { filters: 50, false_interest: 0.05 })] {
                let merging = MergingConfig { perfect: true, imperfect };
                let plan = Plan { subscriptions: 600, merging, events: 200, seed: 1 };
                let report = measure(&workload.open(1), &plan);
                assert_eq!(report.differences, [""; 0], "{}", workload.name());
                assert!(report.announced.filters <= report.roots.filters);
                assert!(report.estimated_false_interest.is_none_or(|estimate| estimate <= 0.05));
            }
        }
    }
}
