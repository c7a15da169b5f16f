//! The parts of an event that formulas read. Of a large document, only those and the attributes with slots are parsed.

use enroute_filter::{Formula, Read};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of uses of each name.
type Counts = BTreeMap<Arc<str>, usize>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Reads {
    attributes: Counts,
    objects: Counts,
}

impl Reads {
    pub(super) fn add(&mut self, formula: &Formula) {
        formula.attributes().for_each(|name| *self.attributes.entry(Arc::clone(name)).or_default() += 1);
        formula.objects().for_each(|name| *self.objects.entry(Arc::clone(name)).or_default() += 1);
    }

    pub(super) fn remove(&mut self, formula: &Formula) {
        let release = |counts: &mut Counts, name: &str| match counts.get_mut(name) {
            Some(count @ 2..) => *count -= 1,
            Some(_) | None => _ = counts.remove(name),
        };
        formula.attributes().for_each(|name| release(&mut self.attributes, name));
        formula.objects().for_each(|name| release(&mut self.objects, name));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.attributes.is_empty() && self.objects.is_empty()
    }

    pub(crate) fn has_attribute(&self, name: &str) -> bool {
        self.attributes.contains_key(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Read<'_>> {
        let attributes = self.attributes.keys().map(|name| Read::Attribute(name));
        attributes.chain(self.objects.keys().map(|name| Read::Object(name)))
    }
}
