//! The interface between a session and a broker in the same process. Only `enroute-node` uses it, and it may change.
//!
//! The session passes typed requests to an [`Inlet`], and takes the broker's output straight from a [`BrokerQueue`]. It
//! shares each event with the other recipients. The broker has no task for it, and neither side sends heartbeats.

use crate::connection::in_flight::InFlight;
use crate::connection::reader::dispatch_durable;
use crate::connection::request_queue::RequestQueue;
use crate::consume::inbox::{Arrival, Inbox};
use crate::consumer::PublishTime;
use crate::memory::Untaken;
use crate::{ClientError, Delivery};
use bytes::{Bytes, BytesMut};
use enroute_filter::{Event, Limits};
use enroute_types::{BrokerId, Command, EventId, MatchedSubscriptions, Purpose, Receipt, RequestId, Time};
use enroute_wire::{ServerFrame, ServerHello};
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// A valid event with its id, which all recipients share.
pub type SharedEvent = Arc<(EventId, Event, Option<Durable>)>;

/// The times of a durable event.
#[derive(Clone, Copy, Debug)]
pub struct Durable {
    /// The time of its publication, if that is known.
    pub published: Option<PublishTime>,
    /// The date that the broker needs to postpone it.
    pub dated: Time,
}

/// A delivery that is not encoded.
#[derive(Debug)]
pub struct SharedDelivery {
    /// The event.
    pub event: SharedEvent,
    /// The recipient's matching subscriptions.
    pub subscriptions: MatchedSubscriptions,
    /// The approximate size of its frame, which counts towards the limits of a queue.
    pub size: usize,
}

/// A connection that the broker has accepted.
#[derive(Debug)]
pub struct Accepted<I, Q> {
    /// The broker's hello.
    pub hello: ServerHello,
    /// The way to the broker.
    pub inlet: I,
    /// The way back.
    pub queue: Q,
}

/// A request that is not encoded.
#[derive(Debug)]
pub enum TypedRequest {
    /// A publication.
    Publish(Purpose, Event),
    /// A command, with its [size](enroute_wire::command_size).
    Command(Box<Command>, usize),
    /// A request for the broker's status, or for the trace of an event.
    Status(Option<Event>),
}

/// The broker's intake for one connection. Any thread may poll it. Dropping it ends the connection.
pub trait Inlet: Send + 'static {
    /// Applies any new access rules, and then takes all requests, at the pace that the broker allows. If that fails, it
    /// never returns, and the [`BrokerQueue`] ends with the reason.
    fn submit(&mut self, requests: &mut Vec<(RequestId, TypedRequest)>) -> impl Future<Output = ()> + Send;

    /// Waits until [`Inlet::submit`] has to be called even without requests. Cancel safe.
    fn changed(&mut self) -> impl Future<Output = ()> + Send;

    /// Notes that the session ends the connection on purpose.
    fn say_goodbye(&mut self);
}

/// The broker's queue for one connection.
pub trait BrokerQueue: Send + Sync + 'static {
    /// Takes the next output. Returns `None` at the end of the connection.
    fn poll_take(&self, context: &Context<'_>) -> Poll<Option<Taken>>;

    /// Lets the broker deliver into the inbox while [`BrokerQueue::poll_take`] is pending.
    fn attach(&self, inbox: DirectInbox);

    /// Grants credit for further deliveries.
    fn add_credit(&self, deliveries: u32);

    /// Ends the queue if the broker is halted before it can do that itself.
    fn watch_broker(&self) -> impl Future<Output = Infallible> + Send;
}

/// The output of a broker, in the order of these fields.
#[derive(Debug)]
pub struct Taken {
    /// The frames that need no credit.
    pub frames: Vec<ServerFrame>,
    /// Encoded frames with the handles that dropped deliveries have defined.
    pub definitions: BytesMut,
    /// The deliveries of plain subscriptions.
    pub deliveries: Vec<SharedDelivery>,
}

