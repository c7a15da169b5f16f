//! Fits values into the attributes of an event, and marks those that only the payload has.
//!
//! To a filter, such a value is absent. The markers let a right tell it from a value that does not exist.

use super::encoded_size;
use super::shape::DEAD_LETTER_PREFIX;
use crate::{Event, EventError, Limit, Limits, ValueRef};
use enroute_tables::Order;

/// An event that needs more markers gets only [`Event::HIDDEN`].
const MAX_MARKERS: usize = 32;
/// A marker has at most this much of a member's name. A warning keeps more than that of a long name.
const MAX_MARKED_NAME_BYTES: usize = 32;
/// Markers can displace values, which then need markers too. This limits the repetitions.
const MAX_ROUNDS: usize = 4;
/// The largest encoded size of a value that is preferred because its name has no digit.
const MAX_PREFERRED_BYTES: usize = 256;
const MARK: ValueRef<'static> = ValueRef::Bool(true);

pub(super) type Attribute<'a> = (&'a str, ValueRef<'a>);

impl Event {
    /// The attribute that marks an event in which any field may be only in the JSON payload, where filters cannot see
    /// it. If there are few such fields, each has its [own marker](Event::hidden_marker) instead.
    pub const HIDDEN: &str = "enroute.hidden";

    /// Returns the attribute that marks an event in which this field may be only in the payload. All fields of a
    /// top-level member share one marker: that of `user.notes` is `enroute.hidden.user`.
    pub fn hidden_marker(field: &str) -> String {
        let member = top_level_member(field);
        format!("{}.{}", Event::HIDDEN, &member[..member.floor_char_boundary(MAX_MARKED_NAME_BYTES)])
    }
}

/// Returns `a` for `a`, `a.b` and `a[]`.
pub(super) fn top_level_member(name: &str) -> &str {
    name.split(['.', '[']).next().unwrap_or(name)
}

/// Returns whether a name is that of a marker, also of the original event in a dead letter.
pub(super) fn is_marker(name: &[u8]) -> bool {
    let name = name.strip_prefix(DEAD_LETTER_PREFIX.as_bytes()).unwrap_or(name);
    matches!(name.strip_prefix(Event::HIDDEN.as_bytes()), Some([] | [b'.', ..]))
}

/// The values that compete for the attributes of one event. Their names are distinct.
#[derive(Default)]
pub(super) struct Candidates<'a> {
    /// Attributes that the payload does not have, and that are therefore never left out.
    pub(super) required: Vec<Attribute<'a>>,
    pub(super) optional: Vec<Attribute<'a>>,
    /// The names of the values that cannot be attributes.
    pub(super) hidden: Vec<&'a str>,
    /// Whether the payload may have further values, whose names are unknown.
    pub(super) has_unknown: bool,
    /// Whether arrays get only the space that scalars leave.
    pub(super) prefers_scalars: bool,
}

impl<'a> Candidates<'a> {
    /// Encodes the values that fit, and markers for the others. Also returns the names of those that did not fit.
    pub(super) fn encode(mut self, payload: &[u8], limits: &Limits) -> Result<(Event, Vec<&'a str>), EventError> {
        // Among too many fields, those that identify the event are rarely the numbered ones.
        let are_many = limits.check(Limit::Attributes, self.required.len() + self.optional.len()).is_err();
        self.optional.order_by_key(|&(name, value)| {
            let size = encoded_size(name, value);
            let is_minor = are_many && (size > MAX_PREFERRED_BYTES || name.bytes().any(|byte| byte.is_ascii_digit()));
            (self.prefers_scalars && name.ends_with(Event::ARRAY_SUFFIX), is_minor, size, name)
        });
        let markers = self.markers(limits).unwrap_or_else(|| vec![Event::HIDDEN.to_owned()]);
        let (mut attributes, left_out) = self.select(&markers, limits);
        for marker in &markers {
            if attributes.iter().all(|(name, _)| name != marker) {
                attributes.push((marker, MARK));
            }
        }
        Ok((Event::encode(&mut attributes, payload, limits)?, left_out))
    }

    /// Returns `None` if the hidden values cannot be marked individually.
    fn markers(&self, limits: &Limits) -> Option<Vec<String>> {
        if self.has_unknown {
            return None;
        }
        let mut markers = Vec::new();
        for _ in 0..MAX_ROUNDS {
            let (count, (_, left_out)) = (markers.len(), self.select(&markers, limits));
            for name in self.hidden.iter().chain(&left_out).filter(|name| !name.is_empty()) {
                let marker = Event::hidden_marker(name);
                if !markers.contains(&marker) {
                    markers.push(marker);
                }
                if markers.len() > MAX_MARKERS {
                    return None;
                }
            }
            if markers.len() == count {
                return Some(markers);
            }
        }
        None
    }

    /// Returns the values that fit beside these markers, and the names of the others.
    fn select(&self, markers: &[String], limits: &Limits) -> (Vec<Attribute<'a>>, Vec<&'a str>) {
        let (mut kept, mut left_out) = (self.required.clone(), Vec::new());
        let mut bytes: usize = kept.iter().map(|&(name, value)| encoded_size(name, value)).sum();
        bytes += markers.iter().map(|marker| encoded_size(marker, MARK)).sum::<usize>();
        for &(name, value) in &self.optional {
            let size = encoded_size(name, value);
            if kept.len() + markers.len() < limits.maximum(Limit::Attributes)
                && bytes + size <= limits.maximum(Limit::AttributeData)
            {
                bytes += size;
                kept.push((name, value));
            } else {
                left_out.push(name);
            }
        }
        (kept, left_out)
    }
}
