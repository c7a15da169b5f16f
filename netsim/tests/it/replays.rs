//! Shrunk schedules in which a replay was incomplete or repeated events.

use enroute_netsim::{Run, Scenario};
use std::path::Path;

fn assert_passes(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name);
    let scenario = Scenario::read(&path).unwrap_or_else(|error| panic!("{error}"));
    let seed = scenario.seed;
    let report = Run::new(scenario, seed).and_then(Run::run).unwrap_or_else(|error| panic!("{name}: {error}"));
    assert!(report.is_good(), "{report}");
}

#[test]
fn a_replay_waits_for_the_events_that_a_leaf_holds_back() {
    assert_passes("replay-leaf-without-lease.toml");
    assert_passes("replay-resumed-leaf-without-lease.toml");
}

#[test]
fn a_replay_repeats_nothing_when_its_source_goes_back() {
    assert_passes("replay-source-goes-back.toml");
    assert_passes("replay-source-goes-back-and-restarts.toml");
}

#[test]
fn a_replay_that_is_ahead_of_its_broker_learns_of_a_restore() {
    assert_passes("replay-ahead-of-restored-source.toml");
}

#[test]
fn an_offline_leaf_reports_its_core_broker_for_unknown_sources() {
    assert_passes("replay-at-offline-leaf.toml");
}
