//! Clients that publish under a producer id, and the oracle's rule for them: the log has each sequence number once, in
//! order and without holes, and it has every number that was acknowledged.
//!
//! A producer pipelines its events and resends the unacknowledged ones after a reconnect. Each attempt is a separate
//! publication for the other oracles, so they notice if a broker delivers an attempt that it should have dropped.

use crate::World;
use crate::oracle::loss::stores;
use crate::world::clients::PendingRequest;
use enroute_filter::Event;
use enroute_types::{Command, Position, Purpose, Refusal, RejectionKind, Reply};
use std::collections::BTreeMap;

/// The producer state of a client.
#[derive(Debug, Default)]
pub(crate) struct Producer {
    /// The content of the events that it sends next.
    event: Option<Event>,
    /// The number of events in its input.
    total: u64,
    /// The highest sequence number that it has sent since it last claimed its id.
    sent: u64,
    acknowledged: u64,
    state: State,
    /// Whether the broker may have lost acknowledged events since the last claim.
    is_rolled_back: bool,
    /// The sequence numbers of the unanswered attempts, by publication number.
    in_flight: BTreeMap<usize, u64>,
    /// The sequence number of each log entry that stores an attempt.
    appended: BTreeMap<Position, u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// It has to claim its id before it sends again.
    #[default]
    Stopped,
    Claiming,
    Sending,
    /// An event was refused. The next batch is sent before the producer reacts, so the broker must refuse that too.
    Refused,
}

impl Producer {
    pub(crate) fn roll_back(&mut self) {
        self.is_rolled_back = true;
    }

    pub(crate) fn disconnect(&mut self) {
        self.state = State::Stopped;
    }

    /// Forgets the attempts that a crashed broker will never answer.
    pub(crate) fn abandon(&mut self) {
        self.in_flight.clear();
    }
}

impl World {
    /// Adds events to a client's input, and sends them as soon as it may.
    pub(crate) fn produce(&mut self, client: usize, event: Event, count: u16) {
        self.hosts[self.clients[client].host].producers.insert(client);
        let producer = &mut self.clients[client].producer;
        producer.event = Some(event);
        producer.total += u64::from(count);
        if producer.state == State::Refused {
            producer.state = State::Sending;
            self.send_batch(client);
            self.clients[client].producer.state = State::Stopped;
        }
        self.resume_producer(client);
    }

    /// Claims the producer id if necessary, and sends the rest of the input.
    pub(crate) fn resume_producer(&mut self, client: usize) {
        let state = &mut self.clients[client];
        if state.producer.total > 0 && state.producer.state == State::Stopped && state.session.is_some() {
            state.producer.state = State::Claiming;
            let name = state.name.clone();
            self.ask(client, PendingRequest::Producer { client }, Command::Publisher { name });
        }
        self.send_batch(client);
    }

    /// Sends the rest of the input. A refusal does not interrupt that, as for a client whose replies are still on their
    /// way.
    fn send_batch(&mut self, client: usize) {
        let is_sending = self.clients[client].producer.state == State::Sending;
        while is_sending && self.clients[client].session.is_some() {
            let producer = &mut self.clients[client].producer;
            let Some(event) = producer.event.clone().filter(|_| producer.sent < producer.total) else { break };
            producer.sent += 1;
            let sequence = producer.sent;
            producer.in_flight.insert(self.oracle.publications(), sequence);
            self.publish_for(client, &event, Purpose::Numbered(sequence));
        }
    }

    /// Handles the reply to a claim of the producer id.
    pub(crate) fn on_producer_claimed(&mut self, client: usize, reply: &Reply) {
        let disk = &self.hosts[self.clients[client].host].disk;
        let last = match reply {
            Reply::Publisher { last } => *last,
            Reply::Refused(Refusal::StorageFailed { .. }) if disk.has_failed() => {
                return self.clients[client].producer.disconnect();
            }
            _ => return self.complain(format!("unexpected reply to producer {client}: {reply:?}")),
        };
        let stored = self.stored_sequences(client).last().copied().unwrap_or(0);
        if last != stored {
            self.complain(format!("producer {client} resumes after event {last}, but its log ends with {stored}"));
        }
        let producer = &mut self.clients[client].producer;
        if std::mem::take(&mut producer.is_rolled_back) {
            producer.acknowledged = producer.acknowledged.min(last);
        }
        (producer.sent, producer.state) = (producer.acknowledged, State::Sending);
        // The broker's other outputs for this input come first.
        self.later(std::time::Duration::ZERO, Box::new(move |world| world.send_batch(client)));
    }

    /// Records the log position of an attempt.
    pub(crate) fn note_append(&mut self, host: usize, at: Position, entry: &[u8]) {
        for &client in &self.hosts[host].producers {
            let producer = &mut self.clients[client].producer;
            let is_stored = |number| self.oracle.reliable.get(number).is_some_and(|it| stores(entry, &it.event));
            if let Some((_, &sequence)) = producer.in_flight.iter().find(|(number, _)| is_stored(**number)) {
                producer.appended.insert(at, sequence);
            }
        }
    }

    /// Handles the reply to a publication if it is an attempt of a producer. Returns true if the reply needs no further
    /// checks.
    pub(crate) fn on_produced(&mut self, host: usize, number: usize, reply: &Reply) -> bool {
        let is_sender = |client: &&usize| self.clients[**client].producer.in_flight.contains_key(&number);
        let Some(&client) = self.hosts[host].producers.iter().find(is_sender) else { return false };
        let producer = &mut self.clients[client].producer;
        let sequence = producer.in_flight.remove(&number).unwrap_or_default();
        let is_dropped = match reply {
            Reply::Published(receipt) => {
                producer.acknowledged = producer.acknowledged.max(sequence);
                // The receipt of a duplicate has no event id.
                receipt.id.sequence == 0
            }
            Reply::Refused(refusal) => {
                if producer.state == State::Sending {
                    producer.state = State::Refused;
                }
                let is_out_of_sequence = refusal.rejection().is_some_and(|it| it.kind == RejectionKind::OutOfSequence);
                let is_next = sequence <= producer.acknowledged + 1 && !producer.is_rolled_back;
                is_out_of_sequence && !is_next || matches!(refusal, Refusal::TakenOver { .. })
            }
            _ => false,
        };
        if is_dropped {
            self.oracle.refused(number, self.now);
        }
        is_dropped
    }

    /// The sequence numbers of a producer in its broker's log, including the segments that are gone.
    fn stored_sequences(&self, client: usize) -> Vec<u64> {
        let client = &self.clients[client];
        let entries = self.hosts[client.host].disk.log.entries();
        entries.filter_map(|entry| client.producer.appended.get(&entry.at)).copied().collect()
    }

    /// Checks the rule for every producer.
    pub(crate) fn check_producers(&mut self) {
        let clients: Vec<usize> = self.hosts.iter().flat_map(|host| &host.producers).copied().collect();
        for client in clients {
            let (stored, producer) = (self.stored_sequences(client), &self.clients[client].producer);
            let acknowledged = if producer.is_rolled_back { 0 } else { producer.acknowledged };
            if let Some((found, expected)) = stored.iter().zip(1..).find(|(found, expected)| *found != expected) {
                self.complain(format!("producer {client} has event {found} in the log where {expected} belongs"));
            } else if acknowledged > stored.len() as u64 {
                self.complain(format!("producer {client} has a receipt for event {acknowledged}, which is not stored"));
            }
        }
    }
}
