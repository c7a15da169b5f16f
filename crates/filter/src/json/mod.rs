//! Conversion between events and JSON.
//!
//! On input, the scalar leaves of an object become attributes. Nested objects are flattened to dotted names, null means
//! absent, and an [array] is one string attribute. JSON has no timestamp type, so the reader is configured with the
//! names of timestamp attributes. The output is one flat object.
//!
//! A [document] also has a [shape], from which the output restores the original object. A record or a document that
//! attributes cannot hold keeps its text as the payload, where filters [read](expand) it and output [finds](supplement) it.

pub(crate) mod array;
mod digits;
mod document;
mod events;
mod expand;
mod flat;
mod hidden;
mod layout;
mod output;
mod payload;
mod repair;
mod scanner;
mod selector;
mod shape;
mod supplement;
mod tokens;

pub use events::{JsonEvent, JsonEvents, JsonWarning};
pub use expand::Read;
pub use payload::PayloadFields;
pub use scanner::JsonScanner;
pub use selector::{JsonBoundary, JsonSelector};

pub(crate) use array::{array_elements, element_event, object_members};
pub(crate) use shape::extend_shape;
pub(crate) use supplement::Shown;

use crate::event::ENTRY_BYTES;
use crate::{Event, EventError, Limit, LimitExceeded, Limits, Timestamp, TimestampError, ValueRef};
use array::Canonical;
use digits::Reading;
use enroute_collections::Order;
use repair::RepairedText;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, Visitor};
use serde_json::value::RawValue;
use shape::Step;
use std::borrow::Cow;
use std::fmt;

/// Settings for converting JSON objects to events. [`JsonReader::read`] converts exactly, and fails on a scalar that an
/// attribute cannot represent. To read events as `enroute pub` does, with warnings instead, use [`JsonEvents`].
///
/// ```
/// # use enroute_filter::{JsonReader, ValueRef};
/// let reader = JsonReader { times: vec!["at".to_owned()], ..JsonReader::default() };
/// let event = reader.read(r#"{"at":"2013-01-01T06:00:00Z","wind":{"gust":41.5},"tags":["a","b"]}"#)?;
/// assert_eq!(event.get("wind.gust"), Some(ValueRef::Float(41.5)));
/// assert_eq!(event.array("tags"), Some(r#"["a","b"]"#));
/// # Ok::<(), enroute_filter::JsonError>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct JsonReader {
    /// The flattened names of the attributes whose strings are RFC 3339 timestamps. [`JsonReader::read`] leaves other
    /// values unchanged, while [`JsonEvents`] also converts epoch numbers.
    pub times: Vec<String>,
    /// Whether [`JsonEvents`] rejects a value of a timestamp attribute that is neither a time nor empty. Otherwise it
    /// keeps the value, with a warning.
    pub requires_times: bool,
    /// Whether to reject an array that does not fit in the attributes, instead of keeping the text as the payload.
    pub strict: bool,
    /// The limits on events and on the nesting of objects and arrays.
    pub limits: Limits,
}

