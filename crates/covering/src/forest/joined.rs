//! The combined roots of two forests.
//!
//! A third forest over both would store most conjunctions twice. Instead, the two forests stay as they are, and this
//! module only records which root hides which root of the other forest.

use crate::budget::WorkBudget;
use crate::forest::postponed::Postponed;
use crate::forest::summary::PredicateSummary;
use crate::forest::{Forest, RootChange, RootDifference};
use crate::index::predicates;
use enroute_collections::Order;
use enroute_filter::Conjunction;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

/// Identifies one of the two forests of a [`Joined`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The first forest. For the best speed, make this the larger one.
    First,
    /// The second forest.
    Second,
}

impl Part {
    fn other(self) -> Part {
        match self {
            Part::First => Part::Second,
            Part::Second => Part::First,
        }
    }
}

/// Two forests and their combined roots: the roots of each that no root of the other covers.
///
/// As in a [`Forest`], long operations are incremental. A new root hides the roots that it covers in the other forest
/// gradually, and a removed root remains until everything that it hid has been reassigned.
#[derive(Clone, Debug, Default)]
pub struct Joined {
    sides: [Side; 2],
    /// The last sequence number given to a hidden or retired root.
    last: u64,
    /// Retired roots, in the order in which they will be dropped.
    leaving: VecDeque<(Part, Arc<Conjunction>)>,
    /// Roots that may cover more roots of the other forest.
    pending: VecDeque<(Part, Arc<Conjunction>)>,
    /// For each forest, the roots that cover very many of the other.
    postponed: [Postponed<Arc<Conjunction>>; 2],
}

/// One forest, and the relations between its roots and those of the other.
#[derive(Clone, Debug, Default)]
struct Side {
    forest: Forest,
    /// For each root that the other forest covers, the covering root and the key in that root's `hides` entry.
    hidden: Map<(Arc<Conjunction>, u64)>,
    /// For each root that hides roots of the other forest, those roots by sequence number.
    hides: Map<BTreeMap<u64, Arc<Conjunction>>>,
    /// Roots that have left the forest but are still announced, with their sequence numbers.
    retired: Map<u64>,
}

/// If the other forest has more roots, an unfinished search is too slow to repeat. Redundant roots may then remain.
const MAX_SEARCHED_ROOTS: usize = 1 << 17;

/// A map from roots. It is hashed, because comparing large conjunctions is slow.
type Map<T> = HashMap<Arc<Conjunction>, T, foldhash::fast::RandomState>;

impl Side {
    /// Records that `coverer` no longer hides the root with this sequence number.
    fn show(&mut self, coverer: &Arc<Conjunction>, number: u64) {
        if let Some(hidden) = self.hides.get_mut(coverer) {
            hidden.remove(&number);
            if hidden.is_empty() {
                self.hides.remove(coverer);
            }
        }
    }

    fn shown(&self) -> impl Iterator<Item = &Conjunction> {
        let mut retired: Vec<_> = self.retired.iter().collect();
        retired.order_by_key(|(_, number)| **number);
        let retired = retired.into_iter().map(|(root, _)| &**root);
        self.forest.unsorted_roots().chain(retired).filter(|root| !self.hidden.contains_key(*root))
    }

    fn find_coverer(&self, conjunction: &Arc<Conjunction>, budget: &WorkBudget) -> Option<Arc<Conjunction>> {
        let is_shown = |root: &Conjunction| !self.hidden.contains_key(root);
        if self.retired.contains_key(conjunction) && is_shown(conjunction) {
            // The retired root is still announced, so keeping it avoids a change.
            return Some(conjunction.clone());
        }
        self.forest.find_root_above(conjunction, budget, is_shown).map(|root| Arc::new(root.clone()))
    }

