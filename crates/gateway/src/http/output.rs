//! The JSON of events and gaps, which all responses share.

use super::parameters::Parameters;
use crate::problem::Problem;
use bytes::Bytes;
use data_encoding::BASE64;
use enroute_client_core::{Subscribed, TraceContext, topic};
use enroute_filter::{Event, ValueRef};
use enroute_types::Gap;
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// The form in which a client receives events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct View {
    /// The option `document`, which replaces the flat attributes.
    has_document: bool,
    /// The option `attributes`, which adds the topic, the names of timestamps, and the attributes that a document may lack.
    has_attributes: bool,
}

impl View {
    pub(super) fn new(has_document: bool, has_attributes: bool) -> View {
        View { has_document, has_attributes }
    }

    pub(super) fn of(parameters: &Parameters) -> Result<View, Problem> {
        Ok(View::new(parameters.flag("document")?, parameters.flag("attributes")?))
    }

    pub(super) fn has_document(self) -> bool {
        self.has_document
    }

    /// A number that differs between views.
    pub(super) fn code(self) -> u64 {
        u64::from(self.has_attributes) << 1 | u64::from(self.has_document)
    }
}

/// The fields that describe an event's content. Responses flatten them into an object with fields of their own.
pub(super) struct Content<'a> {
    pub(super) event: &'a Event,
    view: View,
    pub(super) payload: Bytes,
}

impl Content<'_> {
    pub(super) fn new(event: &Event, view: View) -> Content<'_> {
        Content { event, view, payload: event.payload() }
    }

    /// Appends the same fields as serde to an open object that has other fields, and closes it. Streams use this,
    /// because [`Event::write_json`] is much faster.
    pub(super) fn finish_object(&self, out: &mut Vec<u8>) {
        if self.view.has_document {
            out.extend_from_slice(br#","document":"#);
            out.extend_from_slice(self.event.to_document().as_bytes());
        } else {
            out.extend_from_slice(br#","attributes":"#);
            self.event.write_json(out);
        }
        // The other fields are written as an object, which then continues the open one.
        let brace = out.len();
        let _ = serde_json::to_writer(&mut *out, &OtherFields(self));
        match out[brace..] {
            [b'{', b'}'] => _ = out.remove(brace),
            _ => out[brace] = b',',
        }
    }

    fn serialize_other_fields<M: SerializeMap>(&self, mut map: M) -> Result<M::Ok, M::Error> {
        if self.view.has_attributes {
            if let Some(topic) = topic::of(self.event) {
                map.serialize_entry("topic", topic)?;
            }
            // JSON shows these as strings.
            let times = self.event.attributes().filter(|(_, value)| matches!(value, ValueRef::Time(_)));
            let times = Vec::from_iter(times.map(|(name, _)| name));
            if !times.is_empty() {
                map.serialize_entry("times", &times)?;
            }
            // Without a payload, the document is made of the attributes, so they would only double its size.
            if self.view.has_document && !self.payload.is_empty() {
                map.serialize_entry("attributes", self.event)?;
            }
        }
        match std::str::from_utf8(&self.payload) {
            Ok("") => {}
            Ok(text) => map.serialize_entry("payload", text)?,
            Err(_) => map.serialize_entry("payload_base64", &BASE64.encode(&self.payload))?,
        }
        // A document that is the event's payload does not show these attributes.
        if let Some(context) = TraceContext::of(self.event) {
            map.serialize_entry(TraceContext::TRACEPARENT, context.traceparent())?;
            if let Some(state) = context.tracestate() {
                map.serialize_entry(TraceContext::TRACESTATE, state)?;
            }
        }
        map.end()
    }
}

/// The fields of a [`Content`] that follow the attributes or the document.
struct OtherFields<'a>(&'a Content<'a>);

impl Serialize for OtherFields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize_other_fields(serializer.serialize_map(None)?)
    }
}

impl Serialize for Content<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        match self.view.has_document.then(|| RawValue::from_string(self.event.to_document()).ok()).flatten() {
            Some(document) => map.serialize_entry("document", &document)?,
            None => map.serialize_entry("attributes", self.event)?,
        }
        self.serialize_other_fields(map)
    }
}

/// Encodes a part of a response, so that its size is known before the response is complete.
pub(super) fn encode(value: &impl Serialize) -> Box<RawValue> {
    // Plain structs under string keys always serialise.
    serde_json::value::to_raw_value(value).unwrap_or_default()
}

pub(super) fn gap(gap: Gap) -> Value {
    json!({ "after": gap.after.to_string(), "until": gap.until.to_string(), "unreachable": gap.is_unreachable() })
}

/// Returns the brokers that some subscriptions have not reached yet.
pub(super) fn missing(subscriptions: impl IntoIterator<Item = Subscribed>) -> Vec<String> {
    let missing = subscriptions.into_iter().flat_map(|subscribed| match subscribed {
        Subscribed::InForce { .. } => Vec::new(),
        Subscribed::Partial { missing } => missing,
    });
    let mut missing: Vec<String> = missing.map(|broker| broker.to_string()).collect();
    missing.sort_unstable();
    missing.dedup();
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_topic_and_the_attributes_of_a_document_are_sent_on_request() {
        let content = |event, has_attributes| json!(Content::new(event, View::new(true, has_attributes)));
        let reading = topic::event("van/fuel", r#"{"n":1}"#, enroute_client_core::Mode::BestEffort).unwrap();
        assert_eq!(content(&reading, false), json!({ "document": { "n": 1 }, "payload": r#"{"n":1}"# }));
        assert_eq!(content(&reading, true)["topic"], "van/fuel");
        assert_eq!(content(&reading, true)["attributes"]["topic.l1"], "van");
        let without_levels = Event::from_document(r#"{"topic":"van/fuel"}"#).unwrap();
        assert_eq!(content(&without_levels, true), json!({ "document": { "topic": "van/fuel" } }));
    }

    #[test]
    fn streams_and_responses_have_the_same_fields() {
        let document = Event::from_document(r#"{"b":{"c":[1,"\n"],"d":null},"a":0.5}"#).unwrap();
        let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let traced = Event::builder().attribute(TraceContext::TRACEPARENT, parent).payload(&b"\xff"[..]);
        let others = [traced, Event::builder().payload(r#"{ "a": 1 }"#), Event::builder()];
        let views = [View::default(), View::new(true, false), View::new(false, true), View::new(true, true)];
        for event in others.map(|builder| builder.build().unwrap()).iter().chain([&document]) {
            for content in views.map(|view| Content::new(event, view)) {
                let mut written = Vec::new();
                content.finish_object(&mut written);
                let expected = serde_json::to_string(&content).unwrap().replacen('{', ",", 1);
                assert_eq!(String::from_utf8(written).unwrap(), expected);
            }
        }
    }
}
