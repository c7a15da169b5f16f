//! How many events a client may publish in a second.

use std::time::Duration;
use tokio::time::Instant;

/// So much may come at once that else would come in this time.
const BURST: Duration = Duration::from_secs(1);

/// Slows down a client that publishes faster than its rule says: what it sends waits in its connection, and nothing is lost.
#[derive(Debug)]
pub(crate) struct Pace {
    pub(super) per_second: Option<u32>,
    /// Events since the last wait was reckoned.
    pub(super) published: u32,
    /// When all that has come would have come at the rule's pace.
    due: Instant,
}

impl Pace {
    pub(super) fn new(per_second: Option<u32>) -> Pace {
        Pace { per_second, published: 0, due: Instant::now() }
    }

    /// Requests to take in at most before the next wait.
    pub(crate) fn batch(&self, most: usize) -> usize {
        self.per_second.map_or(most, |per_second| most.min(per_second as usize))
    }

    /// Waits if too many events have come.
    pub(crate) async fn keep(&mut self) {
        if let Some(until) = self.reckon(Instant::now()) {
            tokio::time::sleep_until(until).await; // sleep: the rule says how many events come in a second
        }
    }

    /// Until when to take in nothing.
    fn reckon(&mut self, now: Instant) -> Option<Instant> {
        let events = std::mem::take(&mut self.published);
        let per_second = self.per_second.filter(|_| events > 0)?;
        self.due = self.due.max(now) + Duration::from_secs(events.into()) / per_second;
        let until = self.due.checked_sub(BURST)?;
        (until > now).then_some(until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_too_fast_waits_for_what_is_too_much() {
        let mut pace = Pace::new(Some(100));
        let now = pace.due;
        let mut wait = |published, after: u64| {
            let now = now + Duration::from_millis(after);
            pace.published = published;
            pace.reckon(now).map_or(0, |until| (until - now).as_millis())
        };
        assert_eq!(wait(100, 0), 0, "a second's events may come at once");
        assert_eq!(wait(50, 0), 500);
        assert_eq!(wait(0, 0), 0);
        assert_eq!(wait(50, 500), 500);
        assert_eq!(wait(100, 60_000), 0, "after a rest they may again");
        let mut free = Pace::new(None);
        free.published = 1_000_000;
        assert_eq!((free.reckon(now), free.batch(128), Pace::new(Some(5)).batch(128)), (None, 128, 5));
    }
}
