//! Scenarios and command lines of version 0.1.0 keep working. `testdata/promised*` may only grow.

use crate::run_file;
use std::process::Command;

#[test]
fn scenarios_run() {
    for name in ["promised.toml", "promised-clone.toml"] {
        let report = run_file("testdata", name);
        assert!(report.total.received > 0, "{name}: {report}");
    }
}

#[test]
fn command_lines_are_understood() {
    for line in [
        "run --seed 1 --json --trace trace --html page scenario.toml",
        "compare --seed 1 --json scenario.toml",
        "explore --seeds 1 --first-seed 1 --brokers 9 --failures 1 --shrink-runs 1 --out . --json",
    ] {
        // Options are parsed in order, so a final `--help` validates them without running anything.
        let output = Command::new(env!("CARGO_BIN_EXE_netsim")).args(line.split(' ')).arg("--help").output();
        let output = output.expect("it starts");
        assert!(output.status.success(), "netsim {line}: {}", String::from_utf8_lossy(&output.stderr));
    }
}
