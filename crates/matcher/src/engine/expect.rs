//! Filters that are about to be inserted. One insertion waits for memory eight times in a row; many of them can wait together.
//!
//! Nothing here changes anything. It follows an entry that is posted under a string, as most are where there are millions.

use super::dictionary::Text;
use super::slots::{Aspect, NO_SLOT};
use super::{Enindex, keys};
use crate::SubscriptionId;
use enroute_filter::{Constraint, Filter, RawText, Test};

/// An engine with fewer entries stands in the processor's cache.
const FEWEST: usize = if cfg!(test) { 1 } else { 8_192 };
/// So many constraints of a filter are looked at.
const LOOKED_AT: usize = 8;

impl Enindex {
    /// Asks the processor for what inserting some subscriptions will need. It pays for some dozens that are inserted next.
    pub fn expect<'a>(&self, coming: impl IntoIterator<Item = (SubscriptionId, &'a Filter)>) {
        if cfg!(enroute_small) || self.row_count < FEWEST {
            return;
        }
        let mut words = Vec::new();
        for (id, filter) in coming {
            self.subscribers.prefetch_id(id);
            let constraints = filter.conjunctions().iter().flat_map(|conjunction| conjunction.constraints());
            words.extend(constraints.take(LOOKED_AT).filter_map(|constraint| self.word_of(constraint)));
        }
        words.iter().for_each(|&(slot, text)| self.slots.prefetch_word(slot, text));
        let key = |(slot, text)| Some(keys::equality(slot, self.slots.expect_word(slot, text)?));
        self.lists.expect(&words.into_iter().filter_map(key).collect::<Vec<_>>());
    }

    /// The string that a constraint probably asks for, and its slot.
    fn word_of<'a>(&self, constraint: &'a Constraint) -> Option<(u32, Text<'a>)> {
        let Test::In(set) = constraint.test() else { return None };
        let mut intervals = set.strings().intervals();
        let (first, _) = intervals.next().filter(|_| intervals.len() == 0)?;
        let attribute = self.slots.attribute_number(RawText::from(&**constraint.attribute()))?;
        let slot = self.slots.attribute_at(attribute).slot(Aspect::Word);
        (slot != NO_SLOT).then(|| (slot, Text::of(first.as_bytes())))
    }
}
