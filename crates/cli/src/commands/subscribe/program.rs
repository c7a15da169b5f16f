//! Runs the programs of `--exec` and `--reply`.

use super::acks::Acks;
use super::source::ended;
use crate::failure::{Context, Failure};
use crate::output::{EventFormat, EventLine, tell};
use crate::platform;
use crate::table::counted;
use enroute_client::EventId;
use enroute_client::consumer::{Consumer, Message};
use std::collections::BTreeSet;
use std::process::{ExitStatus, Output, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, stderr};
use tokio::process::{Child, ChildStderr, ChildStdin, Command};
use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout;

/// The longest failure reason that the broker stores.
const MAX_REASON_BYTES: usize = 256;
/// The tail of a program's standard error that is searched for its last line.
const STDERR_TAIL_BYTES: usize = 4_096;
/// The shortest ack timeout, as at the broker.
const MIN_ACK_WAIT: Duration = Duration::from_millis(100);
/// The time that a rejection has to reach the broker after a program was killed.
const REJECTION_GRACE: Duration = Duration::from_secs(2);

/// The ack timeout to ask of the broker. The broker's timeout stalls the whole consumer, so it must expire later than
/// the one that kills a single program.
pub(super) fn broker_ack_wait(ack_wait: Duration) -> Duration {
    ack_wait.max(MIN_ACK_WAIT) + REJECTION_GRACE
}

/// Runs the program of `--exec` for each event. The broker's in-flight limit bounds the concurrency.
pub(super) struct Handler {
    program: Arc<str>,
    format: EventFormat,
    /// The time after which a program is killed.
    time_limit: Option<Duration>,
    acks: Acks,
    running: JoinSet<(Message, Outcome)>,
    has_succeeded: bool,
    /// The events whose last run failed. `None` for a service, which would collect them for ever.
    failed: Option<BTreeSet<EventId>>,
}

enum Outcome {
    Succeeded,
    Failed(String),
    /// The program was not found or is not executable.
    NotRun(String),
}

impl Handler {
    pub(super) fn new(program: &str, options: &super::Options, acks: Acks) -> Handler {
        let is_batch = options.count.is_some() || options.timeout.is_some() || options.exit_when_caught_up;
        Handler {
            program: program.into(),
            format: options.format(),
            time_limit: options.ack_wait.map(|limit| limit.max(MIN_ACK_WAIT)),
            acks,
            running: JoinSet::new(),
            has_succeeded: false,
            failed: is_batch.then(BTreeSet::new),
        }
    }

    /// Starts the program for each event, until `remaining` reaches zero.
    pub(super) async fn start_all(
        &mut self,
        consumer: &mut Consumer,
        remaining: &mut Option<u64>,
    ) -> Result<(), Failure> {
        while *remaining != Some(0) {
            let message = tokio::select! {
                biased;
                Some(finished) = self.running.join_next() => {
                    self.settle(finished)?;
                    continue;
                }
                message = consumer.next() => message.and_then(Result::ok),
            };
            self.start(message.ok_or_else(|| ended(consumer.ended()))?);
            *remaining = remaining.map(|remaining| remaining - 1);
        }
        Ok(())
    }

    fn start(&mut self, message: Message) {
        let line =
            EventLine::new(&message, !message.matched().is_empty(), message.redeliveries(), message.publish_time());
        let input = self.format.text(&line);
        let program = self.program.clone();
        let time_limit = self.time_limit;
        self.running.spawn(async move { (message, execute(&program, input, time_limit).await) });
    }

    /// Acknowledges or rejects the event of a finished program.
    fn settle(&mut self, finished: Result<(Message, Outcome), JoinError>) -> Result<(), Failure> {
        let (message, outcome) = finished.context("cannot run the program")?;
        match outcome {
            Outcome::Succeeded => {
                self.has_succeeded = true;
                if let Some(failed) = &mut self.failed {
                    failed.remove(&message.id);
                }
                self.acks.track(message.ack());
            }
            // The event is not at fault, and retrying would turn the whole backlog into dead letters.
            Outcome::NotRun(reason) if !self.has_succeeded => {
                message.release();
                return Err(Failure::new(format!("cannot run '{}': {reason}", self.program))
                    .hint("check --exec; the events are still waiting, and no delivery attempt was used"));
            }
            Outcome::Failed(reason) | Outcome::NotRun(reason) => {
                tell(format_args!("event {} has failed: {reason}", message.id));
                if let Some(failed) = &mut self.failed {
                    failed.insert(message.id);
                }
                message.nack(&reason).context("cannot reject the event")?;
            }
        }
        Ok(())
    }

