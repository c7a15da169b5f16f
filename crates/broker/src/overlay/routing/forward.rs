//! Forwarding: a frame is split by the next hops of its destinations, and parked while a destination has none.
//!
//! Each destination of an event is in exactly one copy of it. Routing tables that disagree while routes change can
//! therefore cause a detour, but never a duplicate.

use super::Router;
use crate::context::{Context, Timer, stretch};
use crate::envelope::{is_housekeeping, is_recoverable};
use crate::output::{Output, put};
use crate::{BrokerId, Counters, EventFrame, EventId, LinkId, Time};
use bytes::Bytes;
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};

/// The estimated memory of a parked event, apart from its bytes and destinations.
const PARKED_OVERHEAD: usize = 128;

/// An event without a next hop, or whose next hop is the neighbour that sent it.
#[derive(Debug)]
struct ParkedEvent {
    frame: EventFrame,
    deadline: Time,
}

/// The events that wait for a route, in order.
#[derive(Debug, Default)]
pub(super) struct Parked {
    events: VecDeque<ParkedEvent>,
    /// The sum of the estimated sizes of `events`.
    bytes: usize,
}

/// The estimated memory of a parked event. The overhead or the destinations can outweigh the event itself.
fn parked_size(frame: &EventFrame) -> usize {
    frame.event.len() + frame.destinations.len() * size_of::<BrokerId>() + PARKED_OVERHEAD
}

/// Counts a dropped frame once for each destination: with `lost` if it has an event that is not sent again.
pub(crate) fn count_drop(frame: &EventFrame, lost: fn(&mut Counters) -> &mut u64, cx: &mut Context) {
    let counter = if is_recoverable(frame) { &mut cx.counters_ext.unrouted_messages } else { lost(&mut cx.counters) };
    *counter += frame.destinations.len() as u64;
}

/// A summary of the copies of an event that were sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SentCopies {
    pub(crate) copies: usize,
    /// The number of copies that currently have no route.
    pub(crate) unroutable: usize,
    /// The wrapping sum of the receivers' ids. Subtracting each receiver once gives 0.
    pub(crate) sum: u64,
}

impl SentCopies {
    /// Counts a copy for the broker or group with this id.
    pub(crate) fn add(&mut self, receiver: u64) {
        self.copies += 1;
        self.sum = self.sum.wrapping_add(receiver);
    }

    pub(crate) fn and(self, other: SentCopies) -> SentCopies {
        SentCopies {
            copies: self.copies + other.copies,
            unroutable: self.unroutable + other.unroutable,
            sum: self.sum.wrapping_add(other.sum),
        }
    }
}

impl Router {
    /// Sends a new frame to other core brokers. Returns the number of them for which it is parked.
    #[inline]
    pub(crate) fn send_to(
        &mut self,
        destinations: SmallVec<BrokerId, 2>,
        id: EventId,
        event: Bytes,
        cx: &mut Context,
    ) -> usize {
        self.split(EventFrame { hop_limit: self.hop_limit(), destinations, id, event }, None, cx)
    }

    /// Sends an encoded control message to other core brokers.
    pub(crate) fn send_control(&mut self, destinations: SmallVec<BrokerId, 2>, body: Bytes, cx: &mut Context) {
        let id = cx.next_control_id();
        self.send_to(destinations, id, body, cx);
    }

    /// Sends one copy of an event to each next hop of its destinations. Destinations without a next hop, or whose next
    /// hop is `from`, are parked until the routes change. Returns their number.
    #[inline]
    pub(crate) fn split(&mut self, frame: EventFrame, from: Option<BrokerId>, cx: &mut Context) -> usize {
        // Usually all destinations share one next hop, and the frame is forwarded unchanged.
        let mut links = frame.destinations.iter().map(|&destination| self.link_towards(destination, from));
        if let Some(Some(first)) = links.next()
            && links.all(|link| link == Some(first))
        {
            self.send_copy(first, frame, cx);
            return 0;
        }
        let Some(unroutable) = self.send_copies(frame, from, cx) else { return 0 };
        let count = unroutable.destinations.len();
        self.park(unroutable, cx);
        count
    }

