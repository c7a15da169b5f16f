//! The user's command, for whose lifetime the network runs.

use super::Failure;
use crate::StopSignals;
use crate::platform::{Signal, exit_code, signal};
use std::env;
use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal};
use std::path::Path;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

/// The time for which the command can clean up after a signal. The network still runs meanwhile.
const GRACE: Duration = Duration::from_secs(10);

/// Runs the command, and returns its exit code as a shell would.
pub(super) async fn run(
    program: &OsStr,
    arguments: &[OsString],
    variables: Vec<(String, String)>,
    signals: &mut StopSignals,
) -> Result<u8, Failure> {
    let mut command = Command::new(program);
    command.args(arguments).envs(variables).envs(search_path().map(|path| ("PATH", path))).kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| Failure {
        message: format!("cannot run {}: {error}", program.display()),
        code: if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 },
    })?;
    let is_interrupt = tokio::select! {
        status = child.wait() => return Ok(exit_code(status?)),
        is_interrupt = signals.recv() => is_interrupt,
    };
    // A terminal sends Ctrl-C to the command too, and a second one would interrupt its cleanup.
    if !(is_interrupt && io::stdin().is_terminal()) {
        signal(&child, if is_interrupt { Signal::Interrupt } else { Signal::Terminate })?;
    }
    tokio::select! {
        _ = child.wait() => {}
        _ = timeout(GRACE, signals.recv()) => child.kill().await?,
    }
    Ok(exit_code(child.wait().await?))
}

/// The `PATH` with this program's directory at its end, so that `netsim do` works without an installation.
fn search_path() -> Option<OsString> {
    let own = env::current_exe().ok()?;
    env::join_paths(env::split_paths(&env::var_os("PATH")?).chain(own.parent().map(Path::to_owned))).ok()
}
