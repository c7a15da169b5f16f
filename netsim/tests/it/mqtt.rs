//! Stored sessions, retained messages and idempotency keys.

use crate::{read_scenario, run_text};
use enroute_netsim::{Explore, Run, Scenario, ScheduleKind};
use enroute_testkit::size;
use serde_json::{Value, json};

const NETWORK: &str = "topology = { shape = 'line', brokers = 2 }\nclient = [{ name = 'app', broker = 'b00' }]";

/// Runs a scenario that must have no violation, and returns the counts of its operations.
fn exercised(scenario: Scenario) -> Value {
    let report = Run::new(scenario, 1).and_then(Run::run).expect("a good scenario");
    assert!(report.is_good(), "{report}");
    json!(report)["exercised"].take()
}

fn text(steps: &[&str]) -> String {
    steps.iter().fold(NETWORK.to_owned(), |text, step| format!("{text}\n[[step]]\ndo = {}", step.replace("; ", "\n")))
}

fn scenario(steps: &[&str]) -> Scenario {
    Scenario::parse(&text(steps)).expect("good steps")
}

#[test]
fn the_included_scenario_counts_its_operations() {
    let counts = exercised(read_scenario("scenarios", "mqtt.toml"));
    assert_eq!(counts["session_messages_delivered"], 4, "{counts}");
    for name in ["sessions_refused", "sessions_resumed_elsewhere", "wills_published", "keys_repeated", "keys_refused"] {
        assert_eq!(counts[name], 1, "{name}: {counts}");
    }
}

#[test]
fn a_second_session_inherits_the_queue_of_the_first() {
    let counts = exercised(scenario(&[
        "'cut'; link = ['b00', 'b01']",
        "'connect-device'; device = 'd'; broker = 'b00'; subscribe = ['t']",
        "'settle'",
        "'connect-device'; device = 'd'; broker = 'b01'",
        "'retain'; client = 'app'; topic = 't'",
        "'settle'",
        "'heal-all'",
        "'check-mqtt'",
    ]));
    assert_eq!(counts["sessions_created_again"], 1, "{counts}");
    assert!(counts["session_messages_delivered_while_diverged"].is_u64(), "{counts}");
}

#[test]
fn a_busy_client_evicts_only_its_own_keys_across_crashes() {
    let publish =
        |client: &str, key: usize| format!("'publish-once'; client = '{client}'; key = '{key}'; event = '{{}}'");
    let mut steps = vec!["'configure'; broker = 'b00'; key_bytes = 2_000".to_owned(), "'settle'".to_owned()];
    for round in 0..6 {
        steps.push(publish("app", 0));
        steps.extend((0..20).map(|key| publish("busy", 20 * round + key)));
        steps.extend(["'settle'", "'crash'; broker = 'b00'", "'restart-all'", "'settle'"].map(str::to_owned));
        steps.push(publish("busy", 20 * round + 19));
    }
    steps.push(publish("busy", 0));
    let text = text(&Vec::from_iter(steps.iter().map(String::as_str)));
    let text = text.replace("client = [", "client = [{ name = 'busy', broker = 'b00' }, ");
    assert_eq!(exercised(Scenario::parse(&text).unwrap()), json!({ "keys_stored": 122, "keys_repeated": 11 }));
}

#[test]
fn a_key_expires_after_ten_minutes_of_running_time() {
    let (publish, wait) = ("'publish-once'; client = 'app'; key = 'k'; event = '{}'", "'wait'; ms = 600_000");
    let steps =
        [publish, "'settle'", "'crash'; broker = 'b00'", wait, "'restart-all'", "'settle'", publish, wait, publish];
    assert_eq!(exercised(scenario(&steps)), json!({ "keys_stored": 2, "keys_repeated": 1 }));
}

#[test]
fn a_check_of_a_partitioned_network_is_a_violation() {
    let report = run_text(&text(&["'cut'; link = ['b00', 'b01']", "'check-mqtt'"]), 1);
    assert!(report.complaints[0].contains("needs a connected network"), "{report}");
}

#[test]
fn an_invalid_step_is_refused_with_its_line() {
    for (step, message) in [
        ("'retain'; client = 'app'; topic = 'a/#'", "a topic must"),
        ("'publish-once'; client = 'app'; key = ''; event = '{}'", "1 to 255 bytes"),
        ("'disconnect-device'; device = 'other'", "no earlier step"),
        ("'connect-device'; device = 'd'; broker = 'b00'; clean = true", "same value"),
        ("'connect-device'; device = 'e'; broker = 'b00'; clean = true; subscribe = ['t']", "only a persistent"),
    ] {
        let scenario = scenario(&["'connect-device'; device = 'd'; broker = 'b00'", step]);
        let error = Run::new(scenario, 1).err().expect(step).to_string();
        assert!(error.starts_with("line ") && error.contains(message), "{error}");
    }
}

#[test]
fn random_schedules_exercise_every_operation() {
    let explore = Explore { seeds: size(4, 12), first_seed: 1, brokers: 4, failures: 1, shrink_runs: 0 };
    let explored = explore.run_only(Some(ScheduleKind::Mqtt), |_, _| {}).expect("a good size");
    assert!(explored.is_good(), "{explored}");
    for name in [
        "keys_refused",
        "keys_repeated",
        "retained_deletions_read",
        "retained_maps_compared",
        "session_messages_published",
        "session_messages_redelivered",
        "sessions_fenced",
        "sessions_refused",
        "sessions_resumed_elsewhere",
        "wills_published",
    ] {
        assert!(json!(explored)["exercised"][name].is_u64(), "{name}: {explored}");
    }
}

#[test]
fn one_client_id_at_a_leaf_and_its_hub_is_a_violation_unless_the_leaf_is_a_site() {
    for is_site in [true, false] {
        let steps = text(&[
            &format!("'start-gateway'; broker = 'van'; wanted_retained = true; site_client_ids = {is_site}"),
            "'connect-device'; device = 'far'; client_id = 'same'; broker = 'b00'; subscribe = ['t']",
            "'settle'",
            "'disconnect-device'; device = 'far'",
            "'retain'; client = 'app'; topic = 't'",
            "'connect-device'; device = 'near'; client_id = 'same'; broker = 'van'",
            "'check-mqtt'",
        ]);
        let report = run_text(&format!("leaf = [{{ name = 'van', uplinks = ['b01'] }}]\n{steps}"), 1);
        assert_eq!(report.is_good(), is_site, "{report}");
    }
}
