//! The path of an event through the subsystems: it is published, matched, delivered and forwarded.
//!
//! An event is matched once, at its publisher's broker, against the local subscriptions and the remote interest. After
//! that it only follows its destinations. [`waiting`] holds the publications that cannot be matched yet, and [`leaves`]
//! handles the events from leaves and from a leaf's parent.

mod leaves;
mod waiting;

pub(crate) use waiting::Overtaking;

use crate::broker::Broker;
use crate::envelope::{Envelope, MAX_UPSTREAM_HOPS, is_housekeeping};
use crate::mqtt::sessions::{Layers, PeerKind};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::overlay::routing::SentCopies;
use crate::overlay::subscribers::{ANY_TIME, DeliveryCounts, Passage};
use crate::recipients::Recipients;
use crate::requests::Requester;
use crate::stream_dispatch::Streams;
use crate::{
    BrokerId, ClientId, EventFrame, EventId, LinkId, Mode, Notice, Purpose, Receipt, Refusal, Reply, RequestId,
};
use bytes::Bytes;
use enroute_filter::Event;
use smallvec::SmallVec;

/// The publisher of an event, from this broker's point of view.
#[derive(Clone, Copy, Debug)]
pub(super) enum Publisher {
    /// A local client, which gets a receipt.
    Client(ClientId, RequestId),
    /// A local client that sends a request with this token, and also gets the replies.
    Request(ClientId, RequestId, u64),
    /// A client at or below a leaf.
    Leaf(LeafOrigin),
}

/// The metadata of an event from a leaf.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeafOrigin {
    /// The link to the leaf.
    pub(super) link: LinkId,
    /// The id from the broker where it was first published.
    pub(super) id: EventId,
    /// The remaining number of hops up.
    pub(super) hop_limit: u16,
    /// Whether the event has been delivered here but has not gone further up. That happens if a former parent buffered
    /// it and is now a child of this broker.
    pub(super) is_duplicate: bool,
}

/// At the publisher's broker.
impl Broker {
    /// Admits a client's event. A best-effort one goes to [`Broker::publish`] as soon as the remote interest is known.
    pub(crate) fn on_publish(&mut self, client: ClientId, request: RequestId, purpose: Purpose, event: Event) {
        let Broker { net, local, .. } = self;
        if let Purpose::Answer(to) = purpose {
            let destinations = local.requests.answer_request(to, &event, net).into();
            let receipt = Receipt { id: to, destinations, complete: true };
            return net.cx.reply(client, request, Reply::Published(receipt));
        }
        let event = net.cx.wall_clock.correct(event, net.cx.now);
        if let Err(refusal) = local.clients.admit_event(client, &event, net) {
            return net.cx.refuse(client, request, refusal);
        }
        let retained = match self.admit_retained(client, purpose, &event) {
            Ok(retained) => retained,
            Err(refusal) => return self.net.cx.refuse(client, request, refusal),
        };
        let publisher = Publisher::Client(client, request);
        let published = match purpose {
            Purpose::Event(Mode::Reliable) => {
                self.streams.publish_reliable((client, request), &event, &mut self.local, &mut self.net)
            }
            Purpose::Event(Mode::Durable) => self.streams.publish_durably(client, request, None, &event, &mut self.net),
            Purpose::Numbered(number) => {
                self.streams.publish_durably(client, request, Some(number), &event, &mut self.net)
            }
            Purpose::Request(token) => self.publish_when_complete(Publisher::Request(client, request, token), event),
            Purpose::Event(_) | Purpose::Answer(_) => self.publish_when_complete(publisher, event),
        };
        if let Err(refusal) = published {
            self.net.cx.refuse(client, request, refusal);
        } else if let Some(event) = retained {
            self.streams.durables.retained.retain_local(&event, &mut self.streams.journal, &mut self.net.cx);
        }
    }

