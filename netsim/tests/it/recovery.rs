//! Readers behind a limited link recover from faults while publishing continues.
//!
//! With `--nocapture`, each test prints its figures.

use enroute_netsim::{Run, Scenario};
use serde_json::json;

const ALL: &str = "together = ['r0', 'r1', 'r2', 'r3', 'r4', 'r5', 'r6', 'r7']";
const OTHERS: &str = "unaffected = ['r1', 'r2', 'r3', 'r4', 'r5', 'r6', 'r7']";
const MIXED_FILTERS: &[&str] = &["topic = 't0'", "topic != 't0'", "topic != 't1'", "topic >= 't0'"];

/// A source, a limited link with a standby, and eight readers behind them.
#[derive(Clone, Copy)]
struct Setup {
    bandwidth: u64,
    delay_us: u64,
    /// The share of the bandwidth that one copy of the stream takes.
    percent: u64,
    padding: u64,
    filters: &'static [&'static str],
    mode: &'static str,
    /// The time for which publishing precedes the fault.
    calm_ms: u64,
}

const USUAL: Setup = Setup {
    bandwidth: 125_000,
    delay_us: 40_000,
    percent: 40,
    padding: 4_000,
    filters: &["topic >= 't0'"],
    mode: "durable",
    calm_ms: 10_000,
};

fn wait(seconds: u64) -> String {
    format!("{{ do = 'wait', ms = {seconds}000 }},")
}

/// Cuts the links between some brokers and `far` for a while.
fn cut(brokers: &[&str], seconds: u64) -> String {
    let cuts = brokers.iter().map(|it| format!("{{ do = 'cut', link = ['{it}', 'far'] }},"));
    format!("{} {} {{ do = 'heal-all' }},", cuts.collect::<String>(), wait(seconds))
}

fn cut_all(seconds: u64) -> String {
    cut(&["near", "standby"], seconds)
}

fn measure(seconds: u64, rules: &str) -> String {
    format!("{{ do = 'measure-recovery', {rules}, within_ms = {seconds}000 }},")
}

impl Setup {
    /// Publishes for some seconds beside the steps, and returns the violations.
    fn violations(self, name: &str, seconds: u64, steps: &str) -> Vec<String> {
        let Setup { bandwidth, delay_us, percent, padding, filters, mode, calm_ms } = self;
        let gap_ms = (padding + 180) * 100_000 / (bandwidth * percent);
        let interval_ms = 3 * gap_ms;
        let count = (calm_ms + seconds * 1_000) / interval_ms;
        let publishers = String::from_iter((0..3).map(|topic| {
            format!(
                "{{ do = 'keep-publishing', client = 'p', topic = 't{topic}', mode = '{mode}', count = {count}, \
                 interval_ms = {interval_ms}, padding = {padding} }}, {{ do = 'wait', ms = {gap_ms} }},"
            )
        }));
        let clients = String::from_iter(filters.iter().cycle().zip(0..8).map(|(filter, n)| {
            format!("{{ name = 'c{n}', broker = 'r{n}', subscribe = {{ events = {filter:?} }} }},")
        }));
        let links = String::from_iter((0..8).map(|n| format!("['far', 'r{n}'],")));
        let text = format!(
            "client = [{{ name = 'p', broker = 'source' }}, {clients}]
            step = [
                {{ do = 'settle' }}, {publishers} {{ do = 'wait', ms = {calm_ms} }}, {steps}
                {{ do = 'settle', within_ms = 36_000_000 }},
            ]
            [topology]
            shape = 'links'
            names = ['source', 'near', 'standby', 'far', 'r0', 'r1', 'r2', 'r3', 'r4', 'r5', 'r6', 'r7']
            links = [
                ['source', 'near'], ['near', 'standby'], {links}
                {{ ends = ['near', 'far'], delay_us = {delay_us}, bandwidth = {bandwidth} }},
                {{ ends = ['standby', 'far'], delay_us = {delay_us}, bandwidth = {bandwidth} }},
            ]"
        );
        let run = Scenario::parse(&text).and_then(|scenario| Run::new(scenario, 1)?.run()).unwrap();
        println!("{name}: {}", json!(run)["exercised"]);
        assert_eq!(run.total.received, run.total.expected, "{name}");
        run.complaints
    }

    fn passes(self, name: &str, seconds: u64, steps: &str) {
        assert_eq!(self.violations(name, seconds, steps), [""; 0], "{name}");
    }
}