    /// Sends the copies that have a route, and returns a frame with the remaining destinations.
    fn send_copies(&mut self, frame: EventFrame, from: Option<BrokerId>, cx: &mut Context) -> Option<EventFrame> {
        let mut copies: BTreeMap<LinkId, SmallVec<BrokerId, 2>> = BTreeMap::new();
        let mut unroutable = SmallVec::new();
        for &destination in &frame.destinations {
            match self.link_towards(destination, from) {
                Some(link) => copies.entry(link).or_default().push(destination),
                None => unroutable.push(destination),
            }
        }
        for (link, destinations) in copies {
            self.send_copy(link, EventFrame { destinations, ..frame.clone() }, cx);
        }
        (!unroutable.is_empty()).then_some(EventFrame { destinations: unroutable, ..frame })
    }

    #[inline]
    fn send_copy(&mut self, link: LinkId, frame: EventFrame, cx: &mut Context) {
        if !is_housekeeping(&frame.event) {
            self.count_event_sent(link);
            cx.counters.forwarded += 1;
        }
        put(&mut cx.out, || Output::Forward { link, frame });
    }

    fn park(&mut self, mut frame: EventFrame, cx: &mut Context) {
        // Its sender repeats it if necessary, and it must not count as a lost event.
        if is_housekeeping(&frame.event) {
            return;
        }
        let size = parked_size(&frame);
        if self.parked.bytes + size > cx.config.waiting_bytes {
            count_drop(&frame, |it| &mut it.lost_overflow, cx);
            return;
        }
        self.parked.bytes += size;
        // The bytes may be a slice of a much larger read buffer, which they would keep alive.
        frame.event = Bytes::copy_from_slice(&frame.event);
        self.parked
            .events
            .push_back(ParkedEvent { frame, deadline: cx.now + stretch(cx.config.park, cx.round_trips.across_core()) });
        self.schedule_park_deadline(cx);
    }

    fn schedule_park_deadline(&self, cx: &mut Context) {
        cx.timers.set(Timer::ParkDeadline, self.parked.events.front().map(|parked| parked.deadline));
    }

    /// Retries all parked events in order, after the routes have changed. An event may now return to the neighbour that
    /// sent it, which parks it in turn if its own routes are still the old ones.
    pub(crate) fn unpark(&mut self, cx: &mut Context) {
        for mut parked in std::mem::take(&mut self.parked.events) {
            self.parked.bytes -= parked_size(&parked.frame);
            if let Some(unroutable) = self.send_copies(parked.frame, None, cx) {
                self.parked.bytes += parked_size(&unroutable);
                parked.frame = unroutable;
                self.parked.events.push_back(parked);
            }
        }
        self.schedule_park_deadline(cx);
    }

    /// Handles the parked events that have timed out. If the route still leads back to the sender, that neighbour's
    /// routes must have changed, so the event returns to it. An event without any route is lost.
    pub(crate) fn on_parked_due(&mut self, cx: &mut Context) {
        while let Some(parked) = self.parked.events.pop_front_if(|parked| parked.deadline <= cx.now) {
            self.parked.bytes -= parked_size(&parked.frame);
            if let Some(frame) = self.send_copies(parked.frame, None, cx) {
                count_drop(&frame, |it| &mut it.lost_no_path, cx);
            }
        }
        self.schedule_park_deadline(cx);
    }

    /// The initial hop limit. No path has more hops than there are brokers, and the margin allows for detours.
    pub(crate) fn hop_limit(&self) -> u16 {
        u16::try_from(self.topology().len()).unwrap_or(u16::MAX).saturating_add(16)
    }

    /// The number of parked events that their senders do not repeat.
    pub(crate) fn unrepeatable_parked_events(&self, cx: &Context) -> usize {
        let frames = self.parked.events.iter().map(|parked| &parked.frame);
        let events = frames.filter(|it| crate::envelope::event_of(&it.event, &cx.config.limits).is_some());
        events.filter(|it| !is_recoverable(it)).count()
    }

    /// The number of frames that wait for a next hop.
    pub(crate) fn parked_events(&self) -> usize {
        self.parked.events.len()
    }
}
