//! The response body of a subscription: events, and notices about losses and gaps.

use super::source::{Fallback, ReplayStart, Source};
use crate::access::{Caller, REVOKED, ended_by_rules};
use crate::http::output::{self, Content};
use crate::http::stream::{CHUNK_BYTES, KEEPALIVE_INTERVAL, StreamFormat};
use crate::quotas::StreamPermit;
use crate::{payload, topics};
use enroute_protocol::{EventId, Gap};
use enroute_session::Delivery;
use futures::stream::{Stream, unfold};
use serde_json::json;
use std::convert::Infallible;
use std::io::Write;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Maximum events that are examined before other tasks get a turn. A wider filter can bring many that are not written.
const MAX_EVENTS_PER_TURN: usize = 1_024;

/// The event stream of one reader. Dropping it ends the broker session and its subscriptions.
pub(crate) struct Deliveries {
    source: Source,
    format: StreamFormat,
    /// Number of events until the stream ends, or `None` if it is unlimited.
    remaining: Option<u64>,
    /// Encoded output that has not been sent yet.
    written: Vec<u8>,
    losses: watch::Receiver<u64>,
    lost: u64,
    stopping: CancellationToken,
    caller: Caller,
    /// Whether the reader selects by topic, and so relies on the `topic` attribute.
    pub(crate) checks_topics: bool,
    /// Whether events are written as documents instead of flat attributes.
    pub(crate) as_documents: bool,
    /// The start of a stream whose events have ids.
    start: Option<ReplayStart>,
    is_over: bool,
    _permit: StreamPermit,
}

impl Deliveries {
    /// `missing` lists the brokers that the subscriptions have not reached yet.
    pub(super) fn new(
        source: Source,
        format: StreamFormat,
        remaining: Option<u64>,
        missing: Vec<String>,
        caller: &Caller,
        stopping: CancellationToken,
        permit: StreamPermit,
    ) -> Deliveries {
        let (losses, mut written) = (source.client().lost(), Vec::new());
        if !missing.is_empty() {
            format.write(Some("missing"), &json!({ "missing": missing }), &mut written);
        }
        Deliveries {
            source,
            format,
            remaining,
            written,
            losses,
            lost: 0,
            stopping,
            caller: caller.clone(),
            checks_topics: false,
            as_documents: false,
            start: None,
            is_over: false,
            _permit: permit,
        }
    }

    /// Gives each event an id, which a reconnecting browser sends back in `Last-Event-ID`. The first id is sent
    /// immediately, because the connection may break before any event.
    pub(crate) fn send_ids(&mut self, start: ReplayStart) {
        self.written.extend_from_slice(format!("id: {}\n\n", start.advanced(&self.source)).as_bytes());
        self.start = Some(start);
    }

    /// Sends a warning about the filter before any event.
    pub(crate) fn warn(&mut self, warning: &str) {
        self.format.write(Some("warning"), &json!({ "warning": warning }), &mut self.written);
    }

    /// Tells the reader that the source is not a replay of exactly its filters.
    pub(super) fn report_fallback(&mut self, fallback: Fallback) {
        match fallback {
            Fallback::Widened => self.warn(
                "the filters together exceed the limits of one filter, so the gateway receives more events than they \
                 match and tests each; use several streams if this one falls behind",
            ),
            Fallback::Live { reason, has_missed_events } => {
                self.warn(&format!("this stream has only live events, and cannot resume after a reconnect: {reason}"));
                if has_missed_events {
                    let origin = self.source.client().broker();
                    self.report_gap(Gap::unreachable(EventId { origin, incarnation: 0, sequence: 0 }));
                }
            }
        }
    }

    /// Converts to a stream of body chunks.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<Vec<u8>, Infallible>> {
        unfold(self, |mut deliveries| async move {
            let written = deliveries.next().await?;
            Some((Ok(written), deliveries))
        })
    }

    /// Waits for the next chunk. Returns `None` at the end of the stream.
    async fn next(&mut self) -> Option<Vec<u8>> {
        let client = self.source.client().clone();
        // This also covers losses reported while subscribing, or after the last event.
        if !self.is_over {
            self.report_losses();
            self.report_gaps();
        }
        let keepalive_at = tokio::time::Instant::now() + KEEPALIVE_INTERVAL;
        while self.written.is_empty() {
            if self.is_over || self.remaining == Some(0) {
                return None;
            }
            tokio::select! {
                biased;
                () = self.stopping.cancelled() => self.end("the gateway is shutting down"),
                () = self.caller.revoked().cancelled() => self.end(REVOKED),
                error = ended_by_rules(Some(client.clone())) => self.end(&error.to_string()),
                Ok(()) = self.losses.changed() => self.report_losses(),
                Some(gap) = client.next_gap() => self.report_gap(gap),
                () = tokio::time::sleep_until(keepalive_at) => self.written.extend_from_slice(self.format.keepalive()), // sleep: keepalive
                delivery = self.source.next() => match delivery {
                    Some(delivery) => self.write_all(delivery),
                    None => {
                        let reason = self.source.ended().map(|error| error.to_string());
                        self.end(reason.as_deref().unwrap_or("the broker closed the session"));
                    }
                },
            }
            if self.written.is_empty() {
                tokio::task::yield_now().await;
            }
        }
        Some(std::mem::take(&mut self.written))
    }

    /// Encodes an event and any others that are already available.
    fn write_all(&mut self, first: Delivery) {
        let (mut next, mut examined) = (Some(first), 0);
        while let Some(delivery) = next {
            let is_forged = self.checks_topics && topics::is_contradictory(&delivery.event);
            if !delivery.subscriptions.is_empty() && !is_forged && self.caller.may_read(&delivery.event) {
                self.write(&delivery);
                self.remaining = self.remaining.map(|remaining| remaining - 1);
            }
            examined += 1;
            let is_enough =
                self.written.len() >= CHUNK_BYTES || self.remaining == Some(0) || examined == MAX_EVENTS_PER_TURN;
            next = if is_enough { None } else { self.source.try_next() };
        }
    }

    fn write(&mut self, delivery: &Delivery) {
        let mut content = Content::new(&delivery.event, self.as_documents);
        // A subscriber to a topic expects the message in the payload, as with MQTT.
        if self.checks_topics && !self.as_documents {
            content.payload = payload::or_document(&delivery.event);
        }
        if let Some(start) = &self.start {
            self.written.extend_from_slice(format!("id: {}\n", start.advanced(&self.source)).as_bytes());
        }
        self.format.write_event(&mut self.written, |out| {
            // The fields are those of `enroute sub --full`. Writing to memory cannot fail.
            let _ = write!(out, r#"{{"id":"{}","subscriptions":"#, delivery.id);
            let _ = serde_json::to_writer(&mut *out, &delivery.subscriptions[..]);
            content.finish_object(out);
        });
    }

    fn report_losses(&mut self) {
        let lost = *self.losses.borrow_and_update();
        if std::mem::replace(&mut self.lost, lost) < lost {
            self.format.write(Some("lost"), &json!({ "lost": lost }), &mut self.written);
        }
    }

    fn report_gaps(&mut self) {
        while let Some(gap) = self.source.client().try_next_gap() {
            self.report_gap(gap);
        }
    }

    fn report_gap(&mut self, gap: Gap) {
        self.format.write(Some("gap"), &json!({ "gap": output::gap(gap) }), &mut self.written);
    }

    fn end(&mut self, reason: &str) {
        self.report_losses();
        self.report_gaps();
        self.is_over = true;
        self.format.write(Some("ended"), &json!({ "ended": reason }), &mut self.written);
    }
}
