//! The history that the clients have observed, and its checker.
//!
//! Producers number their events from 1. The checker takes observations in the order in which they happened, and
//! applies these rules:
//!
//! 1. A producer that claims its id learns a number between its last acknowledged event and its last sent one.
//! 2. An event has one id, ids grow with a producer's numbers, and the stored event is the acknowledged one.
//! 3. A subscription first delivers an event only after the previous one with the same ordering key.
//! 4. An exclusive consumer receives each producer's events without a hole or a step back.
//! 5. An event whose acknowledgement was confirmed before a consumer connected is not delivered to that consumer. A
//!    consumer that was already connected may still have had it in its buffer.
//! 6. In the end, every subscription has delivered every acknowledged event, and has reported no gap. The
//!    copy of a killed replica cannot know that it is complete, so it may report one after all known events.

use enroute_client::{EventId, Gap};
use std::collections::{BTreeMap, HashMap};

/// The number of ordering keys of each producer. Its events use them in turn.
pub(super) const KEYS: u64 = 8;

/// A durable subscription that matches all events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Subscription {
    /// Shared by several consumers, in order for each key.
    Shared,
    /// Has one consumer at a time.
    Exclusive,
}

/// An event's producer and its number there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Numbered {
    pub(super) producer: u64,
    pub(super) number: u64,
}

/// Identifies a client's connection. It is the time at which the client began to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Session(pub(super) u64);

/// A broken promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Anomaly {
    Lost,
    Doubled,
    Reordered,
    Redelivered,
    Gap,
    /// The broker has an event that was never sent, or has changed one.
    Invented,
}

#[derive(Clone, Debug, Default)]
struct Producer {
    sent: u64,
    /// The highest number that the broker has acknowledged, or has reported as stored.
    acknowledged: u64,
}

#[derive(Clone, Debug, Default)]
struct Record {
    id: Option<EventId>,
    /// The producer's session whose event was acknowledged or delivered.
    sender: Option<Session>,
}

/// All observations so far, and the anomalies among them.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    clock: u64,
    producers: BTreeMap<u64, Producer>,
    events: BTreeMap<Numbered, Record>,
    /// The delivered events, each with the time at which its acknowledgement was first confirmed.
    delivered: HashMap<(Subscription, Numbered), Option<u64>>,
    /// The number that an exclusive consumer last received from each producer.
    positions: HashMap<(Session, u64), u64>,
    /// Whether a detached replica serves the rest of the history.
    pub(super) is_detached: bool,
    pub(super) deliveries: u64,
    pub(super) anomalies: Vec<(Anomaly, String)>,
}

impl History {
    /// A client is about to connect.
    pub(super) fn begin_session(&mut self) -> Session {
        self.clock += 1;
        Session(self.clock)
    }

    /// The broker has told a producer its last stored number.
    pub(super) fn claimed(&mut self, last: Numbered) {
        let producer = self.producers.entry(last.producer).or_default();
        let Producer { sent, acknowledged } = *producer;
        producer.acknowledged = acknowledged.max(last.number.min(sent));
        if last.number < acknowledged {
            self.report(Anomaly::Lost, format!("the broker ends at {last:?}, but has acknowledged {acknowledged}"));
        } else if last.number > sent {
            self.report(Anomaly::Invented, format!("the broker ends at {last:?}, but only {sent} were sent"));
        }
    }

    /// A producer is about to send an event.
    pub(super) fn sent(&mut self, event: Numbered) {
        let producer = self.producers.entry(event.producer).or_default();
        producer.sent = producer.sent.max(event.number);
    }

    /// The broker has acknowledged the event that this session has sent.
    pub(super) fn acknowledged(&mut self, event: Numbered, sender: Session) {
        let producer = self.producers.entry(event.producer).or_default();
        producer.acknowledged = producer.acknowledged.max(event.number);
        self.check_sender(event, sender);
    }