/// The error returned when JSON cannot be converted to an event.
#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    /// The text is not a JSON object.
    #[error("not a JSON object: {0}")]
    Syntax(#[from] serde_json::Error),
    /// An array does not fit in the event, and [`JsonReader::strict`] is set.
    #[error("{0:?} is an array that does not fit in the attributes of an event")]
    Array(String),
    /// An integer does not fit in an `i64`.
    #[error("{attribute:?}: integer {number} does not fit in 64 bits; write it as a string or a float")]
    IntegerOutOfRange {
        /// The attribute's name.
        attribute: String,
        /// The number as written, truncated if long.
        number: String,
    },
    /// A number does not fit in an `f64`.
    #[error("{attribute:?}: number {number} is out of range")]
    FloatOutOfRange {
        /// The attribute's name.
        attribute: String,
        /// The number as written, truncated if long.
        number: String,
    },
    /// Two fields have the same name, as written or after flattening.
    #[error("two fields are named {0:?}")]
    Duplicate(String),
    /// The value of a timestamp attribute is not a valid timestamp.
    #[error("{attribute:?}: {error}")]
    Time {
        /// The attribute's name.
        attribute: String,
        /// The cause.
        error: TimestampError,
    },
    /// A limit was exceeded, such as the nesting depth.
    #[error(transparent)]
    Limit(#[from] LimitExceeded),
    /// The attributes do not form a valid event.
    #[error(transparent)]
    Event(EventError),
}

impl JsonError {
    /// Returns the error's name for machine-readable output, such as `event_syntax`. An exceeded limit is `limit_`
    /// followed by the limit's name.
    pub fn name(&self) -> String {
        let name = match self {
            JsonError::Syntax(_) => "event_syntax",
            JsonError::Array(_) => "event_array",
            JsonError::IntegerOutOfRange { .. } | JsonError::FloatOutOfRange { .. } => "number_out_of_range",
            JsonError::Duplicate(_) => "event_duplicate",
            JsonError::Time { .. } => "invalid_timestamp",
            JsonError::Limit(excess) => return format!("limit_{}", excess.limit.name()),
            JsonError::Event(_) => "event",
        };
        name.to_owned()
    }
}

impl From<EventError> for JsonError {
    fn from(error: EventError) -> JsonError {
        match error {
            EventError::Limit(excess) => JsonError::Limit(excess),
            EventError::DuplicateAttribute(name) => JsonError::Duplicate(name),
            EventError::EmptyName | EventError::Malformed(_) => JsonError::Event(error),
        }
    }
}

impl JsonReader {
    /// Reads one JSON object as an event. The text becomes the payload if an array does not fit in the attributes, or a
    /// decimal has more digits than a float. The cost is linear in the text times the nesting depth, which is limited.
    ///
    /// # Errors
    /// See [`JsonError`].
    pub fn read(&self, text: &str) -> Result<Event, JsonError> {
        Ok(self.read_in(text, Strictness::Exact, Target::Event, None)?.event)
    }

    /// `payload` is a copy of the record that the event must have, whether it needs one or not.
    fn read_in(
        &self,
        text: &str,
        strictness: Strictness,
        target: Target,
        payload: Option<&[u8]>,
    ) -> Result<JsonEvent, JsonError> {
        let attempt = |text, repaired| Flattener::new(self, repaired, strictness, target).read(text, payload);
        let repaired;
        let read = match attempt(text, None) {
            Err(JsonError::Syntax(error)) => {
                repaired = RepairedText::new(text);
                repaired.as_ref().map_or(Err(error.into()), |repaired| attempt(&repaired.text, Some(repaired)))
            }
            other => other,
        };
        read.map_err(|error| match error {
            JsonError::Syntax(error) => explain_syntax_error(error, text).into(),
            other => other,
        })
    }
}

/// Replaces serde_json's terse "expected value" and "expected ident" with a list of alternatives, keeping the position.
fn explain_syntax_error(error: serde_json::Error, text: &str) -> serde_json::Error {
    let message = error.to_string();
    let Some(place) = message.strip_prefix("expected value").or_else(|| message.strip_prefix("expected ident")) else {
        return error;
    };
    let expected = match text.trim_start().starts_with('{') {
        true => r#"expected a value ("text", a number, true, false, null, {…} or […])"#,
        false => r#"expected an object such as {"a":1}"#,
    };
    serde_json::Error::custom(format!("{expected}{place}"))
}

/// Removes the position from an error in a nested fragment, where it would not be relative to the whole text.
pub(crate) fn without_position(error: &serde_json::Error) -> serde_json::Error {
    let message = error.to_string();
    let place = format!(" at line {} column {}", error.line(), error.column());
    serde_json::Error::custom(message.strip_suffix(&place).unwrap_or(&message))
}

/// The treatment of values that cannot become attributes unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Strictness {
    /// Rejects the event. Numbers stay numbers, even in timestamp attributes.
    Exact,
    /// Rejects the event, but converts epoch numbers in timestamp attributes.
    Strict,
    /// Keeps the text as the payload, with a warning if filters cannot see the exact value.
    Lenient,
}

/// The result that a traversal produces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    /// Attributes without a shape.
    Event,
    /// Attributes with a shape or a payload.
    Document,
    /// The attributes of one element of an array.
    Element,
}

/// The state of a traversal of one JSON text.
struct Flattener<'r, 't> {
    reader: &'r JsonReader,
    /// Set if the text being read is a repaired copy.
    repaired: Option<&'r RepairedText<'r>>,
    strictness: Strictness,
    target: Target,
    fields: Fields<'t>,
}

impl<'r, 't> Flattener<'r, 't> {
    fn new(
        reader: &'r JsonReader,
        repaired: Option<&'r RepairedText<'r>>,
        strictness: Strictness,
        target: Target,
    ) -> Flattener<'r, 't> {
        Flattener { reader, repaired, strictness, target, fields: Fields::default() }
    }

    /// Converts `text`, which is either the original or the repaired copy.
    fn read(mut self, text: &'t str, payload: Option<&[u8]>) -> Result<JsonEvent, JsonError> {
        document::check_size(text)?;
        self.object(text, "", 1)?;
        if self.target == Target::Document { self.into_document(text, payload) } else { self.into_flat(text, payload) }
    }

