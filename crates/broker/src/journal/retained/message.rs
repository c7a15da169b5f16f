//! The attributes that make an event a retained message. The MQTT gateway sets them, and so can any other publisher.

use crate::common::time_to_live;
use crate::envelope::reserved::attribute::{MQTT_AT, MQTT_RETAIN, NOT_FOR_MAPS};
use enroute_filter::{Event, Filter, Limits, ValueRef};
use std::sync::LazyLock;

/// The most levels in a topic.
const MAX_LEVELS: usize = 32;

/// The filter with which the maps receive all retained messages. It covers no filter of a client.
pub(crate) fn retained_filter() -> &'static Filter {
    static FILTER: LazyLock<Filter> =
        LazyLock::new(|| parse(&format!("{MQTT_RETAIN} = TRUE AND {NOT_FOR_MAPS} IS NULL")));
    &FILTER
}

fn parse(text: &str) -> Filter {
    Filter::parse(text).expect("the filter is a constant")
}

/// A copy of a retained message that matches the same filters, except that of the maps.
pub(crate) fn hidden_from_maps(event: &Event) -> Option<Event> {
    retained_topic(event).and_then(|_| event.to_builder().attribute(NOT_FOR_MAPS, true).build().ok())
}

/// The attributes of a topic's levels, and of one level too many.
pub(super) fn level_names<'a>() -> impl Iterator<Item = &'a str> {
    static NAMES: LazyLock<Vec<String>> =
        LazyLock::new(|| (1..=MAX_LEVELS + 1).map(|level| format!("topic.l{level}")).collect());
    NAMES.iter().map(|name| name.as_str())
}

/// The topic of a retained message, or `None` for any other event.
///
/// The levels must agree with the topic. Rights may test either form, so a client with the right to one topic could
/// otherwise replace the message of another.
pub(crate) fn retained_topic(event: &Event) -> Option<&str> {
    if event.get(MQTT_RETAIN).and_then(ValueRef::as_bool) != Some(true) {
        return None;
    }
    let topic = event.get("topic")?.as_str()?;
    let mut levels = level_names().map(|name| event.get(name));
    let agrees = topic.split('/').all(|level| levels.next() == Some(Some(ValueRef::String(level))));
    (agrees && levels.next() == Some(None)).then_some(topic)
}

/// Whether a retained message deletes its topic's message.
pub(crate) fn is_deletion(event: &Event) -> bool {
    event.payload().is_empty()
}

/// The tombstone that remains of an expired message.
pub(crate) fn without_payload(event: &Event) -> Event {
    event.with_payload(&[], &Limits::default()).expect("an empty payload exceeds no limit")
}

/// The publication time that an event states, in microseconds since 1970.
pub(crate) fn stated_time(event: &Event) -> Option<u64> {
    event.get(MQTT_AT)?.as_i64()?.try_into().ok()
}

/// The time at which a message expires. `version` replaces a publication time that the event does not state.
pub(crate) fn expiry(event: &Event, version: u64) -> Option<u64> {
    let micros = time_to_live(event).filter(|seconds| seconds.is_finite())? * 1e6;
    Some(stated_time(event).unwrap_or(version).saturating_add(micros as u64))
}
