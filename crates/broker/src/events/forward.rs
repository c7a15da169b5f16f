//! Events on their way: split by next hop, forwarded untouched, delivered at their destinations.
//!
//! A copy of an event names its destinations; of one event, each destination is in exactly one copy anywhere. So
//! nothing is ever delivered twice, however the brokers' tables differ while routes change; what differs is at most a
//! detour.

use super::deliver::Reached;
use super::publish::FromBelow;
use crate::broker::Broker;
use crate::envelope::Envelope;

use crate::interest::uplink::Uplink;
use crate::io::put;

use crate::envelope::Stream;
use crate::subscribers::ANY_TIME;
use crate::timers::Timer;
use crate::{BrokerId, CloseReason, EventFrame, EventId, LinkId, Notice, Output, Time};
use bytes::Bytes;
use enroute_filter::Event;
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};

/// What a parked event is reckoned to take besides its bytes and its destinations.
const PARKED_OVERHEAD: usize = 128;

/// An event for which there is no next hop, or only the neighbour it came from.
#[derive(Debug)]
struct ParkedEvent {
    frame: EventFrame,
    deadline: Time,
}

/// Events that wait for the tables to change, in order.
#[derive(Debug, Default)]
pub(super) struct Parked {
    events: VecDeque<ParkedEvent>,
    /// Sum of the reckoned sizes of `events`.
    bytes: usize,
}

impl Parked {
    pub(super) fn len(&self) -> usize {
        self.events.len()
    }
}

/// What a parked event is reckoned to take: of many small ones, or of one with many destinations, the event is the
/// least.
fn parked_size(frame: &EventFrame) -> usize {
    frame.event.len() + frame.destinations.len() * size_of::<BrokerId>() + PARKED_OVERHEAD
}

impl Broker {
    pub(crate) fn on_event(&mut self, link: LinkId, frame: EventFrame) {
        if self.leaves.may_send(link) {
            self.on_event_from_leaf(link, frame);
        } else if self.is_uplink(link) {
            self.on_event_from_parent(link, frame);
        } else if self.uplink.is_some() || self.leaves.has_link(link) {
            // Of an attachment that is over, or not yet made.
            self.counters.strays += 1;
        } else {
            self.on_event_from_core(link, frame);
        }
    }

    fn on_event_from_core(&mut self, link: LinkId, mut frame: EventFrame) {
        let from = self.mesh.count_event_received(link);
        if let Ok(index) = frame.destinations.binary_search(&self.identity.id) {
            frame.destinations.remove(index);
            match Envelope::read(&frame, &self.config.limits) {
                Envelope::Event => self.arrive(frame.id, frame.event.clone()),
                Envelope::Stream(message) => self.on_parcel(frame.id, message),
                Envelope::Group(message) => self.on_share(frame.id.origin, message),
                Envelope::Lookup(message) => self.on_search(frame.id.origin, message),
                Envelope::Reply(reply) => self.on_word(reply),
                Envelope::Malformed => self.counters.strays += 1,
                Envelope::Unknown => self.tell_unknown(frame.id.origin),
            }
        }
        if frame.destinations.is_empty() {
            return;
        }
        match frame.hop_limit.checked_sub(1) {
            Some(hop_limit) => {
                frame.hop_limit = hop_limit;
                self.split(frame, from);
            }
            None => self.counters.lost_hop_limit += frame.destinations.len() as u64,
        }
    }

    /// An event is at its destination: only here is it looked into.
    fn arrive(&mut self, id: EventId, event: Bytes) {
        match Event::from_bytes(event, &self.config.limits) {
            Ok(event) => {
                self.arrive_here(id, &event);
            }
            Err(error) => {
                let what = format!("event {id}: {error}");
                self.out.push(Output::Notice(Notice::Unreadable { broker: id.origin, what }));
            }
        }
    }

    fn arrive_here(&mut self, id: EventId, event: &Event) {
        let mut reached = Reached::default();
        if self.lets_in(id.origin, event) {
            reached = self.deliver(id, event, None);
            self.count_arrival(reached);
        }
        if id.is_request() {
            self.tell_heard(id, reached);
        }
    }

