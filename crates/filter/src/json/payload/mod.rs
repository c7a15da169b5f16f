//! Reads the fields of a payload that travels unchanged, such as that of an MQTT message.
//!
//! Such a payload is never refused. A field that cannot be an attribute is [marked](super::hidden), and costs no other
//! field its attribute.

mod text;
mod walk;

use super::hidden::{Candidates, top_level_member};
use super::repair::RepairedText;
use super::shortened;
use crate::{Event, EventError, Limit, Limits, Value, ValueRef};
use enroute_collections::Order;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::ops::Range;
pub(super) use text::has_first_key;
use walk::{Collected, StoredValue, Walk};

/// Maximum number of fields that a warning names.
const MAX_NAMED_FIELDS: usize = 5;

pub(super) type Names<'a> = std::collections::HashSet<&'a str, foldhash::fast::RandomState>;

/// The fields of a payload. This is internal to Enroute's crates.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct PayloadFields<'p> {
    text: Cow<'p, str>,
    collected: Collected,
    /// The value of a payload that is one scalar.
    scalar: Option<Value>,
    /// The offset of the first object that is not valid JSON, or else the length of the text.
    read_until: usize,
    /// The number of valid objects.
    objects: usize,
    /// Whether it starts with a brace, but is no JSON at all.
    resembles_object: bool,
}

/// A scalar or an array of a payload.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field<'a> {
    /// The name of its attribute.
    pub(super) name: &'a str,
    pub(super) value: ValueRef<'a>,
    pub(super) is_array: bool,
    /// Its JSON with all digits, if the value has a rounded number.
    pub(super) exact: Option<&'a str>,
}

impl<'p> PayloadFields<'p> {
    /// The prefix of a field whose own name is taken.
    pub const RENAMED: &'static str = "payload.";
    /// The name of the only field of a payload that is not an object.
    pub const VALUE: &'static str = "value";

    /// Reads any payload. A short text that is not JSON has the value that `scalar` gives it.
    pub fn of_message(payload: &'p [u8], scalar: fn(&str) -> Option<Value>) -> PayloadFields<'p> {
        let Some(text) = PayloadFields::text(payload) else { return PayloadFields::default() };
        PayloadFields::of_json(text, &|_| true).unwrap_or_else(|text| {
            let is_short = !text.is_empty() && text.len().min(payload.len()) <= Self::MAX_VALUE_BYTES;
            let resembles_object = text.starts_with('{') && !text.contains(|it: char| it < ' ' && !it.is_whitespace());
            let is_text = resembles_object || !text.starts_with('{');
            let scalar = (is_short && is_text).then(|| scalar(&text)).flatten();
            PayloadFields { scalar, resembles_object, ..PayloadFields::default() }
        })
    }

    /// Returns the fields of a payload that is one scalar.
    pub fn of_scalar(value: Value) -> PayloadFields<'p> {
        PayloadFields { scalar: Some(value), ..PayloadFields::default() }
    }

