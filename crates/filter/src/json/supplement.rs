//! The values that a subscriber would miss if it read only the attributes of an event.
//!
//! These are the fields of a large document, [hidden](super::hidden) values, the digits of rounded numbers, and a long
//! text. Output adds them to the attributes, so a consumer never acknowledges what it was not shown.

use super::expand::{Additions, Marks, attribute};
use super::payload::{Field, without_suffix};
use super::shape::DEAD_LETTER_PREFIX;
use super::{array, digits};
use crate::{Event, PayloadFields, RawValue, Value, ValueRef};
use std::collections::BTreeMap;

/// The attribute of every dead letter.
const FAILED: &str = "enroute.failed";

/// A value from the payload.
#[derive(Debug)]
pub(crate) enum Extra {
    Scalar(Value),
    /// An array, or a number or an object that no attribute holds.
    Json(String),
}

/// The values by name. Each replaces the attribute of its name, or the array.
pub(crate) type Supplement = BTreeMap<String, Extra>;

/// A value of the whole event.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shown<'a> {
    Attribute(ValueRef<'a>),
    Json(&'a str),
}

impl Event {
    /// Returns whether the payload may have a value that filters or keys read. This is internal to Enroute's crates.
    #[doc(hidden)]
    pub fn has_values_in_payload(&self) -> bool {
        self.is_expandable() || self.long_text("").is_some() || self.may_have_rounded_number()
    }

    /// Passes the value that identifies an event by an attribute to `read`. That is the value that filters see, but a
    /// rounded number is the string of its digits, so that different ids stay different. This is internal to Enroute's
    /// crates.
    #[doc(hidden)]
    #[inline]
    pub fn read_key<T>(&self, name: &str, read: impl FnOnce(ValueRef<'_>) -> T) -> Option<T> {
        let seen = self.expanded_at(name);
        match seen.get(name)? {
            ValueRef::Float(_) if let Some(digits) = self.rounded_numbers().remove(name) => {
                Some(read(ValueRef::String(&digits)))
            }
            value => Some(read(value)),
        }
    }

    /// Returns the digits of the numbers that filters see rounded, by name. This is internal to Enroute's crates.
    #[doc(hidden)]
    pub fn rounded_numbers(&self) -> BTreeMap<String, String> {
        let supplement = if self.may_have_rounded_number() { self.supplement() } else { Supplement::new() };
        let number = |(name, extra)| match extra {
            Extra::Json(json) if !json.starts_with(['[', '{', '"']) => Some((name, json)),
            Extra::Json(_) | Extra::Scalar(_) => None,
        };
        supplement.into_iter().filter_map(number).collect()
    }

    fn may_have_rounded_number(&self) -> bool {
        let has_numbers = || {
            let mut attributes = self.raw_attributes();
            attributes.any(|(name, value)| matches!(value, RawValue::Float(_)) || name.as_bytes().ends_with(b"]"))
        };
        let first = self.payload_bytes().trim_ascii_start().first();
        // The last is the first byte of a byte-order mark.
        matches!(first, Some(b'{' | b'[' | b'-' | b'0'..=b'9' | 0xef))
            && (self.is_expandable() || has_numbers())
            && digits::may_have_rounded(self.payload_bytes())
    }

    /// See the [module documentation](self). This is cheap unless there are such values.
    #[inline]
    pub(crate) fn supplement(&self) -> Supplement {
        if self.has_payload() { self.read_supplement() } else { Supplement::new() }
    }

    fn read_supplement(&self) -> Supplement {
        let marks = Marks::of(self);
        let unmarked = || if self.get(FAILED).is_some() { DEAD_LETTER_PREFIX } else { "" };
        let prefix = marks.as_ref().map_or_else(unmarked, |marks| marks.prefix);
        let mut extras = Extras { event: self, prefix, supplement: Supplement::new() };
        // Filters read the payload of a large document only as JSON.
        if !self.is_expandable()
            && let Some(text) = self.long_text(prefix)
        {
            extras.add_text(text);
        } else if marks.is_some() || self.may_have_rounded_number() {
            extras.add_payload(marks.as_ref());
        }
        extras.supplement
    }

    /// Returns the attributes without the shape and the markers, and the supplement, sorted by name.
    pub(crate) fn shown<'a>(&'a self, supplement: &'a Supplement) -> Vec<(&'a str, Shown<'a>)> {
        let is_replaced = |name: &str, value: ValueRef<'_>| {
            supplement.contains_key(name) || value.as_str().is_some() && supplement.contains_key(without_suffix(name))
        };
        let own = self.visible_attributes().into_iter().filter(|&(name, value)| !is_replaced(name, value));
        let mut shown: Vec<_> = own.map(|(name, value)| (name, Shown::Attribute(value))).collect();
        shown.extend(supplement.iter().map(|(name, extra)| match extra {
            Extra::Scalar(value) => (name.as_str(), Shown::Attribute(value.as_ref())),
            Extra::Json(json) => (name.as_str(), Shown::Json(json)),
        }));
        if !supplement.is_empty() {
            enroute_collections::Order::order_by_key(&mut shown[..], |&(name, _)| name);
        }
        shown
    }
}

