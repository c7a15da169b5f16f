//! Requests: events that whoever gets them may answer.
//!
//! A request travels like any event. Its id names the core broker that answers go to, and a token that nobody else knows than those
//! who get it. What is said about a request goes back in event frames of the same id but for its last number, which brokers on the
//! way pass on like events:
//!
//! - an **answer**;
//! - from each broker that the request has come to, by how many it has been **heard** there, and to which leaf brokers it was sent,
//!   which will say the same. So the asker learns when nobody is left who could answer, and if nobody ever was;
//! - the same for each group of which a **member** was to get it. Only the core broker above the asker knows which groups these are.
//!
//! Receivers are not listed: their numbers are summed up, and each takes its own away. So a word that is lost is always missed.
//!
//! A leaf broker asks by its parent, and that answers it like a client. Requests that are never answered by all are forgotten when
//! there are too many.

use crate::envelope::{MAX_UPSTREAM_HOPS, ReplyKind, ReplyMessage, ResponderCount};
use crate::interest::Network;
use crate::routing::SentCopies;
use crate::subscribers::DeliveryCounts;

use crate::{ClientId, EventId, LinkId, Output};
use bytes::Bytes;
use enroute_filter::Event;
use smallvec::smallvec;
use std::collections::{BTreeMap, VecDeque};

/// Requests that may be open; then the oldest are forgotten.
const MAX_OPEN_REQUESTS: usize = 65_536;

/// Who waits for answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    Client(ClientId),
    /// The leaf broker at the other end of a link, for somebody there or below.
    Leaf(LinkId),
}

/// A request that may still be answered.
#[derive(Debug)]
struct OpenRequest {
    requester: Requester,
    /// Whether it has been sent to all who may want it.
    is_sent: bool,
    /// The numbers of all brokers and groups, summed up, of which it is still to be heard whether anybody there has got it.
    outstanding: u64,
    /// By how many it has been heard who have not answered. An answer may come before its broker's word.
    unanswered: i64,
}

/// All that may still be answered.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    open: BTreeMap<EventId, OpenRequest>,
    by_age: VecDeque<EventId>,
}

impl Requests {
    /// A request is being published.
    pub(crate) fn begin(&mut self, id: EventId, requester: Requester) {
        self.open.entry(id).or_insert(OpenRequest { requester, is_sent: false, outstanding: 0, unanswered: 0 });
        self.by_age.push_back(id);
        if self.by_age.len() > MAX_OPEN_REQUESTS
            && let Some(oldest) = self.by_age.pop_front()
        {
            self.open.remove(&oldest);
        }
    }

    /// A request has been published: so many have got it here, and it has been sent to others.
    pub(crate) fn await_answers(
        &mut self,
        id: EventId,
        responders: usize,
        sent: SentCopies,
        complete: bool,
        net: &mut Network,
    ) {
        // Who has not said what it wants may want it, and so may those beyond a parent that cannot be asked.
        let is_cut_off = net.interest.uplink.as_ref().is_some_and(|uplink| uplink.control_capable_parent().is_none());
        if let Some(open) = self.open.get_mut(&id).filter(|open| !open.is_sent) {
            open.is_sent = complete && !is_cut_off;
            open.outstanding = open.outstanding.wrapping_add(sent.sum);
            open.unanswered += responders as i64;
            self.end_if_answered(id, net);
        }
    }

    /// A request has come from another broker, and has reached some here: the asker is told by how many it has been heard.
    pub(crate) fn report_responders(&mut self, id: EventId, here: DeliveryCounts, net: &mut Network) {
        let count = ResponderCount::new(net.cx.identity.id.0, here.responders(), here.leaves.sum);
        self.route_reply(
            ReplyMessage { request: id, kind: ReplyKind::Responders, body: count.to_bytes() },
            MAX_UPSTREAM_HOPS,
            net,
        );
    }

    /// A request was to be answered by a member of a group: one has got it, or none.
    pub(crate) fn report_group_responders(&mut self, id: EventId, group: u64, members: usize, net: &mut Network) {
        let body = ResponderCount::new(group, members, 0).to_bytes();
        self.route_reply(ReplyMessage { request: id, kind: ReplyKind::GroupResponders, body }, MAX_UPSTREAM_HOPS, net);
    }

