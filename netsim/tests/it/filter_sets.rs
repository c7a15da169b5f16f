//! Filter sets.

use crate::run_text;
use enroute_netsim::Explore;
use serde_json::json;

#[test]
fn a_random_schedule_edits_sets_under_faults() {
    let explore = Explore { seeds: 1, first_seed: 2, brokers: 4, failures: 1, shrink_runs: 0 };
    let explored = explore.run_extended(|_, _| {}).expect("a good size");
    assert!(explored.report.is_good(), "{explored}");
    for name in ["set_edits", "set_matches_required", "set_workers_crashed"] {
        assert!(json!(explored)["exercised"][name].is_u64(), "{name}: {explored}");
    }
}

#[test]
fn a_match_that_has_not_arrived_is_a_violation() {
    let scenario = r#"
        topology = { shape = "line", brokers = 2 }
        client = [{ name = "app", broker = "b00" }]
        step = [
            { do = "edit-set", broker = "b01", name = "one", filter = "a = 1" },
            { do = "settle" },
            { do = "cut", link = ["b00", "b01"] },
            { do = "publish", client = "app", event = '{"a":1}', mode = "durable" },
            { do = "check-sets" },
            { do = "heal-all" },
            { do = "check-sets" },
        ]"#;
    let report = run_text(scenario, 1);
    assert!(matches!(&report.complaints[..], [only] if only.contains("for its filter one")), "{report}");
}
