//! The four experiments of the Enindex paper: memory, construction, update and matching.
//!
//! We do not know the paper's parameters. Ours use small domains, because the K-index enumerates all values of a range.

use super::plot::Scale;
use super::{Experiment, Figure};
use crate::report::EngineReport;
use crate::workload::Input;
use crate::workload::zipf::ZipfAttributes;

const ENGINES: &[(&str, &str)] = &[
    ("k-index", "#e69f00"),
    ("be-tree", "#009e73"),
    ("opindex", "#cc79a7"),
    ("enindex-letter", "#56b4e9"),
    ("enindex", "#0072b2"),
    ("enroute", "#d55e00"),
];
const ATTRIBUTES: usize = 100;
const VALUES: usize = 10;

const MEMORY: Figure = Figure {
    title: "Enindex: memory",
    text: "The workload has 100 Zipf-distributed attributes with ten values each. Subscriptions have 3 to 7 predicates\n\
           (`=`, `<=` or `>=`), and events have 10 to 30 attributes. These parameters are ours, because we do not know\n\
           the paper's. Memory is counted by the allocator.\n\
           `enindex-letter` is the algorithm exactly as published, `enindex` evaluates each distinct predicate once per\n\
           event, and `enroute` is the engine that brokers use.",
    y_label: "mebibytes",
    file: "enindex-memory.svg",
    depends_on_events: false,
    of: |engine| {
        let bytes = engine.bytes_per_subscription * engine.inserted as f64;
        engine.matching.as_ref().map(|_| bytes / f64::from(1 << 20))
    },
};

const CONSTRUCTION: Figure = Figure {
    title: "Enindex: construction",
    text: "This is the CPU time to insert all subscriptions of the same workload, one at a time.",
    y_label: "milliseconds",
    file: "enindex-construction.svg",
    depends_on_events: false,
    of: |engine| {
        let nanoseconds = engine.insert_nanoseconds * engine.inserted as f64;
        engine.matching.as_ref().map(|_| nanoseconds / 1e6)
    },
};

const UPDATE: Figure = Figure {
    title: "Enindex: update",
    text: "This is the CPU time of one removal from the full index plus the mean insertion during construction.",
    y_label: "microseconds per update",
    file: "enindex-update.svg",
    depends_on_events: false,
    of: |engine| {
        let matching = engine.matching.as_ref()?;
        Some((matching.remove_nanoseconds + engine.insert_nanoseconds) / 1e3)
    },
};

const MATCHING: Figure = Figure {
    title: "Enindex: matching",
    text: "This is the time to match one event of the same workload.",
    y_label: "microseconds per event",
    file: "enindex-matching.svg",
    depends_on_events: true,
    of: EngineReport::microseconds,
};

pub(super) fn by_subscriptions(quick: bool) -> Experiment {
    let (runs, subscriptions): (u64, &[usize]) =
        if quick { (1, &[100, 300]) } else { (3, &[1_000, 5_000, 10_000, 25_000, 50_000, 100_000]) };
    Experiment {
        engines: ENGINES,
        x_label: "subscriptions",
        scale: Scale::Logarithmic,
        points: subscriptions.iter().map(|count| (*count, *count)).collect(),
        input: |_, seed| Input::new(Box::new(ZipfAttributes::new(ATTRIBUTES, VALUES)), seed),
        runs,
        figures: &[MEMORY, CONSTRUCTION, UPDATE, MATCHING],
    }
}
