//! The oracle for request-reply. Each reply arrives once, and the requester is notified that no responder remains only
//! when that is true.

use crate::oracle::history::Book;
use crate::world::Happening;
use crate::{Ticket, World};
use bytes::Bytes;
use enroute_broker::{ClientId, Delivery, EventId, Purpose, is_about_request};
use enroute_filter::{Event, Limits};
use rand::RngExt;
use std::collections::BTreeMap;
use std::time::Duration;

/// The prefix of a reply's payload. The responder's connection number follows it.
const ANSWER: &str = "answer of ";

/// One connection in this many never replies.
const SILENT: u64 = 7;

/// The counts for one connection that received a request, through subscriptions or as a member of groups.
#[derive(Clone, Copy, Debug, Default)]
struct Hearer {
    got: u32,
    answered: u32,
    /// The replies that have reached the requester.
    came: u32,
}

/// A request and its responders.
#[derive(Debug)]
struct Question {
    asker: ClientId,
    hearers: BTreeMap<u64, Hearer>,
    /// Whether the requester has been notified that no responder remains.
    is_over: bool,
}

impl Question {
    fn is_answered(&self) -> bool {
        self.hearers.values().all(|hearer| (hearer.answered, hearer.came) == (hearer.got, hearer.got))
    }
}

/// All requests, by publication number. A request may wait about a minute for a group member, even in an idle network.
#[derive(Debug, Default)]
pub(crate) struct Questions {
    asked: BTreeMap<usize, Question>,
    numbers: BTreeMap<EventId, usize>,
}

/// Whether an event is a request, or a reply or control message that belongs to one.
pub(crate) fn is_of_request(id: EventId) -> bool {
    id.is_request() || is_about_request(id)
}

impl Questions {
    pub(crate) fn ask(&mut self, number: usize, asker: ClientId) {
        self.asked.insert(number, Question { asker, hearers: BTreeMap::new(), is_over: false });
    }

    /// Records the id of a publication if it is a request.
    pub(crate) fn name(&mut self, id: EventId, number: usize) {
        if id.is_request() {
            self.numbers.insert(id, number);
        }
    }

    fn hear(&mut self, number: usize, hearer: ClientId, book: &mut Book) {
        let Some(question) = self.asked.get_mut(&number) else {
            return book.complain(format!("publication {number} accepts replies, but it is not a request"));
        };
        question.hearers.entry(hearer.0).or_default().got += 1;
        if question.is_over {
            book.complain(format!(
                "request {number} was delivered after its sender was notified that no responder remains"
            ));
        }
    }

    fn answer(&mut self, number: usize, hearer: ClientId) {
        if let Some(hearer) = self.asked.get_mut(&number).and_then(|question| question.hearers.get_mut(&hearer.0)) {
            hearer.answered += 1;
        }
    }

    /// Checks a reply, or the end of the replies if `from` is `None`. The error describes the violation.
    fn answered(&mut self, number: usize, asker: ClientId, from: Option<u64>) -> Result<(), &'static str> {
        let question = self.asked.get_mut(&number).filter(|question| question.asker == asker);
        let question = question.ok_or("received a reply to another client's request")?;
        if question.is_over {
            return Err("received a reply after the end of the replies");
        }
        let Some(from) = from else {
            question.is_over = true;
            let is_complete = question.is_answered();
            return is_complete.then_some(()).ok_or("received the end of the replies while a responder remained");
        };
        let hearer =
            question.hearers.get_mut(&from).ok_or("received a reply from a client that did not get the request")?;
        hearer.came += 1;
        (hearer.came <= hearer.answered).then_some(()).ok_or("received a reply twice")
    }

    /// Checks a finished request of a converged network. If all responders have replied, the requester must have been
    /// notified.
    pub(crate) fn judge(&self, number: usize, book: &mut Book) {
        if let Some(question) = self.asked.get(&number)
            && question.is_answered()
            && !question.is_over
        {
            book.complain(format!("request {number} has all its replies, but its sender was not notified"));
        }
    }
}

fn read_answer(event: &Event) -> Option<u64> {
    std::str::from_utf8(&event.payload()).ok()?.strip_prefix(ANSWER)?.parse().ok()
}

impl World {
    /// Publishes a request. Returns `None` while the client is disconnected.
    pub fn request(&mut self, client: usize, event: &Event) -> Option<Ticket> {
        let token = self.random.random();
        self.publish_for(client, event, Purpose::Request(token))
    }

    /// Records the delivery of a request, and schedules the reply for a few milliseconds later.
    pub(crate) fn hear_question(&mut self, session: ClientId, delivery: &Delivery) {
        let id = delivery.id;
        if !id.is_request() {
            return;
        }
        let Some(number) = self.oracle.number(id, &delivery.event) else { return };
        self.oracle.questions.name(id, number);
        self.oracle.questions.hear(number, session, &mut self.oracle.book);
        if !session.0.is_multiple_of(SILENT) {
            let thinks = Duration::from_millis(1 + session.0 % 16);
            self.schedule(self.now + thinks, Happening::Answers { session, to: id, number });
        }
    }

    pub(crate) fn on_answers(&mut self, session: ClientId, to: EventId, number: usize) {
        let Some(client) = self.clients.of(session) else { return };
        let answer = Event::builder().payload(format!("{ANSWER}{}", session.0)).build();
        let Ok(event) = answer else { return self.complain("a reply is not a valid event".into()) };
        self.oracle.questions.answer(number, session);
        self.answer_question(client, to, event);
    }

    /// Checks a reply. An empty one marks the end of the replies. Replies to a closed connection are ignored.
    pub(crate) fn on_answer(&mut self, session: ClientId, to: EventId, answer: Bytes) {
        let Some(client) = self.clients.of(session) else { return };
        let event = Event::from_bytes(answer.clone(), &Limits::default()).ok();
        let from = event.and_then(|event| read_answer(&event));
        if from.is_none() && !answer.is_empty() {
            return self.complain(format!("client {client} received a reply that no client sent"));
        }
        let number = self.oracle.questions.numbers.get(&to).copied();
        let result = number.map_or(Ok(()), |number| self.oracle.questions.answered(number, session, from));
        if let Err(what) = result {
            self.complain(format!("client {client} {what} (request {number:?})"));
        }
    }
}
