//! The parts that both directions of a bridge have in common: their name, stopping and retrying.

use crate::failure::{Failure, log};
use enroute_client::Client;
use std::fmt::Display;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// One direction of a bridge.
pub(crate) struct Route<'a> {
    pub(crate) name: &'a str,
    pub(crate) client: &'a Client,
    direction: &'static str,
    stop: &'a CancellationToken,
    /// The last logged failure and the next delay, while the route is retrying.
    outage: Option<(String, Duration)>,
}

impl<'a> Route<'a> {
    pub(crate) fn new(name: &'a str, direction: &'static str, client: &'a Client, stop: &'a CancellationToken) -> Self {
        Route { name, client, direction, stop, outage: None }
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

    pub(crate) fn is_stopping(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Waits for something that holds no unacknowledged work, and fails if the program is stopping.
    pub(crate) async fn unless_stopped<T>(&self, future: impl Future<Output = T>) -> Result<T, Failure> {
        self.stop.run_until_cancelled(future).await.ok_or_else(|| Failure::permanent("the program is stopping"))
    }

    /// Logs a failure unless it repeats the last one, and waits before the next attempt. The delay doubles each time.
    pub(crate) async fn back_off(&mut self, failure: &Failure, at_least: Duration) -> Result<(), Failure> {
        let (logged, delay) = self.outage.take().unwrap_or((String::new(), INITIAL_RETRY_DELAY));
        let text = failure.to_string();
        if text != logged {
            self.log(format_args!("warning: {text}; retrying"));
        }
        self.outage = Some((text, (delay * 2).min(MAX_RETRY_DELAY)));
        self.unless_stopped(tokio::time::sleep(delay.max(at_least))).await // sleep: the retry delay
    }

    /// Records that messages get through.
    pub(crate) fn recovered(&mut self) {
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
                    return Ok(connection);
                }
                Err(failure) if failure.is_permanent => return Err(failure),
                Err(failure) => self.back_off(&failure, Duration::ZERO).await?,
            }
        }
    }

    /// Connects again. The configuration has worked before, so every failure is retried and other bridges keep running.
    pub(crate) async fn reconnect<T>(&mut self, connect: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
        loop {
            match self.unless_stopped(connect()).await? {
                Ok(connection) => return Ok(connection),
                Err(failure) => self.back_off(&failure, Duration::ZERO).await?,
            }
        }
    }
}
