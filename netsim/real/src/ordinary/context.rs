//! The state that the clients of a run share, and their HTTP requests.

use super::ledger::Ledger;
use super::plan::BROKERS;
use crate::process::Gateway;
use enroute_client::Multiaddr;
use parking_lot::Mutex;
use serde_json::Value;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const RETRY_DELAY: Duration = Duration::from_millis(250);
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Faults,
    /// Everything is repaired, and the readers stay connected.
    Repaired,
    /// The publishers begin no further events.
    Quiet,
}

pub(super) struct Context {
    pub(super) seed: u64,
    pub(super) ledger: Mutex<Ledger>,
    pub(super) phase: watch::Sender<Phase>,
    /// The addresses of the running brokers.
    pub(super) addresses: Mutex<[Option<(Multiaddr, Gateway)>; BROKERS.len()]>,
}

pub(super) async fn pause() {
    sleep(RETRY_DELAY).await; // sleep: between attempts
}

impl Context {
    /// Waits for a phase, and returns whether it has begun in time.
    pub(super) async fn reaches(&self, phase: Phase, within: Duration) -> bool {
        timeout(within, self.phase.subscribe().wait_for(|now| *now >= phase)).await.is_ok()
    }

    pub(super) fn gateway(&self, broker: usize) -> Option<Gateway> {
        self.addresses.lock()[broker].as_ref().map(|(_, gateway)| *gateway)
    }

    /// Sends a request such as `GET /status`, and returns the response if it is a success. Each header ends with CRLF.
    pub(super) async fn open(&self, broker: usize, request: &str, headers: &str, body: &Value) -> Option<Response> {
        let address = self.gateway(broker)?.http?;
        let mut stream = TcpStream::connect(address).await.ok()?;
        let body = if body.is_null() { String::new() } else { body.to_string() };
        // A response of HTTP/1.0 has no chunks, and ends with the connection.
        let text =
            format!("{request} HTTP/1.0\r\nhost: {address}\r\n{headers}content-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(text.as_bytes()).await.ok()?;
        let mut response = Response(BufReader::new(stream));
        let status = response.line().await?;
        while !response.line().await?.is_empty() {}
        if status.split(' ').nth(1)?.starts_with('2') {
            return Some(response);
        }
        let problem = response.json().await.unwrap_or_default();
        self.ledger.lock().note(format_args!("{} refuses {request}: {problem}", BROKERS[broker]));
        None
    }

    pub(super) async fn call(&self, broker: usize, request: &str, headers: &str, body: &Value) -> Option<Value> {
        timeout(CALL_TIMEOUT, async { self.open(broker, request, headers, body).await?.json().await }).await.ok()?
    }

    /// Repeats a call until it succeeds.
    pub(super) async fn retry(&self, broker: usize, request: &str, headers: &str, body: &Value) -> Value {
        loop {
            match self.call(broker, request, headers, body).await {
                Some(response) => return response,
                None => pause().await,
            }
        }
    }
}

pub(super) struct Response(BufReader<TcpStream>);

impl Response {
    /// The next complete line.
    pub(super) async fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        self.0.read_line(&mut line).await.ok()?;
        line.ends_with('\n').then(|| line.trim_end().to_owned())
    }

    async fn json(mut self) -> Option<Value> {
        let mut body = Vec::new();
        self.0.read_to_end(&mut body).await.ok()?;
        if body.is_empty() { Some(Value::Null) } else { serde_json::from_slice(&body).ok() }
    }
}

/// The items of a JSON array.
pub(super) fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}