    /// Reads a payload that is a JSON array or starts like a JSON object. Returns `None` for any other.
    pub fn read(payload: &'p [u8]) -> Option<PayloadFields<'p>> {
        PayloadFields::read_members(payload, &|_| true)
    }

    /// Like [`PayloadFields::read`], but skips the top-level members that contain none of these attributes.
    pub fn read_only(payload: &'p [u8], attributes: &[&str]) -> Option<PayloadFields<'p>> {
        let is_wanted = |key: &str| attributes.iter().any(|name| top_level_member(name) == top_level_member(key));
        PayloadFields::read_members(payload, &is_wanted)
    }

    /// Like [`PayloadFields::read`], but enters only the members whose dotted names `is_wanted` selects.
    pub(super) fn read_members(payload: &'p [u8], is_wanted: &dyn Fn(&str) -> bool) -> Option<PayloadFields<'p>> {
        PayloadFields::of_json(PayloadFields::text(payload)?, is_wanted).ok()
    }

    /// Returns the text if it is not JSON.
    pub(super) fn of_json(
        text: Cow<'p, str>,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<PayloadFields<'p>, Cow<'p, str>> {
        let fields = match text.as_bytes().first() {
            Some(b'[') if serde_json::from_str::<&RawValue>(&text).is_ok() => {
                let mut walk = Walk::new(&text, None, is_wanted);
                walk.only_member(Self::VALUE);
                PayloadFields { collected: walk.collected, read_until: text.len(), objects: 1, ..Default::default() }
            }
            Some(b'{') => match PayloadFields::of_objects(&text, None, is_wanted) {
                fields if fields.read_until == text.len() => fields,
                // Binary data can start with a brace by chance.
                _ if !has_first_key(&text) => return Err(text),
                fields => match RepairedText::new(&text) {
                    Some(repaired) => PayloadFields::of_objects(&repaired.text, Some(&repaired), is_wanted),
                    None => fields,
                },
            },
            Some(_) | None => return Err(text),
        };
        Ok(PayloadFields { text, ..fields })
    }

    /// The result lacks the text.
    fn of_objects(
        text: &str,
        repaired: Option<&RepairedText<'_>>,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> PayloadFields<'p> {
        let (mut walk, mut fields) = (Walk::new(text, repaired, is_wanted), PayloadFields::default());
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<&RawValue>();
        while let Some(Ok(value)) = values.next()
            && value.get().starts_with('{')
        {
            fields.read_until = values.byte_offset();
            fields.objects += 1;
            walk.object(fields.read_until - value.get().len(), 1);
        }
        PayloadFields { collected: walk.collected, ..fields }
    }

    /// The scalars and arrays by their attribute names, which may repeat.
    pub fn values(&self) -> impl Iterator<Item = (&str, ValueRef<'_>)> {
        self.fields().map(|field| (field.name, field.value))
    }

    pub(super) fn fields(&self) -> impl Iterator<Item = Field<'_>> {
        let usize_range = |range: &Range<u32>| range.start as usize..range.end as usize;
        let string = move |range: &Range<u32>| &self.collected.strings[usize_range(range)];
        let stored = self.collected.fields.iter().filter_map(move |field| {
            let value = match &field.value {
                StoredValue::Scalar(value) => *value,
                StoredValue::Plain(range) => ValueRef::String(&self.text[usize_range(range)]),
                StoredValue::Unescaped(range) | StoredValue::Array(range) => ValueRef::String(string(range)),
            };
            let is_array = matches!(field.value, StoredValue::Array(_));
            Some(Field { name: string(field.name.as_ref()?), value, is_array, exact: field.exact.as_ref().map(string) })
        });
        let scalar = self.scalar.iter();
        stored.chain(scalar.map(|it| Field { name: Self::VALUE, value: it.as_ref(), is_array: false, exact: None }))
    }

    /// The name and the text of each field that has no single value that an attribute could hold.
    pub fn hidden(&self) -> impl Iterator<Item = (&str, &str)> {
        self.collected.hidden.iter().map(|(name, json)| (name.as_str(), &self.text[json.clone()]))
    }

    /// The end of the payload, from the first object that is not valid JSON.
    pub fn unread(&self) -> &str {
        &self.text[self.read_until..]
    }

    /// Whether the payload is one object or array, or starts with one.
    pub fn has_one_object(&self) -> bool {
        self.objects == 1
    }

    /// Returns whether the payload is JSON, but anything other than one valid object.
    pub(super) fn has_unknown(&self) -> bool {
        self.objects > 1 || !self.unread().is_empty()
    }

    /// Builds an event from `attributes`, the fields that fit beside them, and the payload. A field is renamed if its
    /// name is taken or reserved. Also returns a warning for the publisher if filters cannot see every field.
    ///
    /// # Errors
    /// Fails if `attributes` and the payload do not form an event, or leave no room for the markers.
    pub fn into_event(
        self,
        attributes: &[(String, Value)],
        is_reserved: &dyn Fn(&str) -> bool,
        payload: &[u8],
        limits: &Limits,
    ) -> Result<(Event, Option<String>), EventError> {
        let taken: Names<'_> = attributes.iter().map(|(name, _)| name.as_str()).collect();
        let is_taken = |name: &str| {
            is_reserved(name)
                || taken.contains(name)
                || name.strip_suffix(Event::ARRAY_SUFFIX).is_some_and(|array| taken.contains(array))
        };
        let rename = |name: &str| [Self::RENAMED, name].concat();
        let (mut optional, mut renamed) = (Vec::with_capacity(self.collected.fields.len()), Vec::new());
        // The fields of several objects in a row are no attributes.
        for (name, value) in self.values().take_while(|_| self.objects <= 1) {
            if is_taken(name) { renamed.push((rename(name), value)) } else { optional.push((name, value)) }
        }
        let own_names = self.hidden().map(|(name, _)| if is_taken(name) { rename(name) } else { name.to_owned() });
        let hidden_names: Vec<String> = own_names.collect();
        let mut hidden: Vec<&str> = hidden_names.iter().map(String::as_str).collect();
        for (name, value) in &renamed {
            if taken.contains(name.as_str()) { hidden.push(name) } else { optional.push((name, *value)) }
        }
        let is_invalid = |name: &str| !(1..=limits.maximum(Limit::AttributeName)).contains(&name.len());
        hidden.extend(optional.extract_if(.., |(name, _)| is_invalid(name)).map(|(name, _)| name));
        if self.collected.may_repeat || !renamed.is_empty() {
            hidden.extend(remove_repeated(&mut optional, |it| *it).into_iter().map(|(name, _)| name));
        }
        hidden.order();
        hidden.dedup();
        let has_unknown = self.has_unknown();
        let poses_as_array = |field: Field<'_>| !field.is_array && field.name.ends_with(Event::ARRAY_SUFFIX);
        let has_false_array = self.collected.may_repeat && self.fields().any(poses_as_array);
        let candidates = Candidates {
            required: attributes.iter().map(|(name, value)| (name.as_str(), value.as_ref())).collect(),
            optional,
            hidden: hidden.clone(),
            has_unknown,
            prefers_scalars: true,
            // A bridge may have skipped a header.
            is_from_payload: !has_false_array && payload.trim_ascii_start().first() == self.text.as_bytes().first(),
            ..Candidates::default()
        };
        let (event, unseen) = candidates.encode(payload, limits)?;
        hidden.extend(unseen);
        Ok((event, warning(&hidden, has_unknown || self.resembles_object)))
    }
}

/// Sorts fields by name, and keeps one of those with the same name and value. Where the values of a name differ, it
/// removes them all, and returns one.
pub(super) fn remove_repeated<T: Clone>(fields: &mut Vec<T>, parts: impl Fn(&T) -> (&str, ValueRef<'_>)) -> Vec<T> {
    fields.order_by(|a, b| parts(a).0.cmp(parts(b).0));
    let (mut unique, mut ambiguous) = (Vec::with_capacity(fields.len()), Vec::new());
    for same_name in fields.chunk_by(|a, b| parts(a).0 == parts(b).0) {
        let is_unique = same_name[1..].iter().all(|other| parts(other).1 == parts(&same_name[0]).1);
        if is_unique { &mut unique } else { &mut ambiguous }.push(same_name[0].clone());
    }
    *fields = unique;
    ambiguous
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
