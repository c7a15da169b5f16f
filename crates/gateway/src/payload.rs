//! Builds events from opaque payloads, extracting attributes from JSON and short texts.

use crate::problem::Problem;
use bytes::Bytes;
use enroute_filter::{
    Event, EventBuilder, JsonError, JsonEvent, JsonEvents, JsonReader, JsonWarning, Limit, Limits, Value,
};
use serde_json::value::RawValue;
use std::cell::RefCell;
use std::collections::HashSet;

/// Maximum length of a text payload that becomes the attribute `value`.
const MAX_VALUE_BYTES: usize = 256;
/// Maximum number of arrays that a warning names.
const MAX_NAMED_ARRAYS: usize = 5;
/// Prefix of a field whose own name is taken.
const RENAMED: &str = "payload.";

type Attribute = (String, Value);

/// An event that was built around a payload.
#[derive(Debug)]
pub(crate) struct Converted {
    pub(crate) event: Event,
    /// Tells the publisher which arrays are only in the payload.
    pub(crate) warning: Option<String>,
}

/// The attributes that a payload yields.
#[derive(Debug, Default)]
pub(crate) struct Fields {
    scalars: Vec<Attribute>,
    arrays: Vec<Attribute>,
    /// The attribute names of the arrays that exceed a limit.
    dropped: Vec<String>,
    /// Whether arrays were dropped that `dropped` does not name.
    has_unnamed: bool,
}

/// Builds an event from attributes and a payload. The fields of a JSON object payload become attributes too, as
/// `payload.NAME` if the name is taken. A JSON array or a short text becomes the attribute `value`.
///
/// The payload never makes the event invalid. Arrays get the space that the scalars leave, and the longest stay only in
/// the payload. If even the scalars exceed a limit, no field becomes an attribute.
pub(crate) fn event(attributes: Vec<Attribute>, payload: Bytes) -> Result<Converted, Problem> {
    let base = may_have_fields(&payload).then(|| with(Event::builder(), &attributes).build().ok()).flatten();
    match base.and_then(|base| extend(&base, &payload)) {
        Some(event) => Ok(Converted { event, warning: None }),
        None => fit(attributes, payload),
    }
}

/// The fast path of [`event`], for attributes that are already encoded. Returns `None` if a field may have to be renamed
/// or dropped.
pub(crate) fn extend(base: &Event, payload: &[u8]) -> Option<Event> {
    if payload.is_empty() || !may_have_fields(payload) {
        return base.with_payload(payload, &Limits::default()).ok();
    }
    let text = trimmed(payload)?;
    let fields = match text.as_bytes().first()? {
        b'{' => read_repeated(text)?.event,
        first if *first == b'[' || text.len() > MAX_VALUE_BYTES => return None,
        _ => Event::builder().attribute("value", value(text)).build().ok()?,
    };
    let is_taken = |name: &str| {
        is_reserved(name) || name.strip_suffix(Event::ARRAY_SUFFIX).is_some_and(|it| base.get(it).is_some())
    };
    if fields.attributes().any(|(name, _)| is_taken(name)) {
        return None;
    }
    base.merged(&fields, payload).ok()
}

fn trimmed(payload: &[u8]) -> Option<&str> {
    Some(std::str::from_utf8(payload).ok()?.trim_start_matches('\u{feff}').trim())
}

/// Reads an object with a reader that knows the keys of earlier payloads. That reader suppresses repeated warnings, so
/// this returns `None` if an array was dropped.
fn read_repeated(text: &str) -> Option<JsonEvent> {
    thread_local! {
        // A reader for each connection would cost memory for every idle device.
        static READER: RefCell<JsonEvents> = RefCell::new(JsonEvents::new(JsonReader::default()));
    }
    let read = READER.with_borrow_mut(|reader| reader.read(text)).ok()?;
    (read.arrays == 0).then_some(read)
}

/// The general path of [`event`], which renames and drops fields as necessary.
pub(crate) fn fit(attributes: Vec<Attribute>, payload: Bytes) -> Result<Converted, Problem> {
    let mut fields = Fields::of(&payload);
    fields.rename_taken(&attributes);
    let plain = with(Event::builder().payload(payload), &attributes);
    let event = match with(with(plain.clone(), &fields.scalars), &fields.arrays).build() {
        Ok(event) => event,
        Err(_) => {
            fields.drop_longest_arrays(&attributes);
            with(with(plain.clone(), &fields.scalars), &fields.arrays).build().or_else(|_| plain.build())?
        }
    };
    Ok(Converted { event, warning: fields.warning() })
}

fn with(builder: EventBuilder, attributes: &[Attribute]) -> EventBuilder {
    attributes.iter().fold(builder, |builder, (name, value)| builder.attribute(name, value.clone()))
}

/// Returns an event's payload. An event without one that was published as a document yields that document.
pub(crate) fn or_document(event: &Event) -> Bytes {
    let payload = event.payload();
    if payload.is_empty() && event.has_shape() { event.to_document().into() } else { payload }
}