    /// A consumer has received an event.
    pub(super) fn delivered(&mut self, to: (Subscription, Session), event: Numbered, id: EventId, sender: Session) {
        let (subscription, session) = to;
        self.deliveries += 1;
        if self.producers.get(&event.producer).is_none_or(|producer| event.number > producer.sent) {
            self.report(Anomaly::Invented, format!("{event:?} was never sent"));
        }
        self.check_sender(event, sender);
        self.check_id(event, id);

        let step = if subscription == Subscription::Shared { KEYS } else { 1 };
        let previous = Numbered { number: event.number.saturating_sub(step), ..event };
        match self.delivered.get(&(subscription, event)) {
            Some(&Some(confirmed)) if confirmed < session.0 => {
                self.report(Anomaly::Redelivered, format!("{subscription:?} had confirmed {event:?}"));
            }
            Some(_) => {}
            None => {
                if previous.number > 0 && !self.delivered.contains_key(&(subscription, previous)) {
                    self.report(Anomaly::Reordered, format!("{subscription:?} delivered {event:?} too early"));
                }
                self.delivered.insert((subscription, event), None);
            }
        }
        if subscription == Subscription::Exclusive
            && let Some(last) = self.positions.insert((session, event.producer), event.number)
            && last != previous.number
        {
            self.report(Anomaly::Reordered, format!("one consumer received {event:?} after number {last}"));
        }
    }

    /// The broker has confirmed a consumer's acknowledgement.
    pub(super) fn confirmed(&mut self, subscription: Subscription, event: Numbered) {
        self.clock += 1;
        self.delivered.entry((subscription, event)).or_default().get_or_insert(self.clock);
    }

    /// A consumer has been notified of a gap.
    pub(super) fn gap(&mut self, gap: Gap) {
        if !self.is_detached || self.events.values().any(|record| record.id > Some(gap.after)) {
            self.report(Anomaly::Gap, format!("{gap:?}"));
        }
    }

    pub(super) fn report(&mut self, anomaly: Anomaly, details: String) {
        self.anomalies.push((anomaly, details));
    }

    /// The number of acknowledged events of each producer.
    pub(super) fn acknowledged_counts(&self) -> impl Iterator<Item = u64> {
        self.producers.values().map(|producer| producer.acknowledged)
    }

    /// The acknowledged events that a subscription has not delivered.
    pub(super) fn missing(&self, subscription: Subscription) -> impl Iterator<Item = Numbered> {
        let all = self
            .producers
            .iter()
            .flat_map(|(&producer, state)| (1..=state.acknowledged).map(move |number| Numbered { producer, number }));
        all.filter(move |&event| !self.delivered.contains_key(&(subscription, event)))
    }

    /// A subscription has nothing more to deliver.
    pub(super) fn drained(&mut self, subscription: Subscription) {
        for event in self.missing(subscription).collect::<Vec<_>>() {
            self.report(Anomaly::Lost, format!("{subscription:?} never delivered {event:?}"));
        }
    }

    /// A stale sequence number would let the broker acknowledge a new event as the duplicate of an older one.
    fn check_sender(&mut self, event: Numbered, sender: Session) {
        let known = *self.events.entry(event).or_default().sender.get_or_insert(sender);
        if known != sender {
            self.report(Anomaly::Lost, format!("{event:?} of {known:?} and of {sender:?} were both accepted"));
        }
    }

