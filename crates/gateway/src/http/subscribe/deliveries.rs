//! The response body of a subscription: events, and notices about losses and gaps.

use super::source::{Fallback, MAX_ID_BROKERS, Received, ReplayStart, Source};
use crate::access::{Caller, ended_by_rules};
use crate::dormant::Dormant;
use crate::http::output::{self, Content, View};
use crate::http::stream::{CHUNK_BYTES, KEEPALIVE_INTERVAL, StreamFormat};
use crate::quotas::StreamPermit;
use crate::renderings::{Key, Renderings};
use crate::{payload, topics};
use enroute_client_core::consumer::PublishTime;
use enroute_client_core::{Client, Delivery};
use enroute_types::{BrokerId, EventId, Gap};
use futures::{FutureExt, Stream};
use serde_json::json;
use std::cell::RefCell;
use std::convert::Infallible;
use std::io::Write;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// Maximum events that are examined before other tasks get a turn. A wider filter can bring many that are not written.
const MAX_EVENTS_PER_TURN: usize = 1_024;
/// The usual size of the ids and names around an event's content.
const FRAMING_BYTES: usize = 256;

thread_local! {
    /// The fields that describe the content of events. Server-sent events and JSON lines have the same.
    static CONTENTS: RefCell<Renderings<()>> = const { RefCell::new(Renderings::new()) };
}

/// Anything but an event that needs a stream's attention.
enum Interruption {
    Ended(String),
    Gap(Gap),
    Complete(BrokerId),
    Lost,
    /// The stream may have been idle for [`KEEPALIVE_INTERVAL`].
    Timer,
}

/// Waits for the next interruption of a stream that has reported this many `lost` events.
fn interruption(
    client: &Client,
    caller: &Caller,
    stopping: &CancellationToken,
    lost: u64,
    delayed: Vec<BrokerId>,
    last_sent: Instant,
) -> Dormant<Interruption> {
    let client = client.clone();
    let caller = caller.clone();
    let stopping = stopping.clone();
    Dormant::new(async move {
        let mut losses = client.lost();
        tokio::select! {
            biased;
            () = stopping.cancelled() => Interruption::Ended("the gateway is shutting down".to_owned()),
            () = caller.revoked().cancelled() => Interruption::Ended(caller.revocation().to_owned()),
            error = ended_by_rules(Some(client.clone())) => Interruption::Ended(error.to_string()),
            Ok(_) = losses.wait_for(|total| *total > lost) => Interruption::Lost,
            Some(gap) = client.next_gap() => Interruption::Gap(gap),
            Some(source) = client.source_complete(&delayed), if !delayed.is_empty() => Interruption::Complete(source),
            () = sleep_until(last_sent + KEEPALIVE_INTERVAL) => Interruption::Timer,
        }
    })
}

