//! Stops, suspends and failovers that `later` schedules. The oracle checks each run.

use crate::run_clean;
use enroute_netsim::{Report, Run, Scenario};
use enroute_testkit::{TempDir, size};

/// A ring with a leaf. The publisher and the subscribers are on opposite sides.
const NETWORK: &str = "topology = { shape = 'ring', names = ['a', 'b', 'c', 'd'] }
    leaf = [{ name = 'site', uplinks = ['b', 'd'] }]
    client = [
        { name = 'p', broker = 'a' },
        { name = 's', broker = 'c', subscribe = { all = 'n >= 0' } },
        { name = 'l', broker = 'site', subscribe = { all = 'n >= 0' } },
    ]";

/// Lasts 30 s.
const PUBLISH: &str =
    r#"{ do = 'publish', client = 'p', event = '{"n":1}', mode = 'durable', count = 300, gap_us = 100_000 }"#;

/// A scenario that schedules steps, given as their time, name and broker, and then runs further steps.
fn scenario(scheduled: &[(u64, &str, &str)], steps: &str) -> String {
    let later = |(after_ms, name, broker): &(u64, &str, &str)| {
        let more = if *name == "suspend" { ", ms = 3_000" } else { "" };
        format!("{{ do = 'later', after_ms = {after_ms}, step = {{ do = '{name}', broker = '{broker}'{more} }} }},")
    };
    let scheduled: String = scheduled.iter().map(later).collect();
    format!("{NETWORK}\nstep = [{{ do = 'settle' }}, {scheduled} {steps}, {{ do = 'settle' }}]")
}

fn incidents(report: &Report) -> Vec<&str> {
    report.incidents.iter().map(|incident| incident.what.as_str()).collect()
}

fn received(report: &Report, client: &str) -> u64 {
    report.clients.iter().find(|line| line.client == client).expect("a client").verdict.received
}

#[test]
fn a_rolling_restart_runs_during_a_replay() {
    let directory = TempDir::new("rolling-restart");
    let events: String = (0..300).map(|n| format!("{{\"n\":{n}}}\n")).collect();
    std::fs::write(directory.join("events"), events).expect("a file");
    let rolling = [(2_000, "stop", "b"), (8_000, "restart", "b"), (15_000, "stop", "d"), (21_000, "restart", "d")];
    for mode in ["best-effort", "reliable", "durable"] {
        let replay = format!("{{ do = 'replay', file = 'events', client = 'p', mode = '{mode}', gap_us = 100_000 }}");
        let scenario = Scenario::parse(&scenario(&rolling, &replay)).expect("a scenario");
        let scenario = Scenario { folder: directory.join(""), ..scenario };
        for seed in 1..=size(2, 30) {
            let report = Run::new(scenario.clone(), seed).and_then(Run::run).expect("it runs");
            assert!(report.is_good(), "{mode}, seed {seed}: {report}");
            assert_eq!(incidents(&report), ["stop b", "restart b", "stop d", "restart d"]);
            assert_eq!(received(&report, "s"), 300, "{mode}, seed {seed}: {report}");
            let [.., replay, settle] = &report.steps[..] else { panic!("{report}") };
            assert_eq!(settle.at_us - replay.at_us, 30_000_000, "the stops have held up the replay");
        }
    }
}

/// The leaf learns of the stop a link's delay after its hub has sent it away. It has no path in that time.
#[test]
fn the_stop_of_a_hub_explains_the_losses_of_its_leaf() {
    let publish = r#"{ do = 'publish', event = '{"n":1}', count = 900, gap_us = 200 }"#;
    for seed in 1..=size(2, 30) {
        let report = run_clean(&scenario(&[(50, "stop", "b")], publish), seed);
        assert!(report.total.lost() > 0, "seed {seed}: {report}");
    }
}

#[test]
fn a_stop_meets_other_steps_for_its_broker() {
    let cases: [(&[&str], &[&str]); 6] = [
        (&["stop", "restart"], &["stop b", "restart b"]),
        (&["stop", "stop"], &["stop b"]),
        (&["stop", "restart", "stop"], &["stop b"]),
        (&["stop", "restart", "crash"], &["crash b"]),
        (&["stop", "crash", "restart"], &["crash b", "restart b"]),
        (&["suspend", "stop", "restart"], &["suspend b", "stop b", "restart b"]),
    ];
    for (names, expected) in cases {
        let scheduled: Vec<_> = names.iter().map(|&name| (1_000, name, "b")).collect();
        assert_eq!(incidents(&run_clean(&scenario(&scheduled, PUBLISH), 1)), expected, "{names:?}");
    }
    let steps = "{ do = 'wait', ms = 1 }, { do = 'stop', broker = 'b' }, { do = 'restart', broker = 'b' }";
    assert_eq!(incidents(&run_clean(&scenario(&[(0, "stop", "b")], steps), 1)), ["stop b", "restart b"]);
}

#[test]
fn all_brokers_can_stop_together() {
    let brokers = ["a", "b", "c", "d", "site"];
    let stops = brokers.map(|broker| (5_000, "stop", broker));
    let restarts = brokers.map(|broker| (5_100, "restart", broker));
    for seed in 1..=size(2, 30) {
        let report = run_clean(&scenario(&[stops, restarts].concat(), PUBLISH), seed);
        assert_eq!(report.incidents.len(), 10, "{report}");
    }
}

#[test]
fn suspends_and_failovers_can_be_scheduled() {
    let scheduled = [(2_000, "suspend", "b"), (10_050, "fail-over", "a")];
    let report = run_clean(&scenario(&scheduled, PUBLISH), 1);
    assert_eq!(incidents(&report), ["suspend b", "fail-over a", "restart a"]);
}

#[test]
fn other_steps_are_refused_by_name() {
    let scenario = Scenario::parse(&scenario(&[(1, "backup", "a")], PUBLISH)).expect("a scenario");
    let error = Run::new(scenario, 1).err().expect("a refusal").to_string();
    let reason = "which is not a fault or repair that can begin while other steps run";
    assert_eq!(error, format!("line 8: `later` does not accept the step `backup`, {reason}"));
}
