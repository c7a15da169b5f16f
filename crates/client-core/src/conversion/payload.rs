//! Builds events from opaque payloads, extracting attributes from JSON and short texts.

use crate::conversion::is_reserved;
use bytes::Bytes;
use enroute_filter::{Event, EventBuilder, EventError, JsonEvents, JsonReader, Limits, PayloadFields, Value, ValueRef};
use enroute_types::attribute::TTL;
use std::cell::RefCell;

type Attribute = (String, Value);

const MAX_VALUE_BYTES: usize = PayloadFields::MAX_VALUE_BYTES;

/// An event that was built around a payload.
#[derive(Debug)]
pub struct Converted {
    /// The event.
    pub event: Event,
    /// Names the fields that filters cannot see.
    pub warning: Option<String>,
}

/// Builds an event from attributes and a payload. The fields of a JSON object payload become attributes too, as
/// `payload.NAME` if the name is taken. A JSON array or a short text becomes the attribute `value`.
///
/// Fields that cannot be attributes stay only in the payload, and are [marked](Event::HIDDEN).
///
/// # Errors
/// The attributes or the payload exceed a limit.
pub fn event(attributes: Vec<Attribute>, payload: Bytes) -> Result<Converted, EventError> {
    let base = may_have_fields(&payload).then(|| with(Event::builder(), &attributes).build().ok()).flatten();
    match base.and_then(|base| extend(&base, &payload)) {
        Some(event) => Ok(Converted { event, warning: None }),
        None => fit(attributes, payload),
    }
}

/// The fast path of [`event`], for attributes that are already encoded. Returns `None` if a field may have to be renamed
/// or left to the payload.
pub fn extend(base: &Event, payload: &[u8]) -> Option<Event> {
    if payload.is_empty() || !may_have_fields(payload) {
        return base.with_payload(payload, &Limits::default()).ok();
    }
    let is_long = payload.len() > MAX_VALUE_BYTES;
    if is_long && !payload.trim_ascii_start().starts_with(b"{") {
        return None;
    }
    let text = PayloadFields::text(payload)?;
    let fields = match text.as_bytes().first()? {
        b'{' => READER.with_borrow_mut(|reader| reader.read_ordinary(&text))?,
        b'[' => return None,
        _ => Event::builder().attribute(PayloadFields::VALUE, PayloadFields::scalar(&text)).build().ok()?,
    };
    let is_taken = |name: &str| {
        is_reserved_field(name) || name.strip_suffix(Event::ARRAY_SUFFIX).is_some_and(|it| base.get(it).is_some())
    };
    if fields.attributes().any(|(name, _)| is_taken(name)) {
        return None;
    }
    base.merged(&fields, payload).ok()
}

thread_local! {
    /// It knows the keys of earlier payloads. A reader for each connection would cost memory for every idle device.
    static READER: RefCell<JsonEvents> = RefCell::new(JsonEvents::new(JsonReader::default()));
}

/// The general path of [`event`], which renames fields and leaves them to the payload as necessary.
///
/// # Errors
/// As [`event`].
pub fn fit(mut attributes: Vec<Attribute>, payload: Bytes) -> Result<Converted, EventError> {
    let has_topic = attributes.iter().any(|(name, _)| name == "topic.l1");
    let is_reserved = |name: &str| has_topic && is_reserved_field(name);
    let fields = fields(&payload);
    // The fields of several objects in a row are not attributes.
    if has_topic && fields.has_one_object() && attributes.iter().all(|(name, _)| name != TTL) {
        attributes.extend(time_to_live(&fields).map(|seconds| (TTL.to_owned(), seconds.to_value())));
    }
    let (event, warning) = fields.into_event(&attributes, &is_reserved, &payload, &Limits::default())?;
    Ok(Converted { event, warning })
}

/// Returns the time to live that a payload states once. Only a positive one counts, because any other would discard the
/// message on arrival.
fn time_to_live<'f>(fields: &'f PayloadFields<'_>) -> Option<ValueRef<'f>> {
    let mut stated = fields.values().filter(|(name, _)| *name == TTL).map(|(_, value)| value);
    let value = stated.next().filter(|_| stated.next().is_none())?;
    let is_positive = match value {
        ValueRef::Int(seconds) => seconds > 0,
        ValueRef::Float(seconds) => seconds > 0.0,
        ValueRef::String(text) => text.len() <= MAX_VALUE_BYTES && text.trim().parse().is_ok_and(|it: f64| it > 0.0),
        ValueRef::Bool(_) | ValueRef::Time(_) => false,
    };
    is_positive.then_some(value)
}

