//! A session, with the broker that it may have embedded.

use crate::consumer::{Consumer, ConsumerState, GapFields, Message, gap_fields};
use crate::encode;
use crate::event::Event;
use crate::failure::Failure;
use crate::filter::Filter;
use crate::live::{LiveQuery, QueryFields, QueryState, TableFields};
use crate::operation::{Operation, spawn};
use crate::outbox::Outbox;
use crate::runtime::{ProcessBound, runtime};
use enroute_client::consumer::ConsumerBuilder;
use enroute_client::filter_set::FilterSet;
use enroute_client::{
    Answers, ConnectionState, DurableOptions, Mode, Publication, Publisher, Receipt, ResumeToken, StartPosition,
    WhenFull, chain_digest,
};
use enroute_node::Node;
use futures::FutureExt;
use futures::future::join_all;
use parking_lot::Mutex;
use pyo3::prelude::*;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::Mutex as AsyncMutex;

/// The values of `Route` in `_options.py`. The only other one stands for the idempotent producer.
const MODES: [Mode; 3] = [Mode::BestEffort, Mode::Reliable, Mode::Durable];

pub(crate) struct Session {
    pub(crate) client: enroute_client::Client,
    /// The filter sets whose homes are known.
    pub(crate) filter_sets: Mutex<HashMap<String, FilterSet>>,
    node: Option<Node>,
    outbox: Outbox,
    producer: AsyncMutex<Option<Publisher>>,
    /// Separate from `outbox`, so that the code which numbers the events is the one that learns of a failure.
    producer_outbox: Outbox,
    consumers: Mutex<Vec<Weak<ConsumerState>>>,
    queries: Mutex<Vec<Weak<QueryState>>>,
    is_closed: AtomicBool,
}

impl Session {
    /// Waits for the receipts of all queued events, and returns the rest of the time.
    async fn flush_within(&self, timeout: Duration) -> Result<Duration, Failure> {
        let began = std::time::Instant::now();
        let receipts = async {
            self.outbox.flush().await?;
            self.producer_outbox.flush().await
        };
        let late = |_| Failure::new("not_uploaded", "this client's broker has not stored the queued events yet");
        tokio::time::timeout(timeout, receipts).await.map_err(late)??;
        Ok(timeout.saturating_sub(began.elapsed()))
    }

    fn outbox(&self, route: usize) -> &Outbox {
        if route < MODES.len() { &self.outbox } else { &self.producer_outbox }
    }

    async fn send(&self, route: usize, event: enroute_client::Event) -> Result<Publication, Failure> {
        self.outbox(route).check()?;
        if let Some(mode) = MODES.get(route) {
            return Ok(self.client.publish_as_nowait(*mode, event).await?);
        }
        let mut producer = self.producer.lock().await;
        let producer = producer.as_mut().ok_or_else(|| Failure::new("closed", "the publisher has been replaced"))?;
        Ok(producer.publish_nowait(event).await?)
    }

    /// Starts a consumer. Python reports the session's losses instead of each consumer's.
    pub(crate) async fn start(&self, builder: ConsumerBuilder) -> Result<Consumer, Failure> {
        let state = ConsumerState::new(self.client.clone(), builder.ignore_losses().await?);
        track(&mut self.consumers.lock(), &state);
        Ok(Consumer::new(state))
    }

    fn node(&self) -> Result<&Node, Failure> {
        self.node.as_ref().ok_or_else(|| Failure::new("internal", "this client has no embedded broker"))
    }
}

/// Adds an object to those that end with the session, and forgets the dropped ones before the list grows.
fn track<T>(list: &mut Vec<Weak<T>>, object: &Arc<T>) {
    if list.len() == list.capacity() {
        list.retain(|object| object.strong_count() > 0);
    }
    list.push(Arc::downgrade(object));
}

pub(crate) fn duration(seconds: f64) -> Result<Duration, Failure> {
    Duration::try_from_secs_f64(seconds).map_err(Failure::invalid)
}

