//! Greedily merges neighbours in a sorted list of conjunctions, cheapest first.

use super::perfect::{MAX_GROUP, weight};
use enroute_filter::{Conjunction, Constraint, Event, Test};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The greatest weight of a hull, far below the size limit of an announcement.
const MAX_HULL: usize = 2 * MAX_GROUP;

/// Events that hulls should not match.
pub(crate) struct Excluded<'a> {
    pub(crate) events: Vec<&'a Event>,
    /// The number of these events that hulls may still match.
    pub(crate) allowed: usize,
}

/// The result of a merging pass.
pub(crate) struct Merged {
    /// Each hull with the conjunctions that it replaces.
    pub(crate) hulls: Vec<(Conjunction, Vec<Conjunction>)>,
    /// Whether the validation sample stopped the pass.
    pub(crate) hit_validation_limit: bool,
}

/// Merges up to `surplus` pairs of neighbours, starting with those whose hull matches the fewest training events. Stops
/// when a hull would match more validation events than allowed.
///
/// The cost is one pass over the training events for each pair of neighbours, and three more for each merge.
pub(crate) fn merge_neighbours(
    sorted: Vec<Conjunction>,
    surplus: usize,
    training: Excluded<'_>,
    validation: Excluded<'_>,
) -> Merged {
    let count = sorted.len();
    let place = |(index, conjunction): (usize, Conjunction)| Item {
        made_of: vec![conjunction.clone()],
        conjunction,
        previous: index.checked_sub(1),
        next: Some(index + 1).filter(|&next| next < count),
        changes: 0,
    };
    let places = sorted.into_iter().enumerate().map(place).collect();
    let mut neighbours = Neighbours { places, training, validation, candidates: BinaryHeap::new() };
    for left in 0..count {
        neighbours.propose(left);
    }
    let hit_validation_limit = neighbours.merge(surplus);
    let hulls = neighbours.places.into_iter().filter(|place| place.made_of.len() > 1);
    Merged { hulls: hulls.map(|place| (place.conjunction, place.made_of)).collect(), hit_validation_limit }
}

struct Neighbours<'a> {
    places: Vec<Item>,
    training: Excluded<'a>,
    validation: Excluded<'a>,
    candidates: BinaryHeap<Reverse<Candidate>>,
}

/// A conjunction in a doubly linked list.
struct Item {
    conjunction: Conjunction,
    /// The conjunctions that were merged into this item. It is empty once the item is merged into its neighbour.
    made_of: Vec<Conjunction>,
    previous: Option<usize>,
    next: Option<usize>,
    changes: usize,
}

/// A pair of neighbours that could be merged. The smallest candidate is merged first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// The number of training events that their hull matches.
    matched: usize,
    /// The number of their constraints that the hull drops. `widened` counts those to which it adds values.
    lost: usize,
    widened: usize,
    left: usize,
    right: usize,
    /// The change counts of both items, which reveal a stale candidate.
    as_of: (usize, usize),
}

impl Excluded<'_> {
    fn matched(&self, hull: &Conjunction) -> usize {
        self.events.iter().filter(|event| hull.matches(event)).count()
    }

    /// Accounts for the events that a new hull matches.
    fn announce(&mut self, hull: &Conjunction) {
        let before = self.events.len();
        self.events.retain(|event| !hull.matches(event));
        self.allowed -= before - self.events.len();
    }
}

impl Neighbours<'_> {
    /// Returns whether the validation sample stopped the merging.
    fn merge(&mut self, mut surplus: usize) -> bool {
        while surplus > 0
            && let Some(Reverse(candidate)) = self.candidates.pop()
        {
            let Candidate { left, right, .. } = candidate;
            if candidate.as_of != (self.places[left].changes, self.places[right].changes) {
                continue;
            }
            let hull = hull(&self.places[left].conjunction, &self.places[right].conjunction);
            if self.training.matched(&hull) > self.training.allowed {
                continue;
            }
            // Skipping this hull and continuing would train on the validation sample.
            if self.validation.matched(&hull) > self.validation.allowed {
                return true;
            }
            surplus -= 1;
            self.training.announce(&hull);
            self.validation.announce(&hull);
            self.join(left, right, hull);
            self.propose(left);
            if let Some(previous) = self.places[left].previous {
                self.propose(previous);
            }
        }
        false
    }

    /// Queues an item and its successor as a candidate.
    fn propose(&mut self, left: usize) {
        let Some(right) = self.places[left].next else { return };
        let (a, b) = (&self.places[left], &self.places[right]);
        let hull = hull(&a.conjunction, &b.conjunction);
        let both = || a.conjunction.constraints().iter().chain(b.conjunction.constraints());
        let candidate = Candidate {
            matched: self.training.matched(&hull),
            lost: both().filter(|one| hull.test(one.attribute()).is_none()).count(),
            widened: both().filter(|one| hull.test(one.attribute()).is_some_and(|test| test != one.test())).count(),
            left,
            right,
            as_of: (a.changes, b.changes),
        };
        self.candidates.push(Reverse(candidate));
    }

    fn join(&mut self, left: usize, right: usize, hull: Conjunction) {
        let made_of = std::mem::take(&mut self.places[right].made_of);
        let next = self.places[right].next;
        self.places[right].changes += 1;
        let place = &mut self.places[left];
        place.conjunction = hull;
        place.made_of.extend(made_of);
        place.next = next;
        place.changes += 1;
        if let Some(next) = next {
            self.places[next].previous = Some(left);
        }
    }
}

/// Returns the union of the values on each common attribute. A constraint or hull that is too large to announce is
/// relaxed further.
fn hull(a: &Conjunction, b: &Conjunction) -> Conjunction {
    let both = a.constraints().iter().filter_map(|of_a| {
        let attribute = of_a.attribute();
        let union = Constraint::new(attribute.clone(), of_a.test().union(b.test(attribute)?)?);
        let is_large = Conjunction::new([union.clone()]).is_none_or(|alone| weight(&alone) > MAX_GROUP);
        Some(if is_large { Constraint::new(attribute.clone(), Test::Present) } else { union })
    });
    let hull = Conjunction::new(both).expect("each says something satisfiable of an attribute of its own");
    if weight(&hull) > MAX_HULL { Conjunction::always() } else { hull }
}
