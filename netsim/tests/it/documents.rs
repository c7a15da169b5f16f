//! Scenarios whose events are large documents, with the tested fields only in their payloads.

use crate::run_clean;
use enroute_netsim::read_event;
use enroute_testkit::documents::widened;
use enroute_testkit::size;

fn with_large_documents(scenario: &str) -> String {
    let widen = |line: &str| match line.strip_prefix("event = '").and_then(|rest| rest.strip_suffix('\'')) {
        Some(event) => {
            assert!(read_event(&widened(event)).expect("a document").is_wide());
            format!("event = '{}'\n", widened(event))
        }
        None => format!("{line}\n"),
    };
    scenario.lines().map(widen).collect()
}

/// The scenarios state how many events each client receives. Together they have leaves, a group, a replay and crashes.
#[test]
fn large_documents_take_the_paths_of_small_ones() {
    for scenario in [include_str!("../../scenarios/expressions.toml"), include_str!("../../scenarios/durable.toml")] {
        let large = with_large_documents(scenario);
        assert!(large.len() > 2 * scenario.len());
        for seed in 1..=size(1, 2) {
            run_clean(&large, seed);
        }
    }
}
