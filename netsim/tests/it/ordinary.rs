//! Schedules with only ordinary faults, and the readers that they judge.

use enroute_netsim::{Explore, Run, Scenario, ScheduleKind};

fn run(settings: &str, steps: &str) -> Result<Vec<String>, String> {
    let network = "topology = { shape = 'line', brokers = 2 }\nclient = [{ name = 'sensor', broker = 'b00' }]";
    let scenario = Scenario::parse(&format!("{network}\n{settings}\nstep = [{steps}]"));
    let report = scenario.and_then(|scenario| Run::new(scenario, 1)).and_then(Run::run);
    report.map(|report| report.complaints).map_err(|error| error.to_string())
}

fn start(kind: &str) -> String {
    let filter = "filter = 'topic IS NOT NULL'";
    format!("{{ do = 'start-reader', reader = 'r', broker = 'b01', kind = '{kind}', {filter}, from_start = true }}")
}

#[test]
fn ordinary_faults_only_delay_events() {
    for (brokers, seeds) in [(4, 12), (7, 3)] {
        let explore = Explore { seeds, first_seed: 1, brokers, failures: 1, shrink_runs: 0 };
        let explored = explore.run_only(Some(ScheduleKind::Ordinary), |_, _| {}).expect("a good size");
        assert!(explored.is_good() && explored.to_string().contains("reader deliveries required"), "{explored}");
    }
}

#[test]
fn nothing_excuses_an_event_that_a_reader_lacks() {
    let history =
        "{ do = 'keep-publishing', client = 'sensor', topic = 't', mode = 'durable', count = 90, interval_ms = 50 }";
    // The source also keeps its recent events in memory.
    let eviction = "{ do = 'wait', ms = 900000 }, { do = 'settle' }";
    for kind in ["durable", "table", "replay", "browser"] {
        let steps = format!("{history}, {eviction}, {}, {{ do = 'check-readers' }}", start(kind));
        assert_eq!(run("", &steps), Ok(Vec::new()), "{kind}");
        let violations = run("log_parts = 2", &steps).expect("a good scenario");
        assert!(violations.iter().any(|it| it.contains("missed durable publication 0")), "{kind}: {violations:?}");
    }
}

#[test]
fn a_step_must_suit_its_reader() {
    let (rewind, leave) =
        ("{ do = 'rewind-reader', reader = 'r' }", "{ do = 'reconnect-reader', reader = 'r', broker = 'b00' }");
    for (steps, expected) in [
        (start("plain"), "cannot have `from_start`"),
        (rewind.to_owned(), "no earlier step"),
        (format!("{}, {rewind}", start("replay")), "only a stored subscription"),
        (format!("{}, {leave}", start("table")), "cannot move"),
        (format!("{0}, {0}", start("table")), "its own name"),
    ] {
        let error = run("", &steps).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_leaf_with_a_nearly_full_disk_deletes_only_what_its_readers_have() {
    let reader = |name, broker| {
        let filter = "filter = 'topic IS NOT NULL', from_start = true";
        format!("{{ do = 'start-reader', reader = '{name}', broker = '{broker}', kind = 'durable', {filter} }}")
    };
    let (hub, local, link) = (reader("hub", "b00"), reader("local", "site"), "link = ['site', 'b00']");
    for seed in 0..enroute_testkit::size(4, 100) {
        let wait = format!("{{ do = 'wait', ms = {} }}", 2_000 + seed * 977 % 9_000);
        let text = format!(
            "topology = {{ brokers = 1 }}\nleaf = [{{ name = 'site', uplinks = ['b00'] }}]\nclient = [{{ name = 'sensor', broker = 'site' }}]
            step = [{{ do = 'set-retention', broker = 'site', disk_segments = 2 }}, {hub}, {local}, {{ do = 'settle' }},
                {{ do = 'keep-publishing', client = 'sensor', topic = 't', mode = 'durable', count = 1_000, interval_ms = 100, padding = 500 }},
                {wait}, {{ do = 'cut', {link} }}, {wait}, {{ do = 'crash', broker = 'site' }}, {{ do = 'restart-all' }}, {wait},
                {{ do = 'heal-all' }}, {{ do = 'wait', ms = 35_000 }}, {{ do = 'stall', {link}, ms = 2_000 }}, {{ do = 'wait', ms = 1_900 }},
                {{ do = 'cut', {link} }}, {wait}, {{ do = 'crash', broker = 'site' }}, {{ do = 'restart-all' }}, {wait},
                {{ do = 'heal-all' }}, {{ do = 'reconnect-reader', reader = 'local', after_ms = 9_000 }}, {wait},
                {{ do = 'crash', broker = 'b00' }}, {wait}, {{ do = 'restart-all' }}, {{ do = 'wait', ms = 60_000 }}, {{ do = 'check-readers' }}]"
        );
        let (report, trace) =
            crate::run_traced(Run::new(Scenario::parse(&text).expect("good syntax"), seed).expect("a good scenario"));
        assert!(report.is_good(), "seed {seed}: {:#?}", report.complaints);
        assert!(String::from_utf8_lossy(&trace).matches("site Release").count() > 30, "seed {seed}");
    }
}

#[test]
fn a_leaf_keeps_the_backlog_of_a_catch_up_that_an_outage_interrupts() {
    let link = "link = ['site', 'b00']";
    for limit in ["disk_segments = 2", "age_ms = 5_000, policy = 'refuse'"] {
        let text = format!(
            "topology = {{ brokers = 1 }}\nlinks = {{ bandwidth = '64 kbit/s' }}\nleaf = [{{ name = 'site', uplinks = ['b00'] }}]
            client = [{{ name = 'sensor', broker = 'site' }}]
            step = [{{ do = 'set-retention', broker = 'site', {limit} }},
                {{ do = 'start-reader', reader = 'r', broker = 'b00', kind = 'durable', filter = 'topic IS NOT NULL' }}, {{ do = 'settle' }},
                {{ do = 'cut', {link} }},
                {{ do = 'keep-publishing', client = 'sensor', topic = 't', mode = 'durable', count = 300, interval_ms = 20, padding = 1_000 }},
                {{ do = 'wait', ms = 10_000 }}, {{ do = 'crash', broker = 'site' }}, {{ do = 'restart-all' }}, {{ do = 'heal-all' }},
                {{ do = 'wait', ms = 10_000 }}, {{ do = 'cut', {link} }}, {{ do = 'wait', ms = 300_000 }}, {{ do = 'heal-all' }},
                {{ do = 'wait', ms = 120_000 }}, {{ do = 'check-readers' }}]"
        );
        let (report, trace) =
            crate::run_traced(Run::new(Scenario::parse(&text).expect("good syntax"), 1).expect("a good scenario"));
        assert!(report.is_good(), "{limit}: {:#?}", report.complaints.first());
        assert!(String::from_utf8_lossy(&trace).matches("site Release").count() > 20, "{limit}");
    }
}
