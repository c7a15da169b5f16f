//! The two experiments of the PPSMTBOAD paper.

use super::plot::Scale;
use super::{Experiment, Figure};
use crate::random::Random;
use crate::report::EngineReport;
use crate::workload::Input;
use crate::workload::predicates::Predicates;

/// The paper's naive algorithm is `counting`. PPSMTBOAD runs both on one thread, like the others, and in parallel, as
/// in the paper.
const ENGINES: &[(&str, &str)] = &[
    ("counting", "#e69f00"),
    ("carzaniga", "#009e73"),
    ("ppsmtboad", "#cc79a7"),
    ("ppsmtboad-parallel", "#000000"),
    ("enindex-letter", "#56b4e9"),
    ("enindex", "#0072b2"),
    ("enroute", "#d55e00"),
];

/// Number of attributes in the paper's second experiment.
const NAMES: usize = 600;
/// Number of runs per point, as in the paper.
const RUNS: u64 = 15;

const BY_ATTRIBUTES: Figure = Figure {
    title: "PPSMTBOAD, experiment 1: matching time by the number of attributes",
    text: "The workload has 5,000 subscriptions with 5 to 15 predicates. The paper gives no event size, so we use 25\n\
           attributes. `counting` is the paper's naive algorithm. `enindex-letter` is Enindex exactly as published,\n\
           `enindex` evaluates each distinct predicate once per event, and `enroute` is the engine that brokers use.",
    y_label: "microseconds per event",
    file: "ppsmtboad-1.svg",
    depends_on_events: true,
    of: EngineReport::microseconds,
};

const BY_SUBSCRIPTIONS: Figure = Figure {
    title: "PPSMTBOAD, experiment 2: matching time by the number of subscriptions",
    text: "The workload has 600 attributes, of which each event has 25. Subscriptions have 5 to 20 predicates.\n\
           The engines are those of experiment 1.",
    y_label: "microseconds per event",
    file: "ppsmtboad-2.svg",
    depends_on_events: true,
    of: EngineReport::microseconds,
};

pub(super) fn by_attributes(quick: bool) -> Experiment {
    let (runs, subscriptions, attributes): (u64, usize, &[usize]) =
        if quick { (2, 200, &[50, 500]) } else { (RUNS, 5_000, &[50, 100, 150, 200, 250, 300, 350, 400, 450, 500]) };
    Experiment {
        engines: ENGINES,
        x_label: "attributes",
        scale: Scale::Linear,
        points: attributes.iter().map(|count| (*count, subscriptions)).collect(),
        input: |attributes, seed| input(attributes, 15, seed),
        runs,
        figures: &[BY_ATTRIBUTES],
    }
}

pub(super) fn by_subscriptions(quick: bool) -> Experiment {
    let (runs, subscriptions): (u64, &[usize]) =
        if quick { (1, &[100, 300]) } else { (RUNS, &[1_000, 5_000, 10_000, 25_000, 50_000, 75_000, 100_000]) };
    Experiment {
        engines: ENGINES,
        x_label: "subscriptions",
        scale: Scale::Logarithmic,
        points: subscriptions.iter().map(|count| (*count, *count)).collect(),
        input: |_, seed| input(NAMES, 20, seed),
        runs,
        figures: &[BY_SUBSCRIPTIONS],
    }
}

fn input(attributes: usize, most_predicates: usize, seed: u64) -> Input {
    let mut random = Random::new(seed, 0);
    Input::new(Box::new(Predicates::new(attributes, 5, most_predicates, &mut random)), seed)
}
