//! The user's command, for whose lifetime the network runs.

use super::Failure;
use super::family::Guard;
use crate::StopSignals;
use crate::network::POLL_INTERVAL;
use crate::platform::{Signal, exit_code, signal, signal_group};
use std::env;
use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal};
use std::path::Path;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::time::{interval, timeout};

/// The time for which the command can clean up after a signal. The network still runs meanwhile.
const GRACE: Duration = Duration::from_secs(10);

/// Runs the command, ends the processes that it leaves behind, and returns its exit code as a shell would.
pub(super) async fn run(
    program: &OsStr,
    arguments: &[OsString],
    variables: Vec<(String, String)>,
    signals: &mut StopSignals,
) -> Result<u8, Failure> {
    let mut guard = Guard::start()?;
    let mut command = Command::new(program);
    command.env(&guard.family.marker, "1");
    command.args(arguments).envs(variables).envs(search_path().map(|path| ("PATH", path))).kill_on_drop(true);
    // A process group lets signals reach the command's children, but only the foreground group can read a terminal.
    let has_group = !io::stdin().is_terminal();
    #[cfg(unix)]
    if has_group {
        command.process_group(0);
    }
    let mut child = command.spawn().map_err(|error| Failure {
        message: format!("cannot run {}: {error}", program.display()),
        code: if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 },
    })?;
    let group = child.id().filter(|_| has_group);
    if let Some(group) = group {
        guard.add_group(group)?;
    }
    let code = wait(&mut child, group, signals).await?;
    guard.family.terminate().await;
    Ok(code)
}

/// Waits until the command has ended, and passes a signal on to it.
async fn wait(child: &mut Child, group: Option<u32>, signals: &mut StopSignals) -> Result<u8, Failure> {
    let tell_group = |signal: Option<Signal>| group.is_some_and(|group| signal_group(group, signal));
    let is_interrupt = tokio::select! {
        status = child.wait() => return Ok(exit_code(status?)),
        is_interrupt = signals.recv() => is_interrupt,
    };
    if group.is_some() {
        tell_group(Some(if is_interrupt { Signal::Interrupt } else { Signal::Terminate }));
    } else if !is_interrupt {
        // A terminal sends Ctrl-C to the command too, and a second one would interrupt its cleanup.
        signal(child, Signal::Terminate)?;
    }
    let ended = async {
        let _ = child.wait().await;
        let mut ticks = interval(POLL_INTERVAL);
        while tell_group(None) {
            ticks.tick().await;
        }
    };
    let has_ended = tokio::select! {
        () = ended => true,
        _ = timeout(GRACE, signals.recv()) => false,
    };
    if !has_ended {
        tell_group(Some(Signal::Kill));
        // The command itself may have exited already.
        let _ = child.start_kill();
    }
    Ok(exit_code(child.wait().await?))
}

/// The `PATH` with this program's directory at its end, so that `netsim do` works without an installation.
fn search_path() -> Option<OsString> {
    let own = env::current_exe().ok()?;
    env::join_paths(env::split_paths(&env::var_os("PATH")?).chain(own.parent().map(Path::to_owned))).ok()
}
