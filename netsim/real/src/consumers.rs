//! The clients' consumers of durable subscriptions. They acknowledge as those of the simulator do when it counts bytes.

use crate::client::SharedOracle;
use crate::durable::{Attachment, Place};
use crate::run::Run;
use enroute_client::consumer::{Consumer, ConsumerError, Message};
use enroute_client::{Client, ClientError};
use enroute_filter::Filter;
use enroute_netsim::history::number_of;
use enroute_netsim::is_window_full;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::task::JoinHandle;

/// A consumer on one connection.
pub(crate) struct Consuming {
    state: Arc<State>,
    reading: JoinHandle<()>,
}

struct State {
    oracle: SharedOracle,
    attachment: Attachment,
    /// The deliveries of the whole connection.
    received: Arc<AtomicU64>,
    /// The unacknowledged messages of a sole consumer, and their bytes.
    held: Mutex<(Vec<Message>, usize)>,
}

impl Run {
    /// Attaches a client now if it is connected, and again after each reconnect.
    pub(crate) async fn subscribe_durably(&mut self, client: usize, name: &str, filter: Filter, is_shared: bool) {
        let person = &mut self.clients[client];
        person.durables.insert(name.to_owned(), (filter.clone(), is_shared));
        let Some(session) = &mut person.session else { return };
        if let Some(earlier) = session.consumers.remove(name) {
            earlier.stop().await;
        }
        let place = (person.home, name.to_owned());
        let attachment = self.oracle.with(|oracle| oracle.durable.attach(place, client, &filter, is_shared));
        let attached = attach(&session.client, name, filter, is_shared).await;
        let Some(consumer) = self.oracle.answer("durable subscription", name, attached) else { return };
        self.oracle.with(|oracle| oracle.durable.confirm(&attachment));
        let received = Arc::clone(&session.received);
        let state = Arc::new(State { oracle: self.oracle.clone(), attachment, received, held: Mutex::default() });
        let reading = tokio::spawn(Arc::clone(&state).read(consumer));
        session.consumers.insert(name.to_owned(), Consuming { state, reading });
    }

    pub(crate) fn acknowledge(&mut self, client: usize, name: &str, but: usize) {
        let consumer = self.clients[client].session.as_ref().and_then(|session| session.consumers.get(name));
        if let Some(confirmation) = consumer.and_then(|consumer| consumer.state.acknowledge_held(but)) {
            self.pending.spawn(confirmation);
        }
    }

    /// Deletes the durable subscriptions of a connected client.
    pub(crate) async fn delete_durables(&mut self, client: usize) {
        let home = self.clients[client].home;
        let Some(session) = self.clients[client].session.as_ref().map(|session| session.client.clone()) else { return };
        for name in self.clients[client].durables.clone().into_keys() {
            for person in self.clients.iter_mut().filter(|person| person.home == home) {
                person.durables.remove(&name);
                if let Some(consumer) = person.session.as_mut().and_then(|it| it.consumers.remove(&name)) {
                    consumer.stop().await;
                }
            }
            let deleted = async { session.durable_handle_here(&name).await?.delete().await };
            self.oracle.answer("deletion of", &name, deleted.await);
            let place: Place = (home, name);
            self.oracle.with(|oracle| oracle.durable.delete(&place));
        }
    }
}

async fn attach(client: &Client, name: &str, filter: Filter, is_shared: bool) -> Result<Consumer, ClientError> {
    let consumer = client.durable_handle_here(name).await?.force(true).consumer(Some(filter));
    if is_shared { consumer.shared().await } else { consumer.await }
}

impl Consuming {
    /// Waits until the consumer of a closed connection has recorded all its deliveries.
    pub(crate) async fn end(self) {
        // The task has no result.
        let _ = self.reading.await;
        self.state.oracle.with(|oracle| oracle.durable.detach(&self.state.attachment));
    }

    async fn stop(self) {
        self.reading.abort();
        self.end().await;
    }
}

impl State {
    async fn read(self: Arc<State>, mut consumer: Consumer) {
        while let Some(message) = consumer.next().await {
            match message {
                Ok(message) => self.receive(message),
                Err(ConsumerError::Gap(gap)) => self.oracle.with(|oracle| oracle.durable.gap(&self.attachment, gap)),
                // The connection has ended, or another consumer has taken over.
                Err(ConsumerError::Ended(_)) => break,
                Err(error) => self.oracle.complain(format!("durable subscription {}: {error}", consumer.name())),
            }
        }
        self.oracle.with(|oracle| oracle.durable.detach(&self.attachment));
    }

    fn receive(self: &Arc<State>, message: Message) {
        let is_flagged = message.redeliveries() > 0;
        self.oracle.with(|oracle| oracle.delivered_durably(&self.attachment, message.event(), is_flagged));
        if self.attachment.is_shared {
            let numbers = Vec::from_iter(number_of(message.event()));
            tokio::spawn(Arc::clone(self).confirm(numbers, message.ack()));
        } else if self.hold(message)
            && let Some(confirmation) = self.acknowledge_held(0)
        {
            tokio::spawn(confirmation);
        }
        self.received.fetch_add(1, Ordering::Release);
    }

    /// Keeps a message unacknowledged, and returns whether the broker's window is then full.
    fn hold(&self, message: Message) -> bool {
        let (messages, bytes) = &mut *self.held.lock();
        *bytes += message.event().as_bytes().len();
        messages.push(message);
        is_window_full(messages.len(), *bytes)
    }

    /// Acknowledges the held messages except for the last ones. The future waits for the confirmation.
    fn acknowledge_held(self: &Arc<State>, but: usize) -> Option<impl Future<Output = ()> + use<>> {
        let (messages, bytes) = &mut *self.held.lock();
        let mut done = Vec::from_iter(messages.drain(..messages.len().saturating_sub(but)));
        *bytes -= done.iter().map(|message| message.event().as_bytes().len()).sum::<usize>();
        let numbers = done.iter().filter_map(|message| number_of(message.event())).collect();
        Some(Arc::clone(self).confirm(numbers, done.pop()?.ack_cumulative()))
    }

    /// An acknowledgement fails only if its consumer has ended, and its events may then be redelivered.
    async fn confirm(self: Arc<State>, numbers: Vec<usize>, stored: impl Future<Output = Result<(), ClientError>>) {
        if stored.await.is_ok() {
            self.oracle.with(|oracle| oracle.durable.acknowledged(&self.attachment, numbers));
        }
    }
}
