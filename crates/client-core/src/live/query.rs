//! The handle of a live query, and the task that reads its table.

use super::channel::Channel;
use super::intake::Intake;
use super::{limiting_setting, wake_after};
use crate::{Client, ClientError};
use enroute_filter::Filter;
use enroute_live::{Change, Query, Reader, ReaderId, Reply, Request, TableOptions, Warning, check_table_name};
use enroute_types::rights::required_label;
use enroute_types::{RejectionKind, ask_filter};
use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tracing::Instrument;

/// The longest wait for the broker to accept the message that ends a query.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The table that a live query reads.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Source {
    /// A table that runs inside the query, and subscribes with the client's rights.
    Private(TableOptions),
    /// A table that some client or broker in the network serves under this name.
    Named(String),
}

impl Source {
    /// Returns a private table with the default options. Convert [`TableOptions`] to set others.
    pub fn private(scope: Filter, key: impl Into<String>) -> Source {
        Source::Private(TableOptions::new(scope, key))
    }

    /// Returns the table of this name.
    pub fn named(name: impl Into<String>) -> Source {
        Source::Named(name.into())
    }
}

impl From<TableOptions> for Source {
    fn from(options: TableOptions) -> Source {
        Source::Private(options)
    }
}

/// The changes of a query's result, returned by [`Client::live`]. It implements [`Stream`]. Dropping it ends the query.
///
/// An application that reads slowly skips intermediate states of a row, but always gets the latest one.
#[derive(Debug)]
#[must_use = "dropping it ends the query"]
pub struct LiveQuery {
    batches: mpsc::Receiver<Vec<Change>>,
    batch: std::vec::IntoIter<Change>,
    ended: Arc<OnceLock<ClientError>>,
    task: JoinHandle<()>,
}

impl Client {
    /// Starts a [live query](crate::live). It reports the matching rows, then [`Change::Ready`], and then their
    /// changes. A named table need not run yet: the query reports [`Change::Stale`] until it does.
    ///
    /// # Errors
    /// As [`Client::subscribe`]. An invalid option is a refusal of the kind [`RejectionKind::InvalidArgument`].
    pub async fn live(&self, source: Source, query: Query) -> Result<LiveQuery, ClientError> {
        start(self.clone(), source, query).await
    }
}

/// The future is boxed, so that it is compiled once instead of in every program that calls [`Client::live`].
fn start(client: Client, source: Source, query: Query) -> BoxFuture<'static, Result<LiveQuery, ClientError>> {
    Box::pin(async move {
        query.check().map_err(ClientError::invalid)?;
        let id = ReaderId(rand::random_range(1..=i64::MAX));
        let table = match source {
            Source::Private(mut options) => {
                options.max_readers = options.max_readers.min(1);
                TableLink::Private(Box::new(Intake::private(&client, options).await?))
            }
            Source::Named(name) => {
                check_table_name(&name).map_err(ClientError::invalid)?;
                let mut channel = Channel::open(&client, id.filter(&name), ask_filter(&name)).await?;
                // The table ignores this, but the broker refuses it if the client may not ask.
                channel.send_confirmed(Request::Close.to_event(&name, id)).await?;
                TableLink::Named(name, channel)
            }
        };
        let (sender, batches) = mpsc::channel(1);
        let ended = Arc::new(OnceLock::new());
        let task = QueryTask { id, table, reader: Reader::new(query), changes: Vec::new(), started: Instant::now() };
        let task = tokio::spawn(task.run(sender, ended.clone()).in_current_span());
        Ok(LiveQuery { batches, batch: Vec::new().into_iter(), ended, task })
    })
}

impl LiveQuery {
    /// Waits for the next change. Returns `None` when the query has [ended](LiveQuery::ended). This method is cancel
    /// safe.
    pub async fn next(&mut self) -> Option<Change> {
        StreamExt::next(self).await
    }

    /// Returns the next change if it has already arrived.
    pub fn try_next(&mut self) -> Option<Change> {
        self.batch.next().or_else(|| {
            self.batch = self.batches.try_recv().ok()?.into_iter();
            self.batch.next()
        })
    }

    /// The reason why the query has ended, if it has: the session has ended, access rules no longer permit it, or the
    /// table has refused it. Buffered changes can still be read.
    pub fn ended(&self) -> Option<ClientError> {
        self.ended.get().cloned()
    }

