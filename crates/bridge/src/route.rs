//! The parts that both directions of a bridge have in common: their name, stopping and retrying.

use crate::failure::{Failure, log};
use enroute_client::Client;
use std::fmt::Display;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(100);
pub(crate) const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The longest time for which an export that cannot subscribe delays the imports.
const EXPORTS_TIMEOUT: Duration = Duration::from_secs(10);

/// One direction of a bridge.
pub(crate) struct Route<'a> {
    pub(crate) name: &'a str,
    pub(crate) client: &'a Client,
    direction: &'static str,
    stop: &'a CancellationToken,
    /// Each route holds a receiver of this channel until the imports may start.
    start: (watch::Sender<()>, Option<watch::Receiver<()>>),
    /// The last logged failure, while the route is retrying.
    outage: Option<String>,
    retry_delay: Duration,
}

impl<'a> Route<'a> {
    pub(crate) fn new(
        name: &'a str,
        direction: &'static str,
        client: &'a Client,
        stop: &'a CancellationToken,
        start: &watch::Sender<()>,
    ) -> Self {
        let start = (start.clone(), Some(start.subscribe()));
        Route { name, client, direction, stop, start, outage: None, retry_delay: INITIAL_RETRY_DELAY }
    }

    /// The name of the bridge's durable subscription, and of its dead letters.
    pub(crate) fn subscription(&self) -> String {
        format!("bridge-{}", self.name)
    }

    pub(crate) fn label(&self) -> String {
        format!("{} {}", self.name, self.direction)
    }

    pub(crate) fn log(&self, text: impl Display) {
        log(self.label(), text);
    }

    pub(crate) fn allow_imports(&mut self) {
        self.start.1 = None;
    }

    /// Waits until the exports have subscribed. A new one would miss the messages that were imported earlier.
    pub(crate) async fn await_exports(&mut self) -> Result<(), Failure> {
        self.allow_imports();
        if self.unless_stopped(tokio::time::timeout(EXPORTS_TIMEOUT, self.start.0.closed())).await?.is_err() {
            self.log("warning: starting before all exports have subscribed, so a new export may miss messages");
        }
        Ok(())
    }

    /// Waits until the program is stopping.
    pub(crate) async fn stopped(&self) -> Failure {
        self.stop.cancelled().await;
        stopping()
    }

    /// Waits for something that holds no unacknowledged work, and fails if the program is stopping.
    pub(crate) async fn unless_stopped<T>(&self, future: impl Future<Output = T>) -> Result<T, Failure> {
        self.stop.run_until_cancelled(future).await.ok_or_else(stopping)
    }

    /// Logs a failure unless it repeats the last one.
    pub(crate) fn warn(&mut self, failure: &Failure) {
        let text = failure.to_string();
        if self.outage.as_ref() != Some(&text) {
            self.log(format_args!("warning: {text}; retrying"));
            self.outage = Some(text);
        }
    }

    /// Logs a failure, and waits before the next attempt. The delay doubles until there is progress.
    pub(crate) async fn back_off(&mut self, failure: &Failure) -> Result<(), Failure> {
        self.warn(failure);
        let delay = self.retry_delay;
        self.retry_delay = (delay * 2).min(MAX_RETRY_DELAY);
        self.unless_stopped(tokio::time::sleep(delay)).await // sleep: the retry delay
    }

    /// Records that a message got through.
    pub(crate) fn progressed(&mut self) {
        self.retry_delay = INITIAL_RETRY_DELAY;
    }

    /// Records that the failures have ended.
    pub(crate) fn recovered(&mut self) {
        self.progressed();
        if self.outage.take().is_some() {
            self.log("recovered");
        }
    }

    /// Makes the first connection. A permanent failure is a mistake in the configuration, and ends the program.
    pub(crate) async fn connect<T>(&mut self, connect: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
        loop {
            match self.unless_stopped(connect()).await? {
                Ok(connection) => {
                    self.outage = None;
                    self.progressed();
                    return Ok(connection);
                }
                Err(failure) if failure.is_permanent => return Err(failure),
                Err(failure) => self.back_off(&failure).await?,
            }
        }
    }

    /// Connects again. The configuration has worked before, so every failure is retried and other bridges keep running.
    pub(crate) async fn reconnect<T>(&mut self, connect: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
        loop {
            match self.unless_stopped(connect()).await? {
                Ok(connection) => return Ok(connection),
                Err(failure) => self.back_off(&failure).await?,
            }
        }
    }
}

fn stopping() -> Failure {
    Failure::permanent("the program is stopping")
}
