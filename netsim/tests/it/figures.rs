//! The figures that a planner reads depend on their own link, and not on the simulator's test fixtures.

use crate::planning::{assert_near, report};
use enroute_netsim::{Report, Run, Scenario, fail_each};
use serde_json::{Value, json};

const SETTLE: &str = "{ do = 'settle' }";
const CUT: &str = "{ do = 'cut', link = ['south', 'hub'] }";
const HEAL: &str = "{ do = 'heal-all' }";
const MINUTE: &str = "{ do = 'wait', ms = 60_000 }";
const HOUR: &str = "{ do = 'wait', ms = 3_600_000 }";
const BACKEND: &str = "{ do = 'subscribe-durably', client = 'hub-1', name = 'all', filter = 'x = 1' }";

fn run(network: &str, steps: &[&str]) -> Report {
    let scenario = Scenario::parse(&format!("{network}\nstep = [{}]", steps.join(", "))).unwrap();
    let report = Run::new(scenario, 1).and_then(Run::run_with_usage).unwrap();
    assert!(report.is_good(), "{report}");
    report
}

fn figures(network: &str, steps: &[&str]) -> Value {
    serde_json::to_value(run(network, steps)).unwrap()
}

/// A hub with two metered sites, and a client at each of the three brokers. The first link is that of `north`.
fn sites(rate_of_south: &str) -> String {
    format!(
        "topology = {{ names = ['hub'], links = [{{ ends = ['south', 'hub'], bandwidth = '{rate_of_south}' }}] }}
        leaf = [{{ name = 'north', uplinks = ['hub'] }}, {{ name = 'south', uplinks = ['hub'] }}]
        links = {{ delay_us = [50_000, 50_000], bandwidth = '64 kbit/s', compression = 'on' }}
        times.keep_alive_ms = 60_000
        clients_per_broker = 1"
    )
}

