//! Conversion between MQTT messages and events.
//!
//! | part of the message | attribute |
//! | --- | --- |
//! | topic | `topic` and its levels, see [`topics`] |
//! | payload | its fields, see [`payload`] |
//! | user properties | their own names, unless these are taken |
//! | QoS above 0, retain | `mqtt.qos`, `mqtt.retain` |
//! | retain with an empty payload | `mqtt.clear` |
//! | expiry interval | `enroute.ttl`, in seconds |
//! | arrival time, if it is retained or expires | `mqtt.at`, in microseconds since 1970 |
//! | all other properties, and the user properties in order | `mqtt.properties`, as JSON |
//! | the sender, if it has a No Local subscription | `mqtt.client` |
//!
//! In the other direction, the W3C trace context of an event from another protocol becomes user properties.

use super::lifetime::{Age, stated_age};
use super::packet::{Publish, PublishProperties, QoS};
use crate::payload::Converted;
use crate::problem::Problem;
use crate::{payload, topics};
use bytes::Bytes;
use data_encoding::BASE64;
use enroute_client_core::TraceContext;
use enroute_client_core::conversion::{MessageOptions, clearing_mark, is_empty_message, is_reserved};
use enroute_filter::{Event, Limits, PayloadFields, RawValue, Value, ValueRef};
use enroute_types::attribute::{MQTT_CLIENT, MQTT_PREFIX, MQTT_PROPERTIES, MQTT_QOS, TTL};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::time::Duration;

pub(crate) use enroute_client_core::conversion::{is_retained, now};

const TRACE_CONTEXT: [&str; 2] = [TraceContext::TRACEPARENT, TraceContext::TRACESTATE];
const MAX_TRACE_BYTES: usize = 4_096;
/// Enough for a QoS and a topic of six levels.
const TYPICAL_ATTRIBUTES: usize = 8;

/// The content of the `mqtt.properties` attribute.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Properties {
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_topic: Option<String>,
    /// In Base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    correlation_data: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_text: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    user: Vec<(String, String)>,
}

/// Converts one client's messages to events.
#[derive(Debug, Default)]
pub(super) struct MessageConverter {
    /// The number that marks the client's events, if it has a No Local subscription.
    pub(super) client: Option<i64>,
    /// The time by which messages are dated back.
    pub(super) age: Duration,
}

impl MessageConverter {
    pub(super) fn event(&self, publish: &Publish) -> Result<Converted, Problem> {
        let is_plain = publish.properties.as_ref().is_none_or(is_plain) && !publish.retain && self.client.is_none();
        if !is_plain {
            return payload::event(self.attributes(publish)?, publish.payload.clone());
        }
        match plain_event(publish) {
            Some(event) => Ok(Converted { event, warning: None }),
            None => payload::fit(self.attributes(publish)?, publish.payload.clone()),
        }
    }

    fn attributes(&self, publish: &Publish) -> Result<Vec<(String, Value)>, Problem> {
        let mut attributes = topics::attributes(&publish.topic)?;
        let expiry = publish.properties.as_ref().and_then(|properties| properties.message_expiry_interval);
        let options = MessageOptions { qos: publish.qos.value(), is_retained: publish.retain, expiry };
        attributes.extend(options.attributes(self.age));
        attributes.extend(clearing_mark(publish.retain, &publish.payload));
        attributes.extend(self.client.map(|client| (MQTT_CLIENT.to_owned(), client.into())));
        if let Some(properties) = &publish.properties {
            add_properties(properties, &mut attributes)?;
        }
        Ok(attributes)
    }
}

/// The fast path of [`MessageConverter::event`], for a message that has only a topic, a QoS and a payload. Returns `None`
/// if the general path has to report a problem or rename a field.
fn plain_event(publish: &Publish) -> Option<Event> {
    let mut attributes = Vec::with_capacity(TYPICAL_ATTRIBUTES);
    if publish.qos > QoS::AtMostOnce {
        attributes.push((MQTT_QOS, ValueRef::Int(publish.qos.value().into())));
    }
    topics::push_attributes(&publish.topic, &mut attributes).ok()?;
    let mut encode = |payload: &[u8]| Event::from_attributes(&mut attributes, payload, &Limits::default()).ok();
    if payload::may_have_fields(&publish.payload) {
        payload::extend(&encode(&[])?, &publish.payload)
    } else {
        encode(&publish.payload)
    }
}

fn is_plain(properties: &PublishProperties) -> bool {
    let PublishProperties {
        topic_alias: _,
        correlation_data,
        message_expiry_interval,
        content_type,
        user_properties,
        is_utf8_payload,
        response_topic,
        subscription_ids: _,
    } = properties;
    let is_without = correlation_data.is_none() && content_type.is_none() && response_topic.is_none();
    is_without && message_expiry_interval.is_none() && user_properties.is_empty() && !is_utf8_payload
}

