//! Scripted failovers of a replicated broker. The oracle checks each run, including the outputs of the old leader.

use crate::run_clean;
use enroute_netsim::{Report, Run, Scenario, schedule};
use enroute_testkit::size;

/// Runs steps in a triangle with a leaf, after `shop` has produced 5 events. It produces 5 more at the end.
fn run(links: &str, steps: &str, seed: u64) -> Report {
    let text = format!(
        r#"
        signed = true
        topology = {{ shape = "ring", brokers = 3 }}
        links = {{ {links} }}
        leaf = [{{ name = "till", uplinks = ["b00"] }}]
        client = [
            {{ name = "shop", broker = "b00" }},
            {{ name = "worker", broker = "b00" }},
            {{ name = "auditor", broker = "b00" }},
            {{ name = "archive", broker = "b02" }},
            {{ name = "display", broker = "till" }},
        ]
        step = [
            {{ do = "subscribe-durably", client = "worker", name = "jobs", filter = "total > 0", shared = true }},
            {{ do = "subscribe-durably", client = "auditor", name = "unacknowledged", filter = "total > 0" }},
            {{ do = "subscribe-durably", client = "archive", name = "all", filter = "total > 0" }},
            {{ do = "subscribe-durably", client = "display", name = "shown", filter = "total > 0" }},
            {SETTLE}, {PRODUCE}, {SETTLE}, {steps}, {SETTLE}, {PRODUCE}, {SETTLE}, {{ do = "check-fresh" }},
        ]"#
    );
    run_clean(&text, seed)
}

const PRODUCE: &str = r#"{ do = "produce", client = "shop", event = '{"total": 1}', count = 5 }"#;
const SETTLE: &str = r#"{ do = "settle" }"#;

/// Asserts that each consumer has had this many events, and none twice.
fn assert_delivered_once(report: &Report, events: u64) {
    for line in report.clients.iter().filter(|line| line.client != "shop") {
        let verdict = line.verdict;
        assert_eq!((verdict.received + verdict.optional, verdict.lost()), (events, 0), "{}: {report}", line.client);
    }
}

#[test]
fn a_leader_that_dies_between_commit_and_receipt_causes_no_duplicate() {
    let steps = format!(r#"{PRODUCE}, {{ do = "fail-over", broker = "b00", runs_ms = 0 }}"#);
    let reports: Vec<Report> = (0..6).map(|seed| run("", &steps, seed)).collect();
    for report in &reports {
        assert_delivered_once(report, 15);
    }
    assert!(reports.iter().any(|report| report.refused > 0), "in no run was a resent event already committed");
}

#[test]
fn a_leader_that_thaws_after_its_successor_began_neither_acknowledges_nor_jumps() {
    // The successor reaches b02 through b01 first, and b02 passes its record on to the old leader.
    let links = r#"detection_us = [3_000_000, 3_000_000], each = [{ ends = ["b00", "b02"], delay_us = 300_000 }]"#;
    let fail_over = r#"{ do = "fail-over", broker = "b00", frozen_ms = 2_000 }"#;
    for seed in 0..3 {
        assert_delivered_once(&run(links, &[PRODUCE, fail_over, SETTLE, fail_over].join(","), seed), 15);
    }
}

#[test]
fn a_worker_that_asks_another_broker_during_a_failover_finds_the_one_home() {
    // The successor reaches no other broker at first, and so cannot announce its new subscription.
    let steps = r#"
        { do = "fail-over", broker = "b00" },
        { do = "partition", groups = [["b00"]] },
        { do = "subscribe-durably", client = "worker", name = "refunds", filter = "total < 0" },
        { do = "wait", ms = 3_000 },
        { do = "find-durable", client = "archive", name = "refunds" },
        { do = "wait", ms = 5_000 },
        { do = "heal-all" }"#;
    assert_delivered_once(&run("", steps, 1), 10);
}

#[test]
fn the_network_accepts_the_successor_of_a_leader_whose_clock_was_a_year_ahead() {
    let lead_with = |offset_s: u32| {
        format!(
            r#"{{ do = "set-clock", broker = "b00", offset_s = {offset_s} }}, {{ do = "fail-over", broker = "b00" }},
               {SETTLE}, {PRODUCE}, {SETTLE}"#
        )
    };
    assert_delivered_once(&run("", &[lead_with(365 * 86_400), lead_with(0)].join(","), 1), 20);
}

#[test]
fn random_schedules_with_failovers_break_nothing() {
    let count = size(2, 4);
    let has_failover = |scenario: &Scenario| scenario.steps.iter().any(|step| step.name() == "fail-over");
    let scenarios = (0..100).map(|seed| schedule(seed, 4).expect("a good size"));
    let scenarios: Vec<Scenario> = scenarios.filter(has_failover).take(count).collect();
    assert_eq!(scenarios.len(), count);
    for scenario in scenarios {
        let seed = scenario.seed;
        let report = Run::new(scenario, seed).and_then(Run::run).expect("a good scenario");
        assert!(report.is_good(), "seed {seed}: {report}");
    }
}
