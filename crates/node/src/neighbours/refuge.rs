//! The schedule on which a leaf tries its other addresses while its hub cannot store. It does no I/O.

use super::peers::backoff;
use libp2p::PeerId;
use std::time::Duration;
use tokio::time::Instant;

/// The pauses between two attempts. Each costs a handshake, and all hubs may have the same fault.
const FIRST_PAUSE: Duration = Duration::from_secs(60);
const MAX_PAUSE: Duration = Duration::from_mins(30);

/// The search for a hub that can store. Its pauses outlast a recovery or a move, because a fault may come and go.
#[derive(Debug, Default)]
pub(crate) struct Search {
    /// The linked hub, while it cannot store.
    hub: Option<PeerId>,
    next_attempt: Option<Instant>,
    attempts: u32,
}

impl Search {
    pub(crate) fn begin(&mut self, hub: PeerId, now: Instant) {
        if self.next_attempt.is_none_or(|it| it + MAX_PAUSE <= now) {
            (self.next_attempt, self.attempts) = (Some(now), 0);
        }
        self.hub = Some(hub);
    }

    /// Handles the end of a link. After a first move, the next redial may lead back, so one more attempt needs no pause.
    pub(crate) fn link_down(&mut self, hub: PeerId, now: Instant) {
        if self.hub.take_if(|it| *it == hub).is_some() && self.attempts == 1 {
            self.next_attempt = Some(now);
        }
    }

    /// Handles a hub that can store again.
    pub(crate) fn end(&mut self, hub: PeerId) {
        self.hub.take_if(|it| *it == hub);
    }

    pub(crate) fn due(&self) -> Option<Instant> {
        self.hub.and(self.next_attempt)
    }

    /// Returns the hub and the number of the attempt that is due, and schedules the next. `jitter` is from 0 to 1.
    pub(crate) fn take_due(&mut self, now: Instant, jitter: f64) -> Option<(PeerId, usize)> {
        let hub = self.hub.filter(|_| self.next_attempt <= Some(now))?;
        let attempt = self.attempts;
        self.next_attempt = Some(now + backoff(FIRST_PAUSE, MAX_PAUSE, attempt, jitter));
        self.attempts = attempt.saturating_add(1);
        Some((hub, attempt as usize))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_minutes_have_at_most_five_attempts_even_if_the_fault_comes_and_goes() {
        let began = Instant::now();
        let hub = PeerId::random();
        let mut search = Search::default();
        let mut is_due = |second: u64| {
            let now = began + Duration::from_secs(second);
            search.end(hub);
            assert_eq!(search.due(), None);
            search.begin(hub, now);
            search.take_due(now, 0.0).is_some()
        };
        assert_eq!(Vec::from_iter((0..=600).filter(|second| is_due(*second))), [0, 30, 90, 210, 450]);
        assert_eq!(Vec::from_iter((3_600..=3_660).filter(|second| is_due(*second))), [3_600, 3_630]);
    }

    #[test]
    fn a_leaf_that_is_led_back_after_its_move_tries_again_at_once_but_only_once() {
        let now = Instant::now();
        let hub = PeerId::random();
        let mut search = Search::default();
        let attempts = [(); 3].map(|()| {
            search.begin(hub, now);
            let attempt = search.take_due(now, 0.0);
            search.link_down(hub, now);
            attempt.is_some()
        });
        assert_eq!(attempts, [true, true, false]);
    }
}
