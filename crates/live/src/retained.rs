//! Retained MQTT messages, whose rows leave when their topics are cleared.
//!
//! The message that clears a topic is empty, so a scope that tests the payload misses it. A table that has retained
//! rows therefore also subscribes to the retained messages near them that lack those fields.

use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter, Limits, Test, ValueRef};
use enroute_protocol::attribute::MQTT_RETAIN;
use std::collections::BTreeSet;
use std::sync::LazyLock;

const FIRST_LEVEL: &str = "topic.l1";
/// Beyond this many first levels, a table watches all of them, so that its subscription stops changing.
const MAX_LEVELS: usize = 8;

pub(crate) fn topic(event: &Event) -> Option<&str> {
    event.get("topic")?.as_str()
}

/// The topic of a retained message. Rights may test the levels instead, so the two must agree.
pub(crate) fn retained_topic(event: &Event) -> Option<&str> {
    static LEVELS: LazyLock<Vec<String>> = LazyLock::new(|| (1..=33).map(|level| format!("topic.l{level}")).collect());
    event.get(MQTT_RETAIN)?.as_bool().filter(|is_retained| *is_retained)?;
    let (topic, mut levels) = (topic(event)?, LEVELS.iter().map(|name| event.get(name)));
    let agrees = topic.split('/').all(|level| levels.next() == Some(Some(ValueRef::String(level))));
    (agrees && levels.next() == Some(None)).then_some(topic)
}

fn first_level(topic: &str) -> &str {
    topic.split_once('/').map_or(topic, |(first, _)| first)
}

/// The first levels of the topics whose clearing a table has to see.
#[derive(Debug, Default)]
pub(crate) struct WatchedTopics {
    levels: BTreeSet<Box<str>>,
    has_grown: bool,
}

impl WatchedTopics {
    pub(crate) fn has(&self, topic: &str) -> bool {
        self.levels.len() > MAX_LEVELS || self.levels.contains(first_level(topic))
    }

    pub(crate) fn add(&mut self, topic: &str) {
        if !self.has(topic) {
            self.has_grown = self.levels.insert(first_level(topic).into());
        }
    }

    /// Returns the scope together with the clearing messages, if it misses some since the last call.
    pub(crate) fn take_wider(&mut self, scope: &Filter) -> Option<Filter> {
        if !std::mem::take(&mut self.has_grown) {
            return None;
        }
        let all = scope.conjunctions().iter().flat_map(|it| [Some(it.clone()), self.clearing(it)]).flatten();
        Filter::any_of(all.collect::<Vec<_>>(), &Limits::default()).ok().filter(|wider| wider != scope)
    }

    fn clearing(&self, scope: &Conjunction) -> Option<Conjunction> {
        let is_of_topic = |it: &Constraint| &**it.attribute() == "topic" || it.attribute().starts_with("topic.l");
        let (mut tests, fields): (Vec<_>, Vec<_>) = scope.constraints().iter().cloned().partition(is_of_topic);
        let fields = fields.iter().map(Constraint::attribute).filter(|name| !name.starts_with("mqtt."));
        tests.extend(fields.map(|name| Constraint::new(name.clone(), Test::Absent)));
        tests.push(Constraint::compare(MQTT_RETAIN, Comparison::Eq, true));
        if self.levels.len() <= MAX_LEVELS {
            tests.push(Constraint::new(FIRST_LEVEL, Test::one_of(self.levels.iter().map(|it| ValueRef::String(it)))));
        }
        Conjunction::new(tests).filter(|clearing| !scope.covers(clearing))
    }
}