    /// Collects the fields of an object. `prefix` is empty or the object's name followed by a dot. `depth` starts at 1.
    fn object(&mut self, text: &'t str, prefix: &str, depth: usize) -> Result<(), JsonError> {
        self.reader.limits.check(Limit::Nesting, depth)?;
        let mut deserializer = serde_json::Deserializer::from_str(text);
        let members = deserializer.deserialize_map(FieldsVisitor);
        let members = members.map_err(|error| if depth > 1 { without_position(&error) } else { error })?;
        deserializer.end()?;
        if self.target == Target::Document
            && let Some(key) = duplicate(&mut members.iter().map(|(key, _)| key).collect::<Vec<_>>())
        {
            return Err(JsonError::Duplicate(format!("{prefix}{key}")));
        }
        self.fields.leaves.reserve(members.len());
        for (key, raw) in members {
            let document_key = (self.target == Target::Document).then(|| key.clone());
            let name = if prefix.is_empty() { key } else { Cow::Owned(format!("{prefix}{key}")) };
            // Check the length now, before nested fields extend the name.
            if let Err(excess) = self.reader.limits.check(Limit::AttributeName, name.len()) {
                self.hide_long_name(&name, excess)?;
                continue;
            }
            let looks_like_array = name.ends_with(Event::ARRAY_SUFFIX);
            match document_key {
                Some(_) if looks_like_array => self.hide(&name, "a name that ends in [] is reserved for arrays")?,
                Some(key) => self.document_member(key, name, raw.get(), depth)?,
                None if looks_like_array && self.target == Target::Element => {}
                None => self.member(name, raw.get(), depth)?,
            }
        }
        Ok(())
    }

    /// Collects one member of an object at `depth`. The syntax of `raw` is already validated.
    fn member(&mut self, name: Cow<'t, str>, raw: &'t str, depth: usize) -> Result<(), JsonError> {
        match raw.as_bytes().first() {
            Some(b'{') => self.object(raw, &format!("{name}."), depth + 1)?,
            Some(b'[') => self.array(&name, raw, depth)?,
            Some(b'n') => {}
            _ => {
                if let Some(leaf) = self.leaf(&name, raw)? {
                    self.fields.leaves.push((name, leaf));
                    return Ok(());
                }
            }
        }
        self.fields.valueless.push(name);
        Ok(())
    }

    /// Collects one member and records it for the shape.
    fn document_member(
        &mut self,
        key: Cow<'t, str>,
        name: Cow<'t, str>,
        raw: &'t str,
        depth: usize,
    ) -> Result<(), JsonError> {
        let index = self.fields.leaves.len();
        let last = if raw.starts_with('{') {
            self.fields.steps.push(Step::Open(key));
            self.member(name, raw, depth)?;
            Step::Close
        } else {
            self.member(name, raw, depth)?;
            if self.fields.leaves.len() > index { Step::Attribute(index) } else { Step::Null(key) }
        };
        self.fields.steps.push(last);
        Ok(())
    }

    fn array(&mut self, name: &str, raw: &str, depth: usize) -> Result<(), JsonError> {
        let array = Canonical::new(raw, depth, &self.reader.limits, self.repaired)?;
        let not_finite =
            |value| serde_json::Error::custom(format!("{name:?} contains {value}, which is not a finite number"));
        if let Some(value) = array.non_finite.as_deref().map(shortened) {
            let error = not_finite(value.clone());
            self.report(JsonWarning::NullElement { attribute: name.to_owned(), value }, error.into())?;
        }
        if let Some(value) = array.out_of_range.as_deref().map(shortened) {
            self.keep_in_payload(name, "a number in it is out of range", not_finite(value).into())?;
        }
        if array.has_surrogate {
            let error = serde_json::Error::custom(format!("{name:?} contains an unpaired surrogate"));
            self.keep_in_payload(name, HAS_SURROGATE, error.into())?;
        }
        // The array itself has an attribute, so this names a part of it.
        self.fields.hidden.extend(array.hides_element().then(|| format!("{name}.*")));
        self.fields.needs_payload |= array.is_rounded();
        let attribute = array::attribute_name(name);
        if let Err(excess) = self.reader.limits.check(Limit::AttributeName, attribute.len()) {
            self.hide_long_name(name, excess)?;
        } else if self.target == Target::Document {
            self.fields.leaves.push((attribute.into(), Leaf::String(array.text.into())));
        } else {
            self.fields.arrays.push((attribute, array.text));
        }
        Ok(())
    }

