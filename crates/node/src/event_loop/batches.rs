//! How much a link or a client hands to the core at a time.
//!
//! Long batches save wake-ups, system calls and receipts. But everybody else waits while one is handled. So batches are as long as
//! the core handles in a moment, by what the last one of their source took.

use crate::config::NodeConfig;
use enroute_wire::FrameReader;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Batches of one source that may wait for the core.
pub(crate) const MAX_PENDING_BATCHES: usize = 2;
/// A batch ends with the read with which it has so many bytes.
const MAX_BATCH_BYTES: usize = 256 << 10;
/// Events or requests of a full batch: at least so many as are worth matching by several threads.
const MIN_BATCH_LENGTH: usize = 16;
const MAX_BATCH_LENGTH: usize = 1_024;
/// How long a batch should take.
const TARGET_BATCH_TIME: Duration = Duration::from_millis(2);

/// An empty batch, with room for a frame and for those that may have been read behind it.
pub(crate) fn new_batch<T>(frames: &FrameReader, limit: usize) -> Vec<T> {
    const SHORT_FRAME: usize = 32;
    Vec::with_capacity(limit.min(1 + frames.pending() / SHORT_FRAME))
}

/// How many events or requests a batch of one source may have.
#[derive(Default)]
pub(crate) struct BatchSizer(AtomicUsize);

impl BatchSizer {
    /// How many, and how many bytes. The batches that are under way when their source is held up must still fit into a queue.
    pub(crate) fn get(&self, config: &NodeConfig) -> (usize, usize) {
        let events = config.client_queue_events.min(config.link_queue_events) / MAX_PENDING_BATCHES;
        let bytes = config.client_queue_bytes.min(config.link_queue_bytes) / (2 * MAX_PENDING_BATCHES);
        (
            self.0.load(Ordering::Relaxed).clamp(MIN_BATCH_LENGTH, MAX_BATCH_LENGTH).min(events.max(1)),
            bytes.min(MAX_BATCH_BYTES),
        )
    }

    /// The core has handled a batch. A short one says little.
    pub(crate) fn record(&self, length: usize, took: Duration) {
        if length >= MIN_BATCH_LENGTH || took > TARGET_BATCH_TIME {
            self.0.store((length as f64 * TARGET_BATCH_TIME.div_duration_f64(took)) as usize, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_long_while_events_take_little_time() {
        let (length, config) = (BatchSizer::default(), NodeConfig::default());
        assert_eq!(length.get(&config), (MIN_BATCH_LENGTH, MAX_BATCH_BYTES));
        for (events, microseconds, next) in
            [(128, 0, MAX_BATCH_LENGTH), (1, 50, MAX_BATCH_LENGTH), (512, 4_000, 256), (20, 9_000, MIN_BATCH_LENGTH)]
        {
            length.record(events, Duration::from_micros(microseconds));
            assert_eq!(length.get(&config), (next, MAX_BATCH_BYTES));
        }
    }

    #[test]
    fn small_queues_limit_batches() {
        let length = BatchSizer(AtomicUsize::new(MAX_BATCH_LENGTH));
        let config = NodeConfig { client_queue_events: 600, link_queue_bytes: 400_000, ..NodeConfig::default() };
        assert_eq!(length.get(&config), (300, 100_000));
    }
}
