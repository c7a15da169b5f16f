//! Subscriptions of every kind, and the acknowledgement of their messages.

use crate::client::duration;
use crate::event::Event;
use crate::failure::Failure;
use crate::operation::{Operation, spawn};
use crate::runtime::{ProcessBound, runtime};
use crate::waker::Waiters;
use enroute_client::consumer::{self, AckHandle, PublishTime, Retry};
use enroute_client::{Client, ClientError, Delivery, Gap, Subscribed};
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use pyo3::prelude::*;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::future::{poll_fn, ready};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::watch;

/// How long closing waits for the broker to confirm acknowledgements. Unconfirmed events may be redelivered.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(12);

/// The broker's confirmation of an acknowledgement.
type Confirmation = Shared<BoxFuture<'static, Result<(), ClientError>>>;

/// The result of sending an outcome, with its confirmation if the broker gives one.
type Sent = Result<Option<BoxFuture<'static, Result<(), ClientError>>>, ClientError>;

/// An event, its number of earlier deliveries, and its time of publication if that is known.
type Received = (Delivery, u8, Option<PublishTime>);

/// The state that a consumer shares with its messages and its client.
pub(crate) struct ConsumerState {
    client: Client,
    inner: Mutex<Inner>,
    waiters: Waiters,
    /// Each unconfirmed acknowledgement holds a receiver.
    acks: watch::Sender<()>,
}

#[derive(Default)]
struct Inner {
    /// `None` once the consumer is closed.
    source: Option<consumer::Consumer>,
    /// The handles are kept here and not in Python's objects, so that closing can return their events to the broker.
    unsettled: HashMap<u64, AckHandle>,
    /// The number of messages so far, which identifies the latest one.
    received: u64,
    /// The events that a plain subscription's buffer had dropped when it was closed.
    dropped: u64,
    /// A replay's position when it was closed.
    resume_token: Option<String>,
}

impl Inner {
    fn dropped(&self) -> u64 {
        self.source.as_ref().map_or(self.dropped, consumer::Consumer::dropped)
    }

    fn resume_token(&self) -> Option<String> {
        match &self.source {
            Some(source) => source.resume_token().map(ToString::to_string),
            None => self.resume_token.clone(),
        }
    }

    /// Returns the next event, or `None` after a close or the end of the history.
    fn poll(&mut self, context: &mut Context<'_>, history: bool) -> Poll<Result<Option<Received>, Failure>> {
        let Some(source) = &mut self.source else { return Poll::Ready(Ok(None)) };
        if history && source.resume_token().is_none() {
            return Poll::Ready(Err(Failure::invalid("only a subscription with since= has a history")));
        }
        let next = if history { pin!(source.next_past()).poll(context) } else { source.poll_next_unpin(context) };
        let Some(Ok(message)) = ready!(next) else {
            if history && source.is_caught_up() {
                return Poll::Ready(check_complete(&source.unreported_gaps()).map(|()| None));
            }
            return Poll::Ready(source.ended().map_or(Ok(None), |error| Err(error.into())));
        };
        let (redeliveries, published) = (message.redeliveries(), message.publish_time());
        let (delivery, handle) = message.split();
        self.received += 1;
        if let Some(handle) = handle {
            self.unsettled.insert(self.received, handle);
        }
        Poll::Ready(Ok(Some((delivery, redeliveries, published))))
    }
}

fn check_complete(gaps: &[Gap]) -> Result<(), Failure> {
    let Some(first) = gaps.first() else { return Ok(()) };
    let others = if gaps.len() > 1 { format!(", and {} more", gaps.len() - 1) } else { String::new() };
    Err(Failure::new("incomplete_history", format_args!("there is a gap: {first}{others}")))
}

impl ConsumerState {
    pub(crate) fn new(client: Client, source: consumer::Consumer) -> Arc<ConsumerState> {
        let inner = Mutex::new(Inner { source: Some(source), ..Inner::default() });
        Arc::new(ConsumerState { client, inner, waiters: Waiters::default(), acks: watch::Sender::new(()) })
    }

