//! The state of an MQTT session, which can outlast its connection.

use super::consumer::Consumer;
use super::message;
use super::outgoing::{Origin, Outgoing};
use super::packet::{Publish, QoS};
use super::subscription::{Subscription, Subscriptions};
use enroute_filter::{Event, Filter, Limits};
use enroute_session::{Client, Delivery};
use futures::future::{join_all, pending, select_all};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU16;
use std::sync::{Arc, LazyLock};

/// Maximum retained messages queued for one client: twice the size of the store.
const MAX_QUEUED_RETAINED: usize = 200_000;

/// An MQTT session.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// The broker session, connected on the first subscription.
    pub(super) client: Option<Client>,
    pub(super) subscriptions: Subscriptions,
    pub(super) outgoing: Outgoing,
    /// Packet ids of QoS 2 messages that the client has not released.
    pub(super) received: BTreeSet<NonZeroU16>,
    /// Further copies of the last event, for subscriptions that the client distinguishes.
    copies: VecDeque<QueuedEvent>,
    /// Retained messages waiting to be sent, each with its subscription number.
    retained: VecDeque<(Event, u32)>,
    /// Published unless the client reconnects within the will delay.
    pub(super) will: Option<Box<Publish>>,
}

/// An event waiting to be sent to the client.
#[derive(Debug)]
pub(super) struct QueuedEvent {
    pub(super) event: Event,
    pub(super) cause: Cause,
}

/// The reason why an event is sent.
#[derive(Debug)]
pub(super) enum Cause {
    /// A live event that matches the subscriptions with these names.
    New(Arc<[Arc<str>]>),
    /// A retained message for this new subscription.
    Retained(u32),
    /// An event from a durable or shared subscription, which must be acknowledged at the broker.
    Stored(Origin),
}

/// Filters for events with a QoS above 0, and with QoS 0.
static WITH_QOS: LazyLock<Filter> = LazyLock::new(|| quality("IS NOT NULL"));
static WITHOUT_QOS: LazyLock<Filter> = LazyLock::new(|| quality("IS NULL"));

fn quality(is: &str) -> Filter {
    Filter::parse(&format!("{} {is}", message::QOS)).unwrap_or_else(|_| Filter::always())
}

/// Restricts a filter to QoS 0 events, which a client receives only while it is connected.
pub(super) fn without_qos(filter: &Filter) -> Filter {
    filter.and(&WITHOUT_QOS, &Limits::default()).unwrap_or_else(|_| filter.clone())
}

/// Restricts a filter to events with a QoS above 0, which are kept for a disconnected client.
pub(super) fn with_qos(filter: &Filter) -> Filter {
    filter.and(&WITH_QOS, &Limits::default()).unwrap_or_else(|_| filter.clone())
}

impl Session {
    /// Queues retained messages for a subscription, replacing any that are still queued for it.
    pub(super) fn send_retained(&mut self, number: u32, events: Vec<Event>) {
        self.retained.retain(|(_, other)| *other != number);
        let room = MAX_QUEUED_RETAINED.saturating_sub(self.retained.len());
        if events.len() > room {
            tracing::warn!(number, "too many retained messages are queued for an MQTT client; skipping some");
        }
        self.retained.extend(events.into_iter().take(room).map(|event| (event, number)));
    }

    /// Drops the queued retained messages, because the permissions that selected them have changed.
    pub(super) fn discard_retained(&mut self) {
        self.retained.clear();
    }

    /// Splits an event into one copy per subscription identifier and view topic. Returns the first and queues the rest.
    pub(super) fn split_by_subscription(&mut self, queued: QueuedEvent) -> QueuedEvent {
        let Cause::New(names) = &queued.cause else { return queued };
        if names.len() < 2 {
            return queued;
        }
        let mut apart: BTreeMap<_, Vec<Arc<str>>> = BTreeMap::new();
        for name in names.iter() {
            let delivery_key = self.subscriptions.named(name).map(Subscription::delivery_key);
            apart.entry(delivery_key).or_default().push(name.clone());
        }
        let copy = |names: Vec<_>| QueuedEvent { event: queued.event.clone(), cause: Cause::New(names.into()) };
        self.copies.extend(apart.into_values().map(copy));
        self.copies.pop_front().unwrap_or(queued)
    }

    /// Returns the next event, if one is available.
    pub(super) fn try_next(&mut self) -> Option<QueuedEvent> {
        if let Some(copy) = self.copies.pop_front() {
            return Some(copy);
        }
        if let Some((event, number)) = self.retained.pop_front() {
            return Some(QueuedEvent { event, cause: Cause::Retained(number) });
        }
        if self.subscriptions.has_consumers {
            for (number, subscription) in self.subscriptions.iter_mut() {
                if let Some(delivery) = subscription.consumer.as_mut().and_then(Consumer::try_next) {
                    return Some(QueuedEvent::consumer(number, delivery));
                }
            }
        }
        self.client.as_ref().and_then(Client::try_next).map(QueuedEvent::new)
    }

    /// Waits for the next event. Returns `None` if the broker has ended the session.
    pub(super) async fn next(&mut self) -> Option<QueuedEvent> {
        if let Some(queued) = self.try_next() {
            return Some(queued);
        }
        let Some(client) = &self.client else { return pending().await };
        if !self.subscriptions.has_consumers {
            return client.next().await.map(QueuedEvent::new);
        }
        let consumer = self.subscriptions.iter_mut().filter_map(|(number, subscription)| {
            let consumer = subscription.consumer.as_mut()?;
            Some(Box::pin(async move { QueuedEvent::consumer(number, consumer.next().await) }))
        });
        let consumer: Vec<_> = consumer.collect();
        let is_attached = !consumer.is_empty();
        tokio::select! {
            (queued, ..) = async { select_all(consumer).await }, if is_attached => Some(queued),
            delivery = client.next() => delivery.map(QueuedEvent::new),
        }
    }

    /// Prepares for the client's absence. Events with a QoS above 0 wait in the broker's log if `is_durable`, and in
    /// the broker session otherwise.
    pub(super) async fn suspend(&mut self, is_durable: bool) {
        // Detaching lets the other members of a group take over this client's share.
        for consumer in self.subscriptions.iter_mut().filter_map(|(_, it)| it.consumer.as_mut()) {
            consumer.attachment = None;
        }
        if is_durable {
            self.client = None;
        }
        let Some(client) = &self.client else { return };
        let narrow = self.subscriptions.iter().map(|(number, subscription)| async move {
            match subscription.options.qos {
                _ if subscription.selection.group.is_some() => Ok(()),
                QoS::AtMostOnce => client.unsubscribe(&number.to_string()).await,
                _ => client.subscribe(&number.to_string(), with_qos(&subscription.selection.filter)).await.map(drop),
            }
        });
        // If narrowing fails, the session merely buffers more events than necessary.
        join_all(narrow).await;
    }

    /// Acknowledges an event of a durable or shared subscription.
    pub(super) fn acknowledged(&mut self, origin: Option<Origin>) {
        if let Some((number, event)) = origin
            && let Some(consumer) =
                self.subscriptions.get_mut(number).and_then(|subscription| subscription.consumer.as_mut())
        {
            consumer.acknowledged(event);
        }
    }
}

impl QueuedEvent {
    fn new(delivery: Delivery) -> QueuedEvent {
        QueuedEvent { event: delivery.event, cause: Cause::New(delivery.subscriptions) }
    }

    fn consumer(number: u32, delivery: Delivery) -> QueuedEvent {
        QueuedEvent { cause: Cause::Stored((number, delivery.id)), event: delivery.event }
    }
}