    /// Delivers an event to the subscribers here, and sends it towards all others.
    fn publish(&mut self, publisher: Publisher, event: &Event) {
        let complete = self.net.interest.view_is_complete_for(event, &self.net.router, &self.net.cx);
        self.begin_request(publisher);
        let Broker { net, local, streams, .. } = self;
        let (id, hop_limit, here) = match publisher {
            Publisher::Client(..) => {
                let id = net.cx.next_event_id();
                (id, MAX_UPSTREAM_HOPS, deliver(id, event, None, streams, local, net))
            }
            Publisher::Request(_, _, token) => {
                let id = net.interest.request_id(token, &net.cx);
                net.cx.record_own_event(id);
                (id, MAX_UPSTREAM_HOPS, deliver(id, event, None, streams, local, net))
            }
            Publisher::Leaf(LeafOrigin { id, hop_limit, is_duplicate: true, .. }) => {
                (id, hop_limit, DeliveryCounts::default())
            }
            Publisher::Leaf(LeafOrigin { link, id, hop_limit, is_duplicate: false }) => {
                (id, hop_limit, deliver(id, event, Some(link), streams, local, net))
            }
        };
        let beyond = match &net.interest.uplink {
            None => send_to_interested(id, event, net).and(local.groups.assign(id, event, &mut local.requests, net)),
            Some(_) => net.interest.send_event_up(id, hop_limit, event, &mut net.cx),
        };
        let sent = here.leaves.and(beyond);
        if let Publisher::Leaf(from) = publisher
            && here.total() + sent.copies == 0
        {
            net.interest.note_unwanted(from.link, event.as_bytes().len(), &mut net.cx);
        }
        if let Publisher::Client(client, request) | Publisher::Request(client, request, _) = publisher {
            self.net.cx.send_receipt((client, request), id, sent.copies - sent.unroutable, complete);
        }
        if id.is_request() {
            self.local.requests.await_answers(id, here.responders(), sent, complete, &mut self.net);
        }
    }
}

/// Matches an event against the filters of the other core brokers, and sends it to those that want it.
fn send_to_interested(id: EventId, event: &Event, net: &mut Network) -> SentCopies {
    let mut destinations = SmallVec::new();
    let mut sent = SentCopies::default();
    for owner in net.interest.interested(event) {
        destinations.push(BrokerId(owner.0));
        sent.add(owner.0);
    }
    if !destinations.is_empty() {
        sent.unroutable = net.router.send_to(destinations, id, event.as_bytes().clone(), &mut net.cx);
    }
    sent
}

/// Delivers a best-effort event to the matching subscriptions and leaves, except over the link that it came from.
fn deliver(
    id: EventId,
    event: &Event,
    from: Option<LinkId>,
    streams: &mut Streams,
    local: &mut Recipients,
    net: &mut Network,
) -> DeliveryCounts {
    let durable = streams.offer(id, event, net);
    DeliveryCounts {
        durable,
        ..local.clients.deliver_published_by(id, event, Passage { from, ..Passage::default() }, ANY_TIME, net)
    }
}

/// At the brokers on its way.
impl Broker {
    pub(crate) fn on_event(&mut self, link: LinkId, frame: EventFrame) {
        if self.net.interest.leaves.may_send(link) {
            self.on_event_from_leaf(link, frame);
        } else if self.net.interest.is_uplink(link) {
            self.on_event_from_parent(link, frame);
        } else if self.net.interest.uplink.is_some() || self.net.interest.leaves.has_link(link) {
            // The link's attachment has ended or has not been made yet.
            self.net.cx.counters.strays += 1;
        } else {
            self.on_event_from_core(link, frame);
        }
    }

