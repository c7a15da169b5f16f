//! The first lines of a text report, and the warning about a missing `settle`.

use enroute_netsim::{Findings, Run, Scenario};
use enroute_testkit::TempDir;
use std::process::Command;

const SETTLE: &str = "{ do = 'settle' }";
const PUBLISH: &str = r#"{ do = 'publish', client = 'till', event = '{"total":250}', count = 20 }"#;
const CRASH: &str = "{ do = 'crash', broker = 'hub' }";
const REMEDY: &str = r#"Add the step { do = "settle" } before step 0 (`publish`)."#;

fn text(steps: &[&str]) -> String {
    format!(
        "topology = {{ names = ['shop', 'hub', 'office'], links = [['shop', 'hub', 20_000], ['hub', 'office', 35_000]] }}
        client = [{{ name = 'till', broker = 'shop' }}, {{ name = 'reader', broker = 'office', subscribe = 'total > 100' }}]
        step = [{}]",
        steps.join(", ")
    )
}

fn run(steps: &[&str]) -> Findings {
    Run::new(Scenario::parse(&text(steps)).unwrap(), 1).and_then(Run::run_with_usage).unwrap()
}

fn verdict(steps: &[&str]) -> String {
    run(steps).to_string().split("\n\n").next().unwrap().to_owned()
}

#[test]
fn a_report_begins_with_what_was_delivered_and_lost() {
    let expected = "Verdict: no violation, and nothing was lost.
  Published: 20 events. Delivered: 20 of the 20 that were due to subscribers.";
    assert_eq!(verdict(&[SETTLE, PUBLISH]), expected);
    let expected = "Verdict: no violation, but a loss of 20 deliveries that the guarantees allow.
  Published: 20 events. Delivered: 0 of the 20 that were due to subscribers.
  20 lost because no path led to the subscriber.";
    assert_eq!(verdict(&[SETTLE, CRASH, SETTLE, PUBLISH]), expected);
    assert!(verdict(&[PUBLISH]).ends_with(REMEDY));
    let wrong = verdict(&[SETTLE, "{ do = 'expect', client = 'reader', received = 1 }"]);
    assert!(wrong.starts_with("Verdict: 1 violation") && wrong.contains("us: reader received 0"), "{wrong}");
}

#[test]
fn only_losses_before_the_first_settle_and_the_first_fault_draw_the_warning() {
    let wait = "{ do = 'wait', ms = 30_000 }";
    for (steps, warns) in [
        (&[PUBLISH][..], true),
        (&[PUBLISH, wait, CRASH, PUBLISH], true),
        (&[PUBLISH, SETTLE, CRASH, PUBLISH], true),
        (&[CRASH, PUBLISH], false),
        (&[wait, PUBLISH, CRASH], false),
        (&[SETTLE, PUBLISH, CRASH], false),
    ] {
        let findings = run(steps);
        assert!(findings.report().total.lost() > 0, "{steps:?}");
        assert_eq!(findings.warning().map(|it| it.contains("lost 20 deliveries")), warns.then_some(true), "{steps:?}");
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
