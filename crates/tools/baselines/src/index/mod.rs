//! The parts that all algorithms share: numbering and encoding of conjunctions, verification of candidates, and data
//! structures.

pub(crate) mod code;
pub(crate) mod coded;
pub(crate) mod counters;
pub(crate) mod operators;
pub(crate) mod predicate_table;
pub(crate) mod slab;
pub(crate) mod sorted;

use crate::Engine;
use crate::index::coded::{Coded, CodedEvent, Encoder, Kind, Predicate};
use crate::index::slab::Slab;
use enroute_filter::{Conjunction, Event, Filter};
use enroute_matcher::SubscriptionId;
use std::collections::HashMap;

/// A published algorithm. It indexes numbered conjunctions, limited to the predicates that its paper supports.
pub(crate) trait Index: Default {
    /// The algorithm's name on the command line.
    const NAME: &'static str;

    /// How precisely the index can represent a predicate.
    fn precision(predicate: &Predicate) -> Precision;

    /// Adds the conjunction `number`, which is already in `conjunctions`.
    fn insert(&mut self, number: u32, conjunctions: &Conjunctions);

    /// Removes the conjunction `number`, which is still in `conjunctions`.
    fn remove(&mut self, number: u32, conjunctions: &Conjunctions);

    /// Appends the numbers of the conjunctions that the event matches, each once, in any order.
    fn find(&mut self, event: &CodedEvent, conjunctions: &Conjunctions, found: &mut Vec<u32>);

    /// An estimate of the bytes in use.
    fn memory_usage(&self) -> usize;
}

/// How precisely an index can represent a predicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precision {
    /// The index evaluates the predicate exactly.
    Exact,
    /// The index also admits some events that fail the predicate.
    Approximate,
    /// The predicate's hull is indexed instead. If that is unsupported too, the predicate is dropped from the index.
    Unsupported,
}

/// The conjunctions of an engine by number.
#[derive(Debug, Default)]
pub(crate) struct Conjunctions(Slab<Stored>);

#[derive(Debug)]
struct Stored {
    /// The predicates that the index supports.
    coded: Coded,
    subscription: SubscriptionId,
    /// The subscription's next conjunction.
    next: Option<u32>,
    /// The original conjunction, if the index is inexact and its candidates need verification.
    check: Option<Box<Conjunction>>,
}

impl Conjunctions {
    pub(crate) fn coded(&self, number: u32) -> &Coded {
        &self.0[number].coded
    }
}

/// An [`Engine`] around an [`Index`].
#[derive(Debug, Default)]
pub(crate) struct Indexed<I> {
    pub(crate) index: I,
    pub(crate) encoder: Encoder,
    pub(crate) conjunctions: Conjunctions,
    /// The first conjunction of each subscription.
    subscriptions: HashMap<SubscriptionId, Option<u32>>,
    /// Number of conjunctions beyond the first of each subscription. If there are any, results need deduplication.
    extra_conjunctions: usize,
    event: CodedEvent,
    found: Vec<u32>,
}

impl<I: Index> Indexed<I> {
    fn insert_conjunction(
        &mut self,
        subscription: SubscriptionId,
        next: Option<u32>,
        conjunction: &Conjunction,
    ) -> u32 {
        let (coded, mut exact) = self.encoder.conjunction(conjunction);
        exact &= conjunction.formulas().is_empty();
        let mut kept = Vec::with_capacity(coded.predicates.len());
        for predicate in &coded.predicates {
            let precision = I::precision(predicate);
            exact &= precision == Precision::Exact;
            let hull = || predicate.hull(&coded.points).filter(|hull| I::precision(hull) != Precision::Unsupported);
            kept.extend(if precision == Precision::Unsupported { hull() } else { Some(*predicate) });
        }
        let needs_points = kept.iter().any(|predicate| matches!(predicate.kind, Kind::Points | Kind::NotPoints));
        let points = if needs_points { coded.points } else { Box::default() };
        let stored = Stored {
            coded: Coded { predicates: kept.into(), points },
            subscription,
            next,
            check: (!exact).then(|| Box::new(conjunction.clone())),
        };
        let number = self.conjunctions.0.insert(stored);
        self.extra_conjunctions += usize::from(next.is_some());
        self.index.insert(number, &self.conjunctions);
        number
    }
}

impl<I: Index> Engine for Indexed<I> {
    fn name(&self) -> &'static str {
        I::NAME
    }

    fn insert(&mut self, id: SubscriptionId, filter: &Filter) -> bool {
        if self.subscriptions.contains_key(&id) {
            return false;
        }
        let mut first = None;
        for conjunction in filter.conjunctions() {
            first = Some(self.insert_conjunction(id, first, conjunction));
        }
        self.subscriptions.insert(id, first);
        true
    }

    fn remove(&mut self, id: SubscriptionId) -> bool {
        let Some(mut number) = self.subscriptions.remove(&id) else { return false };
        while let Some(current) = number {
            self.index.remove(current, &self.conjunctions);
            number = self.conjunctions.0.remove(current).next;
            self.extra_conjunctions -= usize::from(number.is_some());
        }
        if self.subscriptions.is_empty() {
            *self = Self::default();
        }
        true
    }

    fn matches(&mut self, event: &Event, out: &mut Vec<SubscriptionId>) {
        out.clear();
        self.found.clear();
        self.encoder.read(event, &mut self.event);
        self.index.find(&self.event, &self.conjunctions, &mut self.found);
        for &number in &self.found {
            let stored = &self.conjunctions.0[number];
            if stored.check.as_ref().is_none_or(|conjunction| conjunction.matches(event)) {
                out.push(stored.subscription);
            }
        }
        if self.extra_conjunctions > 0 {
            out.sort_unstable();
            out.dedup();
        }
    }

    fn len(&self) -> usize {
        self.subscriptions.len()
    }

    fn memory_usage(&self) -> usize {
        let stored = |stored: &Stored| {
            stored.coded.memory_usage() + stored.check.as_ref().map_or(0, |_| size_of::<Conjunction>())
        };
        self.index.memory_usage()
            + self.encoder.memory_usage()
            + self.conjunctions.0.values().map(stored).sum::<usize>()
            + self.conjunctions.0.memory_usage()
            + self.subscriptions.capacity() * size_of::<(SubscriptionId, Option<u32>)>()
    }
}
