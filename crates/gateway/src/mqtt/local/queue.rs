//! One queue for a session, from the separate subscriptions of its topic filters.

use crate::mqtt::feed::{Arrival, Cause};
use crate::mqtt::lifetime::stated_age;
use crate::mqtt::shared::with_qos;
use crate::mqtt::stored::digest;
use enroute_client_core::consumer::{AckHandle, Consumer, Message, WhenFull};
use enroute_client_core::{Client, ClientError, Delivery};
use enroute_filter::{Event, Filter};
use enroute_types::EventId;
use enroute_types::attribute::MQTT_QOS;
use futures::StreamExt;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// Maximum events that wait for one subscription in memory.
const MAX_BUFFERED: usize = 65_536;
/// The number of latest events whose further copies are recognised.
const MAX_RECENT: usize = 4_096;

#[derive(Default)]
pub(super) struct Queue {
    /// The subscriptions with their keys. They take turns.
    sources: VecDeque<(Arc<str>, Source)>,
    unacknowledged: BTreeMap<u64, Event>,
    last_sequence: u64,
    /// The last sequence number that the current holder has received.
    cursor: u64,
    recent: VecDeque<EventId>,
    recent_set: HashSet<EventId>,
    /// The holder, which has to poll a new source.
    waker: Option<Waker>,
}

/// The subscriptions at the broker for one topic filter.
pub(super) struct Source {
    name: String,
    filter: Filter,
    /// The messages that only a connected client receives. `None` while the session has no connection.
    live: Option<Consumer>,
    backlog: Option<Backlog>,
}

/// The QoS 1 and 2 messages of a subscription with such a QoS.
enum Backlog {
    Buffered(Consumer),
    /// The consumer, and the events that it has not acknowledged, by sequence number.
    Durable(Consumer, VecDeque<(u64, AckHandle)>),
}

impl Source {
    pub(super) async fn create(
        client: &Client,
        name: &str,
        filter: &Filter,
        is_queued: bool,
        is_durable: bool,
    ) -> Result<Source, ClientError> {
        let queued = with_qos(filter, "IS NOT NULL");
        let backlog = if is_durable {
            let handle = client.durable_handle_here(name).await?.force(true);
            let consumer = handle.consumer(Some(queued)).ignore_losses().await?;
            Some(Backlog::Durable(consumer, VecDeque::new()))
        } else if is_queued {
            Some(Backlog::Buffered(subscribe(client, "queued", name, queued).await?))
        } else {
            None
        };
        let live = Some(subscribe_live(client, name, filter, is_queued).await?);
        Ok(Source { name: name.to_owned(), filter: filter.clone(), live, backlog })
    }

    /// Returns the reason why the durable consumer has ended, for example because another gateway has replaced it.
    fn ended(&self) -> Option<ClientError> {
        let Some(Backlog::Durable(consumer, _)) = &self.backlog else { return None };
        consumer.ended()
    }

    /// Ends the subscriptions, and discards the backlog.
    pub(super) async fn delete(source: Option<Source>) {
        if let Some(Backlog::Durable(consumer, _)) = source.and_then(|source| source.backlog)
            && let Err(error) = consumer.client().delete_durable(consumer.name()).await
        {
            tracing::warn!(subscription = consumer.name(), %error, "cannot delete the backlog of an MQTT session");
        }
    }

    /// Returns the next event, and whether it is from the backlog.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Option<(Message, bool)> {
        if let Some(Backlog::Buffered(consumer) | Backlog::Durable(consumer, _)) = &mut self.backlog
            && let Poll::Ready(Some(Ok(message))) = consumer.poll_next_unpin(context)
        {
            return Some((message, true));
        }
        let Poll::Ready(Some(Ok(message))) = self.live.as_mut()?.poll_next_unpin(context) else { return None };
        Some((message, false))
    }

    /// Acknowledges the events before the oldest that is still needed, because acknowledgements are cumulative.
    fn acknowledge(&mut self, unacknowledged: &BTreeMap<u64, Event>) {
        let Some(Backlog::Durable(_, open)) = &mut self.backlog else { return };
        let done = open.iter().take_while(|(sequence, _)| !unacknowledged.contains_key(sequence)).count();
        if let Some((_, handle)) = open.drain(..done).next_back() {
            handle.ack_nowait();
        }
    }
}

async fn subscribe(client: &Client, kind: &str, name: &str, filter: Filter) -> Result<Consumer, ClientError> {
    let name = format!("{kind} {:x}", digest(name));
    // A session without a connection reads nothing, and must not hold up the others of this client.
    client.consumer(filter).name(&name).capacity(MAX_BUFFERED).when_full(WhenFull::DropOldest).ignore_losses().await
}

async fn subscribe_live(
    client: &Client,
    name: &str,
    filter: &Filter,
    is_queued: bool,
) -> Result<Consumer, ClientError> {
    subscribe(client, "live", name, if is_queued { with_qos(filter, "IS NULL") } else { filter.clone() }).await
}

