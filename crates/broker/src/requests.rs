//! Request-reply: a request is an event that each of its recipients may answer.
//!
//! A request travels like any event. Its id names the core broker that replies go to, and a token that only the
//! recipients know. Replies travel back in event frames whose id differs from the request's only in its sequence
//! number, and which brokers in between forward like events. There are three kinds:
//!
//! - an **answer**;
//! - a **responder count** from each broker that received the request: the number of its clients that got it, and the
//!   leaf brokers it was forwarded to, which send their own counts. From these the requester learns when no responder
//!   is left, or that there never was one;
//! - the same count for each group that was assigned the request. Only the core broker above the requester knows these
//!   groups.
//!
//! Recipients are not listed. Their ids are summed, and each count subtracts its sender's id, so a lost count leaves
//! the sum above zero and the request open.
//!
//! A leaf broker sends its requests through its parent, which treats it like a client. When too many requests are open,
//! the oldest are dropped.

use crate::envelope::{MAX_UPSTREAM_HOPS, ReplyKind, ReplyMessage, ResponderCount};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::overlay::routing::SentCopies;
use crate::overlay::subscribers::DeliveryCounts;
use crate::{ClientId, EventId, LinkId};
use bytes::Bytes;
use enroute_filter::Event;
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};

/// The most open requests. Beyond that, the oldest are dropped.
const MAX_OPEN_REQUESTS: usize = 65_536;

/// The party that waits for the answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    Client(ClientId),
    /// The leaf broker on a link, on behalf of a client at or below it.
    Leaf(LinkId),
}

/// A request that may still be answered.
#[derive(Debug)]
struct OpenRequest {
    requester: Requester,
    /// Whether it has been sent to all brokers that may want it.
    is_sent: bool,
    /// The wrapping sum of the ids of all brokers and groups whose responder counts are outstanding.
    outstanding: u64,
    /// The number of responders that have not answered. It can be negative, because an answer may overtake the count.
    unanswered: i64,
}

/// The open requests.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    open: BTreeMap<EventId, OpenRequest>,
    by_age: VecDeque<EventId>,
}

impl Requests {
    /// Opens a request that is being published.
    pub(crate) fn begin(&mut self, id: EventId, requester: Requester) {
        self.open.entry(id).or_insert(OpenRequest { requester, is_sent: false, outstanding: 0, unanswered: 0 });
        self.by_age.push_back(id);
        if self.by_age.len() > MAX_OPEN_REQUESTS
            && let Some(oldest) = self.by_age.pop_front()
        {
            self.open.remove(&oldest);
        }
    }

    /// Records the local responders and the recipients of a request that has been published.
    pub(crate) fn await_answers(
        &mut self,
        id: EventId,
        responders: usize,
        sent: SentCopies,
        complete: bool,
        net: &mut Network,
    ) {
        // Responders may be missing if a broker's interest is not synchronised, or if this leaf has no parent.
        let is_cut_off = net.interest.uplink.as_ref().is_some_and(|uplink| uplink.parent().is_none());
        if let Some(open) = self.open.get_mut(&id).filter(|open| !open.is_sent) {
            open.is_sent = complete && !is_cut_off;
            open.outstanding = open.outstanding.wrapping_add(sent.sum);
            open.unanswered += responders as i64;
            self.end_if_answered(id, net);
        }
    }

    /// Sends the requester this broker's responder count for a request from another broker.
    pub(crate) fn report_responders(&mut self, id: EventId, here: DeliveryCounts, net: &mut Network) {
        let count = ResponderCount::new(net.cx.identity.id.0, here.responders(), here.leaves.sum);
        self.route_reply(
            ReplyMessage { request: id, kind: ReplyKind::Responders, body: count.to_bytes() },
            MAX_UPSTREAM_HOPS,
            net,
        );
    }

    /// Tells the requester whether a member of a group has received the request.
    pub(crate) fn report_group_responders(&mut self, id: EventId, group: u64, members: usize, net: &mut Network) {
        let body = ResponderCount::new(group, members, 0).to_bytes();
        self.route_reply(ReplyMessage { request: id, kind: ReplyKind::GroupResponders, body }, MAX_UPSTREAM_HOPS, net);
    }

    /// Sends a client's answer. Returns whether it goes to a requester that may still be waiting.
    pub(crate) fn answer_request(&mut self, to: EventId, event: &Event, net: &mut Network) -> bool {
        let answer = ReplyMessage { request: to, kind: ReplyKind::Answer, body: event.as_bytes().clone() };
        to.is_request() && self.route_reply(answer, MAX_UPSTREAM_HOPS, net)
    }

