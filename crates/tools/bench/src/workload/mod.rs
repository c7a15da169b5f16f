//! Reproducible workloads of subscriptions and events.
//!
//! | name | subscriptions | events |
//! | --- | --- | --- |
//! | `w1` | the PPSMTBOAD paper's: 600 attributes, 5-20 mixed predicates ([`predicates`]) | 25 of the 600 attributes |
//! | `w1b` | `w1` with 50 attributes and 5-15 predicates, so that some events match | 25 of the 50 |
//! | `w2` | Zipf-distributed attributes with `=`, `<=` and `>=` on integers ([`zipf`]) | 10-30 such attributes |
//! | `w3` | stock quotes ([`stocks`]) | ten attributes |
//! | `w4`, `w4b` | 10 wide ranges over 20 attributes ([`ranges`]) | all 20 |
//! | `flights` | plausible filters on a month of flights and weather ([`flights`]) | that month's data |
//! | `thresholds`, `thresholds-steady`, `thresholds-risen` | alerts on a latency ([`thresholds`]) | two attributes |

pub mod flights;
pub mod predicates;
pub mod ranges;
pub(crate) mod rule_sets;
pub mod stocks;
pub mod thresholds;
pub mod zipf;

use crate::random::Random;
use enroute_filter::{Conjunction, Constraint, Event, Filter};
use thresholds::Thresholds;

/// The type of a workload's attribute in all events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Bools.
    Bool,
    /// Integers only.
    Int,
    /// Numbers that are not all integers.
    Float,
    /// Strings.
    String,
    /// Times.
    Time,
}

/// Draws subscriptions and events. All state is in the [`Random`], so that one generator serves many streams.
pub trait Generator {
    /// The attributes of its events and filters, each once.
    fn attributes(&self) -> Vec<(String, Kind)>;
    /// The next subscription.
    fn filter(&self, random: &mut Random) -> Filter;
    /// The next event; `number` counts them from 0.
    fn event(&self, number: usize, random: &mut Random) -> Event;
    /// The next event of the traffic while the subscriptions are added, if there is any.
    fn earlier_event(&self, _random: &mut Random) -> Option<Event> {
        None
    }
}

/// The workloads by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// The PPSMTBOAD paper's generator, 600 attributes
    W1,
    /// Like w1, with 50 attributes
    W1b,
    /// Attributes by Zipf's law
    W2,
    /// Stock quotes
    W3,
    /// Ten ranges of half the domain
    W4,
    /// Ten ranges of 0.7 of the domain
    W4b,
    /// A month of flights and weather
    Flights,
    /// Threshold alerts that are added before any event
    Thresholds,
    /// Threshold alerts that `match` adds during steady traffic
    ThresholdsSteady,
    /// Like thresholds-steady, but the values have then risen by 9 %
    ThresholdsRisen,
}

/// Separate random streams, so that tables, subscriptions and events do not depend on each other.
const TABLES: u64 = 0;
const SUBSCRIPTIONS: u64 = 1;
const EVENTS: u64 = 2;
const EARLIER_EVENTS: u64 = 4;

impl Workload {
    /// All workloads.
    pub const ALL: [Workload; 10] = [
        Workload::W1,
        Workload::W1b,
        Workload::W2,
        Workload::W3,
        Workload::W4,
        Workload::W4b,
        Workload::Flights,
        Workload::Thresholds,
        Workload::ThresholdsSteady,
        Workload::ThresholdsRisen,
    ];

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Workload::W1 => "w1",
            Workload::W1b => "w1b",
            Workload::W2 => "w2",
            Workload::W3 => "w3",
            Workload::W4 => "w4",
            Workload::W4b => "w4b",
            Workload::Flights => "flights",
            Workload::Thresholds => "thresholds",
            Workload::ThresholdsSteady => "thresholds-steady",
            Workload::ThresholdsRisen => "thresholds-risen",
        }
    }

    /// Creates the workload's input, including random tables such as names and base prices.
    pub fn open(self, seed: u64) -> Input {
        let mut random = Random::new(seed, TABLES);
        let generator: Box<dyn Generator> = match self {
            Workload::W1 => Box::new(predicates::Predicates::new(600, 5, 20, &mut random)),
            Workload::W1b => Box::new(predicates::Predicates::new(50, 5, 15, &mut random)),
            Workload::W2 => Box::new(zipf::ZipfAttributes::new(1_000, 10_000)),
            Workload::W3 => Box::new(stocks::Stocks::new(&mut random)),
            Workload::W4 => Box::new(ranges::Ranges::new(0.5)),
            Workload::W4b => Box::new(ranges::Ranges::new(0.7)),
            Workload::Flights => Box::new(flights::Flights::read()),
            Workload::Thresholds => Box::new(Thresholds::Restarted),
            Workload::ThresholdsSteady => Box::new(Thresholds::Steady),
            Workload::ThresholdsRisen => Box::new(Thresholds::Risen),
        };
        Input::new(generator, seed)
    }
}

/// A generator and a seed.
pub struct Input {
    generator: Box<dyn Generator>,
    seed: u64,
}

impl Input {
    /// Combines a generator with a seed.
    pub fn new(generator: Box<dyn Generator>, seed: u64) -> Input {
        Input { generator, seed }
    }

    /// The attributes, each once.
    pub fn attributes(&self) -> Vec<(String, Kind)> {
        self.generator.attributes()
    }

    /// The endless sequence of subscriptions, which is the same for every call.
    pub fn subscriptions(&self) -> impl Iterator<Item = Filter> {
        let mut random = Random::new(self.seed, SUBSCRIPTIONS);
        std::iter::from_fn(move || Some(self.generator.filter(&mut random)))
    }

    /// The conjunctions of [`subscriptions`](Self::subscriptions), one by one.
    pub(crate) fn conjunctions(&self) -> impl Iterator<Item = Conjunction> {
        self.subscriptions().flat_map(|filter| filter.conjunctions().to_vec())
    }

    /// The traffic while the subscriptions are added. It is either endless or empty.
    pub(crate) fn earlier_events(&self) -> impl Iterator<Item = Event> {
        let mut random = Random::new(self.seed, EARLIER_EVENTS);
        std::iter::from_fn(move || self.generator.earlier_event(&mut random))
    }

    /// The endless sequence of events, which is the same for every call.
    pub fn events(&self) -> impl Iterator<Item = Event> {
        let mut random = Random::new(self.seed, EVENTS);
        (0..).map(move |number| self.generator.event(number, &mut random))
    }
}

/// The filter of some constraints on different attributes.
fn conjunction(constraints: impl IntoIterator<Item = Constraint>) -> Filter {
    Conjunction::new(constraints).expect("constraints on different attributes, none of them empty").into()
}

#[cfg(test)]
mod tests;
