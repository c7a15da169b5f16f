//! Reads a connection's frames and dispatches them.

use super::handles::HandleTable;
use super::in_flight::InFlight;
use super::request::Waiter;
use super::task::SessionState;
use super::{closed_by_broker, connection_lost};
use crate::consume::attached::Received;
use crate::consume::inbox::{Arrival, Inbox};
use crate::consumer::PublishTime;
use crate::in_process::{BrokerQueue, SharedDelivery, into_delivery};
use crate::memory::Untaken;
use crate::publish::receipts::Ticket;
use crate::{ClientError, Delivery, IdleTimeout};
use enroute_filter::{Event, Limits};
use enroute_types::{BrokerId, EventId, MatchedSubscriptions, Receipt, Refusal, Reply, RequestId};
use enroute_wire::{FrameReader, HandleDelivery, NOTIFICATION, Names, ServerFrame, Traffic, decode_age};
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::io::{AsyncRead, AsyncReadExt, ReadHalf};

/// The bounds of the read size. It starts small, because a process may have thousands of idle sessions, and doubles
/// whenever a read fills the buffer.
pub(super) const MIN_READ_BYTES: usize = 4 << 10;
const MAX_READ_BYTES: usize = 64 << 10;
/// While reads have at least this size, deliveries are batched across reads, up to the maximum number.
const LARGE_READ_BYTES: usize = MAX_READ_BYTES / 8;
const MAX_BATCHED_DELIVERIES: usize = 1_024;

/// The receiving half of a connection.
pub(super) struct Reader<'a> {
    pub(super) broker: BrokerId,
    pub(super) frames: FrameReader,
    pub(super) names: Names,
    pub(super) handles: HandleTable,
    pub(super) limits: &'a Limits,
    pub(super) session: &'a SessionState,
    pub(super) pending: &'a InFlight,
}

/// Received items that are passed on together.
#[derive(Default)]
struct ReadBatch {
    deliveries: Vec<Arrival>,
    /// The time of the event whose delivery is the next frame.
    announced: Option<(EventId, PublishTime)>,
    /// The tickets that one frame of receipts resolves, each with its index in the frame.
    tickets: Vec<(Ticket, u32)>,
}

impl ReadBatch {
    /// Adds a delivery, with the age that may have preceded it.
    #[inline(always)]
    fn add(&mut self, delivery: Delivery) {
        let is_durable = self.announced.is_some();
        let published = self.announced.take().filter(|(id, _)| *id == delivery.id).map(|(_, time)| time);
        self.deliveries.push(Arrival { delivery, published, is_durable });
    }
}

#[inline(always)]
fn validate(delivery: enroute_types::Delivery, limits: &Limits) -> Result<Delivery, ClientError> {
    let event = Event::from_bytes(delivery.event, limits).map_err(ClientError::protocol)?;
    Ok(Delivery { id: delivery.id, event, subscriptions: delivery.subscriptions })
}

/// Passes a durable delivery to its consumer, or to the stored session if it names none.
pub(crate) fn dispatch_durable(
    frame: ServerFrame,
    broker: BrokerId,
    limits: &Limits,
    inbox: &Inbox,
    untaken: Option<Untaken>,
) -> Result<(), ClientError> {
    let ServerFrame::DurableDelivery { at, delivery, durable, age, tries } = frame else {
        return Err(ClientError::protocol("not a durable delivery"));
    };
    let delivery = validate(delivery, limits)?;
    if delivery.subscriptions.is_empty() {
        inbox.sessions.deliver(at, delivery, durable, age, tries, untaken);
    } else {
        inbox.durable.push(Received { untaken, ..Received::new(broker, at, delivery, durable, age, tries) });
    }
    Ok(())
}

fn credit_exceeded() -> ClientError {
    ClientError::protocol("more events than the client has granted credit for")
}

