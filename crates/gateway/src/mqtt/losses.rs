//! Events that an MQTT client has missed. MQTT has no packet that reports them, so the log does.

use enroute_client_core::ConnectionStatus;
use std::time::Duration;
use tokio::sync::watch;

/// The shortest time between two reports about one client.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Logs the dropped events and gaps of a session with the broker, until that session ends.
pub(super) async fn log_losses(mut status: watch::Receiver<ConnectionStatus>, client: String) {
    let (mut dropped, mut gaps) = (0, 0);
    loop {
        (dropped, gaps) = {
            let has_news = |status: &ConnectionStatus| status.lost() > dropped || status.gaps() > gaps;
            let Ok(news) = status.wait_for(has_news).await.map(|status| status.clone()) else { return };
            if news.lost() > dropped {
                tracing::warn!(client, events = news.lost() - dropped, "dropped messages for a slow MQTT client");
            }
            if let Some(latest) = news.last_gap().filter(|_| news.gaps() > gaps) {
                tracing::warn!(client, gaps = news.gaps() - gaps, %latest, "an MQTT client may have missed messages");
            }
            (news.lost(), news.gaps())
        };
        tokio::time::sleep(REPORT_INTERVAL).await; // sleep: limits the rate of log lines
    }
}
