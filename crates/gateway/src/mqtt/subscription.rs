//! A client's subscriptions, translated to filters.

use super::consumer::{Consumer, ConsumerName};
use super::packet::{SubscribeAckReason, SubscriptionOptions};
use crate::access::Caller;
use crate::config::View;
use crate::topics;
use enroute_filter::{Filter, Limits};
use std::collections::BTreeMap;
use std::num::NonZeroU32;

/// The SUBSCRIBE user property that carries a filter.
const WHERE: &str = "$where";

/// Prefix of shared subscriptions.
pub(super) const SHARED: &str = "$share/";

/// One subscription of a client.
#[derive(Debug)]
pub(super) struct Subscription {
    /// The topic filter as the client wrote it.
    pub(super) pattern: String,
    pub(super) selection: Selection,
    pub(super) options: SubscriptionOptions,
    /// The client's subscription identifier.
    pub(super) id: Option<NonZeroU32>,
    /// The consumer, if the subscription is durable or shared.
    pub(super) consumer: Option<Consumer>,
}

impl Subscription {
    /// Returns what distinguishes this subscription's messages for the client: a view's topic, and the identifier.
    pub(super) fn delivery_key(&self) -> (Option<&str>, Option<NonZeroU32>) {
        (self.selection.is_view.then_some(&self.pattern), self.id)
    }

    /// Returns the underlying durable subscription or group, if any.
    pub(super) fn place(&self) -> Option<ConsumerName> {
        self.consumer.as_ref().map(|consumer| consumer.place().clone())
    }
}

/// The events that a subscription selects.
#[derive(Clone, Debug)]
pub(super) struct Selection {
    /// The part of `requested` that the user's permissions allow.
    pub(super) filter: Filter,
    pub(super) requested: Filter,
    /// Whether this is a view, whose events are delivered under the view's topic instead of their own.
    pub(super) is_view: bool,
    /// The group whose members share its events.
    pub(super) group: Option<String>,
}

/// A client's subscriptions by number. The number is also the subscription's name at the broker.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    all: BTreeMap<u32, Subscription>,
    last: u32,
    /// Whether any subscription may have a consumer. If not, fetching an event skips the scan over all of them.
    pub(super) has_consumers: bool,
}

/// The reason why a subscription was refused.
#[derive(Debug)]
pub(super) struct Refused {
    pub(super) reason: SubscribeAckReason,
    pub(super) detail: String,
}

impl Refused {
    pub(super) fn new(reason: SubscribeAckReason, detail: impl Into<String>) -> Refused {
        Refused { reason, detail: detail.into() }
    }
}

impl Selection {
    /// Combines a topic filter with the `$where` filters, and narrows the result to the caller's permissions.
    pub(super) fn of(pattern: &str, filters: &[&str], caller: &Caller, views: &[View]) -> Result<Selection, Refused> {
        let wrong = |detail: &str| Refused::new(SubscribeAckReason::TopicFilterInvalid, detail);
        let (pattern, group) = match pattern.strip_prefix(SHARED) {
            None => (pattern, None),
            Some(shared) => {
                let is_name = |name: &str| !name.is_empty() && !name.contains(['+', '#']);
                let (name, pattern) = shared
                    .split_once('/')
                    .filter(|(name, _)| is_name(name))
                    .ok_or_else(|| wrong("write '$share/GROUP/TOPIC', with no wildcard in GROUP"))?;
                (pattern, Some(format!("{name}/{pattern}")))
            }
        };
        if pattern.is_empty() {
            return Err(wrong("the topic filter is empty"));
        }
        let limits = Limits::default();
        let view = views.iter().find(|view| view.topic == pattern);
        let filter = view.map_or_else(|| topics::filter(pattern), |view| Ok(view.filter.clone()));
        let mut filter = filter.map_err(|problem| wrong(problem.detail()))?;
        let unclear = |detail: String| Refused::new(SubscribeAckReason::ImplementationSpecificError, detail);
        for text in filters {
            let own = Filter::parse(text).map_err(|error| unclear(format!("{WHERE}: {error}")))?;
            filter = filter.and(&own, &limits).map_err(|excess| unclear(excess.to_string()))?;
        }
        let allowed =
            caller.authorize_subscription(filter.clone()).map_err(|problem| match problem.is_forbidden() {
                true => Refused::new(SubscribeAckReason::NotAuthorized, problem.detail()),
                false => unclear(problem.detail().to_owned()),
            })?;
        Ok(Selection { filter: allowed, requested: filter, is_view: view.is_some(), group })
    }
}

/// Returns the `$where` filters among the user properties of SUBSCRIBE.
pub(super) fn filters<T: AsRef<str>>(properties: &[(T, T)]) -> Vec<&str> {
    let filters = properties.iter().filter(|(name, _)| name.as_ref() == WHERE);
    filters.map(|(_, filter)| filter.as_ref()).collect()
}

impl Subscriptions {
    /// Adds a subscription, or replaces the one with the same topic filter. Returns its number.
    pub(super) fn put(&mut self, mut subscription: Subscription) -> u32 {
        let number = self.number(&subscription.pattern);
        if let Some(older) = number.and_then(|number| self.all.get_mut(&number)) {
            subscription.consumer = subscription.consumer.map(|consumer| older.consumer.take().unwrap_or(consumer));
        }
        self.has_consumers |= subscription.consumer.is_some();
        let number = number.unwrap_or_else(|| {
            self.last += 1;
            self.last
        });
        self.all.insert(number, subscription);
        number
    }

    pub(super) fn remove(&mut self, pattern: &str) -> Option<(u32, Subscription)> {
        let number = self.number(pattern)?;
        self.all.remove_entry(&number)
    }

    /// The filters of the subscription to a pattern.
    pub(super) fn selection(&self, pattern: &str) -> Option<&Selection> {
        self.get(self.number(pattern)?).map(|subscription| &subscription.selection)
    }

    /// Undoes a subscription that the broker refused, restoring the one that it replaced.
    pub(super) fn restore(&mut self, number: u32, previous: Option<Selection>) {
        match (self.all.get_mut(&number), previous) {
            (Some(subscription), Some(previous)) => subscription.selection = previous,
            _ => drop(self.all.remove(&number)),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn get(&self, number: u32) -> Option<&Subscription> {
        self.all.get(&number)
    }

    pub(super) fn get_mut(&mut self, number: u32) -> Option<&mut Subscription> {
        self.all.get_mut(&number)
    }

    /// Looks up a subscription by its name at the broker.
    pub(super) fn named(&self, name: &str) -> Option<&Subscription> {
        self.all.get(&name.parse().ok()?)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &Subscription)> {
        self.all.iter().map(|(number, subscription)| (*number, subscription))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (u32, &mut Subscription)> {
        self.all.iter_mut().map(|(number, subscription)| (*number, subscription))
    }

    fn number(&self, pattern: &str) -> Option<u32> {
        self.iter().find(|(_, subscription)| subscription.pattern == pattern).map(|(number, _)| number)
    }
}
