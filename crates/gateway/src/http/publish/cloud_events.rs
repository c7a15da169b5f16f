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
use enroute_filter::{PayloadFields, Timestamp, Value};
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
        if let Some(name) = name.as_str().strip_prefix(PREFIX) {
            let text = unquote(&text_of(value));
            let text = percent_decode_str(&text).decode_utf8();
            let text = text.map_err(|_| invalid(format!("{name} is not valid UTF-8")))?;
            attributes.push((name.to_owned(), infer_value(name, &text)));
        } else if name == CONTENT_TYPE {
            // This header has its own syntax, and is neither quoted nor percent-encoded.
            attributes.push(("datacontenttype".to_owned(), text_of(value).as_ref().into()));
        }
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
            (name, Ok(serde_json::Value::String(text))) => {
                attributes.push((name.to_owned(), string_value(name, &text)))
            }
            (name, Ok(serde_json::Value::Bool(_) | serde_json::Value::Number(_))) => {
                attributes.push((name.to_owned(), PayloadFields::exact_scalar(value.get())));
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
    let is_json = text("datacontenttype").is_none_or(|content_type| content_type.to_ascii_lowercase().contains("json"));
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

/// Removes the quotes and escapes of a quoted string, as section 3.1.3.2 of the HTTP binding requires.
fn unquote(text: &str) -> String {
    let Some(quoted) = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else { return text.to_owned() };
    let (mut characters, mut plain) = (quoted.chars(), String::new());
    while let Some(character) = characters.next() {
        plain.push(if character == '\\' { characters.next().unwrap_or(character) } else { character });
    }
    plain
}

/// Infers the type of an extension attribute from its text, because headers are untyped.
fn infer_value(name: &str, text: &str) -> Value {
    let is_standard = name == "time" || REQUIRED.contains(&name) || STRING_ATTRIBUTES.contains(&name);
    if is_standard { string_value(name, text) } else { PayloadFields::exact_scalar(text) }
}

/// Returns a string, or the timestamp that it stands for if the attribute is `time`.
fn string_value(name: &str, text: &str) -> Value {
    let time = if name == "time" { text.parse::<Timestamp>().ok() } else { None };
    time.map_or_else(|| text.into(), Value::from)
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
    fn headers_are_unquoted_and_then_percent_decoded() {
        for (header, subject) in
            [(r#""a \"b\" \\""#, r#"a "b" \"#), ("%22a%22", r#""a""#), ("\"%2541\"", "%41"), ("\"", "\"")]
        {
            let all = REQUIRED.map(|name| (name, "1")).into_iter().chain([("subject", header)]);
            let headers = all.map(|(name, text)| (format!("ce-{name}").parse().unwrap(), text.parse().unwrap()));
            let event = from_headers(&HeaderMap::from_iter(headers), Bytes::new()).unwrap().event;
            assert_eq!(event.get("subject").and_then(|value| value.as_str()), Some(subject), "{header}");
        }
    }

    #[test]
    fn latin1_headers_are_decoded() {
        for bytes in [&b"caf\xe9"[..], "café".as_bytes()] {
            assert_eq!(text_of(&HeaderValue::from_bytes(bytes).unwrap()), "café");
        }
    }
}
