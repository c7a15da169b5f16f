//! Measures the speed-up from matching a batch of events on several threads.
//!
//! Single-threaded and parallel rounds alternate, so that noise affects both. Their results must be equal.

use crate::report::median;
use crate::workload::Input;
use enroute_filter::Event;
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId, answer_all};
use std::time::{Duration, Instant};

/// Parameters of the benchmark.
pub struct Plan {
    /// Number of subscriptions.
    pub subscriptions: usize,
    /// Number of events in the batch.
    pub events: usize,
    /// Number of rounds with one thread, and again with several.
    pub rounds: usize,
    /// Number of threads in a parallel round.
    pub threads: usize,
}

/// Runs the benchmark and prints the result.
///
/// # Errors
/// If the parallel results differ from the single-threaded ones.
pub fn run(input: &Input, plan: &Plan) -> Result<(), String> {
    let mut index = Enindex::new();
    for (number, filter) in (0..).zip(input.subscriptions().take(plan.subscriptions)) {
        index.insert(SubscriptionId(number), Owner(number), &filter);
    }
    let events: Vec<Event> = input.events().take(plan.events).collect();
    let mut scratches = vec![Scratch::default(); plan.threads];
    let mut answer = |threads: usize| {
        let begun = Instant::now();
        let find =
            |event: &Event, scratch: &mut Scratch, out: &mut Vec<SubscriptionId>| index.matches(event, scratch, out);
        let mut answers = answer_all(&events, &mut scratches[..threads], find);
        let seconds = begun.elapsed().as_secs_f64();
        for ids in &mut answers {
            ids.sort_unstable();
        }
        (answers, seconds)
    };
    // The first round warms up and provides the expected results.
    let right = answer(1).0;
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..plan.rounds {
        for (threads, times) in [1, plan.threads].into_iter().zip(&mut times) {
            let (answers, time) = answer(threads);
            times.push(time);
            if answers != right {
                return Err(format!("{threads} threads give other results than one thread"));
            }
        }
    }
    let ratio = median(times[0].iter().zip(&times[1]).map(|(one, all)| one / all));
    let [one, all] = times.map(|times| Duration::from_secs_f64(median(times.into_iter()) / events.len().max(1) as f64));
    println!("an event, one thread {one:.1?}, {} threads {all:.1?}: {ratio:.2} times as fast", plan.threads);
    Ok(())
}
