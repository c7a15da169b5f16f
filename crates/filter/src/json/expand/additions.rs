//! Gives the fields of a payload the names that they have beside the attributes of their event.

use super::marks::attribute;
use super::{Read, is_metadata};
use crate::json::hidden::{MAX_MARKERS, is_marker};
use crate::json::payload::{Field, remove_repeated};
use crate::{Event, Limit, PayloadFields, ValueRef};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// A field under its name in the expansion.
pub(in crate::json) type Named<'p> = (Cow<'p, str>, Field<'p>);

/// The fields that the attributes of an event lack.
pub(in crate::json) struct Additions<'p> {
    prefix: &'static str,
    payload: &'p PayloadFields<'p>,
    /// The fields that filters see, sorted by name.
    pub(in crate::json) fields: Vec<Named<'p>>,
    /// The fields whose names are unusable or ambiguous.
    pub(in crate::json) unusable: Vec<Named<'p>>,
    /// The fields that have the names of metadata.
    pub(in crate::json) metadata: Vec<Field<'p>>,
}

impl<'p> Additions<'p> {
    /// Returns `None` unless the payload has exactly one valid object.
    pub(in crate::json) fn of(
        event: &Event,
        prefix: &'static str,
        payload: &'p PayloadFields<'p>,
    ) -> Option<Additions<'p>> {
        let attribute = |name: &str| attribute(event, prefix, name);
        let has_topic = attribute("topic.l1").is_some();
        let (mut fields, mut unusable, mut metadata) = (Vec::new(), Vec::new(), Vec::new());
        for field in payload.has_one_object().then(|| payload.fields())? {
            let own = attribute(field.name);
            // A reader may have converted the field to a timestamp.
            if own == Some(field.value) || matches!(own, Some(ValueRef::Time(_))) {
                continue;
            } else if is_metadata(field.name) {
                metadata.push(field);
                continue;
            }
            let array = field.name.strip_suffix(Event::ARRAY_SUFFIX);
            let mut name = Cow::Borrowed(field.name);
            if own.or_else(|| attribute(array?)).is_some() || has_topic && name.starts_with("topic.l") {
                name.to_mut().insert_str(0, PayloadFields::RENAMED);
                if attribute(&name).is_some() {
                    continue;
                }
            }
            let poses_as_array = array.is_some() && !field.is_array;
            let is_usable = !poses_as_array && !name.is_empty();
            if !prefix.is_empty() {
                name.to_mut().insert_str(0, prefix);
            }
            let is_usable = is_usable && name.len() <= Limit::AttributeName.default_maximum();
            if is_usable { &mut fields } else { &mut unusable }.push((name, field));
        }
        unusable.extend(remove_repeated(&mut fields, |(name, field)| (name, field.value)));
        Some(Additions { prefix, payload, fields, unusable, metadata })
    }

    /// Keeps the fields that are read, and one field of each object that is.
    pub(super) fn keep_only(&mut self, reads: &[Read<'_>]) {
        let from = |start: &str| self.fields.partition_point(|(name, _)| **name < *start);
        let find = |read: &Read<'_>| match *read {
            Read::Attribute(name) => Some(from(name)).filter(|at| self.fields.get(*at).is_some_and(|it| it.0 == name)),
            Read::Object(name) => {
                let start = format!("{name}.");
                Some(from(&start)).filter(|at| self.fields.get(*at).is_some_and(|it| it.0.starts_with(&start)))
            }
        };
        let kept: BTreeSet<usize> = reads.iter().filter_map(find).collect();
        self.fields = kept.into_iter().map(|at| self.fields[at].clone()).collect();
    }

    /// Returns the event with these fields, and without its payload. `resolves_markers` requires that all marked
    /// members were read. Returns `None` if the names and strings exceed 8 MiB.
    pub(super) fn encode(&self, event: &Event, resolves_markers: bool) -> Option<Event> {
        let markers = if resolves_markers { self.markers(event) } else { BTreeSet::new() };
        let is_resolved = |name: &str, value| {
            resolves_markers && (value == ValueRef::Bool(false) && is_marker(name.as_bytes()) || markers.contains(name))
        };
        let mut attributes = Vec::from_iter(event.attributes().filter(|&(name, value)| !is_resolved(name, value)));
        attributes.extend(self.fields.iter().map(|(name, field)| (&**name, field.value)));
        attributes.extend(markers.iter().map(|marker| (marker.as_str(), ValueRef::Bool(true))));
        Event::oversized(&mut attributes)
    }

    /// The markers of the values that remain hidden.
    fn markers(&self, event: &Event) -> BTreeSet<String> {
        let unusable = self.unusable.iter().map(|(name, _)| &name[self.prefix.len()..]);
        let hidden = self.payload.hidden().map(|(name, _)| name).chain(unusable);
        let mut markers = BTreeSet::new();
        for name in hidden.filter(|name| !name.is_empty() && attribute(event, self.prefix, name).is_none()) {
            if markers.len() <= MAX_MARKERS {
                markers.insert([self.prefix, &Event::hidden_marker(name)].concat());
            }
        }
        if self.payload.has_unknown() || markers.len() > MAX_MARKERS {
            markers.insert([self.prefix, Event::HIDDEN].concat());
        }
        markers
    }
}
