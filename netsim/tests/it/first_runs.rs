//! The first lines of a text report, and the warning about a missing `settle`.

use enroute_netsim::{Report, Run, Scenario, Verdict};
use enroute_testkit::TempDir;
use std::process::Command;

const SETTLE: &str = "{ do = 'settle' }";
const PUBLISH: &str = r#"{ do = 'publish', client = 'till', event = '{"total":250}', count = 20 }"#;
const CRASH: &str = "{ do = 'crash', broker = 'hub' }";
const WAIT: &str = "{ do = 'wait', ms = 30_000 }";
const REMEDY: &str = r#"Add the step { do = "settle" } before step 0 (`publish`)."#;

fn text(steps: &[&str]) -> String {
    format!(
        "topology = {{ names = ['shop', 'hub', 'office'], links = [['shop', 'hub', 20_000], ['hub', 'office', 35_000]] }}
        client = [{{ name = 'till', broker = 'shop' }}, {{ name = 'reader', broker = 'office', subscribe = 'total > 100' }}]
        step = [{}]",
        steps.join(", ")
    )
}

fn run(steps: &[&str]) -> Report {
    Run::new(Scenario::parse(&text(steps)).unwrap(), 1).and_then(Run::run_with_usage).unwrap()
}

fn verdict(steps: &[&str]) -> String {
    run(steps).to_string().split("\n\n").next().unwrap().to_owned()
}

#[test]
fn a_report_begins_with_what_was_delivered_and_lost() {
    let expected = "Verdict: no violation, and nothing was lost.
  Published: 20 events. Delivered to subscribers: 20.";
    assert_eq!(verdict(&[SETTLE, PUBLISH]), expected);
    let expected = "Verdict: no violation, but 20 deliveries are missing.
  Published: 20 events. Delivered to subscribers: 0.
  20 lost because no path led to the subscriber.";
    assert_eq!(verdict(&[SETTLE, CRASH, SETTLE, PUBLISH]), expected);
    assert!(verdict(&[PUBLISH]).ends_with(REMEDY));
    let wrong = verdict(&[SETTLE, "{ do = 'expect', client = 'reader', received = 1 }"]);
    assert!(wrong.starts_with("Verdict: 1 violation") && wrong.contains(" s: reader received 0"), "{wrong}");
}

#[test]
fn events_behind_a_fault_that_is_not_repaired_are_missing_for_every_kind_of_subscriber() {
    let publish =
        "{ do = 'publish', client = 'till', event = '{\"n\":1,\"topic\":\"t\"}', mode = 'durable', count = 5 }";
    for subscribe in [
        "{ do = 'subscribe', client = 'reader', name = 'n', filter = 'n = 1' }",
        "{ do = 'subscribe-durably', client = 'reader', name = 'n', filter = 'n = 1' }",
        "{ do = 'subscribe-since', client = 'reader', filter = 'n = 1', since_ms = 1000 }",
        "{ do = 'start-reader', reader = 'r', broker = 'office', kind = 'durable', filter = 'n = 1' }",
        "{ do = 'connect-device', device = 'd', broker = 'office', subscribe = ['t'] }",
    ] {
        let steps = [SETTLE, subscribe, WAIT, SETTLE, publish, WAIT, CRASH, publish, publish];
        let expected = "Verdict: no violation, but 10 deliveries are missing.
  Published: 15 events. Delivered to subscribers: 5.
  10 still undelivered at the end, because no path leads to the subscriber.";
        let cut_off = verdict(&steps);
        assert!(cut_off.starts_with(expected), "{subscribe}: {cut_off}");
        let repaired = verdict(&[&steps[..], &["{ do = 'restart', broker = 'hub' }", WAIT, WAIT]].concat());
        assert!(repaired.ends_with("Delivered to subscribers: 15."), "{subscribe}: {repaired}");
    }
}

#[test]
fn disconnected_clients_are_named_as_the_cause() {
    let reliable = PUBLISH.replace("count", "mode = 'reliable', count");
    let crash = "{ do = 'crash', broker = 'office' }";
    for steps in [&[SETTLE, crash, PUBLISH][..], &[SETTLE, PUBLISH, crash], &[SETTLE, CRASH, &reliable, WAIT, crash]] {
        let text = verdict(steps);
        assert!(text.starts_with("Verdict: no violation, but 20 deliveries are missing."), "{steps:?}: {text}");
    }
    let text = verdict(&[SETTLE, crash, PUBLISH]);
    assert!(text.contains("20 not delivered, because the subscriber was disconnected"), "{text}");
    let text = verdict(&[SETTLE, "{ do = 'crash', broker = 'shop' }", PUBLISH]);
    assert!(text.contains("20 publications were skipped") && text.contains("20 not published, because"), "{text}");
    let subscribe = "{ do = 'subscribe-durably', client = 'till', name = 'n', filter = 'n = 1' }";
    let publish = r#"{ do = 'publish', client = 'reader', event = '{"n":1}', mode = 'durable' }"#;
    let text = verdict(&[subscribe, SETTLE, "{ do = 'disconnect', client = 'till' }", publish]);
    assert!(text.contains("1 still undelivered at the end, because the consumer is not connected"), "{text}");
}

#[test]
fn real_brokers_blame_no_link_for_their_early_losses() {
    let total = Verdict { expected: 20, lost_with_link: 20, ..Verdict::default() };
    let report = Report { real: true, total, ..Report::default() };
    assert!(report.to_string().contains("20 lost on the way"));
    let text = Report { early_losses: 20, ..report }.to_string();
    assert!(text.contains("20 lost because the network was not ready") && !text.contains("on the way"), "{text}");
}

#[test]
fn only_losses_before_the_first_settle_and_the_first_fault_draw_the_warning() {
    for (steps, warns) in [
        (&[PUBLISH][..], true),
        (&[PUBLISH, WAIT, CRASH, PUBLISH], true),
        (&[PUBLISH, SETTLE, CRASH, PUBLISH], true),
        (&[CRASH, PUBLISH], false),
        (&[WAIT, PUBLISH, CRASH], false),
        (&[SETTLE, PUBLISH, CRASH], false),
    ] {
        let report = run(steps);
        assert!(report.total.lost() > 0, "{steps:?}");
        assert_eq!(report.warning().map(|it| it.contains("lost 20 deliveries")), warns.then_some(true), "{steps:?}");
    }
}

#[test]
fn each_command_names_the_missing_step_once() {
    let folder = TempDir::new("verdicts");
    for (steps, warnings) in [(&[PUBLISH][..], 1), (&[SETTLE, PUBLISH], 0)] {
        let file = folder.write("offices.toml", &text(steps));
        for command in [&["run", "--json"][..], &["fail-each"], &["sweep", "--seeds", "2"]] {
            let output = Command::new(env!("CARGO_BIN_EXE_netsim")).args(command).arg(&file).output().unwrap();
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success() && errors.matches(REMEDY).count() == warnings, "{command:?}: {errors}");
        }
    }
}
