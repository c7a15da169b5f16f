//! Fetches the broker's status, sharing one answer among concurrent requests.

use crate::problem::Problem;
use axum::http::StatusCode;
use enroute_client_core::{Client, StatusReport};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// Time limit for a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// A dedicated session for status requests, because the broker reads nothing else from a session while one is pending.
#[derive(Debug)]
pub(crate) struct StatusClient {
    client: Client,
    latest: Mutex<Option<Snapshot>>,
}

/// A status report and the time at which it was requested.
#[derive(Clone, Debug)]
struct Snapshot {
    asked: Instant,
    json: Arc<str>,
}

impl StatusClient {
    pub(crate) fn new(client: Client) -> StatusClient {
        StatusClient { client, latest: Mutex::default() }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns whether the broker is connected.
    pub(crate) fn is_connected(&self) -> bool {
        self.client.connection().borrow().is_connected()
    }

    /// Returns the broker's status as JSON, no older than this call. Concurrent callers share one request.
    pub(crate) async fn status_json(&self) -> Result<Arc<str>, Problem> {
        let called = Instant::now();
        let mut latest = self.latest.lock().await;
        if let Some(picture) = latest.as_ref().filter(|picture| picture.asked >= called) {
            return Ok(Arc::clone(&picture.json));
        }
        let asked = Instant::now();
        let json = timeout(STATUS_TIMEOUT, self.client.status_json()).await.map_err(|_| busy())?;
        let json: Arc<str> = json?.into();
        *latest = Some(Snapshot { asked, json: Arc::clone(&json) });
        Ok(json)
    }

    /// Returns the part of the status that decides the readiness. Probes are frequent and need no token, so this
    /// avoids the whole status, whose cost grows with the number of clients.
    pub(crate) async fn readiness(&self) -> Result<enroute_types::StatusExt, Problem> {
        Ok(timeout(STATUS_TIMEOUT, self.client.status_ext()).await.map_err(|_| busy())??)
    }

    pub(crate) async fn report(&self) -> Result<StatusReport, Problem> {
        let json = self.status_json().await?;
        StatusReport::from_json(&json)
            .map_err(|error| Problem::new(StatusCode::BAD_GATEWAY, "broker_unreadable", error.to_string()))
    }
}

fn busy() -> Problem {
    let detail = format!("the broker did not report its status within {} s", STATUS_TIMEOUT.as_secs());
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "broker_busy", detail)
}
