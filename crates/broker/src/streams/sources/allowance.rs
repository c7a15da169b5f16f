//! The limits on how far a response may run ahead of its reader.

use super::MAX_UNACKNOWLEDGED_BYTES;
use crate::envelope::response_limit;
use crate::streams::fetch::MAX_RESPONSE_SIZE;
use crate::{Config, Position};

/// The progress of one response. All values are sums of [`size_of_event`](crate::streams::fetch::size_of_event).
#[derive(Clone, Debug)]
pub(super) struct Allowance {
    /// The events of the response so far.
    pub(super) used: u64,
    /// Those that are known to have left the outbox.
    departed: u64,
    /// Those for which the reader has granted credit.
    credited: u64,
    max_uncredited: u64,
    max_queued: u64,
}

impl Default for Allowance {
    fn default() -> Allowance {
        Allowance {
            used: 0,
            departed: 0,
            credited: 0,
            max_uncredited: MAX_RESPONSE_SIZE,
            max_queued: MAX_RESPONSE_SIZE,
        }
    }
}

impl Allowance {
    /// A cursor may have as much in flight as when it is live, or it could never reach a fast stream on a long link.
    /// A memory limit reduces that together with the buffer of the stream.
    pub(super) fn of_cursor(config: &Config) -> Allowance {
        let bytes = (config.stream_bytes / 4).min(MAX_UNACKNOWLEDGED_BYTES) as u64;
        Allowance { max_uncredited: bytes.max(MAX_RESPONSE_SIZE), ..Allowance::default() }
    }

    /// A replay's broker asks for a smaller response while its readers are short of memory.
    pub(super) fn of_replay(fetch_id: Position) -> Allowance {
        let max_uncredited = response_limit(fetch_id.number).map_or(MAX_RESPONSE_SIZE, |it| it.min(MAX_RESPONSE_SIZE));
        Allowance { max_uncredited, ..Allowance::default() }
    }

    /// Limits the events that may wait at this broker to a reader's portion of its memory.
    pub(super) fn limit_queue(&mut self, portion: usize) {
        self.max_queued = MAX_RESPONSE_SIZE.min(portion as u64);
    }

    /// The size at which the response stops, if a shortage of memory at either broker has reduced that.
    pub(super) fn reduced_size(&self) -> Option<usize> {
        Some(self.max_queued.min(self.max_uncredited))
            .filter(|size| *size < MAX_RESPONSE_SIZE)
            .map(|size| size as usize)
    }

    pub(super) fn uncredited(&self) -> u64 {
        self.used - self.credited
    }

    pub(super) fn has_credit(&self) -> bool {
        self.uncredited() < self.max_uncredited
    }

    /// Whether the response has to wait for credit, or for its events to leave the outbox.
    pub(super) fn is_full(&self) -> bool {
        !self.has_credit() || self.used - self.departed >= self.max_queued
    }

    pub(super) fn on_drained(&mut self) {
        self.departed = self.used;
    }

    /// Records credit, and returns whether the response may continue. Credit cannot cover the `unsent` size, which is
    /// still in the outbox.
    pub(super) fn grant(&mut self, size: u64, unsent: u64) -> bool {
        self.departed = self.used.saturating_sub(unsent);
        self.credited = size.min(self.departed).max(self.credited);
        !self.is_full()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The mebibytes that leave without any credit. The outbox holds one at a time.
    fn mebibytes_in_flight(mut allowance: Allowance) -> u64 {
        while !allowance.is_full() {
            allowance.used += 1 << 20;
            assert!(allowance.is_full());
            allowance.on_drained();
        }
        allowance.used >> 20
    }

    #[test]
    fn only_a_cursor_runs_far_ahead_of_its_credit() {
        let of_cursor = |stream_bytes| Allowance::of_cursor(&Config { stream_bytes, ..Config::default() });
        let buffers = [0, 8 << 20, Config::default().stream_bytes, 1 << 30];
        assert_eq!(buffers.map(of_cursor).map(mebibytes_in_flight), [1, 2, 16, 16]);
        assert_eq!(mebibytes_in_flight(Allowance::default()), 1);
    }
}
