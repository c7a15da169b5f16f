//! What there is to know of a client, also while it is away.

use super::message;
use super::outgoing::{Origin, Outgoing};
use super::packet::{Publish, QoS};
use super::stored::Stored;
use super::subscription::{Subscription, Subscriptions};
use enroute_filter::{Event, Filter, Limits};
use enroute_session::{Client, Delivery};
use futures::future::{join_all, pending, select_all};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU16;
use std::sync::{Arc, LazyLock};

/// Retained messages that may wait for one client: twice as many as there are.
const RETAINED: usize = 200_000;

/// A session, as MQTT calls it.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// A session with the broker, from the first subscription on.
    pub(super) client: Option<Client>,
    pub(super) subscriptions: Subscriptions,
    pub(super) outgoing: Outgoing,
    /// Ids of messages of QoS 2 that the client has not released.
    pub(super) received: BTreeSet<NonZeroU16>,
    /// Further copies of the last event, for subscriptions that the client tells apart.
    copies: VecDeque<Came>,
    /// Retained messages that are still to be sent, and for which subscriptions.
    retained: VecDeque<(Event, u32)>,
    /// To be published if the client does not come back in time.
    pub(super) will: Option<Box<Publish>>,
}

/// An event for the client.
#[derive(Debug)]
pub(super) struct Came {
    pub(super) event: Event,
    pub(super) why: Why,
}

/// Why an event comes.
#[derive(Debug)]
pub(super) enum Why {
    /// It matches subscriptions of these names.
    New(Arc<[Arc<str>]>),
    /// It was retained when this subscription was made.
    Retained(u32),
    /// The broker has stored it.
    Stored(Origin),
}

/// Those that have a QoS above 0, and those that have none.
static ASSURED: LazyLock<Filter> = LazyLock::new(|| quality("IS NOT NULL"));
static UNASSURED: LazyLock<Filter> = LazyLock::new(|| quality("IS NULL"));

fn quality(is: &str) -> Filter {
    Filter::parse(&format!("{} {is}", message::QOS)).unwrap_or_else(|_| Filter::always())
}

/// What of a filter a client gets only while it is here, if it also comes back for the rest.
pub(super) fn unassured(filter: &Filter) -> Filter {
    filter.and(&UNASSURED, &Limits::default()).unwrap_or_else(|_| filter.clone())
}

/// What of a filter waits for a client that is away.
pub(super) fn assured(filter: &Filter) -> Filter {
    filter.and(&ASSURED, &Limits::default()).unwrap_or_else(|_| filter.clone())
}

impl Session {
    /// Has retained messages sent for a subscription, in place of those that it still waits for.
    pub(super) fn send_retained(&mut self, number: u32, events: Vec<Event>) {
        self.retained.retain(|(_, other)| *other != number);
        let room = RETAINED.saturating_sub(self.retained.len());
        if events.len() > room {
            tracing::warn!(number, "too many retained messages are queued for an MQTT client; skipping some");
        }
        self.retained.extend(events.into_iter().take(room).map(|event| (event, number)));
    }

    /// Drops the retained messages that are still to be sent, because the rights that selected them have changed.
    pub(super) fn discard_retained(&mut self) {
        self.retained.clear();
    }

    /// An event comes once for all subscriptions that it matches, but again for those that the client knows by another number, or that give it
    /// another topic.
    pub(super) fn keep_apart(&mut self, came: Came) -> Came {
        let Why::New(names) = &came.why else { return came };
        if names.len() < 2 {
            return came;
        }
        let mut apart: BTreeMap<_, Vec<Arc<str>>> = BTreeMap::new();
        for name in names.iter() {
            let face = self.subscriptions.named(name).map(Subscription::face);
            apart.entry(face).or_default().push(name.clone());
        }
        let copy = |names: Vec<_>| Came { event: came.event.clone(), why: Why::New(names.into()) };
        self.copies.extend(apart.into_values().map(copy));
        self.copies.pop_front().unwrap_or(came)
    }

    /// The next event, if it is here.
    pub(super) fn try_next(&mut self) -> Option<Came> {
        if let Some(copy) = self.copies.pop_front() {
            return Some(copy);
        }
        if let Some((event, number)) = self.retained.pop_front() {
            return Some(Came { event, why: Why::Retained(number) });
        }
        if self.subscriptions.any_stored {
            for (number, subscription) in self.subscriptions.iter_mut() {
                if let Some(delivery) = subscription.stored.as_mut().and_then(Stored::try_next) {
                    return Some(Came::stored(number, delivery));
                }
            }
        }
        self.client.as_ref().and_then(Client::try_next).map(Came::new)
    }

    /// Waits for it; none if the broker has ended the session.
    pub(super) async fn next(&mut self) -> Option<Came> {
        if let Some(came) = self.try_next() {
            return Some(came);
        }
        let Some(client) = &self.client else { return pending().await };
        if !self.subscriptions.any_stored {
            return client.next().await.map(Came::new);
        }
        let stored = self.subscriptions.iter_mut().filter_map(|(number, subscription)| {
            let stored = subscription.stored.as_mut()?;
            Some(Box::pin(async move { Came::stored(number, stored.next().await) }))
        });
        let stored: Vec<_> = stored.collect();
        if stored.is_empty() {
            return client.next().await.map(Came::new);
        }
        tokio::select! {
            (came, ..) = select_all(stored) => Some(came),
            delivery = client.next() => delivery.map(Came::new),
        }
    }

    /// The client is away. What has a QoS above 0 waits for it: in the broker's log, or else in this session with the broker.
    pub(super) async fn rest(&mut self, gathers: bool) {
        if gathers {
            self.subscriptions
                .iter_mut()
                .filter_map(|(_, it)| it.stored.as_mut())
                .for_each(|stored| stored.taking = None);
            self.client = None;
            return;
        }
        // What falls to a member of a group is for others meanwhile.
        self.subscriptions.iter_mut().filter_map(|(_, it)| it.stored.as_mut()).for_each(|stored| stored.taking = None);
        let Some(client) = &self.client else { return };
        let narrow = self.subscriptions.iter().map(|(number, subscription)| async move {
            match subscription.options.qos {
                _ if subscription.wanted.group.is_some() => Ok(()),
                QoS::AtMostOnce => client.unsubscribe(&number.to_string()).await,
                _ => client.subscribe(&number.to_string(), assured(&subscription.wanted.filter)).await.map(drop),
            }
        });
        // If the broker does not know, more waits than need be.
        join_all(narrow).await;
    }

    /// An event of a durable subscription is done with.
    pub(super) fn done(&mut self, origin: Option<Origin>) {
        if let Some((number, event)) = origin
            && let Some(stored) =
                self.subscriptions.get_mut(number).and_then(|subscription| subscription.stored.as_mut())
        {
            stored.done(event);
        }
    }
}

impl Came {
    fn new(delivery: Delivery) -> Came {
        Came { event: delivery.event, why: Why::New(delivery.subscriptions) }
    }

    fn stored(number: u32, delivery: Delivery) -> Came {
        Came { why: Why::Stored((number, delivery.id)), event: delivery.event }
    }
}