    fn hide_long_name(&mut self, name: &str, excess: LimitExceeded) -> Result<(), JsonError> {
        self.fields.hidden.push(shortened(name));
        self.keep_in_payload(&shortened(name), "the name is too long for an attribute", excess.into())
    }

    /// Reports a value that only the payload will have exactly.
    fn keep_in_payload(&mut self, name: &str, cause: &'static str, error: JsonError) -> Result<(), JsonError> {
        self.fields.needs_payload = true;
        self.report(JsonWarning::PayloadOnly { attribute: name.to_owned(), cause }, error)
    }

    /// Reports an unrepresentable value: as a warning in lenient mode, and as an error otherwise.
    fn report(&mut self, warning: JsonWarning, error: JsonError) -> Result<(), JsonError> {
        if self.strictness != Strictness::Lenient {
            return Err(error);
        }
        self.fields.warnings.push(warning);
        Ok(())
    }

    /// Converts a scalar other than null, or returns `None` if it has no attribute. The syntax of `raw` is already validated, but
    /// not the meaning of its escapes or the range of its numbers.
    fn leaf(&mut self, name: &str, raw: &'t str) -> Result<Option<Leaf<'t>>, JsonError> {
        let is_time = self.reader.times.iter().any(|time| time == name);
        match raw.as_bytes().first() {
            Some(b'"') => {
                let string = self.string(name, raw)?;
                if is_time { self.time(name, string).map(Some) } else { Ok(Some(Leaf::String(string))) }
            }
            Some(first @ (b't' | b'f')) => {
                if is_time && self.strictness != Strictness::Exact {
                    self.no_time(name, raw, TimestampError::Malformed)?;
                }
                Ok(Some(Leaf::Bool(*first == b't')))
            }
            _ => {
                if let Some(written) = self.repaired.and_then(|repaired| repaired.written(raw)) {
                    let error =
                        serde_json::Error::custom(format!("{name:?} is {written}, which is not a finite number"));
                    self.report(JsonWarning::no_number(name, written), error.into())?;
                    // NaN stands for a missing value, like null.
                    self.fields.hidden.extend((!array::is_nan(written)).then(|| name.to_owned()));
                    return Ok(None);
                }
                if is_time && self.strictness != Strictness::Exact {
                    match Timestamp::from_epoch(raw) {
                        Some(time) => return self.within_range(name, raw, time).map(Some),
                        None => self.no_time(name, raw, TimestampError::Malformed)?,
                    }
                }
                self.number(name, raw)
            }
        }
    }

    fn string(&mut self, name: &str, raw: &'t str) -> Result<Cow<'t, str>, JsonError> {
        let inner = raw.get(1..raw.len() - 1).unwrap_or_default();
        if !inner.contains('\\') {
            return Ok(Cow::Borrowed(inner));
        }
        match serde_json::from_str(raw) {
            Ok(string) => Ok(Cow::Owned(string)),
            Err(error) => {
                let string = repair::string(raw)?;
                self.keep_in_payload(name, HAS_SURROGATE, without_position(&error).into())?;
                Ok(Cow::Owned(string))
            }
        }
    }

    fn time(&mut self, name: &str, string: Cow<'t, str>) -> Result<Leaf<'t>, JsonError> {
        let error = match string.parse() {
            Ok(time) => return self.within_range(name, &string, time),
            Err(error) => error,
        };
        // These are the lengths of a current epoch time in s, ms, µs and ns. Other digit strings may mean anything.
        let whole = string.split('.').next().unwrap_or_default();
        if self.strictness != Strictness::Exact
            && [10, 13, 16, 19].contains(&whole.len())
            && let Some(time) = Timestamp::from_epoch(&string)
        {
            return self.within_range(name, &string, time);
        }
        if self.strictness != Strictness::Lenient {
            return Err(JsonError::Time { attribute: name.to_owned(), error });
        }
        self.no_time(name, &string, error)?;
        Ok(Leaf::String(string))
    }

    /// Reports a value of a timestamp attribute that stays as it is.
    fn no_time(&mut self, name: &str, written: &str, error: TimestampError) -> Result<(), JsonError> {
        if self.reader.requires_times && !written.trim().is_empty() {
            return Err(JsonError::Time { attribute: name.to_owned(), error });
        }
        self.fields.warnings.push(JsonWarning::NoTime { attribute: name.to_owned(), value: shortened(written), error });
        Ok(())
    }

    /// Reports a timestamp that was clamped to the supported range.
    fn within_range(&mut self, name: &str, written: &str, time: Timestamp) -> Result<Leaf<'t>, JsonError> {
        if self.strictness != Strictness::Exact && [i64::MIN, i64::MAX].contains(&time.0) && time.to_string() != written
        {
            let warning = JsonWarning::FarTime { attribute: name.to_owned(), value: shortened(written), read: time };
            self.report(warning, JsonError::Time { attribute: name.to_owned(), error: TimestampError::OutOfRange })?;
            self.fields.needs_payload = true;
        }
        Ok(Leaf::Time(time))
    }

    fn number(&mut self, name: &str, raw: &'t str) -> Result<Option<Leaf<'t>>, JsonError> {
        let (attribute, number) = (|| name.to_owned(), || shortened(raw));
        let out_of_range = || match array::is_integer(raw) {
            true => JsonError::IntegerOutOfRange { attribute: attribute(), number: number() },
            false => JsonError::FloatOutOfRange { attribute: attribute(), number: number() },
        };
        Ok(match digits::read(raw) {
            Reading::Whole(ValueRef::Int(int)) => Some(Leaf::Int(int)),
            Reading::Whole(float) => float.as_f64().map(Leaf::Float),
            Reading::Rounded(float) => {
                if array::is_integer(raw) {
                    self.keep_in_payload(name, "it does not fit in 64 bits and is rounded", out_of_range())?;
                }
                self.fields.needs_payload = true;
                Some(Leaf::Float(float))
            }
            Reading::OutOfRange => {
                self.keep_in_payload(name, "the number is out of range", out_of_range())?;
                self.fields.hidden.push(attribute());
                None
            }
        })
    }
}

const HAS_SURROGATE: &str = "it contains an unpaired surrogate";

/// Returns the bytes that an attribute counts towards [`Limit::AttributeData`].
fn encoded_size(name: &str, value: ValueRef<'_>) -> usize {
    ENTRY_BYTES + name.len() + value.as_str().map_or(0, str::len)
}

/// Sorts names, and returns one that occurs twice.
fn duplicate<T: Ord>(names: &mut [T]) -> Option<&T> {
    names.order();
    names.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| &pair[0])
}

fn shortened(number: &str) -> String {
    match number.get(..40) {
        Some(start) if number.len() > 40 => format!("{start}…"),
        Some(_) | None => number.to_owned(),
    }
}

/// The fields collected from one text, by flattened name.
#[derive(Default)]
struct Fields<'t> {
    leaves: Vec<(Cow<'t, str>, Leaf<'t>)>,
    /// Fields that produce no attribute of their own name: objects, arrays, nulls and hidden values.
    valueless: Vec<Cow<'t, str>>,
    /// The attribute names and texts of arrays. A document has its arrays among the leaves instead.
    arrays: Vec<(String, String)>,
    warnings: Vec<JsonWarning>,
    /// The structure of a document.
    steps: Vec<Step<'t>>,
    /// The names of the values that cannot be attributes, and need markers beside a payload.
    hidden: Vec<String>,
    /// Whether the text has a value or a digit that the attributes lack.
    needs_payload: bool,
}

/// A scalar; strings without escapes are borrowed from the text.
enum Leaf<'t> {
    Bool(bool),
    Int(i64),
    Float(f64),
    String(Cow<'t, str>),
    Time(Timestamp),
}

impl Leaf<'_> {
    fn as_value(&self) -> ValueRef<'_> {
        match self {
            Leaf::Bool(value) => ValueRef::Bool(*value),
            Leaf::Int(value) => ValueRef::Int(*value),
            Leaf::Float(value) => ValueRef::Float(*value),
            Leaf::String(value) => ValueRef::String(value),
            Leaf::Time(value) => ValueRef::Time(*value),
        }
    }
}

/// Reads the fields of one object and leaves their values unparsed, because serde's number parsing loses digits.
struct FieldsVisitor;

impl<'t> Visitor<'t> for FieldsVisitor {
    type Value = Vec<(Cow<'t, str>, &'t RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'t>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::with_capacity(16);
        while let Some(key) = map.next_key_seed(Key)? {
            members.push((key, map.next_value()?));
        }
        Ok(members)
    }
}

/// Reads a field name, borrowing it if it has no escapes.
struct Key;

impl<'t> DeserializeSeed<'t> for Key {
    type Value = Cow<'t, str>;

    fn deserialize<D: Deserializer<'t>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'t> Visitor<'t> for Key {
    type Value = Cow<'t, str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a member's name")
    }

    fn visit_borrowed_str<E>(self, name: &'t str) -> Result<Self::Value, E> {
        Ok(Cow::Borrowed(name))
    }

    fn visit_str<E>(self, name: &str) -> Result<Self::Value, E> {
        Ok(Cow::Owned(name.to_owned()))
    }
}
