//! Standard error: messages, the log and a progress line.
//!
//! A dedicated thread writes, so that a paused or closed reader blocks nothing. Lines that overflow the queue or cannot
//! be written are dropped and counted. The count is logged as soon as writing works again.

use super::blocking::BlockingWriter;
use super::escape::escape_controls;
use super::queue::Queue;
use parking_lot::Mutex;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Duration;

const QUEUE_BYTES: usize = 1 << 20;
/// How long a message waits for queue space, and how long the program waits for the queue to drain at exit.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// Clears the progress line.
const CLEAR: &str = "\r\x1b[2K";

static MESSAGES: LazyLock<Arc<Messages>> = LazyLock::new(|| Messages::start(io::stderr(), io::stderr().is_terminal()));

struct Messages {
    queue: Queue,
    /// Lines that were dropped since the start.
    lost: AtomicU64,
    /// A wait for queue space has timed out, and nothing has been written since.
    stalled: AtomicBool,
    terminal: bool,
    /// The progress line, which stays below all other lines.
    progress: Mutex<String>,
}

/// Prints a message to standard error. If the stream is blocked, only the first such call waits, for [`WRITE_TIMEOUT`].
pub(crate) fn tell(message: impl Display) {
    MESSAGES.tell(&format!("{}\n", escape_controls(&message.to_string())));
}

/// Queues a log line without blocking.
pub(super) fn log(line: &str) {
    MESSAGES.put(&format!("{line}\n"));
}

/// Replaces the progress line on a terminal. Empty text removes it.
pub(super) fn progress(text: &str) {
    MESSAGES.show_progress(text);
}

/// Whether standard error is a terminal.
pub(super) fn is_terminal() -> bool {
    MESSAGES.terminal
}

/// Waits up to [`WRITE_TIMEOUT`] for the queue to drain. Call this before exiting.
pub(crate) fn finish() {
    MESSAGES.queue.wait_until_written(WRITE_TIMEOUT);
}

impl Messages {
    fn start(stream: impl Write + Send + 'static, terminal: bool) -> Arc<Messages> {
        let messages = Arc::new(Messages {
            queue: Queue::new(QUEUE_BYTES),
            lost: AtomicU64::new(0),
            stalled: AtomicBool::new(false),
            terminal,
            progress: Mutex::default(),
        });
        let writer = Arc::clone(&messages);
        // If the thread cannot start, the command still runs, without messages.
        let _ =
            thread::Builder::new().name("messages".to_owned()).spawn(move || writer.write(&mut BlockingWriter(stream)));
        messages
    }

    fn tell(&self, lines: &str) {
        if !self.stalled.load(Relaxed) && !self.queue.wait_for_space(WRITE_TIMEOUT) {
            self.stalled.store(true, Relaxed);
        }
        self.put(lines);
    }

    fn put(&self, lines: &str) {
        let progress = self.progress.lock();
        let put = if progress.is_empty() {
            self.queue.put(lines.as_bytes())
        } else {
            self.queue.put(format!("{CLEAR}{lines}{progress}").as_bytes())
        };
        if !put {
            self.lost.fetch_add(count_lines(lines.as_bytes()), Relaxed);
        }
    }

    fn show_progress(&self, text: &str) {
        if self.terminal {
            let mut progress = self.progress.lock();
            // A dropped update is superseded by the next one.
            let _ = self.queue.put(format!("{CLEAR}{text}").as_bytes());
            text.clone_into(&mut progress);
        }
    }

    /// The writer thread's loop.
    fn write(&self, stream: &mut impl Write) {
        let mut reported = 0;
        loop {
            let unwritten = write_or_count(stream, &self.queue.take());
            let lost = self.lost.fetch_add(unwritten, Relaxed) + unwritten;
            if unwritten == 0 {
                self.stalled.store(false, Relaxed);
                // This line is queued like any other. If it is dropped too, the next report includes it.
                if lost > reported {
                    tracing::error!(lost, "log messages were dropped because standard error is blocked or failing");
                    reported = lost;
                }
            }
            self.queue.done(None);
        }
    }
}

/// Writes as much as possible, and returns the number of unwritten lines.
fn write_or_count(stream: &mut impl Write, mut bytes: &[u8]) -> u64 {
    while !bytes.is_empty() {
        match stream.write(bytes) {
            Ok(count) if count > 0 => bytes = &bytes[count..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Ok(_) | Err(_) => return count_lines(bytes).max(1),
        }
    }
    0
}

fn count_lines(bytes: &[u8]) -> u64 {
    bytes.iter().filter(|&&byte| byte == b'\n').count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{Receiver, Sender, channel};

    /// A stream that waits for the test to decide each write's result, and reports what was written.
    struct Stream {
        verdicts: Receiver<io::Result<()>>,
        written: Sender<String>,
    }

    impl Write for Stream {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            // Writes succeed once the test has dropped the sender.
            self.verdicts.recv().unwrap_or(Ok(()))?;
            let _ = self.written.send(String::from_utf8(bytes.to_vec()).unwrap());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn start() -> (Arc<Messages>, Sender<io::Result<()>>, Receiver<String>) {
        let (verdict, verdicts) = channel();
        let (written, lines) = channel();
        (Messages::start(Stream { verdicts, written }, false), verdict, lines)
    }

    #[test]
    fn failed_writes_are_counted_and_writing_continues() {
        let (messages, verdict, written) = start();
        messages.put("one\ntwo\n");
        verdict.send(Err(io::ErrorKind::StorageFull.into())).unwrap();
        messages.queue.wait_until_written(Duration::from_secs(60));
        assert_eq!(messages.lost.load(Relaxed), 2);
        messages.put("three\n");
        verdict.send(Ok(())).unwrap();
        assert_eq!(written.recv().unwrap(), "three\n");
    }

    #[test]
    fn paused_reader_drops_lines_without_blocking() {
        let (messages, verdict, written) = start();
        let line = format!("{}\n", "x".repeat(999));
        // Overflow the queue. Nothing is written before the verdict.
        for _ in 0..3_000 {
            messages.put(&line);
        }
        let lost = messages.lost.load(Relaxed);
        assert!((900..2_000).contains(&lost), "{lost}");
        drop(verdict);
        messages.queue.wait_until_written(Duration::from_secs(60));
        let lines: u64 = written.try_iter().map(|text| count_lines(text.as_bytes())).sum();
        assert_eq!(lines + lost, 3_000);
    }
}