/// The step in which three clients take turns, and each publishes `count` durable events at an interval.
fn readings(count: u32, interval_ms: u32) -> String {
    let gap_us = interval_ms * 1_000 / 3;
    format!(r#"{{ do = 'publish', event = '{{"x":1}}', mode = 'durable', count = {}, gap_us = {gap_us} }}"#, 3 * count)
}

#[track_caller]
fn assert_same_usage(link: &Value, usual: &Value, tolerance: f64) {
    assert_near(&link["month_bytes"], usual["month_bytes"].as_f64().unwrap(), tolerance);
    assert_near(&link["utilisation"][0], usual["utilisation"][0].as_f64().unwrap(), tolerance);
}

#[test]
fn the_month_of_a_site_depends_neither_on_the_length_of_the_run_nor_on_another_site() {
    let north = |steps: &[&str]| figures(&sites("64 kbit/s"), &[&[BACKEND, SETTLE], steps].concat())["links"][0].take();
    let five_minutes = readings(30, 10_000);
    let usual = north(&[&five_minutes]);
    assert_same_usage(&north(&[&readings(300, 10_000)]), &usual, 0.1);
    let repair = format!("{{ do = 'later', after_ms = 3_600_000, step = {HEAL} }}");
    assert_same_usage(&north(&[CUT, &repair, &five_minutes]), &usual, 0.02);
    assert_same_usage(&north(&[CUT, &five_minutes, HOUR, HEAL, SETTLE, SETTLE]), &usual, 0.02);
    let half = readings(15, 10_000);
    assert_same_usage(&north(&[&half, CUT, HOUR, HEAL, MINUTE, &half]), &usual, 0.1);
    let one = r#"{ do = 'publish', client = 'south-1', event = '{"x":1}', mode = 'durable' }"#;
    assert_same_usage(&north(&[&five_minutes, CUT, one, HOUR, HEAL]), &usual, 0.02);
    assert_same_usage(&north(&[CUT, &five_minutes, HOUR]), &usual, 0.02);
}

#[test]
fn a_periodic_workload_keeps_its_interval_through_an_outage_of_another_site() {
    for upload in [readings(15, 0), readings(15, 100)] {
        let north = |parts: &[&[&str]]| {
            figures(&sites("64 kbit/s"), &[&[BACKEND, SETTLE], &parts.concat()[..]].concat())["links"][0].take()
        };
        let rounds = [upload.as_str(), MINUTE].repeat(3);
        let usual = north(&[&rounds, &rounds]);
        assert!(usual["month_bytes"].as_u64() < Some(50_000_000), "{usual}");
        assert_same_usage(&north(&[&[CUT], &rounds, &rounds, &[HEAL]]), &usual, 0.05);
        assert_same_usage(&north(&[&rounds, &[CUT], &rounds, &[HOUR, HEAL]]), &usual, 0.05);
        assert_same_usage(&north(&[&rounds, &[CUT, HOUR, HEAL], &rounds]), &usual, 0.1);
    }
}

#[test]
fn the_month_of_a_site_that_goes_down_repeatedly_is_what_its_cycles_carry() {
    let reading = r#"{ do = 'publish', client = 'south-1', event = '{"x":1}', mode = 'durable' }"#;
    let suspend = "{ do = 'suspend', broker = 'south', ms = 3_600_000 }";
    let stall = "{ do = 'stall', link = ['south', 'hub'], ms = 3_600_000 }";
    let stop = "{ do = 'stop', broker = 'south' }";
    let restart = "{ do = 'restart', broker = 'south' }";
    for cycle in [
        &[CUT, reading, HOUR, HEAL, MINUTE][..],
        &[stall, reading, HOUR, MINUTE],
        &[reading, suspend, SETTLE],
        &[stop, HOUR, restart, SETTLE, reading, SETTLE],
    ] {
        let cycle: Vec<_> =
            cycle.iter().map(|it| it.replace(SETTLE, "{ do = 'settle', within_ms = 7_200_000 }")).collect();
        let cycle = Vec::from_iter(cycle.iter().map(String::as_str));
        let [short, long] =
            [6, 12].map(|times| figures(&sites("64 kbit/s"), &[&[BACKEND, SETTLE], &cycle.repeat(times)[..]].concat()));
        let number = |value: &Value| value.as_f64().unwrap();
        let seconds = (number(&long["virtual_time_us"]) - number(&short["virtual_time_us"])) / 1e6;
        assert_near(&long["workload_us"], 2e6 * seconds, 0.01);
        for link in 0..2 {
            let bytes = |made: &Value, side: usize| number(&made["links"][link]["wire_bytes"][side]);
            let rates = [0, 1].map(|side| (bytes(&long, side) - bytes(&short, side)) / seconds);
            assert_near(&long["links"][link]["month_bytes"], (rates[0] + rates[1]) * 30.0 * 86_400.0, 0.1);
            assert_near(&long["links"][link]["utilisation"][0], rates[0] / 8_000.0, 0.1);
        }
    }
}

#[test]
fn single_outages_of_different_parts_stay_outside_the_workload() {
    let crash = "{ do = 'crash', broker = 'north' }, { do = 'restart', broker = 'north' }";
    let made = figures(&sites("64 kbit/s"), &[SETTLE, &readings(10, 3_000), CUT, CUT, crash, HOUR, HEAL]);
    assert_eq!(made["workload_us"], 30_000_000);
}

#[test]
fn a_burst_has_no_month_however_long_it_drains() {
    let report = run(&sites("8 kbit/s"), &[BACKEND, SETTLE, &readings(500, 0)]);
    assert!(report.to_string().contains("no month, because the workload takes less than a second"), "{report}");
    let south = serde_json::to_value(report).unwrap()["links"][1].take();
    assert!(south["drain_us"].as_u64() > Some(1_000_000) && south["utilisation"].is_array(), "{south}");
    assert!(south["month_bytes"].is_null() && south["month_bytes_with_headers"].is_null(), "{south}");
}

#[test]
fn a_cut_hides_no_overload() {
    let cut = format!("{{ do = 'later', after_ms = 30_000, step = {CUT} }}");
    let heal = format!("{{ do = 'later', after_ms = 600_000, step = {HEAL} }}");
    let made = figures(&sites("1 kbit/s"), &[BACKEND, SETTLE, &cut, &heal, &readings(3_000, 0)]);
    let line = made["overloaded"].as_array().unwrap().last().unwrap().as_str().unwrap();
    assert!(line.starts_with("link south - hub") && line.contains("s to drain"), "{line}");
}

#[test]
fn the_start_of_publishers_is_not_extrapolated() {
    let network = "topology = { shape = 'ring', brokers = 8 }
        links.compression = 'auto'
        clients_per_broker = 1
        audience = [{ brokers = 8, subscribe = 'x = 1' }]";
    let month = |seconds: u32| {
        let steps = format!(r#"{{ do = 'publish', event = '{{"x":1}}', count = {seconds}, gap_us = 1_000_000 }}"#);
        let made = figures(network, &[SETTLE, &steps]);
        made["links"].as_array().unwrap().iter().map(|link| link["month_bytes"].as_f64().unwrap()).sum::<f64>()
    };
    assert_near(&month(16).into(), month(320), 0.1);
}

#[test]
fn a_slow_site_is_overloaded_and_leaves_the_other_link_alone() {
    // The second workload is a burst.
    for workload in [readings(500, 20), readings(2_000, 0)] {
        let [usual, slow] = ["64 kbit/s", "1 kbit/s"].map(|rate| run(&sites(rate), &[BACKEND, SETTLE, &workload]));
        let made = serde_json::to_value(&slow).unwrap();
        let usual = serde_json::to_value(usual).unwrap()["links"][0].take();
        assert_near(&made["links"][0]["utilisation"][0], usual["utilisation"][0].as_f64().unwrap(), 0.05);
        let line = made["overloaded"].as_array().unwrap().last().unwrap().as_str().unwrap();
        let drain = made["links"][1]["drain_us"].as_f64().unwrap() / 1e6;
        assert!(line.starts_with("link south - hub") && line.contains(&format!("{drain:.1} s to drain")), "{line}");
        assert!(slow.to_string().contains(line) && enroute_netsim::html::page(&slow).contains(line), "{slow}");
    }
}

#[test]
fn events_that_wait_for_a_link_further_on_overload_only_that_link() {
    let network = "links = { bandwidth = '1 Mbit/s', compression = 'off' }
        topology = { names = ['a', 'x', 'b'], links = [['a', 'x'], { ends = ['x', 'b'], bandwidth = '64 kbit/s' }] }";
    let burst = r#"{ do = 'publish', client = 'p', event = '{"x":1}', mode = 'durable', count = 2_000 }"#;
    let made = report(network, &[burst]);
    for link in made["links"].as_array().unwrap() {
        assert!(link["drain_us"].as_u64() > Some(5_000_000), "{link}");
    }
    let [line] = &made["overloaded"].as_array().unwrap()[..] else { panic!("{}", made["overloaded"]) };
    assert!(line.as_str().unwrap().starts_with("link x - b"), "{line}");
}

#[test]
fn the_workload_has_its_pauses_and_the_time_of_background_publishers() {
    let seconds = |steps: &[&str]| figures(&sites("64 kbit/s"), steps)["workload_us"].as_u64().unwrap() / 1_000_000;
    let burst = readings(5, 0);
    assert_eq!(seconds(&[SETTLE, HOUR, &burst, HOUR, &burst, HOUR, CUT, HOUR]), 10_800);
    assert_eq!(seconds(&[SETTLE, &readings(10, 3_000), MINUTE, SETTLE, MINUTE]), 150);
    let steady = "{ do = 'keep-publishing', client = 'north-1', topic = 't', mode = 'durable', count = 60, interval_ms = 1_000 }";
    assert_eq!(seconds(&[SETTLE, CUT, steady, steady, HOUR]), 60);
    assert_eq!(seconds(&[SETTLE, &readings(10, 3_000), "{ do = 'traffic', seconds = 70, rate = 0 }"]), 100);
}

#[test]
fn a_download_of_subscriptions_is_not_extrapolated_and_its_timeout_is_no_violation() {
    let run = |leaf: &str, wanted: u32, rate: &str| {
        let (names, leaves) = if leaf.is_empty() { ("'a', 'b'", "") } else { ("'b'", leaf) };
        let network = format!(
            "topology = {{ names = [{names}], links = [{{ ends = ['a', 'b'], bandwidth = '{rate}' }}] }}
            leaf = [{leaves}]
            links.compression = 'off'
            population = [{{ name = 'u', clients = 1, at.b = 1, topics = {{ count = 9_999, wanted = {wanted} }} }}]"
        );
        report(&network, &[r#"{ do = 'publish', client = 'p', event = '{"x":1}', count = 40, gap_us = 1_000_000 }"#])
    };
    let leaf = "{ name = 'a', uplinks = ['b'] }";
    let [few, many] = [1, 1_000].map(|wanted| run(leaf, wanted, "16 kbit/s"));
    assert_eq!(many["total"]["received"], 40);
    assert_near(&many["links"][0]["month_bytes"], few["links"][0]["month_bytes"].as_f64().unwrap(), 0.15);
    assert!(run("", 1_000, "16 kbit/s")["total"]["lost_incomplete"].as_u64() > Some(0));
}

#[test]
fn a_sole_consumer_acknowledges_when_its_window_is_full() {
    let network = "topology = { names = ['hub'] }\nclients_per_broker = 1";
    let large = format!(r#"{{"x":1,"text":"{}"}}"#, "x".repeat(60_000));
    for (event, count) in [(r#"{"x":1}"#, 9_000), (&large, 600)] {
        let publish = format!("{{ do = 'publish', event = '{event}', mode = 'durable', count = {count} }}");
        let acknowledge = "{ do = 'acknowledge', client = 'hub-1', name = 'all', but = 500 }";
        assert_eq!(figures(network, &[BACKEND, SETTLE, &publish, SETTLE, acknowledge])["total"]["received"], count);
    }
}

#[test]
fn shared_consumers_and_groups_keep_up_in_a_scenario_for_planning() {
    let network = "topology = { names = ['hub'] }\nclients_per_broker = 1\nlinks.compression = 'auto'";
    let shared = BACKEND.replace(" }", ", shared = true }");
    for consumer in [&shared, "{ do = 'join', client = 'hub-1', group = 'g', filter = 'x = 1' }"] {
        let delays = figures(network, &[consumer, SETTLE, &readings(700, 3)])["delays"].take();
        assert!(delays["deliveries"] == 2_100 && delays["max_us"].as_u64() < Some(100_000), "{delays}");
    }
}

#[test]
fn a_reader_has_a_line_in_the_report() {
    let reader = "{ do = 'start-reader', reader = 'r', broker = 'hub', kind = 'durable', filter = 'x = 1' }";
    let steps = [reader, SETTLE, CUT, &readings(10, 100), SETTLE, HEAL, "{ do = 'wait', ms = 60_000 }", SETTLE];
    let made = figures(&sites("64 kbit/s"), &steps);
    let line = &made["clients"][3];
    assert_eq!(line["client"], "r");
    assert_eq!([&line["expected"], &line["received"], &made["total"]["received"]], [30; 3]);
    assert_eq!([&made["settles"][1]["expected"], &made["settles"][2]["expected"]], [20, 10]);
}

#[test]
fn a_leaf_belongs_to_the_part_of_the_uplink_that_it_uses() {
    let text = "
        topology = { names = ['main', 'middle', 'spare'], links = [['main', 'middle'], ['middle', 'spare']] }
        leaf = [
            { name = 'north', uplinks = ['main', 'spare'] },
            { name = 'east', uplinks = ['main', 'spare'] },
            { name = 'west', uplinks = ['main'] },
            { name = 'south', uplinks = ['spare', 'main'] },
            { name = 'below', uplinks = ['south'] },
        ]
        links.redial_us = [10_000, 10_000]
        clients_per_broker = 1
        step = [{ do = 'settle' }, { do = 'publish', count = 8, gap_us = 1_000_000 }]";
    let [cuts, crashes] = [false, true].map(|brokers| {
        serde_json::to_value(fail_each(Scenario::parse(text).unwrap(), 1, brokers, |_, _| {}).unwrap()).unwrap()
    });
    for (ranking, what, cut_off) in [
        (&cuts, json!(["middle", "spare"]), json!(["spare", "south", "below"])),
        (&cuts, json!(["north", "main"]), json!([])),
        (&cuts, json!(["west", "main"]), json!(["west"])),
        (&crashes, json!(["middle"]), json!(["spare", "south", "below"])),
        (&crashes, json!(["main"]), json!(["west"])),
        (&crashes, json!(["spare"]), json!([])),
    ] {
        let failure = ranking["failures"].as_array().unwrap().iter().find(|it| it["what"] == what).unwrap();
        assert_eq!(failure["cut_off"], cut_off, "{what}");
    }
}

#[test]
fn the_limits_name_core_brokers_and_leaves() {
    for (network, words) in [
        ("topology = { shape = 'line', brokers = 10_001 }", "core brokers"),
        ("topology = { names = ['a'] }\nleaves.count = 1_000_000_000_000", "leaves"),
    ] {
        let run = Scenario::parse(network).and_then(|scenario| Run::new(scenario, 1));
        let error = run.map(drop).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}
