//! One measurement of one engine. `enroute-bench-peers` includes this file, so both engines run the same loop.

use crate::Failure;
use crate::clock::thread_time;
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Serialize, Deserialize)]
pub(crate) struct Job {
    /// The filters, in the engine's own language.
    pub(crate) filters: Vec<String>,
    /// Events as JSON. Each matches only the filter at its own index, so those beyond the filters match none.
    pub(crate) events: Vec<String>,
    pub(crate) events_per_round: usize,
    pub(crate) rounds: usize,
    /// The CPU time after which no more filters are added.
    pub(crate) build_time: Duration,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// The number of filters that were added in time.
    pub(crate) filters: usize,
    pub(crate) insert_microseconds: f64,
    /// The mean for an event in the fastest round.
    pub(crate) event_microseconds: f64,
}

pub(crate) trait Engine {
    fn add(&mut self, number: usize, filter: &str) -> Result<(), Failure>;
    /// Returns whether the event matches the expected filter and no other.
    fn matches_only(&mut self, json: &str, expected: Option<usize>) -> Result<bool, Failure>;
}

impl Job {
    /// Nine events in ten match a filter. A wrong result is an error.
    pub(crate) fn run(&self, engine: &mut impl Engine) -> Result<Outcome, Failure> {
        let microseconds_each =
            |start: Duration, count: usize| (thread_time() - start).as_secs_f64() * 1e6 / count as f64;
        let (start, mut filters) = (thread_time(), 0);
        for filter in &self.filters {
            engine.add(filters, filter)?;
            filters += 1;
            if filters % 10 == 0 && thread_time() - start > self.build_time {
                break;
            }
        }
        let (insert_microseconds, mut event_microseconds) = (microseconds_each(start, filters), f64::INFINITY);
        for round in 0..self.rounds {
            // Each round has other events, so that the caches do not hold just the filters that it needs.
            let pick = |number: usize| {
                let range = if number.is_multiple_of(10) { filters..self.events.len() } else { 0..filters };
                let index = range.start + number.wrapping_mul(1_299_709) % range.len();
                (self.events[index].clone(), (index < filters).then_some(index))
            };
            let events: Vec<_> = (round * self.events_per_round..).take(self.events_per_round).map(pick).collect();
            let start = thread_time();
            for (event, expected) in &events {
                if !engine.matches_only(event, *expected)? {
                    return Err(format!("the result for {event} is wrong").into());
                }
            }
            event_microseconds = event_microseconds.min(microseconds_each(start, events.len()));
        }
        Ok(Outcome { filters, insert_microseconds, event_microseconds })
    }
}