/// The event stream of one reader. Dropping it ends the broker session and its subscriptions.
pub(crate) struct Deliveries {
    source: Source,
    format: StreamFormat,
    /// Number of events until the stream ends, or `None` if it is unlimited.
    remaining: Option<u64>,
    /// Encoded output that has not been sent yet.
    written: Vec<u8>,
    last_sent: Instant,
    interruption: Dormant<Interruption>,
    lost: u64,
    stopping: CancellationToken,
    caller: Caller,
    /// Whether the reader selects by topic, and so relies on the `topic` attribute.
    pub(crate) checks_topics: bool,
    pub(crate) view: View,
    /// The start of a stream whose events have ids.
    start: Option<ReplayStart>,
    /// The sources that are not complete, if the reader has asked to be notified when they are.
    delayed: Option<Vec<BrokerId>>,
    /// A source that is complete after this many buffered events.
    completing: Option<(BrokerId, usize)>,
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
        let (last_sent, mut written) = (Instant::now(), Vec::new());
        if !missing.is_empty() {
            format.write(Some("missing"), &json!({ "missing": missing }), &mut written);
        }
        Deliveries {
            interruption: interruption(source.client(), caller, &stopping, 0, Vec::new(), last_sent),
            source,
            format,
            remaining,
            written,
            last_sent,
            lost: 0,
            stopping,
            caller: caller.clone(),
            checks_topics: false,
            view: View::default(),
            start: None,
            delayed: None,
            completing: None,
            is_over: false,
            _permit: permit,
        }
    }

    /// Gives each event an id, which a reconnecting browser sends back in `Last-Event-ID`. The first id is sent
    /// immediately, because the connection may break before any event.
    pub(crate) fn send_ids(&mut self, start: ReplayStart) {
        self.start = Some(start);
        self.write_id("\n\n");
    }

    /// Notifies the reader when an unreachable source is complete again, including those of its previous stream.
    pub(super) async fn report_completion(&mut self, delayed: Vec<BrokerId>) {
        let client = self.source.client().clone();
        if !delayed.is_empty()
            && let Err(error) = client.await_sources(&delayed).await
        {
            self.warn(&format!("the sources of earlier gaps will not be reported as complete: {error}"));
        }
        self.delayed = Some(delayed);
        self.await_interruption();
    }

    fn write_id(&mut self, end: &str) {
        let Some(start) = &self.start else { return };
        // Writing to memory cannot fail.
        let _ = write!(self.written, "id: {}", start.advanced(&self.source));
        for source in self.delayed.iter().flatten().take(MAX_ID_BROKERS) {
            let _ = write!(self.written, "!{source}");
        }
        self.written.extend_from_slice(end.as_bytes());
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

    /// Encodes the next interruption, or the events that are available.
    fn poll_output(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.remaining == Some(0) {
            self.finish();
        } else if let Some((source, _)) =
            self.completing.take_if(|(_, events)| *events == 0 || self.source.buffered_len() == 0)
        {
            self.report_complete(source);
        } else if let Poll::Ready(interruption) = self.interruption.poll_unpin(context) {
            self.on_interruption(interruption);
        } else if let Some(delivery) = ready!(self.source.poll_next(context)) {
            self.write_all(delivery);
        } else {
            let reason = self.source.ended().map(|error| error.to_string());
            self.end(reason.as_deref().unwrap_or("the broker closed the session"));
        }
        Poll::Ready(())
    }

    fn on_interruption(&mut self, cause: Interruption) {
        match cause {
            Interruption::Ended(reason) => return self.end(&reason),
            Interruption::Gap(gap) => self.report_broker_gap(gap),
            Interruption::Complete(source) => self.completing = Some((source, self.source.buffered_len())),
            Interruption::Lost => self.report_losses(),
            Interruption::Timer if self.last_sent.elapsed() < KEEPALIVE_INTERVAL => {}
            Interruption::Timer => {
                self.written.extend_from_slice(self.format.keepalive());
                self.last_sent = Instant::now();
            }
        }
        self.await_interruption();
    }

    fn await_interruption(&mut self) {
        let delayed = self.delayed.clone().filter(|_| self.completing.is_none()).unwrap_or_default();
        self.interruption =
            interruption(self.source.client(), &self.caller, &self.stopping, self.lost, delayed, self.last_sent);
    }

    /// Encodes an event and any others that are already available.
    fn write_all(&mut self, first: Received) {
        let (mut next, mut examined) = (Some(first), 0);
        while let Some((delivery, published)) = next {
            let is_forged = self.checks_topics && topics::is_contradictory(&delivery.event);
            if !delivery.subscriptions.is_empty() && !is_forged && self.caller.may_read(&delivery.event) {
                self.write(&delivery, published);
                self.remaining = self.remaining.map(|remaining| remaining - 1);
            }
            examined += 1;
            let is_enough =
                self.written.len() >= CHUNK_BYTES || self.remaining == Some(0) || examined == MAX_EVENTS_PER_TURN;
            next = if is_enough { None } else { self.source.try_next() };
        }
        if let Some((_, events)) = &mut self.completing {
            *events = events.saturating_sub(examined);
        }
    }

    fn write(&mut self, delivery: &Delivery, published: Option<PublishTime>) {
        self.written.reserve(delivery.event.as_bytes().len() + FRAMING_BYTES);
        self.write_id("\n");
        self.format.write_event(&mut self.written, |out| {
            // The fields are those of `enroute sub --full --age`.
            let _ = write!(out, r#"{{"id":"{}","#, delivery.id);
            if let Some(published) = published {
                let _ = write!(out, r#""age_ms":{},"#, published.age_ms());
            }
            out.extend_from_slice(br#""subscriptions":"#);
            let _ = serde_json::to_writer(&mut *out, &delivery.subscriptions[..]);
            write_content(delivery, self.view, self.checks_topics, out);
        });
    }

    fn report_losses(&mut self) {
        let lost = *self.source.client().lost().borrow();
        if std::mem::replace(&mut self.lost, lost) < lost {
            self.format.write(Some("lost"), &json!({ "lost": lost }), &mut self.written);
        }
    }

    fn report_gaps(&mut self) {
        while let Some(gap) = self.source.client().try_next_gap() {
            self.report_broker_gap(gap);
        }
    }

    fn report_broker_gap(&mut self, gap: Gap) {
        if let Some(delayed) = self.delayed.as_mut().filter(|_| gap.is_unreachable() || gap.is_dismissed()) {
            let source = gap.until.origin;
            delayed.retain(|delayed| *delayed != source);
            delayed.extend(gap.is_unreachable().then_some(source));
            self.completing.take_if(|(completing, _)| *completing == source);
            self.write_id("\n");
        }
        self.report_gap(gap);
    }

    fn report_complete(&mut self, source: BrokerId) {
        if let Some(delayed) = &mut self.delayed {
            delayed.retain(|delayed| *delayed != source);
        }
        self.write_id("\n");
        self.format.write(
            Some("complete"),
            &json!({ "complete": { "source": source.to_string() } }),
            &mut self.written,
        );
        self.await_interruption();
    }

    fn report_gap(&mut self, gap: Gap) {
        self.format.write(Some("gap"), &json!({ "gap": output::gap(gap) }), &mut self.written);
    }

    /// Reports the last losses and gaps, after which the stream is over.
    fn finish(&mut self) {
        self.report_losses();
        self.report_gaps();
        self.is_over = true;
    }

    fn end(&mut self, reason: &str) {
        self.finish();
        self.format.write(Some("ended"), &json!({ "ended": reason }), &mut self.written);
    }
}

/// Yields the chunks of the body.
impl Stream for Deliveries {
    type Item = Result<Vec<u8>, Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.written.is_empty() && !self.is_over {
            ready!(self.poll_output(context));
        }
        if !self.written.is_empty() {
            self.last_sent = Instant::now();
            return Poll::Ready(Some(Ok(std::mem::take(&mut self.written))));
        }
        if self.is_over {
            return Poll::Ready(None);
        }
        // Other tasks get a turn before the next attempt.
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Appends the fields that all streams with these options have in common, and closes the event's object.
fn write_content(Delivery { id, event, .. }: &Delivery, view: View, is_by_topic: bool, out: &mut Vec<u8>) {
    let key = Key { id: *id, event, format: view.code() << 1 | u64::from(is_by_topic) };
    CONTENTS.with_borrow_mut(|contents| {
        if let Some((fields, ())) = contents.get(key) {
            return out.extend_from_slice(fields);
        }
        let (mut content, start) = (Content::new(event, view), out.len());
        // A subscriber to a topic expects the message in the payload, as with MQTT.
        if is_by_topic && !view.has_document() {
            content.payload = payload::or_document(event);
        }
        content.finish_object(out);
        contents.insert(key, &out[start..], ());
    });
}
