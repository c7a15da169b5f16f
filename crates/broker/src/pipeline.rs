//! The path of an event through the subsystems: publication, arrival and forwarding.
//!
//! An event is matched once, at its publisher's broker, against the local subscriptions and the remote interest. After
//! that it only follows its destinations.
//!
//! Publications wait in order while the view of the remote interest is incomplete for the first of them. After
//! [`Config::publish_wait`](crate::Config::publish_wait) a publication goes out anyway, and its receipt says so. The
//! brokers that it waited for are not awaited again until they respond. A pending scope announcement is always awaited,
//! because its delay is short.
//!
//! A leaf sends every event up, unless it has a lease and no remote filter matches.

use crate::broker::Broker;
use crate::envelope::{Envelope, MAX_UPSTREAM_HOPS};
use crate::interest::Uplink;
use crate::routing::SentCopies;
use crate::subscribers::DeliveryCounts;
use crate::{CloseReason, EventFrame, Notice};
use bytes::Bytes;

use crate::context::Timer;
use crate::requests::Requester;
use crate::{BrokerId, ClientId, EventId, LinkId, Mode, Output, Purpose, Receipt, Refusal, Reply, RequestId};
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

impl Broker {
    pub(crate) fn on_publish(&mut self, (client, request): (ClientId, RequestId), purpose: Purpose, event: Event) {
        if let Purpose::Answer(to) = purpose {
            let receipt = Receipt {
                id: to,
                destinations: self.local.requests.answer_request(to, &event, &mut self.net).into(),
                complete: true,
            };
            return self.net.cx.reply(client, request, Reply::Published(receipt));
        }
        if let Err(refusal) = self.local.clients.admit_event(client, &event, &mut self.net) {
            return self.net.cx.refuse(client, request, refusal);
        }
        let publisher = Publisher::Client(client, request);
        let published = match purpose {
            Purpose::Event(Mode::Reliable) => {
                self.streams.publish_reliable((client, request), &event, &mut self.local, &mut self.net)
            }
            Purpose::Event(Mode::Durable) => {
                self.streams.publish_durably(client, request, None, &event, &mut self.local, &mut self.net)
            }
            Purpose::Numbered(number) => {
                self.streams.publish_durably(client, request, Some(number), &event, &mut self.local, &mut self.net)
            }
            Purpose::Request(token) => self.publish_when_complete(Publisher::Request(client, request, token), event),
            Purpose::Event(_) | Purpose::Answer(_) => self.publish_when_complete(publisher, event),
        };
        if let Err(refusal) = published {
            self.net.cx.refuse(client, request, refusal);
        }
    }

    /// Sends the receipt if the publisher is a local client.
    fn acknowledge(&mut self, publisher: Publisher, id: EventId, destinations: usize, complete: bool) {
        if let Publisher::Client(client, request) | Publisher::Request(client, request, _) = publisher {
            self.net.cx.send_receipt((client, request), id, destinations, complete);
        }
    }

    /// Publishes an event that has come up from a leaf.
    pub(super) fn publish_from_leaf(&mut self, from: LeafOrigin, event: Event) {
        if self.publish_when_complete(Publisher::Leaf(from), event).is_err() {
            self.net.cx.counters.lost_overflow += 1;
        }
    }

    fn publish_when_complete(&mut self, publisher: Publisher, event: Event) -> Result<(), Refusal> {
        if self.waiting.is_empty() && self.net.interest.may_publish_now(&event, &self.net.router, &self.net.cx) {
            self.publish(publisher, &event);
            return Ok(());
        }
        self.waiting.push(publisher, &event, self.net.cx.now, &self.net.cx.config)?;
        self.schedule_publish_deadline();
        Ok(())
    }