/// Returns whether a name is reserved for topic levels and MQTT metadata.
pub(crate) fn is_reserved(name: &str) -> bool {
    name.starts_with("topic.l") || name.starts_with("mqtt.")
}

/// Returns whether a payload may yield attributes. This is much cheaper than extracting them.
pub(crate) fn may_have_fields(payload: &[u8]) -> bool {
    let text = payload.trim_ascii();
    let is_plain = |byte: Option<&u8>| byte.is_some_and(|byte| byte.is_ascii() && !b"{[".contains(byte));
    text.len() <= MAX_VALUE_BYTES || !is_plain(text.first()) || !text.last().is_some_and(u8::is_ascii)
}

impl Fields {
    pub(crate) fn of(payload: &[u8]) -> Fields {
        let Some(text) = trimmed(payload) else { return Fields::default() };
        match text.as_bytes().first() {
            Some(b'{') => Fields::of_object(text),
            // The array is validated alone, so that text after it cannot add members to the object.
            Some(b'[') if serde_json::from_str::<&RawValue>(text).is_ok() => {
                Fields::of_object(&format!(r#"{{"value":{text}}}"#))
            }
            Some(first) if *first != b'[' && text.len() <= MAX_VALUE_BYTES => {
                Fields { scalars: vec![("value".to_owned(), value(text))], ..Fields::default() }
            }
            Some(_) | None => Fields::default(),
        }
    }

    fn of_object(text: &str) -> Fields {
        let read = |text: &str| JsonEvents::new(JsonReader::default()).read(text);
        let mut fields = Fields::default();
        let read = match read_repeated(text).map_or_else(|| read(text), Ok) {
            Err(JsonError::Limit(excess)) if excess.limit == Limit::Nesting => {
                fields.has_unnamed = true;
                read(&without_deep_arrays(text))
            }
            other => other,
        };
        let Ok(read) = read else { return Fields::default() };
        for (name, value) in read.event.attributes() {
            let is_array = name.ends_with(Event::ARRAY_SUFFIX) && value.as_str().is_some_and(|it| it.starts_with('['));
            let list = if is_array { &mut fields.arrays } else { &mut fields.scalars };
            list.push((name.to_owned(), value.to_value()));
        }
        for warning in read.warnings {
            if let JsonWarning::Array(name) = warning {
                fields.dropped.push(name + Event::ARRAY_SUFFIX);
            }
        }
        fields.has_unnamed |= fields.dropped.len() < read.arrays;
        fields
    }

    /// Returns whether the payload may have an array that the event lacks, or has with another value. `attribute` ends
    /// in `[]`.
    pub(crate) fn is_hidden(&self, attribute: &str, event: &Event) -> bool {
        let is_missing = event.get(attribute).is_none();
        let is_same = |name: &str| name == attribute || is_missing && attribute.strip_prefix(RENAMED) == Some(name);
        let differs = |(name, value): &Attribute| is_same(name) && event.get(attribute) != Some(value.as_ref());
        self.has_unnamed || self.dropped.iter().any(|name| is_same(name)) || self.arrays.iter().any(differs)
    }

    /// Renames the fields that could be mistaken for the given attributes.
    fn rename_taken(&mut self, attributes: &[Attribute]) {
        let taken: HashSet<&str> = attributes.iter().map(|(name, _)| name.as_str()).collect();
        let has_topic = taken.contains("topic.l1");
        let is_taken = |name: &str| taken.contains(name) || has_topic && is_reserved(name);
        for (name, _) in self.scalars.iter_mut().filter(|(name, _)| is_taken(name)) {
            name.insert_str(0, RENAMED);
        }
        for (name, _) in self.arrays.iter_mut().filter(|(name, _)| is_taken(name) || is_taken(array_name(name))) {
            name.insert_str(0, RENAMED);
        }
    }

    /// Drops as few arrays as necessary for the fields to form an event together with the given attributes.
    fn drop_longest_arrays(&mut self, attributes: &[Attribute]) {
        let mut names: HashSet<String> = attributes.iter().chain(&self.scalars).map(|(name, _)| name.clone()).collect();
        // Renaming can make a name too long, or equal to another.
        let is_unusable = |(name, _): &mut Attribute| {
            name.len() > Limit::AttributeName.default_maximum() || !names.insert(name.clone())
        };
        self.dropped.extend(self.arrays.extract_if(.., is_unusable).map(|(name, _)| name));
        self.arrays.sort_by_key(|(name, value)| name.len() + value.as_ref().as_str().map_or(0, str::len));
        let scalars = with(with(Event::builder(), attributes), &self.scalars);
        let counts: Vec<usize> = (1..=self.arrays.len()).collect();
        let kept = counts.partition_point(|count| with(scalars.clone(), &self.arrays[..*count]).build().is_ok());
        self.dropped.extend(self.arrays.drain(kept..).map(|(name, _)| name));
    }

    fn warning(&self) -> Option<String> {
        let named = self.dropped.iter().take(MAX_NAMED_ARRAYS);
        let mut names: Vec<String> = named.map(|name| format!("{:?}", array_name(name))).collect();
        if self.has_unnamed || self.dropped.len() > MAX_NAMED_ARRAYS {
            names.push(if names.is_empty() { "those nested too deeply" } else { "and others" }.to_owned());
        }
        let cause =
            "arrays that exceed the limits on attributes are only in the payload, where filters cannot see them";
        (!names.is_empty()).then(|| format!("{cause}: {}", names.join(", ")))
    }
}

fn array_name(attribute: &str) -> &str {
    attribute.strip_suffix(Event::ARRAY_SUFFIX).unwrap_or(attribute)
}

/// Replaces each outermost array that exceeds the nesting limit with null, so that the other fields can be read.
fn without_deep_arrays(json: &str) -> String {
    let (mut shallow, mut copied) = (String::new(), 0);
    let (mut depth, mut in_string, mut is_escaped) = (0_usize, false, false);
    // The offset and the depth of the outermost open array.
    let (mut open, mut is_too_deep) = (None, false);
    for (at, byte) in json.bytes().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'"' => in_string = !in_string,
            _ if in_string => is_escaped = byte == b'\\',
            b'[' | b'{' => {
                depth += 1;
                if byte == b'[' && open.is_none() {
                    (open, is_too_deep) = (Some((at, depth)), false);
                }
                is_too_deep |= depth > Limit::Nesting.default_maximum();
            }
            b']' | b'}' => {
                if let Some((start, _)) = open.take_if(|(_, array_depth)| *array_depth == depth)
                    && is_too_deep
                {
                    shallow.extend([&json[copied..start], "null"]);
                    copied = at + 1;
                }
                depth = depth.saturating_sub(1);
            }
            _ => {}
        }
    }
    shallow + &json[copied..]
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
            (r#"[1],"n":[2]"#, r#"{"topic":"a"}"#),
            ("[INFO] started", r#"{"topic":"a"}"#),
            (r#"{"topic":["b"]}"#, r#"{"payload.topic":["b"],"topic":"a"}"#),
            (r#"{"n":1,"topic":[1],"payload.topic":[1]}"#, r#"{"n":1,"payload.topic":[1],"topic":"a"}"#),
            ("{not json", r#"{"topic":"a"}"#),
        ] {
            assert_eq!(read(payload), attributes, "{payload}");
        }
        assert_eq!(read(&"x".repeat(MAX_VALUE_BYTES + 1)), r#"{"topic":"a"}"#);
        let many: Vec<String> = (0..2_000).map(|n| format!("\"{n}\":{n}")).collect();
        assert_eq!(read(&format!("{{{}}}", many.join(","))), r#"{"topic":"a"}"#, "too many");
    }

    #[test]
    fn the_fast_path_agrees_with_the_general_one() {
        let keys = ["a", "topic", "topic.l1", "topic.l9", "topic.", "mqtt.qos", "payload.topic", "u", "value", "z"];
        let long = format!("[{:?}]", "x".repeat(65_450));
        let values = ["1", r#""x\n""#, "null", "[1]", r#"{"l1":2}"#, "NaN", "1e999", &long];
        let objects = keys.iter().flat_map(|key| values.map(|value| format!(r#" {{"n":1,"{key}":{value}}}"#)));
        let others = ["", " ", "21.5", "ON", "[1]", "[x", "{x", "{}", "\u{feff}{}", &long[1..]].map(str::to_owned);
        let mut fast = 0;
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
            assert_eq!(warning.is_some_and(|it| it.ends_with(r#": "long""#)), event.array("long").is_none());
            outcomes.insert(event.array("long").is_some());
        }
        assert_eq!(outcomes.len(), 2);

        let many: String = (0..2_000).map(|n| format!(r#""a{n}":[{n}],"#)).collect();
        let converted = event(topics::attributes("a/b").unwrap(), format!(r#"{{{many}"n":1}}"#).into()).unwrap();
        assert_eq!(converted.event.attribute_count(), Limit::Attributes.default_maximum());
        assert!(converted.event.get("n").is_some() && converted.warning.unwrap().ends_with("and others"));

        let deep = format!(r#"{{"a":"\"[","deep":{}{},"short":[[1]]}}"#, "[".repeat(50_000), "]".repeat(50_000));
        assert_eq!(read(&deep), r#"{"a":"\"[","short":[[1]],"topic":"a"}"#);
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
            let Fields { scalars, arrays, .. } = Fields::of(text.as_bytes());
            assert!(may_have_fields(text.as_bytes()) || scalars.is_empty() && arrays.is_empty(), "{text}");
        }
        assert!(!may_have_fields(format!("{long}x").as_bytes()) && may_have_fields(b"{}") && may_have_fields(b"21.5"));
    }

    #[test]
    fn a_field_may_have_the_very_name_that_another_gets() {
        assert_eq!(read(r#"{"topic":1,"payload.topic":2}"#), r#"{"topic":"a"}"#);
    }
}
