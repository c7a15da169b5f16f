//! Prefetching for batches of insertions and events. Each operation has up to eight dependent cache misses, and a batch
//! lets them overlap.
//!
//! Prefetching never changes a result. It follows only entries that are posted under a single value, as most are in an
//! index of millions.

use super::Enindex;
use super::postings::keys;
use super::predicates::codes::{Key, code_of};
use super::predicates::dictionary::Text;
use super::predicates::slots::{Aspect, NO_SLOT};
use crate::{Scratch, SubscriptionId};
use enroute_filter::{Constraint, Event, Filter, RawText, RawValue, Test};
use smallvec::SmallVec;

/// A smaller index fits in the CPU cache.
const MIN_ROWS_FOR_INSERTS: usize = if cfg!(test) { 1 } else { 8_192 };
/// Matching has fewer cache misses than inserting, so prefetching pays off later.
const MIN_ROWS_FOR_EVENTS: usize = if cfg!(test) { 1 } else { 262_144 };
/// An event with more attributes, or more tested rows, already has enough cache misses of its own to overlap.
const MAX_EVENT_ATTRIBUTES: usize = 24;
const MAX_TESTED_ROWS: usize = 32;
/// Only the first constraints of a filter are prefetched for.
const MAX_CONSTRAINTS: usize = 8;

impl Enindex {
    /// Prefetches the memory that inserting these subscriptions will touch. This is worthwhile for the next few dozen
    /// insertions.
    pub fn prefetch_subscriptions<'a>(&self, subscriptions: impl IntoIterator<Item = (SubscriptionId, &'a Filter)>) {
        if cfg!(enroute_small) || self.row_count < MIN_ROWS_FOR_INSERTS {
            return;
        }
        let mut words = Vec::new();
        for (id, filter) in subscriptions {
            self.subscribers.prefetch_id(id);
            let constraints = filter.conjunctions().iter().flat_map(|conjunction| conjunction.constraints());
            words.extend(constraints.take(MAX_CONSTRAINTS).filter_map(|constraint| self.word_of(constraint)));
        }
        for &(slot, text) in &words {
            self.slots.prefetch_word(slot, text);
        }
        let key = |(slot, text)| Some(keys::equality(slot, self.slots.prefetch_word_count(slot, text)?));
        self.lists.prefetch_inserts(&words.into_iter().filter_map(key).collect::<Vec<_>>());
    }

    /// Returns whether [`Enindex::prefetch_events`] is worthwhile: the index is very large and recent events touched
    /// few entries.
    #[inline]
    pub fn should_prefetch_events(&self, scratch: &Scratch) -> bool {
        !cfg!(enroute_small) && self.row_count >= MIN_ROWS_FOR_EVENTS && scratch.tested() <= MAX_TESTED_ROWS
    }

    /// Prefetches the memory that matching these events will touch. This is worthwhile for the next one or two dozen
    /// events.
    pub fn prefetch_events(&self, events: &[&Event], scratch: &mut Scratch) {
        if !self.should_prefetch_events(scratch) {
            return;
        }
        let mut words = SmallVec::<_, 64>::new();
        let mut keys = SmallVec::<_, 64>::new();
        let is_key = |slot: u32| slot != NO_SLOT && self.slots[slot].equalities > 0;
        let names = &mut scratch.state.names;
        names.begin(&self.slots);
        for event in events.iter().filter(|event| event.attribute_count() <= MAX_EVENT_ATTRIBUTES) {
            for (index, attribute) in event.raw_attributes().lazily().enumerate() {
                let Some(number) = names.attribute_number(index, attribute.name(), &self.slots) else { continue };
                let [word, numeric] = [Aspect::Word, Aspect::Number].map(|it| self.slots.attribute_at(number).slot(it));
                match attribute.value() {
                    RawValue::String(string) if is_key(word) => {
                        let text = Text::of_raw(string);
                        self.slots.prefetch_word(word, text);
                        words.push((word, text));
                    }
                    value @ (RawValue::Int(_) | RawValue::Float(_)) if is_key(numeric) => {
                        keys.extend(Key::of_value(value).map(|key| keys::equality(numeric, code_of(key.bits))));
                    }
                    _ => {}
                }
            }
        }
        keys.extend(words.into_iter().map(|(slot, text)| keys::equality(slot, self.slots.word(slot, text))));
        self.lists.prefetch_scans(&keys);
    }

    /// Returns the slot and the string of a constraint that is probably a string equality.
    fn word_of<'a>(&self, constraint: &'a Constraint) -> Option<(u32, Text<'a>)> {
        let Test::In(set) = constraint.test() else { return None };
        let mut intervals = set.strings().intervals();
        let (first, _) = intervals.next().filter(|_| intervals.len() == 0)?;
        let attribute = self.slots.attribute_number(RawText::from(&**constraint.attribute()))?;
        let slot = self.slots.attribute_at(attribute).slot(Aspect::Word);
        (slot != NO_SLOT).then(|| (slot, Text::of(first.as_bytes())))
    }
}
