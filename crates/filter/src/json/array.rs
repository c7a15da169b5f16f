//! The text of array attributes.
//!
//! The array `tags` is stored as the string attribute `tags[]`. Its value is compact JSON in which each string and
//! number has one spelling, that of serde_json, so that a filter can find an element by a substring. Object keys keep
//! their order.

use super::digits;
use super::repair::{self, RepairedText};
use super::{FieldsVisitor, Flattener, JsonReader, Strictness, Target};
use crate::{Event, Limit, LimitExceeded, Limits};
use serde::de::Deserializer;
use serde::ser::{Error, Serialize, Serializer};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::ops::Range;

impl Event {
    /// The end of the name of an attribute that holds an array: the array `tags` is the string attribute `tags[]`.
    pub const ARRAY_SUFFIX: &str = "[]";

    /// Returns the JSON text of an array, or `None` if the event has no valid array of this name.
    ///
    /// ```
    /// let event = enroute_filter::Event::from_document(r#"{"order": {"tags": ["rush", 1]}}"#)?;
    /// assert_eq!(event.array("order.tags"), Some(r#"["rush",1]"#));
    /// # Ok::<(), enroute_filter::JsonError>(())
    /// ```
    pub fn array(&self, name: &str) -> Option<&str> {
        self.get(&attribute_name(name))?.as_str().filter(|text| checked(text).is_some())
    }
}

/// Returns the name of the attribute that holds an array.
pub(crate) fn attribute_name(array: &str) -> String {
    [array, Event::ARRAY_SUFFIX].concat()
}

/// Splits the text of an array into its elements. Returns `None` if the text is not a JSON array.
pub(crate) fn array_elements(text: &str) -> Option<Vec<&str>> {
    let elements: Vec<&RawValue> = serde_json::from_str(text).ok()?;
    Some(elements.into_iter().map(RawValue::get).collect())
}

/// Splits the text of an object into its members, including those with a repeated key.
pub(crate) fn object_members(text: &str) -> Option<Vec<(Cow<'_, str>, &RawValue)>> {
    serde_json::Deserializer::from_str(text).deserialize_map(FieldsVisitor).ok()
}

/// Flattens one of the [`array_elements`] like the member `variable` of an object. Returns `None` if the result is not
/// a valid event.
pub(crate) fn element_event(element: &str, variable: &str) -> Option<Event> {
    let reader = JsonReader::default();
    let mut walk = Flattener::new(&reader, None, Strictness::Lenient, Target::Element);
    walk.member(variable.to_owned().into(), element, 0).ok()?;
    walk.into_element()
}

/// Returns the canonical text of an array attribute. Any publisher can set such an attribute, so this returns `None`
/// unless the text is an array that a reader would store unchanged.
pub(crate) fn checked(text: &str) -> Option<String> {
    if !text.starts_with('[') {
        return None;
    }
    let array =
        Canonical::new(serde_json::from_str::<&RawValue>(text).ok()?.get(), 0, &Limits::default(), None).ok()?;
    (!array.is_altered()).then_some(array.text)
}

/// An array in its stored spelling, with the first value of each kind that had to be replaced.
#[derive(Default)]
pub(super) struct Canonical {
    pub(super) text: String,
    /// An infinity, or else NaN, which became null.
    pub(super) non_finite: Option<String>,
    /// A number beyond the range of an `f64`, which became null.
    pub(super) out_of_range: Option<String>,
    /// Whether an unpaired surrogate became U+FFFD.
    pub(super) has_surrogate: bool,
    /// The place in `text` of each decimal that was rounded, and its digits.
    rounded: Vec<(Range<usize>, String)>,
}

impl Canonical {
    /// Rewrites syntactically valid JSON that lies inside `depth` containers. This takes one pass and does not recurse.
    pub(super) fn new(
        raw: &str,
        mut depth: usize,
        limits: &Limits,
        repaired: Option<&RepairedText<'_>>,
    ) -> Result<Canonical, LimitExceeded> {
        let mut array = Canonical::default();
        for token in tokens(raw) {
            match token.as_bytes().first() {
                Some(b'[' | b'{') => {
                    depth += 1;
                    limits.check(Limit::Nesting, depth)?;
                    array.text.push_str(token);
                }
                Some(b']' | b'}') => {
                    depth = depth.saturating_sub(1);
                    array.text.push_str(token);
                }
                Some(b'"') if token.contains('\\') => array.push_escaped(token),
                Some(b'-' | b'0'..=b'9') => match repaired.and_then(|repaired| repaired.written(token)) {
                    Some(written) => {
                        array.non_finite.take_if(|first| is_nan(first) && !is_nan(written));
                        array.non_finite.get_or_insert_with(|| written.to_owned());
                        array.text.push_str("null");
                    }
                    None => array.push_number(token),
                },
                _ => array.text.push_str(token),
            }
        }
        Ok(array)
    }

    pub(super) fn is_altered(&self) -> bool {
        self.non_finite.is_some() || self.out_of_range.is_some() || self.has_surrogate
    }

    /// Returns whether null has replaced a value. NaN stands for a missing value anyway.
    pub(super) fn hides_element(&self) -> bool {
        self.out_of_range.is_some() || self.non_finite.as_deref().is_some_and(|value| !is_nan(value))
    }

