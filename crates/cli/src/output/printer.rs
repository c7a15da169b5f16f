//! Standard output for commands that must not block on a slow reader.

use super::blocking::BlockingWriter;
use super::escape::escape_controls;
use super::queue::Queue;
use crate::failure::{Context, Failure};
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::thread;

const QUEUE_BYTES: usize = 1 << 20;
const BATCH_BYTES: usize = 64 << 10;

/// Prints JSON lines from a dedicated thread.
pub(crate) struct Printer {
    queue: Arc<Queue>,
    /// Lines that are not queued yet.
    buffer: Vec<u8>,
    terminal: bool,
}

impl Printer {
    pub(crate) fn start() -> Result<Printer, Failure> {
        let queue = Arc::new(Queue::new(QUEUE_BYTES));
        let writer_queue = Arc::clone(&queue);
        // The thread is not joined, because its reader may never resume.
        let spawned = thread::Builder::new().name("printer".to_owned()).spawn(move || write(&writer_queue));
        spawned.context("cannot start a thread")?;
        Ok(Printer { queue, buffer: Vec::new(), terminal: io::stdout().is_terminal() })
    }

    /// Adds the line that `write` appends, and waits only if the queue is full. The line is kept if the wait is
    /// cancelled.
    pub(crate) async fn line(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Result<(), Failure> {
        let start = self.buffer.len();
        write(&mut self.buffer);
        if self.terminal {
            let line = self.buffer.split_off(start);
            self.buffer.extend_from_slice(escape_controls(&String::from_utf8_lossy(&line)).as_bytes());
        }
        self.buffer.push(b'\n');
        if self.buffer.len() < BATCH_BYTES { Ok(()) } else { self.flush().await }
    }

    /// Queues the buffered lines. Cancel safe.
    pub(crate) async fn flush(&mut self) -> Result<(), Failure> {
        if !self.buffer.is_empty() {
            self.queue.space().await.map_err(|error| Failure::output(&error))?;
            self.queue.put(&self.buffer);
            self.buffer.clear();
        }
        Ok(())
    }

    /// Waits until everything is written.
    pub(crate) async fn finish(&mut self) -> Result<(), Failure> {
        self.flush().await?;
        self.queue.written().await.map_err(|error| Failure::output(&error))
    }
}

/// The writer thread's loop, which ends at the first error.
fn write(queue: &Queue) {
    let mut stdout = BlockingWriter(io::stdout());
    loop {
        let lines = queue.take();
        let written = stdout.write_all(&lines).and_then(|()| stdout.flush());
        let failed = written.is_err();
        queue.done(written.err());
        if failed {
            return;
        }
    }
}