/// What a source needs to subscribe again for a new connection.
pub(super) struct Suspended {
    key: Arc<str>,
    name: String,
    filter: Filter,
    is_queued: bool,
    has_ended: bool,
}

/// The new subscriptions of a suspended source.
pub(super) struct Resumed {
    key: Arc<str>,
    source: Source,
}

impl Suspended {
    /// Subscribes to the live messages, and replaces a durable consumer that has ended.
    pub(super) async fn resume(self, client: &Client) -> Result<Resumed, ClientError> {
        let Suspended { key, name, filter, is_queued, has_ended } = self;
        let source = if has_ended {
            Source::create(client, &name, &filter, true, true).await?
        } else {
            let live = Some(subscribe_live(client, &name, &filter, is_queued).await?);
            Source { name, filter, live, backlog: None }
        };
        Ok(Resumed { key, source })
    }
}

impl Queue {
    pub(super) fn has(&self, key: &str, filter: &Filter, is_queued: bool) -> bool {
        let is_same = |source: &Source| source.filter == *filter && source.backlog.is_some() == is_queued;
        self.sources.iter().any(|(other, source)| **other == *key && is_same(source) && source.ended().is_none())
    }

    pub(super) fn insert(&mut self, key: Arc<str>, source: Source) {
        self.sources.push_back((key, source));
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<Source> {
        let index = self.sources.iter().position(|(other, _)| **other == *key)?;
        self.sources.remove(index).map(|(_, source)| source)
    }

    pub(super) fn into_sources(self) -> Vec<Source> {
        self.sources.into_iter().map(|(_, source)| source).collect()
    }

    /// Returns the reason why a backlog no longer delivers.
    pub(super) fn ended(&self) -> Option<ClientError> {
        self.sources.iter().find_map(|(_, source)| source.ended())
    }

    /// Ends the live subscriptions, and rewinds so that the next holder gets the unacknowledged events again.
    pub(super) fn suspend(&mut self) {
        self.cursor = 0;
        for (_, source) in &mut self.sources {
            source.live = None;
        }
    }

    pub(super) fn suspended(&self) -> Vec<Suspended> {
        let describe = |(key, source): &(Arc<str>, Source)| Suspended {
            key: Arc::clone(key),
            name: source.name.clone(),
            filter: source.filter.clone(),
            is_queued: source.backlog.is_some(),
            has_ended: source.ended().is_some(),
        };
        self.sources.iter().map(describe).collect()
    }

    pub(super) fn resume(&mut self, Resumed { key, mut source }: Resumed) {
        let previous = self.remove(&key).and_then(|previous| previous.backlog);
        source.backlog = source.backlog.or(previous);
        self.insert(key, source);
    }

    pub(super) fn acknowledge(&mut self, sequences: &[u64]) {
        for sequence in sequences {
            self.unacknowledged.remove(sequence);
        }
        for (_, source) in &mut self.sources {
            source.acknowledge(&self.unacknowledged);
        }
    }

    pub(super) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Arrival> {
        if let Some((&sequence, event)) = self.unacknowledged.range(self.cursor + 1..).next() {
            self.cursor = sequence;
            return Poll::Ready(arrival(event.clone(), Some(sequence), true));
        }
        for _ in 0..self.sources.len() {
            self.sources.rotate_left(1);
            while let Some((message, is_queued)) = self.sources[0].1.poll_next(context) {
                if let Some(arrival) = self.accept(message, is_queued) {
                    return Poll::Ready(arrival);
                }
            }
        }
        self.waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// Takes an event from the first source, unless an overlapping subscription has brought it already.
    fn accept(&mut self, message: Message, is_queued: bool) -> Option<Arrival> {
        let (Delivery { id, event, .. }, handle) = message.split();
        // If the live copy counted, the backlog's copy would be acknowledged before the client has the message.
        let queues = |(_, source): &(Arc<str>, Source)| source.backlog.is_some() && source.filter.matches(&event);
        if !is_queued && event.get(MQTT_QOS).is_some() && self.sources.iter().any(queues) {
            return None;
        }
        let is_new = self.recent_set.insert(id);
        self.recent.extend(is_new.then_some(id));
        if self.recent.len() > MAX_RECENT
            && let Some(oldest) = self.recent.pop_front()
        {
            self.recent_set.remove(&oldest);
        }
        if !is_queued {
            return is_new.then(|| arrival(event, None, false));
        }
        self.last_sequence += 1;
        self.cursor = self.last_sequence;
        self.unacknowledged.extend(is_new.then(|| (self.cursor, event.clone())));
        let source = &mut self.sources[0].1;
        if let Some(Backlog::Durable(_, open)) = &mut source.backlog {
            open.extend(handle.map(|handle| (self.cursor, handle)));
        }
        source.acknowledge(&self.unacknowledged);
        is_new.then(|| arrival(event, Some(self.cursor), false))
    }
}

fn arrival(event: Event, sequence: Option<u64>, is_redelivery: bool) -> Arrival {
    let age = stated_age(&event).unwrap_or_default();
    Arrival { event, cause: Cause::Queued { sequence, age, is_durable: false, is_redelivery } }
}
