//! Brokers that choose their links: regions, hubs, orderly stops, and limits on other brokers' filters.

use enroute_netsim::{Report, Run, Scenario};
use enroute_testkit::{seed, size};

const SETTLE: &str = "{ do = 'settle', within_ms = 300_000 }";
const REPAIR: &str = "{ do = 'heal-all' }, { do = 'restart-all' }, { do = 'connect-all' }";

/// Runs a scenario, and returns its report with the numbers of events and copies that have entered regions.
fn try_run(settings: &str, steps: &str, seed: u64) -> Result<(Report, [u64; 2]), String> {
    let scenario = Scenario::parse(&format!("{settings}\nstep = [{steps}]"));
    let run = scenario.and_then(|it| Run::new(it, seed)?.run()).map_err(|error| error.to_string())?;
    let exercised = &serde_json::to_value(&run).expect("plain data")["exercised"];
    let count = |what| exercised[format!("{what} that entered a region")].as_u64().unwrap_or(0);
    Ok((run, ["events", "copies"].map(count)))
}

fn run(settings: &str, steps: &str, seed: u64) -> (Report, [u64; 2]) {
    let (report, entered) = try_run(settings, steps, seed).unwrap_or_else(|error| panic!("{error}"));
    assert!(report.is_good(), "seed {seed}: {:#?}\n{settings}\nstep = [{steps}]", report.complaints);
    (report, entered)
}

fn seeds(quick: u64, thorough: u64) -> impl Iterator<Item = u64> {
    (0..size(quick, thorough)).map(|run| seed(0) + run)
}

/// Brokers that have joined through random earlier ones.
fn joined(brokers: u64) -> String {
    format!(
        "topology = {{ shape = 'random', brokers = {brokers}, degree = 0.0 }}\nlinks = {{ delay_us = [200, 2_000] }}"
    )
}

#[test]
fn an_event_enters_each_region_once_also_after_faults() {
    for seed in seeds(3, 40) {
        let (regions, mode) = (2 + seed % 3, ["reliable", "durable"][seed as usize % 2]);
        let clients = "clients_per_broker = 1\nsubscriptions_per_client = 2\nleaves = { count = 2 }";
        let traffic = format!(
            "{SETTLE}, {{ do = 'publish', count = 30, mode = '{mode}' }}, {SETTLE}, \
             {{ do = 'publish', count = 60 }}, {{ do = 'publish', count = 60, mode = '{mode}' }}, {SETTLE}, \
             {{ do = 'check-regions', idle_ms = 130_000 }}"
        );
        // The backoff of a failed dial lasts up to a minute.
        let faults =
            format!("{{ do = 'chaos' }}, {{ do = 'crash-gateways' }}, {REPAIR}, {{ do = 'wait', ms = 130_000 }}");
        let steps = format!("{{ do = 'choose-links', split = {regions} }}, {traffic}, {faults}, {traffic}");
        let (_, [events, _]) = run(&format!("{}\n{clients}", joined(regions * (3 + seed % 5))), &steps, seed);
        assert!(events > 50, "seed {seed}: only {events} events have entered a region");
    }
}

#[test]
fn a_burst_for_readers_with_different_filters_crosses_a_slow_link_once() {
    let reader = |n| format!("{{ name = 'r{n}', broker = 'b{:02}', subscribe = {{ s = 'level >= {n}' }} }}", 6 + n);
    let readers = (0..6).map(reader).collect::<Vec<_>>().join(", ");
    let publish = |level| {
        format!("{{ do = 'publish', client = 'p', event = '{{\"level\": {level}}}', mode = 'durable', gap_us = 0 }}")
    };
    let burst = (0..1_800).map(|n| publish(n * 5 % 7)).collect::<Vec<_>>().join(", ");
    let settings = format!(
        "topology = {{ shape = 'star', brokers = 12 }}\nlinks = {{ bandwidth = '2 Mbit/s' }}\n\
         client = [{{ name = 'p', broker = 'b03', advertise = {{ all = 'TRUE' }} }}, {readers}]"
    );
    let steps = format!(
        "{{ do = 'choose-links', split = 2 }}, {SETTLE}, {}, {SETTLE}, {burst}, {SETTLE}, {{ do = 'check-regions' }}",
        publish(0)
    );
    let (_, events_and_copies) = run(&settings, &steps, seed(1));
    assert_eq!(events_and_copies, [1_800; 2]);
}

#[test]
fn two_reachable_brokers_are_enough_to_link_two_regions() {
    let hidden = (0..16).filter(|n| ![8, 13].contains(n)).map(|n| format!("b{n:02}")).collect::<Vec<_>>();
    let peers = (1..16).filter(|n| *n != 8).map(|n| [format!("b{:02}", n / 8 * 8), format!("b{n:02}")]);
    let peers = peers.chain([["b00".into(), "b08".into()]]).collect::<Vec<_>>();
    let settings =
        format!("topology = {{ brokers = 16, links = {peers:?} }}\nlinks = {{ dial = 'both' }}\npublishers = 2\n{ALL}");
    let steps = format!(
        "{{ do = 'choose-links', split = 2, firewalled = {hidden:?} }}, {{ do = 'wait', ms = 10_000 }}, {SETTLE}, \
         {{ do = 'crash', broker = 'b08' }}, {{ do = 'wait', ms = 2_000 }}, {{ do = 'publish', client = 'b00-publisher' }}, \
         {SETTLE}, {{ do = 'expect', client = 'b15-audience-0', received = 1 }}"
    );
    seeds(2, 20).for_each(|seed| drop(run(&settings, &steps, seed)));
}

