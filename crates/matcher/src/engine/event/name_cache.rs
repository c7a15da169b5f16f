//! Caches the attribute names of recent events. Most events have the same attributes in the same order as the previous
//! one, so their names need no lookup.

use crate::engine::predicates::slots::Slots;
use enroute_filter::{Event, RawText};

/// The result of looking up a name.
#[derive(Clone, Copy, Debug)]
struct CachedName {
    /// The whole name, as a [`RawText::head`].
    head: u128,
    length: usize,
    attribute: Option<u32>,
}

/// No name has this length.
const EMPTY: CachedName = CachedName { head: 0, length: usize::MAX, attribute: None };

/// For each index in an event, the last name seen there and its attribute. Only short names are cached.
#[derive(Clone, Debug, Default)]
pub(crate) struct NameCache {
    known: Vec<CachedName>,
    /// The first index at which the previous event had an indexed attribute.
    pub(crate) first: usize,
    /// The [`Slots::version`] for which the cache is valid.
    version: u64,
    /// The previous event's number of attributes, and the start of its middle name.
    last: (usize, u128),
}

impl NameCache {
    /// Clears the cache if attribute numbers may have changed.
    #[inline]
    pub(crate) fn begin(&mut self, slots: &Slots) {
        if self.version != slots.version() {
            self.known.clear();
            self.version = slots.version();
        }
    }

    /// Guesses whether an event has the same names as the one in the previous call.
    #[inline(always)]
    pub(crate) fn resembles_previous(&mut self, event: &Event) -> bool {
        let attributes = event.raw_attributes();
        let fingerprint =
            (attributes.len(), attributes.get(attributes.len() / 2).map_or(0, |middle| middle.name().head()));
        std::mem::replace(&mut self.last, fingerprint) == fingerprint
    }

    /// Returns the attribute number for the name at `index` in an event, if a predicate uses it.
    #[inline(always)]
    pub(crate) fn attribute_number(&mut self, index: usize, name: RawText<'_>, slots: &Slots) -> Option<u32> {
        let head = name.head();
        let length = name.length();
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
