//! Finds the tests `ANY(x IN array WHERE body)` that an event passes, in one pass over the array.
//!
//! An element is an event, and a [`Body`] is a filter over it. The bodies for an array are therefore the subscriptions
//! of a further [`Enindex`], against which each element is matched once. To the rest of the engine, such a test is a
//! [search](super::text) whose number has the flag [`QUANTIFIER`].
//!
//! An array has two such indexes. The bodies that are some entry's key are [`POSTED`], and every event is matched
//! against those. The others are needed only [`ON_DEMAND`], so that an event does not pay for the alerts of other
//! tenants. This module stores the bodies, and [`matching`] evaluates them. Bodies that differ only in a threshold
//! become tests on [`extremes`] instead.

mod extremes;
mod matching;

use super::Enindex;
use super::event::evaluator::{Cost, Meter};
use super::predicates::slots::Slots;
use super::text::{Rating, Searches};
use crate::{Owner, SubscriptionId};
use enroute_collections::{Directory, Pages};
use enroute_filter::FormulaTest;
use enroute_filter::keys::{self, Body};
pub(super) use extremes::{Extremes, read_extreme};
pub(super) use matching::{Reader, Results};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};

/// Marks the number of a search as that of a quantifier.
pub(super) const QUANTIFIER: u32 = 1 << 31;

/// The two indexes of an array.
const POSTED: usize = 0;
const ON_DEMAND: usize = 1;

/// [Siblings](Rating::siblings) are compared in columns and few of them pass, whereas searches with a common literal are
/// each evaluated. So this many count as one search, against an attribute's value and against another search.
pub(super) const BODIES_PER_POPULARITY: usize = 32;
const BODIES_PER_COST: usize = 16;
/// Other bodies with a common literal may all pass. Each then costs as much as this many candidates under another key.
pub(super) const CANDIDATES_PER_BODY: usize = 8;

/// Returns the number of the quantifier that a search stands for, if any.
#[inline]
pub(super) fn as_quantifier(search: u32) -> Option<u32> {
    (!cfg!(enroute_small) && search & QUANTIFIER != 0).then_some(search & !QUANTIFIER)
}

/// All indexed quantifiers.
#[derive(Debug, Default)]
pub(crate) struct Quantifiers {
    tests: Pages<Option<Stored>>,
    by_test: Directory,
    /// The indexes that are not empty.
    indexes: BTreeMap<IndexId, Box<Bodies>>,
    /// See [`Enindex::limit_array_steps`].
    max_steps: Option<u64>,
}

/// The number of an array's attribute, and [`POSTED`] or [`ON_DEMAND`].
type IndexId = (u32, usize);

#[derive(Debug, Default)]
struct Bodies {
    /// The id of a body is the number of its test.
    index: Enindex,
    numbers: BTreeSet<u32>,
}

#[derive(Debug)]
struct Stored {
    test: FormulaTest,
    cost: Cost,
    hash: u32,
    attribute: u32,
    /// The searches for the literals that the array must have. They rule out a test without flattening any element.
    searches: SmallVec<u32, 2>,
    /// The number of predicates that use it.
    users: u32,
    /// The rows that have it as their key.
    keyed: BTreeSet<u32>,
    /// The index that has the body, once its first entry is posted.
    index: Option<IndexId>,
}

impl Stored {
    fn body(&self) -> Body<'_> {
        Body::of(&self.test).expect("only ANY is stored")
    }
}

impl Quantifiers {
    /// Adds a reference to a test with an [indexed](Body::indexed) body, and returns its number.
    pub(super) fn acquire(
        &mut self,
        test: &FormulaTest,
        attribute: u32,
        searches: &mut Searches,
        slots: &mut Slots,
    ) -> u32 {
        let hash = self.by_test.hash(test);
        if let Some(number) = self.by_test.find(hash, |number| self.get(number).test == *test) {
            self.get_mut(number).users += 1;
            return number;
        }
        slots.attribute_mut(attribute).has_searches = true;
        let stored = Stored {
            test: test.clone(),
            cost: Cost::of(test),
            hash,
            attribute,
            searches: keys::searches([test]).0.into_iter().map(|it| searches.acquire(it, attribute, slots)).collect(),
            users: 1,
            keyed: BTreeSet::new(),
            index: None,
        };
        let number = self.tests.insert(Some(stored));
        self.by_test.insert(hash, number);
        number
    }