    fn poll_next(self: &Arc<Self>, context: &mut Context<'_>, history: bool) -> Poll<Result<Option<Next>, Failure>> {
        let mut inner = self.inner.lock();
        let Some((delivery, redeliveries, published)) = ready!(inner.poll(context, history))? else {
            return Poll::Ready(Ok(None));
        };
        let (number, dropped) = (inner.received, inner.dropped());
        drop(inner);
        Poll::Ready(Ok(Some(Next::Message(Message {
            // An application that keeps the message should not keep the connection's read buffer too.
            delivery: Delivery { event: delivery.event.unshared(), ..delivery },
            redeliveries,
            published,
            dropped: dropped + *self.client.lost().borrow(),
            ticket: ProcessBound::new(Ticket { consumer: self.clone(), number, confirmation: Mutex::default() }),
        }))))
    }

    /// Ends the subscription now. The future waits for the acknowledgements that are on their way.
    pub(crate) fn close(&self) -> BoxFuture<'static, ()> {
        let mut inner = self.inner.lock();
        (inner.dropped, inner.resume_token) = (inner.dropped(), inner.resume_token());
        // Otherwise a job that makes its worker raise would be retried forever.
        for (_, handle) in inner.unsettled.extract_if(|_, handle| handle.can_nack()) {
            handle.nack("the consumer was closed before it had acknowledged the message");
        }
        // The consumer goes first, so that a group leaves the held events to this member.
        let home = inner.source.take().map_or_else(|| self.client.clone(), |source| source.client().clone());
        for (_, handle) in inner.unsettled.drain() {
            handle.release();
        }
        drop(inner);
        self.waiters.waker().wake();
        let acks = self.acks.clone();
        Box::pin(async move {
            let mut connection = home.connection();
            let disconnected = async { drop(connection.wait_for(|status| !status.is_connected()).await) };
            tokio::select! {
                () = acks.closed() => {}
                _ = tokio::time::timeout(CLOSE_TIMEOUT, disconnected) => {}
            }
        })
    }
}

/// A gap as its description, its first and last id, and whether its broker is unreachable.
pub(crate) type GapFields = (String, String, String, bool);

pub(crate) fn gap_fields(gap: Gap) -> GapFields {
    (gap.to_string(), gap.after.to_string(), gap.until.to_string(), gap.is_unreachable())
}

#[derive(IntoPyObject)]
enum Next {
    Message(Message),
    Gap(GapFields),
}

#[pyclass(frozen, module = "enroute_pubsub._native")]
pub(crate) struct Consumer {
    state: ProcessBound<Arc<ConsumerState>>,
    /// Whether all reachable brokers had confirmed the subscription when it was created.
    #[pyo3(get)]
    confirmed: bool,
}

impl Consumer {
    pub(crate) fn new(state: Arc<ConsumerState>) -> Consumer {
        let confirmed = matches!(
            state.inner.lock().source.as_ref().map(consumer::Consumer::subscribed),
            Some(Subscribed::InForce { .. })
        );
        Consumer { state: ProcessBound::new(state), confirmed }
    }
}

#[pymethods]
impl Consumer {
    /// Waits for a message, or for a gap of the session, which comes first.
    fn next(&self, history: bool) -> Result<Operation, Failure> {
        let state = self.state.get()?.clone();
        Ok(Operation::new(async move {
            let message = poll_fn(|context| state.waiters.poll(context, |context| state.poll_next(context, history)));
            tokio::select! {
                biased;
                Some(gap) = state.client.next_gap() => Ok(Some(Next::Gap(gap_fields(gap)))),
                message = message => message,
            }
        }))
    }

    fn dropped(&self) -> Result<u64, Failure> {
        Ok(self.state.get()?.inner.lock().dropped())
    }

    fn resume_token(&self) -> Result<Option<String>, Failure> {
        Ok(self.state.get()?.inner.lock().resume_token())
    }

    fn close(&self) -> Result<Operation, Failure> {
        Ok(Operation::unit(spawn(self.state.get()?.close())?))
    }
}

#[pyclass(frozen, module = "enroute_pubsub._native")]
pub(crate) struct Message {
    pub(crate) delivery: Delivery,
    #[pyo3(get)]
    redeliveries: u8,
    published: Option<PublishTime>,
    /// The events that the subscription's buffer and the client's broker have dropped so far.
    #[pyo3(get)]
    dropped: u64,
    ticket: ProcessBound<Ticket>,
}

/// A message's claim on its consumer.
struct Ticket {
    consumer: Arc<ConsumerState>,
    number: u64,
    confirmation: Mutex<Option<Confirmation>>,
}

