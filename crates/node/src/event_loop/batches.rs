//! How much a link or a client hands to the core at a time.
//!
//! Long batches save wake-ups, system calls and receipts. But everybody else waits while one is handled. So batches are as long as
//! the core handles in a moment, by what the last one of their source took.

use crate::config::NodeConfig;
use enroute_wire::FrameReader;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Batches of one source that may wait for the core.
pub(crate) const BATCHES: usize = 2;
/// A batch ends with the read with which it has so many bytes.
const BYTES: usize = 256 << 10;
/// Events or requests of a full batch: at least so many as are worth matching by several threads.
const LEAST: usize = 16;
const MOST: usize = 1_024;
/// How long a batch should take.
const MOMENT: Duration = Duration::from_millis(2);

/// An empty batch, with room for a frame and for those that may have been read behind it.
pub(crate) fn batch_for<T>(frames: &FrameReader, most: usize) -> Vec<T> {
    const SHORT_FRAME: usize = 32;
    Vec::with_capacity(most.min(1 + frames.pending() / SHORT_FRAME))
}

/// How many events or requests a batch of one source may have.
#[derive(Default)]
pub(crate) struct BatchLength(AtomicUsize);

impl BatchLength {
    /// How many, and how many bytes. The batches that are under way when their source is held up must still fit into a queue.
    pub(crate) fn get(&self, config: &NodeConfig) -> (usize, usize) {
        let events = config.client_queue_events.min(config.link_queue_events) / BATCHES;
        let bytes = config.client_queue_bytes.min(config.link_queue_bytes) / (2 * BATCHES);
        (self.0.load(Ordering::Relaxed).clamp(LEAST, MOST).min(events.max(1)), bytes.min(BYTES))
    }

    /// The core has handled a batch. A short one says little.
    pub(crate) fn learn(&self, length: usize, took: Duration) {
        if length >= LEAST || took > MOMENT {
            self.0.store((length as f64 * MOMENT.div_duration_f64(took)) as usize, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_long_while_events_take_little_time() {
        let (length, config) = (BatchLength::default(), NodeConfig::default());
        assert_eq!(length.get(&config), (LEAST, BYTES));
        for (events, microseconds, next) in [(128, 0, MOST), (1, 50, MOST), (512, 4_000, 256), (20, 9_000, LEAST)] {
            length.learn(events, Duration::from_micros(microseconds));
            assert_eq!(length.get(&config), (next, BYTES));
        }
    }

    #[test]
    fn batches_are_short_where_queues_are() {
        let length = BatchLength(AtomicUsize::new(MOST));
        let config = NodeConfig { client_queue_events: 600, link_queue_bytes: 400_000, ..NodeConfig::default() };
        assert_eq!(length.get(&config), (300, 100_000));
    }
}
