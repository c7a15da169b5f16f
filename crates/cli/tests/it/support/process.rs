//! Starts the program and reads its output.

use super::DEADLINE;
use enroute_testkit::{ProcessGuard, spawn_line_reader};
#[cfg(unix)]
use rustix::process::{Pid, WaitOptions, waitpid};
use std::io::{Read, Write};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::Receiver;
use std::time::Instant;

/// The exit code and output of a finished process.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Finished {
    #[track_caller]
    pub(crate) fn succeeds(self) -> Finished {
        assert_eq!(self.code, Some(0), "{}", self.stderr);
        self
    }

    /// Asserts exit code 1, and that standard error contains `message`.
    #[track_caller]
    pub(crate) fn fails(self, message: &str) -> Finished {
        assert!(self.code == Some(1) && self.stderr.contains(message), "expected '{message}': {self:?}");
        self
    }

    /// Parses standard output.
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// The path of the program. The pipes and sockets of parallel tests can exceed a limit of 256 open files, which is the
/// default of macOS, so this also raises the limit.
pub(crate) fn program() -> std::path::PathBuf {
    enroute_node::replication::raise_open_file_limit();
    env!("CARGO_BIN_EXE_enroute").into()
}

/// Returns a command for the program, without the environment variables that configure it.
pub(crate) fn enroute(arguments: &[&str]) -> Command {
    let mut command = Command::new(program());
    command.args(arguments);
    for variable in ["ENROUTE_BROKER", "ENROUTE_CA_FILE", "ENROUTE_IDENTITY", "ENROUTE_INVITATION", "ENROUTE_LOG"] {
        command.env_remove(variable);
    }
    command
}

/// Runs the program to completion with this input.
pub(crate) fn run(arguments: &[&str], input: impl AsRef<[u8]>) -> Finished {
    let mut running = Running::start(arguments);
    running.write(input);
    running.end()
}

/// A running process, which is killed on drop.
pub(crate) struct Running {
    child: ProcessGuard,
    stdin: Option<ChildStdin>,
    stdout: Lines,
    stderr: Lines,
}

impl Running {
    pub(crate) fn start(arguments: &[&str]) -> Running {
        Running::start_unread(arguments).read_all()
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Starts reading both outputs.
    pub(crate) fn read_all(mut self) -> Running {
        self.read_output();
        self.read_messages();
        self
    }

    /// Starts the program with pipes that are not read yet.
    pub(crate) fn start_unread(arguments: &[&str]) -> Running {
        Running::of(enroute(arguments))
    }

    /// Spawns a command with pipes that are not read yet.
    pub(crate) fn of(mut command: Command) -> Running {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = ProcessGuard::spawn(&mut command).unwrap();
        let nothing = || Lines::of(std::io::empty());
        Running { stdin: child.stdin.take(), child, stdout: nothing(), stderr: nothing() }
    }

    /// Starts reading standard output.
    pub(crate) fn read_output(&mut self) {
        self.stdout = Lines::of(self.child.stdout.take().unwrap());
    }

    /// Starts reading standard error.
    pub(crate) fn read_messages(&mut self) {
        self.stderr = Lines::of(self.child.stderr.take().unwrap());
    }

    /// Closes the unread standard output.
    pub(crate) fn close_output(&mut self) {
        self.child.stdout = None;
    }

    /// Closes the unread standard error.
    pub(crate) fn close_messages(&mut self) {
        self.child.stderr = None;
    }

    /// Writes to standard input. Errors are ignored, because the process may have exited.
    pub(crate) fn write(&mut self, input: impl AsRef<[u8]>) {
        let stdin = self.stdin.as_mut().unwrap();
        let _ = stdin.write_all(input.as_ref()).and_then(|()| stdin.flush());
    }

    /// The next line of standard output.
    pub(crate) fn line(&mut self) -> String {
        self.stdout.next().unwrap_or_else(|why| panic!("{why}; standard error:\n{}", self.stderr.so_far()))
    }

    /// Waits for a line of standard error that contains `part`.
    pub(crate) fn wait_for_message(&mut self, part: &str) -> String {
        loop {
            let line = match self.stderr.next() {
                Ok(line) => line,
                Err(why) => panic!("{why} while waiting for '{part}'; standard error:\n{}", self.stderr.so_far()),
            };
            if line.contains(part) {
                return line;
            }
        }
    }

    /// Standard error up to now.
    #[allow(dead_code)]
    pub(crate) fn messages_so_far(&mut self) -> &str {
        self.stderr.so_far()
    }

    /// Waits until a subscription is active at all brokers.
    pub(crate) fn wait_until_subscribed(&mut self) {
        while !self.wait_for_message("subscribed").starts_with("subscribed") {}
    }

    /// Sends SIGINT, as ctrl-C does.
    #[cfg(unix)]
    pub(crate) fn interrupt(&self) {
        self.signal("INT");
    }

    /// Sends a signal by name. For `STOP`, waits until the process has stopped.
    #[cfg(unix)]
    pub(crate) fn signal(&self, name: &str) {
        self.child.signal(name);
        if name == "STOP" {
            // On a busy machine, its threads keep running for a while.
            let waited = waitpid(Some(Pid::from_child(&self.child)), WaitOptions::UNTRACED).unwrap();
            assert!(waited.is_some_and(|(_, status)| status.stopped()));
        }
    }

    #[cfg(any(target_os = "linux", feature = "websocket"))]
    pub(crate) fn has_exited(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Closes standard input and waits for the process to exit.
    pub(crate) fn end(mut self) -> Finished {
        self.stdin = None;
        let stdout = self.stdout.rest();
        let stderr = self.stderr.rest();
        // Both outputs are closed, so the process is exiting.
        let code = self.child.wait().unwrap().code();
        Finished { code, stdout, stderr }
    }
}

/// The lines of an output, read by a thread so that waits can time out.
struct Lines {
    receiver: Receiver<String>,
    taken: String,
}

impl Lines {
    fn of(output: impl Read + Send + 'static) -> Lines {
        Lines { receiver: spawn_line_reader(output), taken: String::new() }
    }

    fn next(&mut self) -> Result<String, String> {
        let line = self.receiver.recv_timeout(DEADLINE).map_err(|error| format!("no line: {error}"))?;
        self.taken.extend([line.as_str(), "\n"]);
        Ok(line)
    }

    /// Returns all output so far, including lines already taken.
    fn so_far(&mut self) -> &str {
        for line in self.receiver.try_iter() {
            self.taken.extend([line.as_str(), "\n"]);
        }
        &self.taken
    }

    /// Waits until the output closes, and returns all of it, including lines already taken.
    fn rest(&mut self) -> String {
        let deadline = Instant::now() + DEADLINE;
        loop {
            match self.receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => self.taken.extend([line.as_str(), "\n"]),
                Err(std::sync::mpsc::RecvTimeoutError::Disconnected) => return std::mem::take(&mut self.taken),
                Err(std::sync::mpsc::RecvTimeoutError::Timeout) => panic!("it does not end; so far:\n{}", self.taken),
            }
        }
    }
}
