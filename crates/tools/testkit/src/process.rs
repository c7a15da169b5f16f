//! Child processes that do not outlive their test or benchmark.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

/// A child process that is killed and reaped on drop.
#[derive(Debug)]
pub struct ProcessGuard(Child);

impl ProcessGuard {
    /// Starts a process.
    ///
    /// # Errors
    /// If it cannot be started. The message names the program.
    pub fn spawn(command: &mut Command) -> io::Result<ProcessGuard> {
        command.spawn().map(ProcessGuard).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot start {}: {error}", command.get_program().display()))
        })
    }

    /// Starts a process without input, and appends both of its outputs to a file.
    ///
    /// # Errors
    /// If the file cannot be opened or the process cannot be started.
    pub fn spawn_with_log(command: &mut Command, log: &Path) -> io::Result<ProcessGuard> {
        let cannot_write = |error| io::Error::other(format!("cannot write {}: {error}", log.display()));
        let file = File::options().create(true).append(true).open(log).map_err(cannot_write)?;
        ProcessGuard::spawn(command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file))
    }

    /// Sends a signal by name, such as `TERM`.
    ///
    /// # Panics
    /// If it cannot be sent.
    pub fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.id());
        assert!(Command::new("sh").args(["-c", &kill]).status().expect("sh runs").success(), "{kill} failed");
    }
}

impl Deref for ProcessGuard {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for ProcessGuard {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for ProcessGuard {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Reads the lines of an output on another thread, so that its process never blocks and waits can time out.
pub fn spawn_line_reader(output: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, lines) = channel();
    std::thread::spawn(move || {
        BufReader::new(output).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    lines
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::sync::mpsc::RecvTimeoutError;
    use std::time::Duration;

    #[test]
    fn dropping_the_guard_ends_the_process() {
        let mut cat = ProcessGuard::spawn(Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::piped())).unwrap();
        let (_open_input, lines) = (cat.stdin.take(), spawn_line_reader(cat.stdout.take().unwrap()));
        drop(cat);
        assert_eq!(lines.recv_timeout(Duration::from_secs(60)), Err(RecvTimeoutError::Disconnected));
    }
}
