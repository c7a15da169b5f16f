//! Retained MQTT messages, whose rows leave when their topics are cleared.
//!
//! The message that clears a topic is empty, so a scope that tests the payload misses it. Such a table therefore
//! subscribes from its start to the messages that are marked with `mqtt.clear`. Native publishers
//! set no mark, so a table that has retained rows also subscribes to the retained messages near them that lack the
//! scope's fields.

use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter, Limits, Test, ValueRef};
use enroute_types::BrokerId;
use enroute_types::attribute::{MQTT_AT, MQTT_CLEAR, MQTT_RETAIN};
use std::collections::BTreeSet;
use std::sync::LazyLock;

const FIRST_LEVEL: &str = "topic.l1";
/// Beyond this many first levels, a table watches all of them, so that its subscription stops changing.
const MAX_LEVELS: usize = 8;

/// A message from a broker's map has no id. It gets this origin, and its time as the sequence number.
pub(crate) const FROM_MAP: BrokerId = BrokerId(0);

/// The time of publication that a message states, in microseconds since 1970.
pub(crate) fn stated_time(event: &Event) -> Option<u64> {
    event.get(MQTT_AT)?.as_i64()?.try_into().ok()
}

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
        let levels = Test::one_of(self.levels.iter().map(|it| ValueRef::String(it)));
        let levels = (self.levels.len() <= MAX_LEVELS).then(|| Constraint::new(FIRST_LEVEL, levels));
        let all = scope.conjunctions().iter().flat_map(|it| [Some(it.clone()), clearing(it, levels.clone())]).flatten();
        Filter::any_of(all.collect::<Vec<_>>(), &Limits::default()).ok().filter(|wider| wider != scope)
    }
}

/// The marked clearing messages that a scope misses, if there are any.
pub(crate) fn marked_clearings(scope: &Filter) -> Option<Filter> {
    let mark = Constraint::compare(MQTT_CLEAR, Comparison::Eq, true);
    let all = scope.conjunctions().iter().filter_map(|it| clearing(it, Some(mark.clone())));
    Filter::any_of(all, &Limits::default()).ok().filter(|filter| !filter.conjunctions().is_empty())
}

/// The retained messages that have a scope's topics, lack its fields and meet a condition, unless the scope has them.
fn clearing(scope: &Conjunction, condition: Option<Constraint>) -> Option<Conjunction> {
    let is_of_topic = |it: &Constraint| &**it.attribute() == "topic" || it.attribute().starts_with("topic.l");
    let (mut tests, fields): (Vec<_>, Vec<_>) = scope.constraints().iter().cloned().partition(is_of_topic);
    let fields = fields.iter().map(Constraint::attribute).filter(|name| !name.starts_with("mqtt."));
    tests.extend(fields.map(|name| Constraint::new(name.clone(), Test::Absent)));
    tests.push(Constraint::compare(MQTT_RETAIN, Comparison::Eq, true));
    tests.extend(condition);
    Conjunction::new(tests).filter(|clearing| !scope.covers(clearing))
}
