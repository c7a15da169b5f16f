//! Linux, macOS and other Unix systems.

use rustix::process::{Pid, kill_process_group};
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use tokio::process::Command;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The shell's exit codes for "not executable" and "not found".
pub(crate) const NOT_RUN_CODES: &[i32] = &[126, 127];

/// SIGINT and SIGTERM.
pub(crate) struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
}

impl StopSignals {
    pub(crate) fn new() -> io::Result<StopSignals> {
        Ok(StopSignals { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    pub(crate) async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// SIGHUP.
pub(crate) struct HangupSignal(Option<Signal>);

impl HangupSignal {
    pub(crate) fn new() -> HangupSignal {
        HangupSignal(signal(SignalKind::hangup()).ok())
    }

    pub(crate) async fn next(&mut self) {
        let Some(signal) = &mut self.0 else { return std::future::pending().await };
        signal.recv().await;
    }
}

/// Runs a command line in a new process group.
pub(crate) fn shell(line: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", line]).process_group(0);
    command
}

/// Kills a process that [`shell`] has started, and its children.
pub(crate) fn kill_group(leader: u32) {
    if let Some(group) = leader.try_into().ok().and_then(Pid::from_raw) {
        // This fails only if the group has already ended.
        let _ = kill_process_group(group, rustix::process::Signal::KILL);
    }
}

/// Standard input without its buffer.
pub(crate) fn standard_input() -> io::Result<File> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

/// Resolves when the reader of standard output has exited, as `head` does. An idle program would otherwise notice that
/// only at its next write. Never resolves for a file.
pub(crate) async fn reader_gone() {
    // The unchecked constructor accepts any descriptor and leaves its blocking mode alone. Nothing is written through
    // it.
    let stdout = io::stdout().as_fd().try_clone_to_owned();
    if let Ok(stdout) = stdout.and_then(Sender::from_owned_fd_unchecked)
        && stdout.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// The number of unread bytes, if standard output is a pipe. Only Linux tells the writer.
#[cfg(target_os = "linux")]
pub(crate) fn bytes_in_output_pipe() -> Option<u64> {
    let is_pipe = rustix::pipe::fcntl_getpipe_size(io::stdout()).is_ok();
    rustix::io::ioctl_fionread(io::stdout()).ok().filter(|_| is_pipe)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn bytes_in_output_pipe() -> Option<u64> {
    None
}

/// Options that create a directory that only its owner can access.
#[cfg(feature = "gateway")]
pub(crate) fn private_directory() -> std::fs::DirBuilder {
    let mut builder = std::fs::DirBuilder::new();
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder
}

/// Denies other users access to standard output, if it is a file. A shell makes the target of `>` readable by everybody.
#[cfg(feature = "replicas")]
pub(crate) fn make_output_private() -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    if output.metadata()?.is_file() {
        output.set_permissions(std::fs::Permissions::from_mode(0o600))?;
    }
    Ok(())
}

/// Whether every user has access to a file.
#[cfg(feature = "replicas")]
pub(crate) fn is_public(file: &std::path::Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    file.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o007 != 0)
}
