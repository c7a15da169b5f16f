//! Builds events from opaque payloads, extracting attributes from JSON objects and short texts.

use crate::problem::Problem;
use bytes::Bytes;
use enroute_filter::{Event, EventBuilder, JsonEvents, JsonReader, Value};
use std::collections::HashSet;

/// Maximum length of a text payload that becomes the attribute `value`.
const MAX_VALUE_BYTES: usize = 256;

/// Builds an event from attributes and a payload. The fields of a JSON object payload become attributes too, as
/// `payload.NAME` if the name is taken. Any other short payload becomes the attribute `value`. If the fields exceed a
/// limit, they stay only in the payload.
pub(crate) fn event(attributes: Vec<(String, Value)>, payload: Bytes) -> Result<Event, Problem> {
    let with = |builder: EventBuilder, attributes: &[(String, Value)]| {
        attributes.iter().fold(builder, |builder, (name, value)| builder.attribute(name, value.clone()))
    };
    let taken: HashSet<&str> = attributes.iter().map(|(name, _)| name.as_str()).collect();
    let has_topic = taken.contains("topic.l1");
    let mut fields = fields(&payload);
    for (name, _) in &mut fields {
        if taken.contains(name.as_str()) || has_topic && is_reserved(name) {
            *name = format!("payload.{name}");
        }
    }
    let plain = with(Event::builder().payload(payload), &attributes);
    with(plain.clone(), &fields).build().or_else(|_| plain.build()).map_err(Problem::from)
}

/// Returns whether a name is reserved for topic levels and MQTT metadata.
pub(crate) fn is_reserved(name: &str) -> bool {
    name.starts_with("topic.l") || name.starts_with("mqtt.")
}

/// Returns whether a payload may yield attributes. This is much cheaper than extracting them.
pub(crate) fn may_have_fields(payload: &[u8]) -> bool {
    let text = payload.trim_ascii();
    let is_plain = |byte: Option<&u8>| byte.is_some_and(|byte| byte.is_ascii() && *byte != b'{');
    text.len() <= MAX_VALUE_BYTES || !is_plain(text.first()) || !text.last().is_some_and(u8::is_ascii)
}

/// Extracts the attributes of a payload.
fn fields(payload: &[u8]) -> Vec<(String, Value)> {
    let Ok(text) = std::str::from_utf8(payload) else { return Vec::new() };
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.starts_with('{') {
        let read = JsonEvents::new(JsonReader::default()).read(text);
        let event = read.map(|read| read.event).ok();
        let attributes = event.iter().flat_map(Event::attributes);
        return attributes.map(|(name, value)| (name.to_owned(), value.to_value())).collect();
    }
    let is_short = !text.is_empty() && text.len() <= MAX_VALUE_BYTES && !text.starts_with('[');
    is_short.then(|| ("value".to_owned(), value(text))).into_iter().collect()
}

/// Converts a text to a number or boolean if it looks like one, and to a string otherwise.
pub(crate) fn value(text: &str) -> Value {
    match serde_json::from_str(text) {
        Ok(serde_json::Value::Bool(value)) => value.into(),
        Ok(serde_json::Value::String(value)) => value.into(),
        Ok(serde_json::Value::Number(number)) => match (number.as_i64(), number.as_f64()) {
            (Some(value), _) => value.into(),
            (None, Some(value)) => value.into(),
            (None, None) => text.into(),
        },
        Ok(_) | Err(_) => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topics;

    fn read(payload: &str) -> String {
        let attributes = vec![("topic".to_owned(), "a".into())];
        let event = event(attributes, payload.to_owned().into()).unwrap();
        assert_eq!(event.payload(), payload, "byte for byte");
        event.to_json()
    }

    #[test]
    fn payload_fields_become_attributes() {
        for (payload, attributes) in [
            (
                r#"{"n":1,"topic":2,"list":[1],"wind":{"gust":41}}"#,
                r#"{"n":1,"payload.topic":2,"topic":"a","wind.gust":41}"#,
            ),
            (" 21.5\n", r#"{"topic":"a","value":21.5}"#),
            ("true", r#"{"topic":"a","value":true}"#),
            ("ON", r#"{"topic":"a","value":"ON"}"#),
            ("\"ON\"", r#"{"topic":"a","value":"ON"}"#),
            ("1e3", r#"{"topic":"a","value":1000.0}"#),
            ("", r#"{"topic":"a"}"#),
            ("[1,2]", r#"{"topic":"a"}"#),
            ("{not json", r#"{"topic":"a"}"#),
        ] {
            assert_eq!(read(payload), attributes, "{payload}");
        }
        assert_eq!(read(&"x".repeat(MAX_VALUE_BYTES + 1)), r#"{"topic":"a"}"#);
        let many: Vec<String> = (0..2_000).map(|n| format!("\"{n}\":{n}")).collect();
        assert_eq!(read(&format!("{{{}}}", many.join(","))), r#"{"topic":"a"}"#, "too many");
    }

    #[test]
    fn no_field_passes_for_a_level_of_the_topic() {
        let attributes = topics::attributes("a").unwrap();
        let event = event(attributes, r#"{"topic.l2":"b","mqtt.retain":true,"n":1}"#.into()).unwrap();
        let json = r#"{"n":1,"payload.mqtt.retain":true,"payload.topic.l2":"b","topic":"a","topic.l1":"a"}"#;
        assert_eq!(event.to_json(), json);
    }

    #[test]
    fn the_quick_check_never_misses_fields() {
        let long = "x".repeat(MAX_VALUE_BYTES);
        for text in
            [format!("{long}x"), format!("[{long}]"), format!("{long}\u{a0}\u{a0}"), format!("\u{feff}{{{long}")]
        {
            assert!(may_have_fields(text.as_bytes()) || fields(text.as_bytes()).is_empty(), "{text}");
        }
        assert!(!may_have_fields(format!("{long}x").as_bytes()) && may_have_fields(b"{}") && may_have_fields(b"21.5"));
    }

    #[test]
    fn a_field_may_have_the_very_name_that_another_gets() {
        assert_eq!(read(r#"{"topic":1,"payload.topic":2}"#), r#"{"topic":"a"}"#);
    }
}