impl Reader<'_> {
    /// Dispatches frames until the stream ends, fails or times out.
    pub(super) async fn read<S: AsyncRead>(
        mut self,
        mut reader: ReadHalf<S>,
        mut idle: IdleTimeout,

        on_reply: &mut impl FnMut(Waiter, ServerFrame),
    ) -> ClientError {
        let mut batch = ReadBatch::default();
        let reads = AtomicU64::new(0);
        let mut chunk = MIN_READ_BYTES;
        let mut last_read = Ok(0);
        loop {
            let taken = last_read.and_then(|count| self.dispatch_frames(&mut batch, on_reply).map(|()| count));
            // After a large read, more data is probably ready, and batching it wakes the application's thread only
            // once. Without cooperative budget the task would yield at the `select!`, and could be dropped with the
            // batch.
            let batches = matches!(taken, Ok(LARGE_READ_BYTES..))
                && (1..MAX_BATCHED_DELIVERIES).contains(&batch.deliveries.len())
                && tokio::task::coop::has_budget_remaining();
            if !batches && !self.session.inbox.push(&mut batch.deliveries) {
                return credit_exceeded();
            }
            if let Err(error) = taken {
                return error;
            }
            let room = self.frames.room(chunk);
            let most = room.len();
            last_read = tokio::select! {
                biased;
                read = reader.read(room) => match read {
                    Ok(0) => Err(closed_by_broker()),
                    read => read.map_err(connection_lost),
                },
                () = std::future::ready(()), if batches => Ok(0),
                () = idle.expired(&reads) => {
                    Err(ClientError::disconnected("the connection timed out: no heartbeat from the broker"))
                }
            };
            if let Ok(count @ 1..) = last_read {
                if count == most {
                    chunk = (2 * chunk).min(MAX_READ_BYTES);
                }
                self.frames.filled(count);
                reads.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Dispatches the output of a broker in this process until the connection ends. It keeps no buffer while it waits.
    pub(super) async fn read_queue(
        mut self,
        queue: Box<dyn BrokerQueue>,
        on_reply: &mut impl FnMut(Waiter, ServerFrame),
    ) -> ClientError {
        loop {
            self.frames = FrameReader::new(Traffic::ToClient);
            tokio::task::coop::consume_budget().await;
            let Some((frames, deliveries)) = poll_fn(|context| queue.poll_take(context)).await else {
                return closed_by_broker();
            };
            self.frames = FrameReader::with_bytes(Traffic::ToClient, frames);
            if let Err(error) = self.dispatch_shared(deliveries, on_reply) {
                return error;
            }
        }
    }

    /// Dispatches all complete frames, and then these deliveries.
    fn dispatch_shared(
        &mut self,
        deliveries: Vec<SharedDelivery>,
        on_reply: &mut impl FnMut(Waiter, ServerFrame),
    ) -> Result<(), ClientError> {
        let mut batch = ReadBatch { deliveries: Vec::with_capacity(deliveries.len()), ..ReadBatch::default() };
        self.dispatch_frames(&mut batch, on_reply)?;
        for SharedDelivery { event, subscriptions, .. } in deliveries {
            let names = match subscriptions {
                MatchedSubscriptions::Names(names) => names,
                MatchedSubscriptions::Handles(handles) => {
                    self.handles.resolve_shared(*handles, || self.pending.lock().next().0)?
                }
            };
            batch.deliveries.push(into_delivery(event, names));
        }
        self.session.inbox.push(&mut batch.deliveries).then_some(()).ok_or_else(credit_exceeded)
    }

    /// Resolves the receipts of consecutive publications.
    fn on_receipts(
        &self,
        first: RequestId,
        count: u32,
        receipt: Receipt,
        tickets: &mut Vec<(Ticket, u32)>,
        on_reply: &mut impl FnMut(Waiter, ServerFrame),
    ) -> Result<(), ClientError> {
        let nth = |place: u32| {
            let id = EventId { sequence: receipt.id.sequence.wrapping_add(place.into()), ..receipt.id };
            Receipt { id, ..receipt }
        };
        let answered = self.pending.answered(first, count, |request, waiter| {
            let place = (request.0 - first.0) as u32;
            match waiter {
                Waiter::Publish { ticket, .. } => tickets.push((ticket, place)),
                waiter => on_reply(waiter, ServerFrame::Reply { request, reply: Reply::Published(nth(place)) }),
            }
        });
        self.session.requests.answer(tickets.drain(..).map(|(ticket, place)| (ticket, Ok(nth(place)))));
        answered
    }

    /// Dispatches all complete frames. Deliveries are only added to `batch`.
    fn dispatch_frames(
        &mut self,
        batch: &mut ReadBatch,
        on_reply: &mut impl FnMut(Waiter, ServerFrame),
    ) -> Result<(), ClientError> {
        let mut now = None;
        while let Some(frame) = self.frames.next_frame().map_err(ClientError::protocol)? {
            if let Some(frame) = HandleDelivery::decode(&frame).map_err(ClientError::protocol)? {
                if let Some(delivery) = self.handles.resolve(frame, || self.pending.lock().next().0)? {
                    batch.add(validate(delivery, self.limits)?);
                }
                continue;
            }
            if let Some((id, age)) = decode_age(&frame).map_err(ClientError::protocol)? {
                batch.announced = Some((id, now.get_or_insert_with(PublishTime::now).earlier_by(age)));
                continue;
            }
            match ServerFrame::decode_sharing(frame, &mut self.names).map_err(ClientError::protocol)? {
                ServerFrame::Delivery(delivery) => {
                    batch.add(validate(delivery, self.limits)?);
                    while let Some(delivery) = self.frames.next_delivery(&self.names) {
                        let delivery = validate(delivery, self.limits)?;
                        batch.deliveries.push(Arrival { delivery, published: None, is_durable: false });
                    }
                }
                ServerFrame::Receipts { first, count, receipt } => {
                    self.on_receipts(first, count, receipt, &mut batch.tickets, on_reply)?;
                }
                ServerFrame::Status { request: NOTIFICATION, json } => match enroute_wire::decode_reply(&json) {
                    Ok(Reply::SessionNotice(notice)) => self.session.inbox.sessions.on_notice(notice),
                    Ok(Reply::SourceComplete(source)) => self.session.gaps.end_delay(source),
                    Ok(Reply::Bookmark { name, ids, covered }) => {
                        self.session.inbox.durable.bookmark(&name, &ids, covered)
                    }
                    _ => {}
                },
                frame @ (ServerFrame::Reply { request, .. } | ServerFrame::Status { request, .. }) => {
                    let mut answered = None;
                    self.pending.answered(request, 1, |_, waiter| answered = Some(waiter))?;
                    if let Some(waiter) = answered {
                        on_reply(waiter, frame);
                    }
                }
                ServerFrame::Lost { events } => self.session.on_lost(events),
                ServerFrame::Gap(gap) => self.session.on_gap(gap),
                frame @ ServerFrame::DurableDelivery { .. } => {
                    dispatch_durable(frame, self.broker, self.limits, &self.session.inbox, None)?;
                }
                ServerFrame::Answer { to, event } if event.is_empty() => self.session.inbox.replies.end(to),
                ServerFrame::Answer { to, event } => {
                    let event = Event::from_bytes(event, self.limits).map_err(ClientError::protocol)?;
                    self.session.inbox.replies.answer(to, event);
                }
                ServerFrame::CaughtUp(name) => self.session.inbox.durable.caught_up(&name),
                ServerFrame::TakenOver(name) => {
                    self.session.requests.active.remove_consumer(&name);
                    self.session.inbox.durable.end(&name, Refusal::TakenOver { name: name.clone() }.into());
                }
                ServerFrame::Judged { name, left, again } => self.session.on_access_change(name, left, again),
                ServerFrame::KeepAlive => {}
                ServerFrame::Goodbye(goodbye) => {
                    return Err(ClientError::disconnected(format!("the broker closed the connection: {goodbye}")));
                }
                ServerFrame::Hello(_) | ServerFrame::HelloRefused(_) => {
                    return Err(ClientError::protocol("a second hello"));
                }
            }
        }
        Ok(())
    }
}
