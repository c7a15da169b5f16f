//! Filter sets.

use crate::run_text;
use enroute_netsim::{Explore, Run, Scenario};
use serde_json::json;

#[test]
fn a_random_schedule_edits_sets_under_faults() {
    let explore = Explore { seeds: 1, first_seed: 2, brokers: 4, failures: 1, shrink_runs: 0 };
    let explored = explore.run(|_, _| {}).expect("a good size");
    assert!(explored.is_good(), "{explored}");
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

const ALONE: &str = r#"topology = { shape = "line", brokers = 1 }"#;
const WITH_LEAF: &str = r#"topology = { shape = "line", brokers = 1 }
    leaves = { count = 1, depth = 1, uplinks = 1 }"#;

fn publish(client: &str, a: u8, count: usize) -> String {
    let step = format!(r#"{{ do = "publish", client = "{client}", event = '{{"a":{a}}}', mode = "durable" }},"#);
    (step + r#"{ do = "wait", ms = 4 },"#).repeat(count)
}

/// Runs steps beside a set for `a = 1`, whose home refuses events when its log is full. Returns the report as text.
fn run_with_set(network: &str, home: &str, segments: u8, steps: &str, seed: u64) -> String {
    let put = |name| format!(r#"{{ do = "edit-set", broker = "{home}", name = "{name}", filter = "a = 1" }},"#);
    let scenario = format!(
        r#"{network}
        client = [{{ name = "source", broker = "b00" }}, {{ name = "worker", broker = "{home}" }}]
        step = [
            {{ do = "set-retention", broker = "{home}", segments = {segments}, policy = "refuse" }},
            {} {{ do = "settle" }}, {steps} {{ do = "check-sets" }},
        ]"#,
        ["one", "two", "three"].map(put).concat(),
    );
    let report = Scenario::parse(&scenario).and_then(|it| Run::new(it, seed)?.run()).unwrap();
    assert!(report.is_good(), "{report}");
    for name in ["set_partial_failures", "set_messages_carried", "nacks_delayed"] {
        assert!(json!(report)["exercised"][name].is_u64(), "{name}: {report}");
    }
    report.to_string()
}

#[test]
fn partly_failed_messages_outlive_their_segments_through_crashes_and_failovers() {
    let restart = |home| format!(r#"{{ do = "crash", broker = "{home}" }}, {{ do = "restart-all" }},"#);
    let failover = r#"{ do = "fail-over", broker = "b00", election_ms = 100, runs_ms = 50 },"#;
    for (network, home, fault) in
        [(ALONE, "b00", restart("b00")), (ALONE, "b00", failover.into()), (WITH_LEAF, "l00", restart("l00"))]
    {
        let round = publish("source", 1, 30) + &publish("worker", 2, 20) + &fault + r#"{ do = "wait", ms = 300 },"#;
        for seed in 1..=3 {
            run_with_set(network, home, 3, &round.repeat(4), seed);
        }
    }
}

#[test]
fn segments_without_own_events_are_not_kept_for_the_readers_of_a_workers_output() {
    let output = (publish("worker", 2, 5) + r#"{ do = "wait", ms = 200 },"#).repeat(10);
    let report = run_with_set(WITH_LEAF, "l00", 20, &(publish("source", 1, 200) + &output), 1);
    assert!(report.contains("250 publications (0 refused"), "{report}");
}
