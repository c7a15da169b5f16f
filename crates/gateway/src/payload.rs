//! The payloads of messages. The conversion to events is that of all clients, with its errors as problems.

use crate::problem::Problem;
use bytes::Bytes;
use enroute_client_core::conversion::payload;
use enroute_filter::{Event, Value};

pub(crate) use payload::{Converted, extend, may_have_fields};

pub(crate) fn event(attributes: Vec<(String, Value)>, body: Bytes) -> Result<Converted, Problem> {
    Ok(payload::event(attributes, body)?)
}

pub(crate) fn fit(attributes: Vec<(String, Value)>, body: Bytes) -> Result<Converted, Problem> {
    Ok(payload::fit(attributes, body)?)
}

/// Returns an event's payload. An event without one that was published as a document yields that document.
pub(crate) fn or_document(event: &Event) -> Bytes {
    let payload = event.payload();
    if payload.is_empty() && event.has_shape() { event.to_document().into() } else { payload }
}
