//! Publishes the events of one request and collects their receipts.

use crate::access::Caller;
use crate::http::json;
use crate::problem::Problem;
use crate::topics;
use axum::response::Response;
use enroute_filter::Event;
use enroute_protocol::Receipt;
use enroute_session::{Client, Mode, Publication};
use futures::FutureExt;
use serde::Serialize;
use std::collections::VecDeque;

/// Maximum outstanding receipts per request.
const MAX_PENDING_RECEIPTS: usize = 256;
/// Maximum receipts listed in a response.
const MAX_LISTED_RECEIPTS: usize = 1_000;
/// Maximum warnings listed in a response. A body may be endless.
const MAX_LISTED_WARNINGS: usize = 1_000;

/// The publications of one request, in order.
pub(crate) struct Batch<'c> {
    client: &'c Client,
    caller: Caller,
    mode: Mode,
    /// Publications awaiting a receipt, each with the line on which its event starts.
    open: VecDeque<(u64, Publication)>,
    published: Published,
}

/// The response body.
#[derive(Debug, Default, Serialize)]
struct Published {
    /// Number of events published.
    published: u64,
    /// Number of events published before subscriptions were synchronised with all brokers.
    incomplete: u64,
    /// The receipts of the first events.
    receipts: Vec<ReceiptJson>,
    /// Values that were dropped or altered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct ReceiptJson {
    id: String,
    /// Number of other brokers that the event was sent to.
    brokers: u32,
    complete: bool,
}

impl Batch<'_> {
    pub(crate) fn new(client: &Client, caller: Caller, mode: Mode) -> Batch<'_> {
        Batch { client, caller, mode, open: VecDeque::new(), published: Published::default() }
    }

    /// Authorises and publishes one event. Waits while too many receipts are outstanding.
    pub(crate) async fn add(&mut self, line: u64, event: Event) -> Result<(), Problem> {
        self.caller.authorize_publish(&event).map_err(|problem| problem.with("line", line))?;
        if topics::is_contradictory(&event) {
            let problem =
                Problem::bad("topic", "the attribute `topic` disagrees with its levels `topic.l1`, `topic.l2`, …");
            return Err(problem.hint("use POST /v1/topics/TOPIC, which sets both").with("line", line));
        }
        let publication = self.client.publish_as_nowait(self.mode, event).await;
        let publication = publication.map_err(|error| Problem::from(error).with("line", line))?;
        self.open.push_back((line, publication));
        self.collect_receipts(MAX_PENDING_RECEIPTS).await
    }

    /// Adds warnings to the response.
    pub(crate) fn warn(&mut self, warnings: impl IntoIterator<Item = String>) {
        let room = MAX_LISTED_WARNINGS - self.published.warnings.len();
        self.published.warnings.extend(warnings.into_iter().take(room));
    }

    /// Waits for all receipts. Events that were already added stay published, even if a later one failed.
    pub(crate) async fn finish(mut self, added: Result<(), Problem>) -> Result<Response, Problem> {
        let settled = self.collect_receipts(0).await;
        let published = self.published.published;
        settled.and(added).map_err(|problem| problem.with("published", published))?;
        Ok(json(&self.published))
    }

    /// Collects the available receipts and waits until at most `limit` are outstanding. Returns the first refusal, but
    /// keeps collecting after it.
    async fn collect_receipts(&mut self, limit: usize) -> Result<(), Problem> {
        let mut refused = None;
        loop {
            let is_too_many = self.open.len() > limit;
            let Some((line, publication)) = self.open.front_mut() else { break };
            let answer = match publication.now_or_never() {
                Some(answer) => answer,
                None if is_too_many => publication.await,
                None => break,
            };
            match answer {
                Ok(receipt) => self.published.add(&receipt),
                Err(error) => refused = refused.or(Some(Problem::from(error).with("line", *line))),
            }
            self.open.pop_front();
        }
        refused.map_or(Ok(()), Err)
    }
}

impl Published {
    fn add(&mut self, receipt: &Receipt) {
        self.published += 1;
        self.incomplete += u64::from(!receipt.complete);
        if self.receipts.len() < MAX_LISTED_RECEIPTS {
            let Receipt { id, destinations: brokers, complete } = *receipt;
            self.receipts.push(ReceiptJson { id: id.to_string(), brokers, complete });
        }
    }
}
