//! The ways in which events enter this layer: reliable publications, and events that durable subscriptions and replays
//! receive besides the plain subscriptions.

use crate::broker::Broker;
use crate::context::Timer;
use crate::envelope::{Stream, largest_event};
use crate::subscribers::{ANY_TIME, Reached};
use crate::{ClientId, EventId, LinkId, Refusal, RequestId};
use bytes::Bytes;
use enroute_filter::Event;

impl Broker {
    /// Publishes a reliable event, or queues it until the stream has room.
    pub(crate) fn publish_when_there_is_room(
        &mut self,
        publisher: (ClientId, RequestId),
        event: &Event,
    ) -> Result<(), Refusal> {
        if event.as_bytes().len() > largest_event() {
            return Err(Refusal::Limit { what: "bytes of a reliable event".into(), limit: largest_event() as u64 });
        }
        if self.streams.for_room.is_empty() && self.make_room(event) {
            self.publish_reliably(publisher, event);
            return Ok(());
        }
        self.streams.for_room.push(publisher, event, self.net.cx.now, &self.net.cx.config)?;
        self.net.cx.timers.start(Timer::Room, self.net.cx.now + self.net.cx.config.publish_wait);
        Ok(())
    }

    /// Publishes the queued reliable events for which there is room, or whose deadline has passed.
    pub(crate) fn publish_waiting_for_room(&mut self) {
        while let Some((event, deadline)) = self.streams.for_room.front() {
            if !self.make_room(&event) {
                if self.net.cx.now < deadline {
                    break;
                }
                self.stop_waiting_for_readers();
            }
            let Some(publisher) = self.streams.for_room.pop() else { break };
            self.publish_reliably(publisher, &event);
        }
        self.net.cx.timers.set(Timer::Room, self.streams.for_room.deadline());
    }

    fn publish_reliably(&mut self, publisher: (ClientId, RequestId), event: &Event) {
        let id = self.net.cx.next_event_id();
        let here = self.deliver(id, event, None);
        let beyond = self.publish_in_stream(Stream::Reliable, id, event)
            + self.groups.share_out(id, event, &mut self.requests, &mut self.net).copies;
        self.net.cx.give_receipt(publisher, id, here.leaves.copies + beyond, true);
    }

    /// The number of reliable publications that wait for room.
    pub(crate) fn waiting_for_room(&self) -> usize {
        self.streams.for_room.len()
    }

    /// Hands an event to the clients and the leaves that want it, but not back to where it came from.
    pub(crate) fn deliver(&mut self, id: EventId, event: &Event, from: Option<LinkId>) -> Reached {
        let durable = match self.is_gathering() {
            true => self.keep_for_durable(id, None, event) + self.hand_to_replays(id, None, event),
            false => 0,
        };
        Reached { durable, ..self.clients.deliver_late((id, None), event, from, ANY_TIME, &mut self.net) }
    }

    /// Whether anybody here takes events that must not be missed.
    fn is_gathering(&self) -> bool {
        self.has_durable_subscriptions() || self.has_replays()
    }

    /// An event passes on its way up, with others to follow it: those here and below get it like any event.
    pub(crate) fn deliver_in_passing(&mut self, link: LinkId, id: EventId, stream: Stream, event: &Event) {
        if !self.net.cx.is_new_event(id) {
        } else if stream == Stream::Durable {
            self.clients.deliver_late((id, Some(stream)), event, Some(link), ANY_TIME, &mut self.net);
            self.offer_to_relays(id, event);
        } else {
            self.deliver(id, event, Some(link));
        }
    }

    /// A durable event has come down. For durable subscriptions [it comes besides](crate::streams).
    pub(crate) fn on_durable_from_parent(&mut self, stream: Stream, id: EventId, event: Bytes) {
        let event = Event::from_bytes(event, &self.net.cx.config.limits).ok();
        if let Some(event) = event.filter(|_| self.net.cx.is_new_event(id)) {
            let mut reached = self.clients.deliver_late((id, Some(stream)), &event, None, ANY_TIME, &mut self.net);
            reached.durable = self.offer_to_relays(id, &event);
            self.net.cx.count_arrival(reached.total());
        } else {
            self.net.cx.counters.seen_again += 1;
        }
    }
}