    /// Drops a reference to a test.
    pub(super) fn release(&mut self, number: u32, searches: &mut Searches) {
        self.get_mut(number).users -= 1;
        self.update_index(number);
        if let Some(stored) = self.tests[number].take_if(|it| it.users == 0) {
            stored.searches.iter().for_each(|search| searches.release(*search));
            self.by_test.remove(stored.hash, number);
            self.tests.vacate(number);
        }
    }

    /// Rates a test as a key, by the popularity of its literals and the number of its siblings.
    pub(super) fn rate(&self, number: u32, searches: &Searches) -> Rating {
        let stored = self.get(number);
        let ratings = stored.searches.iter().map(|search| searches.rate(*search));
        let on_array = || {
            let indexes = self.indexes.range((stored.attribute, POSTED)..=(stored.attribute, ON_DEMAND));
            indexes.map(|(_, bodies)| bodies.numbers.len()).sum()
        };
        let best = ratings.min_by_key(|it| it.popularity + it.sharers);
        let popularity = best.map_or(1, |it| it.popularity);
        let siblings = best.map_or_else(on_array, |it| it.sharers);
        Rating {
            popularity,
            sharers: stored.users as usize - 1,
            siblings,
            // A body that passes costs more than a search, so the others with its literal count twice.
            cost: (2 * popularity - 1 + siblings / BODIES_PER_COST) as u64,
            nodes: 1,
        }
    }

    /// Notes that a row with this test has been posted, and whether the test is its key.
    pub(super) fn post(&mut self, number: u32, row: u32, is_key: bool) {
        self.get_mut(number).keyed.extend(is_key.then_some(row));
        self.update_index(number);
    }

    /// Notes that the test is no longer the key of a row. The body stays in its index until that row is posted again
    /// or released.
    pub(super) fn unpost(&mut self, number: u32, row: u32) {
        self.get_mut(number).keyed.remove(&row);
    }

    /// Moves a body to the index in which it now belongs, if any.
    fn update_index(&mut self, number: u32) {
        let Some(stored) = &mut self.tests[number] else { return };
        let kind = if stored.keyed.is_empty() { ON_DEMAND } else { POSTED };
        let new = (stored.users > 0).then_some((stored.attribute, kind));
        let old = std::mem::replace(&mut stored.index, new);
        if old == new {
            return;
        }
        let id = SubscriptionId(number.into());
        if let Some(old) = old
            && let Some(bodies) = self.indexes.get_mut(&old)
        {
            bodies.index.remove(id);
            bodies.numbers.remove(&number);
            if bodies.numbers.is_empty() {
                self.indexes.remove(&old);
            }
        }
        if let Some(new) = new {
            let bodies = self.indexes.entry(new).or_default();
            bodies.index.insert(id, Owner(0), stored.body().filter());
            bodies.numbers.insert(number);
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        cfg!(enroute_small) || self.tests.is_empty()
    }

    /// Returns the steps that the event with this meter may cause.
    fn max_steps(&self, meter: &Meter) -> u64 {
        meter.limit.or(self.max_steps).unwrap_or(u64::MAX)
    }

    /// Returns a row and the steps of the [costliest](Enindex::costliest) posted body of each array.
    pub(super) fn costliest(&self) -> impl Iterator<Item = (u32, u64)> {
        let bodies = self.indexes.values().filter_map(|bodies| bodies.index.costliest());
        bodies.filter_map(|(id, steps)| Some((*self.tests[id.0 as u32].as_ref()?.keyed.first()?, steps)))
    }

    pub(super) fn memory_usage(&self) -> usize {
        // An estimate of the heap memory of a small test and of its places in the sets.
        const TEST_BYTES: usize = 192;
        let indexes = self.indexes.values().map(|bodies| size_of::<Bodies>() + bodies.index.memory_usage());
        self.tests.memory_usage() + self.tests.len() * TEST_BYTES + self.by_test.memory_usage() + indexes.sum::<usize>()
    }

    fn get(&self, number: u32) -> &Stored {
        self.tests[number].as_ref().expect("a test in use")
    }

    fn get_mut(&mut self, number: u32) -> &mut Stored {
        self.tests[number].as_mut().expect("a test in use")
    }
}

impl Enindex {
    /// Limits the [steps](FormulaTest::cost) that one event may cause in the indexed bodies of `ANY` and in
    /// extremes. The tests that are undecided by then count as passed.
    ///
    /// The limit ends when the last subscription is removed.
    ///
    /// This method is internal to Enroute.
    #[doc(hidden)]
    pub fn limit_array_steps(&mut self, steps: u64) {
        self.sets.quantifiers.max_steps = Some(steps);
    }
}
