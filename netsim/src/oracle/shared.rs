//! The oracle for shared durable subscriptions. One consumer acknowledges each event. An event is redelivered only
//! after a nack or the loss of its consumer or broker, and then has a redelivery count.

use crate::World;
use crate::oracle::durable::{Attempt, DurableId};
use crate::world::SimEvent;
use crate::world::clients::PendingRequest;
use crate::world::clients::consumer::DurableRequest;
use enroute_filter::{Event, Limits};
use enroute_types::{ClientId, Command, Delivery, Position};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A client's unacknowledged events of shared subscriptions.
pub(crate) type InFlight = VecDeque<(DurableId, Attempt)>;

/// One event in this many is nacked on its first two deliveries, unless consumers are prompt.
const NACK_RATIO: u64 = 8;

/// The state of an event of a shared durable subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DeliveryState {
    /// It is in flight at this connection.
    InFlight(u64),
    /// It awaits redelivery.
    Free,
    /// Its acknowledgement has been sent.
    AckSent,
    /// The broker confirmed at this moment that its acknowledgement is stored.
    Done(u64),
    /// The broker crashed before it confirmed the acknowledgement, or could not store it.
    AckUncertain,
}

/// The delivered events of a shared durable subscription, by position.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedDeliveries {
    events: BTreeMap<Position, DeliveryState>,
    /// Whether the broker has crashed since the subscription's creation. It then does not know which events it had
    /// delivered.
    has_crashed: bool,
    /// The last delivered event of each value of the ordering key, since the broker started.
    last_of_key: BTreeMap<String, Position>,
}

impl SharedDeliveries {
    /// Checks a delivery with its redelivery count. The error describes the violation.
    pub(crate) fn deliver(&mut self, at: Position, connection: u64, tries: u8) -> Result<(), &'static str> {
        match self.events.insert(at, DeliveryState::InFlight(connection)) {
            Some(DeliveryState::InFlight(_)) => Err("was in flight at two consumers"),
            Some(DeliveryState::AckSent | DeliveryState::Done(_)) => Err("was redelivered after its acknowledgement"),
            Some(DeliveryState::Free | DeliveryState::AckUncertain) if tries == 0 => {
                Err("was redelivered without a redelivery count")
            }
            None if tries > 0 && !self.has_crashed => Err("had a redelivery count on its first delivery"),
            Some(DeliveryState::Free | DeliveryState::AckUncertain) | None => Ok(()),
        }
    }

    /// Checks that the events of one value of the ordering key are delivered in order, and one at a time.
    fn check_key(&mut self, at: Position, value: String) -> Result<(), &'static str> {
        match self.last_of_key.insert(value, at).filter(|last| *last != at) {
            Some(last) if last > at => Err("after a later one"),
            Some(last) if matches!(self.events.get(&last), Some(DeliveryState::InFlight(_))) => {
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
    fn replace(&mut self, matches: impl Fn(DeliveryState) -> bool, new: DeliveryState) {
        for state in self.events.values_mut().filter(|it| matches(**it)) {
            *state = new;
        }
    }

    /// Frees the events of a closed connection for other consumers.
    pub(crate) fn end(&mut self, connection: u64) {
        self.replace(|it| it == DeliveryState::InFlight(connection), DeliveryState::Free);
    }

    /// The state after a seek, which makes the broker forget its deliveries.
    pub(super) fn after_seek(self) -> SharedDeliveries {
        SharedDeliveries { has_crashed: self.has_crashed, ..SharedDeliveries::default() }
    }

    /// Records the broker's crash.
    pub(crate) fn crash(&mut self) {
        self.has_crashed = true;
        self.last_of_key.clear();
        self.replace(|it| it == DeliveryState::AckSent, DeliveryState::AckUncertain);
    }

    /// Notes that the broker has lost the acknowledgements that it stored from a moment on.
    pub(crate) fn roll_back(&mut self, moment: u64) {
        self.has_crashed = true;
        self.replace(|it| matches!(it, DeliveryState::Done(stored) if stored >= moment), DeliveryState::AckUncertain);
    }

    pub(crate) fn is_done(&self, at: Position) -> bool {
        matches!(
            self.events.get(&at),
            Some(DeliveryState::AckSent | DeliveryState::Done(_) | DeliveryState::AckUncertain)
        )
    }
}

impl World {
    /// Checks a delivery to a client that has asked for an ordering key.
    pub(crate) fn check_key_order(&mut self, client: usize, place: &DurableId, at: Position, delivery: &Delivery) {
        let Some(key) = self.clients[client].consumer.keys.get(&place.1) else { return };
        let Ok(event) = Event::from_bytes(delivery.event.clone(), &Limits::default()) else { return };
        let Some(value) = event.get(key).map(|value| format!("{value:?}")) else { return };
        if let Some(Err(fault)) = self.oracle.durable.shared(place).map(|shared| shared.check_key(at, value)) {
            self.complain(format!("an ordering key's event was delivered {fault}: {} for {}", delivery.id, place.1));
        }
    }

    /// Queues an event at a consumer, which finishes it a few milliseconds later unless it is prompt.
    pub(crate) fn on_shared_delivery(&mut self, client: usize, session: ClientId, place: &DurableId, attempt: Attempt) {
        self.clients[client].consumer.in_flight.push_back((place.clone(), attempt));
        let work = Duration::from_millis(if self.has_prompt_consumers() { 0 } else { 1 + attempt.at.number % 32 });
        self.schedule(self.now + work, SimEvent::ConsumerDone { client, session });
    }

    /// Acknowledges or nacks a consumer's oldest event.
    pub(crate) fn on_consumer_done(&mut self, client: usize, session: ClientId) {
        if self.clients[client].session != Some(session) {
            return;
        }
        let Some((place, Attempt { at, tries })) = self.clients[client].consumer.in_flight.pop_front() else { return };
        let name = place.1.clone();
        let is_refused = !self.has_prompt_consumers() && at.number.is_multiple_of(NACK_RATIO) && tries < 2;
        let state = if is_refused { DeliveryState::Free } else { DeliveryState::AckSent };
        // A consumer that has attached again may have lost the event to another one, and the broker then ignores its nack.
        let counts =
            |it: &&mut SharedDeliveries| !is_refused || it.events.get(&at) == Some(&DeliveryState::InFlight(session.0));
        if let Some(shared) = self.oracle.durable.shared(&place).filter(counts) {
            shared.events.insert(at, state);
        }
        let (about, command) = match is_refused {
            true => (DurableRequest::Refused(place), Command::Refuse { name, at, reason: "too much to do".into() }),
            false => (DurableRequest::Done(place, at), Command::Acknowledge { name, upto: at }),
        };
        self.ask(client, PendingRequest::Durable(about), command);
    }

    /// Records that a failed disk has kept the broker from storing an event's acknowledgement.
    pub(crate) fn on_shared_ack_refused(&mut self, place: &DurableId, at: Position) {
        let state = self.oracle.durable.shared(place).and_then(|shared| shared.events.get_mut(&at));
        if let Some(state @ DeliveryState::AckSent) = state {
            *state = DeliveryState::AckUncertain;
        }
    }

    /// Records that an event's acknowledgement is stored.
    pub(crate) fn on_shared_ack_stored(&mut self, place: &DurableId, at: Position) {
        let moment = self.oracle.history.moment();
        if let Some(shared) = self.oracle.durable.shared(place).filter(|shared| shared.is_done(at)) {
            shared.events.insert(at, DeliveryState::Done(moment));
        }
    }
}
