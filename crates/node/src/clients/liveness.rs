//! Detects remote clients that have vanished. A connection that carries bytes is alive.

use crate::endpoints::connection::is_unsupported;
use crate::endpoints::ping::Pinger;
use enroute_session::{IdleTimeout, ProgressCounter};
use enroute_transport::ConnectionMeter;
use std::time::Duration;

/// The pause between two pings to a client that sends no heartbeats, and the timeout of each.
const PING_INTERVAL: Duration = Duration::from_secs(15);
const PING_TIMEOUT: Duration = Duration::from_secs(40);

/// The network connection of a client. A client in the same process has none.
pub(crate) struct ClientConnection {
    /// `None` if the transport has no byte stream.
    pub(crate) meter: Option<ConnectionMeter>,
    pub(crate) pinger: Pinger,
}

impl ClientConnection {
    /// Makes a timeout count the connection's bytes.
    pub(super) fn count_progress(&self, timeout: &mut IdleTimeout) {
        if let Some(meter) = self.meter.clone() {
            timeout.count_progress(ProgressCounter::new(move || Some(meter.progress())));
        }
    }

    /// Returns when a client of the first release, which sends no heartbeats, has stopped answering pings.
    pub(super) async fn unresponsive(self) {
        loop {
            tokio::time::sleep(PING_INTERVAL).await; // sleep: the pause between pings
            let received = self.meter.as_ref().map(ConnectionMeter::progress);
            let deadline = tokio::time::Instant::now() + PING_TIMEOUT;
            match tokio::time::timeout_at(deadline, self.pinger.ping()).await {
                Ok(Ok(())) => continue,
                Ok(Err(error)) if is_unsupported(&error) => std::future::pending().await,
                // A stream can fail while its connection works.
                Ok(Err(_)) => tokio::time::sleep_until(deadline).await, // sleep: the client's own pings are progress
                Err(_) => {}
            }
            if self.meter.as_ref().map(ConnectionMeter::progress) == received {
                return;
            }
        }
    }
}
