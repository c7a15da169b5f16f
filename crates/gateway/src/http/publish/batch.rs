//! Publishes the events of one request and collects their receipts.

use super::idempotency::{Deferred, KeyedPublication, RequestKey};
use super::reader::Parsed;
use super::short;
use crate::access::Caller;
use crate::app::App;
use crate::http::input::TraceHeaders;
use crate::http::json;
use crate::http::parameters::Parameters;
use crate::payload::Converted;
use crate::problem::Problem;
use crate::publisher::Publisher;
use crate::quotas::InFlight;
use crate::refusals::HttpRefusals;
use crate::topics::{NO_LEVELS, lacks_levels};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use enroute_client_core::{ClientError, Mode, Publication, chain_digest};
use enroute_filter::Event;
use enroute_types::{Receipt, Refusal};
use futures::FutureExt;
use serde::Serialize;
use std::collections::VecDeque;

/// The response header that marks the repetition of a request with an idempotency key.
const REPLAYED: &str = "idempotent-replayed";
/// Maximum outstanding receipts per request, and the approximate size of their events.
const MAX_PENDING_RECEIPTS: usize = 256;
const MAX_PENDING_BYTES: usize = 4 << 20;
/// Maximum receipts listed in a response.
const MAX_LISTED_RECEIPTS: usize = 1_000;
/// Maximum warnings listed in a response. A body may be endless.
const MAX_LISTED_WARNINGS: usize = 1_000;

/// The publications of one request, in order.
pub(crate) struct Batch<'c> {
    publisher: &'c Publisher,
    refusals: &'c HttpRefusals,
    caller: &'c Caller,
    mode: Mode,
    open: VecDeque<Open>,
    in_flight: InFlight,
    /// The first refusal among the receipts that has not been reported yet.
    refused: Option<Problem>,
    published: Published,
    trace: TraceHeaders,
    key: Option<RequestKey>,
    /// The number of events that the broker already had under the key.
    duplicates: u64,
    /// The unit of the positions in warnings.
    unit: &'static str,
    forbidden: Forbidden,
    /// Whether the response has the warning about a topic without levels.
    has_topic_warning: bool,
}

/// The treatment of a record that the caller may not publish.
enum Forbidden {
    Fail,
    /// The first refusal becomes the request's error if nothing is published. So does a lack of memory for a record.
    Skip(Option<Problem>),
}

/// A publication that awaits its receipt.
struct Open {
    /// The line on which the event starts.
    line: u64,
    bytes: usize,
    publication: Pending,
}

enum Pending {
    Plain(Publication),
    Keyed(KeyedPublication),
}

impl Pending {
    /// Waits for the receipt, and returns whether the event is a duplicate. This method is cancel safe.
    async fn receipt(&mut self) -> Result<(Receipt, bool), ClientError> {
        match self {
            Pending::Plain(publication) => Ok((publication.await?, false)),
            Pending::Keyed(publication) => publication.await.map(|it| (it.receipt, it.is_duplicate)),
        }
    }
}

/// The response body.
#[derive(Debug, Default, Serialize)]
pub(super) struct Published {
    /// Whether it lists no receipts, and only the start of a few warnings.
    #[serde(skip)]
    is_short: bool,
    /// Number of events published.
    published: u64,
    /// Number of invalid records, if the request has asked to skip them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) skipped: Option<u64>,
    /// Number of events published before subscriptions were synchronised with all brokers.
    incomplete: u64,
    /// The receipts of the first events.
    receipts: Vec<ReceiptJson>,
    /// Records that were skipped, and values that filters do not see as written.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct ReceiptJson {
    id: String,
    /// Number of other brokers that the event was sent to.
    brokers: u32,
    complete: bool,
}

impl<'c> Batch<'c> {
    /// An idempotency key in the headers makes the events durable, whatever `mode` says.
    pub(crate) fn new(
        publisher: &'c Publisher,
        app: &'c App,
        caller: &'c Caller,
        mode: Mode,
        parameters: &Parameters,
        headers: &HeaderMap,
    ) -> Result<Self, Problem> {
        let (trace, key) = (TraceHeaders::of(headers), RequestKey::of(parameters, headers, caller.name())?);
        let skipped = match parameters.single("invalid")? {
            None | Some("fail") => None,
            Some("skip") => Some(0),
            Some(other) => {
                return Err(Problem::bad("parameter_value", format!("invalid must be fail or skip, not {other:?}")));
            }
        };
        let published = Published { is_short: short::is_requested(parameters)?, skipped, ..Published::default() };
        Ok(Batch {
            publisher,
            refusals: app.refusals(),
            caller,
            mode,
            open: VecDeque::new(),
            in_flight: InFlight::new(app.memory()),
            refused: None,
            published,
            trace,
            key,
            duplicates: 0,
            unit: "line",
            forbidden: Forbidden::Fail,
            has_topic_warning: false,
        })
    }

    /// Adapts a new batch to a body without lines, with a short response. It skips invalid and forbidden records.
    pub(super) fn of_records(self) -> Self {
        Batch {
            published: Published { is_short: true, skipped: Some(0), ..self.published },
            unit: "record",
            forbidden: Forbidden::Skip(None),
            ..self
        }
    }

