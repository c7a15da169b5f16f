//! The memory that a connection holds outside the broker's queues: its buffers and its unacknowledged messages.
//!
//! These cannot be dropped like queued events. A broker that is near its `memory_limit` therefore disconnects a client
//! that holds some and has stopped moving. A stored session keeps its messages.

use enroute_client_core::memory::{Account, Charge, STALL_TIMEOUT, WINDOW_BYTES};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};

/// No window shrinks while all connections hold less than the limit divided by this.
const SHARE_DIVISOR: u64 = 8;
/// Windows shrink from this percentage of the limit. Sent messages cannot be taken back, so it lies below the one from
/// which the broker refuses stored state and disconnects clients.
const SHRINK_PERCENT: u64 = 70;
const SHRUNK_WINDOW_BYTES: usize = 128 << 10;
/// From this percentage they shrink again, because thousands of such windows would still exceed the limit.
const MIN_WINDOW_PERCENT: u64 = 90;
const MIN_WINDOW_BYTES: usize = 16 << 10;
/// The interval at which a connection that holds memory is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Less traffic than this is no progress, because a stalled client may still send pings.
const MIN_PROGRESS_BYTES: u64 = 64;

pub(super) struct Holding {
    charge: Charge,
    /// Present while a broker with a limit waits for this client.
    watch: Option<Watch>,
}

struct Watch {
    /// The connection's traffic at its last progress, and the time of that.
    traffic: u64,
    since: Instant,
    check: Pin<Box<Sleep>>,
}

/// Waits until the window is worth checking again.
pub(super) async fn next_check() {
    // A timer in the future itself would enlarge every connection.
    Box::pin(sleep(CHECK_INTERVAL)).await;
}

impl Holding {
    pub(super) fn new(account: Arc<Account>) -> Holding {
        Holding { charge: Charge::new(account), watch: None }
    }

    /// Records the bytes that the connection holds, and all that it has read and written so far. `is_held_up` says
    /// that it waits for the broker, which is not the client's fault.
    pub(super) fn update(&mut self, bytes: usize, traffic: u64, is_held_up: bool) {
        self.charge.set(bytes);
        if bytes < WINDOW_BYTES || is_held_up || self.charge.account().limit().is_none() {
            self.watch = None;
            return;
        }
        let new = || Watch { traffic, since: Instant::now(), check: Box::pin(sleep(CHECK_INTERVAL)) };
        let watch = self.watch.get_or_insert_with(new);
        if traffic >= watch.traffic + MIN_PROGRESS_BYTES {
            (watch.traffic, watch.since) = (traffic, Instant::now());
        }
    }

    /// The bytes of unacknowledged messages at which a persistent session has to pause, if memory is short.
    pub(super) fn shrunk_window(&self) -> Option<usize> {
        let account = self.charge.account();
        let limit = account.limit().filter(|limit| account.buffered_bytes() as u64 >= limit / SHARE_DIVISOR)?;
        // Where the process cannot be measured, the connections have only their share.
        let Some(resident) = account.estimated_resident() else { return Some(SHRUNK_WINDOW_BYTES) };
        match resident / (limit / 100) {
            ..SHRINK_PERCENT => None,
            SHRINK_PERCENT..MIN_WINDOW_PERCENT => Some(SHRUNK_WINDOW_BYTES),
            MIN_WINDOW_PERCENT.. => Some(MIN_WINDOW_BYTES),
        }
    }

    /// Waits until the client has to be disconnected. Cancel safe.
    pub(super) async fn stalled(&mut self) {
        let Some(Watch { since, check, .. }) = &mut self.watch else { return std::future::pending().await };
        loop {
            check.as_mut().await;
            if since.elapsed() >= STALL_TIMEOUT && self.charge.account().is_short() {
                return;
            }
            check.as_mut().reset(Instant::now() + CHECK_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::timeout;

    const LIMIT: u64 = 64 << 20;

    /// Whether a client is disconnected within a minute, if it moves this many bytes per second.
    async fn is_disconnected(resident: u64, bytes: usize, rate: u64, is_held_up: bool) -> bool {
        let account = Arc::new(Account::new(Some(LIMIT)));
        account.set_resident(resident);
        let mut holding = Holding::new(account);
        for second in 0..60 {
            holding.update(bytes, second * rate, is_held_up);
            if timeout(Duration::from_secs(1), holding.stalled()).await.is_ok() {
                return true;
            }
        }
        false
    }

    #[test]
    fn a_window_shrinks_only_if_the_share_is_full_and_memory_is_short() {
        let percent = |percent: u64| LIMIT * percent / 100;
        // The percentages that are resident, that the connections hold at that measurement, and that they hold now.
        for (resident, held_then, held_now, expected) in [
            (95, 10, 10, None),
            (65, 50, 50, None),
            // Each recipient is charged for an event that they all share.
            (25, 95, 95, None),
            (75, 15, 15, Some(SHRUNK_WINDOW_BYTES)),
            (30, 0, 45, Some(SHRUNK_WINDOW_BYTES)),
            (75, 50, 20, None),
            (95, 15, 15, Some(MIN_WINDOW_BYTES)),
            (0, 0, 15, Some(SHRUNK_WINDOW_BYTES)),
        ] {
            let account = Arc::new(Account::new(Some(LIMIT)));
            let mut others = Charge::new(Arc::clone(&account));
            others.set(percent(held_then) as usize);
            account.set_resident(percent(resident));
            others.set(percent(held_now) as usize);
            assert_eq!(Holding::new(account).shrunk_window(), expected, "{resident} {held_then} {held_now}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_stalled_client_that_holds_memory_is_disconnected_and_only_in_a_shortage() {
        assert!(is_disconnected(LIMIT, WINDOW_BYTES, 2, false).await);
        assert!(!is_disconnected(LIMIT / 2, WINDOW_BYTES, 0, false).await);
        assert!(!is_disconnected(LIMIT, WINDOW_BYTES - 1, 0, false).await);
        assert!(!is_disconnected(LIMIT, WINDOW_BYTES, 100, false).await);
        assert!(!is_disconnected(LIMIT, WINDOW_BYTES, 0, true).await);
    }
}
