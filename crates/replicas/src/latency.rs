//! The typical duration of an operation, which a single slow one does not change.

use std::time::Duration;

/// The last few durations. Missing ones count as zero.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Latency([Duration; 5]);

impl Latency {
    pub(crate) fn record(&mut self, duration: Duration) {
        self.0.rotate_right(1);
        self.0[0] = duration;
    }

    pub(crate) fn median(mut self) -> Duration {
        self.0.sort_unstable();
        self.0[self.0.len() / 2]
    }
}
