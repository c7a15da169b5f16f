//! Compares matching engines on one workload.
//!
//! 1. **Slowest update.** Each engine is built with interleaved removals, and each operation is timed in thread CPU
//!    time. This comes first, because the allocator might otherwise release another engine's memory during an update.
//! 2. **Build.** The engines insert the same subscriptions in alternating batches. A batch is timed as a whole, in
//!    thread CPU time. The memory that remains after its filters are dropped counts as the engine's. If the workload
//!    has earlier traffic, the engines match it after the first batch.
//! 3. **Match.** A warm-up round finds how many events each engine can match within the time limit. The timed rounds
//!    alternate between the engines, so that noise affects all of them. Each round starts with as many untimed events,
//!    so that the CPU caches reflect this engine's work and not the previous engine's. Events are timed by the wall
//!    clock, because an engine may use several threads. Only each event's minimum and median over the rounds count,
//!    which filters out interruptions.
//! 4. **Remove.** Some subscriptions are removed in random order, in batches that are timed in thread CPU time.
//!
//! The first events are checked against [`Filter::matches`] of every subscription, before and after the removals. All
//! events of the warm-up round are also compared between the engines.

use crate::allocation::live_bytes;
use crate::clock::thread_time;
use crate::contender::{self, A_TREE, Contender, NAIVE, SCAN};
use crate::driver::count;
use crate::random::Random;
use crate::report::{EngineReport, Report};
use crate::workload::Input;
use clap::builder::TypedValueParser;
use enroute_filter::{Event, Filter};
use enroute_matcher::SubscriptionId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::xxh3_64;

const BATCH_SIZE: usize = 1_024;
/// This many events fill the samples of an engine that adapts to them.
const EARLIER_EVENTS: usize = 2_048;
/// Maximum number of subscriptions to remove.
const MAX_REMOVALS: usize = 100_000;
/// Insertions per removal in the build that finds the slowest update.
const INSERTS_PER_REMOVAL: usize = 10;
/// The search for an engine's slowest update is abandoned after this time.
const SLOWEST_UPDATE_TIMEOUT: Duration = Duration::from_secs(60);
/// The random stream that selects removals.
const REMOVAL_STREAM: u64 = 3;

/// Parameters of the benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Plan {
    /// The engines, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "enroute,naive", value_parser = contender::parse_name)]
    pub engines: Vec<&'static str>,
    /// Number of subscriptions
    #[arg(long, default_value_t = 100_000, value_parser = count(1..))]
    pub subscriptions: usize,
    /// Maximum number of events; slow engines get fewer
    #[arg(long, default_value_t = 2_000, value_parser = count(1..))]
    pub events: usize,
    /// Number of events that are also checked against each filter individually
    #[arg(long, default_value_t = 32)]
    pub checked: usize,
    /// Number of timed rounds over the events
    #[arg(long, default_value_t = 5, value_parser = count(1..=1_000))]
    pub rounds: usize,
    /// Seconds that one engine may take for matching, and again for removing
    #[arg(long = "seconds", value_name = "SECONDS", default_value = "10", value_parser = seconds())]
    pub time: Duration,
    /// Seconds that one engine may take to insert all subscriptions before it is abandoned
    #[arg(long = "build-seconds", value_name = "SECONDS", default_value = "600", value_parser = seconds())]
    pub build_time: Duration,
    /// Whether to find the slowest update, for the engines that complete all updates within a minute.
    #[arg(long = "no-slowest", action = clap::ArgAction::SetFalse, help = "Skip the search for the slowest update")]
    pub slowest: bool,
    /// Seed for selecting removals.
    #[arg(skip)]
    pub seed: u64,
}

fn seconds() -> impl TypedValueParser<Value = Duration> {
    clap::value_parser!(u32).range(1..).map(|seconds| Duration::from_secs(seconds.into()))
}

/// Runs the benchmark. Wrong results are listed in the report.
///
/// # Panics
/// If an engine of the plan is not in [`contender::names`], or rejects a subscription.
pub fn measure(input: &Input, plan: &Plan) -> Report {
    // The second half warms the caches before each timed round.
    let events: Vec<Event> = input.events().take(2 * plan.events).collect();
    let (expected_matches, passed_over) = expected_matches(input, plan, &events[..plan.checked.min(plan.events)]);
    let slowest = |name| if plan.slowest { slowest_updates(input, plan, name) } else { None };
    let run = |&name| Run { slowest: slowest(name), ..Run::new(name, input) };
    let mut runs: Vec<Run> = plan.engines.iter().map(run).collect();
    build(input, plan, &mut runs);
    for run in &mut runs {
        run.warm_up(&events, plan, &expected_matches);
    }
    for _ in 0..plan.rounds {
        for run in &mut runs {
            run.round(plan.events);
        }
    }
    compare(&mut runs);
    for run in &mut runs {
        run.remove(plan, &expected_matches);
        // Free the engine, because only its figures are still needed.
        run.contender = None;
    }
    let engines = runs.iter().map(|run| run.report(&runs)).collect();
    Report { subscriptions: plan.subscriptions, passed_over, events: plan.events, rounds: plan.rounds, engines }
}