    /// A client answers a request. Says whether the answer goes to somebody who may still wait for it.
    pub(crate) fn answer_request(&mut self, to: EventId, event: &Event, net: &mut Network) -> bool {
        let answer = ReplyMessage { request: to, kind: ReplyKind::Answer, body: event.as_bytes().clone() };
        to.is_request() && self.route_reply(answer, MAX_UPSTREAM_HOPS, net)
    }

    /// Something is said about a request by somebody here or below; says whether there is a way back.
    pub(crate) fn route_reply(&mut self, reply: ReplyMessage, hop_limit: u16, net: &mut Network) -> bool {
        let (id, request_id) = (reply.next_control_id(), reply.request);
        if let Some(open) = self.open.get_mut(&request_id) {
            // A leaf broker waits for the answer, and the core broker above for the word that somebody has got it.
            if reply.kind == ReplyKind::GroupResponders
                && net.interest.uplink.is_some()
                && let Some(count) = ResponderCount::read(&reply.body)
            {
                open.unanswered += i64::from(count.responders);
                net.interest.send_to_parent(
                    id,
                    ResponderCount { responders: 0, ..count }.to_bytes(),
                    hop_limit,
                    &mut net.cx,
                );
            } else {
                self.apply_reply(reply, net);
            }
            return true;
        }
        if net.interest.uplink.is_some() {
            return net.interest.send_to_parent(id, reply.body, hop_limit, &mut net.cx);
        }
        let has_route =
            request_id.origin != net.cx.identity.id && net.router.topology().route(request_id.origin).is_some();
        if has_route {
            net.router.send_to(smallvec![request_id.origin], id, reply.body, &mut net.cx);
        }
        has_route
    }

    /// Something that is said about a request has come from where it was sent to.
    pub(crate) fn on_reply(&mut self, reply: ReplyMessage, net: &mut Network) {
        // A leaf broker's parent counts those beyond by itself, and says when all of them have answered.
        if reply.kind == ReplyKind::Answer
            && net.interest.uplink.is_some()
            && let Some(open) = self.open.get_mut(&reply.request)
        {
            open.unanswered += 1;
        }
        self.apply_reply(reply, net);
    }

    fn apply_reply(&mut self, ReplyMessage { request: request_id, kind, body }: ReplyMessage, net: &mut Network) {
        let Some(open) = self.open.get_mut(&request_id) else { return };
        if kind == ReplyKind::Answer {
            let requester = open.requester;
            open.unanswered -= 1;
            if Event::from_bytes(body.clone(), &net.cx.config.limits).is_ok() {
                self.send_answer(requester, request_id, body, net);
            }
        } else if let Some(count) = ResponderCount::read(&body) {
            open.unanswered += i64::from(count.responders);
            open.outstanding = open.outstanding.wrapping_add(count.outstanding);
        }
        self.end_if_answered(request_id, net);
    }

    /// Tells the asker when nobody is left who could answer.
    fn end_if_answered(&mut self, id: EventId, net: &mut Network) {
        if let Some(open) = self.open.get(&id)
            && open.is_sent
            && (open.outstanding, open.unanswered) == (0, 0)
        {
            let requester = open.requester;
            self.open.remove(&id);
            self.send_answer(requester, id, Bytes::new(), net);
        }
    }

    /// Hands an answer on, or without one that there will be no more.
    fn send_answer(&self, requester: Requester, to: EventId, event: Bytes, net: &mut Network) {
        match requester {
            Requester::Client(client) => net.cx.out.push(Output::Answer { client, to, event }),
            Requester::Leaf(link) => {
                // One leaf broker has been asked, and nobody there or below is left.
                let empty = ResponderCount::new(net.cx.identity.id.0, 0, 0);
                let (kind, body) = if event.is_empty() {
                    (ReplyKind::Responders, empty.to_bytes())
                } else {
                    (ReplyKind::Answer, event)
                };
                let reply = ReplyMessage { request: to, kind, body };
                net.interest.leaves.send_to_child(link, reply.next_control_id(), reply.body, &mut net.cx);
            }
        }
    }
}