    /// Routes a reply that originates at or below this broker. Returns whether there is a route to the requester.
    pub(crate) fn route_reply(&mut self, reply: ReplyMessage, hop_limit: u16, net: &mut Network) -> bool {
        let id = reply.frame_id();
        let request_id = reply.request;
        if let Some(open) = self.open.get_mut(&request_id) {
            // This leaf broker waits for the answer, and its core broker waits for the group's count.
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
            let is_local = reply.kind == ReplyKind::Answer && net.interest.has_local_event(&reply.body, &net.cx);
            return !is_local && net.interest.send_to_parent(id, reply.body, hop_limit, &mut net.cx);
        }
        let has_route =
            request_id.origin != net.cx.identity.id && net.router.topology().route(request_id.origin).is_some();
        if has_route {
            net.router.send_to(SmallVec::from([request_id.origin]), id, reply.body, &mut net.cx);
        }
        has_route
    }

    /// Handles a reply from the core or from the parent.
    pub(crate) fn on_reply(&mut self, reply: ReplyMessage, net: &mut Network) {
        // A leaf's parent counts the responders beyond it, and reports when all of them have answered.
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
                send_answer(requester, request_id, body, net);
            }
        } else if let Some(count) = ResponderCount::read(&body) {
            open.unanswered += i64::from(count.responders);
            open.outstanding = open.outstanding.wrapping_add(count.outstanding);
        }
        self.end_if_answered(request_id, net);
    }

    /// Closes a request and notifies the requester when no responder is left.
    fn end_if_answered(&mut self, id: EventId, net: &mut Network) {
        if let Some(open) = self.open.get(&id)
            && open.is_sent
            && (open.outstanding, open.unanswered) == (0, 0)
        {
            let requester = open.requester;
            self.open.remove(&id);
            send_answer(requester, id, Bytes::new(), net);
        }
    }
}

/// Passes an answer to the requester. An empty event means that no more answers will come.
fn send_answer(requester: Requester, to: EventId, event: Bytes, net: &mut Network) {
    match requester {
        Requester::Client(client) => net.cx.out.push(Output::Answer { client, to, event }),
        Requester::Leaf(link) => {
            // To the leaf, this broker is a single recipient, which now has no responders left.
            let empty = ResponderCount::new(net.cx.identity.id.0, 0, 0);
            let (kind, body) =
                if event.is_empty() { (ReplyKind::Responders, empty.to_bytes()) } else { (ReplyKind::Answer, event) };
            let reply = ReplyMessage { request: to, kind, body };
            net.interest.leaves.send_to_child(link, reply.frame_id(), reply.body, &mut net.cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BrokerId, Config};

    /// An open request with one local responder, which has also been sent to these brokers.
    fn open(brokers: &[BrokerId]) -> (Requests, Network, EventId) {
        let (mut requests, mut net) = (Requests::default(), Network::for_test("here", Config::default()));
        let (id, mut sent) = (EventId::of_request(net.cx.identity.id, 5), SentCopies::default());
        sent.sum = brokers.iter().map(|broker| broker.0).sum();
        requests.begin(id, Requester::Client(ClientId(1)));
        requests.await_answers(id, 1, sent, true, &mut net);
        (requests, net, id)
    }

    /// For each output to the requester, whether it is the end of the answers.
    fn ends(net: &Network) -> Vec<bool> {
        let end =
            |output: &Output| if let Output::Answer { event, .. } = output { Some(event.is_empty()) } else { None };
        net.cx.out.iter().filter_map(end).collect()
    }

    #[test]
    fn a_request_closes_after_its_last_responder() {
        let ((mut requests, mut net, id), answer) = (open(&[]), Event::builder().build().expect("an event"));
        assert!(requests.answer_request(id, &answer, &mut net));
        assert!(!requests.answer_request(id, &answer, &mut net));
        assert_eq!(ends(&net), [false, true]);
    }

    #[test]
    fn a_request_stays_open_until_every_broker_has_sent_its_count() {
        let (mut requests, mut net, id) = open(&[BrokerId(2), BrokerId(3)]);
        requests.answer_request(id, &Event::builder().build().expect("an event"), &mut net);
        for (broker, expected) in [(3, &[false][..]), (2, &[false, true])] {
            let body = ResponderCount::new(broker, 0, 0).to_bytes();
            requests.on_reply(ReplyMessage { request: id, kind: ReplyKind::Responders, body }, &mut net);
            assert_eq!(ends(&net), expected);
        }
    }
}
