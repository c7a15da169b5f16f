//! Counts and logs rejected messages. MQTT 3.1.1 cannot report a rejection to the client, nor can MQTT 5 for QoS 0.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time between two log lines about one client.
const PAUSE: Duration = Duration::from_secs(60);
/// Maximum number of clients logged per interval.
const CLIENTS: usize = 1_024;
/// Topics are truncated to this many characters in the log.
const SHOWN: usize = 200;

/// A counter of rejected messages, with rate-limited logging.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    count: AtomicU64,
    /// The time of the last log line about each client.
    told: Mutex<HashMap<String, Instant>>,
}

impl Refusals {
    pub(super) fn add(&self, client: &str, topic: &str, reason: &str) {
        self.count.fetch_add(1, Ordering::Relaxed);
        if self.is_to_be_told(client, Instant::now()) {
            let topic: String = topic.chars().take(SHOWN).collect();
            tracing::info!(client, topic, reason, "refused an MQTT message");
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    fn is_to_be_told(&self, client: &str, now: Instant) -> bool {
        let mut told = self.told.lock();
        let is_new = |at: &Instant| now.duration_since(*at) < PAUSE;
        if told.get(client).is_some_and(is_new) {
            return false;
        }
        if told.len() >= CLIENTS {
            told.retain(|_, at| is_new(at));
        }
        let has_room = told.len() < CLIENTS;
        if has_room {
            told.insert(client.to_owned(), now);
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_speaks_of_a_client_once_a_minute() {
        let (refusals, start) = (Refusals::default(), Instant::now());
        let told = [("a", 0), ("a", 59), ("b", 59), ("a", 60), ("a", 61)]
            .map(|(client, second)| refusals.is_to_be_told(client, start + Duration::from_secs(second)));
        assert_eq!(told, [true, false, true, true, false]);
        let crowd = (0..5_000).filter(|client| refusals.is_to_be_told(&client.to_string(), start + PAUSE)).count();
        assert!(crowd < CLIENTS && refusals.told.lock().len() == CLIENTS, "{crowd}");
    }
}
