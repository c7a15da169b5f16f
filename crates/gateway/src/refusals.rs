//! Counts and logs refused input and dropped values, because their senders often cannot report them. MQTT 3.1.1 has no
//! way to tell a client, nor has MQTT 5 for QoS 0, and log shippers read only the status of a response.

use crate::access::Caller;
use crate::problem::Problem;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time between two log lines about one client.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of clients logged per interval.
const MAX_LOGGED_CLIENTS: usize = 1_024;
/// Topics and the reasons of HTTP are truncated to this many bytes in the log.
const MAX_LOGGED_BYTES: usize = 400;

/// A counter of rejected messages, with rate-limited logging.
#[derive(Debug, Default)]
pub(crate) struct MqttRefusals {
    count: AtomicU64,
    refused: LogLimiter,
    blocked: LogLimiter,
    warned: LogLimiter,
    withheld: LogLimiter,
}

/// The input of HTTP publishers that was not published as it was sent.
#[derive(Debug, Default)]
pub(crate) struct HttpRefusals {
    pub(crate) requests: Tally,
    pub(crate) records: Tally,
    /// Deferred requests have log lines of their own, so that they hide no loss.
    deferred: LogLimiter,
    warned: LogLimiter,
}

/// A counter with its own limit on log lines.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    count: AtomicU64,
    logged: LogLimiter,
}

/// The time of the last log line about each client.
#[derive(Debug, Default)]
struct LogLimiter(Mutex<HashMap<String, Instant>>);

impl MqttRefusals {
    pub(crate) fn add(&self, client: &str, topic: &str, reason: &str) {
        self.count.fetch_add(1, Ordering::Relaxed);
        if self.refused.should_log(client, Instant::now()) {
            let topic = shortened(topic);
            tracing::info!(client, topic, reason, "refused an MQTT message");
        }
    }

    /// Adds a refusal that closes the connection, and will do so again if the client repeats the message.
    pub(crate) fn add_blocking(&self, client: &str, topic: &str, reason: &str) {
        self.count.fetch_add(1, Ordering::Relaxed);
        if self.blocked.should_log(client, Instant::now()) {
            let hint = "a client that resends this message after each reconnect cannot deliver its later ones";
            let topic = shortened(topic);
            tracing::warn!(client, topic, reason, hint, "refused an MQTT message and closed the connection");
        }
    }

    /// Logs a warning about a message that is not refused.
    pub(crate) fn warn(&self, client: &str, topic: &str, reason: &str) {
        if self.warned.should_log(client, Instant::now()) {
            let topic = shortened(topic);
            tracing::info!(client, topic, reason, "filters cannot see all fields of an MQTT message");
        }
    }

    /// Logs that a client has lost a queued message, because it may not read it.
    pub(crate) fn log_withheld(&self, client: &str) {
        if self.withheld.should_log(client, Instant::now()) {
            let hint = "if one subject has tokens of several tenants, set the issuer's user_claims";
            tracing::warn!(client, hint, "dropped queued MQTT messages that their user's current rights do not allow");
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}

impl HttpRefusals {
    /// Adds a request that has failed for good, or that was not admitted.
    pub(crate) fn add_request(&self, caller: &Caller, problem: &Problem) {
        if problem.is_deferred() {
            return self.add_deferred_request(caller, problem);
        }
        if problem.is_permanent() && self.requests.add(1, caller) {
            let user = caller.name();
            let line = problem.line();
            let reason = shortened(problem.detail());
            tracing::warn!(user, line, reason, total = self.requests.count(), "refused an HTTP request to publish");
        }
    }

    /// An exporter drops its batch after a few of these.
    fn add_deferred_request(&self, caller: &Caller, problem: &Problem) {
        let total = self.requests.count.fetch_add(1, Ordering::Relaxed) + 1;
        if self.deferred.should_log(caller.name().unwrap_or_default(), Instant::now()) {
            let reason = problem.detail();
            tracing::warn!(
                user = caller.name(),
                reason,
                total,
                "refused an HTTP request to publish, and asked for a retry"
            );
        }
    }

    /// Adds a record that makes its request fail. The request is logged instead.
    pub(crate) fn add_failed_record(&self, problem: &Problem) {
        self.records.count.fetch_add(problem.is_permanent().into(), Ordering::Relaxed);
    }

    pub(crate) fn add_skipped_record(&self, caller: &Caller, line: u64, problem: &Problem) {
        if self.records.add(1, caller) {
            let user = caller.name();
            let reason = shortened(problem.detail());
            let total = self.records.count();
            tracing::warn!(user, line, reason, total, "skipped an invalid record of an HTTP request");
        }
    }

    /// Logs a warning about a payload that is published whole.
    pub(crate) fn warn(&self, caller: &Caller, reason: &str) {
        if self.warned.should_log(caller.name().unwrap_or_default(), Instant::now()) {
            let (user, reason) = (caller.name(), shortened(reason));
            tracing::warn!(user, reason, "filters cannot see all fields of an HTTP body");
        }
    }
}

impl Tally {
    /// Returns whether to log the addition.
    fn add(&self, count: u64, caller: &Caller) -> bool {
        self.count.fetch_add(count, Ordering::Relaxed);
        self.logged.should_log(caller.name().unwrap_or_default(), Instant::now())
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_LOGGED_BYTES)]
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
