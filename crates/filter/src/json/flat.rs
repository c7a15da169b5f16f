//! Encodes a record as attributes without a shape.
//!
//! If the attributes would lose a value, the record becomes a large [document](super::document).

use super::hidden::{Attribute, Candidates};
use super::{Fields, Flattener, JsonError, JsonEvent, Strictness, duplicate, encoded_size};
use crate::{Event, Limit, Limits, ValueRef};
use enroute_collections::Order;
use std::mem::take;

/// A string of this many bytes gives way to the other values of its record.
const LONG_STRING_BYTES: usize = 4 << 10;

impl Flattener<'_, '_> {
    /// Encodes the fields that were collected from `text`. If there is a `payload`, it stands in for the text.
    pub(super) fn into_flat(mut self, text: &str, payload: Option<&[u8]>) -> Result<JsonEvent, JsonError> {
        self.fields.check_valueless()?;
        let limits = &self.reader.limits;
        let (leaves, arrays) = (take(&mut self.fields.leaves), take(&mut self.fields.arrays));
        let scalars = || leaves.iter().map(|(name, leaf)| (name.as_ref(), leaf.as_value()));
        let arrays = || arrays.iter().map(|(name, text)| (name.as_str(), ValueRef::String(text)));
        let needs_markers = payload.is_some() && !self.fields.hidden.is_empty();
        let all = || Event::encode(&mut Vec::from_iter(scalars().chain(arrays())), payload.unwrap_or_default(), limits);
        if !self.fields.needs_payload
            && !needs_markers
            && let Ok(event) = all()
        {
            return Ok(JsonEvent { event, warnings: self.fields.warnings });
        }

        let mut optional = Vec::from_iter(scalars());
        if self.strictness != Strictness::Lenient {
            Event::encode(&mut optional.clone(), &[], limits)?;
        } else if let Some(name) = duplicate(&mut Vec::from_iter(scalars().map(|(name, _)| name))) {
            return Err(JsonError::Duplicate((*name).to_owned()));
        }
        // Only the general marker can stand for an empty name.
        let has_unknown = optional.extract_if(.., |(name, _)| name.is_empty()).count() > 0;
        if has_unknown {
            self.hide_unnamed()?;
        }
        let poses_as_array = optional.iter().any(|(name, _)| name.ends_with(Event::ARRAY_SUFFIX));
        let mut left_out = remove_long_strings(&mut optional, limits);
        let long_arrays = add_arrays(&mut optional, arrays().collect(), limits);
        if let Some((name, _)) = long_arrays.first().filter(|_| self.reader.strict) {
            return Err(JsonError::Array(super::payload::without_suffix(name).to_owned()));
        }
        left_out.extend(long_arrays);
        let is_from_payload = !poses_as_array && payload.is_none_or(|payload| payload == text.as_bytes());
        let candidates = Candidates {
            optional,
            left_out,
            has_unknown,
            prefers_scalars: true,
            is_from_payload,
            ..Candidates::default()
        };
        self.into_large(candidates, text, payload)
    }

    /// Encodes the fields of an array's element, to which the limits of an event do not apply.
    pub(super) fn into_element(mut self) -> Option<Event> {
        self.fields.check_valueless().ok()?;
        let scalars = self.fields.leaves.iter().map(|(name, leaf)| (name.as_ref(), leaf.as_value()));
        let arrays = self.fields.arrays.iter().map(|(name, text)| (name.as_str(), ValueRef::String(text)));
        Event::oversized(&mut Vec::from_iter(scalars.chain(arrays)))
    }
}

impl Fields<'_> {
    /// Duplicate names are also an error among fields that produce no attribute of their own name.
    fn check_valueless(&mut self) -> Result<(), JsonError> {
        if let Some(name) = duplicate(&mut self.valueless) {
            return Err(JsonError::Duplicate(name.to_string()));
        }
        match self.leaves.iter().find(|(name, _)| self.valueless.binary_search(name).is_ok()) {
            Some((name, _)) => Err(JsonError::Duplicate(name.to_string())),
            None => Ok(()),
        }
    }
}

fn total_size(attributes: &[Attribute<'_>]) -> usize {
    attributes.iter().map(|&(name, value)| encoded_size(name, value)).sum()
}

/// Removes the longest strings, as few as necessary, if the attributes exceed the size limit.
fn remove_long_strings<'a>(attributes: &mut Vec<Attribute<'a>>, limits: &Limits) -> Vec<Attribute<'a>> {
    let mut removed = Vec::new();
    while attributes.len() <= limits.maximum(Limit::Attributes)
        && total_size(attributes) > limits.maximum(Limit::AttributeData)
        && let lengths = attributes.iter().map(|(_, value)| value.as_str().map_or(0, str::len)).enumerate()
        && let Some((longest, LONG_STRING_BYTES..)) = lengths.max_by_key(|&(_, bytes)| bytes)
    {
        removed.push(attributes.swap_remove(longest));
    }
    removed
}

/// Gives arrays the space that the scalars leave, shortest first, and returns those that do not fit.
fn add_arrays<'a>(
    attributes: &mut Vec<Attribute<'a>>,
    mut arrays: Vec<Attribute<'a>>,
    limits: &Limits,
) -> Vec<Attribute<'a>> {
    let mut bytes = total_size(attributes);
    arrays.order_by_key(|&(name, text)| (encoded_size(name, text), name));
    arrays.retain(|&(name, text)| {
        let fits = attributes.len() < limits.maximum(Limit::Attributes)
            && bytes + encoded_size(name, text) <= limits.maximum(Limit::AttributeData)
            && attributes.iter().all(|(other, _)| *other != name);
        if fits {
            bytes += encoded_size(name, text);
            attributes.push((name, text));
        }
        !fits
    });
    arrays
}
