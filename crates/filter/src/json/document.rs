//! Reads a JSON object as a document, which subscribers can restore whole.
//!
//! A document is normally stored as its attributes and a [shape](super::shape). If the attributes would lose a value,
//! the text is the payload instead, there is no shape, and the attributes are those that can be represented and fit.
//! The others are [marked](super::hidden).

use super::hidden::Candidates;
use super::{Fields, Flattener, JsonError, JsonEvent, JsonReader, JsonWarning, Strictness, Target, array, shape};
use super::{encoded_size, explain_syntax_error};
use crate::{Event, Limit, Limits, ValueRef};
use enroute_collections::Order;
use std::borrow::Cow;

impl Event {
    /// Creates an event from a JSON object, so that [`Event::to_document`] returns an equal JSON value with the same
    /// key order. Filters see the scalars under dotted names, and the arrays.
    ///
    /// If attributes cannot hold every value, as in a document of more than 64 KiB, the text becomes the payload, and
    /// filters read the other values from there. [`Event::hidden_warning`] names any that they cannot read.
    /// [`JsonEvents::read_document`](crate::JsonEvents::read_document) can also read timestamps.
    ///
    /// ```
    /// # use enroute_filter::{Event, Filter};
    /// let text = r#"{"order":17,"tags":["rush"],"customer":{"tier":"gold","phone":null}}"#;
    /// let event = Event::from_document(text)?;
    /// assert!("customer.tier = 'gold'".parse::<Filter>()?.matches(&event));
    /// assert_eq!(event.to_document(), text);
    /// assert_eq!(event.to_json(), r#"{"customer.tier":"gold","order":17,"tags":["rush"]}"#);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the text is not a JSON object, has a key twice in an object outside arrays, is nested more than 64
    /// deep, or has more than 1 MiB without its white space.
    pub fn from_document(text: &str) -> Result<Event, JsonError> {
        let text = text.trim_start_matches('\u{feff}');
        match JsonReader::default().attempt(text, None, Strictness::Lenient, Target::Document) {
            Ok(read) => Ok(read.event),
            Err(JsonError::Syntax(error)) => Err(explain_syntax_error(error, text).into()),
            Err(error) => Err(error),
        }
    }
}

/// Refuses an oversized document before its members are collected.
pub(super) fn check_size(text: &str) -> Result<(), JsonError> {
    let limits = Limits::default();
    if limits.check(Limit::Payload, text.len()).is_err() {
        limits.check(Limit::Payload, array::tokens(text).map(str::len).sum())?;
    }
    Ok(())
}

impl Flattener<'_, '_> {
    /// Encodes the fields that were collected from `text` as a document.
    pub(super) fn into_document(mut self, text: &str) -> Result<JsonEvent, JsonError> {
        let limits = &self.reader.limits;
        let leaves = std::mem::take(&mut self.fields.leaves);
        let mut attributes: Vec<_> = leaves.iter().map(|(name, leaf)| (name.as_ref(), leaf.as_value())).collect();
        let names: Vec<&str> = attributes.iter().map(|(name, _)| *name).collect();
        self.remove_unusable(&mut attributes)?;
        if self.strictness != Strictness::Lenient {
            limits.check(Limit::Attributes, attributes.len())?;
            limits
                .check(Limit::AttributeData, attributes.iter().map(|&(name, value)| encoded_size(name, value)).sum())?;
        }

        let hidden = self.fields.hidden_names();
        let Fields { steps, mut warnings, mut needs_payload, .. } = self.fields;
        for warning in &mut warnings {
            needs_payload |= warning.restate_for_document();
        }
        let left_out = warnings.iter().filter(|warning| warning.is_dropped()).count();
        if !needs_payload && !names.contains(&Event::SHAPE) {
            let shape = shape::encode(&steps, &names);
            let mut shaped = attributes.clone();
            shaped.push((Event::SHAPE, ValueRef::String(&shape)));
            // This fails only if the attributes and the shape do not fit.
            if let Ok(event) = Event::encode(&mut shaped, &[], limits) {
                return Ok(JsonEvent { event, arrays: 0, left_out, warnings, hidden: Vec::new() });
            }
        }
        let mut payload = self.repaired.map_or(Cow::Borrowed(text), |repaired| repaired.with_nulls().into());
        if limits.check(Limit::Payload, payload.len()).is_err() {
            payload = Cow::Owned(array::tokens(&payload).collect());
        }
        let hidden = hidden.iter().map(String::as_str).collect();
        let candidates = Candidates { optional: attributes, hidden, ..Candidates::default() };
        let (event, too_long) = candidates.encode(payload.as_bytes(), limits)?;
        warnings.extend(too_long.into_iter().rev().map(|name| JsonWarning::PayloadOnly {
            attribute: name.strip_suffix(Event::ARRAY_SUFFIX).unwrap_or(name).to_owned(),
            cause: "it does not fit in the attributes",
        }));
        Ok(JsonEvent { event, arrays: 0, left_out, warnings, hidden: Vec::new() })
    }

    /// Removes the attributes whose names are empty, ambiguous or reserved.
    fn remove_unusable(&mut self, attributes: &mut Vec<(&str, ValueRef<'_>)>) -> Result<(), JsonError> {
        attributes.order_by_key(|&(name, _)| name);
        let mut usable = Vec::with_capacity(attributes.len());
        for same_name in attributes.chunk_by(|a, b| a.0 == b.0) {
            match *same_name {
                [("", _)] => self.hide("", "an attribute needs a name")?,
                [(Event::SHAPE, ValueRef::String(text))] if text.trim_start().starts_with('[') => {
                    self.hide(Event::SHAPE, "the name is reserved")?
                }
                [attribute] => usable.push(attribute),
                _ => self.hide(same_name[0].0, "two fields have this dotted name")?,
            }
        }
        *attributes = usable;
        Ok(())
    }

    /// Reports a value that only the payload will have.
    pub(super) fn hide(&mut self, name: &str, cause: &'static str) -> Result<(), JsonError> {
        if self.strictness != Strictness::Lenient {
            let message = format!("{name:?} cannot be an attribute: {cause}");
            return Err(JsonError::Syntax(serde::de::Error::custom(message)));
        }
        self.fields.warnings.push(JsonWarning::PayloadOnly { attribute: name.to_owned(), cause });
        Ok(())
    }
}
