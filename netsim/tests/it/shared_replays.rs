//! Many replays, feeds and relays behind one limited link recover while publishing continues.
//!
//! With `--nocapture`, each test prints its figures.

use enroute_netsim::{Run, Scenario};
use serde_json::json;

const ALL: &[&str] = &["topic >= 't0'"];
const DISJOINT: &[&str] = &["topic = 't0'", "topic = 't1'", "topic = 't2'"];
const CORE_LINK: &str = "['source', 'hub']";
const UPLINK: &str = "['l0', 'hub']";

/// A source that fills a part of one limited link, a hub with twelve leaves, and a device below the first leaf.
#[derive(Clone, Copy)]
struct Setup {
    link: &'static str,
    publisher: &'static str,
    padding: u64,
    /// The bytes per second of that link, and of one copy of the events.
    bandwidth: u64,
    rate: u64,
    /// The steps that come first.
    settings: &'static str,
}

const USUAL: Setup =
    Setup { link: CORE_LINK, publisher: "source", padding: 2_000, bandwidth: 100_000, rate: 30_000, settings: "" };
const SITE: Setup = Setup { link: UPLINK, publisher: "hub", ..USUAL };

fn wait(seconds: u64) -> String {
    format!("{{ do = 'wait', ms = {seconds}000 }},")
}

fn restart(broker: &str) -> String {
    format!("{{ do = 'stop', broker = '{broker}' }}, {} {{ do = 'restart-all' }},", wait(2))
}

fn measure(seconds: u64, rules: &str) -> String {
    format!("{{ do = 'measure-recovery', replays = true, {rules} within_ms = {seconds}000 }},")
}

fn reader(name: &str, broker: &str, kind: &str, filter: &str) -> String {
    let from_start = kind != "plain";
    format!(
        "{{ do = 'start-reader', reader = '{name}', broker = '{broker}', kind = '{kind}', filter = {filter:?}, \
         from_start = {from_start} }},"
    )
}

fn pages(count: usize, broker: &str, filters: &[&str]) -> String {
    (0..count).zip(filters.iter().cycle()).map(|(n, it)| reader(&format!("page{n}"), broker, "browser", it)).collect()
}

fn consumers_at_leaves() -> String {
    (0..12).map(|n| reader(&format!("consumer{n}"), &format!("l{n}"), "durable", ALL[0])).collect()
}

impl Setup {
    /// Starts some readers, and publishes for ten seconds before the steps and for `seconds` beside them.
    fn violations(self, name: &str, readers: &str, seconds: u64, steps: &str) -> Vec<String> {
        let Setup { link, publisher, padding, bandwidth, rate, settings } = self;
        let gap_ms = (padding + 180) * 1_000 / rate;
        let interval_ms = 3 * gap_ms;
        let count = (10 + seconds) * 1_000 / interval_ms;
        let publishers = String::from_iter((0..3).map(|topic| {
            format!(
                "{{ do = 'keep-publishing', client = 'p', topic = 't{topic}', mode = 'durable', count = {count}, \
                 interval_ms = {interval_ms}, padding = {padding} }}, {{ do = 'wait', ms = {gap_ms} }},"
            )
        }));
        let leaves = String::from_iter((0..12).map(|n| format!("{{ name = 'l{n}', uplinks = ['hub'] }},")));
        let text = format!(
            "topology = {{ shape = 'links', names = ['source', 'hub'], links = [{CORE_LINK}] }}
            leaf = [{leaves} {{ name = 'device', uplinks = ['l0'] }}]
            client = [{{ name = 'p', broker = '{publisher}' }}]
            step = [
                {settings}
                {{ do = 'slow', link = {link}, control_us = 40_000, events_us = 40_000, bandwidth = {bandwidth} }},
                {{ do = 'settle' }}, {readers} {{ do = 'settle' }}, {publishers} {} {steps} {}
                {{ do = 'settle', within_ms = 36_000_000 }}, {{ do = 'check-readers' }},
            ]",
            wait(10),
            wait(seconds),
        );
        let run = Scenario::parse(&text).and_then(|scenario| Run::new(scenario, 1)?.run()).unwrap();
        println!("{name}: {}", json!(run)["exercised"]);
        run.complaints
    }

    fn passes(self, name: &str, readers: &str, seconds: u64, steps: &str) {
        assert_eq!(self.violations(name, readers, seconds, steps), [""; 0], "{name}");
    }
}

