//! The control of processes. On Windows, only the proxy of this crate is useful.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::process::ExitStatus;
use tokio::process::{Child, Command};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Kill,
    Interrupt,
    Terminate,
    Stop,
    Continue,
}

/// Makes a program end with this process, even if that gets SIGKILL.
///
/// The program joins the process group of a shell, which kills the group when its input, a pipe from this process,
/// closes. Ctrl-C in the terminal does not reach that group.
#[cfg(unix)]
pub(crate) fn tie_to_this_process(command: &mut Command) -> io::Result<()> {
    use std::os::unix::process::CommandExt;
    use std::process::Stdio;
    // An orphaned group with a frozen member gets SIGHUP.
    const SCRIPT: &str = "trap '' HUP INT TERM; read -r line; kill -s KILL 0";
    static GUARD: parking_lot::Mutex<Option<std::process::Child>> = parking_lot::Mutex::new(None);
    let mut guard = GUARD.lock();
    let group = match &*guard {
        Some(shell) => shell.id(),
        None => {
            let mut shell = std::process::Command::new("sh");
            shell.args(["-c", SCRIPT]).process_group(0).stdin(Stdio::piped());
            guard.insert(shell.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?).id()
        }
    };
    command.process_group(group.cast_signed());
    Ok(())
}

#[cfg(not(unix))]
pub(crate) fn tie_to_this_process(_: &mut Command) -> io::Result<()> {
    Ok(())
}

/// The requests to stop that this process gets: SIGINT, SIGTERM and, unless it is ignored, SIGHUP.
pub struct StopSignals(#[cfg(unix)] [tokio::signal::unix::Signal; 2], #[cfg(unix)] Option<tokio::signal::unix::Signal>);

impl StopSignals {
    /// Installs the handlers.
    ///
    /// # Errors
    /// If the system is not Unix.
    pub fn install() -> io::Result<StopSignals> {
        #[cfg(unix)]
        {
            use tokio::signal::unix::{SignalKind, signal};
            let hangup = if ignores_hangup() { None } else { Some(signal(SignalKind::hangup())?) };
            Ok(StopSignals([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?], hangup))
        }
        #[cfg(not(unix))]
        Err(io::Error::other(NEEDS_UNIX))
    }

    /// Waits for the next signal, and returns whether it is SIGINT.
    pub async fn recv(&mut self) -> bool {
        #[cfg(unix)]
        {
            let StopSignals([interrupt, terminate], hangup) = self;
            tokio::select! {
                _ = interrupt.recv() => true,
                _ = terminate.recv() => false,
                Some(()) = async { hangup.as_mut()?.recv().await } => false,
            }
        }
        #[cfg(not(unix))]
        std::future::pending().await
    }
}

/// Whether SIGHUP is ignored, as under `nohup`. A child inherits that, and asking the system would need unsafe code.
#[cfg(unix)]
fn ignores_hangup() -> bool {
    std::process::Command::new("sh").args(["-c", "kill -s HUP $$"]).output().is_ok_and(|it| it.status.success())
}

#[cfg(not(unix))]
const NEEDS_UNIX: &str = "running real brokers needs Unix; use `netsim run`";

/// The code that a shell reports for a process.
pub(crate) fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code();
    #[cfg(unix)]
    let code = code.or(std::os::unix::process::ExitStatusExt::signal(&status).map(|signal| 128 + signal));
    code.and_then(|code| code.try_into().ok()).unwrap_or(1)
}

/// A temporary directory that all processes of this user find, and that no other user can enter.
#[cfg(unix)]
pub(crate) fn private_directory(name: &str) -> io::Result<PathBuf> {
    use std::os::unix::fs::{DirBuilderExt, MetadataExt};
    let user = rustix::process::geteuid().as_raw();
    let path = std::path::absolute(std::env::temp_dir().join(format!("{name}-{user}")))?;
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&path);
    let problem = match created.and_then(|()| path.symlink_metadata()) {
        Ok(it) if it.is_dir() && it.uid() == user && it.mode() & 0o077 == 0 => return Ok(path),
        Ok(_) => "other users have access to it".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(io::Error::other(format!("cannot use {}: {problem}; set TMPDIR to another directory", path.display())))
}

#[cfg(not(unix))]
pub(crate) fn private_directory(_: &str) -> io::Result<PathBuf> {
    Err(io::Error::other(NEEDS_UNIX))
}

