//! Fits values into the attributes of an event, and marks those that only the payload has.
//!
//! A marker is `FALSE` if filters [read its values from the payload](super::expand), and `TRUE` if one of them is hidden.
//! To a filter, a hidden value is absent. The markers let a right tell it from a value that does not exist.

use super::array::attribute_name;
use super::expand::{Read, is_metadata};
use super::payload::{warning, without_suffix};
use super::shape::DEAD_LETTER_PREFIX;
use super::{PayloadFields, encoded_size};
use crate::{Event, EventError, Limit, Limits, RawValue, ValueRef};
use enroute_collections::Order;
use std::collections::BTreeSet;

/// An event that needs more markers gets only [`Event::HIDDEN`].
pub(super) const MAX_MARKERS: usize = 32;
/// A marker has at most this much of a member's name. A warning keeps more than that of a long name.
const MAX_MARKED_NAME_BYTES: usize = 32;
/// Markers can displace values, which then need markers too. This limits the repetitions.
const MAX_ROUNDS: usize = 4;
/// The largest encoded size of a value that is preferred for its name.
const MAX_PREFERRED_BYTES: usize = 256;
/// The expansion of fewer names and strings than this cannot exceed its limit.
const SAFELY_EXPANDED_BYTES: usize = 4 << 20;
const MARK: ValueRef<'static> = ValueRef::Bool(false);

pub(super) type Attribute<'a> = (&'a str, ValueRef<'a>);

impl Event {
    /// The attribute that marks an event in which any field may be only in the JSON payload. If there are few such
    /// fields, each has its own marker, `enroute.hidden.NAME`. A marker is `true` if filters cannot see one of
    /// its fields, and `false` if they read all of them from the payload.
    pub const HIDDEN: &str = "enroute.hidden";

    /// Returns the attribute that marks an event in which this field may be only in the payload. All fields of a
    /// top-level member share one marker: that of `user.notes` is `enroute.hidden.user`. This is internal to
    /// Enroute's crates.
    #[doc(hidden)]
    pub fn hidden_marker(field: &str) -> String {
        [Event::HIDDEN, ".", marked_member(field)].concat()
    }

    /// Returns whether the JSON payload has a value that filters cannot see, such as a number beyond the range of a
    /// float. The size of a document hides nothing.
    #[inline]
    pub fn has_hidden_values(&self) -> bool {
        self.has_payload() && self.hidden_members().next().is_some()
    }

    /// Describes the [hidden values](Event::has_hidden_values) for the publisher, if there are any.
    ///
    /// ```
    /// let event = enroute_filter::Event::from_document(r#"{"mass": 1e999}"#)?;
    /// assert!(event.hidden_warning().is_some_and(|warning| warning.contains("mass")));
    /// # Ok::<(), enroute_filter::JsonError>(())
    /// ```
    pub fn hidden_warning(&self) -> Option<String> {
        self.has_hidden_values().then(|| {
            let names: Vec<&str> = self.hidden_members().filter_map(|it| it.strip_prefix('.')).collect();
            warning(&names, false).unwrap_or_else(|| "filters cannot see some fields of the JSON payload".to_owned())
        })
    }

    /// Returns what follows [`Event::HIDDEN`] in each marker that is `true`.
    fn hidden_members(&self) -> impl Iterator<Item = &str> {
        let markers = self.attributes_from(Event::HIDDEN).filter(|(_, value)| matches!(value, RawValue::Bool(true)));
        markers.filter_map(|(name, _)| name.to_str().strip_prefix(Event::HIDDEN))
    }

