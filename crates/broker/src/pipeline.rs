//! The path of an event through the subsystems: publication, arrival and forwarding.
//!
//! An event is matched once, at its publisher's broker, against the local subscriptions and the remote interest. After
//! that it only follows its destinations.
//!
//! Publications wait in order while the view of the remote interest is incomplete for the first of them. After
//! [`Config::publish_wait`](crate::Config::publish_wait) a publication goes out anyway, and its receipt says so. The
//! brokers that it waited for are not awaited again until they respond. A pending scope announcement is always awaited,
//! because its delay is short. A client's event that needs no answer does not wait behind those of other publishers.
//!
//! A leaf sends every event up, unless it has a lease and no remote filter matches. It cannot buffer a request like an
//! event, because the request's id names the core broker that the replies go to. A request therefore waits before it is
//! published, while the leaf looks for a path to the core.

use crate::broker::Broker;
use crate::context::{Timer, stretch};
use crate::envelope::{Envelope, MAX_UPSTREAM_HOPS, is_housekeeping};
use crate::interest::{Network, Uplink, answer_deadline};
use crate::output::Output;
use crate::recipients::Recipients;
use crate::requests::Requester;
use crate::routing::SentCopies;
use crate::sessions::{Layers, PeerKind};
use crate::streams::Streams;
use crate::subscribers::{ANY_TIME, DeliveryCounts, Passage};
use crate::{
    BrokerId, ClientId, CloseReason, EventFrame, EventId, LinkId, Mode, Notice, Purpose, Receipt, Refusal, Reply,
    RequestId, Time,
};
use bytes::Bytes;
use enroute_filter::Event;
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::time::Duration;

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

/// The clients whose events may pass the waiting publications. It starts afresh when none is left.
#[derive(Debug)]
pub(crate) enum Overtaking {
    AllExcept(BTreeSet<ClientId>),
    /// A waiting client has disconnected, and may return under another id.
    Disabled,
}

impl Default for Overtaking {
    fn default() -> Overtaking {
        Overtaking::AllExcept(BTreeSet::new())
    }
}

impl Overtaking {
    fn allows(&self, client: ClientId) -> bool {
        matches!(self, Overtaking::AllExcept(waiting) if !waiting.contains(&client))
    }

    fn exclude(&mut self, client: Option<ClientId>) {
        if let Overtaking::AllExcept(waiting) = self {
            waiting.extend(client);
        }
    }

    pub(super) fn on_disconnected(&mut self, client: ClientId) {
        if !self.allows(client) {
            *self = Overtaking::Disabled;
        }
    }
}

impl Broker {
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
        // The storage itself records a durable event in the map of retained messages.
        let is_volatile = matches!(purpose, Purpose::Event(Mode::BestEffort | Mode::Reliable));
        let retained = match self.streams.durables.retained.check_retained(&event, &self.streams.journal, &mut net.cx) {
            Ok(is_retained) => (is_retained && is_volatile).then(|| event.clone()),
            Err(refusal) => return net.cx.refuse(client, request, refusal),
        };
        if retained.is_some() && !self.waiting.is_empty() {
            // Subscribers must get retained messages in the order in which the map has them.
            self.overtaking.exclude(Some(client));
        }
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

    fn publish_when_complete(&mut self, publisher: Publisher, event: Event) -> Result<(), Refusal> {
        // The events of one leaf can arrive on several links, so they never overtake.
        let client = match publisher {
            Publisher::Client(client, _) | Publisher::Request(client, ..) => Some(client),
            Publisher::Leaf(_) => None,
        };
        let is_next = self.waiting.is_empty() || client.is_some_and(|it| self.overtaking.allows(it));
        if is_next && self.net.interest.may_publish_now(&event, &self.net.router, &self.net.cx) {
            self.publish_or_hold(publisher, &event);
            return Ok(());
        }
        self.waiting.push_until(publisher, &event, answer_deadline(&self.net.cx), &self.net.cx.config)?;
        self.overtaking.exclude(client);
        self.schedule_publish_deadline();
        Ok(())
    }

    #[inline]
    fn publish_or_hold(&mut self, publisher: Publisher, event: &Event) {
        if !matches!(publisher, Publisher::Request(..)) || !self.hold_request(publisher, event) {
            self.publish(publisher, event);
        }
    }

    /// Queues a request at a leaf without a path to the core, and returns whether it did. A leaf that is offline does
    /// not delay a request that has a local responder.
    #[cold]
    fn hold_request(&mut self, publisher: Publisher, event: &Event) -> bool {
        let Broker { net, local, held_requests, .. } = self;
        let Some(uplink) = net.interest.uplink.as_ref().filter(|uplink| uplink.path().is_empty()) else { return false };
        let until = net.cx.now + net.cx.config.subscribe_wait;
        let is_held = (uplink.waits_for_path()
            || !(local.clients.has_recipient(event, net) || local.groups.matches_any(event)))
            && held_requests.push_until(publisher, event, until, &net.cx.config).is_ok();
        self.schedule_publish_deadline();
        is_held
    }

    /// The time at which the oldest held request stops waiting. An attachment in progress adds its round trips.
    fn held_request_deadline(&self) -> Option<Time> {
        Some(self.held_requests.deadline()? + stretch(Duration::ZERO, self.net.uplink_round_trip()))
    }

    /// Publishes the held requests if there is a path to the core, and otherwise those that have timed out.
    fn release_requests(&mut self) {
        let has_path = self.net.interest.uplink.as_ref().is_some_and(|uplink| !uplink.path().is_empty());
        while let Some((event, _)) = self.held_requests.front()
            && (has_path || self.held_request_deadline().is_some_and(|deadline| deadline <= self.net.cx.now))
            && let Some(publisher) = self.held_requests.pop()
        {
            if !has_path || self.publish_when_complete(publisher, event.clone()).is_err() {
                self.publish(publisher, &event);
            }
        }
    }