    /// An event has come up: it is published here too. Of each event there is one copy on its way up anywhere; what a
    /// leaf broker has seen before goes on up all the same, and a core broker does not see it twice.
    fn on_event_from_leaf(&mut self, link: LinkId, frame: EventFrame) {
        self.leaves.count_event_received(link);
        match Envelope::read(&frame, &self.config.limits) {
            Envelope::Event => self.republish(link, &frame),
            Envelope::Stream(message) => self.on_parcel_from_leaf(link, frame, message),
            Envelope::Group(message) => self.on_share_from_leaf(link, message),
            Envelope::Reply(reply) => {
                if let Some(hop_limit) = frame.hop_limit.checked_sub(1) {
                    self.send_back(reply, hop_limit);
                }
            }
            Envelope::Malformed => {}
            Envelope::Lookup(_) | Envelope::Unknown => self.tell_unknown(frame.id.origin),
        }
    }

    fn republish(&mut self, link: LinkId, frame: &EventFrame) {
        let origin = frame.id.origin;
        // A leaf cannot speak for the core, but to have requests answered there. In a leaf broker, events may come round while paths
        // are being told.
        let of_core = self.uplink.is_none()
            && !frame.id.is_request()
            && (origin == self.identity.id || self.mesh.topology().route(origin).is_some());
        match self.for_oneself(frame) {
            // Whoever sends it may have been sent it by the one who lies.
            Some(_) if self.uplink.is_none() && self.leaves.is_claimed(link, frame.id) => self.counters.strays += 1,
            Some(event) if !of_core => {
                let again = !self.events.duplicates.is_new(frame.id, self.now, self.config.seen);
                if again && self.uplink.is_none() {
                    self.counters.seen_again += 1;
                } else {
                    let hop_limit = frame.hop_limit;
                    self.publish_from_leaf(FromBelow { link, id: frame.id, hop_limit, again }, event);
                }
            }
            Some(_) | None => self.on_bad_event(link),
        }
    }

    /// An event passes on its way up, with others to follow it: those here and below get it like any event.
    pub(crate) fn deliver_in_passing(&mut self, link: LinkId, id: EventId, stream: Stream, event: &Event) {
        if !self.events.duplicates.is_new(id, self.now, self.config.seen) {
        } else if stream == Stream::Durable {
            self.deliver_late((id, Some(stream)), event, Some(link), ANY_TIME);
            self.offer_to_relays(id, event);
        } else {
            self.deliver(id, event, Some(link));
        }
    }

    /// A durable event has come down. For durable subscriptions [it comes besides](crate::streams).
    pub(crate) fn on_durable_from_parent(&mut self, stream: Stream, id: EventId, event: Bytes) {
        let event = Event::from_bytes(event, &self.config.limits).ok();
        if let Some(event) = event.filter(|_| self.events.duplicates.is_new(id, self.now, self.config.seen)) {
            let mut reached = self.deliver_late((id, Some(stream)), &event, None, ANY_TIME);
            reached.durable = self.offer_to_relays(id, &event);
            self.count_arrival(reached);
        } else {
            self.counters.seen_again += 1;
        }
    }

    /// An event has come down: it goes to those here and below that want it, unless it has been here before.
    fn on_event_from_parent(&mut self, link: LinkId, frame: EventFrame) {
        self.uplink.iter_mut().for_each(Uplink::count_event_received);
        match Envelope::read(&frame, &self.config.limits) {
            Envelope::Event => {}
            Envelope::Stream(message) => return self.on_parcel_from_parent(frame, message),
            Envelope::Group(message) => return self.on_share(frame.id.origin, message),
            Envelope::Reply(reply) => return self.on_word(reply),
            Envelope::Malformed => return self.counters.strays += 1,
            Envelope::Lookup(_) | Envelope::Unknown => return self.tell_unknown(frame.id.origin),
        }
        let Some(event) = self.for_oneself(&frame) else { return self.on_bad_event(link) };
        if self.events.duplicates.is_new(frame.id, self.now, self.config.seen) {
            self.arrive_here(frame.id, &event);
        } else {
            self.counters.seen_again += 1;
        }
    }

    /// The event of a frame that comes from a leaf or parent, if it is one and for this broker.
    fn for_oneself(&self, frame: &EventFrame) -> Option<Event> {
        let event = Event::from_bytes(frame.event.clone(), &self.config.limits).ok()?;
        (frame.destinations[..] == [self.identity.id]).then_some(event)
    }

    fn on_bad_event(&mut self, link: LinkId) {
        let what =
            "an event is malformed, is addressed to another broker, or falsely names a core broker as its origin";
        self.close(link, CloseReason::Violation(what.into()));
    }

