//! Repeated sites, the figures of their logs, and networks with many of them.

use enroute_netsim::{LogLine, Report, Run, Scenario, Sweep};
use enroute_testkit::TempDir;

/// Two hubs with archives, a durable backend at the first, and sites below the second. `steps` follow a `settle`.
fn text(sites: usize, steps: &str) -> String {
    format!(
        "names = {{ hubs = ['a', 'b'], sites = 'site-{{1..{sites}}}' }}
        topology = {{ names = ['a', 'b'], links = [['a', 'b']] }}
        links.compression = 'auto'
        leaf = [{{ for = 'sites', name = '{{name}}', uplinks = ['b'] }}]
        client = [{{ name = 'backend', broker = 'a' }}, {{ for = 'sites', name = '{{name}}', broker = '{{name}}' }}]
        step = [
            {{ for = 'hubs', do = 'configure', broker = '{{name}}', named = true }},
            {{ for = 'hubs', do = 'set-archive', broker = '{{name}}', enabled = true }},
            {{ do = 'subscribe-durably', client = 'backend', name = 'all', filter = 'TRUE', shared = true }},
            {{ do = 'settle' }},
            {steps}
        ]"
    )
}

fn run(sites: usize, steps: &str) -> Report {
    let report = Run::new(Scenario::parse(&text(sites, steps)).unwrap(), 1).and_then(Run::run_with_usage).unwrap();
    assert!(report.is_good(), "{report}");
    report
}

/// Each site publishes readings with so many bytes of text.
fn readings(rounds: u64, gap_us: u64, bytes: usize) -> String {
    let event = format!(r#"'{{"text":"{}"}}'"#, "x".repeat(bytes));
    let publish = format!("do = 'publish', client = '{{name}}', mode = 'durable', event = {event}, gap_us = {gap_us}");
    format!("{{ for = 'sites', rounds = {rounds}, {publish} }},")
}

fn log<'a>(report: &'a Report, broker: &str) -> &'a LogLine {
    report.logs.iter().find(|line| line.broker == broker).expect(broker)
}

#[test]
fn only_the_copies_of_published_events_count_as_crossings() {
    assert_eq!(run(3, "{ do = 'wait', ms = 60_000 }").events.messages, 0);
    // The backlog of the second run takes pages of several chunks between the archives.
    let cut = format!("{{ do = 'cut', link = ['a', 'b'] }}, {} {{ do = 'heal-all' }}", readings(10, 100_000, 2_000));
    for steps in [readings(10, 1_000_000, 10), cut] {
        let report = run(3, &steps);
        let crossings = Vec::from_iter(report.links.iter().map(|link| link.tally.events));
        // Between the hubs, the subscription and the archive each take a copy.
        assert_eq!(crossings, [[0, 60], [10, 0], [10, 0], [10, 0]], "{report}");
        assert!(report.control["stream"].messages > 0);
    }
}

#[test]
fn a_hub_stores_each_event_once_for_its_archive_and_once_for_its_subscription() {
    let report = run(2, &readings(30, 500_000, 5_000));
    let events = 60.0 * 5_000.0;
    for (broker, copies) in [("a", 2.0), ("b", 1.0), ("site-1", 0.5)] {
        let LogLine { growth_bytes, month_bytes, .. } = *log(&report, broker);
        assert!((1.0..1.1).contains(&(growth_bytes as f64 / events / copies)), "{broker}: {report}");
        // The workload takes 30 s, and the restarts for the settings are no outages within it.
        assert!(month_bytes.unwrap().abs_diff(growth_bytes * 86_400) <= 1, "{broker}: {report}");
    }
    let text = report.to_string();
    assert!(
        text.contains("history held") && text.contains("outage held") && !text.contains("repeated outages"),
        "{text}"
    );
}

#[test]
fn a_site_loses_nothing_in_the_outage_that_its_log_is_said_to_hold() {
    // The outage must outlast the minutes for which a broker also has its events in memory.
    let minutes = |count| readings(count, 60_000_000, 4_000);
    let limit = "{ do = 'set-retention', broker = 'site-1', bytes = 400_000 }, { do = 'settle' },";
    let held = log(&run(1, &format!("{limit} {}", minutes(30))), "site-1").holds_s.unwrap() / 60;
    let lost = |outage| {
        let cut = "{ do = 'settle' }, { do = 'cut', link = ['site-1', 'b'] },";
        run(1, &format!("{limit} {} {cut} {} {{ do = 'heal-all' }}", minutes(120), minutes(outage))).total.lost()
    };
    assert_eq!(lost(held), 0);
    assert!(lost(held * 3 / 2) > 0);
}

#[test]
fn more_than_a_hundred_sites_return_after_their_hub_and_after_their_links() {
    let round = readings(1, 10_000, 10);
    let steps = format!(
        "{{ do = 'crash', broker = 'b' }}, {round} {{ do = 'settle' }}, {{ do = 'restart-all' }}, {{ do = 'settle' }},
        {{ for = 'sites', do = 'cut', link = ['{{name}}', 'b'] }}, {round} {{ do = 'settle' }}, {{ do = 'heal-all' }}"
    );
    let report = run(110, &steps);
    assert_eq!((report.total.received, report.total.lost()), (220, 0), "{report}");
    // A site that is not woken dials only every ten seconds.
    assert!(report.settles[2].took_us < 9_000_000 && report.settles[4].took_us < 9_000_000, "{report}");
}

#[test]
fn a_sweep_varies_the_number_of_sites() {
    let directory = TempDir::new("sites");
    let file = directory.write("sites.toml", &text(1, &readings(1, 1_000, 10)));
    let sweep = Sweep { seeds: 1, set: vec!["names.sites=site-{1..2},site-{1..3}".into()] };
    let swept = serde_json::to_value(sweep.run(file.as_ref(), |_, _| ()).unwrap()).unwrap();
    assert_eq!(swept["lines"].as_array().map(Vec::len), Some(2), "{swept}");
}

#[test]
fn an_event_that_the_guard_of_an_invitation_withholds_is_not_lost() {
    let text = r#"
        closed = true
        topology = { names = ['h'], links = [] }
        leaf = [{ name = 's', uplinks = ['h'] }]
        bound = [{ broker = 's', publish = 'TRUE', subscribe = 'secret IS NULL AND x = 1' }]
        client = [
            { name = 'p', broker = 'h', advertise = { a = 'TRUE' } },
            { name = 'c', broker = 's', subscribe = { a = 'x = 1' } },
        ]
        step = [
            { do = 'settle' },
            { do = 'publish', client = 'p', event = '{"x":1,"secret":[1,2]}' },
            { do = 'publish', client = 'p', event = '{"x":1}' },
        ]"#;
    let report = Run::new(Scenario::parse(text).unwrap(), 1).and_then(Run::run_with_usage).unwrap();
    assert!(report.is_good() && report.events.messages == 1, "{report}");
}
