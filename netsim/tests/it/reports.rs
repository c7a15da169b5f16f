//! Reports count every event, even if a scenario ends early, runs long or overloads its links.

use crate::run_text;
use enroute_netsim::{Report, Run, Scenario};

/// Runs steps in a network where `s` at broker `b` subscribes to the events of `p` at broker `a`.
fn two(network: &str, steps: &str) -> Report {
    let text = format!(
        "{network}
        client = [{{ name = 'p', broker = 'a' }}, {{ name = 's', broker = 'b', subscribe = {{ x = 'x = 1' }} }}]
        step = [{steps}]"
    );
    run_text(&text, 1)
}

const PAIR: &str = "topology = { names = ['a', 'b'], links = [['a', 'b']] }";

fn publish(count: u32, gap_us: u32) -> String {
    format!(r#"{{ do = 'publish', client = 'p', event = '{{"x":1}}', count = {count}, gap_us = {gap_us} }}"#)
}

#[test]
fn an_end_counts_like_a_settle() {
    let report = two(PAIR, &format!("{{ do = 'settle' }}, {}", publish(200, 1_000)));
    assert_eq!((report.total.expected, report.total.received, report.unjudged), (200, 200, 0));
    assert!(report.is_good() && report.to_string().contains("converged at the end"), "{report}");
    let settled = two(PAIR, &format!("{{ do = 'settle' }}, {}, {{ do = 'settle' }}", publish(200, 1_000)));
    assert_eq!((settled.total, settled.settles.len()), (report.total, report.settles.len()));
}

#[test]
fn a_late_convergence_is_counted_and_reported() {
    let slow = format!("{PAIR}\nlinks = {{ bandwidth = 1_000 }}");
    let steps = format!("{{ do = 'settle' }}, {}", publish(2_000, 100));
    assert!(two(&slow, &steps).is_good(), "without a limit, a backlog may drain");
    let report = two(&slow, &format!("{steps}, {{ do = 'settle', within_ms = 60_000 }}"));
    assert_eq!((report.total.expected, report.total.received), (2_000, 2_000), "{report}");
    let [complaint] = &report.complaints[..] else { panic!("{report}") };
    assert!(complaint.contains("not converged after 60 s") && complaint.contains("the link to b"), "{complaint}");
    assert!(report.delays.max_us > 100_000_000 && report.overloaded.len() == 1, "{report}");
}

#[test]
fn a_full_queue_drops_new_events_and_reports_them() {
    let narrow =
        "topology = { names = ['a', 'b'], links = [{ ends = ['a', 'b'], bandwidth = 10_000, queue = 5_000 }] }";
    let report = two(narrow, &format!("{{ do = 'settle' }}, {}", publish(1_000, 100)));
    let dropped = report.links[0].tally.dropped;
    assert!(dropped > 800 && report.total.lost() == dropped && report.total.received == 1_000 - dropped, "{report}");
    assert!(report.is_good() && report.to_string().contains(&format!("{dropped} were dropped")), "{report}");
}

#[test]
fn links_have_their_own_delays_and_losses() {
    let one_way = |link: &str| {
        let network =
            format!("links = {{ delay_us = [1_000, 1_000] }}\ntopology = {{ names = ['a', 'b'], links = [{link}] }}");
        two(&network, &format!("{{ do = 'settle' }}, {}", publish(200, 100_000))).delays
    };
    // The first event waits until its broker has learnt the subscriptions.
    assert_eq!(one_way("['a', 'b']").p50_us, 1_000);
    assert_eq!(one_way("['a', 'b', 40_000]").p50_us / 1_000, 39);
    let lossy = one_way("{ ends = ['b', 'a'], delay_us = 10_000, loss = 0.2 }");
    assert!(lossy.p50_us < 10_100 && lossy.p90_us > 29_000 && lossy.max_us >= 50_000, "{lossy:?}");
    // A listed link overrides the random delay.
    let listed = "links = [{ ends = ['a', 'b'], delay_us = 7_000 }]\ntopology = { names = ['a', 'b'] }";
    assert_eq!(two(listed, &format!("{{ do = 'settle' }}, {}", publish(100, 10_000))).delays.p50_us / 100, 69);
}

#[test]
fn a_long_link_loses_events_without_a_fault_of_the_brokers() {
    let report =
        two(&PAIR.replace("'b']] }", "'b', 5_000_000]] }"), &format!("{{ do = 'settle' }}, {}", publish(1, 0)));
    assert!(report.is_good() && report.total.expected == 1, "{report}");
}

#[test]
fn measured_costs_follow_what_slows_a_link() {
    let triangle = "links = { delay_us = [1_000, 1_000], measured = true }
        topology = { names = ['a', 'b', 'c'], links = [['a', 'c'], ['c', 'b'], ['a', 'b']] }";
    let slow = "{ do = 'slow', link = ['a', 'b'], control_us = 50_000, events_us = 50_000 }";
    let steps = [slow.to_owned(), "{ do = 'settle' }".into(), publish(10, 1_000)].join(", ");
    let report = two(triangle, &steps);
    assert!(report.is_good() && report.delays.max_us < 10_000, "{report}");
    // Brokers keep a link's earlier, lower cost for a while. Then they reroute without losing events.
    let later =
        ["{ do = 'settle' }", slow, &publish(5, 1_000), "{ do = 'wait', ms = 700_000 }", &publish(5, 1_000)].join(", ");
    let report = two(triangle, &later);
    assert!(report.is_good() && report.total.received == 10 && report.delays.p50_us < 10_000, "{report}");
    assert!(report.delays.max_us > 50_000, "{report}");
}

#[test]
fn a_busy_processor_delays_events() {
    let slow = format!("{PAIR}\ncapacity = {{ slower = 2_000 }}\nlinks = {{ delay_us = [1_000, 1_000] }}");
    let report = two(&slow, &format!("{{ do = 'settle' }}, {}", publish(2_000, 100)));
    assert!(report.delays.max_us > 1_000_000 && report.tables[0].busy_us > 1_000_000, "{report}");
    assert!(report.is_good() && report.overloaded.iter().any(|line| line.contains("CPU")), "{report}");
}

#[test]
fn deferred_faults_run_on_time_and_report_their_losses() {
    let steps = [
        "{ do = 'settle' }",
        "{ do = 'later', after_ms = 500, step = { do = 'cut', link = ['a', 'b'] } }",
        "{ do = 'later', after_ms = 700, step = { do = 'heal', link = ['a', 'b'] } }",
        &publish(2_000, 1_000),
    ];
    let report = two(&format!("{PAIR}\nlinks = {{ detection_us = [50_000, 50_000] }}"), &steps.join(", "));
    let [cut, heal] = &report.incidents[..] else { panic!("{report}") };
    assert_eq!((cut.what.as_str(), heal.at_us - cut.at_us), ("cut a - b", 200_000));
    assert!(report.is_good() && cut.lost > 0 && cut.lost + heal.lost == report.total.lost(), "{report}");
    assert!((1..=200_000).contains(&cut.outage_us), "{report}");
}

#[test]
fn populations_publish_and_want_topics() {
    let text = "
        topology = { shape = 'line', brokers = 4 }
        step = [{ do = 'settle' }, { do = 'traffic', seconds = 10, rate = [[0, 0], [10, 40]], by = 'sensor' }]
        [[population]]
        name = 'reader'
        clients = 40
        at = { b00 = 3, b03 = 1 }
        topics = { count = 100, wanted = 5 }
        [[population]]
        name = 'sensor'
        clients = 3
        topics = { count = 100 }";
    let report = run_text(text, 1);
    assert!(report.is_good() && (150..250).contains(&report.publications), "{report}");
    let at = |broker: &str| {
        report.clients.iter().filter(|line| line.broker == broker && line.client.starts_with("reader")).count()
    };
    assert_eq!((at("b00"), at("b03")), (30, 10));
    assert!(report.total.received > report.publications as u64, "popular topics are wanted by many: {report}");
}

#[test]
fn all_of_a_file_is_checked_before_anything_runs() {
    let wrong = |text: &str| {
        let parsed = Scenario::parse(text);
        parsed.and_then(|scenario| Run::new(scenario, 1)).map(|_| ()).expect_err(text).to_string()
    };
    let head =
        "topology = { shape = 'line', brokers = 2 }\nclients_per_broker = 1\n[[step]]\ndo = 'settle'\n[[step]]\n";
    for (step, line, words) in [
        ("do = 'cut'\nlink = ['b00', 'b09']", 7, "there is no broker 'b09'"),
        ("do = 'publish'\n\nevent = '{'", 8, "JSON"),
        ("do = 'publish'\ncuont = 3", 7, "cuont"),
        ("do = 'wait'\nms = 'long'", 7, "invalid type"),
        ("do = 'subscribe'\nclient = 'b00-1'\nname = 'x'\nfilter = 'a ='", 9, "a ="),
        ("do = 'replay'\nfile = 'nowhere.jsonl'\nby = 'a'\nclients = {}", 7, "nowhere.jsonl"),
        ("do = 'crash'", 5, "missing field"),
        ("do = 'later'\nafter_ms = 5\nstep = { do = 'settle' }", 8, "`later` does not accept the step `settle`"),
        ("do = 'traffic'\nseconds = 5\nrate = -3", 8, "below 0"),
    ] {
        let error = wrong(&format!("{head}{step}"));
        assert!(error.starts_with(&format!("line {line}: ")) && error.contains(words), "{step}: {error}");
    }
    let link = wrong("step = []\n[topology]\nnames = ['a', 'b']\nlinks = [\n  ['a', 'b'],\n  ['a', 'x'],\n]");
    assert_eq!(link, "line 6: there is no broker 'x'");
    for absurd in [
        "shape = 'clique', brokers = 10_000",
        "brokers = 3, shape = 'random', degree = nan",
        "brokers = 3, links = [['b00', 'b01', -5]]",
    ] {
        wrong(&format!("topology = {{ {absurd} }}\nstep = []"));
    }
}
