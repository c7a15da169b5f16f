//! The JSON of events and gaps, which all responses share.

use bytes::Bytes;
use data_encoding::BASE64;
use enroute_filter::Event;
use enroute_protocol::Gap;
use enroute_session::{Subscribed, TraceContext};
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// The fields that describe an event's content. Responses flatten them into an object with fields of their own.
pub(super) struct Content<'a> {
    pub(super) event: &'a Event,
    /// Whether the event is written as a document instead of flat attributes.
    pub(super) as_document: bool,
    pub(super) payload: Bytes,
}

impl Content<'_> {
    pub(super) fn new(event: &Event, as_document: bool) -> Content<'_> {
        Content { event, as_document, payload: event.payload() }
    }

    /// Appends the same fields as serde to an open object that has other fields, and closes it. Streams use this,
    /// because [`Event::write_json`] is much faster.
    pub(super) fn finish_object(&self, out: &mut Vec<u8>) {
        if self.as_document {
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
        match self.as_document.then(|| RawValue::from_string(self.event.to_document()).ok()).flatten() {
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
    fn streams_and_responses_have_the_same_fields() {
        let document = Event::from_document(r#"{"b":{"c":[1,"\n"],"d":null},"a":0.5}"#).unwrap();
        let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let traced = Event::builder().attribute(TraceContext::TRACEPARENT, parent).payload(&b"\xff"[..]);
        let others = [traced, Event::builder().payload(r#"{ "a": 1 }"#), Event::builder()];
        for event in others.map(|builder| builder.build().unwrap()).iter().chain([&document]) {
            for content in [false, true].map(|as_document| Content::new(event, as_document)) {
                let mut written = Vec::new();
                content.finish_object(&mut written);
                let expected = serde_json::to_string(&content).unwrap().replacen('{', ",", 1);
                assert_eq!(String::from_utf8(written).unwrap(), expected);
            }
        }
    }
}