    /// Waits for the running programs.
    pub(super) async fn finish(&mut self) -> Result<(), Failure> {
        let mut result = Ok(());
        while let Some(finished) = self.running.try_join_next() {
            result = result.and(self.settle(finished));
        }
        if !self.running.is_empty() {
            tell(format_args!("waiting for {}", counted(self.running.len() as u64, "program", "programs")));
        }
        while let Some(finished) = self.running.join_next().await {
            result = result.and(self.settle(finished));
        }
        result
    }

    /// Fails if the last run for some event has failed.
    pub(super) fn verdict(&self) -> Result<(), Failure> {
        match self.failed.as_ref().map_or(0, BTreeSet::len) {
            0 => Ok(()),
            events => {
                Err(Failure::new(format!("the program failed for {}", counted(events as u64, "event", "events"))))
            }
        }
    }
}

async fn execute(program: &str, input: String, time_limit: Option<Duration>) -> Outcome {
    let running = run_with_stderr(program, input);
    let result = match time_limit {
        Some(limit) => match timeout(limit, running).await {
            Ok(result) => result,
            Err(_) => return Outcome::Failed(format!("killed after the ack timeout of {limit:?}")),
        },
        None => running.await,
    };
    match result {
        Ok((status, _)) if status.success() => Outcome::Succeeded,
        Ok((status, errors)) => {
            let reason = last_line(&errors).unwrap_or_else(|| status.to_string());
            let has_not_run = status.code().is_some_and(|code| platform::NOT_RUN_CODES.contains(&code));
            if has_not_run { Outcome::NotRun(reason) } else { Outcome::Failed(reason) }
        }
        Err(error) => Outcome::NotRun(format!("cannot start a shell: {error}")),
    }
}

fn last_line(output: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(output);
    let line = text.lines().rev().map(str::trim).find(|line| !line.is_empty())?;
    Some(line[..line.floor_char_boundary(MAX_REASON_BYTES)].to_owned())
}

/// Runs a program with this process's outputs, and also returns the tail of its standard error.
async fn run_with_stderr(program: &str, input: String) -> std::io::Result<(ExitStatus, Vec<u8>)> {
    let mut child = shell(program).stderr(Stdio::piped()).spawn()?;
    let group = ProcessGroup::of(&child);
    let (stdin, errors) = (child.stdin.take(), child.stderr.take());
    let ((), tail, status) = tokio::join!(write_input(stdin, input), forward(errors), child.wait());
    group.keep();
    Ok((status?, tail))
}

async fn forward(errors: Option<ChildStderr>) -> Vec<u8> {
    let (mut buffer, mut tail) = (vec![0; STDERR_TAIL_BYTES], Vec::new());
    let Some(mut errors) = errors else { return tail };
    let mut own = stderr();
    while let Ok(length @ 1..) = errors.read(&mut buffer).await {
        // The program continues even if standard error is closed.
        let _ = own.write_all(&buffer[..length]).await;
        tail.extend_from_slice(&buffer[..length]);
        tail.drain(..tail.len().saturating_sub(STDERR_TAIL_BYTES));
    }
    let _ = own.flush().await;
    tail
}

/// Runs a program and captures its standard output.
pub(super) async fn run(program: &str, input: String) -> std::io::Result<Output> {
    let mut child = shell(program).stdout(Stdio::piped()).spawn()?;
    let (group, stdin) = (ProcessGroup::of(&child), child.stdin.take());
    let ((), output) = tokio::join!(write_input(stdin, input), child.wait_with_output());
    group.keep();
    output
}

/// The program gets its own process group, so that ctrl-C lets it finish and a timeout reaches its children.
fn shell(program: &str) -> Command {
    let mut command = platform::shell(program);
    command.stdin(Stdio::piped()).kill_on_drop(true);
    command
}

/// Kills a program and its children when dropped.
struct ProcessGroup(Option<u32>);

impl ProcessGroup {
    fn of(leader: &Child) -> ProcessGroup {
        ProcessGroup(leader.id())
    }

    /// The program has finished, so its background processes may stay.
    fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            platform::kill_group(leader);
        }
    }
}

async fn write_input(stdin: Option<ChildStdin>, input: String) {
    if let Some(mut stdin) = stdin {
        // A program need not read its input.
        let _ = stdin.write_all((input + "\n").as_bytes()).await;
    }
}