fn fields(payload: &[u8]) -> PayloadFields<'_> {
    PayloadFields::of_message(payload, |text| Some(PayloadFields::scalar(text)))
}

fn with(builder: EventBuilder, attributes: &[Attribute]) -> EventBuilder {
    attributes.iter().fold(builder, |builder, (name, value)| builder.attribute(name, value.clone()))
}

/// Returns whether a field of a topic's payload has to be renamed.
fn is_reserved_field(name: &str) -> bool {
    is_reserved(name) || name == TTL
}

/// Returns whether a payload may yield attributes. This is much cheaper than extracting them.
pub fn may_have_fields(payload: &[u8]) -> bool {
    let text = payload.trim_ascii();
    let is_plain = |byte: Option<&u8>| byte.is_some_and(|byte| byte.is_ascii() && !b"{[".contains(byte));
    text.len() <= MAX_VALUE_BYTES || !is_plain(text.first()) || !text.last().is_some_and(u8::is_ascii)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conversion::topics;
    use enroute_filter::Limit;
    use std::collections::HashSet;

    fn read(payload: &str) -> String {
        let attributes = vec![("topic".to_owned(), "a".into())];
        let event = event(attributes, payload.to_owned().into()).unwrap().event;
        assert_eq!(event.payload(), payload, "byte for byte");
        event.to_json()
    }

    #[test]
    fn payload_fields_become_attributes() {
        for (payload, attributes) in [
            (
                r#"{"n":1,"topic":2,"list":[1],"wind":{"gust":41}}"#,
                r#"{"list":[1],"n":1,"payload.topic":2,"topic":"a","wind.gust":41}"#,
            ),
            (" 21.5\n", r#"{"topic":"a","value":21.5}"#),
            ("true", r#"{"topic":"a","value":true}"#),
            ("ON", r#"{"topic":"a","value":"ON"}"#),
            ("\"ON\"", r#"{"topic":"a","value":"ON"}"#),
            ("1e3", r#"{"topic":"a","value":1000.0}"#),
            ("", r#"{"topic":"a"}"#),
            ("[1, 2]", r#"{"topic":"a","value":[1,2]}"#),
            (r#"[1],"n":[2]"#, r#"{"topic":"a","value":"[1],\"n\":[2]"}"#),
            ("81.5\0", r#"{"topic":"a","value":81.5}"#),
            ("18446744073709551557", r#"{"topic":"a","value":18446744073709551557}"#),
            ("[INFO] started", r#"{"topic":"a","value":"[INFO] started"}"#),
            (r#"{"topic":["b"]}"#, r#"{"payload.topic":["b"],"topic":"a"}"#),
            (r#"{"n":1,"topic":[1],"payload.topic":[1]}"#, r#"{"n":1,"payload.topic":[1],"topic":"a"}"#),
            ("{not json", r#"{"topic":"a","value":"{not json"}"#),
        ] {
            assert_eq!(read(payload), attributes, "{payload}");
        }
        assert_eq!(read(&"x".repeat(MAX_VALUE_BYTES + 1)), r#"{"topic":"a"}"#);
    }

    #[test]
    fn a_payload_sets_a_positive_time_to_live_unless_the_message_has_one() {
        let convert = |payload: &str, own: Option<i64>| {
            let mut attributes = topics::attributes("a").unwrap();
            attributes.extend(own.map(|seconds| (TTL.to_owned(), seconds.into())));
            event(attributes, payload.to_owned().into()).unwrap().event
        };
        for (text, counts) in
            [("2", true), ("0.5", true), ("\"2\"", true), ("0", false), ("-1", false), ("true", false)]
        {
            let stated = PayloadFields::scalar(text);
            for payload in [format!(r#"{{"enroute":{{"ttl":{text}}}}}"#), format!(r#"{{"enroute.ttl":{text}}}"#)] {
                let event = convert(&payload, None);
                assert_eq!(event.get(TTL), counts.then_some(stated.as_ref()), "{payload}");
                assert_eq!(event.get("payload.enroute.ttl"), Some(stated.as_ref()), "{payload}");
                assert_eq!(convert(&payload, Some(60)).get(TTL), Some(ValueRef::Int(60)), "{payload}");
            }
        }
        assert_eq!(convert(r#"{"enroute.ttl":2} {"n":1}"#, None).get(TTL), None);
    }

    #[test]
    fn the_fast_path_agrees_with_the_general_one() {
        let keys = ["a", "topic", "topic.l1", "topic.l9", "topic.", "mqtt.qos", "payload.topic", "u", "value", "z"];
        let long = format!("[{:?}]", "x".repeat(65_450));
        let values = ["1", r#""x\n""#, "null", "[1]", r#"{"l1":2}"#, "NaN", "1e999", "[1e999]", &long];
        let objects = keys.iter().flat_map(|key| values.map(|value| format!(r#" {{"n":1,"{key}":{value}}}"#)));
        let others = ["", " ", "21.5", "ON", "[1]", "[x", "{x", "{}", "\u{feff}{}", &long[1..]].map(str::to_owned);
        let mut fast = 0;
        // The reader leaves its first payloads to the general path.
        (0..4).for_each(|_| drop(read("{}")));
        for payload in objects.chain(others) {
            for attributes in [topics::attributes("a/b").unwrap(), vec![("value".to_owned(), 1.into())]] {
                let general = fit(attributes.clone(), payload.clone().into()).unwrap();
                if let Some(event) = extend(&with(Event::builder(), &attributes).build().unwrap(), payload.as_bytes()) {
                    assert_eq!((event, None), (general.event, general.warning), "{payload:.80}");
                    fast += 1;
                }
            }
        }
        assert!(fast > 80, "{fast}");
    }

    #[test]
    fn an_array_never_displaces_other_fields() {
        let limit = Limit::AttributeData.default_maximum();
        // The range covers arrays that fit, that fit only without the topic, and that never fit.
        let mut outcomes = HashSet::new();
        for length in (limit - 200..limit).step_by(7) {
            let payload = format!(r#"{{"long":["{}"],"n":1,"short":[1]}}"#, "x".repeat(length));
            let Converted { event, warning } = event(topics::attributes("a/b").unwrap(), payload.into()).unwrap();
            assert!(event.get("n").is_some() && event.array("short").is_some(), "{length}");
            assert!(warning.is_none() && event.expanded().array("long").is_some(), "{length}");
            outcomes.insert(event.array("long").is_some());
        }
        assert_eq!(outcomes.len(), 2);

        let many: String = (0..2_000).map(|n| format!(r#""a{n}":[{n}],"#)).collect();
        let converted = event(topics::attributes("a/b").unwrap(), format!(r#"{{{many}"n":1}}"#).into()).unwrap();
        assert_eq!(converted.event.attribute_count(), Limit::Attributes.default_maximum());
        assert!(converted.event.get("n").is_some() && converted.warning.is_none());
        assert_eq!(converted.event.expanded().array("a1999"), Some("[1999]"));

        let deep = format!(r#"{{"a":"\"[","deep":{}{},"short":[[1]]}}"#, "[".repeat(50_000), "]".repeat(50_000));
        let hidden = "[".repeat(50_000) + &"]".repeat(50_000);
        assert!(read(&deep) == format!(r#"{{"a":"\"[","deep":"{hidden}","short":[[1]],"topic":"a"}}"#));
    }

    #[test]
    fn no_field_passes_for_a_level_of_the_topic() {
        let attributes = topics::attributes("a").unwrap();
        let event = event(attributes, r#"{"topic.l2":"b","mqtt.retain":true,"n":1}"#.into()).unwrap().event;
        let json = r#"{"n":1,"payload.mqtt.retain":true,"payload.topic.l2":"b","topic":"a","topic.l1":"a"}"#;
        assert_eq!(event.to_json(), json);
    }

    #[test]
    fn the_quick_check_never_misses_fields() {
        let long = "x".repeat(MAX_VALUE_BYTES);
        for text in
            [format!("{long}x"), format!("[{long:?}]"), format!("{long}\u{a0}\u{a0}"), format!("\u{feff}{{{long}")]
        {
            assert!(may_have_fields(text.as_bytes()) || fields(text.as_bytes()).values().next().is_none(), "{text}");
        }
        assert!(!may_have_fields(format!("{long}x").as_bytes()) && may_have_fields(b"{}") && may_have_fields(b"21.5"));
    }

    #[test]
    fn a_field_may_have_the_very_name_that_another_gets() {
        let event = event(topics::attributes("a").unwrap(), r#"{"topic":1,"payload.topic":2}"#.into()).unwrap().event;
        assert!(event.get("payload.topic").is_none() && event.has_hidden_values());
    }
}
