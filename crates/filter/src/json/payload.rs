//! Reads the fields of a JSON payload that travels unchanged, such as that of an MQTT message.
//!
//! Such a payload is never refused. A field that cannot be an attribute is [marked](super::hidden), and costs no other
//! field its attribute.

use super::hidden::{Candidates, top_level_member};
use super::repair::{self, RepairedText};
use super::{Flattener, JsonReader, Strictness, Target, shortened};
use crate::{Event, EventError, Limit, Limits, Value};
use enroute_collections::Order;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::HashSet;
use std::fmt;

/// Maximum number of fields that a warning names.
const MAX_NAMED_FIELDS: usize = 5;

/// The fields of a payload. This is internal to Enroute's crates.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct PayloadFields {
    /// The scalars and arrays by their attribute names, which may repeat.
    pub values: Vec<(String, Value)>,
    /// The names of the fields that have no single value that an attribute could hold.
    pub hidden: Vec<String>,
    /// The end of the payload, from the first object that is not valid JSON.
    pub unread: String,
    /// The number of valid objects.
    pub(super) objects: usize,
    /// The number of scalars, which precede the arrays in `values`.
    pub(super) scalars: usize,
}

impl PayloadFields {
    /// The prefix of a field whose own name is taken.
    pub const RENAMED: &str = "payload.";
    /// The name of the only field of a payload that is not an object.
    pub const VALUE: &str = "value";

    /// Returns the fields of a payload that is one scalar.
    pub fn of_scalar(value: Value) -> PayloadFields {
        PayloadFields { values: vec![(Self::VALUE.to_owned(), value)], ..PayloadFields::default() }
    }

    /// Reads a payload that is a JSON array or starts like a JSON object. Returns `None` for any other.
    pub fn read(payload: &[u8]) -> Option<PayloadFields> {
        PayloadFields::read_members(payload, &|_| true)
    }

    /// Like [`PayloadFields::read`], but skips the top-level members that contain none of these attributes.
    pub fn read_only(payload: &[u8], attributes: &[&str]) -> Option<PayloadFields> {
        let is_wanted = |key: &str| attributes.iter().any(|name| top_level_member(name) == top_level_member(key));
        PayloadFields::read_members(payload, &is_wanted)
    }