    /// Publishes the only event of a request. See [`Batch::add`] for `digest`.
    pub(super) async fn publish_one(mut self, converted: Converted, digest: Option<u64>) -> Result<Response, Problem> {
        if let Some(warning) = &converted.warning {
            self.refusals.warn(self.caller, warning);
        }
        self.warn(converted.warning);
        let added = self.add(1, converted.event, digest).await;
        self.finish(added).await
    }

    /// Publishes a record's event, and reports the values that filters cannot see.
    pub(super) async fn add_record(&mut self, line: u64, parsed: Parsed) -> Result<(), Problem> {
        if !parsed.warnings.is_empty() && parsed.event.has_hidden_values() {
            self.refusals.warn(self.caller, &parsed.warnings.join("; "));
        }
        self.warn(parsed.warnings);
        self.add(line, parsed.event, None).await
    }

    /// Skips a record that can never be published, or fails if the request has not asked for that.
    pub(super) async fn add_invalid(&mut self, line: u64, problem: Problem) -> Result<(), Problem> {
        if problem.is_out_of_memory()
            && let Forbidden::Skip(first) = &mut self.forbidden
        {
            first.get_or_insert_with(|| problem.clone().with("line", line));
        }
        self.skip(line, problem)?;
        // Skipping never waits for the broker, so nothing else would let other tasks run.
        tokio::task::consume_budget().await;
        Ok(())
    }

    /// The number of records that were skipped so far.
    pub(super) fn skipped(&self) -> u64 {
        self.published.skipped.unwrap_or(0)
    }

    fn skip(&mut self, line: u64, problem: Problem) -> Result<(), Problem> {
        let Some(skipped) = &mut self.published.skipped else { return Err(self.refuse(line, problem)) };
        *skipped += 1;
        self.refusals.add_skipped_record(self.caller, line, &problem);
        // Warnings about values must not hide the cause of a loss.
        if self.published.is_short && self.published.skipped == Some(1) {
            self.published.warnings.truncate(short::MAX_WARNINGS - 1);
        }
        let unit = self.unit;
        self.warn(std::iter::once_with(|| format!("{unit} {line}: skipped: {}", problem.detail())));
        Ok(())
    }

    /// Skips a refused record if it is forbidden and the batch skips those. Otherwise it returns the request's error.
    fn skip_if_forbidden(&mut self, line: u64, problem: Problem) -> Result<(), Problem> {
        if problem.is_forbidden()
            && let Forbidden::Skip(first) = &mut self.forbidden
        {
            first.get_or_insert_with(|| problem.clone().with("line", line));
            return self.skip(line, problem);
        }
        Err(self.refuse(line, problem))
    }

    /// Counts a record that ends the request, and returns the request's error.
    fn refuse(&self, line: u64, problem: Problem) -> Problem {
        self.refusals.add_failed_record(&problem);
        problem.with("line", line)
    }

    /// Authorises and publishes one event. Waits while too many receipts are outstanding.
    ///
    /// `digest` identifies an event that differs between attempts, for the check of the idempotency key.
    async fn add(&mut self, line: u64, mut event: Event, digest: Option<u64>) -> Result<(), Problem> {
        // A retry has a trace context of its own, so the digest excludes it.
        let digest =
            self.key.as_ref().map(|_| digest.unwrap_or_else(|| chain_digest(0, event.without_markers().as_bytes())));
        let warning = self.trace.apply(&mut event);
        self.warn(warning.map(|warning| format!("line {line}: {warning}")));
        if let Err(problem) = self.caller.authorize_publish(&event) {
            return self.skip_if_forbidden(line, problem);
        }
        if let Err(problem) = super::check_topic(&event) {
            return self.add_invalid(line, problem).await;
        }
        // Log records are not meant for the subscribers of a topic.
        if !self.has_topic_warning && matches!(self.forbidden, Forbidden::Fail) && lacks_levels(&event) {
            self.has_topic_warning = true;
            self.warn(Some(format!("line {line}: {NO_LEVELS}; use POST /v1/topics/TOPIC, which sets both")));
        }
        match self.publisher.admit(&event).await {
            Err(error @ ClientError::Refused(Refusal::NotAdvertised)) => {
                return self.add_invalid(line, error.into()).await;
            }
            admitted => admitted.map_err(|error| self.refuse(line, error.into()))?,
        }
        let bytes = event.as_bytes().len();
        let window = (MAX_PENDING_BYTES / bytes.max(1)).clamp(1, MAX_PENDING_RECEIPTS);
        if let Some(digest) = digest {
            self.advance_key(Some(Deferred { line, event, digest }), false);
            // Until an event is new, the next one may show that the key was used for another body.
            let has_new = self.published.published > self.duplicates;
            return self.collect_receipts(if has_new { window } else { 0 }).await;
        }
        let publication = self.publisher.client.publish_as_nowait(self.mode, event).await;
        let publication = publication.map_err(|error| self.refuse(line, error.into()))?;
        self.push(Open { line, bytes, publication: Pending::Plain(publication) });
        // Polling for a receipt takes the session's lock, so it is not done for every event.
        if self.has_too_many(window) { self.collect_receipts(window).await } else { Ok(()) }
    }

