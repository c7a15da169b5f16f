//! The oracle for request-reply. Each reply arrives once, and the requester is notified that no responder remains only
//! when that is true.

use crate::oracle::history::History;
use crate::world::SimEvent;
use crate::{Ticket, World};
use bytes::Bytes;
use enroute_broker::is_about_request;
use enroute_filter::{Event, Limits};
use enroute_types::{ClientId, Delivery, EventId, Purpose};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The prefix of a reply's payload. The responder's connection number follows it.
const REPLY_PREFIX: &str = "answer of ";

/// One connection in this many never replies.
const SILENT_RATIO: u64 = 7;

/// The counts for one connection that received a request, through subscriptions or as a member of groups.
#[derive(Clone, Copy, Debug, Default)]
struct Responder {
    got: u32,
    answered: u32,
    /// The replies that have reached the requester.
    came: u32,
}

/// A request and its responders.
#[derive(Debug)]
struct Request {
    requester: ClientId,
    responders: BTreeMap<u64, Responder>,
    /// The groups of which a member has received it.
    groups: BTreeSet<Arc<str>>,
    /// Whether the requester has been notified that no responder remains.
    is_over: bool,
}

impl Request {
    fn is_answered(&self) -> bool {
        self.responders.values().all(|responder| (responder.answered, responder.came) == (responder.got, responder.got))
    }
}

/// All requests, by publication number. A request may wait about a minute for a group member, even in an idle network.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    asked: BTreeMap<usize, Request>,
    numbers: BTreeMap<EventId, usize>,
}

/// Whether an event is a request, or a reply or control message that belongs to one.
pub(crate) fn belongs_to_request(id: EventId) -> bool {
    id.is_request() || is_about_request(id)
}

impl Requests {
    pub(crate) fn ask(&mut self, number: usize, requester: ClientId) {
        self.asked.insert(
            number,
            Request { requester, responders: BTreeMap::new(), groups: BTreeSet::new(), is_over: false },
        );
    }

    /// Records the id of a publication if it is a request.
    pub(crate) fn name(&mut self, id: EventId, number: usize) {
        if id.is_request() {
            self.numbers.insert(id, number);
        }
    }

    fn hear(&mut self, number: usize, responder: ClientId, group: Option<&Arc<str>>, history: &mut History) {
        let Some(request) = self.asked.get_mut(&number) else {
            return history.complain(format!("publication {number} accepts replies, but it is not a request"));
        };
        request.responders.entry(responder.0).or_default().got += 1;
        // A member can reply and then leave without an acknowledgement. The oracle for groups judges that redelivery.
        let is_redelivery = group.is_some_and(|group| !request.groups.insert(group.clone()));
        if request.is_over && !is_redelivery {
            history.complain(format!(
                "request {number} was delivered after its sender was notified that no responder remains"
            ));
        }
    }

    fn answer(&mut self, number: usize, responder: ClientId) {
        if let Some(responder) =
            self.asked.get_mut(&number).and_then(|request| request.responders.get_mut(&responder.0))
        {
            responder.answered += 1;
        }
    }

    /// Checks a reply, or the end of the replies if `from` is `None`. The error describes the violation.
    fn answered(&mut self, number: usize, requester: ClientId, from: Option<u64>) -> Result<(), &'static str> {
        let request = self.asked.get_mut(&number).filter(|request| request.requester == requester);
        let request = request.ok_or("received a reply to another client's request")?;
        if request.is_over {
            return Err("received a reply after the end of the replies");
        }
        let Some(from) = from else {
            request.is_over = true;
            let is_complete = request.is_answered();
            return is_complete.then_some(()).ok_or("received the end of the replies while a responder remained");
        };
        let responder =
            request.responders.get_mut(&from).ok_or("received a reply from a client that did not get the request")?;
        responder.came += 1;
        (responder.came <= responder.answered).then_some(()).ok_or("received a reply twice")
    }

    /// Checks a finished request of a converged network. If all responders have replied, the requester must have been
    /// notified.
    pub(crate) fn judge(&self, number: usize, history: &mut History) {
        if let Some(request) = self.asked.get(&number)
            && request.is_answered()
            && !request.is_over
        {
            history.complain(format!("request {number} has all its replies, but its sender was not notified"));
        }
    }
}

fn read_answer(event: &Event) -> Option<u64> {
    std::str::from_utf8(&event.payload()).ok()?.strip_prefix(REPLY_PREFIX)?.parse().ok()
}

impl World {
    /// Publishes a request. Returns `None` while the client is disconnected.
    pub fn request(&mut self, client: usize, event: &Event) -> Option<Ticket> {
        let token = self.random.random();
        self.publish_for(client, event, Purpose::Request(token))
    }

    /// Records the delivery of a request, and schedules the reply for a few milliseconds later.
    pub(crate) fn on_request_delivered(&mut self, session: ClientId, delivery: &Delivery) {
        let id = delivery.id;
        if !id.is_request() {
            return;
        }
        let Some(number) = self.oracle.number(id, &delivery.event) else { return };
        self.oracle.requests.name(id, number);
        let group = delivery.subscriptions.first().filter(|name| self.oracle.groups.is_group(name));
        self.oracle.requests.hear(number, session, group, &mut self.oracle.history);
        if !session.0.is_multiple_of(SILENT_RATIO) {
            let thinks = Duration::from_millis(1 + session.0 % 16);
            self.schedule(self.now + thinks, SimEvent::Respond { session, to: id, number });
        }
    }

    pub(crate) fn on_respond(&mut self, session: ClientId, to: EventId, number: usize) {
        let Some(client) = self.clients.of(session) else { return };
        let answer = Event::builder().payload(format!("{REPLY_PREFIX}{}", session.0)).build();
        let Ok(event) = answer else { return self.complain("a reply is not a valid event".into()) };
        self.oracle.requests.answer(number, session);
        self.send_response(client, to, event);
    }

    /// Checks a reply. An empty one marks the end of the replies. Replies to a closed connection are ignored.
    pub(crate) fn on_response(&mut self, session: ClientId, to: EventId, answer: Bytes) {
        let Some(client) = self.clients.of(session) else { return };
        let event = Event::from_bytes(answer.clone(), &Limits::default()).ok();
        let from = event.and_then(|event| read_answer(&event));
        if from.is_none() && !answer.is_empty() {
            return self.complain(format!("client {client} received a reply that no client sent"));
        }
        let number = self.oracle.requests.numbers.get(&to).copied();
        let result = number.map_or(Ok(()), |number| self.oracle.requests.answered(number, session, from));
        if let Err(what) = result {
            self.complain(format!("client {client} {what} (request {number:?})"));
        }
    }
}
