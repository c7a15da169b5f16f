//! Adapts the size of the batches that a link or a client passes to the core.
//!
//! Large batches save wake-ups, system calls and receipts, but all other sources wait while one is handled. Each
//! source's batches are therefore sized to take [`TARGET_BATCH_TIME`], judging by its previous batch.

use crate::config::NodeConfig;
use enroute_wire::FrameReader;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The most batches of one source that may wait for the core.
pub(crate) const MAX_PENDING_BATCHES: usize = 2;
/// A batch ends with the read that takes it to this size.
const MAX_BATCH_BYTES: usize = 256 << 10;
/// The range of batch lengths. The minimum lets a single source keep several matching threads busy.
const MIN_BATCH_LENGTH: usize = 16;
const MAX_BATCH_LENGTH: usize = 1_024;
const TARGET_BATCH_TIME: Duration = Duration::from_millis(2);

/// An empty batch, with capacity for one frame and for those that the read buffer may hold after it.
pub(crate) fn new_batch<T>(frames: &FrameReader, limit: usize) -> Vec<T> {
    const SHORT_FRAME: usize = 32;
    Vec::with_capacity(limit.min(1 + frames.pending() / SHORT_FRAME))
}

/// The current limit on the length of one source's batches.
#[derive(Default)]
pub(crate) struct BatchSizer(AtomicUsize);

impl BatchSizer {
    /// The limits on a batch's length and bytes. Batches in flight when their source is blocked must still fit a queue.
    pub(crate) fn get(&self, config: &NodeConfig) -> (usize, usize) {
        let events = config.client_queue_events.min(config.link_queue_events) / MAX_PENDING_BATCHES;
        let bytes = config.client_queue_bytes.min(config.link_queue_bytes) / (2 * MAX_PENDING_BATCHES);
        (
            self.0.load(Ordering::Relaxed).clamp(MIN_BATCH_LENGTH, MAX_BATCH_LENGTH).min(events.max(1)),
            bytes.min(MAX_BATCH_BYTES),
        )
    }

    /// Records how long the core took for a batch. A short, fast batch says too little and is ignored.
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
