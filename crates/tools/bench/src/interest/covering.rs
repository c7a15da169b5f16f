//! Measures the time and memory that the covering forest needs per subscription.
//!
//! 1. **Insert.** All subscriptions are inserted one by one. The memory figure excludes the subscriptions themselves.
//! 2. **Compare.** Further subscriptions are inserted and removed again, and also looked up by scanning the roots. The
//!    scan skips roots by a 64-bit signature of their attributes.
//! 3. **Remove.** A random tenth is removed and timed, then the rest. The forest must end up empty.
//! 4. **Storm.** Among 80,000 subscriptions, 20 roots with 2,100 children each are removed one by one. No child covers
//!    another, so all of them become roots.
//!
//! Each operation is timed in thread CPU time, including the two clock readings. After step 1 and during step 3, a
//! sample is compared with all other subscriptions to verify the roots.

use crate::allocation::live_bytes;
use crate::clock::thread_time;
use crate::driver::count;
use crate::random::Random;
use crate::report::{columns, format_number, microseconds, percentile, write_differences};
use crate::workload::Input;
use enroute_covering::{Forest, covers};
use enroute_filter::{Comparison, Conjunction, Constraint};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

/// One in this many subscriptions is removed while removals are timed.
const TIMED_REMOVAL_DIVISOR: usize = 10;
/// The scan stops after this much CPU time.
const SCAN_TIME_LIMIT: Duration = Duration::from_secs(5);
/// Maximum number of operations that are compared with the scan.
const MAX_COMPARISONS: usize = 10_000;
/// The random stream that selects removals and samples.
pub(crate) const SELECTION_STREAM: u64 = 4;

const STORM_ROOTS: i64 = 20;
const STORM_CHILDREN: i64 = 2_100;
const STORM_SUBSCRIPTIONS: i64 = 80_000;

/// Parameters of the benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Plan {
    /// Number of subscriptions
    #[arg(long, default_value_t = 1_000_000, value_parser = count(1..))]
    pub subscriptions: usize,
    /// Number of subscriptions, and of roots, to verify against all others
    #[arg(long, default_value_t = 50)]
    pub checked: usize,
    /// Seed for selecting removals and samples.
    #[arg(skip)]
    pub seed: u64,
}

/// Results of the benchmark.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Number of inserted conjunctions, including duplicates.
    pub subscriptions: usize,
    /// Number of roots after all insertions.
    pub roots: usize,
    /// Times of all insertions.
    pub insert: Times,
    /// Times of the first tenth of the removals.
    pub remove: Times,
    /// Memory per subscription, excluding the subscription itself.
    pub bytes_per_subscription: f64,
    /// The forest compared with a scan.
    pub scan: Comparisons,
    /// The removal storm, step 4 of the benchmark.
    pub storm: Storm,
    /// Failed correctness checks.
    pub differences: Vec<String>,
}

/// Distribution of the time per operation, in microseconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Times {
    /// Number of operations.
    pub operations: usize,
    /// The mean time.
    pub mean: f64,
    /// The median time.
    pub percentile_50: f64,
    /// The 99th percentile.
    pub percentile_99: f64,
    /// The longest time.
    pub maximum: f64,
}

/// Insertions into the forest compared with the equivalent lookups by a scan.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Comparisons {
    /// Number of insertions.
    pub operations: usize,
    /// Mean time of an insertion into the forest.
    pub forest_microseconds: f64,
    /// Mean time of a scan for a covering root or, if there is none, for all covered roots.
    pub scan_microseconds: f64,
    /// Speed-up of the forest over the scan.
    pub times_faster: f64,
}

/// The removal storm.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Storm {
    /// Total time of the removals.
    pub milliseconds: f64,
    /// Time of the slowest removal.
    pub slowest_milliseconds: f64,
}

/// Runs the benchmark.
pub fn measure(input: &Input, plan: &Plan) -> Report {
    let mut stream = input.conjunctions();
    let subscriptions: Vec<Conjunction> = stream.by_ref().take(plan.subscriptions).collect();
    let mut random = Random::new(plan.seed, SELECTION_STREAM);
    let mut differences = Vec::new();
    let mut forest = Forest::new();

    let bytes_before = live_bytes();
    let insert = timed(0..subscriptions.len(), |index| drop(forest.insert(index as u64, &subscriptions[index])));
    let bytes = live_bytes().saturating_sub(bytes_before);
    let roots = forest.root_count();
    let mut live: Vec<usize> = (0..subscriptions.len()).collect();
    check("all inserted", &forest, &subscriptions, &live, plan.checked, &mut random, &mut differences);

    let scan = compare(&mut forest, stream, &mut differences);

    let leaving = draw_removals(&mut live, &mut random);
    let remove = timed(leaving, |index| drop(forest.remove(index as u64, &subscriptions[index])));
    check("some removed", &forest, &subscriptions, &live, plan.checked, &mut random, &mut differences);
    for index in live {
        forest.remove(index as u64, &subscriptions[index]);
    }
    if !forest.is_empty() {
        differences.push(format!("{} conjunctions are left when all have been removed", forest.len()));
    }
    Report {
        subscriptions: subscriptions.len(),
        roots,
        insert,
        remove,
        bytes_per_subscription: bytes as f64 / subscriptions.len() as f64,
        scan,
        storm: storm(&mut differences),
        differences,
    }
}