fn receipt_fields(
    receipt: Receipt,
    is_duplicate: bool,
    warnings: Vec<String>,
) -> (String, u32, bool, bool, Vec<String>) {
    (receipt.id.to_string(), receipt.destinations, receipt.complete, is_duplicate, warnings)
}

/// A position in the log: seconds before now, or a text such as an event id.
#[derive(FromPyObject)]
enum Position {
    Text(String),
    Ago(f64),
}

impl Position {
    fn for_replay(self) -> Result<ResumeToken, Failure> {
        match self {
            Position::Ago(seconds) => Ok(ResumeToken::ago(duration(seconds)?)),
            Position::Text(text) if text == "start" => Ok(ResumeToken::at(UNIX_EPOCH)),
            Position::Text(text) => match text.parse() {
                Ok(id) => Ok(ResumeToken::ago(Duration::ZERO).after(id)),
                Err(_) => text.parse().map_err(|_| {
                    Failure::invalid(format_args!(
                        "since is {text:?}, and not \"start\", an event id or a resume token"
                    ))
                }),
            },
        }
    }

    fn for_durable(self) -> Result<StartPosition, Failure> {
        match self {
            Position::Ago(seconds) => Ok(StartPosition::Ago(duration(seconds)?)),
            Position::Text(text) if text == "start" => Ok(StartPosition::Start),
            Position::Text(text) if text == "end" => Ok(StartPosition::End),
            Position::Text(text) => text.parse().map(StartPosition::Event).map_err(|_| {
                Failure::invalid(format_args!("start is {text:?}, and not \"start\", \"end\" or an event id"))
            }),
        }
    }
}

/// The result of `sharing` in `_options.py`.
#[derive(FromPyObject)]
pub(crate) struct Sharing(u16, Option<f64>, Option<String>);

impl Sharing {
    pub(crate) fn apply(self, mut builder: ConsumerBuilder) -> Result<ConsumerBuilder, Failure> {
        let Sharing(max_in_flight, ack_wait, key) = self;
        if let Some(seconds) = ack_wait {
            builder = builder.ack_wait(duration(seconds)?);
        }
        if let Some(key) = &key {
            builder = builder.key(key);
        }
        Ok(builder.max_in_flight(max_in_flight))
    }
}

/// The result of `durable_options` in `_options.py`.
#[derive(FromPyObject)]
pub(crate) struct DurableFields(Option<String>, Option<u8>, Option<f64>, Option<f64>);

impl DurableFields {
    pub(crate) fn into_options(self) -> Result<DurableOptions, Failure> {
        let DurableFields(key, max_attempts, backoff, max_backoff) = self;
        let mut options = DurableOptions::default();
        options.key = key.map(Into::into);
        options.max_attempts = max_attempts;
        options.backoff = backoff.map(duration).transpose()?;
        options.max_backoff = max_backoff.map(duration).transpose()?;
        Ok(options)
    }
}

#[pyclass(frozen, module = "enroute_pubsub._native")]
pub(crate) struct Client(ProcessBound<Arc<Session>>);

impl Client {
    pub(crate) fn new(client: enroute_client::Client, node: Option<Node>) -> Client {
        Client(ProcessBound::new(Arc::new(Session {
            client,
            filter_sets: Mutex::default(),
            node,
            outbox: Outbox::default(),
            producer: AsyncMutex::default(),
            producer_outbox: Outbox::default(),
            consumers: Mutex::default(),
            queries: Mutex::default(),
            is_closed: AtomicBool::new(false),
        })))
    }

    pub(crate) fn session(&self) -> Result<Arc<Session>, Failure> {
        let session = self.0.get()?;
        if session.is_closed.load(Ordering::Relaxed) {
            return Err(Failure::new("closed", "the client has been closed"));
        }
        Ok(session.clone())
    }
}

