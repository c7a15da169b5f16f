//! What a client has subscribed to, as filters.

use super::packet::{SubscribeAckReason, SubscriptionOptions};
use super::stored::{Place, Stored};
use crate::access::Caller;
use crate::config::View;
use crate::problem::Problem;
use crate::topics;
use enroute_filter::{Filter, Limits};
use std::collections::BTreeMap;
use std::num::NonZeroU32;

/// The user property of SUBSCRIBE that has a filter in it.
const WHERE: &str = "$where";

/// What patterns of shared subscriptions begin with.
pub(super) const SHARED: &str = "$share/";

/// One subscription of a client.
#[derive(Debug)]
pub(super) struct Subscription {
    /// The pattern of topics, as the client wrote it.
    pub(super) pattern: String,
    pub(super) wanted: Wanted,
    pub(super) options: SubscriptionOptions,
    /// What the client calls it.
    pub(super) id: Option<NonZeroU32>,
    /// Where its events come from, if it is durable or shared.
    pub(super) stored: Option<Stored>,
}

impl Subscription {
    /// By what its client tells it from others: the topic that it gives to events, if it is a view's, and its number.
    pub(super) fn face(&self) -> (Option<&str>, Option<NonZeroU32>) {
        (self.wanted.is_view.then_some(&self.pattern), self.id)
    }

    /// The durable subscription or group behind it, if there is one.
    pub(super) fn place(&self) -> Option<Place> {
        self.stored.as_ref().map(|stored| stored.place().clone())
    }
}

/// What matches.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    /// The part of `requested` that the user's rights allow.
    pub(super) filter: Filter,
    pub(super) requested: Filter,
    /// Whether it is a view's: its events are delivered under the pattern, whatever topic they have.
    pub(super) is_view: bool,
    /// The group whose members share its events.
    pub(super) group: Option<String>,
}

/// All of a client, by numbers, which are also the names that the broker knows.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    all: BTreeMap<u32, Subscription>,
    last: u32,
    /// Whether there may be stored events: else nobody need look through all of them for each event.
    pub(super) any_stored: bool,
}

/// Why there is no subscription.
#[derive(Debug)]
pub(super) struct Refused {
    pub(super) reason: SubscribeAckReason,
    pub(super) detail: String,
}

impl Refused {
    pub(super) fn new(reason: SubscribeAckReason, detail: impl Into<String>) -> Refused {
        Refused { reason, detail: detail.into() }
    }

    fn of(reason: SubscribeAckReason) -> impl Fn(Problem) -> Refused {
        move |problem| Refused::new(reason, problem.detail())
    }
}

impl Wanted {
    /// Reads a pattern of topics and the filters beside it, within what the client may see.
    pub(super) fn of(pattern: &str, filters: &[&str], caller: &Caller, views: &[View]) -> Result<Wanted, Refused> {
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
        let invalid = Refused::of(SubscribeAckReason::TopicFilterInvalid);
        let mut filter =
            view.map_or_else(|| topics::filter(pattern), |view| Ok(view.filter.clone())).map_err(invalid)?;
        let unclear = |detail: String| Refused::new(SubscribeAckReason::ImplementationSpecificError, detail);
        for text in filters {
            let own = Filter::parse(text).map_err(|error| unclear(format!("{WHERE}: {error}")))?;
            filter = filter.and(&own, &limits).map_err(|excess| unclear(excess.to_string()))?;
        }
        let allowed = caller.subscribes(filter.clone()).map_err(|problem| unclear(problem.detail().to_owned()))?;
        if allowed == Filter::never() && filter != allowed {
            return Err(Refused::new(
                SubscribeAckReason::NotAuthorized,
                "this user may not read any event that matches",
            ));
        }
        Ok(Wanted { filter: allowed, requested: filter, is_view: view.is_some(), group })
    }
}

/// The filters among the user properties of SUBSCRIBE.
pub(super) fn filters<T: AsRef<str>>(properties: &[(T, T)]) -> Vec<&str> {
    let filters = properties.iter().filter(|(name, _)| name.as_ref() == WHERE);
    filters.map(|(_, filter)| filter.as_ref()).collect()
}

impl Subscriptions {
    /// Adds a subscription, or replaces the one with the same pattern; its number.
    pub(super) fn put(&mut self, mut subscription: Subscription) -> u32 {
        let number = self.number(&subscription.pattern);
        if let Some(older) = number.and_then(|number| self.all.get_mut(&number)) {
            subscription.stored = subscription.stored.map(|stored| older.stored.take().unwrap_or(stored));
        }
        self.any_stored |= subscription.stored.is_some();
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
    pub(super) fn wanted(&self, pattern: &str) -> Option<&Wanted> {
        self.get(self.number(pattern)?).map(|subscription| &subscription.wanted)
    }

    /// Undoes a subscription that the broker has refused, given what its pattern had before.
    pub(super) fn restore(&mut self, number: u32, previous: Option<Wanted>) {
        match (self.all.get_mut(&number), previous) {
            (Some(subscription), Some(previous)) => subscription.wanted = previous,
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

    /// The one that the broker calls so.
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
