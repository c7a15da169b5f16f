//! CloudEvents 1.0 over HTTP, in binary, structured and batch mode.
//!
//! The context attributes become the event's attributes, and the data becomes its payload.

use crate::http::header_text;
use crate::payload::{self, Converted};
use crate::problem::Problem;
use axum::body::Bytes;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue};
use data_encoding::BASE64;
use enroute_filter::{Timestamp, Value};
use percent_encoding::percent_decode_str;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The attributes that every CloudEvent must have.
const REQUIRED: [&str; 4] = ["id", "source", "specversion", "type"];
/// These attributes and the required ones stay strings, even if they look like numbers.
const STRING_ATTRIBUTES: [&str; 3] = ["datacontenttype", "dataschema", "subject"];
/// Prefix of the attribute headers in binary mode.
const PREFIX: &str = "ce-";

/// Returns whether the request uses binary mode, with the attributes in headers and the data in the body.
pub(crate) fn is_binary_mode(headers: &HeaderMap) -> bool {
    headers.contains_key("ce-specversion") && !is_structured_mode(headers)
}

/// Returns whether the request uses structured or batch mode, with JSON in the body.
pub(crate) fn is_structured_mode(headers: &HeaderMap) -> bool {
    let content_type = header_text(headers, CONTENT_TYPE);
    content_type.trim_start().to_ascii_lowercase().starts_with("application/cloudevents")
}

pub(crate) fn from_headers(headers: &HeaderMap, data: Bytes) -> Result<Converted, Problem> {
    let mut attributes = Vec::new();
    for (name, value) in headers {
        let name = match name.as_str() {
            "content-type" => "datacontenttype",
            name => match name.strip_prefix(PREFIX) {
                Some(name) => name,
                None => continue,
            },
        };
        let text = text_of(value);
        let text = percent_decode_str(&text).decode_utf8();
        let text = text.map_err(|_| invalid(format!("{name} is not valid UTF-8")))?;
        attributes.push((name.to_owned(), infer_value(name, &text)));
    }
    event(attributes, data)
}

pub(crate) fn from_json(text: &str) -> Result<Converted, Problem> {
    let members: BTreeMap<Cow<'_, str>, &RawValue> =
        serde_json::from_str(text).map_err(|error| Problem::bad("event_syntax", error.to_string()))?;
    let mut attributes = Vec::new();
    for (name, value) in &members {
        match (name.as_ref(), serde_json::from_str(value.get())) {
            ("data" | "data_base64", _) | (_, Ok(serde_json::Value::Null)) => {}
            (name, Ok(serde_json::Value::String(text))) => attributes.push((name.to_owned(), infer_value(name, &text))),
            (name, Ok(serde_json::Value::Bool(_) | serde_json::Value::Number(_))) => {
                attributes.push((name.to_owned(), payload::value(value.get())));
            }
            (name, _) => {
                return Err(invalid(format!("{name} is not a valid attribute; put arrays and objects into data")));
            }
        }
    }
    event(attributes, data(&members)?)
}

/// Returns the data as binary mode would carry it.
fn data(members: &BTreeMap<Cow<'_, str>, &RawValue>) -> Result<Bytes, Problem> {
    let text = |name: &str| members.get(name).and_then(|value| serde_json::from_str::<String>(value.get()).ok());
    if let Some(encoded) = text("data_base64") {
        let decoded = BASE64.decode(encoded.as_bytes());
        return decoded.map(Bytes::from).map_err(|error| invalid(format!("data_base64: {error}")));
    }
    let is_json = text("datacontenttype").is_none_or(|content_type| content_type.contains("json"));
    let data = members.get("data").map(|data| data.get().to_owned()).unwrap_or_default();
    Ok(text("data").filter(|_| !is_json).unwrap_or(data).into())
}

/// Decodes a header as UTF-8, or else as ISO 8859-1, which some programs still send.
fn text_of(header: &HeaderValue) -> Cow<'_, str> {
    match std::str::from_utf8(header.as_bytes()) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => header.as_bytes().iter().copied().map(char::from).collect(),
    }
}

/// Infers an attribute's type from its text. Headers are untyped, so for consistency anything that looks like a number
/// is one in every mode.
fn infer_value(name: &str, text: &str) -> Value {
    let time = if name == "time" { text.parse::<Timestamp>().ok() } else { None };
    match time {
        Some(time) => time.into(),
        None if name == "time" || REQUIRED.contains(&name) || STRING_ATTRIBUTES.contains(&name) => text.into(),
        None => payload::value(text),
    }
}

fn event(attributes: Vec<(String, Value)>, data: Bytes) -> Result<Converted, Problem> {
    let is_there = |required: &&str| attributes.iter().any(|(name, _)| name == required);
    match REQUIRED.iter().find(|required| !is_there(required)) {
        Some(missing) => Err(invalid(format!("the CloudEvent lacks the required attribute {missing}"))),
        None => payload::event(attributes, data),
    }
}

fn invalid(detail: String) -> Problem {
    Problem::bad("cloud_event", detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latin1_headers_are_decoded() {
        for bytes in [&b"caf\xe9"[..], "café".as_bytes()] {
            assert_eq!(text_of(&HeaderValue::from_bytes(bytes).unwrap()), "café");
        }
    }
}
