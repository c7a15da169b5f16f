//! Imperfect merging: announces a broader conjunction, a *hull*, in place of several wanted ones.
//!
//! The hull of two conjunctions has the union of their values on each common attribute, and drops all other
//! constraints. An event that matches a hull but no wanted conjunction is a false positive. Their rate is estimated
//! from samples of observed events.
//!
//! **Making hulls.** When more filters are announced than the budget allows, they are sorted, so that neighbours are
//! similar. Neighbours are then merged: first the pairs whose hull matches the fewest additional sampled events, and
//! among those the pairs that keep the most constraints. Merging stops at the false-positive limit, or a little below
//! the filter budget, so that it does not restart with every change.
//!
//! **Two samples.** Hulls that were chosen to avoid one set of events overfit it. So every second event goes into a
//! validation sample, which only decides when merging stops. After such a stop, nothing is merged until that sample has
//! been replaced. The estimate assumes one more false positive than was seen, so that nothing is merged without
//! evidence.
//!
//! **Dissolving hulls.** The conjunctions in a hull are its *parts*. They are announced separately again when more than
//! half of them have been removed, or when the false-positive rate exceeds the budget because events or subscriptions
//! have changed.
//!
//! The announced set therefore depends on the order of changes, but it always covers all wanted conjunctions.

use super::Budget;
use super::neighbours::{Excluded, merge_neighbours};
use super::sample::{MAX_EVENTS, Role, Sample};
use crate::{Forest, RootChange, RootDifference};
use enroute_filter::{Conjunction, Event};
use std::collections::{BTreeMap, BTreeSet};

/// The most filters that one merging pass considers, to keep a change short. Later passes continue with the rest.
const MAX_NEIGHBOURS: usize = 1_024;

/// The two owner ids in the forest.
const PARTS: u64 = 0;
const HULLS: u64 = 1;

/// The state of imperfect merging. See the [module documentation](self).
#[derive(Clone, Debug)]
pub(crate) struct Hulls {
    budget: Budget,
    /// Each wanted conjunction, and its hull if it has one.
    parts: BTreeMap<Conjunction, Option<Conjunction>>,
    hulls: BTreeMap<Conjunction, Hull>,
    /// Holds parts and hulls. Its roots are announced.
    forest: Forest,
    /// The sample by which hulls are chosen.
    training: Sample,
    /// The sample by which the chosen hulls are checked.
    validation: Sample,
    /// Merging waits until the validation sample has drawn this many events.
    renewed_at: u64,
    /// The position among the announced filters at which the next merging pass starts.
    cursor: usize,
    /// The next merging pass runs when more filters than this are announced. It is at least the budget.
    merge_threshold: usize,
}

#[derive(Clone, Debug, Default)]
struct Hull {
    parts: BTreeSet<Conjunction>,
    /// The number of parts when the hull was made.
    made_of: usize,
}

impl Hulls {
    pub(crate) fn new(budget: Budget) -> Hulls {
        Hulls {
            merge_threshold: budget.filters,
            budget,
            parts: BTreeMap::new(),
            hulls: BTreeMap::new(),
            forest: Forest::new(),
            training: Sample::default(),
            validation: Sample::default(),
            renewed_at: 0,
            cursor: 0,
        }
    }

    /// Returns the announced filters in sorted order.
    pub(crate) fn announced(&self) -> impl ExactSizeIterator<Item = &Conjunction> {
        self.forest.roots()
    }

    /// Returns the false-positive rate on the validation sample, or `None` if that is empty.
    pub(crate) fn false_interest(&self) -> Option<f64> {
        self.validation.false_interest()
    }

    /// Offers an event to the samples. Returns whether the announced filters should be updated without waiting for a
    /// change.
    pub(crate) fn observe(&mut self, event: &Event) -> bool {
        let parts = &self.parts;
        let forest = &self.forest;
        let known = self.training.len() + self.validation.len();
        let is_training = self.training.seen() == self.validation.seen();
        let sample = if is_training { &mut self.training } else { &mut self.validation };
        let drawn = sample.observe(event, |event| {
            let wanted = parts.keys().filter(|part| part.matches(event)).count();
            (wanted, forest.unsorted_roots().filter(|root| root.matches(event)).count())
        });
        if !drawn {
            return false;
        }
        let evidence = self.training.len() + self.validation.len();
        if evidence > known {
            // More evidence may allow more merging.
            self.merge_threshold = self.budget.filters;
        }
        let may_merge =
            evidence > known && evidence.is_power_of_two() && self.forest.root_count() > self.budget.filters;
        may_merge || self.worst_hull(&self.training).is_some() || self.worst_hull(&self.validation).is_some()
    }

    /// Applies a change to the wanted conjunctions, and returns the change to the announced ones.
    pub(crate) fn apply(&mut self, change: &RootChange) -> RootChange {
        let mut difference = RootDifference::default();
        for part in &change.added {
            self.count(Role::Wanted, part, 1);
            self.parts.insert(Conjunction::clone(part), None);
            let change = self.forest.insert(PARTS, part);
            self.note(change, &mut difference);
        }
        for part in &change.removed {
            self.count(Role::Wanted, part, -1);
            let change = self.forest.remove(PARTS, part);
            self.note(change, &mut difference);
            self.leave_hull(part, &mut difference);
        }
        self.reduce_false_positives(&mut difference);
        self.merge_threshold = self.merge_threshold.min(self.next_merge_threshold());
        if self.forest.root_count() > self.merge_threshold {
            self.make_hulls(&mut difference);
            self.merge_threshold = self.next_merge_threshold();
        }
        difference.into_change()
    }