const ALL: &str = "audience = [{ brokers = 100, subscribe = 'TRUE' }]";

#[test]
fn a_rolling_restart_loses_no_passing_event() {
    let clients =
        "client = [{ name = 'p', broker = 'b05' }, { name = 's', broker = 'b11', subscribe = { all = 'TRUE' } }]";
    let restart = |n| {
        let broker = format!("broker = 'b{n:02}'");
        format!("{{ do = 'stop', {broker} }}, {{ do = 'restart', {broker} }}, {{ do = 'wait', ms = 2_000 }}")
    };
    let restarts = (0..11).filter(|n| *n != 5).map(restart).collect::<Vec<_>>().join(", ");
    let steps = format!(
        "{{ do = 'choose-links', split = 3 }}, {SETTLE}, \
         {{ do = 'keep-publishing', client = 'p', topic = 't', mode = 'best-effort', count = 5_000, interval_ms = 10 }}, \
         {restarts}, {SETTLE}, {{ do = 'expect', client = 's', received = 5_000 }}"
    );
    seeds(2, 30).for_each(|seed| drop(run(&format!("{}\n{clients}", joined(12)), &steps, seed)));
}

#[test]
fn hubs_keep_the_links_of_brokers_without_a_mesh() {
    let spokes = (2..14).map(|n| format!("b{n:02}")).collect::<Vec<_>>();
    let links = spokes.iter().flat_map(|spoke| [["b00", spoke], ["b01", spoke]]).collect::<Vec<_>>();
    let steps = format!(
        "{{ do = 'choose-links', fixed = {spokes:?} }}, {{ do = 'wait', ms = 160_000 }}, {SETTLE}, {{ do = 'check-regions', idle_ms = 300_000 }}"
    );
    let (report, _) = run(&format!("topology = {{ brokers = 14, links = {links:?} }}"), &steps, seed(1));
    assert_eq!(report.closes.values().sum::<u64>(), 0, "{report}");
}

#[test]
fn a_queue_group_prefers_the_publishers_region_unless_it_has_a_key() {
    let clients = "client = [{ name = 'p', broker = 'b01' }, { name = 'near', broker = 'b03' }, { name = 'far', broker = 'b06' }]";
    let order =
        |n| format!("{{ do = 'publish', client = 'p', event = '{{\"customer\": {n}}}' }}, {{ do = 'wait', ms = 20 }}");
    let orders = (0..100).map(order).collect::<Vec<_>>().join(", ");
    for (key, crosses) in [("", false), (", by = 'customer'", true)] {
        let join = |client| format!("{{ do = 'join', client = '{client}', group = 'g', filter = 'TRUE'{key} }}");
        let steps = format!(
            "{{ do = 'choose-links', split = 2 }}, {}, {}, {SETTLE}, \
             {orders}, {SETTLE}, {{ do = 'check-regions' }}",
            join("near"),
            join("far")
        );
        let (_, [events, _]) = run(&format!("{}\n{clients}", joined(8)), &steps, seed(1));
        assert_eq!(events > 0, crosses, "{events} events with {key:?}");
    }
}

#[test]
fn summarised_filters_cost_traffic_and_lose_nothing() {
    let mut wasted = 0;
    for seed in seeds(4, 60) {
        let settings = format!(
            "{}\nclients_per_broker = 1\nsubscriptions_per_client = 3\npublishers = 5\nleaves = {{ count = 2 }}",
            joined(5)
        );
        let limit = |broker| {
            format!("{{ do = 'configure', broker = '{broker}', remote_filter_bytes = {} }}", 500 << (seed % 7))
        };
        let join = |client| format!("{{ do = 'join', client = '{client}', group = 'g', filter = 'TRUE' }}");
        let publish = "{ do = 'publish', count = 100 }, { do = 'publish', count = 50, mode = 'reliable' }";
        let steps = format!(
            "{}, {}, {}, {SETTLE}, {publish}, {SETTLE}, {}, {}, {{ do = 'chaos' }}, {REPAIR}, {SETTLE}, {publish}, {SETTLE}, \
             {{ do = 'unsubscribe-all' }}, {{ do = 'wait', ms = 20_000 }}, {SETTLE}, {{ do = 'check-empty' }}",
            limit("b00"),
            limit("b03"),
            limit("l00"),
            join("b01-1"),
            join("b04-1")
        );
        wasted += run(&settings, &steps, seed).0.links.iter().map(|link| link.tally.useless).sum::<u64>();
    }
    assert!(wasted > 0);
}

#[test]
fn the_check_notices_a_region_that_talks_through_another() {
    let steps = format!(
        "{{ do = 'choose-links', split = 2, fixed = ['b00', 'b01', 'b02', 'b03'] }}, {SETTLE}, {{ do = 'check-regions' }}"
    );
    let (report, _) = try_run("topology = { shape = 'star', brokers = 4 }", &steps, 1).expect("a good scenario");
    assert!(report.complaints.iter().any(|it| it.contains("r2 is not connected by itself")), "{report}");
}

#[test]
fn a_wrong_plan_is_refused() {
    for (steps, expected) in [
        ("{ do = 'settle' }, { do = 'choose-links' }", "must be the first step"),
        ("{ do = 'check-regions' }", "begins with `choose-links`"),
        ("{ do = 'choose-links', split = 4 }", "only 3 brokers"),
        ("{ do = 'choose-links', regions = { a = ['b00'], b = ['b00'] } }", "listed twice"),
        ("{ do = 'choose-links', fixed = ['x'] }", "no broker 'x'"),
        ("{ do = 'choose-links', min_links = 9 }", "from 1 to max_links"),
    ] {
        let error = try_run(&joined(3), steps, 1).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}
