//! Finds the entry whose tests have cost the most, so that an operator can see what slows a broker down. Also
//! counts the work of one event, for benchmarks and tests that must not depend on time.

use super::Enindex;
use super::postings::CERTAIN;
use crate::{Scratch, SubscriptionId};
use std::sync::PoisonError;

/// An entry that causes more than one in this many steps is certain to be tracked.
const TRACKED: usize = 16;

/// The most expensive rows, by the Space-Saving algorithm of Metwally, Agrawal and El Abbadi.
#[derive(Debug, Default)]
pub(super) struct Costs(Vec<Tracked>);

#[derive(Debug)]
struct Tracked {
    row: u32,
    steps: u64,
    /// The steps of the rows that it has displaced.
    inherited: u64,
}

impl Costs {
    fn add(&mut self, row: u32, steps: u64) {
        let total = |it: &Tracked| it.steps.saturating_add(it.inherited);
        if let Some(known) = self.0.iter_mut().find(|it| it.row == row) {
            known.steps = known.steps.saturating_add(steps);
        } else if self.0.len() < TRACKED {
            self.0.push(Tracked { row, steps, inherited: 0 });
        } else if let Some(least) = self.0.iter_mut().min_by_key(|it| total(it)) {
            *least = Tracked { row, steps, inherited: total(least) };
        }
    }

    pub(super) fn forget(&mut self, row: u32) {
        self.0.retain(|it| it.row != row);
    }
}

impl Enindex {
    /// Estimates the work for the event that this index has just matched with `scratch`. The unit is the time for
    /// testing one row. The weights are rough, and the lengths of strings and arrays do not count.
    ///
    /// This method is internal to Enroute.
    #[doc(hidden)]
    pub fn work(&self, Scratch { state, evaluator, .. }: &Scratch) -> usize {
        let variants = state.candidates.iter().filter_map(|row| self.variants(row & !CERTAIN));
        let in_vectors = self.lists.scanned(state)
            + variants.map(|it| it.constants().count).sum::<usize>()
            + self.dense.iter().map(|it| it.len() / 4).sum::<usize>();
        state.present.len()
            + state.pending_keys.len()
            + state.candidates.len()
            + in_vectors / 32
            + 4 * (state.computed_values.len() + evaluator.evaluated.len())
            + self.sets.searches.work(&evaluator.text)
            + evaluator.quantifiers.work
    }

    /// Adds the steps of one event to their rows.
    #[cold]
    pub(super) fn charge(&self, charges: &[(u32, u64)]) {
        let mut costs = self.costs.lock().unwrap_or_else(PoisonError::into_inner);
        for &(row, steps) in charges {
            costs.add(row, steps);
        }
    }

    /// Returns the subscription whose tests of strings and arrays have cost [`Enindex::matches`] the most, and their
    /// estimated [steps](enroute_filter::FormulaTest::cost). Tests that the index decides cost nothing.
    ///
    /// This method is internal to Enroute.
    #[doc(hidden)]
    pub fn costliest(&self) -> Option<(SubscriptionId, u64)> {
        let costs = self.costs.lock().unwrap_or_else(PoisonError::into_inner);
        let rows = costs.0.iter().map(|it| (it.row, it.steps)).chain(self.sets.quantifiers.costliest());
        let (row, steps) = rows.max_by_key(|(_, steps)| *steps)?;
        let header = self.rows.header(row);
        let id = if let Some(variants) = self.variants(row) {
            variants.any_id()?
        } else if !header.is_shared() {
            header.id()
        } else {
            let group = &self.subscribers.groups[header.subscriber()];
            group.alone.first().copied().or_else(|| Some(self.subscribers.id(*group.others.first()?)))?
        };
        Some((id, steps))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Owner;
    use enroute_filter::{Event, Filter};

    #[test]
    fn the_costliest_subscription_is_named_until_it_is_removed() {
        let mut index = Enindex::new();
        for id in 0..50 {
            let text =
                if id % 25 == 7 { "long MATCHES '.*[0-9]'".into() } else { format!("short MATCHES 'x{{{id}}}'") };
            index.insert(SubscriptionId(id), Owner(0), &Filter::parse(&text).unwrap());
        }
        assert_eq!(index.costliest(), None);
        let event = Event::builder().attribute("long", "x".repeat(20_000)).attribute("short", "x").build().unwrap();
        index.matches(&event, &mut Scratch::default(), &mut Vec::new());
        for id in [7, 32].map(SubscriptionId) {
            assert_eq!(index.costliest().map(|(id, _)| id), Some(id));
            index.remove(id);
        }
        assert!(index.costliest().is_some_and(|(id, steps)| index.contains(id) && steps < 20_000));
    }
}