    pub(crate) fn schedule_publish_deadline(&mut self) {
        let (waiting, held) = (self.waiting.deadline(), self.held_request_deadline());
        let Network { cx, interest, router } = &mut self.net;
        let has_buffered_events =
            interest.uplink.as_ref().is_some_and(|uplink| uplink.parent().is_some() && uplink.has_queued_events());
        let awaited =
            if waiting.is_some() || has_buffered_events { interest.answers_awaited_until(router, cx) } else { None };
        cx.timers.set(Timer::PublishDeadline, waiting.into_iter().chain(awaited).chain(held).min());
    }

    /// The ids of the events that wait here on their way up, and that a crash would lose. Events from leaves that wait
    /// for a complete view come first, then those buffered for an uplink. Local publications without a receipt are not
    /// included.
    pub fn waiting_to_go_up(&self) -> impl Iterator<Item = EventId> {
        let from_below = self.waiting.publishers().filter_map(|publisher| match publisher {
            Publisher::Client(..) | Publisher::Request(..) => None,
            Publisher::Leaf(from) => Some(from.id),
        });
        from_below.chain(self.net.interest.uplink.iter().flat_map(Uplink::queued_events))
    }

    /// Publishes the waiting events whose view is complete or whose timeout has expired.
    pub(crate) fn publish_waiting(&mut self) {
        if self.waiting.is_empty() && self.net.interest.uplink.is_none() {
            return;
        }
        // Buffered events have been published once already, so a scope that contains them has been announced.
        if !self.net.interest.waits_for_answers(&self.net.router, &self.net.cx) {
            self.net.interest.send_queued(&mut self.net.cx);
        }
        while let Some((event, deadline)) = self.waiting.front() {
            if self.net.cx.now < deadline && !self.net.interest.may_publish_now(&event, &self.net.router, &self.net.cx)
            {
                break;
            }
            let Some(publisher) = self.waiting.pop() else { break };
            self.publish_or_hold(publisher, &event);
        }
        if self.waiting.is_empty() {
            self.overtaking = Overtaking::default();
        }
        self.release_requests();
        self.schedule_publish_deadline();
    }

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
            net.interest.leaves.note_unwanted(from.link, event.as_bytes().len(), &mut net.cx);
        }
        if let Publisher::Client(client, request) | Publisher::Request(client, request, _) = publisher {
            self.net.cx.send_receipt((client, request), id, sent.copies - sent.unroutable, complete);
        }
        if id.is_request() {
            self.local.requests.await_answers(id, here.responders(), sent, complete, &mut self.net);
        }
    }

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
                Envelope::Lookup(message) => streams.durables.lookups.on_lookup(
                    frame.id.origin,
                    message,
                    &streams.durables.sessions,
                    &mut streams.journal,
                    net,
                ),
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
            None => crate::routing::count_drop(&frame, |it| &mut it.lost_hop_limit, &mut self.net.cx),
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

    /// Handles a frame from a leaf. Only one copy of an event travels up at a time. A leaf therefore forwards a
    /// duplicate without delivering it, whereas a core broker drops it.
    fn on_event_from_leaf(&mut self, link: LinkId, frame: EventFrame) {
        let Broker { net, local, streams, .. } = self;
        if !is_housekeeping(&frame.event) {
            net.interest.leaves.count_event_received(link);
        }
        match Envelope::read(&frame, &net.cx.config.limits) {
            Envelope::Event => self.republish(link, &frame),
            Envelope::Stream(message) => streams.on_message_from_leaf(link, frame, message, local, net),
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
                let leaf = net.interest.leaves.control_capable_leaf(link);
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
    fn on_event_from_parent(&mut self, link: LinkId, frame: EventFrame) {
        let Broker { net, local, streams, .. } = self;
        if let Some(uplink) = net.interest.uplink.as_mut().filter(|_| !is_housekeeping(&frame.event)) {
            uplink.count_event_received();
            streams.durables.retained.set_arriving_from_parent(Some(frame.id.origin));
        }
        match Envelope::read(&frame, &net.cx.config.limits) {
            Envelope::Event => {}
            Envelope::Stream(message) => {
                return streams.on_message_from_parent(frame, message, local, net);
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
            Envelope::Malformed => return net.cx.counters.strays += 1,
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

    #[cold]
    fn on_session_packet(&mut self, from: Option<BrokerId>, kind: PeerKind, packet: crate::envelope::session::Packet) {
        let Broker { net, local, streams, sessions, .. } = self;
        if let Some(from) = from {
            sessions.on_packet(from, kind, packet, &mut Layers { streams, local, net });
        }
    }

    fn on_bad_event(&mut self, link: LinkId) {
        let what =
            "an event is malformed, is addressed to another broker, or falsely names a core broker as its origin";
        self.close(link, CloseReason::Violation(what.into()));
    }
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

/// Sends an event to the core brokers with a matching filter.
fn send_to_interested(id: EventId, event: &Event, net: &mut Network) -> SentCopies {
    let (mut destinations, mut sent) = (SmallVec::new(), SentCopies::default());
    for owner in net.interest.interested(event) {
        destinations.push(BrokerId(owner.0));
        sent.add(owner.0);
    }
    if !destinations.is_empty() {
        sent.unroutable = net.router.send_to(destinations, id, event.as_bytes().clone(), &mut net.cx);
    }
    sent
}
