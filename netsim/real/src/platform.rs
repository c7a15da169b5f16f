//! The control of processes. On Windows, only the proxy of this crate is useful.

use std::io;
use tokio::process::Child;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Kill,
    Terminate,
    Stop,
    Continue,
}

/// Sends a signal to a broker.
#[cfg(unix)]
pub(crate) fn signal(child: &Child, signal: Signal) -> io::Result<()> {
    let signal = match signal {
        Signal::Kill => rustix::process::Signal::KILL,
        Signal::Terminate => rustix::process::Signal::TERM,
        Signal::Stop => rustix::process::Signal::STOP,
        Signal::Continue => rustix::process::Signal::CONT,
    };
    Ok(rustix::process::kill_process(pid(child)?, signal)?)
}

#[cfg(not(unix))]
pub(crate) fn signal(_: &Child, signal: Signal) -> io::Result<()> {
    Err(io::Error::other(format!("the signal {signal:?} needs Unix")))
}

/// Makes all of a broker's writes to files fail, or lets them succeed again.
#[cfg(target_os = "linux")]
pub(crate) fn fill_disk(child: &Child, full: bool) -> io::Result<()> {
    use rustix::process::{Resource, Rlimit, getrlimit, prlimit};
    // The broker has inherited this process's hard limit.
    let maximum = getrlimit(Resource::Fsize).maximum;
    let current = if full { Some(0) } else { maximum };
    prlimit(Some(pid(child)?), Resource::Fsize, Rlimit { current, maximum })?;
    Ok(())
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn fill_disk(_: &Child, full: bool) -> io::Result<()> {
    Err(io::Error::other(format!("the `disk` step (full = {full}) needs Linux")))
}

/// Raises this process's soft limit on open files, unless it is high enough.
#[cfg(unix)]
pub(crate) fn allow_open_files(needed: u64) -> io::Result<()> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.current.map(|current| current.max(needed)), ..limit })
        .map_err(|_| io::Error::other(format!("this fleet needs {needed} open files; raise `ulimit -H -n`")))
}

#[cfg(not(unix))]
pub(crate) fn allow_open_files(_: u64) -> io::Result<()> {
    Ok(())
}

#[cfg(unix)]
fn pid(child: &Child) -> io::Result<rustix::process::Pid> {
    let id = child.id().and_then(|id| i32::try_from(id).ok()).and_then(rustix::process::Pid::from_raw);
    id.ok_or_else(|| io::Error::other("the broker exited unexpectedly"))
}
