//! Queues the log of embedded brokers for a Python thread, so that no thread of a broker waits for the GIL.

use crate::runtime::is_forked_child;
use crate::waker::Waker;
use enroute_node::log_sink::{self, LogSink};
use parking_lot::Mutex;
use pyo3::prelude::*;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task;
use tracing::Level;

/// Further lines are dropped and counted while Python does not take any.
const MAX_QUEUED_LINES: usize = 10_000;

/// A level of the module `logging`, and a text.
type Line = (u8, String);

struct Queue {
    lines: Vec<Line>,
    dropped: u64,
    reader: Option<task::Waker>,
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue { lines: Vec::new(), dropped: 0, reader: None });
static WANTS_DEBUG: AtomicBool = AtomicBool::new(false);

struct Sink;

impl LogSink for Sink {
    fn max_level(&self) -> Level {
        if WANTS_DEBUG.load(Ordering::Relaxed) { Level::DEBUG } else { Level::INFO }
    }

    fn write(&self, level: Level, line: &str) {
        // A thread of the parent may have held the lock at the fork.
        if is_forked_child() {
            return;
        }
        let mut queue = QUEUE.lock();
        if queue.lines.len() < MAX_QUEUED_LINES {
            queue.lines.push((python_level(level), line.to_owned()));
        } else {
            queue.dropped += 1;
        }
        let reader = queue.reader.take();
        drop(queue);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

fn python_level(level: Level) -> u8 {
    match level {
        Level::ERROR => 40,
        Level::WARN => 30,
        Level::INFO => 20,
        _ => 10,
    }
}

/// Begins to queue the log, or changes whether that includes the lines for debugging.
#[pyfunction]
pub(crate) fn start_log(wants_debug: bool) {
    static INSTALL: Once = Once::new();
    if is_forked_child() {
        return;
    }
    INSTALL.call_once(|| _ = log_sink::install(Sink));
    if WANTS_DEBUG.swap(wants_debug, Ordering::Relaxed) != wants_debug {
        tracing::callsite::rebuild_interest_cache();
    }
}

/// Returns the queued lines, and arranges for `waker` to be signalled by the next one.
#[pyfunction]
pub(crate) fn take_log(waker: &Waker) -> Vec<Line> {
    if is_forked_child() {
        return Vec::new();
    }
    let mut queue = QUEUE.lock();
    queue.reader = Some(waker.task.clone());
    let mut lines = std::mem::take(&mut queue.lines);
    if let dropped @ 1.. = std::mem::take(&mut queue.dropped) {
        let text = format!("{dropped} lines of the log were dropped, because Python did not take them in time");
        lines.push((python_level(Level::WARN), text));
    }
    lines
}
