//! The events from leaves, and those from a leaf's parent.
//!
//! A leaf sends every event up, unless it has a lease and no remote filter matches. Its core broker publishes the event
//! like one of its own clients.

use super::{LeafOrigin, Publisher};
use crate::broker::Broker;
use crate::envelope::{Envelope, is_housekeeping};
use crate::mqtt::sessions::PeerKind;
use crate::overlay::interest::Uplink;
use crate::{CloseReason, EventFrame, LinkId};
use enroute_filter::Event;

impl Broker {
    /// Handles a frame from a leaf. Only one copy of an event travels up at a time. A leaf therefore forwards a
    /// duplicate without delivering it, whereas a core broker drops it.
    pub(super) fn on_event_from_leaf(&mut self, link: LinkId, frame: EventFrame) {
        let Broker { net, local, streams, .. } = self;
        if !is_housekeeping(&frame.event) {
            net.interest.leaves.count_event_received(link);
        }
        match Envelope::read(&frame, &net.cx.config.limits) {
            Envelope::Event => self.republish(link, &frame),
            Envelope::Stream(envelope) => {
                match streams.check_release_below(link, frame.id.origin, &envelope.message, net) {
                    Ok(()) => streams.on_message_from_leaf(link, frame, envelope, local, net),
                    Err(reason) => self.close(link, reason),
                }
            }
            Envelope::Group(message) => {
                local.groups.on_group_message_from_leaf(link, message, &mut local.requests, net)
            }
            Envelope::Reply(reply) => {
                if let Some(hop_limit) = frame.hop_limit.checked_sub(1) {
                    local.requests.route_reply(reply, hop_limit, net);
                }
            }
            Envelope::Retained(message) => self.retained.on_leaf_message(link, message, streams, local, net),
            Envelope::Session(packet) => {
                let leaf = net.interest.leaves.leaf_on(link);
                self.on_session_packet(leaf, PeerKind::Leaf(link), packet)
            }
            Envelope::Malformed => {}
            Envelope::Lookup(_) | Envelope::Unknown => net.cx.report_unknown_message(frame.id.origin),
        }
    }

    fn republish(&mut self, link: LinkId, frame: &EventFrame) {
        let origin = frame.id.origin;
        // A leaf may name a core broker as the origin only for a request, whose replies go there. At a leaf broker this
        // is not checked, because events can loop while paths change.
        let claims_core_origin = self.net.interest.uplink.is_none()
            && !frame.id.is_request()
            && (origin == self.net.cx.identity.id || self.net.router.topology().route(origin).is_some());
        match self.decode_own_event(frame) {
            // The link stays open, because this leaf may only have forwarded the forgery.
            Some(_) if self.net.interest.uplink.is_none() && self.net.interest.leaves.is_spoofed(link, frame.id) => {
                self.net.cx.counters.strays += 1
            }
            Some(event) if !claims_core_origin => {
                let is_duplicate = !self.net.cx.is_new_event(frame.id);
                if is_duplicate && self.net.interest.uplink.is_none() {
                    self.net.cx.counters.seen_again += 1;
                } else {
                    let from = LeafOrigin { link, id: frame.id, hop_limit: frame.hop_limit, is_duplicate };
                    if self.publish_when_complete(Publisher::Leaf(from), event).is_err() {
                        self.net.cx.counters.lost_overflow += 1;
                    }
                }
            }
            Some(_) | None => self.on_bad_event(link),
        }
    }

    /// Handles a frame from the parent. An event is delivered to the matching clients and leaves, unless it is a
    /// duplicate.
    pub(super) fn on_event_from_parent(&mut self, link: LinkId, frame: EventFrame) {
        let Broker { net, local, streams, .. } = self;
        if let Some(uplink) = net.interest.uplink.as_mut().filter(|_| !is_housekeeping(&frame.event)) {
            uplink.count_event_received();
            streams.durables.retained.set_arriving_from_parent(Some(frame.id.origin));
        }
        match Envelope::read(&frame, &net.cx.config.limits) {
            Envelope::Event => {}
            Envelope::Stream(envelope) => {
                return match streams.check_release_above(frame.id.origin, &envelope, net) {
                    Ok(()) => streams.on_message_from_parent(frame, envelope, local, net),
                    Err(reason) => self.close(link, reason),
                };
            }
            Envelope::Group(message) => {
                return local.groups.on_group_message(frame.id.origin, message, &mut local.requests, net);
            }
            Envelope::Reply(reply) => return local.requests.on_reply(reply, net),
            Envelope::Retained(message) => return self.retained.on_parent_message(message, streams, local, net),
            Envelope::Session(packet) => {
                let parent = net.interest.uplink.as_ref().and_then(Uplink::parent);
                return self.on_session_packet(parent, PeerKind::Parent, packet);
            }
            Envelope::Malformed => {
                net.cx.counters.strays += 1;
                return;
            }
            Envelope::Lookup(_) | Envelope::Unknown => return net.cx.report_unknown_message(frame.id.origin),
        }
        let Some(event) = self.decode_own_event(&frame) else { return self.on_bad_event(link) };
        if self.net.cx.is_new_event(frame.id) {
            self.deliver_arrived(frame.id, &event);
        } else {
            self.net.cx.counters.seen_again += 1;
        }
    }

    /// Decodes a frame from a leaf or parent. Returns `None` if it is malformed or addressed to another broker.
    fn decode_own_event(&self, frame: &EventFrame) -> Option<Event> {
        let event = Event::from_bytes(frame.event.clone(), &self.net.cx.config.limits).ok()?;
        (frame.destinations[..] == [self.net.cx.identity.id]).then_some(event)
    }

    fn on_bad_event(&mut self, link: LinkId) {
        let what =
            "an event is malformed, is addressed to another broker, or falsely names a core broker as its origin";
        self.close(link, CloseReason::Violation(what.into()));
    }
}
