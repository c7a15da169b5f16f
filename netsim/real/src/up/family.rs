//! The processes of the user's command, which end with the network.
//!
//! They are the members of the command's process group. On Linux, they also include all processes of this session that
//! have inherited a marker in their environment. That finds the children of a command on a terminal, where it has no
//! group of its own, and those of programs such as `timeout`, which create one. A daemon has its own session, and stays.

use crate::network::POLL_INTERVAL;
use crate::platform::{Signal, signal_group, signal_marked};
use std::env;
use std::io::{self, Write};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::time::{interval, timeout};

/// The time that the processes have between SIGTERM and SIGKILL, after the command itself has ended.
const GRACE: Duration = Duration::from_secs(2);

/// The guard reads the command's group, and waits for the end of its input, which is a pipe from this process. It then
/// runs this program again. Until then it is a shell, so that a `kill` by this program's name spares it.
const GUARD: &str =
    r#"trap '' HUP INT TERM; read -r group; read -r line; exec "$PROGRAM" end-command "$MARKER" "$group""#;

pub(super) struct Family {
    /// The name of a variable. It is not a value, so that the command of a nested network belongs to both.
    pub(super) marker: String,
    pub(super) group: Option<u32>,
}

impl Family {
    /// Sends SIGTERM to the remaining processes, and waits for a short time until they have ended.
    pub(super) async fn terminate(&self) {
        if !self.signal(Some(Signal::Terminate)) {
            return;
        }
        let ended = async {
            let mut ticks = interval(POLL_INTERVAL);
            while self.signal(None) {
                ticks.tick().await;
            }
        };
        let _ = timeout(GRACE, ended).await;
    }

    pub(super) fn kill(&self) {
        self.signal(Some(Signal::Kill));
    }

    /// Sends a signal, if one is given. Returns whether a process remains.
    fn signal(&self, signal: Option<Signal>) -> bool {
        let in_group = self.group.is_some_and(|group| signal_group(group, signal));
        signal_marked(&self.marker, self.group, signal) || in_group
    }
}

/// Kills a family when it is dropped, or when this process is killed.
pub(super) struct Guard {
    pub(super) family: Family,
    shell: Child,
}

impl Guard {
    pub(super) fn start() -> io::Result<Guard> {
        let family = Family { marker: format!("_NETSIM_UP_{}", std::process::id()), group: None };
        let mut shell = Command::new("sh");
        shell.args(["-c", GUARD]).env("PROGRAM", env::current_exe()?).env("MARKER", &family.marker);
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut shell, 0);
        let shell = shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Guard { family, shell })
    }

    pub(super) fn add_group(&mut self, group: u32) -> io::Result<()> {
        self.family.group = Some(group);
        self.shell.stdin.as_mut().map_or(Ok(()), |input| writeln!(input, "{group}"))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.family.kill();
        let _ = self.shell.kill().and_then(|()| self.shell.wait());
    }
}
