//! Filter sets: one durable queue with many named filters, such as the alerts that users define.
//!
//! ```no_run
//! # async fn example(client: enroute_client_core::Client) -> Result<(), Box<dyn std::error::Error>> {
//! let alerts = client.filter_set("alerts").await?;
//! alerts.put("ann/17", "dest = 'SFO' AND dep_delay >= 60".parse()?).await?;
//! let mut worker = alerts.consumer().await?;
//! while let Some(message) = worker.next().await {
//!     let message = message?;
//!     println!("{:?}: {}", message.matched(), message.event().to_json());
//!     message.ack().await?;
//! }
//! # Ok(())
//! # }
//! ```

mod replace;

pub use enroute_types::{FilterPage, NamedFilter, RefusedFilter};
pub use replace::ReplaceReport;

use crate::client::unexpected;
use crate::consume::handle::count;
use crate::consumer::ConsumerBuilder;
use crate::{Client, ClientError, DurableHandle, Subscribed};
use enroute_filter::{Event, Filter};
use enroute_types::{Command, DurableOptions, Refusal, RejectionKind, Reply, SetCommand};
use std::collections::VecDeque;
use std::sync::Arc;

/// A request ends at this many filters or bytes, so that it takes the broker only a few milliseconds.
const BATCH_FILTERS: usize = 256;
const BATCH_BYTES: usize = 32 << 10;
/// The largest encoded filter that fits into a request after a full batch.
const MAX_FILTER_BYTES: usize = 384 << 10;
/// The client's other requests wait behind these batches while the broker throttles an import.
const BATCHES_IN_FLIGHT: usize = 4;

/// The name of a filter set and a session with its home. The set need not exist yet.
///
/// The broker matches each event once, when it stores it. An edit therefore never changes the messages that wait.
///
/// Every method fails with [`ClientError::Refused`] if the broker refuses, and with
/// [`ClientError::Disconnected`] if the connection is lost. It is safe to repeat an edit then.
#[derive(Clone, Debug)]
pub struct FilterSet(DurableHandle);

/// The result of [`FilterSet::put_many`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "some filters may have been refused"]
#[non_exhaustive]
pub struct PutReport {
    /// The number of filters that are stored, including those that the set already had.
    pub stored: u64,
    /// The other filters.
    pub refused: Vec<RefusedFilter>,
    /// How far the stored filters have propagated.
    pub subscribed: Subscribed,
}

impl Client {
    /// Finds the home of a filter set, and returns a handle to edit or consume it. If no broker stores the name, the
    /// handle refers to this client's broker, which needs a data directory.
    ///
    /// # Errors
    /// As [`Client::durable_handle`].
    pub async fn filter_set(&self, name: &str) -> Result<FilterSet, ClientError> {
        self.durable_handle(name).await.map(FilterSet)
    }
}

impl From<DurableHandle> for FilterSet {
    fn from(handle: DurableHandle) -> FilterSet {
        FilterSet(handle)
    }
}

impl FilterSet {
    /// The set's name.
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// The set as a durable subscription, to inspect, update, purge or delete it. It cannot seek to earlier events.
    pub fn queue(&self) -> &DurableHandle {
        &self.0
    }

    /// Creates the set. This is needed only to choose options, because putting or consuming creates it too. If it exists
    /// and a given value differs, the broker refuses with [`RejectionKind::AlreadyExists`]. A set that has had neither
    /// options nor filters takes the values instead, so a worker may start first.
    ///
    /// The set accepts only filters that `within` covers, and only clients that may read all events of `within`. By
    /// default, those are the events that this client may read.
    pub async fn create(&self, within: Option<Filter>, options: DurableOptions) -> Result<Subscribed, ClientError> {
        Subscribed::from_reply(self.send(SetCommand::Create { within, options }).await?)
    }

    /// Creates the set without options for a user of a gateway, who may read only some events.
    #[doc(hidden)]
    pub async fn open_within(&self, readable: Filter) -> Result<Subscribed, ClientError> {
        Subscribed::from_reply(self.send(SetCommand::Open { readable }).await?)
    }

    /// Adds a filter, or replaces the one of this name, which has 1 to 255 bytes. Returns when the filter is stored and
    /// active at all reachable brokers, or after 10 s.
    pub async fn put(&self, name: &str, filter: Filter) -> Result<Subscribed, ClientError> {
        let mut report = self.put_many(vec![(name.to_owned(), filter)]).await?;
        report.refused.pop().map_or(Ok(report.subscribed), |refused| Err(refused.reason.into()))
    }

