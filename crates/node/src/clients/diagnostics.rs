//! Answers status and trace requests, throttled in favour of events.

use crate::channels::event_loop::ControlInput;
use crate::clients::ClientContext;
use crate::endpoints::client::ClientEntry;
use enroute_client_core::StatusReport;
use enroute_filter::Event;
use enroute_types::RequestId;
use enroute_wire::{MAX_STATUS, ServerFrame};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;

/// The largest status that fits a frame together with its request id.
const MAX_STATUS_BYTES: usize = MAX_STATUS - 64;
/// The pause after a reply, as a multiple of the time that it took. It protects the event loop, which does much of the
/// work.
const PAUSE_FACTOR: u32 = 19;
/// The cap on that pause. A reply also takes long when the event loop is busy with other work.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// The bytes of JSON between two pauses, and the approximate size of one client's entry.
const BYTES_BETWEEN_PAUSES: usize = 32 << 10;
const BYTES_PER_CLIENT: usize = 256;

/// Replies with the status, or with the trace of `event` if there is one. `permit` is held until the reply leaves the
/// outbox.
pub(crate) async fn answer(
    context: Arc<ClientContext>,
    entry: Arc<ClientEntry>,
    request: RequestId,
    event: Option<Event>,
    permit: OwnedSemaphorePermit,
) {
    let _turn = context.diagnostics_lock.lock().await;
    let begun = Instant::now();
    let json = match event {
        Some(event) => {
            let trace = context.core.query(|answer| ControlInput::Trace { event, answer }).await;
            serde_json::to_string(&trace.unwrap_or_default()).unwrap_or_default()
        }
        None => {
            let status = context.status.status_report().await.unwrap_or_default();
            // With thousands of clients this takes about 10 ms, which must not block the runtime.
            let writing = tokio::task::spawn_blocking(move || status_json(status, MAX_STATUS_BYTES));
            writing.await.unwrap_or_default()
        }
    };
    entry.outbox.push_with_permit(ServerFrame::Status { request, json }, permit);
    tokio::time::sleep((begun.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE)).await; // sleep: the throttle
}

/// Serializes the status in at most `limit` bytes. Its long lists are halved until it fits, and `left_out` counts the
/// removed entries.
pub(crate) fn status_json(mut report: StatusReport, limit: usize) -> String {
    loop {
        let json = serialize_with_pauses(&report).unwrap_or_else(|error| format!("{{\"error\":\"{error}\"}}"));
        if json.len() <= limit {
            return json;
        }
        let status = &mut report.status;
        // Unreachable brokers matter least, so they are removed first.
        status.broker.brokers.sort_by_key(|broker| !broker.reachable);
        let removed = halve(&mut status.broker.brokers)
            + halve(&mut status.clients)
            + halve(&mut status.broker.durable.subscriptions)
            + report.extension.as_mut().map_or(0, |extension| halve(&mut extension.durable));
        if removed == 0 {
            return json;
        }
        status.left_out += removed;
        let last = status.clients.last().map_or(0, |client| client.client);
        report.client_names.retain(|client, _| *client <= last);
        report.client_addresses.retain(|client, _| *client <= last);
    }
}

/// Removes the second half of a list, and returns the number of entries removed.
fn halve<T>(list: &mut Vec<T>) -> u64 {
    list.drain(list.len() / 2..).len() as u64
}

/// Serializes with pauses, because a thread that computes for 10 ms takes a CPU from the threads that forward events.
fn serialize_with_pauses(report: &StatusReport) -> io::Result<String> {
    let mut text =
        PausingWriter(Vec::with_capacity(BYTES_BETWEEN_PAUSES + BYTES_PER_CLIENT * report.status.clients.len()));
    serde_json::to_writer(&mut text, report)?;
    String::from_utf8(text.0).map_err(io::Error::other)
}

struct PausingWriter(Vec<u8>);

impl io::Write for PausingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() % BYTES_BETWEEN_PAUSES + bytes.len() >= BYTES_BETWEEN_PAUSES {
            std::thread::sleep(Duration::from_micros(500)); // sleep: yields the CPU to events
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_client_core::{ClientStatus, NodeStatus};

    #[test]
    fn an_oversized_status_counts_the_omitted_entries() {
        let mut status = NodeStatus::default();
        status.broker.brokers.resize_with(1_000, Default::default);
        status.broker.brokers[999].reachable = true;
        status.clients.resize_with(3, ClientStatus::default);
        let whole = status_json(status.clone().into(), usize::MAX);
        assert_eq!(serde_json::from_str::<NodeStatus>(&whole).unwrap(), status);
        let part = status_json(status.clone().into(), whole.len() / 3);
        assert!(part.len() <= whole.len() / 3, "{} of {}", part.len(), whole.len());
        let part: NodeStatus = serde_json::from_str(&part).unwrap();
        assert_eq!((part.broker.brokers.len(), part.clients.len(), part.left_out), (250, 0, 753));
        assert!(part.broker.brokers[0].reachable, "the reachable are kept");
        assert!(status_json(status.into(), 1).len() < 2_000, "what is not a list stays");
    }
}
