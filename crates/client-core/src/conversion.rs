//! The rules by which the gateway, the bridge and the clients convert between messages and events. This is internal to
//! Enroute's crates.

pub mod payload;
pub mod topics;

use crate::TraceContext;
use enroute_filter::{Event, Value, ValueRef};
use enroute_types::attribute::{MQTT_AT, MQTT_CLEAR, MQTT_PREFIX, MQTT_PROPERTIES, MQTT_QOS, MQTT_RETAIN, TTL, VIA};
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The most levels of a topic that become attributes.
pub const MAX_LEVELS: usize = 32;

/// The way in which an MQTT message is to be delivered.
#[derive(Clone, Copy, Debug, Default)]
pub struct MessageOptions {
    /// The quality of service.
    pub qos: u8,
    /// The retain flag.
    pub is_retained: bool,
    /// The expiry interval in seconds.
    pub expiry: Option<NonZeroU32>,
}

impl MessageOptions {
    /// Returns the attributes for a message of this age.
    pub fn attributes(self, age: Duration) -> impl Iterator<Item = (String, Value)> {
        let published = || now().saturating_sub(age.as_micros().try_into().unwrap_or_default());
        let attributes: [Option<(&str, Value)>; 4] = [
            (self.qos > 0).then(|| (MQTT_QOS, i64::from(self.qos).into())),
            self.is_retained.then(|| (MQTT_RETAIN, true.into())),
            self.expiry.map(|expiry| (TTL, i64::from(expiry.get()).into())),
            (self.is_retained || self.expiry.is_some()).then(|| (MQTT_AT, published().into())),
        ];
        attributes.into_iter().flatten().map(|(name, value)| (name.to_owned(), value))
    }
}

/// Returns the attribute that marks a message if it clears a retained topic.
pub fn clearing_mark(is_retained: bool, payload: &[u8]) -> Option<(String, Value)> {
    (is_retained && payload.is_empty()).then(|| (MQTT_CLEAR.to_owned(), true.into()))
}

/// Returns microseconds since 1970, strictly increasing between calls.
pub fn now() -> i64 {
    static LAST: AtomicI64 = AtomicI64::new(0);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_micros() as i64);
    let next = |last: i64| now.max(last.saturating_add(1));
    next(LAST.try_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(next(last))).unwrap_or(now))
}

/// Returns whether an event is a retained message.
pub fn is_retained(event: &Event) -> bool {
    event.get(MQTT_RETAIN).and_then(ValueRef::as_bool) == Some(true)
}

/// Returns whether a name is reserved for topic levels and MQTT metadata.
#[inline]
pub fn is_reserved(name: &str) -> bool {
    name.starts_with("topic.l") || name.starts_with(MQTT_PREFIX)
}

/// Returns whether an event without a payload stands for an empty message. Any other is sent as JSON.
pub fn is_empty_message(event: &Event) -> bool {
    let has = |name| event.get(name).is_some();
    let is_metadata = |name| ["topic", TTL, TraceContext::TRACEPARENT, TraceContext::TRACESTATE].contains(&name);
    // The further attributes of these are user properties or headers.
    let is_converted = has(MQTT_PROPERTIES) || has(VIA) && (has("topic.l1") || has("subject.l1"));
    !event.has_shape() && (is_converted || event.attributes().all(|(name, _)| is_metadata(name) || is_reserved(name)))
}
