//! The names that the last events had: most events have the same attributes as the one before, in the same order, so that their names
//! need not be looked up again.

use crate::engine::predicates::slots::Slots;
use enroute_filter::{Event, RawText};

/// What was found out about a name.
#[derive(Clone, Copy, Debug)]
struct Known {
    /// The whole name: see [`RawText::head`].
    head: u128,
    length: usize,
    attribute: Option<u32>,
}

/// No name has this length.
const NOTHING: Known = Known { head: 0, length: usize::MAX, attribute: None };

/// By place in an event: the name that stood there last, and its attribute. Of short names only.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names {
    known: Vec<Known>,
    /// The first place at which the last event had an attribute of the engine.
    pub(crate) first: usize,
    /// Which names of which engine this is about: see [`Slots::edition`].
    edition: u64,
    /// How many attributes the last event had, and how the name in their middle began.
    last: (usize, u128),
}

impl Names {
    /// Forgets all names if they may have other attributes by now.
    #[inline]
    pub(crate) fn begin(&mut self, slots: &Slots) {
        if self.edition != slots.edition() {
            self.known.clear();
            self.edition = slots.edition();
        }
    }

    /// Whether an event seems to have the names of the last one that this was asked of.
    #[inline(always)]
    pub(crate) fn is_like_the_last(&mut self, event: &Event) -> bool {
        let attributes = event.raw_attributes();
        let mine = (attributes.len(), attributes.get(attributes.len() / 2).map_or(0, |middle| middle.name().head()));
        std::mem::replace(&mut self.last, mine) == mine
    }

    /// The number of the attribute of the name at this place of an event, if there is a predicate on it.
    #[inline(always)]
    pub(crate) fn attribute_number(&mut self, place: usize, name: RawText<'_>, slots: &Slots) -> Option<u32> {
        let (head, length) = (name.head(), name.length());
        if let Some(known) = self.known.get(place)
            && known.head == head
            && known.length == length
        {
            return known.attribute;
        }
        let attribute = slots.attribute_number(name);
        if length <= size_of::<u128>() {
            if place >= self.known.len() {
                self.known.resize(place + 1, NOTHING);
            }
            self.known[place] = Known { head, length, attribute };
        }
        attribute
    }
}
