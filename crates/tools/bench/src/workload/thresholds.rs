//! Threshold alerts: `service = 'api' AND latency > t`, with latencies in microseconds.
//!
//! Requests usually take 100 to 200 ms. One alert in 100 has its threshold in that range, and the others have theirs
//! between 1 and 5 s.

use super::{Generator, Kind, conjunction};
use crate::random::Random;
use enroute_filter::{Comparison, Constraint, Event, Filter};

const USUAL: (usize, usize) = (100_000, 200_000);
const ALARMING: (usize, usize) = (1_000_000, 5_000_000);
const SHARE_OF_USUAL_THRESHOLDS: f64 = 0.01;
const RISE: f64 = 1.09;

/// Generator of the workloads `thresholds`, `thresholds-steady` and `thresholds-risen`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Thresholds {
    /// The alerts are added before any event, as after a restart.
    Restarted,
    /// They are added during the same traffic that is then measured.
    Steady,
    /// The latency rises by 9 % after they were added.
    Risen,
}

impl Generator for Thresholds {
    fn attributes(&self) -> Vec<(String, Kind)> {
        vec![("service".to_owned(), Kind::String), ("latency".to_owned(), Kind::Int)]
    }

    fn filter(&self, random: &mut Random) -> Filter {
        let (least, greatest) = if random.chance(SHARE_OF_USUAL_THRESHOLDS) { USUAL } else { ALARMING };
        let threshold = random.between(least, greatest) as i64;
        conjunction([
            Constraint::compare("service", Comparison::Eq, "api"),
            Constraint::compare("latency", Comparison::Gt, threshold),
        ])
    }

    fn event(&self, _number: usize, random: &mut Random) -> Event {
        request(if *self == Thresholds::Risen { RISE } else { 1.0 }, random)
    }

    fn earlier_event(&self, random: &mut Random) -> Option<Event> {
        (*self != Thresholds::Restarted).then(|| request(1.0, random))
    }
}

fn request(factor: f64, random: &mut Random) -> Event {
    let latency = random.between(USUAL.0, USUAL.1) as f64 * factor;
    let event = Event::builder().attribute("service", "api").attribute("latency", latency as i64);
    event.build().expect("attributes are distinct and few")
}