/// Returns a test for whether every engine of the plan supports a filter.
fn is_supported(input: &Input, plan: &Plan) -> Box<dyn Fn(&Filter) -> bool> {
    #[cfg(feature = "a-tree")]
    if plan.engines.contains(&A_TREE) {
        let language = crate::atree::Language::new(&input.attributes());
        return Box::new(move |filter| language.expression(filter).is_some());
    }
    let _ = (input, plan);
    Box::new(|_| true)
}

/// The endless sequence of subscriptions that every engine of the plan supports, with ids from 0.
fn subscriptions<'a>(input: &'a Input, plan: &Plan) -> impl Iterator<Item = (SubscriptionId, Filter)> + use<'a> {
    (0..).map(SubscriptionId).zip(input.subscriptions().filter(is_supported(input, plan)))
}

/// Computes each event's expected matches with [`Filter::matches`], and counts the unsupported filters that were
/// skipped.
fn expected_matches(input: &Input, plan: &Plan, events: &[Event]) -> (Vec<Vec<SubscriptionId>>, usize) {
    let is_supported = is_supported(input, plan);
    let mut expected_matches = vec![Vec::new(); events.len()];
    let (mut taken, mut passed_over) = (0, 0);
    for filter in input.subscriptions() {
        if taken == plan.subscriptions {
            break;
        } else if !is_supported(&filter) {
            passed_over += 1;
            continue;
        }
        for (event, matching) in events.iter().zip(&mut expected_matches) {
            if filter.matches(event) {
                matching.push(SubscriptionId(taken as u64));
            }
        }
        taken += 1;
    }
    (expected_matches, passed_over)
}

/// Inserts the subscriptions into all engines, a batch at a time.
fn build(input: &Input, plan: &Plan, runs: &mut [Run]) {
    let mut streams: Vec<_> = runs.iter().map(|_| subscriptions(input, plan)).collect();
    let earlier: Vec<Event> = input.earlier_events().take(EARLIER_EVENTS).collect();
    for first in (0..plan.subscriptions).step_by(BATCH_SIZE) {
        let count = BATCH_SIZE.min(plan.subscriptions - first);
        for (run, stream) in runs.iter_mut().zip(&mut streams) {
            run.insert(stream, count, plan.build_time);
            if first == 0 {
                run.observe(&earlier);
            }
        }
    }
    for run in runs {
        run.is_complete = run.contender.is_some();
    }
}

/// Compares each event's results with those of the simplest engine that matched it.
fn compare(runs: &mut [Run]) {
    let mut order: Vec<usize> = (0..runs.len()).collect();
    order.sort_by_key(|index| match runs[*index].name {
        SCAN => 0,
        NAIVE => 1,
        _ => 2,
    });
    let longest = runs.iter().map(|run| run.digests.len()).max().unwrap_or(0);
    for event in 0..longest {
        let mut found = order.iter().filter(|index| event < runs[**index].digests.len());
        let Some(reference) = found.next() else { continue };
        let (name, digest) = (runs[*reference].name, runs[*reference].digests[event]);
        let others: Vec<usize> = found.copied().collect();
        for other in others {
            if runs[other].digests[event] != digest {
                runs[other].differences.push(format!("event {event}: not what {name} finds"));
            }
        }
    }
}

/// One engine, and its figures so far.
#[derive(Default)]
pub(crate) struct Run {
    pub(crate) name: &'static str,
    /// `None` once the engine has timed out or finished.
    contender: Option<Box<dyn Contender>>,
    /// Whether all subscriptions were inserted.
    pub(crate) is_complete: bool,
    pub(crate) inserted: usize,
    pub(crate) inserting: Duration,
    /// Memory that the insertions left allocated.
    pub(crate) bytes: i64,
    /// A hash of the matched ids for each event of the warm-up round.
    digests: Vec<u64>,
    pub(crate) matches: usize,
    /// Matching times, indexed by round and event.
    pub(crate) times: Vec<Vec<Duration>>,
    pub(crate) removed: usize,
    pub(crate) removing: Duration,
    /// The slowest insertion and the slowest removal.
    pub(crate) slowest: Option<[Duration; 2]>,
    /// Failed correctness checks.
    pub(crate) differences: Vec<String>,
}

