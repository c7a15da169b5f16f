//! A client's subscriptions, translated to filters.

use super::packet::{QoS, SubscribeAckReason};
use super::stored::{self, Put, SubscriptionEntry};
use crate::access::Caller;
use crate::config::View;
use crate::parsing::without_blocking;
use crate::problem::Problem;
use crate::topics;
use enroute_filter::{Conjunction, Event, Filter, Limits, ValueRef};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZeroU32;

/// The SUBSCRIBE user property that carries a filter.
const WHERE: &str = "$where";

/// Prefix of shared subscriptions.
pub(super) const SHARED: &str = "$share/";

/// One subscription of a client.
#[derive(Clone, Debug)]
pub(super) struct Subscription {
    /// The topic filter as the client wrote it.
    pub(super) pattern: String,
    pub(super) options: SubscriptionEntry,
    pub(super) selection: Selection,
    /// Whether the broker has yet to answer the request for it.
    pub(super) is_pending: bool,
}

/// The events that a subscription selects.
#[derive(Clone, Debug)]
pub(super) struct Selection {
    /// The events that the client has requested and the user's permissions allow.
    pub(super) filter: Filter,
    /// Whether `$where` or the permissions exclude events that the topic filter matches.
    pub(super) is_narrowed: bool,
    /// For a shared subscription, the denied topic filters that `filter` does not exclude.
    pub(super) denials: Vec<String>,
    /// Whether this is a view, whose events are delivered under the view's topic instead of their own.
    pub(super) is_view: bool,
    /// The group whose members share its events.
    pub(super) group: Option<String>,
}

/// A client's subscriptions by number. In a clean session, the number is also the subscription's name at the broker.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    /// Boxed, because the map reserves room for eleven values and most clients have one.
    all: BTreeMap<u32, Box<Subscription>>,
    numbers: HashMap<String, u32>,
    last: u32,
    /// The number of topic filters of each shape. A topic matches at most one topic filter of a shape, and even a
    /// client with thousands of subscriptions uses few shapes.
    shapes: BTreeMap<Shape, usize>,
    views: BTreeSet<u32>,
}

/// The positions of the wildcards in a topic filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Shape {
    /// The number of levels before any `#`.
    levels: usize,
    /// One bit for each level that is `+`.
    pluses: u64,
    ends_with_hash: bool,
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

impl Subscription {
    pub(super) fn new(pattern: String, mut options: SubscriptionEntry, selection: Selection) -> Subscription {
        options.digest = format!("{:x}", stored::digest(&format!("{:#}", selection.filter)));
        Subscription { pattern, options, selection, is_pending: false }
    }

    pub(super) fn qos(&self) -> QoS {
        QoS::try_from(self.options.qos).unwrap_or(QoS::AtMostOnce)
    }

    /// Returns what distinguishes this subscription's messages for the client: a view's topic, and the identifier.
    pub(super) fn delivery_key(&self) -> (Option<&str>, Option<NonZeroU32>) {
        (self.selection.is_view.then_some(&self.pattern), self.options.id)
    }

    /// Returns its entry in the stored session.
    pub(super) fn entry(&self) -> Put {
        self.options.entry(&self.pattern, self.selection.group.is_none().then_some(&self.selection.filter))
    }
}

impl Selection {
    /// Combines a topic filter with the `$where` filters, and narrows the result to the caller's permissions.
    pub(super) fn of(pattern: &str, filters: &[String], caller: &Caller, views: &[View]) -> Result<Selection, Refused> {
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
        let whole = filter.map_err(|problem| wrong(problem.detail()))?;
        let mut filter = whole.clone();
        let unclear = |detail: String| Refused::new(SubscribeAckReason::ImplementationSpecificError, detail);
        for text in filters {
            let own = without_blocking(text, Filter::parse).map_err(|error| unclear(format!("{WHERE}: {error}")))?;
            filter = filter.and(&own, &limits).map_err(|excess| unclear(excess.to_string()))?;
        }
        let denied = |problem: Problem| match problem.is_forbidden() {
            true => Refused::new(SubscribeAckReason::NotAuthorized, problem.detail()),
            false => unclear(problem.detail().to_owned()),
        };
        if group.is_some() {
            caller.authorize_groups().map_err(denied)?;
        }
        let filter = caller.authorize_subscription(filter).map_err(denied)?;
        let is_covered = |part: &Conjunction| filter.conjunctions().iter().any(|allowed| allowed.covers(part));
        let is_narrowed = !whole.conjunctions().iter().all(is_covered);
        let denials = if group.is_some() { caller.denials(&filter) } else { Vec::new() };
        Ok(Selection { filter, is_narrowed, denials, is_view: view.is_some(), group })
    }

    /// Returns the selection of a stored subscription that is no longer permitted. It stays in the session, because the
    /// permission may return.
    pub(super) fn nothing() -> Selection {
        Selection { filter: Filter::never(), is_narrowed: true, denials: Vec::new(), is_view: false, group: None }
    }
}

