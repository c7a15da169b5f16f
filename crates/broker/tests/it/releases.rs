//! Runs the stream tests again with the capabilities of each earlier release, which mixed networks still use.

use crate::support::Release;
use std::process::Command;

/// The modules of `streams` whose features arrived with release 0.1.1.
const SINCE_0_1_1: &[&str] = &["durable", "reliable", "replay", "shared"];
/// The other modules that need neither stated capabilities nor the current log format.
const SINCE_0_1_2: &[&str] =
    &["administration", "gaps", "keys", "leaf_outages", "leaves", "replay_gaps", "skipping", "slow_links", "unwanted"];

/// Runs this test program with another default release, so that the tests are compiled only once.
fn run_as(release: &str, modules: &[&str]) {
    let filters: Vec<String> = modules.iter().map(|module| format!("streams::{module}::")).collect();
    let program = std::env::current_exe().expect("the test program");
    let output = Command::new(program).env(Release::VARIABLE, release).args(&filters).output().expect("it starts");
    let [report, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "with {}={release}:\n{report}{errors}", Release::VARIABLE);
    for filter in filters {
        assert!(report.contains(&filter), "{filter} selects no test");
    }
}

#[test]
fn the_stream_tests_pass_as_release_0_1_1() {
    run_as("0.1.1", SINCE_0_1_1);
}

#[test]
fn the_stream_tests_pass_as_release_0_1_2() {
    run_as("0.1.2", &[SINCE_0_1_1, SINCE_0_1_2].concat());
}
