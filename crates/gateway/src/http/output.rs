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
}

impl Serialize for Content<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        match self.as_document.then(|| RawValue::from_string(self.event.to_document()).ok()).flatten() {
            Some(document) => map.serialize_entry("document", &document)?,
            None => map.serialize_entry("attributes", self.event)?,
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
