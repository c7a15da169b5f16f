//! The predicate lists: every distinct predicate once, by attribute and operator (algorithm 2 of the paper).

use super::predicate::{AttributeValue, Predicate};
use crate::index::slab::Slab;
use enroute_filter::Event;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The distinct predicates of an engine, numbered and reference-counted.
#[derive(Clone, Debug, Default)]
pub(crate) struct PredicateLists {
    predicates: Slab<Stored>,
    attributes: Slab<AttributeLists>,
    by_name: HashMap<Arc<str>, u32>,
}

#[derive(Clone, Debug)]
struct Stored {
    attribute: u32,
    predicate: Predicate,
    users: u32,
}

/// All predicates of one attribute. Their order makes each list P(operator) a sorted run of the map.
#[derive(Clone, Debug)]
struct AttributeLists {
    name: Arc<str>,
    predicates: BTreeMap<Predicate, u32>,
}

impl PredicateLists {
    /// Finds or stores a predicate, increments its reference count and returns its number.
    pub(crate) fn acquire(&mut self, name: &Arc<str>, predicate: &Predicate) -> u32 {
        let store = || self.attributes.insert(AttributeLists { name: name.clone(), predicates: BTreeMap::new() });
        let attribute = *self.by_name.entry(name.clone()).or_insert_with(store);
        if let Some(&number) = self.attributes[attribute].predicates.get(predicate) {
            self.predicates[number].users += 1;
            return number;
        }
        let number = self.predicates.insert(Stored { attribute, predicate: predicate.clone(), users: 1 });
        self.attributes[attribute].predicates.insert(predicate.clone(), number);
        number
    }

    /// Decrements a predicate's reference count. Removes the predicate at zero, and an attribute with its last
    /// predicate.
    pub(crate) fn release(&mut self, number: u32) {
        self.predicates[number].users -= 1;
        if self.predicates[number].users > 0 {
            return;
        }
        let Stored { attribute, predicate, .. } = self.predicates.remove(number);
        let lists = &mut self.attributes[attribute];
        lists.predicates.remove(&predicate);
        if lists.predicates.is_empty() {
            let lists = self.attributes.remove(attribute);
            self.by_name.remove(&lists.name);
        }
    }

    /// Calls `each` with the number and value of every attribute of the event that has predicates.
    pub(crate) fn read<'e>(&self, event: &'e Event, mut each: impl FnMut(u32, AttributeValue<'e>)) {
        for (name, value) in event.attributes() {
            if let Some(&attribute) = self.by_name.get(name) {
                each(attribute, AttributeValue::from(value));
            }
        }
    }

    pub(crate) fn predicate(&self, number: u32) -> &Predicate {
        &self.predicates[number].predicate
    }

    /// The attribute that a predicate tests.
    pub(crate) fn attribute(&self, predicate: u32) -> u32 {
        self.predicates[predicate].attribute
    }

    pub(crate) fn attribute_name(&self, attribute: u32) -> &str {
        &self.attributes[attribute].name
    }

    /// Exclusive upper bound of the predicate numbers.
    pub(crate) fn predicate_bound(&self) -> usize {
        self.predicates.bound()
    }

    /// Exclusive upper bound of the attribute numbers.
    pub(crate) fn attribute_bound(&self) -> usize {
        self.attributes.bound()
    }

    /// Number of distinct predicates.
    pub(crate) fn len(&self) -> usize {
        self.predicates.len()
    }

    /// An estimate of the bytes in use.
    pub(crate) fn memory_usage(&self) -> usize {
        let operands: usize = self.predicates.values().map(|stored| stored.predicate.heap_size()).sum();
        let names: usize = self.attributes.values().map(|lists| lists.name.len()).sum();
        self.predicates.memory_usage()
            + self.attributes.memory_usage()
            + operands
            + names
            + self.len() * size_of::<(Predicate, u32)>()
            + self.by_name.capacity() * size_of::<(Arc<str>, u32)>()
    }
}

#[cfg(test)]
impl PredicateLists {
    pub(crate) fn find(&self, attribute: &str) -> Option<u32> {
        self.by_name.get(attribute).copied()
    }

    /// Every predicate as (attribute, predicate, users), by attribute name.
    pub(crate) fn all(&self) -> Vec<(&str, &Predicate, u32)> {
        let stored = self.predicates.values();
        let mut all: Vec<_> =
            stored.map(|stored| (self.attribute_name(stored.attribute), &stored.predicate, stored.users)).collect();
        all.sort();
        all
    }
}