impl Run {
    fn new(name: &'static str, input: &Input) -> Run {
        let contender = contender::open(name, &input.attributes());
        assert!(contender.is_some(), "no engine is called {name}");
        Run { name, contender, ..Run::default() }
    }

    /// Inserts the next `count` subscriptions, unless the engine has timed out.
    fn insert(
        &mut self,
        stream: &mut impl Iterator<Item = (SubscriptionId, Filter)>,
        count: usize,
        build_time: Duration,
    ) {
        let Some(contender) = &mut self.contender else { return };
        let bytes_before = live_bytes();
        contender.load(stream.take(count).collect());
        let start = thread_time();
        for index in 0..count {
            contender.insert(index);
        }
        self.inserting += thread_time() - start;
        contender.load(Vec::new());
        self.bytes += live_bytes() as i64 - bytes_before as i64;
        self.inserted += count;
        if self.inserting > build_time {
            self.contender = None;
        }
    }

    /// Matches events without timing them.
    fn observe(&mut self, events: &[Event]) {
        let Some(contender) = &mut self.contender else { return };
        contender.prepare(events);
        let mut found = Vec::new();
        for event in 0..events.len() {
            contender.matches(event, &mut found);
        }
    }

    /// Matches as many events as the time limit allows, and checks each result.
    fn warm_up(&mut self, events: &[Event], plan: &Plan, expected_matches: &[Vec<SubscriptionId>]) {
        let Some(contender) = &mut self.contender else { return };
        contender.prepare(events);
        let time = plan.time / (2 * plan.rounds as u32 + 1);
        let mut taken = Duration::ZERO;
        let mut found = Vec::new();
        for event in 0..plan.events {
            let start = Instant::now();
            contender.matches(event, &mut found);
            taken += start.elapsed();
            found.sort_unstable();
            self.matches += found.len();
            let bytes: Vec<u8> = found.iter().flat_map(|id| id.0.to_le_bytes()).collect();
            self.digests.push(xxh3_64(&bytes));
            if expected_matches.get(event).is_some_and(|expected| found != *expected) {
                self.differences.push(format!("event {event}: not what Filter::matches finds"));
            }
            if taken > time {
                break;
            }
        }
    }

    /// Times the events of the warm-up round, after warming the caches with the events from index `others` on.
    fn round(&mut self, others: usize) {
        let Some(contender) = &mut self.contender else { return };
        let mut found = Vec::new();
        for event in 0..self.digests.len() {
            contender.matches(others + event, &mut found);
        }
        let times = (0..self.digests.len()).map(|event| {
            let start = Instant::now();
            contender.matches(event, &mut found);
            start.elapsed()
        });
        self.times.push(times.collect());
    }

    /// Removes some subscriptions, and checks that exactly those are gone.
    fn remove(&mut self, plan: &Plan, expected_matches: &[Vec<SubscriptionId>]) {
        let Some(contender) = &mut self.contender else { return };
        let mut random = Random::new(plan.seed, REMOVAL_STREAM);
        let count = MAX_REMOVALS.min(plan.subscriptions.div_ceil(2));
        let mut ids: Vec<usize> = (0..plan.subscriptions).collect();
        for place in 0..count {
            ids.swap(place, random.between(place, plan.subscriptions - 1));
        }
        for batch in ids[..count].chunks(BATCH_SIZE) {
            let start = thread_time();
            for id in batch {
                contender.remove(SubscriptionId(*id as u64));
            }
            self.removing += thread_time() - start;
            self.removed += batch.len();
            if self.removing > plan.time {
                break;
            }
        }
        if !contender.survives_removal() {
            return;
        }
        let removed: BTreeSet<u64> = ids[..self.removed].iter().map(|id| *id as u64).collect();
        let mut found = Vec::new();
        for (event, before) in expected_matches.iter().enumerate().take(self.digests.len()) {
            contender.matches(event, &mut found);
            found.sort_unstable();
            if !before.iter().filter(|id| !removed.contains(&id.0)).eq(&found) {
                self.differences.push(format!("event {event}: not what Filter::matches finds after removals"));
            }
        }
    }

    /// Each event's minimum and median time over the rounds.
    pub(crate) fn least_and_median_times(&self) -> Vec<(Duration, Duration)> {
        let of_event = |event| {
            let mut times: Vec<Duration> = self.times.iter().map(|round| round[event]).collect();
            times.sort_unstable();
            (times[0], times[times.len() / 2])
        };
        (0..self.times.first().map_or(0, Vec::len)).map(of_event).collect()
    }