    /// Returns the event without markers, and with the fields that they displaced. The stored digests of idempotency keys
    /// cover this form. This is internal to Enroute's crates.
    #[doc(hidden)]
    pub fn without_markers(&self) -> Event {
        let marks = |(name, _): &Attribute<'_>| name.starts_with(Event::HIDDEN);
        if !self.attributes().any(|attribute| marks(&attribute)) {
            return self.clone();
        }
        let (payload, limits) = (self.payload(), Limits::default());
        let bytes: usize = self.attributes().map(|(name, value)| encoded_size(name, value)).sum();
        let is_displaced = |&(name, value): &Attribute<'_>| {
            let lacks_room = self.attribute_count() >= limits.maximum(Limit::Attributes)
                || bytes + encoded_size(name, value) > limits.maximum(Limit::AttributeData);
            lacks_room && !name.is_empty() && self.get(name).is_none()
        };
        let read = PayloadFields::read(&payload).unwrap_or_default();
        let mut fields = Vec::from_iter(read.values());
        fields.order_by_key(|&(name, _)| name);
        let unique = fields.chunk_by(|a, b| a.0 == b.0).filter(|same_name| same_name.len() == 1).flatten();
        // This form does not prefer the fields that the payload cannot supply.
        let is_preferred = |&(name, value): &Attribute<'_>| {
            needs_attribute(name, value) && fields.binary_search_by(|field| field.0.cmp(name)).is_ok()
        };
        let (mut optional, required): (Vec<_>, _) = self.attributes().filter(|it| !marks(it)).partition(is_preferred);
        optional.extend(unique.copied().filter(is_displaced));
        let mut candidates = Candidates { required, optional, ..Candidates::default() };
        candidates.optional.order_by_key(|&(name, value)| (encoded_size(name, value), name));
        Event::encode(&mut candidates.select(&[], &limits).0, &payload, &limits).unwrap_or_else(|_| self.clone())
    }
}

/// Returns whether filters cannot read a field from the payload.
fn needs_attribute(name: &str, value: ValueRef<'_>) -> bool {
    matches!(value, ValueRef::Time(_)) || is_metadata(name)
}

/// Returns false if filters are sure to find a value of the payload under its name.
fn may_be_unseen(event: &Event, name: &str, value: ValueRef<'_>) -> bool {
    needs_attribute(name, value)
        || name.starts_with(PayloadFields::RENAMED)
        || name.starts_with("topic.l")
        || name.ends_with(Event::ARRAY_SUFFIX) && event.get(without_suffix(name)).is_some()
}

/// Returns `a` for `a`, `a.b` and `a[]`.
pub(super) fn top_level_member(name: &str) -> &str {
    &name[..name.bytes().position(|byte| matches!(byte, b'.' | b'[')).unwrap_or(name.len())]
}

/// Returns the part of a field's name that its marker has.
pub(super) fn marked_member(name: &str) -> &str {
    let member = top_level_member(name);
    &member[..member.floor_char_boundary(MAX_MARKED_NAME_BYTES)]
}

/// Returns whether there may be markers below a name.
pub(super) fn may_contain_markers(object: &str) -> bool {
    let name = object.strip_prefix(DEAD_LETTER_PREFIX).unwrap_or(object);
    name == "enroute" || DEAD_LETTER_PREFIX.strip_suffix('.') == Some(object) || is_marker(object.as_bytes())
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
    /// Values that are known not to fit.
    pub(super) left_out: Vec<Attribute<'a>>,
    /// The names of the values that cannot be attributes.
    pub(super) hidden: Vec<&'a str>,
    /// Whether the payload may have further values, whose names are unknown.
    pub(super) has_unknown: bool,
    /// Whether arrays get only the space that scalars leave.
    pub(super) prefers_scalars: bool,
    /// Whether the values were read from the payload, and only those of arrays have names that end in `[]`.
    pub(super) is_from_payload: bool,
}

impl<'a> Candidates<'a> {
    /// Encodes the values that fit, and markers for the others. Also returns the names of the optional values that
    /// filters cannot see.
    pub(super) fn encode(mut self, payload: &[u8], limits: &Limits) -> Result<(Event, Vec<&'a str>), EventError> {
        let all = || self.required.iter().chain(&self.optional).chain(&self.left_out);
        let bytes: usize = all().map(|&(name, value)| encoded_size(name, value)).sum();
        let fits = all().count() <= limits.maximum(Limit::Attributes) && bytes <= limits.maximum(Limit::AttributeData);
        if fits && self.left_out.is_empty() && self.hidden.is_empty() && !self.has_unknown {
            self.optional.append(&mut self.required);
            return Ok((Event::encode(&mut self.optional, payload, limits)?, Vec::new()));
        }
        self.order_by_priority(limits);
        let markers = self.markers(limits).unwrap_or_else(|| vec![Event::HIDDEN.to_owned()]);
        let (mut attributes, mut left_out) = self.select(&markers, limits);
        for marker in &markers {
            if attributes.iter().all(|(name, _)| name != marker) {
                attributes.push((marker, MARK));
            }
        }
        let event = Event::encode(&mut attributes, payload, limits)?;
        left_out.append(&mut self.left_out);
        // Only the expansion itself shows reliably what filters will see.
        let seen = if self.is_from_payload && event.is_expandable() && bytes <= SAFELY_EXPANDED_BYTES {
            left_out.retain(|&(name, value)| may_be_unseen(&event, name, value));
            let arrays = Vec::from_iter(self.hidden.iter().map(|name| attribute_name(name)));
            let hidden = self.hidden.iter().copied().chain(arrays.iter().map(String::as_str));
            event.expanded_for(hidden.chain(left_out.iter().map(|it| it.0)).map(Read::Attribute)).into_owned()
        } else {
            event.expanded().into_owned()
        };
        let unseen: Vec<&str> = left_out.iter().filter(|it| seen.get(it.0) != Some(it.1)).map(|it| it.0).collect();
        let is_missing =
            |name: &&&str| !name.is_empty() && seen.get(name).or(seen.get(&attribute_name(name))).is_none();
        let names = self.hidden.iter().filter(is_missing).chain(&unseen);
        let hiding: BTreeSet<String> = names.map(|name| Event::hidden_marker(name)).collect();
        if hiding.is_empty() && !self.has_unknown {
            return Ok((event, unseen));
        }
        for (name, value) in &mut attributes {
            if *value == MARK && (*name == Event::HIDDEN || hiding.contains(*name)) {
                *value = ValueRef::Bool(true);
            }
        }
        Ok((Event::encode(&mut attributes, payload, limits)?, unseen))
    }

