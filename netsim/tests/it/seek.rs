//! Seeks of durable subscriptions under faults.

use crate::{read_scenario, run_file};
use enroute_netsim::{Run, Scenario, Step};
use enroute_testkit::size;

/// Each seed has other delays, so the faults hit other phases of the seeks.
#[test]
fn seeks_redeliver_and_skip_the_right_events() {
    let scenario = read_scenario("scenarios", "seek.toml");
    assert_eq!(Scenario::parse(&scenario.to_toml()).expect("a written scenario").steps, scenario.steps);
    for seed in 0..20 {
        let report = Run::new(scenario.clone(), seed).and_then(Run::run).expect("a valid scenario");
        assert!(report.is_good() && report.total.lost() == 0, "seed {seed}: {report}");
    }
}

#[test]
fn seeks_survive_a_crash_at_other_moments() {
    let mut scenario = read_scenario("scenarios", "seek.toml");
    // A crash loses publications and delays others past a seek, so only the oracle can judge these runs.
    scenario.steps.retain(|step| !matches!(step, Step::Expect { .. }));
    for output in (1..1_500).step_by(size(65, 13)) {
        let mut run = Run::new(scenario.clone(), output).expect("a valid scenario");
        run.world_mut().crash_after_output(output);
        let report = run.run().expect("a valid scenario");
        assert!(report.is_good(), "crash after output {output}: {report}");
    }
}

#[test]
fn a_seek_skips_nothing_if_only_another_subscription_has_its_target() {
    run_file("testdata", "seek-to-event-of-other-backfill.toml");
}

#[test]
fn a_subscription_from_after_a_restart_has_no_redeliveries() {
    run_file("testdata", "new-subscription-after-restart.toml");
}

#[test]
fn a_restored_subscription_may_count_redeliveries_after_a_seek() {
    run_file("testdata", "seek-after-restore.toml");
}
