//! Filter sets.

use crate::run_text;
use enroute_netsim::{Explore, Run, Scenario};
use serde_json::json;

#[test]
fn a_random_schedule_edits_sets_under_faults() {
    let explore = Explore { seeds: 1, first_seed: 2, brokers: 4, failures: 1, shrink_runs: 0 };
    let explored = explore.run_extended(|_, _| {}).expect("a good size");
    assert!(explored.report.is_good(), "{explored}");
    for name in ["set_edits", "set_matches_required", "set_workers_crashed", "set_partial_failures"] {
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

#[test]
fn partly_failed_messages_outlive_their_segments_through_crashes() {
    let put = |name| format!(r#"{{ do = "edit-set", broker = "b00", name = "{name}", filter = "a = 1" }},"#);
    let publish = |a| {
        format!(
            r#"{{ do = "publish", client = "app", event = '{{"a":{a}}}', mode = "durable" }}, {{ do = "wait", ms = 4 }},"#
        )
    };
    let restart = r#"{ do = "crash", broker = "b00" }, { do = "restart-all" }, { do = "wait", ms = 300 },"#;
    let round = [&publish(1).repeat(12), &publish(2).repeat(20), restart].concat();
    let scenario = format!(
        r#"topology = {{ shape = "line", brokers = 1 }}
        client = [{{ name = "app", broker = "b00" }}]
        step = [
            {{ do = "set-retention", broker = "b00", segments = 3, policy = "refuse" }},
            {} {{ do = "settle" }}, {} {{ do = "check-sets" }},
        ]"#,
        ["one", "two", "three"].map(put).concat(),
        round.repeat(5),
    );
    for seed in 1..=5 {
        let report = Scenario::parse(&scenario).and_then(|it| Run::new(it, seed)?.run_extended()).unwrap();
        assert!(report.report.is_good(), "{report}");
        for name in ["set_partial_failures", "set_messages_carried"] {
            assert!(json!(report)["exercised"][name].is_u64(), "{name}: {report}");
        }
    }
}
