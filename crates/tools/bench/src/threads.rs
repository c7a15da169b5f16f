//! Measures the speed-up from matching a batch of events on several threads.
//!
//! Single-threaded and parallel rounds alternate, so that noise affects both. Their results must be equal.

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
        (answer_all(&events, &mut scratches[..threads], find), begun.elapsed())
    };
    // The first round warms up and provides the expected results.
    let right = answer(1).0;
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..plan.rounds {
        for (threads, times) in [1, plan.threads].into_iter().zip(&mut times) {
            let (answers, time) = answer(threads);
            times.push(time);
            if !answers.iter().zip(&right).all(|(answer, right)| is_same(answer, right)) {
                return Err(format!("{threads} threads answer otherwise than one"));
            }
        }
    }
    let mut ratios: Vec<f64> =
        times[0].iter().zip(&times[1]).map(|(one, all)| one.as_secs_f64() / all.as_secs_f64()).collect();
    ratios.sort_by(f64::total_cmp);
    let [one, all] = times.map(|times| median(times) / u32::try_from(events.len()).unwrap_or(u32::MAX).max(1));
    println!(
        "an event, one thread {one:.1?}, {} threads {all:.1?}: {:.2} times as fast",
        plan.threads,
        ratios[ratios.len() / 2]
    );
    Ok(())
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}

fn is_same(answer: &[SubscriptionId], right: &[SubscriptionId]) -> bool {
    let sorted = |ids: &[SubscriptionId]| {
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        ids
    };
    answer.len() == right.len() && sorted(answer) == sorted(right)
}
