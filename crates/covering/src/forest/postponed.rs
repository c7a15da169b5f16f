//! Lets a new root that covers very many others leave them in place for a while.
//!
//! A wide subscription is often short, such as that of an operator who watches the events. Withdrawing all that it
//! covers would make every other broker delete those filters, and index them again moments later. The forests have no
//! clock, so their user counts the time in ticks.

use crate::budget::WorkBudget;
use std::collections::{BTreeMap, BTreeSet};

/// The most roots that a new root replaces immediately. It is low in tests, so that they exceed it.
const MAX_REPLACED: usize = if cfg!(test) { 1 } else { 1_000 };
/// The ticks for which a root waits.
const TICKS: u8 = 4;

/// The roots that cover too many others to replace them immediately. By default, no root waits.
#[derive(Clone, Debug)]
pub(super) struct Postponed<K> {
    pub(super) is_enabled: bool,
    /// The ticks that remain for each.
    waiting: BTreeMap<K, u8>,
    /// The roots that have waited, and do not wait again.
    lasting: BTreeSet<K>,
}

impl<K> Default for Postponed<K> {
    fn default() -> Self {
        Postponed { is_enabled: false, waiting: BTreeMap::new(), lasting: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> Postponed<K> {
    /// Returns the `covered` roots, or `None` if `root` has to wait before it replaces them.
    /// Counting them is charged to the budget. If that is spent, none can move, so the decision is left to a later step.
    pub(super) fn admit<I: Iterator>(
        &mut self,
        root: &K,
        covered: I,
        budget: &WorkBudget,
    ) -> Option<impl Iterator<Item = I::Item> + use<I, K>> {
        let mut covered = covered.fuse();
        let may_wait = self.is_enabled && budget.may_move_more() && !self.lasting.contains(root);
        let first = Vec::from_iter(covered.by_ref().take(if may_wait { MAX_REPLACED + 1 } else { 0 }));
        if first.len() > MAX_REPLACED {
            budget.charge_comparisons(first.len());
            self.waiting.entry(root.clone()).or_insert(TICKS);
            return None;
        }
        Some(first.into_iter().chain(covered))
    }

    /// Returns the roots whose wait ends with this tick.
    pub(super) fn tick(&mut self) -> Vec<K> {
        self.waiting.values_mut().for_each(|ticks| *ticks -= 1);
        let due = Vec::from_iter(self.waiting.extract_if(.., |_, ticks| *ticks == 0).map(|(root, _)| root));
        self.lasting.extend(due.iter().cloned());
        due
    }

    /// Forgets a conjunction that is no longer a root.
    pub(super) fn remove(&mut self, root: &K) {
        self.waiting.remove(root);
        self.lasting.remove(root);
    }

    pub(super) fn is_waiting(&self, root: &K) -> bool {
        self.waiting.contains_key(root)
    }

    pub(super) fn needs_ticks(&self) -> bool {
        !self.waiting.is_empty()
    }
}