    /// Sends an event to the next hops of its destinations, a copy each. What has none, or only the neighbour the event
    /// came `from`, is parked until the tables change; gives how many destinations that is.
    #[inline]
    pub(crate) fn split(&mut self, frame: EventFrame, from: Option<BrokerId>) -> usize {
        // Mostly all go the same way: then the frame goes on as it is.
        let mut links = frame.destinations.iter().map(|&destination| self.mesh.link_towards(destination, from));
        if let Some(Some(first)) = links.next()
            && links.all(|link| link == Some(first))
        {
            self.send_copy(first, frame);
            return 0;
        }
        let Some(stuck) = self.send_copies(frame, from) else { return 0 };
        let count = stuck.destinations.len();
        self.park(stuck);
        count
    }

    /// Sends the copies that can be sent; gives what is left.
    fn send_copies(&mut self, frame: EventFrame, from: Option<BrokerId>) -> Option<EventFrame> {
        let mut copies: BTreeMap<LinkId, SmallVec<[BrokerId; 2]>> = BTreeMap::new();
        let mut stuck = SmallVec::new();
        for &destination in &frame.destinations {
            match self.mesh.link_towards(destination, from) {
                Some(link) => copies.entry(link).or_default().push(destination),
                None => stuck.push(destination),
            }
        }
        for (link, destinations) in copies {
            self.send_copy(link, EventFrame { destinations, ..frame.clone() });
        }
        (!stuck.is_empty()).then_some(EventFrame { destinations: stuck, ..frame })
    }

    #[inline]
    fn send_copy(&mut self, link: LinkId, frame: EventFrame) {
        self.mesh.count_event_sent(link);
        self.counters.forwarded += 1;
        put(&mut self.out, || Output::Forward { link, frame });
    }

    fn park(&mut self, mut frame: EventFrame) {
        let size = parked_size(&frame);
        if self.events.parked.bytes + size > self.config.waiting_bytes {
            self.counters.lost_overflow += frame.destinations.len() as u64;
            return;
        }
        self.events.parked.bytes += size;
        // The bytes may be a piece of a much larger read, which would be kept as a whole.
        frame.event = Bytes::copy_from_slice(&frame.event);
        self.events.parked.events.push_back(ParkedEvent { frame, deadline: self.now + self.config.park });
        self.time_parked();
    }

    fn time_parked(&mut self) {
        self.timers.set(Timer::Park, self.events.parked.events.front().map(|parked| parked.deadline));
    }

    /// The tables have changed: tries all parked events again, in order. They may now go back to where they came from:
    /// that neighbour, if its tables have not changed yet, parks them in turn.
    pub(crate) fn unpark(&mut self) {
        for mut parked in std::mem::take(&mut self.events.parked.events) {
            self.events.parked.bytes -= parked_size(&parked.frame);
            if let Some(stuck) = self.send_copies(parked.frame, None) {
                self.events.parked.bytes += parked_size(&stuck);
                parked.frame = stuck;
                self.events.parked.events.push_back(parked);
            }
        }
        self.time_parked();
    }

    /// The first parked events have waited long enough. If the tables still lead back to where an event came from, then
    /// it is that neighbour's tables that have changed since: it goes back. Without any path it is lost.
    pub(crate) fn on_parked_due(&mut self) {
        while let Some(parked) = self.events.parked.events.pop_front_if(|parked| parked.deadline <= self.now) {
            self.events.parked.bytes -= parked_size(&parked.frame);
            let lost = self.send_copies(parked.frame, None);
            self.counters.lost_no_path += lost.map_or(0, |frame| frame.destinations.len() as u64);
        }
        self.time_parked();
    }

    /// Sends a new frame to other core brokers. Returns the number of them for which it is parked.
    #[inline]
    pub(crate) fn send_to(&mut self, destinations: SmallVec<[BrokerId; 2]>, id: EventId, event: Bytes) -> usize {
        self.split(EventFrame { hop_limit: self.hop_limit(), destinations, id, event }, None)
    }

    /// Sends an encoded control message to other core brokers.
    pub(crate) fn send_control(&mut self, destinations: SmallVec<[BrokerId; 2]>, body: Bytes) {
        let id = self.frame_id();
        self.send_to(destinations, id, body);
    }
}
