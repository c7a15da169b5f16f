//! The names that the last events had: most events have the same attributes as the one before, in the same order, so that their names
//! need not be looked up again.

use crate::engine::predicates::slots::Slots;
use enroute_filter::{Event, RawText};

/// What was found out about a name.
#[derive(Clone, Copy, Debug)]
struct CachedName {
    /// The whole name: see [`RawText::head`].
    head: u128,
    length: usize,
    attribute: Option<u32>,
}

/// No name has this length.
const EMPTY: CachedName = CachedName { head: 0, length: usize::MAX, attribute: None };

/// By place in an event: the name that stood there last, and its attribute. Of short names only.
#[derive(Clone, Debug, Default)]
pub(crate) struct NameCache {
    known: Vec<CachedName>,
    /// The first place at which the last event had an attribute of the engine.
    pub(crate) first: usize,
    /// Which names of which engine this is about: see [`Slots::version`].
    version: u64,
    /// How many attributes the last event had, and how the name in their middle began.
    last: (usize, u128),
}

impl NameCache {
    /// Forgets all names if they may have other attributes by now.
    #[inline]
    pub(crate) fn begin(&mut self, slots: &Slots) {
        if self.version != slots.version() {
            self.known.clear();
            self.version = slots.version();
        }
    }

    /// Whether an event seems to have the names of the last one that this was asked of.
    #[inline(always)]
    pub(crate) fn resembles_previous(&mut self, event: &Event) -> bool {
        let attributes = event.raw_attributes();
        let fingerprint =
            (attributes.len(), attributes.get(attributes.len() / 2).map_or(0, |middle| middle.name().head()));
        std::mem::replace(&mut self.last, fingerprint) == fingerprint
    }

    /// The number of the attribute of the name at this place of an event, if there is a predicate on it.
    #[inline(always)]
    pub(crate) fn attribute_number(&mut self, index: usize, name: RawText<'_>, slots: &Slots) -> Option<u32> {
        let (head, length) = (name.head(), name.length());
        if let Some(known) = self.known.get(index)
            && known.head == head
            && known.length == length
        {
            return known.attribute;
        }
        let attribute = slots.attribute_number(name);
        if length <= size_of::<u128>() {
            if index >= self.known.len() {
                self.known.resize(index + 1, EMPTY);
            }
            self.known[index] = CachedName { head, length, attribute };
        }
        attribute
    }
}
