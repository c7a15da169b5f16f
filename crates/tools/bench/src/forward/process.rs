//! A child process of a measurement, with its CPU time and memory.

use crate::forward::role::Ready;
use enroute_testkit::{ProcessGuard, spawn_line_reader};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs;
use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

/// Timeout for a child's response. Creating a million subscriptions takes the longest.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);

/// Resolution of the CPU times in `/proc`, which the Linux ABI fixes.
const TICKS_PER_SECOND: f64 = 100.0;

/// A child process that is killed on drop.
#[derive(Debug)]
pub struct Process {
    /// The label in the table.
    pub name: String,
    /// The address that the process reported when it was ready.
    pub address: String,
    child: ProcessGuard,
    input: Option<ChildStdin>,
    lines: Receiver<String>,
}

impl Process {
    /// Starts a program in a role and waits until it is ready.
    ///
    /// # Errors
    /// If it cannot be started, or is not ready in time.
    pub fn start(name: &str, command: &mut Command, role: &impl Serialize) -> Result<Process, String> {
        let role = serde_json::to_string(role).expect("numbers and strings");
        command.arg(role).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = ProcessGuard::spawn(command).map_err(|error| error.to_string())?;
        let input = child.stdin.take();
        let output = child.stdout.take().ok_or("no output")?;
        let mut process =
            Process { name: name.into(), address: String::new(), child, input, lines: spawn_line_reader(output) };
        let Ready { ready } = process.read_response()?;
        process.address = ready;
        Ok(process)
    }

    /// Starts an external server and waits until a line of its standard error contains `ready`.
    ///
    /// # Errors
    /// If the server cannot be started, or is not ready in time.
    pub fn start_server(name: &str, command: &mut Command, port: u16, ready: &str) -> Result<Process, String> {
        let command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = ProcessGuard::spawn(command).map_err(|error| error.to_string())?;
        let said = child.stderr.take().ok_or("no output")?;
        let address = format!("127.0.0.1:{port}");
        let process = Process { name: name.into(), address, child, input: None, lines: spawn_line_reader(said) };
        let mut output = String::new();
        while !output.contains(ready) {
            let line = process.lines.recv_timeout(RESPONSE_TIMEOUT);
            output += &line.map_err(|_| format!("{name} did not start:\n{output}"))?;
            output.push('\n');
        }
        Ok(process)
    }

    /// Starts an external server with its log in `directory`, and waits until all its loopback ports accept
    /// connections. The first port is its address.
    pub(crate) fn start_listener(
        name: &str,
        command: &mut Command,
        ports: &[u16],
        directory: &Path,
    ) -> Result<Process, String> {
        let log = directory.join(format!("{name}.log"));
        let child = ProcessGuard::spawn_with_log(command, &log).map_err(|error| error.to_string())?;
        let address = format!("127.0.0.1:{}", ports[0]);
        let mut process = Process { name: name.into(), address, child, input: None, lines: channel().1 };
        let deadline = Instant::now() + RESPONSE_TIMEOUT;
        while !ports.iter().all(|&port| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()) {
            if Instant::now() > deadline || !matches!(process.child.try_wait(), Ok(None)) {
                return Err(format!("{name} did not start:\n{}", fs::read_to_string(&log).unwrap_or_default()));
            }
            std::thread::sleep(Duration::from_millis(50)); // sleep: between attempts
        }
        Ok(process)
    }

    /// Starts a client that writes its standard output to a file.
    pub(crate) fn start_client(name: &str, command: &mut Command, output: &Path) -> std::io::Result<Process> {
        let child = ProcessGuard::spawn(command.stdout(fs::File::create(output)?).stderr(Stdio::null()))?;
        Ok(Process { name: name.into(), address: String::new(), child, input: None, lines: channel().1 })
    }

    /// Sends a line and waits for the answer.
    ///
    /// # Errors
    /// If the process has ended or does not answer in time.
    pub fn ask<T: DeserializeOwned>(&mut self, line: &impl Serialize) -> Result<T, String> {
        let text = serde_json::to_string(line).expect("numbers and strings");
        let input = self.input.as_mut().ok_or("a server is not asked")?;
        writeln!(input, "{text}").map_err(|error| format!("{} is gone: {error}", self.name))?;
        self.read_response()
    }

    fn read_response<T: DeserializeOwned>(&mut self) -> Result<T, String> {
        let line = self.next_line()?;
        serde_json::from_str(&line).map_err(|error| format!("{} says {line}: {error}", self.name))
    }

    fn next_line(&self) -> Result<String, String> {
        self.lines.recv_timeout(RESPONSE_TIMEOUT).map_err(|error| format!("{}: {error}", self.name))
    }

    /// CPU seconds used so far by all threads.
    pub fn processor_seconds(&self) -> f64 {
        let text = fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap_or_default();
        // The name in parentheses may contain anything. User and system time are the 12th and 13th fields after it.
        let fields = text.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace();
        fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / TICKS_PER_SECOND
    }

    /// The CPU time of the current threads. It suits short or idle runs, for which ticks of 10 ms are too coarse.
    pub(crate) fn cpu_time(&self) -> Duration {
        let threads = fs::read_dir(format!("/proc/{}/task", self.id())).into_iter().flatten().flatten();
        let nanoseconds = |thread: fs::DirEntry| -> Option<u64> {
            fs::read_to_string(thread.path().join("schedstat")).ok()?.split(' ').next()?.parse().ok()
        };
        Duration::from_nanos(threads.filter_map(nanoseconds).sum())
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Bytes of memory in use.
    pub fn resident_bytes(&self) -> u64 {
        self.counter("status", "VmRSS:") * 1024
    }

    /// The most bytes of memory that were in use at a time.
    pub(crate) fn peak_bytes(&self) -> u64 {
        self.counter("status", "VmHWM:") * 1024
    }

    /// The bytes read from files so far, including those in the page cache.
    pub(crate) fn read_bytes(&self) -> u64 {
        self.counter("io", "rchar:")
    }

    fn counter(&self, file: &str, label: &str) -> u64 {
        let text = fs::read_to_string(format!("/proc/{}/{file}", self.id())).unwrap_or_default();
        let line = text.lines().find_map(|line| line.strip_prefix(label)).unwrap_or_default();
        line.split_whitespace().next().and_then(|number| number.parse().ok()).unwrap_or(0)
    }
}