/// Delivers to the application without waking the session's task.
pub struct DirectInbox {
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) requests: Arc<RequestQueue>,
    pub(crate) pending: Arc<InFlight>,
    pub(crate) broker: BrokerId,
}

impl DirectInbox {
    /// Whether a delivery can go this way. Only the session's task can translate handles.
    pub fn accepts(delivery: &SharedDelivery) -> bool {
        matches!(delivery.subscriptions, MatchedSubscriptions::Names(_))
    }

    /// Whether the session has a [narrow window](crate::Client::narrow_window).
    pub fn is_narrow(&self) -> bool {
        self.inbox.is_narrow()
    }

    /// The bytes of plain deliveries for which the session has room. One delivery may exceed that. If there is no room,
    /// `feeder` is woken when there is some again.
    pub fn room(&self, feeder: Option<&Waker>) -> usize {
        self.inbox.room(feeder)
    }

    /// The number and size of the [counted](DirectInbox::push_counted) events that the session's replays have not taken.
    pub fn untaken_by_replays(&self) -> (usize, usize) {
        self.inbox.durable.untaken_by_replays()
    }

    /// Delivers events for which the broker has credit.
    ///
    /// # Panics
    /// If it does not [accept](DirectInbox::accepts) one of them.
    pub fn push(&self, deliveries: Vec<SharedDelivery>) {
        let convert = |shared: SharedDelivery| match shared.subscriptions {
            MatchedSubscriptions::Names(names) => into_delivery(shared.event, names),
            MatchedSubscriptions::Handles(_) => panic!("a direct delivery has handles"),
        };
        let had_credit = self.inbox.push(&mut deliveries.into_iter().map(convert).collect());
        debug_assert!(had_credit);
    }

    /// Passes on a receipt if that wakes no task, and returns whether it has done so.
    pub fn push_receipt(&self, request: RequestId, receipt: Receipt) -> bool {
        let watched = self.pending.oldest_ticket(request).filter(|ticket| self.requests.is_watched(*ticket));
        let answered = watched.filter(|_| self.pending.answered(request, 1, |_, _| {}).is_ok());
        answered.map(|ticket| self.requests.answer([(ticket, Ok(receipt))])).is_some()
    }

    /// Delivers an event that the application acknowledges.
    ///
    /// # Errors
    /// The frame is not a [`ServerFrame::DurableDelivery`] of a valid event.
    pub fn push_durable(&self, mut frame: ServerFrame) -> Result<(), ClientError> {
        unshare(&mut frame);
        dispatch_durable(frame, self.broker, &Limits::default(), &self.inbox, None)
    }

    /// As [`DirectInbox::push_durable`], for an event that the broker counts and that has a buffer of its own. Only a
    /// session with a narrow window keeps `untaken` until the application takes the event.
    ///
    /// # Errors
    /// As [`DirectInbox::push_durable`].
    pub fn push_counted(&self, frame: ServerFrame, untaken: Untaken) -> Result<(), ClientError> {
        dispatch_durable(frame, self.broker, &Limits::default(), &self.inbox, self.is_narrow().then_some(untaken))
    }
}

impl fmt::Debug for DirectInbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DirectInbox")
    }
}

/// Copies an event that may be a small part of a large read buffer. That of a stored session has a buffer of its own.
pub(crate) fn unshare(frame: &mut ServerFrame) {
    match frame {
        ServerFrame::DurableDelivery { delivery, .. } if !delivery.subscriptions.is_empty() => {
            delivery.event = Bytes::copy_from_slice(&delivery.event);
        }
        ServerFrame::Answer { event, .. } => *event = Bytes::copy_from_slice(event),
        _ => {}
    }
}

pub(crate) fn into_delivery(event: SharedEvent, subscriptions: Arc<[Arc<str>]>) -> Arrival {
    let (id, event, durable) = Arc::unwrap_or_clone(event);
    let published = durable.and_then(|it| it.published);
    Arrival { delivery: Delivery { id, event, subscriptions }, published, is_durable: durable.is_some() }
}
