//! Measures how much faster several threads match the events that came together.
//!
//! One thread and several take turns, so that whatever slows the machine down slows both. The answers must be the same.

use crate::workload::Input;
use enroute_filter::Event;
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId, answer_all};
use std::time::{Duration, Instant};

/// What to measure.
pub struct Plan {
    /// How many subscriptions.
    pub subscriptions: usize,
    /// How many events come together.
    pub events: usize,
    /// How many turns one thread and several take each.
    pub rounds: usize,
    /// How many threads.
    pub threads: usize,
}

/// Measures, and prints the table.
///
/// # Errors
/// If several threads answer otherwise than one.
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
    // The first turn warms up, and shows what is right.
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
