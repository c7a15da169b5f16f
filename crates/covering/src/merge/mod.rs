//! Merging: announces fewer filters than the covering forest has roots.
//!
//! **Perfect** merging combines conjunctions that differ in only one attribute, which does not change what matches. The
//! union is split again when a member leaves. The result depends only on the roots, not on their history.
//!
//! **Imperfect** merging announces broader filters, within a budget for the number of filters and for the
//! false-positive rate on observed events. The result always covers the roots, but depends on the order of changes.
//!
//! Both can be enabled, and then run in that order. A union may cover conjunctions that none of its members did, so the
//! results of perfect merging pass through a second forest.

mod imperfect;
mod neighbours;
mod perfect;
mod sample;

use crate::{Forest, RootChange, RootDifference};
use enroute_filter::{Conjunction, Event};
use imperfect::Hulls;
use perfect::{Changes, Groups};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Selects the kinds of merging.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct MergingConfig {
    /// Whether to merge conjunctions that differ in only one attribute, which does not change what matches.
    pub perfect: bool,
    /// The budget for announcing broader filters that also match unwanted events. `None` disables this.
    pub imperfect: Option<Budget>,
}

/// The limits of imperfect merging.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Budget {
    /// The target number of announced filters. More are announced if the false-positive limit requires it.
    pub filters: usize,
    /// The highest share of observed events, from 0 to 1, that may match an announced filter without matching a root.
    /// It is estimated from 512 events, so a limit below 0.002 disables imperfect merging.
    pub false_interest: f64,
}

/// Converts changes to the roots of a forest into changes to a smaller set of announced filters.
///
/// ```
/// use enroute_covering::{Forest, Merging, MergingConfig};
/// use enroute_filter::Filter;
///
/// let mut forest = Forest::new();
/// let mut merging = Merging::new(MergingConfig { perfect: true, imperfect: None });
/// for (owner, text) in ["dest = 'SFO' AND delay > 60", "dest = 'LAX' AND delay > 60"].into_iter().enumerate() {
///     let filter = Filter::parse(text).expect("is a filter");
///     for conjunction in filter.conjunctions() {
///         merging.apply(&forest.insert(owner as u64, conjunction));
///     }
/// }
/// let merged = Filter::parse("dest IN ('LAX', 'SFO') AND delay > 60").expect("is a filter");
/// assert!(merging.announced().eq(merged.conjunctions()));
/// ```
#[derive(Clone, Debug)]
pub struct Merging {
    /// `None` without perfect merging.
    groups: Option<Groups>,
    /// The number of groups that produced each conjunction.
    counts: BTreeMap<Conjunction, i64>,
    /// The results of perfect merging, or the roots themselves without it.
    merged: Forest,
    hulls: Option<Hulls>,
}

impl Merging {
    /// Creates an instance without roots.
    pub fn new(config: MergingConfig) -> Merging {
        Merging {
            groups: config.perfect.then(Groups::default),
            counts: BTreeMap::new(),
            merged: Forest::new(),
            hulls: config.imperfect.map(Hulls::new),
        }
    }

    /// Applies a change to the roots, and returns the change to the announced filters. Pass changes in the order in
    /// which the forest reports them.
    ///
    /// Each root is looked up once per attribute, and each affected group of at most a few kilobytes is rebuilt.
    /// Imperfect merging also matches the changed filters, and periodically all filters, against a sample of events.
    pub fn apply(&mut self, change: &RootChange) -> RootChange {
        let counted = |roots: &[Arc<Conjunction>], count| -> Vec<(Conjunction, i64)> {
            roots.iter().map(|root| (Conjunction::clone(root), count)).collect()
        };
        let roots: Changes = [counted(&change.added, 1), counted(&change.removed, -1)].into_iter().flatten().collect();
        let changes = match &mut self.groups {
            Some(groups) => groups.apply(roots),
            None => roots,
        };
        let change = self.count(changes);
        match &mut self.hulls {
            Some(hulls) => hulls.apply(&change),
            None => change,
        }
    }

    /// Offers an event to the sample from which the false-positive rate is estimated. This is cheap, because few events
    /// are examined. A busy caller may offer only some of its events.
    ///
    /// Returns `true` if the announced filters should change, because the budget is exceeded or more can be merged.
    /// Call [`Merging::apply`] with an empty change to get the update.
    pub fn observe(&mut self, event: &Event) -> bool {
        self.hulls.as_mut().is_some_and(|hulls| hulls.observe(event))
    }

    /// Returns the announced filters in sorted order.
    pub fn announced(&self) -> impl ExactSizeIterator<Item = &Conjunction> {
        let announced: Vec<&Conjunction> = match &self.hulls {
            Some(hulls) => hulls.announced().collect(),
            None => self.merged.roots().collect(),
        };
        announced.into_iter()
    }

    /// Returns the estimated false-positive rate: the share of observed events, from 0 to 1, that match an announced
    /// filter but no root. The sample has a few hundred events. Returns `None` without imperfect merging, or before two
    /// events have been observed.
    pub fn false_interest(&self) -> Option<f64> {
        self.hulls.as_ref()?.false_interest()
    }

    /// See [`Joined::postpone_withdrawals`](crate::Joined::postpone_withdrawals). This method and the next two are
    /// internal to Enroute.
    #[doc(hidden)]
    pub fn postpone_withdrawals(&mut self) {
        self.merged.postpone_withdrawals();
    }

    /// Returns whether any withdrawal is postponed.
    #[doc(hidden)]
    pub fn needs_ticks(&self) -> bool {
        self.merged.needs_ticks()
    }

    /// Lets the next [`Merging::apply`] make the withdrawals that have waited long enough.
    #[doc(hidden)]
    pub fn tick(&mut self) {
        self.merged.tick();
    }

    /// Updates the forest. Insertions come first, so that the children of a removed root can move below its
    /// replacement.
    fn count(&mut self, changes: Changes) -> RootChange {
        let mut difference = RootDifference::default();
        difference.apply(self.merged.settled_after(RootChange::default()));
        let mut gone = Vec::new();
        for (conjunction, change) in changes {
            let count = self.counts.entry(conjunction.clone()).or_default();
            let was_there = *count > 0;
            *count += change;
            match (was_there, *count > 0) {
                (false, true) => difference.apply(self.merged.insert(0, &conjunction)),
                (true, false) => gone.push(conjunction),
                (true, true) | (false, false) => {}
            }
        }
        for conjunction in gone {
            self.counts.remove(&conjunction);
            difference.apply(self.merged.remove(0, &conjunction));
        }
        difference.into_change()
    }
}

#[cfg(test)]
mod tests;
