//! Conversions between events and the messages of other systems, and loop prevention.
//!
//! Each bridge adds its name to a list that travels with the message: in the attribute `enroute.via` within Enroute,
//! and in the header `Enroute-Via` outside. A bridge skips every message that lists it, so no message crosses a bridge
//! twice. The exception is a record that one bridge takes from one Kafka topic to another, which happens only once.

use crate::export::Export;
use bytes::Bytes;
use enroute_client::consumer::Message;
use enroute_client::filter::{JsonEvents, JsonReader, Limit, Limits, PayloadFields};
use enroute_client::{Event, TraceContext, Value, ValueRef};
use enroute_client_core::conversion::{MAX_LEVELS, MessageOptions, clearing_mark, is_empty_message};
use enroute_types::attribute;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const VIA_HEADER: &str = "Enroute-Via";
const TRACEPARENT: &str = TraceContext::TRACEPARENT;
const TRACESTATE: &str = TraceContext::TRACESTATE;
/// A durable event must leave room in a frame for its id and its idempotency key.
const MAX_EVENT_BYTES: usize = (1024 + 63) * 1024;
const EVENT_HEADER_BYTES: usize = 12;
/// The length to which a dead letter shortens the texts that it copies.
const MAX_REPORTED_CHARS: usize = 1024;
/// The number of attributes that a dead letter copies from the start of a message's metadata.
const MAX_REPORTED_METADATA: usize = 8;
/// The largest payload that a dead letter carries.
const MAX_REPORTED_BYTES: usize = 1024 * 1024;

type Attributes = BTreeMap<String, Value>;