    fn find_covered(
        &self,
        conjunction: &Arc<Conjunction>,
        postponed: &mut Postponed<Arc<Conjunction>>,
        budget: &WorkBudget,
    ) -> Vec<Arc<Conjunction>> {
        let covered =
            self.forest.find_roots_below(conjunction, postponed, |root| !self.hidden.contains_key(root), budget);
        covered.into_iter().map(|root| Arc::new(root.clone())).collect()
    }
}

impl Joined {
    /// Returns one of the forests.
    pub fn forest(&self, part: Part) -> &Forest {
        &self.sides[part as usize].forest
    }

    /// Returns one of the forests for modification. Pass each change to [`Joined::apply`] before any other call.
    pub fn forest_mut(&mut self, part: Part) -> &mut Forest {
        &mut self.sides[part as usize].forest
    }

    /// Returns the number of combined roots.
    pub fn root_count(&self) -> usize {
        self.sides.iter().map(|side| side.forest.root_count() + side.retired.len() - side.hidden.len()).sum()
    }

    /// Returns the combined roots in an arbitrary but deterministic order. This visits every conjunction.
    pub fn roots(&self) -> impl Iterator<Item = &Conjunction> {
        self.sides.iter().flat_map(Side::shown)
    }

    /// Summarises the predicates of the roots of both forests. See [`Forest::predicates`].
    pub fn predicates(&self) -> Vec<PredicateSummary> {
        predicates(&self.sides.each_ref().map(|side| side.forest.index_and_nodes()))
    }

    /// Applies a change to the roots of one forest, and returns the resulting change to the combined roots in the order
    /// in which it happened.
    pub fn apply(&mut self, part: Part, change: &RootChange) -> RootChange {
        let is_alone = self.sides[part.other() as usize].forest.is_empty() && self.leaving.is_empty();
        if is_alone && change.removed.is_empty() {
            return change.clone();
        }
        let budget = WorkBudget::default();
        let mut roots = RootDifference::default();
        for root in &change.added {
            if self.sides[part as usize].retired.remove(root).is_some() {
                if self.sides[part as usize].hidden.contains_key(root) {
                    continue;
                }
                // The root was never withdrawn, but the other forest may cover it by now.
                roots.remove(root.clone());
            }
            self.add(part, root, &budget, &mut roots);
        }
        for root in &change.removed {
            self.last += 1;
            self.sides[part as usize].retired.insert(root.clone(), self.last);
            self.leaving.push_back((part, root.clone()));
        }
        self.drain_retired(&budget, &mut roots);
        roots.in_order_of_change()
    }

    /// Continues deferred work. Each forest also needs its own [`Forest::settle`].
    pub fn settle(&mut self) -> RootChange {
        let mut roots = RootDifference::default();
        let budget = WorkBudget::default();
        self.drain_retired(&budget, &mut roots);
        while budget.may_move_more()
            && let Some((part, root)) = self.pending.pop_front()
        {
            let side = &self.sides[part as usize];
            if side.forest.announces(&root) && !side.hidden.contains_key(&root) {
                self.hide_covered(part, &root, &budget, &mut roots);
            }
        }
        roots.in_order_of_change()
    }

    /// Returns whether no deferred work remains, here or in either forest.
    pub fn is_settled(&self) -> bool {
        self.leaving.is_empty() && self.pending.is_empty() && self.sides.iter().all(|side| side.forest.is_settled())
    }

    /// From now on, a new root that covers more than 1,000 others replaces them only at its fourth [`Joined::tick`].
    /// Until then, the forests count as settled. This method and the next two are internal to Enroute.
    #[doc(hidden)]
    pub fn postpone_withdrawals(&mut self) {
        for (side, postponed) in self.sides.iter_mut().zip(&mut self.postponed) {
            side.forest.postpone_withdrawals();
            postponed.is_enabled = true;
        }
    }

    /// Returns whether any withdrawal is postponed.
    #[doc(hidden)]
    pub fn needs_ticks(&self) -> bool {
        self.postponed.iter().any(Postponed::needs_ticks) || self.sides.iter().any(|side| side.forest.needs_ticks())
    }

