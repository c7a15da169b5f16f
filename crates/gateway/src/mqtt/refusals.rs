//! Counts and logs rejected messages, and logs warnings about accepted ones. MQTT 3.1.1 cannot report either to the
//! client, nor can MQTT 5 for QoS 0.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time between two log lines about one client.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of clients logged per interval.
const MAX_LOGGED_CLIENTS: usize = 1_024;
/// Topics are truncated to this many characters in the log.
const MAX_LOGGED_TOPIC_CHARS: usize = 200;

/// A counter of rejected messages, with rate-limited logging.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    count: AtomicU64,
    refused: LogLimiter,
    warned: LogLimiter,
}

/// The time of the last log line about each client.
#[derive(Debug, Default)]
struct LogLimiter(Mutex<HashMap<String, Instant>>);

impl Refusals {
    pub(super) fn add(&self, client: &str, topic: &str, reason: &str) {
        self.count.fetch_add(1, Ordering::Relaxed);
        if self.refused.should_log(client, Instant::now()) {
            let topic: String = topic.chars().take(MAX_LOGGED_TOPIC_CHARS).collect();
            tracing::info!(client, topic, reason, "refused an MQTT message");
        }
    }

    /// Logs a warning about a message that is not refused.
    pub(super) fn warn(&self, client: &str, topic: &str, reason: &str) {
        if self.warned.should_log(client, Instant::now()) {
            let topic: String = topic.chars().take(MAX_LOGGED_TOPIC_CHARS).collect();
            tracing::info!(client, topic, reason, "filters cannot see all fields of an MQTT message");
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}

impl LogLimiter {
    fn should_log(&self, client: &str, now: Instant) -> bool {
        let mut logged = self.0.lock();
        let is_new = |at: &Instant| now.duration_since(*at) < LOG_INTERVAL;
        if logged.get(client).is_some_and(is_new) {
            return false;
        }
        if logged.len() >= MAX_LOGGED_CLIENTS {
            logged.retain(|_, at| is_new(at));
        }
        let has_room = logged.len() < MAX_LOGGED_CLIENTS;
        if has_room {
            logged.insert(client.to_owned(), now);
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_is_logged_once_a_minute() {
        let (limiter, start) = (LogLimiter::default(), Instant::now());
        let logged = [("a", 0), ("a", 59), ("b", 59), ("a", 60), ("a", 61)]
            .map(|(client, second)| limiter.should_log(client, start + Duration::from_secs(second)));
        assert_eq!(logged, [true, false, true, true, false]);
        let crowd = (0..5_000).filter(|client| limiter.should_log(&client.to_string(), start + LOG_INTERVAL)).count();
        assert!(crowd < MAX_LOGGED_CLIENTS && limiter.0.lock().len() == MAX_LOGGED_CLIENTS, "{crowd}");
    }
}