impl Drop for Ticket {
    /// Garbage collection never acknowledges. It rejects a shared subscription's message, which would otherwise occupy
    /// its place in flight forever. A group's message stays in flight until the consumer is closed.
    fn drop(&mut self) {
        let mut inner = self.consumer.inner.lock();
        if inner.unsettled.get(&self.number).is_some_and(AckHandle::is_durable) {
            inner.unsettled.remove(&self.number);
        }
    }
}

#[pymethods]
impl Message {
    fn age_ms(&self) -> Option<u64> {
        self.published.map(PublishTime::age_ms)
    }

    fn topic(&self) -> Option<&str> {
        enroute_client::topic::of(&self.delivery.event)
    }

    fn id(&self) -> String {
        self.delivery.id.to_string()
    }

    fn subscription(&self) -> &str {
        self.delivery.subscriptions.first().map_or("", |name| name)
    }

    /// A filter set lists the matching names after its own.
    fn matched(&self) -> Vec<&str> {
        self.delivery.subscriptions.iter().skip(1).map(|name| &**name).collect()
    }

    fn is_request(&self) -> bool {
        self.delivery.is_request()
    }

    fn event(&self) -> Event {
        Event(self.delivery.event.clone())
    }

    /// Acknowledges the message now. The operation waits for the confirmation, and need not be polled.
    fn ack(&self) -> Result<Operation, Failure> {
        self.ticket.get()?.settle(|handle| Ok(handle.ack()?.map(FutureExt::boxed)))
    }

    /// As `ack`, but rejects the message of a set for some of its names.
    fn nack_names(&self, names: Vec<String>, reason: &str) -> Result<Operation, Failure> {
        self.ticket.get()?.settle(|handle| {
            handle.check_names(&self.delivery, &names)?;
            Ok(Some(handle.nack_names(&self.delivery, &names, reason)))
        })
    }

    /// The caller gives at most one of `delay` and `dead_letter`. After an error, the message is still unsettled.
    fn nack(&self, reason: &str, delay: Option<f64>, dead_letter: bool) -> Result<(), Failure> {
        let retry = match delay {
            Some(seconds) => Retry::After(duration(seconds)?),
            None if dead_letter => Retry::Never,
            None => Retry::Backoff,
        };
        let ticket = self.ticket.get()?;
        if let Entry::Occupied(handle) = ticket.consumer.inner.lock().unsettled.entry(ticket.number) {
            retry.check().map_err(ClientError::from)?;
            handle.remove().nack_with(reason, retry);
        }
        Ok(())
    }

    fn release(&self) -> Result<(), Failure> {
        let ticket = self.ticket.get()?;
        if let Some(handle) = ticket.consumer.inner.lock().unsettled.remove(&ticket.number) {
            handle.release();
        }
        Ok(())
    }
}

impl Ticket {
    /// Sends an outcome unless one has been sent, and returns the wait for its confirmation.
    fn settle(&self, send: impl FnOnce(AckHandle) -> Sent) -> Result<Operation, Failure> {
        let mut slot = self.confirmation.lock();
        let confirmation = match &*slot {
            Some(confirmation) => confirmation.clone(),
            None => slot.insert(self.send_ack(send)?).clone(),
        };
        Ok(Operation::unit(async move { Ok(confirmation.await?) }))
    }

    fn send_ack(&self, send: impl FnOnce(AckHandle) -> Sent) -> Result<Confirmation, Failure> {
        let mut inner = self.consumer.inner.lock();
        let confirmation = match (inner.unsettled.remove(&self.number), &inner.source) {
            (Some(handle), _) => send(handle)?,
            (None, Some(source)) if source.can_nack() => {
                return Err(Failure::invalid("the message has already been rejected or released"));
            }
            (None, Some(_)) => None,
            (None, None) => {
                return Err(Failure::new("closed", "the subscription was closed before the acknowledgement"));
            }
        };
        let Some(confirmation) = confirmation else { return Ok(ready(Ok(())).boxed().shared()) };
        let confirmation = confirmation.shared();
        // The future repeats the acknowledgement after a reconnect, but only while it is polled.
        let (repeating, unconfirmed) = (confirmation.clone(), self.consumer.acks.subscribe());
        runtime()?.spawn(repeating.map(move |_| drop(unconfirmed)).boxed());
        Ok(confirmation)
    }
}