    /// Turns the withdrawals that have waited long enough into deferred work.
    #[doc(hidden)]
    pub fn tick(&mut self) {
        for part in [Part::First, Part::Second] {
            self.sides[part as usize].forest.tick();
            self.pending.extend(self.postponed[part as usize].tick().into_iter().map(|root| (part, root)));
        }
    }

    /// Announces a new root, or hides it if the other forest covers it.
    fn add(&mut self, part: Part, root: &Arc<Conjunction>, budget: &WorkBudget, roots: &mut RootDifference) {
        let other = &self.sides[part.other() as usize];
        if other.forest.is_empty() && other.retired.is_empty() {
            return roots.add(root.clone());
        }
        if let Some(coverer) = other.find_coverer(root, budget) {
            return self.hide(part, root.clone(), coverer);
        }
        roots.add(root.clone());
        self.hide_covered(part, root, budget, roots);
    }

    /// Hides the roots of the other forest that `root` covers, as far as the budget allows.
    fn hide_covered(&mut self, part: Part, root: &Arc<Conjunction>, budget: &WorkBudget, roots: &mut RootDifference) {
        let other = &self.sides[part.other() as usize];
        let postponed = &mut self.postponed[part as usize];
        let covered = other.find_covered(root, postponed, budget);
        let is_searchable = other.forest.root_count() <= MAX_SEARCHED_ROOTS && !postponed.is_waiting(root);
        for covered in covered {
            roots.remove(covered.clone());
            self.hide(part.other(), covered, root.clone());
        }
        if !budget.may_move_more() && is_searchable {
            self.pending.push_back((part, root.clone()));
        }
    }

    fn hide(&mut self, part: Part, root: Arc<Conjunction>, coverer: Arc<Conjunction>) {
        self.last += 1;
        self.sides[part.other() as usize].hides.entry(coverer.clone()).or_default().insert(self.last, root.clone());
        self.sides[part as usize].hidden.insert(root, (coverer, self.last));
    }

    /// Drops retired roots, as far as the budget allows.
    fn drain_retired(&mut self, budget: &WorkBudget, roots: &mut RootDifference) {
        while let Some((part, root)) = self.leaving.pop_front() {
            // The root may have been added again.
            if self.sides[part as usize].retired.contains_key(&root) && !self.remove(part, &root, budget, roots) {
                return self.leaving.push_front((part, root));
            }
        }
    }

