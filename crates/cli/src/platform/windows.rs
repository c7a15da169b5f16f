//! Windows. `unix.rs` documents the functions.

use std::fs::File;
use std::future::pending;
use std::io;
use std::os::windows::io::AsHandle;
use std::process::Stdio;
use tokio::process::Command;
use tokio::signal::windows::{self, CtrlBreak, CtrlC, CtrlClose, CtrlShutdown};

/// The exit code of `cmd` for "not found".
pub(crate) const NOT_RUN_CODES: &[i32] = &[9009];

/// Ctrl-C, ctrl-Break, the closing of the console, and the shutdown of the system. After the last two, Windows ends the
/// process within a few seconds.
pub(crate) struct StopSignals {
    interrupt: CtrlC,
    break_key: CtrlBreak,
    close: CtrlClose,
    shutdown: CtrlShutdown,
}

impl StopSignals {
    pub(crate) fn new() -> io::Result<StopSignals> {
        Ok(StopSignals {
            interrupt: windows::ctrl_c()?,
            break_key: windows::ctrl_break()?,
            close: windows::ctrl_close()?,
            shutdown: windows::ctrl_shutdown()?,
        })
    }

    pub(crate) async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.break_key.recv() => {}
            _ = self.close.recv() => {}
            _ = self.shutdown.recv() => {}
        }
    }
}

/// Windows has no such signal.
pub(crate) struct HangupSignal;

impl HangupSignal {
    pub(crate) fn new() -> HangupSignal {
        HangupSignal
    }

    pub(crate) async fn next(&mut self) {
        pending().await
    }
}

pub(crate) fn shell(line: &str) -> Command {
    const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;
    let mut command = Command::new("cmd");
    // With `/S`, the shell removes the outer quotes and leaves the rest of the line alone.
    command.args(["/D", "/S", "/C"]).raw_arg(format!("\"{line}\"")).creation_flags(CREATE_NEW_PROCESS_GROUP);
    command
}

pub(crate) fn kill_group(leader: u32) {
    let mut taskkill = std::process::Command::new("taskkill");
    taskkill.args(["/F", "/T", "/PID", &leader.to_string()]).stdin(Stdio::null());
    // This waits, because the children can be found only while their parent exists. It fails if that has ended.
    let _ = taskkill.stdout(Stdio::null()).stderr(Stdio::null()).status();
}

pub(crate) fn standard_input() -> io::Result<File> {
    Ok(io::stdin().as_handle().try_clone_to_owned()?.into())
}

/// Only the next write tells.
pub(crate) async fn reader_gone() {
    pending().await
}

pub(crate) fn bytes_in_output_pipe() -> Option<u64> {
    None
}

/// A directory inherits its access rights from its parent.
#[cfg(feature = "gateway")]
pub(crate) fn private_directory() -> std::fs::DirBuilder {
    std::fs::DirBuilder::new()
}

/// A file inherits its access rights from its directory.
#[cfg(feature = "replicas")]
pub(crate) fn make_output_private() -> io::Result<()> {
    Ok(())
}

#[cfg(feature = "replicas")]
pub(crate) fn is_public(_: &std::path::Path) -> bool {
    false
}