    pub(super) fn is_rounded(&self) -> bool {
        !self.rounded.is_empty()
    }

    /// Returns the text with the digits of its rounded decimals, if it has any.
    pub(super) fn with_all_digits(&self) -> Option<String> {
        let (mut text, mut copied) = (String::new(), 0);
        for (place, digits) in &self.rounded {
            text.extend([&self.text[copied..place.start], digits]);
            copied = place.end;
        }
        self.is_rounded().then(|| text + &self.text[copied..])
    }

    fn push_escaped(&mut self, token: &str) {
        let string = serde_json::from_str::<String>(token).unwrap_or_else(|_| {
            self.has_surrogate = true;
            repair::string(token).unwrap_or_default()
        });
        push_json(&mut self.text, &string);
    }

    fn push_number(&mut self, token: &str) {
        // An integer keeps its digits, even beyond 64 bits.
        if token.len() <= f64::MAX_10_EXP as usize && is_integer(token) {
            return self.text.push_str(if token == "-0" { "0" } else { token });
        }
        match token.parse::<f64>() {
            Ok(float) if float.is_finite() && is_integer(token) => self.text.push_str(token),
            Ok(float) if float.is_finite() => {
                let start = self.text.len();
                push_float(&mut self.text, float);
                if self.text[start..] != *token && !digits::is_whole(token, float) {
                    self.rounded.push((start..self.text.len(), token.to_owned()));
                }
            }
            Ok(_) | Err(_) => {
                self.out_of_range.get_or_insert_with(|| token.to_owned());
                self.text.push_str("null");
            }
        }
    }
}

/// Returns the stored spelling of an array that serde_json has written for a member of the top-level object.
pub(crate) fn canonical(json: &str) -> Result<String, LimitExceeded> {
    Canonical::new(json, 1, &Limits::default(), None).map(|array| array.text)
}

pub(super) fn is_nan(number: &str) -> bool {
    number.trim_start_matches(['-', '+']).eq_ignore_ascii_case("NaN")
}

pub(super) fn is_integer(number: &str) -> bool {
    number.bytes().all(|byte| byte == b'-' || byte.is_ascii_digit())
}

/// Appends a string or another scalar as JSON.
pub(crate) fn push_json(text: &mut String, scalar: &(impl Serialize + ?Sized)) {
    // A scalar always serialises.
    text.push_str(&serde_json::to_string(scalar).unwrap_or_default());
}

/// Like [`push_json`] for a finite float, but without an allocation.
fn push_float(text: &mut String, float: f64) {
    let mut buffer = std::io::Cursor::new([0; 32]);
    // The longest float has 24 characters.
    let _ = serde_json::to_writer(&mut buffer, &float);
    text.push_str(str::from_utf8(&buffer.get_ref()[..buffer.position() as usize]).unwrap_or_default());
}

/// Splits syntactically valid JSON into strings, words and punctuation, without the white space between them.
pub(super) fn tokens(mut json: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        json = json.trim_ascii_start();
        let length = match json.chars().next()? {
            '"' => repair::string_length(json),
            first if repair::belongs_to_word(first) => {
                json.find(|other| !repair::belongs_to_word(other)).unwrap_or(json.len())
            }
            first => first.len_utf8(),
        };
        let (token, rest) = json.split_at(length);
        json = rest;
        Some(token)
    })
}

/// Serialises valid JSON text as the value that it spells, in any format and with the keys in order.
pub(super) struct Parsed<'t>(pub(super) &'t str);

impl Serialize for Parsed<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Parsed(text) = *self;
        match text.as_bytes().first() {
            Some(b'[') => serializer.collect_seq(array_elements(text).unwrap_or_default().into_iter().map(Parsed)),
            Some(b'{') => {
                let members = serde_json::Deserializer::from_str(text).deserialize_map(FieldsVisitor);
                let members = members.map_err(S::Error::custom)?;
                serializer.collect_map(members.iter().map(|(key, raw)| (key, Parsed(raw.get()))))
            }
            // Only a raw value can carry more digits than the types of serde have.
            Some(b'-' | b'0'..=b'9')
                if text.parse::<u64>().is_err() && matches!(digits::read(text), digits::Reading::Rounded(_)) =>
            {
                serde_json::from_str::<&RawValue>(text).map_err(S::Error::custom)?.serialize(serializer)
            }
            _ => serde_json::from_str::<serde_json::Value>(text).map_err(S::Error::custom)?.serialize(serializer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_are_flattened_under_the_variable() {
        let elements = array_elements(r#"[1,null,[2],{"a":{"b":"c"},"d":[],"e[]":"[1]"},{"a":1,"a":2}]"#).unwrap();
        let events: Vec<_> = elements.iter().map(|it| element_event(it, "x").map(|event| event.to_json())).collect();
        let events: Vec<_> = events.iter().map(Option::as_deref).collect();
        assert_eq!(
            events,
            [Some(r#"{"x":1}"#), Some("{}"), Some(r#"{"x":[2]}"#), Some(r#"{"x.a.b":"c","x.d":[]}"#), None]
        );
        for text in ["", "1", "{}", "[1", "[1]2"] {
            assert_eq!(array_elements(text), None, "{text}");
        }
    }
}