/// Returns whether a text can be the name of a bridge. Names appear in headers, client ids and NATS subjects.
pub(crate) fn is_name(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

fn bridges(via: &str) -> impl Iterator<Item = &str> {
    via.split(',').map(str::trim).filter(|name| is_name(name))
}

fn extend(via: &str, bridge: &str) -> String {
    bridges(via).chain([bridge]).collect::<Vec<_>>().join(",")
}

/// Returns whether a header is one of those that bridges read and write themselves.
pub(crate) fn has_own_handling(header: &str) -> bool {
    [VIA_HEADER, TRACEPARENT, TRACESTATE].iter().any(|it| header.eq_ignore_ascii_case(it))
}

/// An event on its way out.
pub(crate) struct Outgoing {
    pub(crate) id: String,
    pub(crate) event: Event,
    pub(crate) body: Bytes,
    pub(crate) is_json: bool,
    #[cfg_attr(not(feature = "kafka"), expect(dead_code))]
    pub(crate) is_envelope: bool,
    #[cfg_attr(not(feature = "kafka"), expect(dead_code))]
    pub(crate) is_redelivered: bool,
    /// The values consist of printable ASCII characters.
    pub(crate) headers: Vec<(&'static str, String)>,
}

impl Outgoing {
    /// Returns `None` if the event has crossed this bridge before.
    pub(crate) fn new(message: &Message, bridge: &str, options: &Export) -> Option<Outgoing> {
        let (id, event) = (message.id.to_string(), message.event.clone());
        let text = |name| event.get(name).and_then(ValueRef::as_str);
        let mut via = text(attribute::VIA).unwrap_or_default();
        let (earlier, last) = via.rsplit_once(',').unwrap_or(("", via));
        let source = text(Addressing::Kafka.attribute());
        if last == bridge && options.kafka_topic.as_deref().is_some_and(|topic| Some(topic) != source) {
            via = earlier;
        }
        if bridges(via).any(|name| name == bridge) {
            return None;
        }
        let mut headers = vec![(VIA_HEADER, extend(via, bridge))];
        if let Some(trace) = TraceContext::of(&event) {
            headers.push((TRACEPARENT, trace.traceparent().to_owned()));
            headers.extend(trace.tracestate().map(|state| (TRACESTATE, state.to_owned())));
        }
        headers.retain(|(_, value)| value.bytes().all(|byte| (b' '..=b'~').contains(&byte)));
        let is_message = ["topic.l1", "subject.l1"].iter().any(|name| event.get(name).is_some());
        let (body, is_json) = match event.payload() {
            _ if options.envelope => (to_envelope(&id, message.matched(), &event).into(), true),
            payload if payload.is_empty() && !(options.keeps_empty && is_message && is_empty_message(&event)) => {
                (event.to_document().into(), true)
            }
            payload => (payload.clone(), serde_json::from_slice::<&RawValue>(&payload).is_ok()),
        };
        let is_redelivered = message.redeliveries() > 0;
        Some(Outgoing { id, event, body, is_json, is_envelope: options.envelope, is_redelivered, headers })
    }
}

/// Returns the whole event as JSON, with the field names of `enroute sub --full`.
fn to_envelope(id: &str, matched: &[Arc<str>], event: &Event) -> String {
    let matched = match matched {
        [] => String::new(),
        names => format!(r#","matched":{}"#, serde_json::Value::from_iter(names.iter().map(|name| &**name))),
    };
    let payload = match std::str::from_utf8(&event.payload()) {
        Ok("") => String::new(),
        Ok(text) => format!(r#","payload":{}"#, serde_json::Value::from(text)),
        Err(_) => format!(r#","payload_base64":"{}""#, data_encoding::BASE64.encode(&event.payload())),
    };
    format!(r#"{{"id":"{id}"{matched},"attributes":{}{payload}}}"#, event.to_json())
}

/// The way in which a system addresses messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Addressing {
    Topic,
    Subject,
    /// A Kafka topic, which has no levels.
    Kafka,
}

impl Addressing {
    pub(crate) fn attribute(self) -> &'static str {
        match self {
            Addressing::Topic => "topic",
            Addressing::Subject => "subject",
            Addressing::Kafka => "kafka.topic",
        }
    }

    pub(crate) fn separator(self) -> char {
        if self == Addressing::Topic { '/' } else { '.' }
    }
}

/// A message on its way in.
pub(crate) struct Incoming {
    pub(crate) addressing: Addressing,
    pub(crate) address: String,
    /// NATS headers, or MQTT user properties.
    pub(crate) headers: Vec<(String, String)>,
    /// Further attributes, starting with those that identify the message at its source.
    pub(crate) metadata: Vec<(String, Value)>,
    pub(crate) payload: Bytes,
    /// The bytes of the payload that precede its fields.
    pub(crate) prefix_bytes: usize,
    pub(crate) options: MessageOptions,
    /// The reason why the source could not read the message.
    pub(crate) defect: Option<String>,
    /// The idempotency key, if the source identifies its messages.
    pub(crate) key: Option<String>,
}

impl Incoming {
    fn document(&self) -> &[u8] {
        &self.payload[self.prefix_bytes..]
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }

    /// Describes where the source has this message, for the log.
    pub(crate) fn location(&self) -> String {
        let number = |index: usize| self.metadata.get(index).and_then(|(_, value)| value.as_ref().as_i64());
        match (self.addressing, number(0), number(1)) {
            (Addressing::Kafka, Some(partition), Some(offset)) => {
                format!("{} (partition {partition}, offset {offset})", self.address)
            }
            _ => self.address.clone(),
        }
    }

    /// Returns whether there is a payload that is not JSON, even for the lenient reader of fields.
    pub(crate) fn is_opaque(&self) -> bool {
        !self.payload.is_empty()
            && serde_json::from_slice::<&RawValue>(self.document()).is_err()
            && PayloadFields::read(self.document()).is_none_or(|fields| fields.values().next().is_none())
    }

    pub(crate) fn has_crossed(&self, bridge: &str) -> bool {
        bridges(self.header(VIA_HEADER).unwrap_or_default()).any(|name| name == bridge)
    }

    /// Builds the event, which has the payload byte for byte. The error is the reason why that is impossible.
    pub(crate) fn to_event(&self, bridge: &str) -> Result<Event, String> {
        if let Some(defect) = &self.defect {
            return Err(defect.clone());
        }
        let (mut own, fields) = (self.attributes(bridge), PayloadFields::of_message(self.document(), scalar));
        // The payload's own trace context takes precedence over that of the headers.
        let trace = self.header(TRACEPARENT).and_then(|id| TraceContext::parse(id, self.header(TRACESTATE)));
        if let Some(trace) = trace.filter(|_| fields.values().all(|(name, _)| name != TRACEPARENT)) {
            own.insert(TRACEPARENT.into(), trace.traceparent().into());
            own.extend(trace.tracestate().map(|state| (TRACESTATE.into(), state.into())));
        }
        let room = MAX_EVENT_BYTES.saturating_sub(EVENT_HEADER_BYTES + self.payload.len());
        let limits = Limits::default().lowered(Limit::AttributeData, room);
        let built = fields.into_event(&Vec::from_iter(own), &|name| self.is_reserved(name), &self.payload, &limits);
        built.map(|(event, _)| event).map_err(|error| error.to_string())
    }

    /// Builds the report of a message that cannot be imported, in the form of the broker's dead letters.
    pub(crate) fn to_dead_letter(&self, bridge: &str, subscription: &str, reason: &str, with_payload: bool) -> Event {
        let short = |text: &str| text.chars().take(MAX_REPORTED_CHARS).collect::<String>();
        let fits = self.payload.len() <= MAX_REPORTED_BYTES;
        let mut builder = Event::builder();
        for (name, value) in self.metadata.iter().take(MAX_REPORTED_METADATA) {
            let value = value.as_ref().as_str().map_or_else(|| value.clone(), |text| short(text).into());
            builder = builder.attribute(format!("{}{name}", attribute::ORIGINAL_PREFIX), value);
        }
        builder
            .attribute(attribute::FAILED, subscription)
            .attribute(attribute::REASON, short(reason))
            .attribute(attribute::VIA, bridge)
            .attribute(format!("{}{}", attribute::ORIGINAL_PREFIX, self.addressing.attribute()), short(&self.address))
            .payload(if with_payload && fits { self.payload.clone() } else { Bytes::new() })
            .build()
            .expect("a few short attributes and the payload are within the limits")
    }

    /// The attributes that come from the address, the options and the headers. Unlike at the gateway, a header is
    /// always a string, as filters on imported events expect.
    fn attributes(&self, bridge: &str) -> Attributes {
        let is_carried = |name: &str| {
            !(name.is_empty() || has_own_handling(name) || name.starts_with("Nats-") || self.is_reserved(name))
        };
        let headers = self.headers.iter().filter(|(name, _)| is_carried(name));
        let mut attributes: Attributes = headers.map(|(name, value)| (name.clone(), value.as_str().into())).collect();
        let (name, levels) = (self.addressing.attribute(), self.address.split(self.addressing.separator()));
        if self.addressing != Addressing::Kafka && levels.clone().count() <= MAX_LEVELS {
            attributes.extend(levels.zip(1..).map(|(text, level)| (format!("{name}.l{level}"), text.into())));
        }
        attributes.insert(name.into(), self.address.as_str().into());
        attributes.insert(attribute::VIA.into(), extend(self.header(VIA_HEADER).unwrap_or_default(), bridge).into());
        attributes.extend(self.metadata.iter().cloned());
        attributes.extend(self.options.attributes(Duration::ZERO));
        attributes.extend(clearing_mark(self.options.is_retained, &self.payload));
        attributes
    }

    /// Returns whether a name is that of a level, or has a meaning to Enroute. A message must not forge those.
    fn is_reserved(&self, name: &str) -> bool {
        let level = name.strip_prefix(self.addressing.attribute()).and_then(|rest| rest.strip_prefix(".l"));
        let is_level = level.is_some_and(|number| number.parse::<u8>().is_ok());
        is_level
            || self.addressing == Addressing::Kafka && name.starts_with("kafka.")
            || [attribute::ENROUTE_PREFIX, attribute::MQTT_PREFIX].iter().any(|prefix| name.starts_with(prefix))
            || name.starts_with(char::is_control)
    }
}

/// Reads a short payload as JSON, or else as a string.
fn scalar(text: &str) -> Option<Value> {
    if serde_json::from_str::<&RawValue>(text).is_err() {
        return Some(text.into());
    }
    let read = JsonEvents::new(JsonReader::default()).read(&format!(r#"{{"value":{text}}}"#)).ok()?;
    let out_of_range = || read.event.has_hidden_values().then(|| text.into());
    read.event.get("value").map(ValueRef::to_value).or_else(out_of_range)
}
