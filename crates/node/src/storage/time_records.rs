//! Decides when the running time is recorded. After a crash, the time since the last record counts as downtime.

use std::time::Duration;
use tokio::sync::oneshot;

/// The interval between records, unless the log is idle and the core allows a longer one.
const RECORD_INTERVAL: Duration = Duration::from_secs(5);

/// The schedule of the records.
pub(super) struct TimeRecords {
    /// The running time of the last record.
    last: Duration,
    interval: Duration,
    /// The core's answer about the interval after that record.
    answer: Option<oneshot::Receiver<Option<Duration>>>,
}

impl TimeRecords {
    pub(super) fn after(last: Duration) -> TimeRecords {
        TimeRecords { last, interval: RECORD_INTERVAL, answer: None }
    }

    /// The log has changed, so any answer is outdated.
    pub(super) fn on_change(&mut self) {
        *self = TimeRecords::after(self.last);
    }

    /// If a record is due, returns the sender for the interval that follows it.
    pub(super) fn take_due(&mut self, running: Duration) -> Option<oneshot::Sender<Option<Duration>>> {
        if let Some(Ok(Some(longest))) = self.answer.as_mut().map(oneshot::Receiver::try_recv) {
            self.interval = longest.saturating_sub(RECORD_INTERVAL);
        }
        (running >= self.last + self.interval).then(|| {
            let (sender, answer) = oneshot::channel();
            *self = TimeRecords { answer: Some(answer), ..TimeRecords::after(running) };
            sender
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_rare_only_while_the_core_allows_it_and_the_log_is_unchanged() {
        let (mut records, mut times) = (TimeRecords::after(Duration::ZERO), Vec::new());
        for second in 0..220 {
            if second == 111 {
                records.on_change();
            }
            if let Some(sender) = records.take_due(Duration::from_secs(second)) {
                sender.send((second > 10).then_some(Duration::from_secs(100))).unwrap();
                times.push(second);
            }
        }
        assert_eq!(times, [5, 10, 15, 110, 115, 210]);
    }
}