    fn check_id(&mut self, event: Numbered, id: EventId) {
        match self.events.entry(event).or_default().id.replace(id) {
            Some(known) if known == id => return,
            Some(known) => self.report(Anomaly::Doubled, format!("{event:?} is stored as {known} and as {id}")),
            None => {}
        }
        let id_of = |number| self.events.get(&Numbered { number, ..event }).and_then(|record| record.id);
        let (before, after) = (id_of(event.number.saturating_sub(1)), id_of(event.number + 1));
        if before.is_some_and(|before| before >= id) || after.is_some_and(|after| after <= id) {
            self.report(Anomaly::Reordered, format!("{event:?} is stored as {id}, between {before:?} and {after:?}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Subscription::{Exclusive, Shared};
    use super::*;
    use enroute_client::BrokerId;

    const SENDER: Session = Session(0);

    fn event(number: u64) -> Numbered {
        Numbered { producer: 0, number }
    }

    fn id(sequence: u64) -> EventId {
        EventId { origin: BrokerId(1), incarnation: 1, sequence }
    }

    /// A history in which one producer has sent so many events, and all but the last are acknowledged.
    fn published(sent: u64) -> History {
        let mut history = History::default();
        history.sent(event(sent));
        for number in 1..sent {
            history.acknowledged(event(number), SENDER);
        }
        history
    }

    /// Delivers events to a new consumer.
    fn consume(history: &mut History, subscription: Subscription, numbers: &[u64]) -> Session {
        let session = history.begin_session();
        for &number in numbers {
            history.delivered((subscription, session), event(number), id(number), SENDER);
        }
        session
    }

    fn anomalies(history: &History) -> Vec<Anomaly> {
        history.anomalies.iter().map(|(anomaly, _)| *anomaly).collect()
    }

    #[test]
    fn unconfirmed_events_may_come_again_and_unacknowledged_ones_may_be_missing() {
        let mut history = published(4);
        consume(&mut history, Exclusive, &[1, 2]);
        history.confirmed(Exclusive, event(1));
        consume(&mut history, Exclusive, &[2, 3]);
        consume(&mut history, Shared, &[3, 1, 2, 3]);
        history.claimed(event(3));
        history.drained(Exclusive);
        history.drained(Shared);
        assert_eq!(anomalies(&history), []);
    }

    #[test]
    fn an_acknowledged_event_that_one_subscription_lacks_is_lost() {
        let mut history = published(4);
        consume(&mut history, Exclusive, &[1, 2, 3]);
        consume(&mut history, Shared, &[1, 3]);
        history.drained(Exclusive);
        history.drained(Shared);
        assert_eq!(anomalies(&history), [Anomaly::Lost]);
    }

    #[test]
    fn a_producer_learns_a_number_between_its_acknowledged_and_its_sent_events() {
        for (last, expected) in [(2, Some(Anomaly::Lost)), (3, None), (4, None), (5, Some(Anomaly::Invented))] {
            let mut history = published(4);
            history.claimed(event(last));
            assert_eq!(anomalies(&history), Vec::from_iter(expected), "{last}");
        }
    }

    #[test]
    fn a_number_that_the_broker_has_reported_must_stay() {
        let mut history = published(4);
        history.claimed(event(4));
        history.claimed(event(3));
        assert_eq!(anomalies(&history), [Anomaly::Lost]);
    }

    #[test]
    fn a_new_event_that_was_taken_for_a_duplicate_is_lost() {
        let mut history = published(1);
        consume(&mut history, Shared, &[1]);
        history.acknowledged(event(1), Session(7));
        assert_eq!(anomalies(&history), [Anomaly::Lost]);
    }

    #[test]
    fn an_event_with_two_ids_is_doubled() {
        let mut history = published(2);
        let session = consume(&mut history, Shared, &[1]);
        history.delivered((Shared, session), event(1), id(2), SENDER);
        assert_eq!(anomalies(&history), [Anomaly::Doubled]);
    }

    #[test]
    fn events_that_are_stored_out_of_order_are_reordered() {
        for (first, second) in [((1, 6), (2, 5)), ((2, 5), (1, 6)), ((1, 5), (2, 5))] {
            let mut history = published(3);
            for (number, sequence) in [first, second] {
                history.delivered((Shared, Session(1)), event(number), id(sequence), SENDER);
            }
            assert_eq!(anomalies(&history), [Anomaly::Reordered]);
        }
    }

    #[test]
    fn deliveries_out_of_order_are_reordered() {
        let cases: [(_, &[u64]); 4] =
            [(Shared, &[1 + KEYS, 1]), (Exclusive, &[2]), (Exclusive, &[1, 2, 1]), (Exclusive, &[1, 1])];
        for (subscription, numbers) in cases {
            let mut history = published(20);
            consume(&mut history, subscription, numbers);
            assert_eq!(anomalies(&history), [Anomaly::Reordered], "{subscription:?} {numbers:?}");
        }
    }

    #[test]
    fn a_confirmed_event_must_not_reach_a_later_consumer() {
        let mut history = published(2);
        consume(&mut history, Shared, &[1]);
        let connected = history.begin_session();
        history.confirmed(Shared, event(1));
        history.delivered((Shared, connected), event(1), id(1), SENDER);
        assert_eq!(anomalies(&history), []);
        consume(&mut history, Shared, &[1]);
        assert_eq!(anomalies(&history), [Anomaly::Redelivered]);
    }

    #[test]
    fn an_event_that_was_never_sent_is_invented() {
        let mut history = published(1);
        consume(&mut history, Shared, &[2]);
        assert_eq!(anomalies(&history), [Anomaly::Invented]);
    }
}
