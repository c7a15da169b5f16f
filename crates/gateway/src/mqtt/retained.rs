//! The latest retained message of each topic, which new subscribers receive.

use super::message;
use crate::topics;
use enroute_filter::{Event, Filter, ValueRef};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// Limits on the number of topics and the total size of their events. The oldest are evicted first.
const MAX_TOPICS: usize = 100_000;
const MAX_BYTES: usize = 64 << 20;

/// Microseconds by which another gateway's clock may plausibly be ahead of this one.
const MAX_CLOCK_SKEW: i64 = 60_000_000;

/// The retained messages, by topic.
#[derive(Debug, Default)]
pub(super) struct Retained(Mutex<Store>);

#[derive(Debug, Default)]
struct Store {
    topics: BTreeMap<Arc<str>, Entry>,
    ages: BTreeSet<(i64, Arc<str>)>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    /// The publication time, by the publishing gateway's clock.
    at: i64,
    /// `None` marks a cleared topic, because an older message may still arrive.
    event: Option<Event>,
}

impl Entry {
    fn bytes(&self) -> usize {
        self.event.as_ref().map_or(0, |event| event.as_bytes().len())
    }
}

impl Retained {
    /// Stores a retained message, unless a newer one exists. An empty payload clears the topic.
    pub(super) fn put(&self, event: &Event) {
        let Some(topic) = event.get("topic").and_then(ValueRef::as_str).filter(|_| topics::is_consistent(event)) else {
            return;
        };
        let (claimed, now) = (event.get(message::AT).and_then(ValueRef::as_i64), message::now());
        let mut store = self.0.lock();
        let previous = store.topics.get(topic).map(|kept| kept.at);
        // Any publisher can set the time, and one in the future would make its message irreplaceable.
        let at = match claimed.filter(|at| *at <= now + MAX_CLOCK_SKEW) {
            Some(at) => at.min(now),
            None => previous.map_or(0, |at| at + 1),
        };
        if previous.is_some_and(|previous| previous >= at) {
            return;
        }
        store.delete(topic);
        let kept = Entry { at, event: (!event.payload().is_empty()).then(|| event.unshared()) };
        store.bytes += kept.bytes();
        let topic: Arc<str> = topic.into();
        store.ages.insert((at, topic.clone()));
        store.topics.insert(topic, kept);
        while store.topics.len() > MAX_TOPICS || store.bytes > MAX_BYTES {
            let Some((_, oldest)) = store.ages.first().cloned() else { break };
            store.delete(&oldest);
        }
    }

    /// Returns the messages that match `filter`. If given, `pattern` narrows the range of topics to scan.
    pub(super) fn find(&self, pattern: Option<&str>, filter: &Filter) -> Vec<Event> {
        let pattern = pattern.unwrap_or("#");
        let start = pattern.split(['+', '#']).next().unwrap_or_default();
        // `a/#` also matches `a`.
        let start = if start.len() < pattern.len() { start.trim_end_matches('/') } else { start };
        let store = self.0.lock();
        let near = store.topics.range::<str, _>((Bound::Included(start), Bound::Unbounded));
        let near = near.take_while(|(topic, _)| topic.starts_with(start));
        let mut events: Vec<Event> = near.filter_map(|(_, kept)| kept.event.clone()).collect();
        // Regular expressions and tests of arrays can be slow, and must not block the publishers of retained messages.
        drop(store);
        events.retain(|event| filter.matches(event));
        events
    }
}

impl Store {
    fn delete(&mut self, topic: &str) {
        if let Some((topic, kept)) = self.topics.remove_entry(topic) {
            self.bytes -= kept.bytes();
            self.ages.remove(&(kept.at, topic));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{payload, topics};

    fn event(topic: &str, at: i64, payload: &str) -> Event {
        let mut attributes = topics::attributes(topic).unwrap();
        attributes.push((message::AT.to_owned(), at.into()));
        payload::event(attributes, payload.to_owned().into()).unwrap().event
    }

    fn found(retained: &Retained, pattern: &str) -> Vec<String> {
        let found = retained.find(Some(pattern), &topics::filter(pattern).unwrap());
        found.iter().map(|event| String::from_utf8(event.payload().to_vec()).unwrap()).collect()
    }

    #[test]
    fn the_latest_of_each_topic_is_found_by_every_pattern() {
        let retained = Retained::default();
        for (topic, at, payload) in [("a", 1, "1"), ("a/b", 2, "2"), ("a/c/d", 3, "3"), ("ab", 4, "4"), ("a/b", 1, "0")]
        {
            retained.put(&event(topic, at, payload));
        }
        for (pattern, payloads) in [
            ("#", "1 2 3 4"),
            ("a/#", "1 2 3"),
            ("a/+", "2"),
            ("a/b", "2"),
            ("+/c/#", "3"),
            ("a", "1"),
            ("+", "1 4"),
            ("a/b/#", "2"),
            ("b", ""),
        ] {
            assert_eq!(found(&retained, pattern).join(" "), payloads, "{pattern}");
        }
        retained.put(&event("a/b", 5, ""));
        retained.put(&event("a/b", 4, "late"));
        assert_eq!(found(&retained, "a/b"), [""; 0]);
    }

    #[test]
    fn neither_a_future_time_nor_false_levels_take_a_topic_from_its_owner() {
        let retained = Retained::default();
        for future in [i64::MAX, message::now() + MAX_CLOCK_SKEW / 2] {
            retained.put(&event("a", future, "future"));
            assert_eq!(found(&retained, "a"), ["future"]);
            retained.put(&event("a", message::now(), "owner"));
            assert_eq!(found(&retained, "a"), ["owner"]);
        }
        let forged = Event::builder().attribute("topic", "a").attribute(message::AT, message::now());
        retained.put(&forged.clone().build().unwrap());
        retained.put(&forged.attribute("topic.l1", "b").build().unwrap());
        assert_eq!(found(&retained, "a"), ["owner"]);
    }

    #[test]
    fn oldest_topics_are_evicted() {
        let retained = Retained::default();
        let payload = "x".repeat(1 << 20);
        for n in 0..70 {
            retained.put(&event(&format!("t/{n}"), n, &payload));
        }
        let store = retained.0.lock();
        assert!(store.bytes <= MAX_BYTES && store.topics.len() == 63 && store.ages.len() == 63);
        assert!(store.topics.contains_key("t/69"));
    }
}
