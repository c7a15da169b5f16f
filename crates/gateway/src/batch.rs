//! Events of one request on their way, and what has become of them.

use crate::access::Caller;
use crate::problem::Problem;
use crate::{json, topics};
use axum::response::Response;
use enroute_filter::Event;
use enroute_protocol::Receipt;
use enroute_session::{Client, Mode, Publication};
use futures::FutureExt;
use serde::Serialize;
use std::collections::VecDeque;

/// Receipts of one request that may be outstanding.
const WINDOW: usize = 256;
/// Receipts that an answer lists.
const LISTED: usize = 1_000;

/// Publications in their order.
pub(crate) struct Batch<'c> {
    client: &'c Client,
    caller: Caller,
    mode: Mode,
    /// Those without a receipt, and the line in which each event begins.
    open: VecDeque<(u64, Publication)>,
    published: Published,
}

/// The answer.
#[derive(Debug, Default, Serialize)]
struct Published {
    /// How many events were published.
    published: u64,
    /// Of these, those that went out before all brokers had said what they want.
    incomplete: u64,
    /// Those of the first events.
    receipts: Vec<ReceiptJson>,
    /// What was not taken as it was written.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct ReceiptJson {
    id: String,
    /// To how many other brokers it was sent.
    brokers: u32,
    complete: bool,
}

impl Batch<'_> {
    pub(crate) fn new(client: &Client, caller: Caller, mode: Mode) -> Batch<'_> {
        Batch { client, caller, mode, open: VecDeque::new(), published: Published::default() }
    }

    /// Publishes one more event, if its publisher may. Waits while too many have no receipt.
    pub(crate) async fn add(&mut self, line: u64, event: Event) -> Result<(), Problem> {
        self.caller.publishes(&event).map_err(|problem| problem.with("line", line))?;
        if topics::is_contradictory(&event) {
            let problem =
                Problem::bad("topic", "the attribute `topic` disagrees with its levels `topic.l1`, `topic.l2`, …");
            return Err(problem.cure("use POST /v1/topics/TOPIC, which sets both").with("line", line));
        }
        let publication = self.client.publish_as_nowait(self.mode, event).await;
        let publication = publication.map_err(|error| Problem::from(&error).with("line", line))?;
        self.open.push_back((line, publication));
        self.settle(WINDOW).await
    }

    /// Notes what was not taken as it was written.
    pub(crate) fn warn(&mut self, warnings: impl IntoIterator<Item = String>) {
        self.published.warnings.extend(warnings);
    }

    /// Waits for all receipts. What was handed over is published, whatever was wrong behind it.
    pub(crate) async fn finish(mut self, added: Result<(), Problem>) -> Result<Response, Problem> {
        let settled = self.settle(0).await;
        let published = self.published.published;
        settled.and(added).map_err(|problem| problem.with("published", published))?;
        Ok(json(&self.published))
    }

    /// Takes the receipts that are here, and waits until no more than so many are not; the first refusal, after which the others still
    /// get theirs.
    async fn settle(&mut self, most: usize) -> Result<(), Problem> {
        let mut refused = None;
        loop {
            let is_too_many = self.open.len() > most;
            let Some((line, publication)) = self.open.front_mut() else { break };
            let answer = match publication.now_or_never() {
                Some(answer) => answer,
                None if is_too_many => publication.await,
                None => break,
            };
            match answer {
                Ok(receipt) => self.published.add(&receipt),
                Err(error) => refused = refused.or(Some(Problem::from(&error).with("line", *line))),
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
        if self.receipts.len() < LISTED {
            let Receipt { id, destinations: brokers, complete } = *receipt;
            self.receipts.push(ReceiptJson { id: id.to_string(), brokers, complete });
        }
    }
}
