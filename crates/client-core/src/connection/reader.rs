//! Dispatches the frames that a connection receives.

use super::handles::HandleTable;
use super::in_flight::InFlight;
use super::request::{Waiter, reply_in};
use super::task::{SessionState, on_reply};
use crate::consume::attached::Received;
use crate::consume::inbox::{Arrival, Inbox};
use crate::consumer::PublishTime;
use crate::in_process::{SharedDelivery, Taken, into_delivery, unshare};
use crate::memory::Untaken;
use crate::publish::receipts::Ticket;
use crate::{ClientError, Delivery};
use enroute_filter::{Event, Limits};
use enroute_types::{BrokerId, EventId, MatchedSubscriptions, Receipt, Refusal, Reply, RequestId};
use enroute_wire::{FrameReader, HandleDelivery, NOTIFICATION, Names, ServerFrame, Traffic, decode_age};
use std::sync::Arc;

/// The receiving half of a connection.
pub(crate) struct Reader<'a> {
    pub(super) broker: BrokerId,
    handles: HandleTable,
    pub(super) session: &'a SessionState,
    pub(super) pending: &'a Arc<InFlight>,
}

/// Received items that are passed on together.
#[derive(Default)]
pub(super) struct ReadBatch {
    pub(super) deliveries: Vec<Arrival>,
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

impl<'a> Reader<'a> {
    pub(super) fn new(broker: BrokerId, session: &'a SessionState, pending: &'a Arc<InFlight>) -> Reader<'a> {
        Reader { broker, handles: HandleTable::default(), session, pending }
    }

    /// Passes the deliveries of a batch to the application.
    pub(super) fn flush(&self, batch: &mut ReadBatch) -> Result<(), ClientError> {
        match self.session.inbox.push(&mut batch.deliveries) {
            true => Ok(()),
            false => Err(ClientError::protocol("more events than the client has granted credit for")),
        }
    }

    /// Dispatches the output of a broker in this process.
    pub(super) fn dispatch_taken(&mut self, taken: Taken) -> Result<(), ClientError> {
        let mut batch = ReadBatch { deliveries: Vec::with_capacity(taken.deliveries.len()), ..ReadBatch::default() };
        let limits = Limits::default();
        for mut frame in taken.frames {
            unshare(&mut frame);
            self.dispatch(frame, &limits, &mut batch)?;
        }
        if !taken.definitions.is_empty() {
            let mut frames = FrameReader::with_bytes(Traffic::ToClient, taken.definitions);
            self.dispatch_frames(&mut frames, &mut Names::default(), &limits, &mut batch)?;
        }
        for SharedDelivery { event, subscriptions, .. } in taken.deliveries {
            let names = match subscriptions {
                MatchedSubscriptions::Names(names) => names,
                MatchedSubscriptions::Handles(handles) => {
                    self.handles.resolve_shared(*handles, || self.pending.lock().next().0)?
                }
            };
            batch.deliveries.push(into_delivery(event, names));
        }
        self.flush(&mut batch)
    }

    /// Resolves the receipts of consecutive publications.
    fn on_receipts(
        &self,
        first: RequestId,
        count: u32,
        receipt: Receipt,
        tickets: &mut Vec<(Ticket, u32)>,
    ) -> Result<(), ClientError> {
        let nth = |place: u32| {
            let id = EventId { sequence: receipt.id.sequence.wrapping_add(place.into()), ..receipt.id };
            Receipt { id, ..receipt }
        };
        let answered = self.pending.answered(first, count, |request, waiter| {
            let place = (request.0 - first.0) as u32;
            match waiter {
                Waiter::Publish { ticket, .. } => tickets.push((ticket, place)),
                waiter => {
                    on_reply(waiter, ServerFrame::Reply { request, reply: Reply::Published(nth(place)) }, self.session)
                }
            }
        });
        self.session.requests.answer(tickets.drain(..).map(|(ticket, place)| (ticket, Ok(nth(place)))));
        answered
    }

    /// Dispatches all complete frames. Deliveries are only added to `batch`.
    pub(super) fn dispatch_frames(
        &mut self,
        frames: &mut FrameReader,
        names: &mut Names,
        limits: &Limits,
        batch: &mut ReadBatch,
    ) -> Result<(), ClientError> {
        let mut now = None;
        while let Some(frame) = frames.next_frame().map_err(ClientError::protocol)? {
            if let Some(frame) = HandleDelivery::decode(&frame).map_err(ClientError::protocol)? {
                if let Some(delivery) = self.handles.resolve(frame, || self.pending.lock().next().0)? {
                    batch.add(validate(delivery, limits)?);
                }
                continue;
            }
            if let Some((id, age)) = decode_age(&frame).map_err(ClientError::protocol)? {
                batch.announced = Some((id, now.get_or_insert_with(PublishTime::now).earlier_by(age)));
                continue;
            }
            let frame = ServerFrame::decode_sharing(frame, names).map_err(ClientError::protocol)?;
            let may_begin_run = matches!(frame, ServerFrame::Delivery(_));
            self.dispatch(frame, limits, batch)?;
            while may_begin_run && let Some(delivery) = frames.next_delivery(names) {
                let delivery = validate(delivery, limits)?;
                batch.deliveries.push(Arrival { delivery, published: None, is_durable: false });
            }
        }
        Ok(())
    }

    fn dispatch(&self, frame: ServerFrame, limits: &Limits, batch: &mut ReadBatch) -> Result<(), ClientError> {
        match frame {
            ServerFrame::Delivery(delivery) => batch.add(validate(delivery, limits)?),
            ServerFrame::Receipts { first, count, receipt } => {
                self.on_receipts(first, count, receipt, &mut batch.tickets)?;
            }
            frame @ (ServerFrame::Reply { request: NOTIFICATION, .. }
            | ServerFrame::Status { request: NOTIFICATION, .. }) => match reply_in(frame) {
                Ok(Reply::SessionNotice(notice)) => self.session.inbox.sessions.on_notice(notice),
                Ok(Reply::SourceComplete(source)) => self.session.gaps.end_delay(source),
                Ok(Reply::Bookmark { name, ids, covered }) => self.session.inbox.durable.bookmark(&name, &ids, covered),
                _ => {}
            },
            frame @ (ServerFrame::Reply { request, .. } | ServerFrame::Status { request, .. }) => {
                let mut answered = None;
                self.pending.answered(request, 1, |_, waiter| answered = Some(waiter))?;
                if let Some(waiter) = answered {
                    on_reply(waiter, frame, self.session);
                }
            }
            ServerFrame::Lost { events } => self.session.on_lost(events),
            ServerFrame::Gap(gap) => self.session.on_gap(gap),
            frame @ ServerFrame::DurableDelivery { .. } => {
                dispatch_durable(frame, self.broker, limits, &self.session.inbox, None)?;
            }
            ServerFrame::Answer { to, event } if event.is_empty() => self.session.inbox.replies.end(to),
            ServerFrame::Answer { to, event } => {
                let event = Event::from_bytes(event, limits).map_err(ClientError::protocol)?;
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
        Ok(())
    }
}