    /// Ends the query, and waits until the message that frees its place at a named table is sent. Dropping the query
    /// does not wait.
    pub async fn close(self) {
        drop(self.batches);
        let _ = self.task.await;
    }
}

impl Stream for LiveQuery {
    type Item = Change;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Change>> {
        if self.batch.len() == 0 {
            self.batch = ready!(self.batches.poll_recv(context)).unwrap_or_default().into_iter();
        }
        Poll::Ready(self.batch.next())
    }
}

enum TableLink {
    Private(Box<Intake>),
    Named(String, Channel),
}

impl TableLink {
    /// Waits for a reply from a named table, or until a private table needs a turn. Cancel safe.
    async fn next(&mut self) -> Result<Option<Reply>, ClientError> {
        match self {
            TableLink::Named(_, channel) => Ok(match channel.next().await? {
                Some(event) => Reply::from_event(&event),
                // The reader's own reconnect has the same remedy as the table's.
                None => Some(Reply::Started),
            }),
            TableLink::Private(intake) => {
                let delay = intake.table.next_wake();
                tokio::select! {
                    result = intake.changed() => result.map(|()| None),
                    () = wake_after(delay) => Ok(None),
                }
            }
        }
    }
}

struct QueryTask {
    id: ReaderId,
    table: TableLink,
    reader: Reader,
    /// The changes that wait for room in the application's queue. The reader asks for no more until they have gone.
    changes: Vec<Change>,
    started: Instant,
}

impl QueryTask {
    async fn run(mut self, batches: mpsc::Sender<Vec<Change>>, ended: Arc<OnceLock<ClientError>>) {
        let result = self.read(&batches).await;
        let QueryTask { id, table, changes, .. } = self;
        if let TableLink::Named(name, mut channel) = table {
            let _ = timeout(CLOSE_TIMEOUT, channel.send_confirmed(Request::Close.to_event(&name, id))).await;
        }
        if let Err(error) = result {
            ended.get_or_init(|| error);
            if !changes.is_empty() {
                let _ = batches.send(changes).await;
            }
        }
    }

    /// Runs until the application drops the query, or until it fails. No batch is empty.
    async fn read(&mut self, batches: &mpsc::Sender<Vec<Change>>) -> Result<(), ClientError> {
        loop {
            tokio::task::coop::consume_budget().await;
            self.turn()?;
            let has_changes = !self.changes.is_empty();
            let delay = self.reader.next_wake().saturating_sub(self.started.elapsed());
            tokio::select! {
                () = batches.closed() => return Ok(()),
                Ok(room) = batches.reserve(), if has_changes => room.send(std::mem::take(&mut self.changes)),
                () = wake_after(Some(delay)), if !has_changes => {}
                reply = self.table.next() => self.on_reply(reply?)?,
            }
        }
    }

    /// Sends the ask that is due, and lets a private table do its work.
    fn turn(&mut self) -> Result<(), ClientError> {
        let now = self.started.elapsed();
        if let TableLink::Named(_, channel) = &self.table {
            self.reader
                .set_label(channel.narrowed().as_ref().and_then(required_label))
                .map_err(ClientError::invalid)?;
        }
        let ask = if self.changes.is_empty() { self.reader.poll(now, &mut self.changes) } else { None };
        match &mut self.table {
            TableLink::Named(name, channel) => {
                if let Some(ask) = ask {
                    channel.send(Request::Ask(ask).to_event(name, self.id));
                }
                Ok(())
            }
            TableLink::Private(intake) => {
                self.changes.extend(intake.update().map(|scope| Change::Warning(Warning::Narrowed(scope))));
                let repeated = ask.and_then(|ask| intake.table.request(self.id, Request::Ask(ask)));
                let served = intake.table.serve().pop().map(|(_, reply)| reply);
                self.on_reply(served.or(repeated))
            }
        }
    }

    fn on_reply(&mut self, reply: Option<Reply>) -> Result<(), ClientError> {
        match reply {
            Some(Reply::Page(page)) => _ = self.reader.on_page(&page, self.started.elapsed(), &mut self.changes),
            Some(Reply::Started) => self.reader.ask_again(),
            Some(Reply::Refused(reason)) => {
                let setting = limiting_setting(&reason).map(|name| format!(" (its setting `{name}`)"));
                return Err(RejectionKind::InUse.refusal(reason + &setting.unwrap_or_default()).into());
            }
            None => {}
        }
        Ok(())
    }
}
