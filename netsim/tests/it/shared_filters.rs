//! Brokers behave the same with a shared store of remote filters as with their own.

use crate::run_traced;
use enroute_netsim::{Run, schedule};
use enroute_testkit::size;

/// The trace of a random schedule with subscriptions, cuts, crashes, restarts and partitions.
fn trace(seed: u64, share: bool) -> Vec<u8> {
    let scenario = schedule(seed, 12).expect("a good size");

    let mut run = Run::new(scenario, seed).expect("a good scenario");
    if share {
        run.world_mut().share_filters();
    }
    let (report, trace) = run_traced(run);
    assert!(report.is_good(), "seed {seed}: {report}");
    trace
}

#[test]
fn a_shared_store_does_not_change_the_trace() {
    for seed in 40..size(41, 46) {
        let (alone, shared) = (trace(seed, false), trace(seed, true));
        assert!(alone.len() > 100_000 && alone == shared, "seed {seed}: {} and {} bytes", alone.len(), shared.len());
    }
}
