//! Runs a test in its own network namespace, where it can configure interfaces and no packet leaves the machine.

use crate::{find_program, skip};
use std::process::Command;

/// Set for the process inside the namespace.
const INSIDE: &str = "ENROUTE_TEST_IN_NAMESPACE";

/// Runs the calling test again in a new network namespace. `test` is its name as `cargo test` prints it.
///
/// Returns true inside the namespace, where only loopback is up. The caller must return at once on false: the test has
/// then passed inside the namespace, or has been skipped because this system cannot create one.
///
/// # Panics
///
/// If the test fails inside the namespace, or would be skipped although `ENROUTE_REQUIRE_TOOLS` is set.
#[must_use]
pub fn in_network_namespace(test: &str) -> bool {
    if std::env::var_os(INSIDE).is_some() {
        ip("link set lo up");
        return true;
    }
    let (Some(program), Some(_)) = (find_program(&["unshare"]), find_program(&["ip"])) else { return false };
    let unshare = |options: &str| {
        let mut command = Command::new(&program);
        command.arg(options);
        command
    };
    // Only root can do without a user namespace.
    let works = |options: &&str| unshare(options).arg("true").output().is_ok_and(|output| output.status.success());
    let Some(options) = ["-n", "-rn"].into_iter().find(works) else {
        skip("no permission to create a network namespace");
        return false;
    };
    let tests = std::env::current_exe().expect("the path of the tests");
    let output = unshare(options).arg(tests).args(["--exact", test]).env(INSIDE, "1").output().expect("unshare runs");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success() && stdout.contains(" 1 passed"), "in the namespace:\n{stdout}{stderr}");
    false
}

/// Runs `ip` with these arguments.
///
/// # Panics
///
/// If it fails, or outside of [`in_network_namespace`].
pub fn ip(arguments: &str) {
    assert!(std::env::var_os(INSIDE).is_some(), "this would change the machine's own interfaces");
    let output = Command::new("ip").args(arguments.split(' ')).output().expect("ip runs");
    assert!(output.status.success(), "ip {arguments}: {}", String::from_utf8_lossy(&output.stderr));
}
