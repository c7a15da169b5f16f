//! Exponential backoff for stream messages that get no response.

use std::time::Duration;

/// Delay before the first retry.
pub(crate) const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The delay before the next retry. It doubles with each retry, up to [`MAX_RETRY_DELAY`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff(Duration);

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff::INITIAL
    }
}

impl Backoff {
    pub(crate) const INITIAL: Backoff = Backoff(INITIAL_RETRY_DELAY);

    pub(crate) fn delay(self) -> Duration {
        self.0
    }

    /// Returns the current delay, and doubles it for the retry after that.
    pub(crate) fn advance(&mut self) -> Duration {
        let next = (self.0 * 2).min(MAX_RETRY_DELAY);
        std::mem::replace(&mut self.0, next)
    }
}
