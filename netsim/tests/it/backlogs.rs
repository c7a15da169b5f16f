//! Backlogs that retention carries out of their segments.

use crate::{run_clean, run_file};
use enroute_netsim::Report;
use serde_json::json;

/// One broker whose budget takes 16 large events.
const NETWORK: &str = "topology = { shape = 'line', brokers = 1 }\nclient = [{ name = 'app', broker = 'b00' }]";
const LIMIT: &str = "{ do = 'set-retention', broker = 'b00', bytes = 49_152 },";
const RECONNECT: &str = "{ do = 'disconnect', client = 'app' }, { do = 'connect', client = 'app' },";

fn subscribe(name: &str) -> String {
    format!(
        "{{ do = 'subscribe-durably', client = 'app', name = '{name}', filter = '{name} = 1' }}, {{ do = 'settle' }},"
    )
}

/// Publishes large events for the subscription of this name.
fn publish(name: &str, count: u32) -> String {
    let event = json!({ name: 1, "padding": "x".repeat(1_500) });
    format!(
        "{{ do = 'publish', client = 'app', event = '{event}', mode = 'durable', count = {count}, gap_us = 10_000 }},"
    )
}

fn turn_log() -> String {
    publish("history", 60) + "{ do = 'wait', ms = 2_000 },"
}

/// Runs steps, after which the consumers read their backlogs from the log.
fn run(steps: &[&str], seed: u64) -> Report {
    run_clean(&format!("{NETWORK}\nstep = [{LIMIT} {} {RECONNECT} {{ do = 'settle' }}]", steps.concat()), seed)
}

fn count(report: &Report, operation: &str) -> u64 {
    json!(report)["exercised"][operation].as_u64().unwrap_or_default()
}

#[test]
fn only_the_largest_backlog_loses_events() {
    let subscriptions = subscribe("small") + &subscribe("large");
    let report = run(&[&subscriptions, &publish("small", 2), &publish("large", 30), &turn_log().repeat(3)], 1);
    assert!(count(&report, "trims_of_subscriptions") > 0 && count(&report, "carries") > 0, "{report}");
}

#[test]
fn a_small_backlog_holds_back_no_history() {
    run(&[&subscribe("orders"), &publish("orders", 3), &turn_log().repeat(3)], 1);
}

#[test]
fn a_forgotten_subscription_fills_no_log() {
    run(&[&subscribe("history"), &turn_log().repeat(3)], 1);
}

#[test]
fn a_log_far_beyond_its_limit_does_not_wait_for_further_entries() {
    let backlogs = subscribe("one") + &subscribe("two");
    let events = publish("one", 14) + &publish("two", 14) + &publish("history", 60) + "{ do = 'settle' },";
    let unlimited = "{ do = 'set-retention', broker = 'b00' },";
    run(&[unlimited, &backlogs, &events, LIMIT, "{ do = 'wait', ms = 10_000 },"], 1);
}

#[test]
fn a_backlog_survives_an_interruption_after_each_step_of_carrying() {
    for (fail_over, faults) in [(false, "crashes"), (true, "failovers")] {
        for after in ["copy", "record", "release"] {
            let fault =
                format!("{{ do = 'interrupt-sweep', broker = 'b00', after = '{after}', fail_over = {fail_over} }},");
            for seed in 1..=3 {
                let report = run(&[&subscribe("orders"), &publish("orders", 3), &fault, &turn_log().repeat(2)], seed);
                assert_eq!(count(&report, &format!("{faults}_after_a_{after}")), 1, "{report}");
            }
        }
    }
}

#[test]
fn damage_costs_a_small_backlog_no_further_events() {
    let report = run_file("tests/schedules", "unreadable-range-takes-no-budget.toml");
    assert_eq!(count(&report, "trims_of_subscriptions"), 0, "{report}");
}

#[test]
fn small_events_that_arrive_during_a_count_keep_their_size() {
    let small = r#"{ do = 'change-filter', client = 'app', name = 'orders', filter = 'orders >= 1' },
        { do = 'publish', client = 'app', event = '{"orders":1}', mode = 'durable', count = 30, gap_us = 200 },"#;
    let report = run(&[&subscribe("orders"), &publish("orders", 6), RECONNECT, small, &turn_log().repeat(2)], 1);
    assert_eq!(count(&report, "trims_of_subscriptions"), 0, "{report}");
}

#[test]
fn a_replay_gets_no_carried_event() {
    // The broker's memory has the events at first.
    let replay = "{ do = 'wait', ms = 1_300_000 },
        { do = 'subscribe-since', client = 'app', filter = 'orders = 1', since_ms = 2_000_000 }, { do = 'settle' },";
    run(&[&subscribe("orders"), &publish("orders", 3), &turn_log(), replay], 1);
}

#[test]
fn carried_dead_letters_are_redelivered() {
    let workers = "{ do = 'start-workers', broker = 'b00', name = 'pool', filter = 'jobs = 1' }, { do = 'settle' },";
    let check = "{ do = 'check-sets' },";
    let redeliver = "{ do = 'redeliver', name = 'pool' },";
    let report = run(&[workers, &publish("jobs", 22), check, &turn_log(), redeliver, check], 1);
    assert_eq!(count(&report, "carried_dead_letters_redelivered"), 2, "{report}");
}