#[test]
fn readers_recover_from_a_short_fault_within_30_seconds() {
    let restart = format!("{{ do = 'stop', broker = 'source' }}, {} {{ do = 'restart-all' }},", wait(1));
    let failover = "{ do = 'cut', link = ['near', 'far'] },".to_owned();
    for mode in ["durable", "reliable"] {
        Setup { mode, calm_ms: 0, ..USUAL }.passes(&format!("cold start, {mode}"), 35, &measure(30, ALL));
        for (name, fault) in [("restart", &restart), ("failover", &failover), ("cut of 1 s", &cut_all(1))] {
            Setup { mode, ..USUAL }.passes(&format!("{name}, {mode}"), 45, &format!("{fault} {}", measure(30, ALL)));
        }
    }
}

#[test]
fn readers_recover_from_a_cut_of_a_minute_within_90_seconds() {
    let steps = cut_all(60) + &measure(90, ALL);
    USUAL.passes("cut of a minute", 155, &steps);
    Setup { filters: MIXED_FILTERS, ..USUAL }.passes("cut of a minute, different filters", 155, &steps);
}

#[test]
fn readers_recover_when_their_link_becomes_longer() {
    let longer = "{ do = 'slow', link = ['near', 'far'], events_us = 800_000 },";
    USUAL.passes("longer link", 100, &(measure(90, ALL) + longer));
}

#[test]
fn events_that_exceed_the_window_are_shared() {
    let steps = cut_all(20) + &measure(60, &format!("{ALL}, late_ms = 4_000"));
    Setup { bandwidth: 32_000, padding: 60_000, ..USUAL }.passes("large events", 120, &steps);
}

#[test]
fn one_reader_that_is_behind_does_not_delay_the_live_ones() {
    USUAL.passes("one reader is cut off", 245, &(cut(&["r0"], 60) + &measure(180, OTHERS)));
    let stall = "{ do = 'stall', link = ['r0', 'far'], ms = 60_000 },";
    USUAL.passes("one reader stalls", 245, &(measure(240, OTHERS) + stall));
}

/// Their windows collapse, and must not split them up by draining at different times.
#[test]
fn live_readers_stay_together_beside_a_catch_up_on_a_narrow_link() {
    let steps = cut(&["r0"], 60) + &measure(240, OTHERS);
    Setup { bandwidth: 32_000, padding: 1_000, ..USUAL }.passes("narrow link", 305, &steps);
}

#[test]
fn a_catch_up_waits_for_no_reader_that_is_stalled_or_slow_or_far_behind() {
    let recovery = cut_all(5) + &measure(20, "exempt = ['r0']");
    let stall = "{ do = 'stall', link = ['r0', 'far'], ms = 40_000 },";
    USUAL.passes("stalled member", 35, &format!("{recovery} {} {stall}", wait(2)));
    let slow = "{ do = 'slow', link = ['r0', 'far'], bandwidth = 8_000 },";
    USUAL.passes("slow member", 35, &format!("{recovery} {slow}"));
    USUAL.passes("distant member", 135, &format!("{} {} {recovery}", cut(&["r0"], 100), wait(2)));
}

#[test]
fn rare_events_pass_a_catch_up_that_never_ends() {
    let alerts =
        "{ do = 'keep-publishing', client = 'p', topic = 'alert', mode = 'durable', count = 60, interval_ms = 1_000 },";
    let steps = format!("{alerts} {} {}", cut_all(10), measure(30, "exempt = ['r1', 'r3', 'r5', 'r7']"));
    Setup { percent: 130, filters: &["topic = 'alert'", "topic >= 't0'"], ..USUAL }.passes("overload", 60, &steps);
}

/// A mebibyte per round trip would be less than the rate of this stream.
#[test]
fn a_catch_up_outruns_a_fast_stream_on_a_long_link() {
    let filters = &["topic >= 't0'", "a = 1", "a = 1", "a = 1", "a = 1", "a = 1", "a = 1", "a = 1"];
    let setup = Setup { bandwidth: 20_000_000, percent: 10, delay_us: 400_000, padding: 60_000, filters, ..USUAL };
    setup.passes("long link", 35, &(cut_all(1) + &measure(30, "late_ms = 2_000")));
}

/// The readers return one after another, so each of them catches up alone.
#[test]
fn the_oracle_notices_readers_that_do_not_share() {
    let cuts = String::from_iter((0..8).map(|n| format!("{{ do = 'cut', link = ['r{n}', 'far'] }},")));
    let heals = String::from_iter((0..8).map(|n| format!("{{ do = 'heal', link = ['r{n}', 'far'] }}, {}", wait(15))));
    let steps = format!("{cuts} {} {heals}", measure(30, &format!("{ALL}, unaffected = ['r7']")));
    let found = USUAL.violations("separate returns", 45, &steps).join("\n");
    for expected in ["did not return to normal", "was not shared", "delayed an event"] {
        assert!(found.contains(expected), "{found}");
    }
    assert!(USUAL.violations("too short", 5, &measure(30, ALL))[0].contains("unproven"));
}
