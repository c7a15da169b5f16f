//! The included scenarios, and determinism.

use crate::{read_scenario, run_file, run_traced};
use enroute_netsim::{Run, Scenario};
use std::path::Path;

#[test]
fn all_included_scenarios_pass() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let mut names: Vec<String> = std::fs::read_dir(folder)
        .expect("the scenarios")
        .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    assert!(names.len() >= 7, "{names:?}");
    // January has its own test, and the large scenarios are in a subdirectory.
    for name in names.iter().filter(|name| name.ends_with(".toml") && *name != "january.toml") {
        let report = run_file("scenarios", name);
        assert!(report.total.received > 0 && !report.settles.is_empty(), "{report}");
    }
}

#[test]
fn january_delivers_the_expected_counts() {
    let report = run_file("scenarios", "january.toml");
    let received: Vec<u64> =
        report.clients.iter().map(|line| line.verdict.received).filter(|&count| count > 0).collect();
    assert_eq!(received, [31, 113, 521, 151, 5_144, 132]);
    assert_eq!(report.calm_publications, 29_230);
    assert_eq!(report.calm_crossings, report.calm_shortest);
    assert_eq!(report.links.iter().map(|line| line.tally.useless).sum::<u64>(), 0);
}

fn traced(seed: u64) -> (String, Vec<u8>) {
    let mut scenario = read_scenario("scenarios", "ring-with-chords.toml");
    let chaos = "do = 'chaos'\nactions = 200\n";
    let more =
        format!("topology = {{ brokers = 1 }}\n[[step]]\n{chaos}\n[[step]]\ndo = 'heal-all'\n[[step]]\ndo = 'settle'");
    scenario.steps.extend(Scenario::parse(&more).expect("good steps").steps);
    let (report, trace) = run_traced(Run::new(scenario, seed).expect("a good scenario"));
    (serde_json::to_string(&report).expect("plain data"), trace)
}

#[test]
fn one_seed_gives_one_run_byte_for_byte() {
    let (report, trace) = traced(5);
    assert!(trace.len() > 100_000, "{} bytes of trace", trace.len());
    assert!((report.clone(), trace.clone()) == traced(5), "the second run with seed 5 differs");
    assert!((report, trace) != traced(6), "seed 6 gives the same run");
}

#[test]
fn unknown_names_are_refused() {
    let run = |steps: &str| {
        let text = format!("topology = {{ shape = 'line', brokers = 2 }}\n{steps}");
        let scenario = Scenario::parse(&text).expect("good syntax");
        Run::new(scenario, 1).and_then(Run::run).map(|_| ()).map_err(|error| error.to_string())
    };
    assert_eq!(run("[[step]]\ndo = 'settle'"), Ok(()));
    let wrong = [
        ("[[step]]\ndo = 'crash'\nbroker = 'x'", "there is no broker 'x'"),
        ("[[step]]\ndo = 'cut'\nlink = ['b00', 'b00']", "there is no link between 'b00' and 'b00'"),
        ("[[step]]\ndo = 'expect'\nclient = 'x'\nreceived = 1", "there is no client 'x'"),
        ("[[step]]\ndo = 'publish'\ncount = 1", "there is no client to publish"),
        ("[[client]]\nname = 'c'\nbroker = 'x'\n[[step]]\ndo = 'settle'", "there is no broker 'x'"),
    ];
    for (steps, message) in wrong {
        let error = run(steps).expect_err(message);
        assert!(error.starts_with("line ") && error.ends_with(message), "{error}");
    }
}

/// Each file is a schedule that once lost or repeated events, or did not converge.
#[test]
fn the_schedules_of_past_faults_pass() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/schedules");
    let files: Vec<_> = folder.read_dir().unwrap().map(|file| file.unwrap().path()).collect();
    assert!(!files.is_empty());
    let mut failures = Vec::new();
    for file in files {
        let scenario = enroute_netsim::Scenario::read(&file).unwrap();
        let seed = scenario.seed;
        let report = enroute_netsim::Run::new(scenario, seed).unwrap().run().unwrap();
        failures.extend((!report.is_good()).then(|| format!("{}: {report}", file.display())));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_report_names_the_entry_of_an_undetectable_loss() {
    let scenario = read_scenario("tests/schedules", "source-without-a-log-never-has-a-link.toml");
    let report = Run::new(scenario, 0).and_then(Run::run).unwrap();
    assert_eq!(report.coverage.undetectable, 1);
    assert!(report.to_string().contains("1 see \"A source without a marker stops with reliable events\""), "{report}");
}

/// The number of gaps that the clients of a schedule get.
fn count_gaps(name: &str) -> Option<u64> {
    let scenario = read_scenario("tests/schedules", name);
    let seed = scenario.seed;
    let report = Run::new(scenario, seed).and_then(Run::run).unwrap();
    serde_json::json!(report)["exercised"]["gaps_checked"].as_u64()
}

/// The oracle accepts the gap of a missed reliable event for any subscription.
#[test]
fn the_stop_of_a_hub_is_no_gap_for_the_durable_subscriptions_of_its_leaf() {
    let names = ["hub-stops-below-durable-subscriptions.toml", "hub-stops-below-many-durable-subscriptions.toml"];
    assert_eq!(names.map(count_gaps), [None; 2]);
}

/// The oracle accepts a gap for a source that is away for long.
#[test]
fn a_clean_session_waits_for_a_source_that_leaves_during_its_catch_up() {
    assert_eq!(count_gaps("source-leaves-during-a-catch-up-for-long.toml"), None);
}

/// The oracle excuses the gap of a broker that is still catching up.
#[test]
fn a_source_that_stops_after_its_first_reliable_events_waits_for_their_readers() {
    assert_eq!(count_gaps("clean-stop-after-the-first-reliable-events.toml"), None);
}

/// The oracle accepts a gap in place of the reliable events of a durable subscription.
#[test]
fn the_restart_of_a_leaf_during_its_catch_up_is_no_gap() {
    assert_eq!(count_gaps("leaf-restarts-during-a-catch-up.toml"), None);
}

/// The oracle accepts a gap for a source that has been cut off.
#[test]
fn an_event_from_before_a_subscription_is_no_gap() {
    let names = ["catch-up-reaches-before-subscription.toml", "source-cut-off-unnoticed.toml"];
    assert_eq!(names.map(count_gaps), [None; 2]);
}

/// How often a schedule, which must pass, exercises a check.
fn count_exercised(name: &str, check: &str) -> Option<u64> {
    let scenario = read_scenario("tests/schedules", name);
    let seed = scenario.seed;
    let report = Run::new(scenario, seed).and_then(Run::run).unwrap();
    assert!(report.is_good(), "{report}");
    serde_json::json!(report)["exercised"][check].as_u64()
}

#[test]
fn a_leaf_deletes_up_to_the_first_event_that_an_absent_home_wants() {
    assert!(count_exercised("refusing-leaf-and-an-unrelated-home.toml", "leaf_releases_without_a_broker") > Some(0));
}

/// The oracle demands the gaps only if the leaf deletes events of those subscriptions.
#[test]
fn a_leaf_does_not_wait_for_subscriptions_that_its_hub_cannot_know() {
    let name = "subscriptions-from-the-absence-of-a-home.toml";
    assert!(count_exercised(name, "leaf_releases_before_a_new_filter") > Some(0));
}
