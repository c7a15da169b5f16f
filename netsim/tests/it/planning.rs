//! The bytes on the wire, silent links, and the figures for planning.

use enroute_netsim::{Run, Scenario, fail_each, schedule, slow_link_schedule};
use serde_json::Value;

const PAIR: &str = "topology = { names = ['a', 'b'], links = [['a', 'b', 20_000]] }";
const TRIANGLE: &str = "topology = { names = ['a', 'b', 'c'], links = [['a', 'b'], ['a', 'c'], ['c', 'b']] }";
const DURABLY: &str = "{ do = 'subscribe-durably', client = 'd', name = 'd', filter = 'x = 1', shared = true }";

/// A scenario in which `s` at broker `b` subscribes to the events of `p` at broker `a`.
fn scenario(network: &str, steps: &[&str]) -> Scenario {
    let subscribers = "{ name = 's', broker = 'b', subscribe = { x = 'x = 1' } }, { name = 'd', broker = 'b' }";
    let clients = format!("client = [{{ name = 'p', broker = 'a' }}, {subscribers}]");
    Scenario::parse(&format!("{network}\n{clients}\nstep = [{{ do = 'settle' }}, {}]", steps.join(", "))).unwrap()
}

/// The JSON report of a run that must have no violation.
pub(crate) fn report(network: &str, steps: &[&str]) -> Value {
    let report = Run::new(scenario(network, steps), 1).and_then(Run::run_with_usage).unwrap();
    assert!(report.is_good(), "{report}");
    serde_json::to_value(report).unwrap()
}

fn publish(mode: &str, count: u32, gap_us: u32) -> String {
    format!(
        r#"{{ do = 'publish', client = 'p', event = '{{"x":1}}', mode = '{mode}', count = {count}, gap_us = {gap_us} }}"#
    )
}

#[track_caller]
pub(crate) fn assert_near(value: &Value, expected: f64, tolerance: f64) {
    assert!((value.as_f64().unwrap() / expected - 1.0).abs() <= tolerance, "{value} instead of {expected}");
}

#[test]
fn automatic_compression_starts_only_on_a_slow_link() {
    let bytes = |mode: &str, rate: &str| {
        let links = format!("links = {{ delay_us = [500, 500], bandwidth = '{rate}', compression = '{mode}' }}");
        let made = report(&format!("{TRIANGLE}\n{links}"), &[&publish("best-effort", 1_000, 0)]);
        assert_eq!(made["total"]["received"], 1_000);
        made["links"][0]["wire_bytes"][0].as_u64().unwrap()
    };
    let plain = bytes("off", "1 Gbit/s");
    assert_eq!(bytes("auto", "1 Gbit/s"), plain);
    assert!(bytes("off", "64 kbit/s") >= plain);
    assert!(bytes("auto", "64 kbit/s") < plain / 4 && bytes("on", "1 Gbit/s") < plain / 4);
}

#[test]
fn an_idle_link_costs_its_heartbeats() {
    // Each end sends 39 bytes in each interval. With a long interval, the ends take turns.
    for (keep_alive_ms, bytes_per_second) in [(2_000, 39.0), (60_000, 39.0 / 59.1)] {
        let network = format!("{PAIR}\nlinks.compression = 'auto'\ntimes.keep_alive_ms = {keep_alive_ms}");
        let made = report(&network, &["{ do = 'wait', ms = 3_600_000 }"]);
        assert_near(&made["links"][0]["month_bytes"], bytes_per_second * 30.0 * 86_400.0, 0.06);
    }
}

#[test]
fn a_link_is_given_up_only_after_three_silent_intervals() {
    let detours = |settings: &str, ms: u32| {
        let stall = format!("{{ do = 'stall', link = ['a', 'b'], ms = {ms} }}");
        let steps = [&publish("reliable", 1, 0), "{ do = 'settle' }", &stall, &publish("reliable", 200, 100_000)];
        let made = report(&format!("{TRIANGLE}\n{settings}"), &steps);
        assert_eq!(made["total"]["received"], 201);
        (made["links"][1]["events"][0].as_u64().unwrap(), made["delays"]["max_us"].as_u64().unwrap() / 1_000_000)
    };
    assert_eq!(detours("", 10_000).1, 10);
    for settings in ["times.keep_alive_ms = 1_000", "links.compression = 'auto'"] {
        let [short, long] = [2_500, 10_000].map(|ms| detours(settings, ms));
        // The stream's own messages to `c` use that link too.
        assert!(short.0 < 20 && (100..190).contains(&long.0) && long.1 == 3, "{settings}: {short:?}, {long:?}");
    }
}

#[test]
fn a_stall_before_the_first_event_loses_it_only_if_it_goes_unnoticed() {
    for (keep_alive_ms, received) in [(1_000, 1), (60_000, 0)] {
        let steps = ["{ do = 'stall', link = ['a', 'b'], ms = 20_000 }", &publish("best-effort", 1, 0)];
        let made = report(&format!("{TRIANGLE}\ntimes.keep_alive_ms = {keep_alive_ms}"), &steps);
        assert_eq!(made["total"]["received"], received);
    }
}