struct Extras<'e> {
    event: &'e Event,
    /// The prefix that the payload's fields have as attributes.
    prefix: &'static str,
    supplement: Supplement,
}

impl Extras<'_> {
    fn add_text(&mut self, text: Value) {
        let own = attribute(self.event, self.prefix, PayloadFields::VALUE);
        // A short text with much padding has its attribute.
        if own == Some(text.as_ref()) {
            return self.add_payload(None);
        }
        let digits = matches!(text, Value::Float(_)).then(|| PayloadFields::text(self.event.payload_bytes())).flatten();
        let name = [if own.is_some() { PayloadFields::RENAMED } else { "" }, PayloadFields::VALUE].concat();
        self.add(&name, digits.map_or(Extra::Scalar(text), |digits| Extra::Json(digits.into())));
    }

    fn add_payload(&mut self, marks: Option<&Marks<'_>>) {
        let Some(text) = PayloadFields::text(self.event.payload_bytes()) else { return };
        let payload = match PayloadFields::of_json(text, &|_| true) {
            Ok(payload) => payload,
            Err(text) => {
                let value = PayloadFields::scalar(&text);
                let exact = matches!(value, Value::Float(_)).then_some(&*text);
                return self.restore_digits(Field {
                    name: PayloadFields::VALUE,
                    value: value.as_ref(),
                    is_array: false,
                    exact,
                });
            }
        };
        payload.fields().for_each(|field| self.restore_digits(field));
        let Some(marks) = marks else { return };
        if payload.has_unknown() {
            let text = PayloadFields::text(self.event.payload_bytes()).unwrap_or_default();
            self.add(PayloadFields::VALUE, Extra::Scalar(text.into_owned().into()));
        }
        let Some(additions) = Additions::of(self.event, self.prefix, &payload) else { return };
        for (name, field) in additions.fields.iter().chain(&additions.unusable).filter(|it| marks.covers(it.1.name)) {
            let name = &name[self.prefix.len()..];
            self.add(if field.is_array { without_suffix(name) } else { name }, extra(field));
        }
        // Under their own names, these could pass for an address or an instruction.
        for field in additions.metadata.iter().filter(|field| marks.covers(field.name)) {
            self.add(&[PayloadFields::RENAMED, without_suffix(field.name)].concat(), extra(field));
        }
        for (name, json) in payload.hidden().filter(|(name, _)| marks.covers(name)) {
            let prefix = if super::expand::is_metadata(name) { PayloadFields::RENAMED } else { "" };
            self.add(&[prefix, name].concat(), hidden_extra(json));
        }
    }

    /// Replaces the attribute that has the rounded value of a field.
    fn restore_digits(&mut self, field: Field<'_>) {
        let Some(exact) = field.exact else { return };
        for name in [field.name, &[PayloadFields::RENAMED, field.name].concat()] {
            if attribute(self.event, self.prefix, name) == Some(field.value) {
                self.supplement.insert([self.prefix, without_suffix(name)].concat(), Extra::Json(exact.to_owned()));
            }
        }
    }

    /// Adds a value, unless an attribute, an array or an earlier value has its name.
    fn add(&mut self, name: &str, extra: Extra) {
        let has = |name: &str| attribute(self.event, self.prefix, name).is_some();
        if !has(name) && !has(&array::attribute_name(name)) {
            self.supplement.entry([self.prefix, name].concat()).or_insert(extra);
        }
    }
}

fn extra(field: &Field<'_>) -> Extra {
    match (field.exact, field.value) {
        (Some(exact), _) => Extra::Json(exact.to_owned()),
        (None, ValueRef::String(array)) if field.is_array => Extra::Json(array.to_owned()),
        (None, value) => Extra::Scalar(value.to_value()),
    }
}

/// A value that common parsers would refuse, such as `1e999`, becomes the string of its JSON.
fn hidden_extra(json: &str) -> Extra {
    let compact: String = array::tokens(json).collect();
    match serde_json::from_str::<serde_json::Value>(json) {
        Ok(_) => Extra::Json(compact),
        Err(_) => Extra::Scalar(compact.into()),
    }
}