fn add_properties(properties: &PublishProperties, attributes: &mut Vec<(String, Value)>) -> Result<(), Problem> {
    let text = |text: &Option<_>| text.as_ref().map(ToString::to_string);
    let others = Properties {
        content_type: text(&properties.content_type),
        response_topic: text(&properties.response_topic),
        correlation_data: properties.correlation_data.as_ref().map(|data| BASE64.encode(data)),
        is_text: properties.is_utf8_payload,
        user: properties.user_properties.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
    };
    let json = serde_json::to_string(&others).unwrap_or_default();
    if json != "{}" {
        attributes.push((MQTT_PROPERTIES.to_owned(), json.into()));
    }
    let mut taken: HashSet<String> = attributes.iter().map(|(name, _)| name.clone()).collect();
    for (name, text) in others.user {
        let is_free = !name.is_empty() && name.len() < 256 && !is_reserved(&name);
        if is_free && taken.insert(name.clone()) {
            attributes.push((name, PayloadFields::exact_scalar(&text)));
        }
    }
    Ok(())
}

/// Converts an event to a message, before subscription options apply. `topic` overrides the event's own. Returns `None`
/// if there is no valid topic or the event has expired.
pub(super) fn publish(event: &Event, topic: Option<&str>, age: impl FnOnce() -> Age) -> Option<Publish> {
    topic.is_none().then(|| plain_publish(event)).flatten().or_else(|| general_publish(event, topic, age))
}

/// The fast path of [`publish`], for the result of [`plain_event`]. It makes one pass over the sorted attributes instead
/// of a dozen lookups, and returns `None` at any attribute that needs the general path.
fn plain_publish(event: &Event) -> Option<Publish> {
    let mut attributes = event.raw_attributes().map(|(name, value)| (name.as_bytes(), value));
    let mut qos = QoS::AtMostOnce;
    let topic = loop {
        match attributes.next()? {
            (b"topic", RawValue::String(topic)) => break topic.to_str(),
            (name, RawValue::Int(level @ 1..=2)) if name == MQTT_QOS.as_bytes() => {
                qos = QoS::try_from(level as u8).ok()?
            }
            (name, _) if name.starts_with(MQTT_PREFIX.as_bytes()) || name == TTL.as_bytes() => return None,
            _ => {}
        }
    };
    let are_levels_next = topic.as_bytes().split(|byte| *byte == b'/').enumerate().all(|(level, text)| {
        let Some((name, RawValue::String(value))) = attributes.next() else { return false };
        topics::LEVEL_NAMES.get(level).is_some_and(|expected| expected.as_bytes() == name) && value.as_bytes() == text
    });
    let is_special = |name: &[u8]| name.starts_with(b"topic.l") || name == TRACE_CONTEXT[0].as_bytes();
    if !are_levels_next || attributes.any(|(name, _)| is_special(name)) || !is_topic(topic) {
        return None;
    }
    let payload = Some(event.payload()).filter(|payload| !payload.is_empty())?;
    let topic = event.as_bytes().slice_ref(topic.as_bytes()).try_into().ok()?;
    let properties = Some(PublishProperties::default());
    Some(Publish { dup: false, retain: false, qos, topic, packet_id: None, payload, properties })
}

fn general_publish(event: &Event, topic: Option<&str>, age: impl FnOnce() -> Age) -> Option<Publish> {
    let text = |name| event.get(name).and_then(ValueRef::as_str);
    let topic = match topic {
        Some(topic) => topic.into(),
        None if topics::is_contradictory(event) => return None,
        None => Bytes::copy_from_slice(text("topic").filter(|topic| is_topic(topic))?.as_bytes()).try_into().ok()?,
    };
    let qos = qos(event);
    let written: Option<Properties> = text(MQTT_PROPERTIES).and_then(|json| serde_json::from_str(json).ok());
    let mut properties = PublishProperties::default();
    let mut payload = payload::or_document(event);
    if payload.is_empty() && !is_empty_message(event) {
        payload = event.to_json().into();
    }
    if let Some(written) = written {
        written.restore(&mut properties);
    }
    add_trace_context(event, &mut properties);
    if let Some(ttl) = event.get(TTL).and_then(ValueRef::as_i64) {
        properties.message_expiry_interval = Some(age().remaining(ttl, stated_age(event))?);
    }
    let retain = is_retained(event);
    Some(Publish { dup: false, retain, qos, topic, packet_id: None, payload, properties: Some(properties) })
}