    fn read_members(payload: &[u8], is_wanted: &dyn Fn(&str) -> bool) -> Option<PayloadFields> {
        let decoded = decode(payload)?;
        // Programs in C often send the NUL that ends a string.
        let text = trim_start(&decoded).trim_end_matches(|it: char| it == '\0' || it.is_whitespace());
        if text.starts_with('[') {
            // The array is validated alone, so that text after it cannot add members to the object.
            serde_json::from_str::<&RawValue>(text).ok()?;
            return Some(PayloadFields::of_objects(&format!(r#"{{"{}":{text}}}"#, Self::VALUE), None, is_wanted));
        }
        let fields = PayloadFields::of_objects(text, None, is_wanted);
        if fields.unread.is_empty() {
            return Some(fields);
        }
        // Binary data can start with a brace by chance.
        has_first_key(text).then(|| match RepairedText::new(text) {
            Some(repaired) => PayloadFields::of_objects(&repaired.text, Some(&repaired), is_wanted),
            None => fields,
        })
    }

    fn of_objects(text: &str, repaired: Option<&RepairedText<'_>>, is_wanted: &dyn Fn(&str) -> bool) -> PayloadFields {
        let (reader, mut fields) = (JsonReader::default(), PayloadFields::default());
        let mut walk = Flattener::new(&reader, repaired, Strictness::Lenient, Target::Event);
        let (mut objects, mut end) = (serde_json::Deserializer::from_str(text).into_iter(), 0);
        while let Some(Ok(Members(mut members))) = objects.next() {
            members.retain(|(key, _)| is_wanted(key));
            fields.collect(&mut walk, Members(members), "", 1);
            fields.objects += 1;
            end = objects.byte_offset();
        }
        fields.unread = text.get(end..).unwrap_or(text).to_owned();
        fields.hidden.extend(walk.fields.hidden_names());
        fields.scalars = walk.fields.leaves.len();
        let scalars = walk.fields.leaves.into_iter().map(|(name, leaf)| (name.into(), leaf.as_value().to_value()));
        fields.values = scalars.chain(walk.fields.arrays.into_iter().map(|(name, text)| (name, text.into()))).collect();
        fields
    }

    /// Passes the scalars and arrays of an object to `walk`.
    fn collect<'t>(&mut self, walk: &mut Flattener<'_, 't>, members: Members<'t>, prefix: &str, depth: usize) {
        let Members(mut members) = members;
        members.order_by(|a, b| a.0.cmp(&b.0));
        for same_key in members.chunk_by(|a, b| a.0 == b.0) {
            let (name, raw) = ([prefix, &same_key[0].0].concat(), same_key[0].1);
            // Parsers disagree about which value of a repeated key counts.
            let is_ambiguous = same_key[1..].iter().any(|(_, other)| *other != raw);
            let is_read = if is_ambiguous || name.len() > Limit::AttributeName.default_maximum() {
                false
            } else if !raw.starts_with('{') {
                walk.member(name.clone().into(), raw, depth).is_ok()
            } else if depth < Limit::Nesting.default_maximum()
                && let Ok(inner) = serde_json::from_str(raw)
            {
                self.collect(walk, inner, &format!("{name}."), depth + 1);
                true
            } else {
                false
            };
            if !is_read {
                self.hidden.push(name);
            }
        }
    }

    /// Returns whether the payload is anything but one valid object.
    pub(super) fn has_unknown(&self) -> bool {
        self.objects > 1 || !self.unread.is_empty()
    }

    /// Builds an event from `attributes`, the fields that fit beside them, and the payload. A field is renamed if its
    /// name is taken or reserved. Also returns a warning for the publisher if filters cannot see every field.
    ///
    /// # Errors
    /// Fails if `attributes` and the payload do not form an event, or leave no room for the markers.
    pub fn into_event(
        mut self,
        attributes: &[(String, Value)],
        is_reserved: &dyn Fn(&str) -> bool,
        payload: &[u8],
        limits: &Limits,
    ) -> Result<(Event, Option<String>), EventError> {
        let has_unknown = self.has_unknown();
        if self.objects > 1 {
            self.values.clear();
        }
        let taken: HashSet<&str> = attributes.iter().map(|(name, _)| name.as_str()).collect();
        for name in self.values.iter_mut().map(|(name, _)| name).chain(&mut self.hidden) {
            if is_reserved(name) || taken.contains(name.as_str()) || taken.contains(without_suffix(name)) {
                name.insert_str(0, Self::RENAMED);
            }
        }
        self.values.order_by(|a, b| a.0.cmp(&b.0));
        let (mut optional, mut hidden) = (Vec::new(), Vec::from_iter(self.hidden.iter().map(String::as_str)));
        for same_name in self.values.chunk_by(|a, b| a.0 == b.0) {
            let (name, value) = (same_name[0].0.as_str(), &same_name[0].1);
            let is_valid = (1..=limits.maximum(Limit::AttributeName)).contains(&name.len()) && !taken.contains(name);
            if is_valid && same_name[1..].iter().all(|(_, other)| other == value) {
                optional.push((name, value.as_ref()));
            } else {
                hidden.push(name);
            }
        }
        let required = attributes.iter().map(|(name, value)| (name.as_str(), value.as_ref())).collect();
        let candidates = Candidates { required, optional, hidden: hidden.clone(), has_unknown, prefers_scalars: true };
        let (event, left_out) = candidates.encode(payload, limits)?;
        hidden.extend(left_out);
        Ok((event, warning(&hidden, has_unknown)))
    }
}

pub(super) fn warning(hidden: &[&str], has_unknown: bool) -> Option<String> {
    if has_unknown {
        return Some("filters cannot see all fields, because the payload is not one valid JSON object".to_owned());
    }
    let named = hidden.iter().take(MAX_NAMED_FIELDS);
    let mut names: Vec<String> = named.map(|name| format!("{:?}", shortened(without_suffix(name)))).collect();
    if hidden.len() > MAX_NAMED_FIELDS {
        names.push("and others".to_owned());
    }
    let cause = "filters cannot see fields that are repeated, nested too deeply, out of range or have unusable names";
    (!names.is_empty()).then(|| format!("{cause}: {}", names.join(", ")))
}

pub(super) fn without_suffix(name: &str) -> &str {
    name.strip_suffix(Event::ARRAY_SUFFIX).unwrap_or(name)
}

fn trim_start(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim_start()
}

/// Decodes a payload that starts with a brace or a bracket. Bytes that are not UTF-8 are read as ISO 8859-1.
fn decode(payload: &[u8]) -> Option<Cow<'_, str>> {
    let starts_well = |text: &str| trim_start(text).starts_with(['{', '[']);
    if let Ok(text) = std::str::from_utf8(payload) {
        return starts_well(text).then_some(text.into());
    }
    if !starts_well(payload.utf8_chunks().next()?.valid()) {
        return None;
    }
    let mut text = String::with_capacity(payload.len());
    for chunk in payload.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(char::from));
    }
    Some(text.into())
}

/// Returns whether a text starts with a brace, a quoted key and a colon.
fn has_first_key(text: &str) -> bool {
    let rest = text.strip_prefix('{').map(str::trim_start).filter(|rest| rest.starts_with('"'));
    rest.is_some_and(|rest| rest[repair::string_length(rest)..].trim_start().starts_with(':'))
}

/// The keys of an object, with the texts of their values. A key may have an unpaired surrogate.
struct Members<'t>(Vec<(Cow<'t, str>, &'t str)>);

impl<'t> Deserialize<'t> for Members<'t> {
    fn deserialize<D: Deserializer<'t>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(Vec::new()))
    }
}

impl<'t> Visitor<'t> for Members<'t> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'t>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((key, value)) = map.next_entry::<&RawValue, &RawValue>()? {
            let key = match key.get() {
                raw if raw.contains('\\') => repair::string(raw).map_err(A::Error::custom)?.into(),
                raw => raw.trim_matches('"').into(),
            };
            self.0.push((key, value.get()));
        }
        Ok(self)
    }
}