    pub(crate) fn schedule_publish_deadline(&mut self) {
        let waiting = self.waiting.deadline();
        let keeps = self
            .net
            .interest
            .uplink
            .as_ref()
            .is_some_and(|uplink| uplink.parent().is_some() && uplink.has_queued_events());
        let awaited = if waiting.is_some() || keeps {
            self.net.interest.answers_awaited_until(&self.net.router, &self.net.cx)
        } else {
            None
        };
        self.net.cx.timers.set(Timer::PublishDeadline, waiting.into_iter().chain(awaited).min());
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
            self.publish(publisher, &event);
        }
        self.schedule_publish_deadline();
    }

    fn publish(&mut self, publisher: Publisher, event: &Event) {
        let complete = self.net.interest.view_is_complete_for(event, &self.net.router, &self.net.cx);
        self.begin_request(publisher);
        let (id, hop_limit, here) = match publisher {
            Publisher::Client(..) => {
                let id = self.net.cx.next_event_id();
                (id, MAX_UPSTREAM_HOPS, self.streams.deliver(id, event, None, &mut self.local, &mut self.net))
            }
            Publisher::Request(_, _, token) => {
                let id = self.net.interest.request_id(token, &self.net.cx);
                self.net.cx.record_own_event(id);
                (id, MAX_UPSTREAM_HOPS, self.streams.deliver(id, event, None, &mut self.local, &mut self.net))
            }
            Publisher::Leaf(LeafOrigin { id, hop_limit, is_duplicate: true, .. }) => {
                (id, hop_limit, DeliveryCounts::default())
            }
            Publisher::Leaf(LeafOrigin { link, id, hop_limit, is_duplicate: false }) => {
                (id, hop_limit, self.streams.deliver(id, event, Some(link), &mut self.local, &mut self.net))
            }
        };
        let beyond = match &self.net.interest.uplink {
            None => self.send_to_interested(id, event).and(self.local.groups.assign(
                id,
                event,
                &mut self.local.requests,
                &mut self.net,
            )),
            Some(_) => self.net.interest.send_event_up(id, hop_limit, event, &mut self.net.cx),
        };
        let sent = here.leaves.and(beyond);
        self.acknowledge(publisher, id, sent.copies - sent.unroutable, complete);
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

    /// Sends an event to the core brokers with a matching filter.
    fn send_to_interested(&mut self, id: EventId, event: &Event) -> SentCopies {
        let (mut destinations, mut sent) = (SmallVec::new(), SentCopies::default());
        for owner in self.net.interest.interested(event) {
            destinations.push(BrokerId(owner.0));
            sent.add(owner.0);
        }
        if !destinations.is_empty() {
            sent.unroutable = self.net.router.send_to(destinations, id, event.as_bytes().clone(), &mut self.net.cx);
        }
        sent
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
        let from = self.net.router.count_event_received(link);
        if let Ok(index) = frame.destinations.binary_search(&self.net.cx.identity.id) {
            frame.destinations.remove(index);
            match Envelope::read(&frame, &self.net.cx.config.limits) {
                Envelope::Event => self.decode_and_deliver(frame.id, frame.event.clone()),
                Envelope::Stream(message) => self.streams.on_message(frame.id, message, &mut self.local, &mut self.net),
                Envelope::Group(message) => self.local.groups.on_group_message(
                    frame.id.origin,
                    message,
                    &mut self.local.requests,
                    &mut self.net,
                ),
                Envelope::Lookup(message) => self.streams.storage.on_lookup(frame.id.origin, message, &mut self.net),
                Envelope::Reply(reply) => self.local.requests.on_reply(reply, &mut self.net),
                Envelope::Malformed => self.net.cx.counters.strays += 1,
                Envelope::Unknown => self.net.cx.report_unknown_message(frame.id.origin),
            }
        }
        if frame.destinations.is_empty() {
            return;
        }
        match frame.hop_limit.checked_sub(1) {
            Some(hop_limit) => {
                frame.hop_limit = hop_limit;
                self.net.router.split(frame, from, &mut self.net.cx);
            }
            None => self.net.cx.counters.lost_hop_limit += frame.destinations.len() as u64,
        }
    }

    /// Decodes and delivers an event at its destination. Transit brokers never decode it.
    fn decode_and_deliver(&mut self, id: EventId, event: Bytes) {
        match Event::from_bytes(event, &self.net.cx.config.limits) {
            Ok(event) => {
                self.deliver_arrived(id, &event);
            }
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
            reached = streams.deliver(id, event, None, local, net);
            net.cx.count_arrival(reached.total());
        }
        if id.is_request() {
            local.requests.report_responders(id, reached, net);
        }
    }

    /// Handles a frame from a leaf. Only one copy of an event travels up at a time. A leaf therefore forwards a
    /// duplicate without delivering it, whereas a core broker drops it.
    fn on_event_from_leaf(&mut self, link: LinkId, frame: EventFrame) {
        self.net.interest.leaves.count_event_received(link);
        match Envelope::read(&frame, &self.net.cx.config.limits) {
            Envelope::Event => self.republish(link, &frame),
            Envelope::Stream(message) => {
                self.streams.on_message_from_leaf(link, frame, message, &mut self.local, &mut self.net)
            }
            Envelope::Group(message) => {
                self.local.groups.on_group_message_from_leaf(link, message, &mut self.local.requests, &mut self.net)
            }
            Envelope::Reply(reply) => {
                if let Some(hop_limit) = frame.hop_limit.checked_sub(1) {
                    self.local.requests.route_reply(reply, hop_limit, &mut self.net);
                }
            }
            Envelope::Malformed => {}
            Envelope::Lookup(_) | Envelope::Unknown => self.net.cx.report_unknown_message(frame.id.origin),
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
                    let hop_limit = frame.hop_limit;
                    self.publish_from_leaf(LeafOrigin { link, id: frame.id, hop_limit, is_duplicate }, event);
                }
            }
            Some(_) | None => self.on_bad_event(link),
        }
    }

    /// Handles a frame from the parent. An event is delivered to the matching clients and leaves, unless it is a
    /// duplicate.
    fn on_event_from_parent(&mut self, link: LinkId, frame: EventFrame) {
        if let Some(uplink) = &mut self.net.interest.uplink {
            uplink.count_event_received();
        }
        match Envelope::read(&frame, &self.net.cx.config.limits) {
            Envelope::Event => {}
            Envelope::Stream(message) => {
                return self.streams.on_message_from_parent(frame, message, &mut self.local, &mut self.net);
            }
            Envelope::Group(message) => {
                return self.local.groups.on_group_message(
                    frame.id.origin,
                    message,
                    &mut self.local.requests,
                    &mut self.net,
                );
            }
            Envelope::Reply(reply) => return self.local.requests.on_reply(reply, &mut self.net),
            Envelope::Malformed => return self.net.cx.counters.strays += 1,
            Envelope::Lookup(_) | Envelope::Unknown => return self.net.cx.report_unknown_message(frame.id.origin),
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
