//! A device that wakes, publishes and switches off.

use crate::run_clean;
use enroute_netsim::{Random, Run, Scenario, seeded};
use enroute_testkit::size;
use rand::RngExt;
use serde_json::json;

const NETWORK: &str = "
topology = { shape = 'line', brokers = 3 }
leaf = [{ name = 'site', uplinks = ['b00', 'b01'] }, { name = 'lower', uplinks = ['site'] }]
client = [{ name = 'backend', broker = 'b02' }, { name = 'device', broker = 'site' }, { name = 'sensor', broker = 'lower' }]";

fn scenario(steps: &[String]) -> String {
    let steps = Vec::from_iter(steps.iter().map(|step| format!("{{ do = {step} }}")));
    format!("{NETWORK}\nstep = [{}]", steps.join(",\n"))
}

fn publish(client: &str, mode: &str, n: usize) -> String {
    format!("'publish', client = '{client}', mode = '{mode}', event = '{{\"n\":{n}}}'")
}

fn beginning() -> Vec<String> {
    vec!["'subscribe-durably', client = 'backend', name = 'all', filter = 'n >= 0'".into(), "'settle'".into()]
}

#[test]
fn a_site_that_stops_right_after_its_start_delivers_each_reading() {
    for mode in ["reliable", "durable"] {
        for seed in 0..size(6, 60) {
            let wakes = 1 + seed as usize % 3;
            let mut steps = beginning();
            steps.push("'stop', broker = 'site'".into());
            for n in 1..=wakes {
                steps.push("'restart', broker = 'site'".into());
                steps.push(format!("'wait', ms = {}", 20 * n));
                steps.push(publish("device", mode, n));
                steps.push("'wait', ms = 20".into());
                steps.push("'stop', broker = 'site'".into());
                steps.push("'wait', ms = 5_000".into());
            }
            let report = run_clean(&scenario(&steps), seed);
            assert_eq!(report.total.received + report.total.optional, wakes as u64, "{report}");
        }
    }
}

/// A fault, and the step that ends it.
fn draw_fault(random: &mut Random) -> [String; 2] {
    let broker = ["b00", "b01", "b02", "b02", "site"][random.random_range(0..5)];
    let link = ["'b01', 'b02'", "'b00', 'b01'", "'site', 'b00'", "'lower', 'site'"][random.random_range(0..4)];
    match random.random_range(0..3) {
        0 => [format!("'crash', broker = '{broker}'"), format!("'restart', broker = '{broker}'")],
        1 => [format!("'stop', broker = '{broker}'"), format!("'restart', broker = '{broker}'")],
        _ => [format!("'cut', link = [{link}]"), format!("'heal', link = [{link}]")],
    }
}

#[test]
fn a_confirmed_upload_is_stored_whatever_fails_meanwhile() {
    let mut confirmed = 0;
    let mut unconfirmed = 0;
    for seed in 0..size(12, 200) {
        let mut random = seeded(seed, "wakes");
        let mut steps = beginning();
        for leaf in ["site", "lower"].into_iter().filter(|_| seed % 2 == 0) {
            steps.insert(0, format!("'set-retention', broker = '{leaf}', policy = 'refuse'"));
        }
        for n in 0..12 {
            let client = ["device", "sensor"][random.random_range(0..2)];
            let [fault, repair] = draw_fault(&mut random);
            let mut round = vec![
                publish(client, "durable", n),
                "'wait', ms = 50".into(),
                format!("'wait-uploaded', client = '{client}', ms = {}", [0, 3_000, 90_000][random.random_range(0..3)]),
                format!("'wait', ms = {}", random.random_range(0..200)),
            ];
            round.insert(random.random_range(0..=round.len()), fault);
            steps.extend(round);
            steps.push(format!("'wait', ms = {}", [100, 5_000, 80_000][random.random_range(0..3)]));
            steps.push(repair);
            steps.push(format!("'wait', ms = {}", [50, 10_000][random.random_range(0..2)]));
        }
        let scenario = Scenario::parse(&scenario(&steps)).expect("good steps");
        let report = Run::new(scenario, seed).and_then(Run::run).expect("a good scenario");
        assert!(report.is_good(), "seed {seed}: {report}");
        let count = |name: &str| json!(report)["exercised"][name].as_u64().unwrap_or(0);
        confirmed += count("uploads_confirmed");
        unconfirmed += count("uploads_unconfirmed");
    }
    assert!(confirmed > 20 && unconfirmed > 20, "{confirmed} calls have succeeded, and {unconfirmed} have failed");
}

#[test]
fn a_site_uploads_and_receives_everything_although_statements_are_lost() {
    let mut dropped = 0;
    for seed in 0..size(12, 200) {
        let mut random = seeded(seed, "statements");
        let mut steps = beginning();
        // The pauses between lost statements can exceed the default limit of the first `settle`.
        steps.insert(0, "'settle', within_ms = 600_000".into());
        steps.push("'subscribe-durably', client = 'sensor', name = 'commands', filter = 'n >= 100'".into());
        steps.push("'settle', within_ms = 600_000".into());
        for n in 0..6 {
            let [fault, repair] = draw_fault(&mut random);
            steps.extend([publish("sensor", "durable", n), publish("backend", "durable", 100 + n), fault]);
            steps.push(format!("'wait', ms = {}", [100, 5_000][random.random_range(0..2)]));
            steps.push(repair);
            steps.push(format!("'wait', ms = {}", [1_000, 10_000][random.random_range(0..2)]));
        }
        steps.push("'wait', ms = 600_000".into());
        steps.push("'wait-uploaded', client = 'sensor', ms = 10_000".into());
        steps.push("'wait', ms = 10_000".into());
        let text = format!("links = {{ lost_statements = 0.2 }}{}", scenario(&steps));
        let report = run_clean(&text, seed);
        assert_eq!(json!(report)["exercised"]["uploads_confirmed"], 1, "seed {seed}: {report}");
        dropped += report.links.iter().map(|link| link.tally.dropped).sum::<u64>();
    }
    assert!(dropped > 20, "only {dropped} statements were lost");
}
