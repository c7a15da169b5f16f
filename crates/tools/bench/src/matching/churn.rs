//! Measures whether an engine degrades while its subscriptions are continuously replaced.
//!
//! A turn removes as many random subscriptions as the engine holds, and inserts a new one after each removal. After
//! each turn, matching is timed on the same events and memory is counted. Neither should grow. At the end a fresh
//! engine gets the remaining subscriptions, and both engines are timed alternately, which gives a reliable ratio on a
//! noisy machine.

use crate::allocation::live_bytes;
use crate::clock::thread_time;
use crate::contender::{self, Contender};
use crate::driver::count;
use crate::random::Random;
use crate::report::format_number;
use crate::workload::Input;
use enroute_filter::{Event, Filter};
use enroute_matcher::SubscriptionId;
use serde::Serialize;
use std::fmt;
use std::time::{Duration, Instant};

const BATCH_SIZE: usize = 1_024;
const ROUNDS: usize = 5;
/// Number of events that are checked against [`enroute_filter::Filter::matches`] at the end.
const CHECKED_EVENTS: usize = 32;
/// The random stream that selects removals.
const REMOVAL_STREAM: u64 = 3;

/// Parameters of the benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Plan {
    /// The engine, which must support matching after removals
    #[arg(long, default_value = contender::ENROUTE, value_parser = parse_engine)]
    pub engine: &'static str,
    /// Number of subscriptions at any time
    #[arg(long, default_value_t = 100_000, value_parser = count(1..))]
    pub subscriptions: usize,
    /// Number of turns, each with as many replacements as there are subscriptions
    #[arg(long, default_value_t = 5, value_parser = count(1..=1_000))]
    pub turns: usize,
    /// Number of events on which matching is timed
    #[arg(long, default_value_t = 1_000, value_parser = count(1..))]
    pub events: usize,
    /// Seed for selecting removals.
    #[arg(skip)]
    pub seed: u64,
}

fn parse_engine(text: &str) -> Result<&'static str, String> {
    match contender::parse_name(text)? {
        contender::A_TREE => Err("it does not match after removals".to_owned()),
        name => Ok(name),
    }
}

/// Results after the initial build and after each turn.
#[derive(Clone, Debug, Serialize)]
pub struct Churn {
    /// The first entry describes the initial build.
    pub turns: Vec<Turn>,
    /// Final matching time, relative to a fresh engine with the same subscriptions.
    pub time_to_new: f64,
    /// Number of events with a wrong result at the end.
    pub differences: usize,
}

/// Results after the initial build or after one turn.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Turn {
    /// Time for a removal and an insertion, or only an insertion in the initial build.
    pub update_nanoseconds: f64,
    /// Mean matching time, using each event's best of five rounds.
    pub microseconds: f64,
    /// Memory per subscription.
    pub bytes_per_subscription: f64,
}

/// Builds the engine and runs all turns.
///
/// # Panics
/// If the plan names an unknown engine.
pub fn churn(input: &Input, plan: &Plan) -> Churn {
    let events: Vec<Event> = input.events().take(plan.events).collect();
    let mut contender = contender::open(plan.engine, &input.attributes()).expect("the engine exists");
    let mut random = Random::new(plan.seed, REMOVAL_STREAM);
    let mut stream = (0..).map(SubscriptionId).zip(input.subscriptions());
    let mut live: Vec<SubscriptionId> = Vec::with_capacity(plan.subscriptions);
    let mut bytes = 0_i64;
    let mut turns = Vec::new();
    contender.prepare(&events);
    for turn in 0..=plan.turns {
        let mut taken = Duration::ZERO;
        for first in (0..plan.subscriptions).step_by(BATCH_SIZE) {
            let count = BATCH_SIZE.min(plan.subscriptions - first);
            let removals = if turn == 0 { 0 } else { count };
            let victims: Vec<_> = (0..removals).map(|_| live.swap_remove(random.below(live.len()))).collect();
            let bytes_before = live_bytes();
            let batch: Vec<_> = stream.by_ref().take(count).collect();
            live.extend(batch.iter().map(|(id, _)| *id));
            contender.load(batch);
            let start = thread_time();
            for index in 0..count {
                if let Some(victim) = victims.get(index) {
                    contender.remove(*victim);
                }
                contender.insert(index);
            }
            taken += thread_time() - start;
            contender.load(Vec::new());
            bytes += live_bytes() as i64 - bytes_before as i64;
        }
        turns.push(Turn {
            update_nanoseconds: taken.as_secs_f64() * 1e9 / plan.subscriptions as f64,
            microseconds: matching_microseconds([&mut *contender], events.len())[0],
            bytes_per_subscription: bytes as f64 / plan.subscriptions as f64,
        });
    }
    live.sort_unstable();
    let mut new = contender::open(plan.engine, &input.attributes()).expect("the engine exists");
    new.load(of_ids(input, &live).collect());
    for index in 0..live.len() {
        new.insert(index);
    }
    new.load(Vec::new());
    new.prepare(&events);
    let [old_microseconds, new_microseconds] = matching_microseconds([&mut *contender, &mut *new], events.len());
    drop(new);
    let differences = differences(input, &live, &events[..CHECKED_EVENTS.min(events.len())], &mut *contender);
    Churn { turns, time_to_new: old_microseconds / new_microseconds, differences }
}

