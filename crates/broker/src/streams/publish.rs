//! The ways in which events enter this layer: reliable publications, and events that durable subscriptions and replays
//! receive besides the plain subscriptions.

use super::Streams;
use crate::capabilities::Capability;
use crate::context::{Context, Timer};
use crate::envelope::{Age, Stream, max_event_bytes};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::subscribers::{ANY_TIME, DeliveryCounts};
use crate::{ClientId, EventId, LinkId, Refusal, RequestId};
use bytes::Bytes;
use enroute_filter::Event;
use std::time::Duration;

impl Streams {
    /// Publishes a reliable event, or queues it until the stream has room and its [marker](super::unconfirmed) is stored.
    pub(crate) fn publish_reliable(
        &mut self,
        publisher: (ClientId, RequestId),
        event: &Event,
        local: &mut Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        if event.as_bytes().len() > max_event_bytes() {
            return Err(Refusal::Limit { what: "bytes of a reliable event".into(), limit: max_event_bytes() as u64 });
        }
        if self.publications.is_empty() && self.storage.mark_reliable_events(&mut net.cx) && self.make_room(event, net)
        {
            self.publish_now(publisher, event, local, net);
            return Ok(());
        }
        self.publications.push(publisher, event, net.cx.now, &net.cx.config)?;
        net.cx.timers.start(Timer::StreamBufferDeadline, net.cx.now + net.cx.config.publish_wait);
        Ok(())
    }

    /// Publishes the queued reliable events for which there is room, or whose deadline has passed.
    pub(crate) fn publish_queued(&mut self, local: &mut Recipients, net: &mut Network) {
        while let Some((event, deadline)) = self.publications.front() {
            if !self.storage.mark_reliable_events(&mut net.cx) {
                if net.cx.now < deadline {
                    break;
                }
                self.storage.stop_waiting_for_marker();
            }
            if !self.make_room(&event, net) {
                if net.cx.now < deadline {
                    break;
                }
                self.stop_waiting_for_readers(&net.cx);
            }
            let Some(publisher) = self.publications.pop() else { break };
            self.publish_now(publisher, &event, local, net);
        }
        net.cx.timers.set(Timer::StreamBufferDeadline, self.publications.deadline());
    }

    fn publish_now(
        &mut self,
        publisher: (ClientId, RequestId),
        event: &Event,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let id = net.cx.next_event_id();
        let here = self.deliver_now(id, Some(Stream::Reliable), event, None, local, net);
        let beyond = self.publish_in_stream(Stream::Reliable, id, event, net)
            + local.groups.assign(id, event, &mut local.requests, net).copies;
        net.cx.send_receipt(publisher, id, here.leaves.copies + beyond, true);
    }

    /// The number of reliable publications that wait for room.
    pub(crate) fn queued_publications(&self) -> usize {
        self.publications.len()
    }

    /// Delivers a best-effort event to the matching clients and leaves, except over the link that it came from.
    #[inline]
    pub(crate) fn deliver(
        &mut self,
        id: EventId,
        event: &Event,
        from: Option<LinkId>,
        local: &mut Recipients,
        net: &mut Network,
    ) -> DeliveryCounts {
        self.deliver_now(id, None, event, from, local, net)
    }

    /// As [`Streams::deliver`], also for a reliable event that no cursor of this broker tracks.
    fn deliver_now(
        &mut self,
        id: EventId,
        stream: Option<Stream>,
        event: &Event,
        from: Option<LinkId>,
        local: &mut Recipients,
        net: &mut Network,
    ) -> DeliveryCounts {
        let durable = match self.has_durable_consumers() {
            true => {
                self.storage.store_for_durable(id, None, event, ANY_TIME, Duration::ZERO, &mut net.cx)
                    + self.deliver_to_replays(id, None, event, Age::default(), net)
            }
            false => 0,
        };
        DeliveryCounts { durable, ..local.clients.deliver_published_by(id, stream, event, from, ANY_TIME, net) }
    }

    /// Whether this broker has durable subscriptions or replays.
    fn has_durable_consumers(&self) -> bool {
        self.storage.has_durable_subscriptions() || self.replays.has_replays()
    }

    /// Whether this leaf remembers that it has delivered an event.
    pub(super) fn has_delivered(&self, id: EventId, stream: Stream, cx: &Context) -> bool {
        cx.has_seen_event(id) || self.transit.contains(id, stream)
    }

    /// Delivers a live event of a leaf broker that passes through this leaf on its way to the core.
    pub(crate) fn deliver_in_transit(
        &mut self,
        link: LinkId,
        id: EventId,
        stream: Stream,
        event: &Event,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        self.note_arrival(id, stream, &net.cx);
        let is_new = match net.parent_supports(Capability::Signals) {
            true => !self.has_delivered(id, stream, &net.cx),
            // That parent sends reliable events as plain ones, which only the window recognises.
            false => net.cx.is_new_stream_event(id, stream),
        };
        if is_new {
            self.deliver_at_leaf(id, stream, event, Some(link), local, net);
        }
    }

    /// Delivers an event of another broker's stream at a leaf. Durable subscriptions get their copy of a durable event
    /// from the [feed](super::feed).
    fn deliver_at_leaf(
        &mut self,
        id: EventId,
        stream: Stream,
        event: &Event,
        from: Option<LinkId>,
        local: &mut Recipients,
        net: &mut Network,
    ) -> DeliveryCounts {
        if stream == Stream::Reliable {
            return self.deliver_now(id, Some(stream), event, from, local, net);
        }
        let reached = local.clients.deliver_published_by(id, Some(stream), event, from, ANY_TIME, net);
        DeliveryCounts { durable: self.offer_to_relays(id, event, net), ..reached }
    }

    /// Handles a reliable or durable event from the parent.
    pub(crate) fn on_copy_from_parent(
        &mut self,
        stream: Stream,
        id: EventId,
        event: Bytes,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        self.note_arrival(id, stream, &net.cx);
        let event = Event::from_bytes(event, &net.cx.config.limits).ok();
        let is_new = event.is_some() && !self.transit.contains(id, stream) && net.cx.is_new_stream_event(id, stream);
        net.cx.counters.seen_again += u64::from(!is_new);
        let is_allowed =
            |event: &Event| stream == Stream::Durable || net.interest.is_authorized(id.origin, event, &mut net.cx);
        match event.filter(is_allowed) {
            Some(event) if is_new => {
                let reached = self.deliver_at_leaf(id, stream, &event, None, local, net);
                net.cx.count_arrival(reached.total());
            }
            Some(event) => local.clients.repeat_to_leaves(id, stream, &event, net),
            None => {}
        }
    }
}