#[pymethods]
impl Client {
    fn publish(
        &self,
        route: usize,
        data: &Bound<'_, PyAny>,
        payload: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Operation> {
        let session = self.session()?;
        let (event, warnings) = encode::outgoing(&session.client, data, payload)?;
        Ok(Operation::new(async move {
            let receipt = session.send(route, event).await?.await?;
            // The broker no longer knows the id of a producer's event that it already had.
            let is_duplicate = route >= MODES.len() && receipt.id.sequence == 0;
            Ok(receipt_fields(receipt, is_duplicate, warnings))
        }))
    }

    /// Publishes with an idempotency key. `untraced` identifies the content, because a retry has a new trace context.
    fn publish_once(
        &self,
        key: &str,
        data: &Bound<'_, PyAny>,
        untraced: &Bound<'_, PyAny>,
        payload: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Operation> {
        let session = self.session()?;
        let (event, warnings) = encode::outgoing(&session.client, data, payload)?;
        let fingerprint = chain_digest(0, encode::event(untraced, payload)?.without_markers().as_bytes());
        session.outbox.check()?;
        let storing = session.client.publish_once_with(key, fingerprint, event);
        Ok(Operation::new(async move {
            let stored = storing.await?;
            Ok(receipt_fields(stored.receipt, stored.is_duplicate, warnings))
        }))
    }

    /// Queues an event. Returns an operation only if the queue is full, which saves most calls the cost of waiting.
    fn queue(
        &self,
        route: usize,
        data: &Bound<'_, PyAny>,
        payload: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Option<Operation>> {
        let session = self.session()?;
        let (event, _) = encode::outgoing(&session.client, data, payload)?;
        let mut queueing = Box::pin(async move {
            let publication = session.send(route, event).await?;
            session.outbox(route).push(publication);
            Ok::<_, Failure>(())
        });
        let _runtime = runtime()?.enter();
        match queueing.as_mut().now_or_never() {
            Some(result) => Ok(result.map(|()| None)?),
            None => Ok(Some(Operation::unit(queueing))),
        }
    }

    fn flush(&self, route: usize) -> Result<Operation, Failure> {
        let session = self.session()?;
        Ok(Operation::unit(async move { session.outbox(route).flush().await }))
    }

    fn wait_uploaded(&self, seconds: f64) -> Result<Operation, Failure> {
        let session = self.session()?;
        let timeout = duration(seconds)?;
        Ok(Operation::unit(async move {
            let remaining = session.flush_within(timeout).await?;
            Ok(session.client.wait_uploaded(remaining).await?)
        }))
    }

    fn sync(&self, seconds: f64) -> Result<Operation, Failure> {
        let session = self.session()?;
        let timeout = duration(seconds)?;
        Ok(Operation::new(async move {
            let remaining = session.flush_within(timeout).await?;
            let synced = session.client.sync(remaining).await?;
            Ok((synced.waiting, synced.delayed_sources))
        }))
    }

    /// Claims a producer id in place of the previous one, and returns the number of its stored events.
    fn publisher(&self, name: String, allow_failover: bool) -> Result<Operation, Failure> {
        let session = self.session()?;
        Ok(Operation::new(async move {
            let mut slot = session.producer.lock().await;
            session.producer_outbox.flush().await?;
            *slot = None;
            let producer = slot.insert(session.client.publisher(&name).await?);
            if allow_failover {
                producer.allow_failover();
            }
            Ok(producer.last())
        }))
    }

    fn subscribe(
        &self,
        name: &str,
        filter: &Filter,
        capacity: usize,
        when_full: Option<&str>,
    ) -> Result<Operation, Failure> {
        let when_full = match when_full {
            None => WhenFull::KeepDurable,
            Some("drop_oldest") => WhenFull::DropOldest,
            Some("drop_newest") => WhenFull::DropNewest,
            Some("block") => WhenFull::HoldUp,
            _ => return Err(Failure::invalid("when_full must be drop_oldest, drop_newest or block")),
        };
        let session = self.session()?;
        let mut builder = session.client.consumer(filter.parsed()).name(name).when_full(when_full);
        if when_full != WhenFull::HoldUp {
            builder = builder.capacity(capacity);
        }
        Ok(Operation::new(async move { session.start(builder).await }))
    }

    fn replay(&self, name: String, filter: &Filter, since: Position) -> Result<Operation, Failure> {
        let session = self.session()?;
        let builder = session.client.consumer(filter.parsed()).name(&name).resume(since.for_replay()?);
        Ok(Operation::new(async move { session.start(builder).await }))
    }

    fn live(&self, table: TableFields<'_>, query: QueryFields<'_>) -> Result<Operation, Failure> {
        let session = self.session()?;
        let source = table.into_source()?;
        let query = query.into_query()?;
        Ok(Operation::new(async move {
            let state = QueryState::new(session.client.live(source, query).await?);
            track(&mut session.queries.lock(), &state);
            Ok(LiveQuery(ProcessBound::new(state)))
        }))
    }

    fn durable(
        &self,
        name: String,
        filter: Option<&Filter>,
        force: bool,
        since: Option<f64>,
    ) -> Result<Operation, Failure> {
        let (session, filter) = (self.session()?, filter.map(Filter::parsed));
        let since = since.map(duration).transpose()?;
        Ok(Operation::new(async move {
            let mut builder = session.client.durable_handle(&name).await?.force(force).consumer(filter);
            if let Some(age) = since {
                builder = builder.since(age);
            }
            session.start(builder).await
        }))
    }

    fn shared(
        &self,
        name: String,
        filter: Option<&Filter>,
        force: bool,
        sharing: Sharing,
    ) -> Result<Operation, Failure> {
        let (session, filter) = (self.session()?, filter.map(Filter::parsed));
        Ok(Operation::new(async move {
            let handle = session.client.durable_handle(&name).await?.force(force);
            session.start(sharing.apply(handle.consumer(filter).shared())?).await
        }))
    }

    fn group(&self, name: String, filter: &Filter, sharing: Sharing) -> Result<Operation, Failure> {
        let session = self.session()?;
        let builder = sharing.apply(session.client.consumer(filter.parsed()).group(&name))?;
        Ok(Operation::new(async move { session.start(builder).await }))
    }

    fn create_durable(
        &self,
        name: String,
        filter: &Filter,
        start: Position,
        options: DurableFields,
    ) -> Result<Operation, Failure> {
        let (session, filter) = (self.session()?, filter.parsed());
        let (start, options) = (start.for_durable()?, options.into_options()?);
        Ok(Operation::unit(async move {
            session.client.durable_handle(&name).await?.create(filter, start, options).await?;
            Ok(())
        }))
    }

    fn durable_info(&self, name: String) -> Result<Operation, Failure> {
        let session = self.session()?;
        Ok(Operation::new(async move {
            let info = session.client.durable_handle(&name).await?.show().await?;
            serde_json::to_string(&info).map_err(|error| Failure::new("internal", error))
        }))
    }

    fn delete_durable(&self, name: String) -> Result<Operation, Failure> {
        let session = self.session()?;
        session.filter_sets.lock().remove(&name);
        Ok(Operation::unit(async move { Ok(session.client.delete_durable(&name).await?) }))
    }

    fn request(
        &self,
        data: &Bound<'_, PyAny>,
        payload: Option<&Bound<'_, PyAny>>,
        timeout: f64,
    ) -> PyResult<Operation> {
        let (session, timeout) = (self.session()?, duration(timeout)?);
        let (event, _) = encode::outgoing(&session.client, data, payload)?;
        Ok(Operation::new(async move { Ok(Event(session.client.request(event, timeout).await?.unshared())) }))
    }

    fn request_all(&self, data: &Bound<'_, PyAny>, payload: Option<&Bound<'_, PyAny>>) -> PyResult<Operation> {
        let session = self.session()?;
        let (event, _) = encode::outgoing(&session.client, data, payload)?;
        Ok(Operation::new(async move {
            Ok(Replies(ProcessBound::new(Arc::new(AsyncMutex::new(session.client.request_all(event).await?)))))
        }))
    }

    fn reply(
        &self,
        request: &Message,
        data: &Bound<'_, PyAny>,
        payload: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Operation> {
        let (session, request) = (self.session()?, request.delivery.clone());
        let (event, _) = encode::outgoing(&session.client, data, payload)?;
        if !request.is_request() {
            return Err(Failure::invalid("the message is not a request: test is_request before replying").into());
        }
        Ok(Operation::unit(async move { Ok(session.client.reply(&request, event).await.map(drop)?) }))
    }

    fn advertise(&self, name: String, filter: &Filter) -> Result<Operation, Failure> {
        let (session, filter) = (self.session()?, filter.parsed());
        Ok(Operation::unit(async move { Ok(session.client.advertise(&name, filter).await.map(drop)?) }))
    }

    fn unadvertise(&self, name: String) -> Result<Operation, Failure> {
        let session = self.session()?;
        Ok(Operation::unit(async move { Ok(session.client.unadvertise(&name).await?) }))
    }

    fn status(&self) -> Result<Operation, Failure> {
        let session = self.session()?;
        Ok(Operation::new(async move { Ok(session.client.status_json().await?) }))
    }

    fn connected(&self) -> Result<Operation, Failure> {
        let session = self.session()?;
        Ok(Operation::unit(async move { Ok(session.client.connected().await.map(drop)?) }))
    }

    /// The fields of `Connection` in `_model.py`.
    fn connection(&self) -> Result<ConnectionFields, Failure> {
        let status = self.0.get()?.client.connection().borrow().clone();
        let state = match status.state() {
            ConnectionState::Connected => "connected",
            ConnectionState::Closed => "closed",
            _ => "connecting",
        };
        let (broker, error) = (status.broker().map(|id| id.to_string()), status.last_error().map(ToString::to_string));
        Ok((state, broker, status.interruptions(), status.lost(), error))
    }

    fn delayed_sources(&self) -> Result<Vec<String>, Failure> {
        let connection = self.0.get()?.client.connection();
        Ok(connection.borrow().delayed_sources().map(|source| source.to_string()).collect())
    }

    /// The gaps that no subscription has returned.
    fn take_gaps(&self) -> Result<Vec<GapFields>, Failure> {
        let client = &self.0.get()?.client;
        Ok(std::iter::from_fn(|| client.try_next_gap()).map(gap_fields).collect())
    }

    fn addresses(&self) -> Result<Vec<String>, Failure> {
        Ok(self.0.get()?.node()?.addresses().iter().map(ToString::to_string).collect())
    }

    fn peer_id(&self) -> Result<String, Failure> {
        Ok(self.0.get()?.node()?.peer_id().to_string())
    }

    fn joined(&self, brokers: usize) -> Result<Operation, Failure> {
        let session = self.session()?;
        Ok(Operation::unit(async move { Ok(session.node()?.joined(brokers).await?) }))
    }

    /// Starts to close in the background. The operation waits for the end, and reports the events that have failed.
    fn close(&self) -> Result<Operation, Failure> {
        let session = self.0.get()?.clone();
        session.is_closed.store(true, Ordering::Relaxed);
        for query in session.queries.lock().drain(..).filter_map(|query| query.upgrade()) {
            query.close();
        }
        session.filter_sets.lock().clear();
        let consumers = std::mem::take(&mut *session.consumers.lock());
        let acks: Vec<_> = consumers.iter().filter_map(Weak::upgrade).map(|consumer| consumer.close()).collect();
        let closing = session.clone();
        let closing = spawn(Box::pin(async move {
            join_all(acks).await;
            closing.client.close().await;
            if let Some(node) = &closing.node {
                node.shutdown().await;
            }
        }))?;
        Ok(Operation::unit(async move {
            closing.await?;
            session.outbox.flush().await?;
            session.producer_outbox.flush().await
        }))
    }
}

type ConnectionFields = (&'static str, Option<String>, u64, u64, Option<String>);

/// The replies to one request.
#[pyclass(frozen, module = "enroute_pubsub._native")]
pub(crate) struct Replies(ProcessBound<Arc<AsyncMutex<Answers>>>);

#[pymethods]
impl Replies {
    /// Waits for a reply. The result is `None` when every recipient has replied.
    fn next(&self) -> Result<Operation, Failure> {
        let answers = self.0.get()?.clone();
        Ok(Operation::new(async move { Ok(answers.lock().await.next().await?.map(|event| Event(event.unshared()))) }))
    }
}
