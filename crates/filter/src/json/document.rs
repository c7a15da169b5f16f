//! Reads a JSON object as a document, which subscribers can restore whole.
//!
//! A document is normally stored as its attributes and a [shape](super::shape). If the attributes would lose a value,
//! the text is the payload instead, there is no shape, and the attributes are those that can be represented and fit.
//! The others are [marked](super::hidden).

use super::hidden::Candidates;
use super::payload::without_suffix;
use super::{Flattener, JsonError, JsonEvent, JsonReader, JsonWarning, Strictness, Target, array, shape};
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
        match Flattener::new(&JsonReader::default(), None, Strictness::Lenient, Target::Document).read(text, None) {
            Ok(read) => Ok(read.event),
            Err(JsonError::Syntax(error)) => Err(explain_syntax_error(error, text).into()),
            Err(error) => Err(error),
        }
    }
}

/// Refuses an oversized record before its members are collected.
pub(super) fn check_size(text: &str) -> Result<(), JsonError> {
    let limits = Limits::default();
    if limits.check(Limit::Payload, text.len()).is_err() {
        limits.check(Limit::Payload, array::tokens(text).map(str::len).sum())?;
    }
    Ok(())
}

impl Flattener<'_, '_> {
    /// Encodes the fields that were collected from `text` as a document. It gets `payload` unless it needs the text.
    pub(super) fn into_document(mut self, text: &str, payload: Option<&[u8]>) -> Result<JsonEvent, JsonError> {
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

        if !self.fields.needs_payload && !names.contains(&Event::SHAPE) {
            let shape = shape::encode(&self.fields.steps, &names);
            let mut shaped = attributes.clone();
            shaped.push((Event::SHAPE, ValueRef::String(&shape)));
            // This fails only if the attributes and the shape do not fit.
            if let Ok(event) = Event::encode(&mut shaped, &[], limits) {
                let event = payload.map_or(Ok(event.clone()), |payload| event.with_payload(payload, limits))?;
                return Ok(JsonEvent { event, warnings: self.fields.warnings });
            }
        }
        self.into_large(Candidates { optional: attributes, is_from_payload: true, ..Candidates::default() }, text, None)
    }

    /// Encodes the candidates that fit, with `payload` or else with the text.
    pub(super) fn into_large(
        self,
        candidates: Candidates<'_>,
        text: &str,
        payload: Option<&[u8]>,
    ) -> Result<JsonEvent, JsonError> {
        let limits = &self.reader.limits;
        let mut json = self.repaired.map_or(Cow::Borrowed(text), |repaired| repaired.with_nulls().into());
        if limits.check(Limit::Payload, json.len()).is_err() {
            json = Cow::Owned(array::tokens(&json).collect());
        }
        let candidates = Candidates { hidden: self.fields.hidden.iter().map(String::as_str).collect(), ..candidates };
        let (event, unseen) = candidates.encode(payload.unwrap_or(json.as_bytes()), limits)?;
        let mut warnings = self.fields.warnings;
        warnings.extend(unseen.into_iter().rev().map(|name| JsonWarning::PayloadOnly {
            attribute: without_suffix(name).to_owned(),
            cause: "it does not fit in the attributes",
        }));
        Ok(JsonEvent { event, warnings })
    }

    /// Removes the attributes whose names are empty, ambiguous or reserved.
    fn remove_unusable(&mut self, attributes: &mut Vec<(&str, ValueRef<'_>)>) -> Result<(), JsonError> {
        attributes.order_by_key(|&(name, _)| name);
        let mut usable = Vec::with_capacity(attributes.len());
        for same_name in attributes.chunk_by(|a, b| a.0 == b.0) {
            match *same_name {
                [("", _)] => self.hide_unnamed()?,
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

    pub(super) fn hide_unnamed(&mut self) -> Result<(), JsonError> {
        self.hide("", "an attribute needs a name")
    }

    /// Reports a value that cannot be an attribute because of its name.
    pub(super) fn hide(&mut self, name: &str, cause: &'static str) -> Result<(), JsonError> {
        self.fields.hidden.push(name.to_owned());
        let error = serde::de::Error::custom(format!("{name:?} cannot be an attribute: {cause}"));
        self.keep_in_payload(name, cause, JsonError::Syntax(error))
    }
}
