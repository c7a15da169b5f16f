//! Clients that ask, and those who get the question and answer. And the oracle of that: each answer comes once, and an asker hears that
//! nobody is left who could answer only when that is so.

use crate::book::Book;
use crate::client::Ticket;
use crate::world::{Happening, World};
use bytes::Bytes;
use enroute_broker::{ClientId, Delivery, EventId, Purpose, is_about_request};
use enroute_filter::{Event, Limits};
use rand::RngExt;
use std::collections::BTreeMap;
use std::time::Duration;

/// What an answer says, with the connection that it comes from.
const ANSWER: &str = "answer of ";

/// One of so many connections gives no answers.
const SILENT: u64 = 7;

/// How often a connection has got a question: for its subscriptions, and as a member of groups.
#[derive(Clone, Copy, Debug, Default)]
struct Hearer {
    got: u32,
    answered: u32,
    /// Answers that have come to the asker.
    came: u32,
}

/// A request, by the number of its publication.
#[derive(Debug)]
struct Question {
    asker: ClientId,
    hearers: BTreeMap<u64, Hearer>,
    /// Whether its asker has been told that nobody is left who could answer.
    is_over: bool,
}

impl Question {
    fn is_answered(&self) -> bool {
        self.hearers.values().all(|hearer| (hearer.answered, hearer.came) == (hearer.got, hearer.got))
    }
}

/// See the module's page. A question may wait for a member of a group for about a minute, also while nothing else happens.
#[derive(Debug, Default)]
pub(crate) struct Questions {
    asked: BTreeMap<usize, Question>,
    numbers: BTreeMap<EventId, usize>,
}

/// Whether an event is a question, or something that is said about one.
pub(crate) fn is_of_request(id: EventId) -> bool {
    id.is_request() || is_about_request(id)
}

impl Questions {
    pub(crate) fn ask(&mut self, number: usize, asker: ClientId) {
        self.asked.insert(number, Question { asker, hearers: BTreeMap::new(), is_over: false });
    }

    /// The id of a publication is known, which may be a question.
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
        let question = self.asked.get_mut(&number).and_then(|question| question.hearers.get_mut(&hearer.0));
        question.into_iter().for_each(|hearer| hearer.answered += 1);
    }

    /// An answer has come to a client, or none if there will be no more. The error says what is wrong with that.
    fn answered(&mut self, number: usize, asker: ClientId, from: Option<u64>) -> Result<(), &'static str> {
        let question = self
            .asked
            .get_mut(&number)
            .filter(|question| question.asker == asker)
            .ok_or("received a reply to another client's request")?;
        if question.is_over {
            return Err("received a reply after the end of the replies");
        }
        let Some(from) = from else {
            question.is_over = true;
            return question
                .is_answered()
                .then_some(())
                .ok_or("received the end of the replies while a responder remained");
        };
        let hearer =
            question.hearers.get_mut(&from).ok_or("received a reply from a client that did not get the request")?;
        hearer.came += 1;
        (hearer.came <= hearer.answered).then_some(()).ok_or("received a reply twice")
    }

    /// A publication of a network at rest is over: if it is a question that all have answered, its asker must know.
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
    /// Publishes an event that whoever gets it may answer. None while the broker is down.
    pub fn request(&mut self, client: usize, event: &Event) -> Option<Ticket> {
        let token = self.random.random();
        self.publish_for(client, event, Purpose::Request(token))
    }

    /// A client has got an event, which it answers some milliseconds later if it can.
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
        let Some(&client) = self.sessions.get(&session) else { return };
        let answer = Event::builder().payload(format!("{ANSWER}{}", session.0)).build();
        let Ok(event) = answer else { return self.complain("a reply is not a valid event".into()) };
        self.oracle.questions.answer(number, session);
        self.answer_question(client, to, event);
    }

    /// An answer has come to who asked, or an empty one if there will be no more. Who has gone meanwhile does not care.
    pub(crate) fn on_answer(&mut self, session: ClientId, to: EventId, answer: Bytes) {
        let Some(&client) = self.sessions.get(&session) else { return };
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