fn timed(operations: impl IntoIterator<Item = usize>, mut operate: impl FnMut(usize)) -> Times {
    let time = |index| {
        let start = thread_time();
        operate(index);
        microseconds(thread_time() - start)
    };
    Times::of(operations.into_iter().map(time).collect())
}

/// Takes the subscriptions whose removal is timed out of `live`.
pub(crate) fn draw_removals(live: &mut Vec<usize>, random: &mut Random) -> Vec<usize> {
    (0..live.len().div_ceil(TIMED_REMOVAL_DIVISOR)).map(|_| live.swap_remove(random.below(live.len()))).collect()
}

impl Times {
    /// The mean, p50, p99 and maximum as table columns.
    pub(crate) fn columns(&self) -> String {
        columns(9, [self.mean, self.percentile_50, self.percentile_99, self.maximum].map(format_number))
    }

    pub(crate) fn of(mut times: Vec<f64>) -> Times {
        times.sort_unstable_by(f64::total_cmp);
        let at = |percent| percentile(&times, percent).unwrap_or_default();
        Times {
            operations: times.len(),
            mean: times.iter().sum::<f64>() / times.len().max(1) as f64,
            percentile_50: at(50),
            percentile_99: at(99),
            maximum: at(100),
        }
    }
}

/// Verifies for a sample that a subscription is a root exactly if no other subscription covers it.
fn check(
    when: &str,
    forest: &Forest,
    subscriptions: &[Conjunction],
    live: &[usize],
    count: usize,
    random: &mut Random,
    differences: &mut Vec<String>,
) {
    let roots: BTreeSet<&Conjunction> = forest.roots().collect();
    if roots.len() != forest.root_count() {
        differences.push(format!("{when}: {} roots are {}", forest.root_count(), roots.len()));
    }
    let mut sample: Vec<&Conjunction> = (0..count).map(|_| &subscriptions[*random.pick(live)]).collect();
    // Sample the roots separately, because there may be few of them.
    let some_roots: Vec<&Conjunction> = roots.iter().copied().collect();
    sample.extend((0..count).map(|_| *random.pick(&some_roots)));
    for conjunction in sample {
        let is_covered = live.iter().map(|&index| &subscriptions[index]).any(|other| {
            // Patterns can cover each other. The smaller conjunction is then the root.
            covers(other, conjunction) && other != conjunction && (other < conjunction || !covers(conjunction, other))
        });
        if is_covered == roots.contains(conjunction) {
            let is = if is_covered { "is a root though covered" } else { "is no root though nothing covers it" };
            differences.push(format!("{when}: {conjunction:?} {is}"));
        }
    }
}

/// The roots as a list with signatures.
struct Scan<'a> {
    signatures: Vec<u64>,
    roots: Vec<&'a Conjunction>,
}

