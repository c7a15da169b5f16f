//! The interface between a session and a broker in the same process. Only `enroute-node` uses it, and it may change.
//!
//! The session takes the broker's output straight from its queue, and shares each event with the other recipients.
//! Neither side sends heartbeats.

use crate::connection::in_flight::InFlight;
use crate::connection::reader::dispatch_durable;
use crate::connection::request_queue::RequestQueue;
use crate::consume::inbox::{Arrival, Inbox};
use crate::consumer::PublishTime;
use crate::memory::Untaken;
use crate::{ClientError, Delivery};
use bytes::{Bytes, BytesMut};
use enroute_filter::{Event, Limits};
use enroute_types::{BrokerId, EventId, MatchedSubscriptions, Receipt, RequestId, Time};
use enroute_wire::ServerFrame;
use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::sync::oneshot;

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

/// The broker's queue for one connection. Dropping it ends the connection.
pub trait BrokerQueue: Send + Sync {
    /// Takes whole frames, and the deliveries that follow them. Returns `None` at the end of the connection.
    fn poll_take(&self, context: &Context<'_>) -> Poll<Option<(BytesMut, Vec<SharedDelivery>)>>;

    /// Lets the broker deliver into the inbox while [`BrokerQueue::poll_take`] is pending.
    fn attach(&self, inbox: DirectInbox);
}

/// Receives the queue when the broker has accepted the hello.
pub type PendingQueue = oneshot::Receiver<Box<dyn BrokerQueue>>;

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
        if let ServerFrame::DurableDelivery { delivery, .. } = &mut frame
            && !delivery.subscriptions.is_empty()
        {
            // The event may be a small part of a large read buffer, unless it comes from a stored session.
            delivery.event = Bytes::copy_from_slice(&delivery.event);
        }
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

pub(crate) fn into_delivery(event: SharedEvent, subscriptions: Arc<[Arc<str>]>) -> Arrival {
    let (id, event, durable) = Arc::unwrap_or_clone(event);
    let published = durable.and_then(|it| it.published);
    Arrival { delivery: Delivery { id, event, subscriptions }, published, is_durable: durable.is_some() }
}