    /// Reassigns the roots that `root` hides, and then drops it. Returns `false` if the budget runs out first.
    fn remove(&mut self, part: Part, root: &Arc<Conjunction>, budget: &WorkBudget, roots: &mut RootDifference) -> bool {
        let [this, other] = [part, part.other()].map(|part| part as usize);
        // An equal root of the other forest takes over last, so that the announced set does not change.
        let mut same = None;
        while let Some(hidden) = self.sides[this].hides.get(root)
            && let Some((&number, covered)) = hidden.iter().find(|(number, _)| Some(**number) != same)
        {
            if covered == root {
                same = Some(number);
                continue;
            }
            if !budget.may_move(covered) {
                return false;
            }
            let covered = covered.clone();
            self.sides[this].show(root, number);
            self.sides[other].hidden.remove(&covered);
            self.add(part.other(), &covered, budget, roots);
        }
        self.sides[this].retired.remove(root);
        self.postponed[this].remove(root);
        match self.sides[this].hidden.remove(root) {
            Some((coverer, number)) => self.sides[other].show(&coverer, number),
            None => roots.remove(root.clone()),
        }
        if self.sides[this].hides.remove(root).is_some() {
            self.sides[other].hidden.remove(root);
            self.add(part.other(), root, budget, roots);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::covers;
    use crate::domain::{Step, mixed_tests, number_tests, pattern_tests, workload};
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn set(roots: impl IntoIterator<Item = Arc<Conjunction>>) -> BTreeSet<Arc<Conjunction>> {
        roots.into_iter().collect()
    }

    /// The joined forests, a single reference forest, and the roots announced so far.
    #[derive(Default)]
    struct Harness {
        joined: Joined,
        all: Forest,
        announced: BTreeSet<Arc<Conjunction>>,
    }

    impl Harness {
        fn announce(&mut self, change: &RootChange) {
            assert!(change.added.iter().all(|root| self.announced.insert(root.clone())));
            assert!(change.removed.iter().all(|root| self.announced.remove(root)));
            assert_eq!(self.announced, set(self.joined.roots().map(|root| Arc::new(root.clone()))));
            assert_eq!(self.announced.len(), self.joined.root_count());
            assert!(self.all.roots().all(|root| self.announced.iter().any(|announced| covers(announced, root))));
        }

        fn settle(&mut self) {
            while !self.joined.is_settled() || self.joined.needs_ticks() {
                self.joined.tick();
                for part in [Part::First, Part::Second] {
                    let change = self.joined.forest_mut(part).settle();
                    let change = self.joined.apply(part, &change);
                    self.announce(&change);
                }
                let change = self.joined.settle();
                self.announce(&change);
            }
        }
    }

    /// Runs the steps. At intervals, `check` compares the result with the reference forest.
    fn run(pool: &[Conjunction], steps: &[Step], check: impl Fn(&Joined, &Forest)) {
        run_with(Joined::default(), 3, pool, steps, &check);
        let mut postponing = Joined::default();
        postponing.postpone_withdrawals();
        run_with(postponing, 11, pool, steps, &check);
    }

    fn run_with(
        joined: Joined,
        interval: usize,
        pool: &[Conjunction],
        steps: &[Step],
        check: impl Fn(&Joined, &Forest),
    ) {
        let mut it = Harness { joined, ..Harness::default() };
        for (number, &(owner, index, is_insert)) in steps.iter().enumerate() {
            let part = [Part::First, Part::Second][owner as usize];
            let one = [(part as u64, &pool[index])];
            let (wanted, unwanted) = one.split_at(usize::from(is_insert));
            let change = it.joined.forest_mut(part).change(wanted.iter().copied(), unwanted.iter().copied());
            let change = it.joined.apply(part, &change);
            match is_insert {
                true => it.all.insert(part as u64, &pool[index]),
                false => it.all.remove(part as u64, &pool[index]),
            };
            it.announce(&change);
            it.joined.tick();
            if number % interval == 0 {
                it.settle();
                check(&it.joined, &it.all);
            }
        }
        it.settle();
        assert!(it.announced.is_empty());
        let is_new = |side: &Side| side.hidden.is_empty() && side.hides.is_empty() && side.retired.is_empty();
        assert!(it.joined.sides.iter().all(is_new));
    }

    fn have_the_same_roots(joined: &Joined, all: &Forest) {
        let roots = joined.roots().map(|root| Arc::new(root.clone()));
        assert_eq!(set(roots), set(all.roots().map(|root| Arc::new(root.clone()))));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn roots_are_those_of_one_forest_with_numbers((pool, steps) in workload(number_tests(), 2, 2)) {
            run(&pool, &steps, have_the_same_roots);
        }

        #[test]
        fn roots_are_those_of_one_forest_with_all_classes((pool, steps) in workload(mixed_tests(), 2, 2)) {
            run(&pool, &steps, have_the_same_roots);
        }

        /// Covering is not decided for all patterns, so there may be redundant roots.
        #[test]
        fn roots_cover_all_with_patterns((pool, steps) in workload(pattern_tests(), 2, 2)) {
            run(&pool, &steps, |joined, all| {
                assert!(all.roots().all(|root| joined.roots().any(|shown| covers(shown, root))));
            });
        }
    }
}