    fn note(&mut self, change: RootChange, difference: &mut RootDifference) {
        for root in &change.added {
            self.count(Role::Announced, root, 1);
        }
        for root in &change.removed {
            self.count(Role::Announced, root, -1);
        }
        difference.apply(change);
    }

    fn count(&mut self, role: Role, conjunction: &Conjunction, change: isize) {
        self.training.count(role, conjunction, change);
        self.validation.count(role, conjunction, change);
    }

    fn next_merge_threshold(&self) -> usize {
        let announced = self.forest.root_count();
        (announced + announced.min(MAX_NEIGHBOURS) / 8).max(self.budget.filters)
    }

    /// Removes a part that is no longer wanted from its hull.
    fn leave_hull(&mut self, part: &Conjunction, difference: &mut RootDifference) {
        let Some(conjunction) = self.parts.remove(part).flatten() else { return };
        let Some(hull) = self.hulls.get_mut(&conjunction) else { return };
        hull.parts.remove(part);
        if 2 * hull.parts.len() < hull.made_of {
            self.dissolve(&conjunction, difference);
        }
    }

    fn dissolve(&mut self, conjunction: &Conjunction, difference: &mut RootDifference) {
        let Some(hull) = self.hulls.remove(conjunction) else { return };
        for part in hull.parts {
            self.parts.insert(part, None);
        }
        let change = self.forest.remove(HULLS, conjunction);
        self.note(change, difference);
    }

    /// Dissolves hulls, worst first, until the estimate is within the budget.
    fn reduce_false_positives(&mut self, difference: &mut RootDifference) {
        while let Some(worst) = self.worst_hull(&self.training).or_else(|| self.worst_hull(&self.validation)).cloned() {
            self.dissolve(&worst, difference);
        }
    }

    /// Returns the hull with the most false positives, if the sample has more of them than the budget allows.
    fn worst_hull(&self, sample: &Sample) -> Option<&Conjunction> {
        let unwanted: Vec<&Event> = sample.unwanted_announced().collect();
        let matched = |hull: &Conjunction| unwanted.iter().filter(|event| hull.matches(event)).count();
        let is_too_much = unwanted.len() > self.allowed(sample).unwrap_or(0);
        is_too_much.then(|| self.hulls.keys().max_by_key(|hull| matched(hull)))?
    }

    /// Returns how many events of a sample may be false positives, or `None` if it is too small to justify any merging.
    fn allowed(&self, sample: &Sample) -> Option<usize> {
        let allowed = self.budget.false_interest * (sample.len() + 1) as f64;
        (allowed >= 1.0).then(|| allowed as usize - 1)
    }

    /// Returns the limits that a sample sets for further hulls, or `None` if it allows none.
    fn excluded<'a>(&self, sample: &'a Sample) -> Option<Excluded<'a>> {
        let allowed = self.allowed(sample)?.checked_sub(sample.unwanted_announced().count())?;
        Some(Excluded { events: sample.unwanted_excluded().collect(), allowed })
    }

    /// Merges until the announced filters are within the budget or the false-positive limit is reached.
    fn make_hulls(&mut self, difference: &mut RootDifference) {
        let samples = self.excluded(&self.training).zip(self.excluded(&self.validation));
        let is_renewed = self.validation.drawn() >= self.renewed_at;
        let Some((training, validation)) = samples.filter(|_| is_renewed) else {
            return;
        };
        let aim = self.budget.filters - self.budget.filters.min(MAX_NEIGHBOURS) / 8;
        let surplus = self.forest.root_count().saturating_sub(aim.max(1));
        let roots: Vec<Conjunction> = self.forest.roots().skip(self.cursor).take(MAX_NEIGHBOURS).cloned().collect();
        let merged = merge_neighbours(roots, surplus, training, validation);
        self.cursor += MAX_NEIGHBOURS;
        if self.cursor >= self.forest.root_count() {
            self.cursor = 0;
        }
        if merged.hit_validation_limit {
            self.renewed_at = self.validation.drawn() + MAX_EVENTS as u64;
        }
        for (hull, made_of) in merged.hulls {
            self.make_hull(hull, &made_of, difference);
        }
    }

    /// Adds a hull that replaces the parts and older hulls in `merged`.
    fn make_hull(&mut self, conjunction: Conjunction, merged: &[Conjunction], difference: &mut RootDifference) {
        let change = self.forest.insert(HULLS, &conjunction);
        self.note(change, difference);
        let mut hull = self.hulls.remove(&conjunction).unwrap_or_default();
        for one in merged {
            if self.parts.contains_key(one) {
                hull.parts.insert(one.clone());
            }
            if let Some(replaced) = self.hulls.remove(one) {
                hull.parts.extend(replaced.parts);
                let change = self.forest.remove(HULLS, one);
                self.note(change, difference);
            }
        }
        for part in &hull.parts {
            self.parts.insert(part.clone(), Some(conjunction.clone()));
        }
        hull.made_of = hull.parts.len();
        self.hulls.insert(conjunction, hull);
    }
}