    fn push(&mut self, open: Open) {
        self.in_flight.add(open.bytes);
        self.open.push_back(open);
    }

    fn has_too_many(&self, limit: usize) -> bool {
        self.open.len() > limit || self.in_flight.must_wait()
    }

    /// Collects the receipts that have arrived, and waits only while too many are outstanding.
    pub(crate) async fn collect_available(&mut self) -> Result<(), Problem> {
        self.collect_receipts(MAX_PENDING_RECEIPTS).await
    }

    /// Awaits more of the body. Meanwhile it collects receipts, so that an idle stream keeps no part of the share.
    pub(super) async fn while_waiting_for<T>(&mut self, read: impl Future<Output = T>) -> T {
        let mut read = std::pin::pin!(read);
        if self.in_flight.is_charged() {
            tokio::select! {
                biased;
                output = &mut read => return output,
                () = self.receive(0) => {}
            }
        }
        read.await
    }

    fn advance_key(&mut self, next: Option<Deferred>, is_end: bool) {
        let bytes = self.key.as_ref().map_or(0, RequestKey::deferred_bytes);
        let sent = self.key.as_mut().and_then(|key| key.advance(&self.publisher.client, next, is_end));
        if let Some((line, publication)) = sent {
            self.push(Open { line, bytes, publication: Pending::Keyed(publication) });
        }
    }

    /// Adds warnings to the response.
    pub(crate) fn warn(&mut self, warnings: impl IntoIterator<Item = String>) {
        let Published { is_short, warnings: listed, .. } = &mut self.published;
        let room = if *is_short { short::MAX_WARNINGS } else { MAX_LISTED_WARNINGS } - listed.len();
        listed.extend(warnings.into_iter().take(room).map(|it| if *is_short { short::clip(&it) } else { it }));
    }

    /// Waits for all receipts. Events that were already added stay published, even if a later one failed.
    pub(crate) async fn finish(self, added: Result<(), Problem>) -> Result<Response, Problem> {
        self.finish_with(added, json).await
    }

    /// The same with another form of the response.
    pub(super) async fn finish_with(
        mut self,
        mut added: Result<(), Problem>,
        respond: impl FnOnce(&Published) -> Response,
    ) -> Result<Response, Problem> {
        // Only the retry can tell whether the deferred event is the last one, which is part of its fingerprint.
        if added.as_ref().is_err_and(Problem::is_interruption)
            && let Some(line) = self.key.take().and_then(|key| key.deferred_line())
        {
            added = added.map_err(|problem| problem.with("line", line));
        }
        self.advance_key(None, added.is_ok());
        let settled = self.collect_receipts(0).await;
        if self.published.published == 0
            && let Forbidden::Skip(Some(first)) = &self.forbidden
        {
            added = added.and(Err(first.clone()));
        }
        if let Err(mut problem) = settled.and(added) {
            if let Some(skipped) = self.published.skipped {
                problem = problem.with("skipped", skipped);
            }
            return Err(problem.with("published", self.published.published));
        }
        let mut response = respond(&self.published);
        if self.duplicates > 0 {
            response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
        }
        Ok(response)
    }

    /// Collects the available receipts and waits until at most `limit` are outstanding. Returns the first refusal, but
    /// keeps collecting after it.
    async fn collect_receipts(&mut self, limit: usize) -> Result<(), Problem> {
        self.receive(limit).await;
        let Some(problem) = self.refused.take() else { return Ok(()) };
        // The deferred event follows the refused one, so it must not be published.
        self.key = None;
        Err(problem)
    }

    /// The same, but it only records a refusal. This method is cancel safe.
    async fn receive(&mut self, limit: usize) {
        loop {
            let is_too_many = self.has_too_many(limit);
            let Some(&mut Open { line, bytes, ref mut publication }) = self.open.front_mut() else { break };
            let answer = match publication.receipt().now_or_never() {
                Some(answer) => answer,
                None if is_too_many => publication.receipt().await,
                None => break,
            };
            match answer {
                Ok((receipt, is_duplicate)) => {
                    self.published.add(&receipt);
                    self.duplicates += u64::from(is_duplicate);
                }
                Err(error) => {
                    let refused = self.skip_if_forbidden(line, error.into()).err();
                    self.refused = self.refused.take().or(refused);
                }
            }
            self.open.pop_front();
            self.in_flight.remove(bytes);
        }
    }
}

impl Published {
    fn add(&mut self, receipt: &Receipt) {
        self.published += 1;
        self.incomplete += u64::from(!receipt.complete);
        if !self.is_short && self.receipts.len() < MAX_LISTED_RECEIPTS {
            let Receipt { id, destinations: brokers, complete } = *receipt;
            self.receipts.push(ReceiptJson { id: id.to_string(), brokers, complete });
        }
    }
}
