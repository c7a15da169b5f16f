//! Gives up on publishing a file when no broker accepts its events.

use super::{UNKNOWN, lost};
use crate::failure::Failure;
use enroute_client::Client;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The timeout for a file. A pipe, which may be fed for weeks, has none.
const LIMIT: Duration = Duration::from_secs(30);

pub(super) struct Patience {
    limit: Option<Duration>,
    /// The time of the first disconnect since the last receipt.
    lost: Option<Instant>,
}

impl Patience {
    pub(super) fn new(is_file: bool) -> Patience {
        Patience { limit: is_file.then_some(LIMIT), lost: None }
    }

    /// Restarts the timeout after a receipt.
    pub(super) fn renew(&mut self) {
        self.lost = None;
    }

    /// Waits for a new connection after an event was lost with the old one.
    pub(super) async fn wait_for_connection(&mut self, client: &Client) -> Result<(), Failure> {
        self.lose()?;
        let connected = match self.limit {
            None => client.connected().await,
            Some(limit) => timeout(limit, client.connected()).await.map_err(|_| {
                Failure::new(format!("publishing has stopped: no broker was reachable for {} s", limit.as_secs()))
                    .hint(UNKNOWN)
            })?,
        };
        connected.map(drop).map_err(|error| lost(&error))
    }

    /// Records a disconnect. Fails if connections keep dropping before any event is acknowledged.
    fn lose(&mut self) -> Result<(), Failure> {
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
    async fn only_a_file_that_nobody_takes_is_given_up() {
        let [mut file, mut pipe] = [true, false].map(Patience::new);
        for _ in 0..3 {
            assert!(file.lose().is_ok() && pipe.lose().is_ok());
            tokio::time::advance(LIMIT / 2).await;
            assert!(file.lose().is_ok());
            file.renew();
            tokio::time::advance(LIMIT).await;
        }
        assert!(file.lose().is_ok());
        tokio::time::advance(LIMIT).await;
        assert!(file.lose().is_err() && pipe.lose().is_ok());
    }
}