impl<'a> Scan<'a> {
    fn of(forest: &'a Forest) -> Scan<'a> {
        let roots: Vec<&Conjunction> = forest.roots().collect();
        Scan { signatures: roots.iter().map(|root| signature(root)).collect(), roots }
    }

    /// Whether a root covers the conjunction, and if not, how many it covers.
    fn look_up(&self, conjunction: &Conjunction) -> (bool, usize) {
        let mine = signature(conjunction);
        let pairs = || self.signatures.iter().zip(&self.roots);
        if pairs().any(|(theirs, root)| theirs & !mine == 0 && covers(root, conjunction)) {
            return (true, 0);
        }
        let covered = pairs().filter(|(theirs, root)| mine & !**theirs == 0 && covers(conjunction, root));
        (false, covered.count())
    }
}

/// A hash bit for each attribute. Attributes may collide.
fn signature(conjunction: &Conjunction) -> u64 {
    conjunction.constraints().iter().fold(0, |bits, constraint| {
        let mut hasher = DefaultHasher::new();
        constraint.attribute().hash(&mut hasher);
        bits | 1 << (hasher.finish() % 64)
    })
}

/// Looks further subscriptions up in a scan, then inserts each into the forest and removes it again.
fn compare(
    forest: &mut Forest,
    further: impl Iterator<Item = Conjunction>,
    differences: &mut Vec<String>,
) -> Comparisons {
    const NEW_OWNER: u64 = u64::MAX;
    let mut scanning = Duration::ZERO;
    let scan = Scan::of(forest);
    let mut looked_up = Vec::new();
    for conjunction in further.take(MAX_COMPARISONS) {
        let start = thread_time();
        let found = scan.look_up(&conjunction);
        scanning += thread_time() - start;
        looked_up.push((conjunction, found));
        if scanning > SCAN_TIME_LIMIT {
            break;
        }
    }
    let mut inserting = Duration::ZERO;
    for (conjunction, (is_covered, covered)) in &looked_up {
        let start = thread_time();
        let change = forest.insert(NEW_OWNER, conjunction);
        inserting += thread_time() - start;
        if (change.added.is_empty(), change.removed.len()) != (*is_covered, *covered) {
            differences.push(format!("the scan finds {is_covered}, {covered} for {conjunction:?}: {change:?}"));
        }
        forest.remove(NEW_OWNER, conjunction);
    }
    let operations = looked_up.len();
    let [scan_microseconds, forest_microseconds] =
        [scanning, inserting].map(|time| microseconds(time) / operations as f64);
    let times_faster = scan_microseconds / forest_microseconds;
    Comparisons { operations, forest_microseconds, scan_microseconds, times_faster }
}

fn storm(differences: &mut Vec<String>) -> Storm {
    let topic = |topic: i64| Constraint::compare("topic", Comparison::Eq, topic);
    let one_of = |index: i64, topics: i64| {
        let constraints = [
            topic(index % topics),
            Constraint::compare("account", Comparison::Eq, index / topics),
            Constraint::compare("amount", Comparison::Ge, index * 7_919 % 10_007),
        ];
        Conjunction::new(constraints).expect("constraints on different attributes")
    };
    let cover = |index: i64| Conjunction::new([topic(index)]).expect("one constraint");
    let mut forest = Forest::new();
    for index in 0..STORM_ROOTS * STORM_CHILDREN {
        forest.insert(1, &one_of(index, STORM_ROOTS));
    }
    for index in STORM_ROOTS * STORM_CHILDREN..STORM_SUBSCRIPTIONS - STORM_ROOTS {
        let other = [topic(index), Constraint::compare("amount", Comparison::Ge, index * 7_919 % 10_007)];
        forest.insert(2, &Conjunction::new(other).expect("constraints on different attributes"));
    }
    for index in 0..STORM_ROOTS {
        forest.insert(3, &cover(index));
    }
    let remove = |index| {
        let revealed = forest.remove(3, &cover(index as i64)).added.len();
        if revealed != STORM_CHILDREN as usize {
            differences.push(format!("a root of the storm reveals {revealed} children"));
        }
    };
    let times = timed(0..STORM_ROOTS as usize, remove);
    Storm { milliseconds: times.mean * STORM_ROOTS as f64 / 1e3, slowest_milliseconds: times.maximum / 1e3 }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { subscriptions, roots, bytes_per_subscription, scan, storm, .. } = self;
        let bytes = format_number(*bytes_per_subscription);
        writeln!(f, "{subscriptions} subscriptions, {roots} roots, {bytes} bytes a subscription beyond itself")?;
        writeln!(f, "{:<8}{:>11}{:>9}{:>9}{:>9}{:>9}", "", "operations", "mean us", "p50", "p99", "max")?;
        for (name, times) in [("insert", &self.insert), ("remove", &self.remove)] {
            writeln!(f, "{name:<8}{:>11}{}", times.operations, times.columns())?;
        }
        let [forest, scanned, faster] =
            [scan.forest_microseconds, scan.scan_microseconds, scan.times_faster].map(format_number);
        let count = scan.operations;
        writeln!(f, "{count} insertions: {forest} us, by a scan with signatures {scanned} us; {faster} times faster")?;
        let [all, max] = [storm.milliseconds, storm.slowest_milliseconds].map(format_number);
        writeln!(
            f,
            "storm: {STORM_ROOTS} roots over {STORM_CHILDREN} each removed in {all} ms, the slowest in {max} ms"
        )?;
        write_differences(f, &self.differences)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::Workload;

    #[test]
    fn all_workloads_are_right_when_small() {
        for workload in [Workload::W1b, Workload::W2, Workload::W3, Workload::W4, Workload::Flights] {
            let plan = Plan { subscriptions: enroute_testkit::size(150, 400), checked: 100, seed: 1 };
            let report = measure(&workload.open(1), &plan);
            assert_eq!(report.differences, [""; 0], "{}", workload.name());
            assert!(report.roots > 0);
        }
    }
}