#[test]
fn a_run_waits_for_the_end_of_a_silence_in_which_the_link_flaps() {
    let faults = "{ do = 'flap', link = ['a', 'b'], times = 3, down_ms = 10, up_ms = 0 },
        { do = 'stall', link = ['a', 'b'], ms = 90_000 }";
    let steps = [&publish("reliable", 1, 0), "{ do = 'settle' }", faults, &publish("reliable", 20, 0)];
    assert_eq!(report(&format!("{PAIR}\ntimes.keep_alive_ms = 1_000"), &steps)["total"]["received"], 21);
}

#[test]
fn a_cut_during_a_silence_outlasts_it() {
    let (stall, wait) = ("{ do = 'stall', link = ['a', 'b'], ms = 5_000 }", "{ do = 'wait', ms = 9_000 }");
    for (step, received) in [("cut", 0), ("heal", 1)] {
        let steps = [stall, &format!("{{ do = '{step}', link = ['a', 'b'] }}"), wait, &publish("best-effort", 1, 0)];
        assert_eq!(report(&format!("{PAIR}\ntimes.keep_alive_ms = 1_000"), &steps)["total"]["received"], received);
    }
}

#[test]
fn utilisation_and_volume_follow_from_the_rate() {
    let (slow, half) = ("{ do = 'slow', link = ['a', 'b'], bandwidth = 2_000 }", publish("best-effort", 300, 100_000));
    let made = report(PAIR, &[slow, &half, "{ do = 'settle' }", &half]);
    let (link, per_second) = (&made["links"][0], made["events"]["bytes"].as_f64().unwrap() / 60.0);
    assert_near(&link["utilisation"][0], per_second / 2_000.0, 0.02);
    assert_near(&link["month_bytes"], per_second * 30.0 * 86_400.0, 0.02);
    assert!(link["wire_bytes"].is_null());
}

#[test]
fn the_backlog_of_an_outage_waits_in_the_log_and_drains_at_the_rate_of_the_uplink() {
    let network = "topology = { names = ['b'], links = [{ ends = ['b', 'a'], bandwidth = 2_000 }] }
        leaf = [{ name = 'a', uplinks = ['b'] }]
        links.compression = 'off'";
    let outage = "{ do = 'settle' }, { do = 'cut', link = ['a', 'b'] }, { do = 'settle' }";
    let repair = "{ do = 'later', after_ms = 100_000, step = { do = 'heal-all' } }";
    let made = report(network, &[DURABLY, outage, &publish("durable", 1_500, 1_000), repair]);
    let (link, durable) = (&made["links"][0], &made["clients"][2]["delays"]);
    assert_eq!([&link["max_backlog"], &durable["deliveries"]], [1_500; 2]);
    let needed_us = link["wire_bytes"][0].as_f64().unwrap() / 2_000.0 * 1e6;
    assert!(needed_us > 60e6, "the backlog must outlast the default limit of `settle`");
    assert_near(&link["drain_us"], needed_us, 0.15);
    assert_near(&durable["max_us"], 100e6 + needed_us, 0.1);
}

#[test]
fn failures_are_ranked_by_missing_and_then_by_late_deliveries() {
    let network = "links.detection_us = [1_000_000, 1_000_000]
        topology = { names = ['x', 'y', 'a', 'b'], links = [['a', 'x'], ['x', 'y'], ['a', 'y'], ['y', 'b']] }";
    let scenario = scenario(network, &[DURABLY, "{ do = 'settle' }", &publish("durable", 200, 50_000)]);
    let [links, brokers] = [false, true].map(|brokers| {
        serde_json::to_value(fail_each(scenario.clone(), 1, brokers, |_, _| {}).unwrap()).unwrap()["failures"].take()
    });
    assert_eq!([&links[0]["what"][1], &links[1]["what"][1], &brokers[3]["what"][0]], ["b", "a", "x"]);
    for outage in [&links[0], &brokers[0], &brokers[1], &brokers[2]] {
        assert_near(&outage["missing"], 300.0, 0.02);
    }
    assert!(links[1]["missing"] == 0 && links[1]["late"].as_u64() > Some(20) && links[2]["late"] == 0, "{links}");
}

#[test]
fn random_faults_break_no_guarantee_on_the_wire() {
    for seed in 1..=3 {
        for plain in [schedule(seed, 6), slow_link_schedule(seed, 5)].map(Result::unwrap) {
            let mode = ["auto", "on", "off"][seed as usize % 3];
            let text = plain.to_toml().replace("[links]\n", &format!("[links]\ncompression = '{mode}'\n"));
            let scenario = Scenario::parse(&text).unwrap();
            assert!(scenario.links.compression.is_some() && Scenario::parse(&scenario.to_toml()).unwrap() == scenario);
            let report = Run::new(scenario, seed).and_then(Run::run).unwrap();
            assert!(report.is_good(), "seed {seed}: {:?}", report.complaints);
        }
    }
}

#[test]
fn wrong_link_settings_are_named() {
    for (text, words) in [
        ("links.compression = 'yes'", "`auto`, `on`, `off`"),
        ("[links]\ncompresion = 'on'", "`compression`"),
        ("links.compression = 'on'\ntimes.keep_alive_ms = 0", "from 50 to 60000"),
        ("leaf = [{ name = 'l', uplinks = ['a'] }]\nlinks = [['l', 'b', 5]]", "line 3: link l - b"),
    ] {
        let run = Scenario::parse(&format!("{PAIR}\n{text}")).and_then(|scenario| Run::new(scenario, 1));
        let error = run.map(drop).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}