/// The subscriptions with these ids, which must be sorted.
fn of_ids<'a>(input: &'a Input, ids: &'a [SubscriptionId]) -> impl Iterator<Item = (SubscriptionId, Filter)> {
    let last = ids.last().map_or(0, |id| id.0 + 1);
    let all = (0..last).map(SubscriptionId).zip(input.subscriptions());
    all.filter(|(id, _)| ids.binary_search(id).is_ok())
}

/// Times the engines alternately. Returns the mean of each event's best time, per engine.
fn matching_microseconds<const COUNT: usize>(
    mut contenders: [&mut dyn Contender; COUNT],
    events: usize,
) -> [f64; COUNT] {
    let mut least = vec![[Duration::MAX; COUNT]; events];
    let mut found = Vec::new();
    for _ in 0..ROUNDS {
        for (place, contender) in contenders.iter_mut().enumerate() {
            for (event, least) in least.iter_mut().enumerate() {
                let start = Instant::now();
                contender.matches(event, &mut found);
                least[place] = start.elapsed().min(least[place]);
            }
        }
    }
    let mean = |place: usize| {
        least.iter().map(|least| least[place]).sum::<Duration>().as_secs_f64() * 1e6 / events.max(1) as f64
    };
    std::array::from_fn(mean)
}

/// Counts the events with a wrong result. `live` must be sorted.
fn differences(input: &Input, live: &[SubscriptionId], events: &[Event], contender: &mut dyn Contender) -> usize {
    let mut expected = vec![Vec::new(); events.len()];
    for (id, filter) in of_ids(input, live) {
        for (event, expected) in events.iter().zip(&mut expected) {
            expected.extend(filter.matches(event).then_some(id));
        }
    }
    let mut found = Vec::new();
    let differs = |(event, expected): (usize, &Vec<SubscriptionId>)| {
        contender.matches(event, &mut found);
        found.sort_unstable();
        found != *expected
    };
    expected.iter().enumerate().map(differs).filter(|differs| *differs).count()
}

impl fmt::Display for Churn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:>6}  {:>10}  {:>10}  {:>10}  {:>8}", "turn", "us/event", "to first", "update ns", "bytes/sub")?;
        for (number, turn) in self.turns.iter().enumerate() {
            let to_first = turn.microseconds / self.turns[0].microseconds;
            let [time, update, bytes] =
                [turn.microseconds, turn.update_nanoseconds, turn.bytes_per_subscription].map(format_number);
            writeln!(f, "{number:>6}  {time:>10}  {to_first:>10.3}  {update:>10}  {bytes:>8}")?;
        }
        let (first, last) = (&self.turns[0], self.turns.last().expect("there was a build"));
        let to_first =
            [last.microseconds / first.microseconds, last.bytes_per_subscription / first.bytes_per_subscription];
        writeln!(f, "in the end: {:.3} times the time of the build, {:.3} times its bytes", to_first[0], to_first[1])?;
        writeln!(f, "beside a new engine with the same subscriptions: {:.3} times its time", self.time_to_new)
    }
}
