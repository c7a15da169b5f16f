//! Follows how far the reader of standard output has come, if that is a pipe.
//!
//! A reader may take many lines into its buffer, and then fail at the first. A line therefore counts as processed only
//! when the reader has read again after taking it, or when the pipe is empty.

use crate::platform::bytes_in_output_pipe;
use std::collections::VecDeque;
use std::time::Duration;

/// Nothing announces that a pipe was read. The interval between two checks doubles while the reader pauses.
const SHORTEST_POLL: Duration = Duration::from_millis(1);
const LONGEST_POLL: Duration = Duration::from_millis(100);
/// The time in which a waiting reader takes new lines. The runtime's timers are too coarse for it.
const WAKE_TIME: Duration = Duration::from_micros(50);

#[derive(Default)]
pub(super) struct Pipe {
    /// The offset of the end of each line that is not processed yet.
    ends: VecDeque<u64>,
    written: u64,
    /// The number of bytes that had left the pipe at the last check.
    read: u64,
    /// The number of checks since the last line or read.
    idle_checks: u32,
}

impl Pipe {
    /// Returns `None` unless standard output is a pipe whose content can be measured.
    pub(super) fn of_output() -> Option<Pipe> {
        bytes_in_output_pipe().map(|_| Pipe::default())
    }

    pub(super) fn add_line(&mut self, bytes: usize) {
        self.written += bytes as u64;
        self.ends.push_back(self.written);
        self.idle_checks = 0;
    }

    /// Returns how many of the last lines are not processed yet. All lines must have been written.
    pub(super) fn check(&mut self) -> usize {
        let content = || bytes_in_output_pipe().unwrap_or(u64::MAX);
        // A shared consumer gets no further events until it acknowledges, so a whole poll would limit its rate.
        if self.idle_checks == 0 && content() > 0 {
            std::thread::sleep(WAKE_TIME); // sleep: lets the reader run
        }
        self.on_content(content())
    }

    fn on_content(&mut self, bytes: u64) -> usize {
        // The bytes of another writer make this too small, which is safe.
        let read = self.written.saturating_sub(bytes);
        self.idle_checks = self.idle_checks.saturating_add(1);
        if read > self.read {
            let processed = std::mem::replace(&mut self.read, read);
            while self.ends.pop_front_if(|end| *end <= processed).is_some() {}
            self.idle_checks = 0;
        }
        if bytes == 0 {
            self.ends.clear();
        }
        self.ends.len()
    }

    /// The time until the next check, if a line is not processed yet.
    pub(super) fn next_check(&self) -> Option<Duration> {
        let interval = SHORTEST_POLL.saturating_mul(2_u32.saturating_pow(self.idle_checks.saturating_sub(1)));
        (!self.ends.is_empty()).then(|| interval.min(LONGEST_POLL))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_processed_after_the_next_read_or_in_an_empty_pipe() {
        let mut pipe = Pipe::default();
        for _ in 0..10 {
            pipe.add_line(10);
        }
        // The reader takes three and a half lines, pauses, and takes the rest in three reads.
        assert_eq!([100, 65, 65, 60, 20, 0].map(|bytes| pipe.on_content(bytes)), [10, 10, 10, 7, 6, 0]);
        assert_eq!(pipe.next_check(), None);
        pipe.add_line(10);
        assert_eq!(pipe.on_content(500), 1, "another writer has filled the pipe");
        for _ in 0..100 {
            pipe.on_content(10);
        }
        assert_eq!(pipe.next_check(), Some(LONGEST_POLL));
    }
}
