//! Code that the Kafka consumer and producer share: blocking calls, the initial connection, and error reporting.

use crate::failure::{Failure, log};
use rdkafka::ClientContext;
use rdkafka::client::Client;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use std::collections::HashMap;
use std::fmt::Display;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::{JoinHandle, spawn_blocking};

pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The least time between two warnings of the same kind.
pub(super) const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// The first wait for metadata, after which a refused login is usually known. Each further wait is twice as long.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_millis(500);
pub(super) const CRASHED: &str = "the Kafka client has failed";

/// A client whose calls and destructor block, and must therefore not run on the thread that all bridges share.
pub(super) struct Blocking<T: Send + Sync + 'static>(Option<Arc<T>>);

impl<T: Send + Sync> Blocking<T> {
    pub(super) fn new(client: T) -> Blocking<T> {
        Blocking(Some(Arc::new(client)))
    }

    pub(super) fn run<R: Send + 'static>(&self, call: impl FnOnce(&T) -> R + Send + 'static) -> JoinHandle<R> {
        let client = Arc::clone(self);
        spawn_blocking(move || call(&client))
    }
}

impl<T: Send + Sync> Deref for Blocking<T> {
    type Target = Arc<T>;

    fn deref(&self) -> &Arc<T> {
        self.0.as_ref().expect("only the destructor takes the client")
    }
}

impl<T: Send + Sync> Drop for Blocking<T> {
    fn drop(&mut self) {
        let client = self.0.take();
        spawn_blocking(move || drop(client));
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Logs the errors of one client, which librdkafka retries by itself.
pub(super) struct Reporter {
    label: String,
    /// The time of the last warning, by error code.
    warned: Mutex<HashMap<Option<i32>, Instant>>,
    /// The reason why a login or a certificate was refused.
    refusal: Mutex<Option<String>>,
}

impl Reporter {
    pub(super) fn new(bridge: &str, direction: &str) -> Reporter {
        Reporter { label: format!("{bridge} {direction}"), warned: Mutex::default(), refusal: Mutex::default() }
    }

    pub(super) fn log(&self, text: impl Display) {
        log(&self.label, text);
    }

    pub(super) fn error(&self, error: &KafkaError, reason: &str) {
        let code = error.rdkafka_error_code();
        let is_untrusted = code == Some(RDKafkaErrorCode::SSL) && reason.contains("certificate");
        if is_untrusted || code == Some(RDKafkaErrorCode::Authentication) {
            *lock(&self.refusal) = Some(reason.to_owned());
        }
        let (mut warned, kind) = (lock(&self.warned), code.map(|code| code as i32));
        if warned.get(&kind).is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            warned.insert(kind, Instant::now());
            self.log(format_args!("warning: {reason}; retrying"));
        }
    }
}

/// Waits for Kafka's answer about a topic, and returns the topic's error. `poll` passes errors to the reporter.
pub(super) fn look_up<C: ClientContext>(
    client: &Client<C>,
    topic: &str,
    reporter: &Reporter,
    poll: impl Fn(),
) -> Result<Option<RDKafkaErrorCode>, Failure> {
    let mut timeout = FIRST_CONTACT_TIMEOUT;
    loop {
        let error = match client.fetch_metadata(Some(topic), timeout) {
            Ok(metadata) => return Ok(metadata.topics().iter().find_map(|topic| topic.error()).map(Into::into)),
            Err(error) => error,
        };
        poll();
        if let Some(reason) = lock(&reporter.refusal).take() {
            return Err(Failure::permanent(reason).at("cannot connect to Kafka"));
        }
        if timeout >= RESPONSE_TIMEOUT {
            return Err(Failure::temporary("cannot reach Kafka").because(&error));
        }
        timeout *= 2;
    }
}