/// Returns the `$where` filters among the user properties of SUBSCRIBE.
pub(super) fn filters<T: AsRef<str>>(properties: &[(T, T)]) -> Vec<String> {
    let filters = properties.iter().filter(|(name, _)| name.as_ref() == WHERE);
    filters.map(|(_, filter)| filter.as_ref().to_owned()).collect()
}

impl Subscriptions {
    /// Adds a subscription, or replaces the one with the same topic filter. Returns its number and the replaced one.
    pub(super) fn put(&mut self, subscription: Subscription) -> (u32, Option<Subscription>) {
        let number = *self.numbers.entry(subscription.pattern.clone()).or_insert_with(|| {
            *self.shapes.entry(Shape::of(&subscription.pattern)).or_default() += 1;
            self.last += 1;
            self.last
        });
        if subscription.selection.is_view && subscription.selection.group.is_none() {
            self.views.insert(number);
        }
        (number, self.all.insert(number, Box::new(subscription)).map(|replaced| *replaced))
    }

    pub(super) fn remove(&mut self, number: u32) -> Option<Subscription> {
        let subscription = self.all.remove(&number)?;
        self.numbers.remove(&subscription.pattern);
        self.views.remove(&number);
        let shape = Shape::of(&subscription.pattern);
        if let Some(count @ 2..) = self.shapes.remove(&shape) {
            self.shapes.insert(shape, count - 1);
        }
        Some(*subscription)
    }

    pub(super) fn number(&self, pattern: &str) -> Option<u32> {
        self.numbers.get(pattern).copied()
    }

    pub(super) fn get(&self, number: u32) -> Option<&Subscription> {
        self.all.get(&number).map(Box::as_ref)
    }

    pub(super) fn get_mut(&mut self, number: u32) -> Option<&mut Subscription> {
        self.all.get_mut(&number).map(Box::as_mut)
    }

    /// Looks up a subscription by its name at the broker.
    pub(super) fn named(&self, name: &str) -> Option<&Subscription> {
        self.get(name.parse().ok()?)
    }

    /// Returns the subscriptions that match an event, except for shared ones.
    pub(super) fn matching(&self, event: &Event) -> Vec<&Subscription> {
        let mut matching: Vec<_> = self.views.iter().filter_map(|number| self.get(*number)).collect();
        if let Some(topic) = event.get("topic").and_then(ValueRef::as_str) {
            let mut pattern = String::with_capacity(topic.len() + 2);
            for shape in self.shapes.keys() {
                if shape.write_pattern(topic, &mut pattern) {
                    let number = self.number(&pattern).filter(|number| !self.views.contains(number));
                    matching.extend(number.and_then(|number| self.get(number)));
                }
            }
        }
        matching.retain(|Subscription { selection, .. }| selection.group.is_none() && selection.filter.matches(event));
        matching
    }
}

impl Shape {
    fn of(pattern: &str) -> Shape {
        let mut shape = Shape::default();
        for level in pattern.split('/').take(topics::MAX_LEVELS + 1) {
            shape.ends_with_hash = level == "#";
            shape.pluses |= u64::from(level == "+") << shape.levels;
            shape.levels += usize::from(level != "#");
        }
        shape
    }

    /// Writes the only topic filter of this shape that can match a topic. Returns false if there is none.
    fn write_pattern(self, topic: &str, pattern: &mut String) -> bool {
        pattern.clear();
        let mut levels = topic.split('/');
        for index in 0..self.levels {
            let Some(level) = levels.next() else { return false };
            pattern.push_str(if self.pluses >> index & 1 == 1 { "+" } else { level });
            pattern.push('/');
        }
        if self.ends_with_hash {
            pattern.push('#');
            return true;
        }
        pattern.pop();
        levels.next().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload;

    #[test]
    fn the_index_finds_what_the_filters_match() {
        let (mut subscriptions, caller) = (Subscriptions::default(), Caller::default());
        for pattern in ["#", "+", "a", "a/#", "a/+", "+/b", "+/+/#", "/", "/+", "a/b/c", "$a/#", "$share/g/a"] {
            let selection = Selection::of(pattern, &[], &caller, &[]).unwrap();
            subscriptions.put(Subscription::new(pattern.to_owned(), SubscriptionEntry::default(), selection));
        }
        for topic in ["a", "b", "a/", "a/b", "b/b", "a/b/c", "a/b/c/d", "/", "/b", "$a", "$a/b", "$share/g/a"] {
            let event = payload::event(topics::attributes(topic).unwrap(), Default::default()).unwrap().event;
            let matches = |it: &&Subscription| it.selection.group.is_none() && it.selection.filter.matches(&event);
            let mut expected: Vec<_> =
                subscriptions.all.values().map(Box::as_ref).filter(matches).map(|it| &it.pattern).collect();
            let mut found: Vec<_> = subscriptions.matching(&event).into_iter().map(|it| &it.pattern).collect();
            expected.sort();
            found.sort();
            assert_eq!(found, expected, "{topic}");
        }
    }
}
