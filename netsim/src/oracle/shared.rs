//! The oracle for shared durable subscriptions. One consumer acknowledges each event. An event is redelivered only
//! after a nack or the loss of its consumer or broker, and then has a redelivery count.

use crate::World;
use crate::oracle::durable::{Attempt, Place};
use crate::world::Happening;
use crate::world::clients::Answer;
use crate::world::clients::consumer::About;
use enroute_broker::{ClientId, Command, Delivery, Position};
use enroute_filter::{Event, Limits};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A client's unacknowledged events of shared subscriptions.
pub(crate) type InHand = VecDeque<(Place, Attempt)>;

/// One event in this many is nacked on its first two deliveries.
const REFUSED: u64 = 8;

/// The state of an event of a shared durable subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    /// It is in flight at this connection.
    Held(u64),
    /// It awaits redelivery.
    Free,
    /// Its acknowledgement has been sent.
    Told,
    /// The broker confirmed at this moment that its acknowledgement is stored.
    Done(u64),
    /// The broker crashed before it confirmed the acknowledgement.
    Perhaps,
}

/// The delivered events of a shared durable subscription, by position.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tasks {
    events: BTreeMap<Position, Standing>,
    /// Whether the broker has crashed since the subscription's creation. It then does not know which events it had
    /// delivered.
    has_crashed: bool,
    /// The last delivered event of each value of the ordering key, since the broker started.
    last_of_key: BTreeMap<String, Position>,
}

impl Tasks {
    /// Checks a delivery with its redelivery count. The error describes the violation.
    pub(crate) fn give(&mut self, at: Position, connection: u64, tries: u8) -> Result<(), &'static str> {
        match self.events.insert(at, Standing::Held(connection)) {
            Some(Standing::Held(_)) => Err("was in flight at two consumers"),
            Some(Standing::Told | Standing::Done(_)) => Err("was redelivered after its acknowledgement"),
            Some(Standing::Free | Standing::Perhaps) if tries == 0 => Err("was redelivered without a redelivery count"),
            None if tries > 0 && !self.has_crashed => Err("had a redelivery count on its first delivery"),
            Some(Standing::Free | Standing::Perhaps) | None => Ok(()),
        }
    }

    /// Checks that the events of one value of the ordering key are delivered in order, and one at a time.
    fn give_in_order(&mut self, at: Position, value: String) -> Result<(), &'static str> {
        match self.last_of_key.insert(value, at).filter(|last| *last != at) {
            Some(last) if last > at => Err("after a later one"),
            Some(last) if matches!(self.events.get(&last), Some(Standing::Held(_))) => {
                Err("while another was in flight")
            }
            _ => Ok(()),
        }
    }

    /// Notes that the broker may discard events that are in flight, which frees their keys.
    pub(crate) fn release_keys(&mut self) {
        self.last_of_key.clear();
    }

    /// Moves all events whose state matches to a new state.
    fn replace(&mut self, matches: impl Fn(Standing) -> bool, new: Standing) {
        for standing in self.events.values_mut().filter(|it| matches(**it)) {
            *standing = new;
        }
    }

    /// Frees the events of a closed connection for other consumers.
    pub(crate) fn end(&mut self, connection: u64) {
        self.replace(|it| it == Standing::Held(connection), Standing::Free);
    }

    /// Records the broker's crash.
    pub(crate) fn crash(&mut self) {
        self.has_crashed = true;
        self.last_of_key.clear();
        self.replace(|it| it == Standing::Told, Standing::Perhaps);
    }

    /// Notes that the broker has lost the acknowledgements that it stored from a moment on.
    pub(crate) fn roll_back(&mut self, moment: u64) {
        self.has_crashed = true;
        self.replace(|it| matches!(it, Standing::Done(stored) if stored >= moment), Standing::Perhaps);
    }

    pub(crate) fn is_done(&self, at: Position) -> bool {
        matches!(self.events.get(&at), Some(Standing::Told | Standing::Done(_) | Standing::Perhaps))
    }
}

impl World {
    /// Checks a delivery to a client that has asked for an ordering key.
    pub(crate) fn check_key_order(&mut self, client: usize, place: &Place, at: Position, delivery: &Delivery) {
        let Some(key) = self.clients[client].taking.keys.get(&place.1) else { return };
        let Ok(event) = Event::from_bytes(delivery.event.clone(), &Limits::default()) else { return };
        let Some(value) = event.get(key).map(|value| format!("{value:?}")) else { return };
        if let Some(Err(fault)) = self.oracle.gathered.tasks(place).map(|tasks| tasks.give_in_order(at, value)) {
            self.complain(format!("an ordering key's event was delivered {fault}: {} for {}", delivery.id, place.1));
        }
    }

    /// Queues an event at a consumer, which finishes it a few milliseconds later.
    pub(crate) fn on_task(&mut self, client: usize, session: ClientId, place: &Place, attempt: Attempt) {
        self.clients[client].taking.in_hand.push_back((place.clone(), attempt));
        let work = Duration::from_millis(1 + attempt.at.number % 32);
        self.schedule(self.now + work, Happening::TaskDone { client, session });
    }

    /// Acknowledges or nacks a consumer's oldest event.
    pub(crate) fn on_task_done(&mut self, client: usize, session: ClientId) {
        if self.clients[client].session != Some(session) {
            return;
        }
        let Some((place, Attempt { at, tries })) = self.clients[client].taking.in_hand.pop_front() else { return };
        let name = place.1.clone();
        let is_refused = at.number.is_multiple_of(REFUSED) && tries < 2;
        let standing = if is_refused { Standing::Free } else { Standing::Told };
        if let Some(tasks) = self.oracle.gathered.tasks(&place) {
            tasks.events.insert(at, standing);
        }
        let (about, command) = match is_refused {
            true => (About::Refused(place), Command::Refuse { name, at, reason: "too much to do".into() }),
            false => (About::Done(place, at), Command::Acknowledge { name, upto: at }),
        };
        self.ask(client, Answer::Durable(about), command);
    }

    /// Records that an event's acknowledgement is stored.
    pub(crate) fn on_task_stored(&mut self, place: &Place, at: Position) {
        let moment = self.oracle.book.moment();
        if let Some(tasks) = self.oracle.gathered.tasks(place).filter(|tasks| tasks.is_done(at)) {
            tasks.events.insert(at, Standing::Done(moment));
        }
    }
}