    fn report(&self, all: &[Run]) -> EngineReport {
        let references = all.iter().filter(|run| [NAIVE, A_TREE].contains(&run.name) && run.name != self.name);
        let ratio = |run: &Run| {
            let (mine, theirs) = (self.least_and_median_times(), run.least_and_median_times());
            let common = mine.len().min(theirs.len());
            let sum = |times: &[(Duration, Duration)]| {
                times[..common].iter().map(|(least, _)| least.as_secs_f64()).sum::<f64>()
            };
            (common > 0).then(|| (run.name.to_owned(), sum(&theirs) / sum(&mine)))
        };
        let times_faster: BTreeMap<String, f64> = references.filter_map(ratio).collect();
        EngineReport::new(self, times_faster)
    }
}

/// Builds an engine to the planned size and returns the CPU time of its slowest insertion and slowest removal, or
/// `None` on timeout.
fn slowest_updates(input: &Input, plan: &Plan, name: &str) -> Option<[Duration; 2]> {
    let mut contender = contender::open(name, &input.attributes()).expect("every engine of a plan is there");
    let mut random = Random::new(plan.seed, REMOVAL_STREAM);
    let mut stream = subscriptions(input, plan);
    let mut live: Vec<SubscriptionId> = Vec::with_capacity(plan.subscriptions);
    let mut slowest = [Duration::ZERO; 2];
    let mut inserted = 0_usize;
    let begin = thread_time();
    while live.len() < plan.subscriptions {
        if thread_time() - begin > SLOWEST_UPDATE_TIMEOUT {
            return None;
        }
        let batch: Vec<_> = stream.by_ref().take(BATCH_SIZE.min(plan.subscriptions - live.len())).collect();
        let ids: Vec<SubscriptionId> = batch.iter().map(|(id, _)| *id).collect();
        contender.load(batch);
        for (index, id) in ids.into_iter().enumerate() {
            let start = thread_time();
            contender.insert(index);
            slowest[0] = slowest[0].max(thread_time() - start);
            live.push(id);
            inserted += 1;
            if inserted.is_multiple_of(INSERTS_PER_REMOVAL) {
                let victim = live.swap_remove(random.below(live.len()));
                let start = thread_time();
                contender.remove(victim);
                slowest[1] = slowest[1].max(thread_time() - start);
            }
        }
    }
    Some(slowest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::Workload;

    fn plan() -> Plan {
        Plan {
            engines: vec![SCAN],
            subscriptions: 200,
            events: 20,
            checked: 20,
            rounds: 1,
            time: Duration::from_secs(3_600),
            build_time: Duration::from_secs(3_600),
            slowest: false,
            seed: 1,
        }
    }

    #[test]
    fn a_mismatch_is_blamed_on_the_more_complex_engine() {
        let input = Workload::W2.open(1);
        let mut runs = ["counting", SCAN, NAIVE].map(|name| Run::new(name, &input));
        runs[0].digests = vec![1, 5, 3, 8];
        runs[1].digests = vec![1, 2];
        runs[2].digests = vec![1, 2, 4];
        compare(&mut runs);
        assert_eq!(runs[0].differences, ["event 1: not what scan finds", "event 2: not what naive finds"]);
        assert!(runs[1].differences.is_empty() && runs[2].differences.is_empty());
    }

    #[test]
    fn a_wrong_result_is_reported_before_and_after_removals() {
        let (input, plan) = (Workload::W4b.open(1), plan());
        let events: Vec<Event> = input.events().take(plan.events).collect();
        let (mut expected_matches, _) = expected_matches(&input, &plan, &events);
        let differences_if_true = |expected_matches: &[Vec<SubscriptionId>]| {
            let mut runs = [Run::new(SCAN, &input)];
            build(&input, &plan, &mut runs);
            runs[0].warm_up(&events, &plan, expected_matches);
            runs[0].remove(&plan, expected_matches);
            runs[0].differences.clone()
        };
        assert!(expected_matches.iter().any(|matching| !matching.is_empty()));
        assert_eq!(differences_if_true(&expected_matches), Vec::<String>::new());
        // No subscription has this id, so the removals cannot hide the difference.
        expected_matches[7].push(SubscriptionId(1_000));
        assert_eq!(
            differences_if_true(&expected_matches),
            ["event 7: not what Filter::matches finds", "event 7: not what Filter::matches finds after removals"]
        );
    }

    #[test]
    fn an_event_has_the_least_and_the_median_of_its_times() {
        let mut run = Run::new(SCAN, &Workload::W2.open(1));
        let round = |times: [u64; 2]| times.map(Duration::from_micros).to_vec();
        run.times = vec![round([9, 1]), round([5, 2]), round([7, 900])];
        let expected =
            [(5, 7), (1, 2)].map(|(least, median)| (Duration::from_micros(least), Duration::from_micros(median)));
        assert_eq!(run.least_and_median_times(), expected);
    }
}