    /// Like [`put`](FilterSet::put), for any number of filters in order. A refused filter is named in the report, and
    /// does not affect the others. After an error, some of the filters may be stored.
    pub async fn put_many(&self, filters: Vec<(String, Filter)>) -> Result<PutReport, ClientError> {
        let (total, mut rest) = (filters.len(), filters.into_iter());
        let (mut refused, mut pending) = (Vec::new(), VecDeque::new());
        if total == 0 {
            self.create(None, DurableOptions::default()).await?;
        }
        loop {
            while rest.len() > 0 && pending.len() < BATCHES_IN_FLIGHT {
                pending.push_back(self.send(SetCommand::Put(next_batch(&mut rest, &mut refused).into())));
            }
            let Some(reply) = pending.pop_front() else { break };
            match reply.await? {
                Reply::RefusedFilters(more) => refused.extend(more),
                reply => return Err(unexpected(reply)),
            }
        }
        let subscribed = Subscribed::from_reply(self.send(SetCommand::Confirm).await?)?;
        Ok(PutReport { stored: total.saturating_sub(refused.len()) as u64, refused, subscribed })
    }

    /// Removes a filter, and returns whether the set had it. Messages that already wait still list its name.
    pub async fn remove(&self, name: &str) -> Result<bool, ClientError> {
        Ok(count(self.send(SetCommand::Remove { name: name.into() }).await?)? > 0)
    }

    /// Returns one page of the filters whose names start with `prefix`: at most `limit`, 1,000 filters or about 1 MiB.
    /// For the next page, pass [`FilterPage::next`] as `after`.
    pub async fn list(&self, prefix: &str, after: Option<&str>, limit: u32) -> Result<FilterPage, ClientError> {
        match self.send(SetCommand::List { prefix: prefix.into(), after: after.map(Into::into), limit }).await? {
            Reply::FilterPage(page) => Ok(page),
            reply => Err(unexpected(reply)),
        }
    }

    /// Returns the sorted names of the filters that match an event, without publishing it.
    pub async fn matches(&self, event: &Event) -> Result<Vec<Arc<str>>, ClientError> {
        let mut all = Vec::new();
        loop {
            let response =
                self.send(SetCommand::Match { event: Some(event.clone()), after: all.last().cloned() }).await?;
            let Reply::Matched { names, has_more } = response else {
                return Err(unexpected(response));
            };
            all.extend(names);
            if !has_more {
                return Ok(all);
            }
        }
    }

    /// Returns a builder for a [shared](ConsumerBuilder::shared) consumer, whose messages list the filters that have
    /// [matched](crate::consumer::Message::matched).
    pub fn consumer(&self) -> ConsumerBuilder {
        ConsumerBuilder::for_set(self.clone())
    }

    /// Sends a command now, so that commands keep their order.
    fn send(&self, command: SetCommand) -> impl Future<Output = Result<Reply, ClientError>> + Send + use<> {
        let command = Command::FilterSet { name: self.name().into(), command: Box::new(command) };
        self.0.client().execute_pipelined(command)
    }
}

/// Takes the filters of one request. Those that would make the broker refuse the whole request go to `refused`.
fn next_batch(rest: &mut impl Iterator<Item = (String, Filter)>, refused: &mut Vec<RefusedFilter>) -> Vec<NamedFilter> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while batch.len() < BATCH_FILTERS
        && bytes < BATCH_BYTES
        && let Some((name, filter)) = rest.next()
    {
        let named = NamedFilter::new(name, filter);
        match checked_size(&named) {
            Ok(size) => {
                bytes += size;
                batch.push(named);
            }
            Err(reason) => refused.push(named.refused(reason)),
        }
    }
    batch
}

fn checked_size(named: &NamedFilter) -> Result<usize, Refusal> {
    named.check_name()?;
    let encoded = named.filter.to_bytes();
    if encoded.len() > MAX_FILTER_BYTES {
        return Err(Refusal::Limit { what: "bytes of a filter in a set".into(), limit: MAX_FILTER_BYTES as u64 });
    }
    // The filter may have been parsed with higher limits than a broker accepts.
    Filter::from_bytes(&encoded).map_err(|error| RejectionKind::InvalidArgument.refusal(error))?;
    Ok(named.name.len() + encoded.len())
}