/// Adds the event's trace context, unless the publisher has sent one in user properties itself.
fn add_trace_context(event: &Event, properties: &mut PublishProperties) {
    if properties.user_properties.iter().any(|(name, _)| **name == *TRACE_CONTEXT[0]) {
        return;
    }
    for name in TRACE_CONTEXT {
        // A client may close the connection if a string has control characters.
        let is_valid = |text: &&str| text.len() <= MAX_TRACE_BYTES && text.bytes().all(|it| matches!(it, b' '..=b'~'));
        let Some(text) = event.get(name).and_then(ValueRef::as_str).filter(is_valid) else { return };
        properties.user_properties.push((name.into(), text.into()));
    }
}

impl Properties {
    fn restore(self, properties: &mut PublishProperties) {
        properties.content_type = self.content_type.map(Into::into);
        properties.response_topic = self.response_topic.filter(|topic| is_topic(topic)).map(Into::into);
        let data = self.correlation_data.and_then(|data| BASE64.decode(data.as_bytes()).ok());
        properties.correlation_data = data.map(Into::into);
        properties.is_utf8_payload = self.is_text;
        properties.user_properties = self.user.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
    }
}

pub(super) fn expires(publish: &Publish) -> bool {
    publish.properties.as_ref().is_some_and(|properties| properties.message_expiry_interval.is_some())
}

pub(super) fn is_from(event: &Event, client: i64) -> bool {
    event.get(MQTT_CLIENT).and_then(ValueRef::as_i64) == Some(client)
}

pub(super) fn qos(event: &Event) -> QoS {
    match event.get(MQTT_QOS).and_then(ValueRef::as_i64) {
        Some(1) => QoS::AtLeastOnce,
        Some(2) => QoS::ExactlyOnce,
        Some(_) | None => QoS::AtMostOnce,
    }
}

/// Returns whether a topic is valid in MQTT. Publishers that do not use MQTT can set any string.
fn is_topic(topic: &str) -> bool {
    !topic.is_empty() && topic.len() <= usize::from(u16::MAX) && !topics::has_wildcard_or_nul(topic)
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_types::attribute::MQTT_RETAIN;

    fn messages() -> impl Iterator<Item = Publish> {
        let (deep, too_deep) = ("a/".repeat(11), "/".repeat(topics::MAX_LEVELS));
        let topics = ["a", "a/b", "/", "\u{e4}//c", "a/+", &deep, &too_deep].map(str::to_owned);
        let payloads = ["", "21.5", r#"{"a":1,"z":[2]}"#, r#"{"topic":1}"#, r#"{"topic.l2":"x"}"#, &"x".repeat(300)];
        let mut messages = Vec::new();
        for topic in &topics {
            for payload in payloads {
                for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
                    let (topic, payload) = (topic.as_str().into(), payload.to_owned().into());
                    let (dup, retain, packet_id, properties) = Default::default();
                    messages.push(Publish { dup, retain, qos, topic, packet_id, payload, properties });
                }
            }
        }
        messages.into_iter()
    }

    #[test]
    fn the_fast_path_gives_the_same_events() {
        // The reader leaves its first payloads to the general path.
        messages().for_each(|publish| drop(plain_event(&publish)));
        let converted: Vec<_> = messages().filter_map(|publish| Some((plain_event(&publish)?, publish))).collect();
        assert!(converted.len() >= 60, "{}", converted.len());
        for (event, publish) in converted {
            let attributes = MessageConverter::default().attributes(&publish).unwrap();
            assert_eq!(event, payload::fit(attributes, publish.payload).unwrap().event);
        }
    }

    #[test]
    fn the_fast_path_gives_the_same_messages() {
        let additions: [(&str, Value); 10] = [
            ("b", 1.into()),
            ("topic.a", 1.into()),
            ("topic.l2", "b".into()),
            ("topic.l3", "c".into()),
            (MQTT_QOS, 7.into()),
            (MQTT_QOS, 1.0.into()),
            (MQTT_RETAIN, true.into()),
            (TTL, 60.into()),
            (MQTT_PROPERTIES, r#"{"is_text":true}"#.into()),
            (TRACE_CONTEXT[0], "00".into()),
        ];
        let mut fast = 0;
        for event in messages().filter_map(|publish| plain_event(&publish)) {
            for (name, value) in &additions {
                let Ok(event) = event.to_builder().attribute(*name, value.clone()).build() else { continue };
                if let Some(publish) = plain_publish(&event) {
                    assert_eq!(Some(publish), general_publish(&event, None, Age::default), "{event:?}");
                    fast += 1;
                }
            }
        }
        assert!(fast >= 30, "{fast}");
        for (topic, level) in [("a", "b"), ("+", "+"), ("", "")] {
            let forged = Event::builder().attribute("topic", topic).attribute("topic.l1", level).payload("x");
            assert_eq!(publish(&forged.build().unwrap(), None, Age::default), None, "{topic}");
        }
    }
}