#[cfg(unix)]
fn native(signal: Signal) -> rustix::process::Signal {
    match signal {
        Signal::Kill => rustix::process::Signal::KILL,
        Signal::Interrupt => rustix::process::Signal::INT,
        Signal::Terminate => rustix::process::Signal::TERM,
        Signal::Stop => rustix::process::Signal::STOP,
        Signal::Continue => rustix::process::Signal::CONT,
    }
}

/// Sends a signal, if one is given, to a process group. Returns whether the group still has a member.
#[cfg(unix)]
pub(crate) fn signal_group(group: u32, signal: Option<Signal>) -> bool {
    // To the system, the group 1 means every process.
    let group = i32::try_from(group).ok().filter(|group| *group > 1);
    group.and_then(rustix::process::Pid::from_raw).is_some_and(|group| match signal {
        Some(signal) => rustix::process::kill_process_group(group, native(signal)).is_ok(),
        None => rustix::process::test_kill_process_group(group).is_ok(),
    })
}

#[cfg(not(unix))]
pub(crate) fn signal_group(_: u32, _: Option<Signal>) -> bool {
    false
}

/// Like [`signal_group`], for the processes of this session that have a variable, and are not in the group `except`.
#[cfg(unix)]
pub(crate) fn signal_marked(variable: &str, except: Option<u32>, signal: Option<Signal>) -> bool {
    let Some([_, own]) = group_and_session("self") else { return false };
    let is_near = |process: &u32| {
        group_and_session(&process.to_string()).is_some_and(|[group, session]| session == own && Some(group) != except)
    };
    let prefix = format!("{variable}=");
    let is_marked = |process: &u32| {
        strings(*process, "environ").iter().any(|it| it.as_encoded_bytes().starts_with(prefix.as_bytes()))
    };
    let marked: Vec<u32> = processes().filter(is_near).filter(is_marked).collect();
    for process in marked.iter().filter_map(|process| rustix::process::Pid::from_raw(process.cast_signed())) {
        if let Some(signal) = signal {
            // It may have exited meanwhile.
            let _ = rustix::process::kill_process(process, native(signal));
        }
    }
    !marked.is_empty()
}

#[cfg(not(unix))]
pub(crate) fn signal_marked(_: &str, _: Option<u32>, _: Option<Signal>) -> bool {
    false
}

#[cfg(unix)]
fn group_and_session(process: &str) -> Option<[u32; 2]> {
    let stat = fs::read(format!("/proc/{process}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The name, which may contain anything, is followed by the state and the parent.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(2);
    Some([fields.next()?.parse().ok()?, fields.next()?.parse().ok()?])
}

/// The ids of all processes. This and the following functions find nothing without Linux's `/proc`.
fn processes() -> impl Iterator<Item = u32> {
    fs::read_dir("/proc").into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

pub(crate) fn processes_with_arguments() -> impl Iterator<Item = (u32, Vec<OsString>)> {
    processes().map(|process| (process, strings(process, "cmdline")))
}

/// Reads a file of a process in which a zero byte ends each string.
#[cfg(unix)]
fn strings(process: u32, file: &str) -> Vec<OsString> {
    use std::os::unix::ffi::OsStringExt;
    let bytes = fs::read(format!("/proc/{process}/{file}")).unwrap_or_default();
    bytes.split(|&byte| byte == 0).map(|string| OsString::from_vec(string.to_vec())).collect()
}

#[cfg(not(unix))]
fn strings(_: u32, _: &str) -> Vec<OsString> {
    Vec::new()
}

/// The inode of the TCP socket that leads from one address to another.
pub(crate) fn socket_between(from: SocketAddrV4, to: SocketAddrV4) -> Option<u64> {
    // An IPv6 socket with a mapped address ends in the same digits.
    let digits =
        |address: SocketAddrV4| format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port());
    let [from, to] = [from, to].map(digits);
    let inode = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, remote, _, _, _, _, _, _, inode, ..] if local.ends_with(&from) && remote.ends_with(&to) => {
            // A connection that has been closed has no inode.
            inode.parse().ok().filter(|&inode: &u64| inode != 0)
        }
        _ => None,
    };
    ["/proc/net/tcp", "/proc/net/tcp6"].iter().find_map(|table| fs::read_to_string(table).ok()?.lines().find_map(inode))
}

pub(crate) fn has_socket(process: u32, inode: u64) -> bool {
    let socket = PathBuf::from(format!("socket:[{inode}]"));
    let mut files = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == socket))
}

/// Sends a signal to a child process.
#[cfg(unix)]
pub(crate) fn signal(child: &Child, signal: Signal) -> io::Result<()> {
    Ok(rustix::process::kill_process(pid(child)?, native(signal))?)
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