    /// Delivers a frame if this broker is one of its destinations, and forwards it to the others.
    fn on_event_from_core(&mut self, link: LinkId, mut frame: EventFrame) {
        let from = self.net.router.count_event_received(link, !is_housekeeping(&frame.event));
        if let Ok(index) = frame.destinations.binary_search(&self.net.cx.identity.id) {
            frame.destinations.remove(index);
            let Broker { net, local, streams, .. } = self;
            match Envelope::read(&frame, &net.cx.config.limits) {
                Envelope::Event => self.decode_and_deliver(frame.id, frame.event.clone()),
                Envelope::Stream(message) => streams.on_message(frame.id, message, local, net),
                Envelope::Group(message) => {
                    local.groups.on_group_message(frame.id.origin, message, &mut local.requests, net)
                }
                Envelope::Session(packet) => self.on_session_packet(Some(frame.id.origin), PeerKind::Core, packet),
                Envelope::Lookup(message) => streams.on_lookup(frame.id.origin, message, net),
                Envelope::Reply(reply) => local.requests.on_reply(reply, net),
                Envelope::Retained(message) => {
                    self.retained.on_core_message(frame.id.origin, message, streams, local, net)
                }
                Envelope::Malformed => net.cx.counters.strays += 1,
                Envelope::Unknown => net.cx.report_unknown_message(frame.id.origin),
            }
        }
        if frame.destinations.is_empty() {
            return;
        }
        match frame.hop_limit.checked_sub(1) {
            Some(hop_limit) => {
                frame.hop_limit = hop_limit;
                self.net.router.note_transit(&frame, &self.net.cx);
                self.net.router.split(frame, from, &mut self.net.cx);
            }
            None => crate::overlay::routing::count_drop(&frame, |it| &mut it.lost_hop_limit, &mut self.net.cx),
        }
    }

    /// Decodes and delivers an event at its destination. Transit brokers never decode it.
    fn decode_and_deliver(&mut self, id: EventId, event: Bytes) {
        match Event::from_bytes(event, &self.net.cx.config.limits) {
            Ok(event) => self.deliver_arrived(id, &event),
            Err(error) => {
                let what = format!("event {id}: {error}");
                self.net.cx.out.push(Output::Notice(Notice::Unreadable { broker: id.origin, what }));
            }
        }
    }

    fn deliver_arrived(&mut self, id: EventId, event: &Event) {
        let Broker { net, local, streams, .. } = self;
        let mut reached = DeliveryCounts::default();
        if net.interest.is_authorized(id.origin, event, &mut net.cx) {
            reached = deliver(id, event, None, streams, local, net);
            net.cx.count_arrival(reached.total());
            if reached.total() == 0 {
                net.router.note_unwanted(&net.cx);
            }
        }
        if id.is_request() {
            local.requests.report_responders(id, reached, net);
        }
    }
}

/// Requests, retained messages and sessions.
impl Broker {
    /// Registers a request before it is sent, because replies can arrive before all its copies have gone out.
    fn begin_request(&mut self, publisher: Publisher) {
        let Broker { net, local, .. } = self;
        match publisher {
            Publisher::Request(client, _, token) => {
                let id = net.interest.request_id(token, &net.cx);
                local.requests.begin(id, Requester::Client(client));
            }
            Publisher::Leaf(from) if from.id.is_request() && !from.is_duplicate => {
                local.requests.begin(from.id, Requester::Leaf(from.link));
            }
            Publisher::Client(..) | Publisher::Leaf(_) => {}
        }
    }

    /// Checks a retained MQTT message, and returns a copy if the map has to be given it after its publication.
    #[inline]
    fn admit_retained(&mut self, client: ClientId, purpose: Purpose, event: &Event) -> Result<Option<Event>, Refusal> {
        let is_retained =
            self.streams.durables.retained.check_retained(event, &self.streams.journal, &mut self.net.cx)?;
        // The storage itself records a durable event in the map of retained messages.
        let is_volatile = matches!(purpose, Purpose::Event(Mode::BestEffort | Mode::Reliable));
        if !(is_retained && is_volatile) {
            return Ok(None);
        }
        if !self.waiting.is_empty() {
            // Subscribers must get retained messages in the order in which the map has them.
            self.overtaking.exclude(Some(client));
        }
        Ok(Some(event.clone()))
    }

    #[cold]
    fn on_session_packet(&mut self, from: Option<BrokerId>, kind: PeerKind, packet: crate::envelope::session::Packet) {
        let Broker { net, local, streams, sessions, .. } = self;
        if let Some(from) = from {
            sessions.on_packet(from, kind, packet, &mut Layers { streams, local, net });
        }
    }
}