#[test]
fn pages_recover_from_a_restart_of_their_broker_within_30_seconds() {
    let steps = restart("hub") + &measure(30, "");
    let consumer = reader("consumer", "hub", "durable", ALL[0]);
    USUAL.passes("pages", &(pages(20, "hub", ALL) + &consumer), 40, &steps);
    USUAL.passes("pages with disjoint filters", &pages(20, "hub", DISJOINT), 40, &steps);
}

#[test]
fn leaves_recover_from_a_restart_of_their_hub_within_30_seconds() {
    USUAL.passes("leaves", &consumers_at_leaves(), 40, &(restart("hub") + &measure(30, "")));
}

#[test]
fn pages_with_a_history_do_not_delay_a_plain_subscriber() {
    for (setup, broker) in
        [(USUAL, "hub"), (USUAL, "l0"), (SITE, "l0"), (Setup { link: "['l1', 'hub']", ..SITE }, "l1")]
    {
        let steps = measure(30, &format!("unaffected = ['{broker}'],")) + &pages(20, broker, ALL);
        setup.passes(&format!("history at {broker}"), &reader("plain", broker, "plain", ALL[0]), 35, &steps);
    }
}

/// Equal turns would give the plain subscriber one small event for each large one.
#[test]
fn large_replayed_events_do_not_starve_small_new_ones() {
    let history = "{ do = 'keep-publishing', client = 'p', topic = 'large', mode = 'durable', count = 100, \
                   interval_ms = 1, padding = 30_000 },";
    let readers = reader("plain", "hub", "plain", ALL[0]) + history;
    let steps = measure(60, "unaffected = ['hub'],") + &pages(1, "hub", &["topic = 'large'"]);
    Setup { padding: 1_000, ..USUAL }.passes("large history", &readers, 65, &steps);
}

#[test]
fn the_readers_at_a_leaf_share_its_uplink_whether_they_are_up_to_date_or_behind() {
    let archived =
        Setup { publisher: "l1", settings: "{ do = 'set-archive', broker = 'hub', enabled = true },", ..SITE };
    for (name, setup, broker) in [("site", SITE, "l0"), ("device", SITE, "device"), ("archived", archived, "l0")] {
        let readers = pages(20, broker, ALL) + &reader("consumer", broker, "durable", ALL[0]);
        setup.passes(name, &readers, 40, &(restart("l0") + &measure(30, "")));
    }
}

/// The list of readers would fill the uplink, although the events do not.
#[test]
fn many_pages_with_small_events_do_not_delay_a_plain_subscriber_at_their_leaf() {
    // Only the first has a lower leaf, and so gets copies.
    for (leaf, link) in [("l0", UPLINK), ("l1", "['l1', 'hub']")] {
        let readers = reader("plain", leaf, "plain", ALL[0]) + &pages(200, leaf, ALL);
        let steps = measure(5, &format!("unaffected = ['{leaf}'], exempt = ['{leaf}'],"));
        Setup { link, padding: 0, bandwidth: 12_000, rate: 4_800, ..SITE }.passes(leaf, &readers, 10, &steps);
    }
}

#[test]
fn pages_share_their_frames_while_memory_is_short() {
    let settings = "{ do = 'configure', broker = 'source', reader_bytes = 400_000 }, \
                    { do = 'configure', broker = 'hub', reader_bytes = 400_000 },";
    let steps = measure(45, "") + &pages(20, "hub", ALL);
    Setup { settings, ..USUAL }.passes("small portions", "", 50, &steps);
}

/// The readers start one after another, so each of them reads the history alone.
#[test]
fn the_oracle_notices_replays_and_feeds_that_do_not_share() {
    let cases = [
        ("pages", USUAL, "browser", ["hub"; 6]),
        ("feeds", USUAL, "durable", ["l0", "l1", "l2", "l3", "l4", "l5"]),
        ("relays", SITE, "browser", ["l0"; 6]),
    ];
    for (name, setup, kind, brokers) in cases {
        let start = |(n, broker)| reader(&format!("reader{n}"), broker, kind, ALL[0]) + &wait(15);
        let starts = String::from_iter(brokers.into_iter().enumerate().map(start));
        let found = setup.violations(name, "", 25, &(measure(15, "") + &starts));
        assert_eq!(found.len(), 2, "{name}: {found:?}");
        assert!(found[0].contains("did not return to normal") && found[1].contains("was not shared"), "{found:?}");
    }
}
