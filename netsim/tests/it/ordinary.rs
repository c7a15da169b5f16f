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
        assert!(explored.report.is_good() && explored.to_string().contains("reader deliveries required"), "{explored}");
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
