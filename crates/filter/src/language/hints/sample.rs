//! The shape of a sample event, or of the elements of one of its arrays.

use super::atom::Atom;
use crate::formula::{ELEMENT, array_name};
use crate::json::{array_elements, element_event};
use crate::{Event, Formula, Test, Value, ValueRef};

/// The most elements of an array that are examined, which keeps hints quick for long filters and large events.
const MAX_ELEMENTS: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Scalar,
    Array,
    Object,
}

/// One event, or the flattened elements of an array.
pub(super) struct Sample {
    events: Vec<Event>,
}

impl Sample {
    pub(super) fn of(event: &Event) -> Sample {
        Sample { events: vec![event.expanded().into_owned()] }
    }

    pub(super) fn elements(&self, array: &str) -> Sample {
        let name = format!("{array}{}", Event::ARRAY_SUFFIX);
        let arrays = self.events.iter().filter_map(|event| array_elements(event.get(&name)?.as_str()?));
        let elements = arrays.flatten().take(MAX_ELEMENTS);
        Sample { events: elements.filter_map(|element| element_event(element, ELEMENT)).collect() }
    }

    pub(super) fn satisfies(&self, atom: &Atom) -> bool {
        self.events.iter().any(|event| atom.matches(event))
    }

    pub(super) fn scalar(&self, name: &str) -> Option<ValueRef<'_>> {
        self.events.iter().find_map(|event| event.get(name))
    }

    pub(super) fn values(&self, formula: &Formula) -> Vec<Value> {
        self.events.iter().filter_map(|event| formula.evaluate(event)).collect()
    }

    fn has(&self, name: &str, shape: Shape) -> bool {
        match shape {
            Shape::Scalar => self.scalar(name).is_some(),
            Shape::Array => self.scalar(&format!("{name}{}", Event::ARRAY_SUFFIX)).is_some(),
            Shape::Object => self.members(name).next().is_some(),
        }
    }

    /// Returns what the sample has instead of `expected` at `name`: another shape there, or an array on the way.
    /// Returns `None` if the name is merely absent.
    pub(super) fn conflict<'n>(&self, name: &'n str, expected: Shape) -> Option<(&'n str, Shape)> {
        if self.has(name, expected) {
            return None;
        }
        let here = [Shape::Array, Shape::Scalar, Shape::Object].map(|shape| (name, shape));
        let above = name.match_indices('.').map(|(at, _)| (&name[..at], Shape::Array));
        here.into_iter().chain(above).find(|(name, shape)| self.has(name, *shape))
    }

    /// Iterates over the attributes below an object.
    fn members<'s>(&'s self, object: &'s str) -> impl Iterator<Item = (&'s str, ValueRef<'s>)> {
        let is_below = move |name: &str| name.strip_prefix(object).is_some_and(|rest| rest.starts_with('.'));
        let attributes = self.events.iter().flat_map(Event::attributes);
        attributes.filter(move |(name, _)| is_below(name) && *name != Event::SHAPE)
    }

    /// Returns the atom for the member of an object that was most likely meant: one that satisfies it, or else one of
    /// the right type.
    pub(super) fn for_member(&self, atom: &Atom, object: &str, expected: Shape) -> Option<Atom> {
        let mut best: Option<(u8, Atom)> = None;
        for (name, value) in self.members(object).take(MAX_ELEMENTS) {
            let array = array_name(name);
            if array.is_some() != (expected == Shape::Array) {
                continue;
            }
            let candidate = atom.renamed(object, array.unwrap_or(name))?;
            let has_type = atom.test().is_some_and(|test| match test {
                Test::In(values) => values.classes().any(|class| class == value.class()),
                Test::Absent | Test::Present => true,
            });
            let score = 2 * u8::from(self.satisfies(&candidate)) + u8::from(has_type);
            if best.as_ref().is_none_or(|(highest, _)| score > *highest) {
                best = Some((score, candidate));
            }
        }
        best.map(|(_, atom)| atom)
    }
}
