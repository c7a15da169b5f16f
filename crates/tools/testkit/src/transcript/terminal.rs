//! A shell that runs one command at a time.

use super::DEADLINE;
use super::output::{Comparison, compare};
use crate::{ProcessGuard, spawn_line_reader};
use std::ffi::OsString;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::Receiver;
use std::time::Instant;

/// The shell and its commands form a process group, which is killed when its input closes, so they end even if the test
/// is killed. They all inherit descriptor 3, so the output closes only when the last of them has ended.
const SHELL: &str = "exec 2>&1 3>&1; trap : INT; { trap '' INT; echo 'trap : INT'; cat; kill -KILL 0; } | bash";

/// The shell prints this and the exit code after each command.
const EXITED: &str = "the command has exited with ";

pub(super) struct Terminal {
    shell: ProcessGuard,
    lines: Receiver<String>,
    /// The last command, until its exit has been checked.
    job: Option<Job>,
}

struct Job {
    command: String,
    may_fail: bool,
    shown: Vec<String>,
    printed: Vec<String>,
    exit_code: Option<String>,
}

impl Terminal {
    /// Starts a shell with these variables, and without any other that configures Enroute.
    pub(super) fn open(directory: &Path, variables: &[(&str, &OsString)]) -> Terminal {
        let mut command = Command::new("bash");
        command.args(["-c", SHELL]).current_dir(directory).process_group(0);
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ENROUTE_")) {
            command.env_remove(name);
        }
        command.envs(variables.iter().copied()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = ProcessGuard::spawn(&mut command).expect("bash starts");
        let lines = spawn_line_reader(shell.stdout.take().expect("the output is a pipe"));
        Terminal { shell, lines, job: None }
    }

    pub(super) fn start(&mut self, command: &str, may_fail: bool) {
        // `disown` keeps the shell from reporting the end of a background process, and `exit` restores `$?`.
        let script = format!("{{ {command}\n}} </dev/null; code=$?; disown -a; echo {EXITED}$code; (exit $code)\n");
        let input = self.shell.stdin.as_mut().expect("the input is a pipe");
        input.write_all(script.as_bytes()).expect("the shell is running");
        let command = command.to_owned();
        self.job = Some(Job { command, may_fail, shown: Vec::new(), printed: Vec::new(), exit_code: None });
    }

    /// Adds lines to those that the command must print.
    pub(super) fn expect(&mut self, lines: &[String]) {
        self.job.as_mut().expect("a command is running in this terminal").shown.extend_from_slice(lines);
    }

    /// Does what Ctrl-C does.
    pub(super) fn interrupt(&self) {
        let kill = format!("kill -INT -- -{}", self.shell.id());
        assert!(Command::new("bash").args(["-c", &kill]).status().expect("bash runs").success(), "{kill} failed");
    }

    /// Waits until the command has printed the expected lines.
    pub(super) fn wait_for_output(&mut self, deadline: Instant) -> Result<(), String> {
        let Some(job) = &mut self.job else { return Ok(()) };
        while job.exit_code.is_none() && compare(&job.shown, &job.printed) == Comparison::Incomplete {
            job.read_line(&self.lines, deadline)?;
        }
        job.check()
    }

    /// Waits until the command has ended, and checks all of its output.
    pub(super) fn wait_for_exit(&mut self, deadline: Instant) -> Result<(), String> {
        let Some(mut job) = self.job.take() else { return Ok(()) };
        while job.exit_code.is_none() {
            job.read_line(&self.lines, deadline)?;
        }
        job.check()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.shell.stdin = None;
        while self.lines.recv_timeout(DEADLINE).is_ok() {}
    }
}

impl Job {
    fn read_line(&mut self, lines: &Receiver<String>, deadline: Instant) -> Result<(), String> {
        let line = lines.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        let line = line.map_err(|error| self.failure(&format!("printed no further line ({error})")))?;
        match line.split_once(EXITED) {
            Some((unfinished, code)) => {
                self.printed.extend(unfinished.lines().map(str::to_owned));
                self.exit_code = Some(code.to_owned());
            }
            None => self.printed.push(line),
        }
        Ok(())
    }

    fn check(&self) -> Result<(), String> {
        match &self.exit_code {
            Some(code) if code != "0" && !self.may_fail => Err(self.failure(&format!("exited with {code}"))),
            _ if compare(&self.shown, &self.printed) == Comparison::Matches => Ok(()),
            _ => Err(self.failure("printed something else")),
        }
    }

    fn failure(&self, what: &str) -> String {
        let (shown, printed) = (self.shown.join("\n"), self.printed.join("\n"));
        format!("`{}` {what}\n--- the page shows\n{shown}\n--- it printed\n{printed}", self.command)
    }
}