    /// Orders the optional values, and leaves out those that too many others precede.
    fn order_by_priority(&mut self, limits: &Limits) {
        let is_array = |name: &str| name.ends_with(Event::ARRAY_SUFFIX);
        let scalars = self.required.len() + self.optional.iter().filter(|(name, _)| !is_array(name)).count();
        // Among too many scalars, those that identify a message are rarely the numbered ones. A document keeps its
        // shortest values regardless, because existing filters and producer digests depend on that choice.
        let are_many = self.prefers_scalars && limits.check(Limit::Attributes, scalars).is_err();
        let taken: BTreeSet<&str> = self.required.iter().map(|(name, _)| *name).collect();
        let is_renamed = |name: &str| {
            let own = name.strip_prefix(PayloadFields::RENAMED).filter(|_| !taken.is_empty());
            own.is_some_and(|own| taken.contains(own) || is_metadata(own))
        };
        let mut classes: [Vec<(usize, Attribute<'a>)>; 8] = Default::default();
        for (name, value) in self.optional.drain(..) {
            let size = encoded_size(name, value);
            let is_minor = are_many && (size > MAX_PREFERRED_BYTES || name.bytes().any(|byte| byte.is_ascii_digit()));
            let is_needed = size <= MAX_PREFERRED_BYTES && (needs_attribute(name, value) || is_renamed(name));
            let demotions = [self.prefers_scalars && is_array(name), !is_needed, is_minor];
            classes[demotions.into_iter().fold(0, |class, it| 2 * class + usize::from(it))].push((size, (name, value)));
        }
        let most = limits.maximum(Limit::Attributes);
        let key = |&(size, (name, _)): &(usize, Attribute<'a>)| (size, name);
        for mut class in classes {
            if class.len() > most {
                class.select_nth_unstable_by_key(most, key);
                self.left_out.extend(class.drain(most..).map(|(_, attribute)| attribute));
            }
            class.order_by_key(key);
            self.optional.extend(class.into_iter().map(|(_, attribute)| attribute));
        }
    }

    /// Returns `None` if the hidden values cannot be marked individually.
    fn markers(&self, limits: &Limits) -> Option<Vec<String>> {
        if self.has_unknown {
            return None;
        }
        let (mut members, mut markers) = (Vec::new(), Vec::new());
        let mut certain = self.hidden.iter().copied().chain(self.left_out.iter().map(|&(name, _)| name));
        for _ in 0..MAX_ROUNDS {
            let displaced = self.select(&markers, limits).1.into_iter().map(|(name, _)| name);
            for member in certain.by_ref().chain(displaced).filter(|name| !name.is_empty()).map(marked_member) {
                if !members.contains(&member) {
                    members.push(member);
                }
                if members.len() > MAX_MARKERS {
                    return None;
                }
            }
            if members.len() == markers.len() {
                return Some(markers);
            }
            markers = members.iter().map(|member| Event::hidden_marker(member)).collect();
        }
        None
    }

    /// Returns the values that fit beside these markers, and the others.
    fn select(&self, markers: &[String], limits: &Limits) -> (Vec<Attribute<'a>>, Vec<Attribute<'a>>) {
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
                left_out.push((name, value));
            }
        }
        (kept, left_out)
    }
}
