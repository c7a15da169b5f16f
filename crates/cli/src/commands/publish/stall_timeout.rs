//! Gives up on publishing a file when no broker accepts its events.

use super::{UNACKNOWLEDGED_HINT, lost};
use crate::failure::Failure;
use enroute_client::Client;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The timeout for a file. A pipe, which may be fed for weeks, has none.
const FILE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct StallTimeout {
    limit: Option<Duration>,
    /// The time of the first disconnect since the last receipt.
    lost: Option<Instant>,
}

impl StallTimeout {
    pub(super) fn new(is_file: bool) -> StallTimeout {
        StallTimeout { limit: is_file.then_some(FILE_TIMEOUT), lost: None }
    }

    /// Restarts the timeout after a receipt.
    pub(super) fn reset(&mut self) {
        self.lost = None;
    }

    /// Waits for a new connection after an event was lost with the old one.
    pub(super) async fn wait_for_connection(&mut self, client: &Client) -> Result<(), Failure> {
        self.record_disconnect()?;
        let connected = match self.limit {
            None => client.connected().await,
            Some(limit) => timeout(limit, client.connected()).await.map_err(|_| {
                Failure::new(format!("publishing has stopped: no broker was reachable for {} s", limit.as_secs()))
                    .hint(UNACKNOWLEDGED_HINT)
            })?,
        };
        connected.map(drop).map_err(|error| lost(&error))
    }

    /// Records a disconnect. Fails if connections keep dropping before any event is acknowledged.
    fn record_disconnect(&mut self) -> Result<(), Failure> {
        let lost = *self.lost.get_or_insert_with(Instant::now);
        match self.limit {
            Some(limit) if lost.elapsed() >= limit => Err(Failure::new(format!(
                "publishing has stopped: brokers were reachable, but none acknowledged an event for {} s",
                limit.as_secs()
            ))
            .hint("large packets may be getting lost, for example because a VPN's MTU is too large")),
            Some(_) | None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_stalled_file_times_out() {
        let [mut file, mut pipe] = [true, false].map(StallTimeout::new);
        for _ in 0..3 {
            assert!(file.record_disconnect().is_ok() && pipe.record_disconnect().is_ok());
            tokio::time::advance(FILE_TIMEOUT / 2).await;
            assert!(file.record_disconnect().is_ok());
            file.reset();
            tokio::time::advance(FILE_TIMEOUT).await;
        }
        assert!(file.record_disconnect().is_ok());
        tokio::time::advance(FILE_TIMEOUT).await;
        assert!(file.record_disconnect().is_err() && pipe.record_disconnect().is_ok());
    }
}
