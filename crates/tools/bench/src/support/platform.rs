//! The clocks, signals and limits of Unix. On Windows the program refuses to measure, and its tests use the wall clock.

use std::io;
use std::time::Duration;

#[derive(Clone, Copy)]
pub(crate) enum Clock {
    /// The CPU time of the calling thread.
    Thread,
    /// The CPU time of this process.
    Process,
    /// The time that all processes of a machine share.
    Monotonic,
}

#[derive(Clone, Copy)]
pub(crate) enum Signal {
    Kill,
    Stop,
    Terminate,
}

#[cfg(unix)]
pub(crate) fn read(clock: Clock) -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    let time = clock_gettime(match clock {
        Clock::Thread => ClockId::ThreadCPUTime,
        Clock::Process => ClockId::ProcessCPUTime,
        Clock::Monotonic => ClockId::Monotonic,
    });
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32)
}

#[cfg(not(unix))]
pub(crate) fn read(_: Clock) -> Duration {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default()
}

#[cfg(unix)]
pub(crate) fn send(process: u32, signal: Signal) -> io::Result<()> {
    let pid = process.try_into().ok().and_then(rustix::process::Pid::from_raw).ok_or(io::ErrorKind::InvalidInput)?;
    let signal = match signal {
        Signal::Kill => rustix::process::Signal::KILL,
        Signal::Stop => rustix::process::Signal::STOP,
        Signal::Terminate => rustix::process::Signal::TERM,
    };
    Ok(rustix::process::kill_process(pid, signal)?)
}

#[cfg(not(unix))]
pub(crate) fn send(_: u32, _: Signal) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Raises the soft limit on open files to the hard limit.
pub(crate) fn raise_file_limit() -> io::Result<()> {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let files = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    }
    Ok(())
}
