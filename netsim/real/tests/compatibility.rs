//! Command lines of version 0.1.0 keep working.

use std::process::Command;

#[test]
fn a_command_line_is_understood() {
    let line = "--enroute program --seed 1 --json --namespaces --keep folder scenario.toml --help";
    let output = Command::new(env!("CARGO_BIN_EXE_netsim-real")).args(line.split(' ')).output().expect("it starts");
    assert!(output.status.success(), "netsim real {line}: {}", String::from_utf8_lossy(&output.stderr));
}
