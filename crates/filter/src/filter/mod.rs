//! Filters in canonical form: disjunctions of conjunctions.

mod builder;
mod conjunction;
mod constraint;
mod constraint_list;
mod narrow;
mod serialize;
mod widen;

pub use builder::FilterBuilder;
pub use conjunction::Conjunction;
pub use constraint::{Constraint, Test};

use crate::formula::{Checks, MAX_COMPILED_BYTES, MAX_REGEXES, MAX_STEPS, MAX_WIDTH, multiplied_count};
use crate::inline_vec::InlineVec;
use crate::{ArrayCache, Event, FormulaTest, Limit, LimitExceeded, Limits, ValueSet};
use conjunction::{Pair, pairs};
use enroute_collections::Order;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A condition over an event's attributes, stored as an OR of [`Conjunction`]s in canonical form. A filter without
/// conjunctions is FALSE, and a filter with one empty conjunction is TRUE.
///
/// The conjunctions are sorted. None covers another, and no two differ in only one attribute. Equivalent filters that
/// consist of one conjunction without patterns compare equal, however they were written. Disjunctions over several
/// attributes have no unique form, but the same parts always produce the same filter.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Filter {
    conjunctions: InlineVec<Conjunction>,
}

impl Filter {
    /// Returns the filter that matches every event.
    pub fn always() -> Filter {
        Filter::from(Conjunction::always())
    }

    /// Returns the filter that matches no event.
    pub fn never() -> Filter {
        Filter { conjunctions: InlineVec::none() }
    }

    /// Returns the OR of some conjunctions. The worst-case cost is quadratic in their number.
    ///
    /// # Errors
    /// Fails if the result has more conjunctions, patterns or bytes than `limits` allow.
    pub fn any_of(
        conjunctions: impl IntoIterator<Item = Conjunction>,
        limits: &Limits,
    ) -> Result<Filter, LimitExceeded> {
        let mut union = Union::new(limits);
        for conjunction in conjunctions {
            union.add(conjunction)?;
        }
        union.finish()
    }

    /// Returns the OR of two filters. The worst-case cost is quadratic in the number of conjunctions.
    ///
    /// # Errors
    /// Fails if the result has more conjunctions, patterns or bytes than `limits` allow.
    pub fn or(&self, other: &Filter, limits: &Limits) -> Result<Filter, LimitExceeded> {
        Filter::any_of(self.conjunctions.iter().chain(&*other.conjunctions).cloned(), limits)
    }

    /// Returns the AND of two filters. Their conjunctions are combined pairwise, so their number can multiply.
    ///
    /// # Errors
    /// Fails if the result has more conjunctions, patterns or bytes than `limits` allow. This is detected early, before
    /// a much larger result is built.
    pub fn and(&self, other: &Filter, limits: &Limits) -> Result<Filter, LimitExceeded> {
        let mut union = Union::new(limits);
        let count = self.conjunctions.len() * other.conjunctions.len();
        union.is_irreducible = count > 1 && self.is_independent_of(other);
        // With a lowered limit, the first one that is exceeded decides whether the parser may rewrite the filter.
        if union.is_irreducible && limits.maximum(Limit::Conjunctions) == Limit::Conjunctions.default_maximum() {
            limits.check(Limit::Conjunctions, count)?;
        }
        for mine in &*self.conjunctions {
            for theirs in &*other.conjunctions {
                check_patterns_of_product(mine, theirs, limits)?;
                if let Some(both) = mine.and(theirs) {
                    union.add(both)?;
                }
            }
        }
        union.finish()
    }

    /// Returns whether the filters share no attribute and no formula. Two conjunctions of their product could then cover
    /// each other or merge only if two of one factor did, which its canonical form excludes.
    fn is_independent_of(&self, other: &Filter) -> bool {
        let [mine, theirs] = [self, other].map(|it| it.conjunctions.iter().flat_map(Conjunction::constraints));
        let [my_tests, their_tests] = [self, other].map(|it| it.conjunctions.iter().flat_map(Conjunction::formulas));
        are_disjoint(mine, theirs, Constraint::attribute) && are_disjoint(my_tests, their_tests, FormulaTest::formula)
    }

    /// Wraps conjunctions unchanged. Returns `None` if they are not in canonical form.
    pub(crate) fn from_canonical(conjunctions: Vec<Conjunction>) -> Option<Filter> {
        let sorted = conjunctions.windows(2).all(|pair| pair[0] < pair[1]);
        let irreducible = || {
            conjunctions.iter().enumerate().all(|(index, one)| {
                let mut others = conjunctions[index + 1..].iter();
                others.all(|other| {
                    !one.covers(other) && !other.covers(one) && Conjunction::union(&[one, other]).is_none()
                })
            })
        };
        (sorted && irreducible()).then(|| Filter { conjunctions: conjunctions.into() })
    }

    /// Returns the sorted conjunctions.
    pub fn conjunctions(&self) -> &[Conjunction] {
        &self.conjunctions
    }

    /// Returns whether the event matches any of the conjunctions.
    pub fn matches(&self, event: &Event) -> bool {
        self.matches_with(event, &mut ArrayCache::default())
    }

    /// Like [`Filter::matches`], but shares parsed arrays with other evaluations for the same event.
    pub fn matches_with(&self, event: &Event, cache: &mut ArrayCache) -> bool {
        self.conjunctions.iter().any(|conjunction| conjunction.matches_with(event, cache))
    }

    /// Returns the sorted names of the attributes that every matching event has. The list is empty for FALSE.
    pub fn required_attributes(&self) -> Vec<Arc<str>> {
        let Some((first, others)) = self.conjunctions.split_first() else { return Vec::new() };
        let requires = |conjunction: &Conjunction, attribute: &str| match conjunction.test(attribute) {
            None | Some(Test::Absent) => false,
            Some(Test::Present | Test::In(_)) => true,
        };
        let attributes = first.constraints().iter().map(|constraint| constraint.attribute().clone());
        attributes
            .filter(|attribute| requires(first, attribute) && others.iter().all(|other| requires(other, attribute)))
            .collect()
    }
}

impl From<Conjunction> for Filter {
    fn from(conjunction: Conjunction) -> Filter {
        Filter { conjunctions: InlineVec::One(conjunction) }
    }
}

fn are_disjoint<I: Iterator, K: Ord>(left: I, right: I, key: fn(I::Item) -> K) -> bool {
    // Most keys repeat, so inserting them is faster than collecting and sorting all.
    let mut keys = BTreeSet::new();
    keys.extend(left.map(key));
    !right.map(key).any(|it| keys.contains(&it))
}

/// Rejects an AND of conjunctions whose pattern terms would multiply far beyond the limit.
fn check_patterns_of_product(left: &Conjunction, right: &Conjunction, limits: &Limits) -> Result<(), LimitExceeded> {
    let maximum = limits.maximum(Limit::Patterns);
    for pair in pairs(left, right) {
        if let Pair::Both(left, right) = pair
            && let (Test::In(left), Test::In(right)) = (left.test(), right.test())
        {
            check_patterns_of_both(left, right, maximum)?;
        }
    }
    for left in left.formulas() {
        for right in right.formulas().iter().filter(|right| right.formula() == left.formula()) {
            check_patterns_of_both(left.values(), right.values(), maximum)?;
        }
    }
    Ok(())
}

fn check_patterns_of_both(left: &ValueSet, right: &ValueSet, maximum: usize) -> Result<(), LimitExceeded> {
    if left == right {
        return Ok(());
    }
    let (left, right) = (left.strings(), right.strings());
    let found = left.terms().len() * right.pattern_count() + right.terms().len() * left.pattern_count();
    // Many of the patterns may turn out to be redundant, so up to four times the limit is attempted.
    if found / 4 > maximum { Err(LimitExceeded { limit: Limit::Patterns, found, maximum }) } else { Ok(()) }
}

/// A union of conjunctions under construction, normalised whenever it has grown well beyond the limits.
struct Union<'a> {
    limits: &'a Limits,
    conjunctions: Vec<Conjunction>,
    /// Number of conjunctions plus patterns so far.
    weight: usize,
    /// Number of formula steps so far.
    cost: usize,
    /// Encoded size of the conjunctions so far.
    bytes: usize,
    /// Whether it is known that no conjunction covers another or merges with it.
    is_irreducible: bool,
}

impl<'a> Union<'a> {
    fn new(limits: &'a Limits) -> Union<'a> {
        Union { limits, conjunctions: Vec::new(), weight: 0, cost: 0, bytes: 0, is_irreducible: false }
    }

    fn add(&mut self, conjunction: Conjunction) -> Result<(), LimitExceeded> {
        self.weight += 1 + conjunction.pattern_count();
        self.cost += conjunction.step_count();
        self.bytes += conjunction.max_encoded_len();
        self.conjunctions.push(conjunction);
        let maximum = |limit| self.limits.maximum(limit);
        let is_large = self.weight > 2 * (maximum(Limit::Conjunctions) + maximum(Limit::Patterns))
            || self.cost > 2 * maximum(Limit::Tokens).min(MAX_STEPS)
            || self.bytes > 4 * maximum(Limit::FilterBytes);
        if is_large { self.normalise() } else { Ok(()) }
    }

    /// Absorbs and merges until nothing changes, in an order that depends on the conjunctions alone.
    fn reduce(&mut self) {
        let mut conjunctions = std::mem::take(&mut self.conjunctions);
        conjunctions.order();
        // Merging a list one item at a time would give the same result, but compare all its patterns for each item.
        for run in conjunctions.chunk_by(are_in_one_list) {
            match (run.len() > 1).then(|| Conjunction::union(&Vec::from_iter(run))).flatten() {
                Some(list) => insert(&mut self.conjunctions, list),
                None => run.iter().for_each(|conjunction| insert(&mut self.conjunctions, conjunction.clone())),
            }
        }
    }

    /// Establishes the canonical form, and checks the limits.
    fn normalise(&mut self) -> Result<(), LimitExceeded> {
        if !self.is_irreducible {
            self.reduce();
        }
        self.conjunctions.order();
        let patterns = self.conjunctions.iter().map(Conjunction::pattern_count).sum();
        self.weight = self.conjunctions.len() + patterns;
        self.cost = self.conjunctions.iter().map(Conjunction::step_count).sum();
        // The filter's own version and count add at most two bytes.
        self.bytes = 2 + self.conjunctions.iter().map(Conjunction::max_encoded_len).sum::<usize>();
        self.limits.check(Limit::Conjunctions, self.conjunctions.len())?;
        // Nesting lifts only the default limit, and not one that an operator has set.
        if self.limits.maximum(Limit::Conjunctions) < Limit::Conjunctions.default_maximum() {
            self.limits.check(Limit::Conjunctions, multiplied_count(&self.conjunctions))?;
        }
        self.limits.check(Limit::Patterns, patterns)?;
        let checks = Checks::of(self.conjunctions.iter().flat_map(Conjunction::formulas));
        let needs_encoding_5 =
            self.conjunctions.iter().flat_map(Conjunction::formulas).any(FormulaTest::needs_encoding_5);
        for (limit, found, maximum) in [
            (Limit::Patterns, checks.regex_count(), MAX_REGEXES),
            (Limit::FilterBytes, checks.compiled_bytes(), MAX_COMPILED_BYTES),
            (Limit::Patterns, checks.limited_width(needs_encoding_5), MAX_WIDTH),
            // An event may have to be evaluated against every formula, so their total size is limited too.
            (Limit::Tokens, self.cost, self.limits.maximum(Limit::Tokens).min(MAX_STEPS)),
        ] {
            if found > maximum {
                return Err(LimitExceeded { limit, found, maximum });
            }
        }
        self.limits.check(Limit::FilterBytes, self.bytes)
    }

    fn finish(mut self) -> Result<Filter, LimitExceeded> {
        self.normalise()?;
        Ok(Filter { conjunctions: self.conjunctions.into() })
    }
}

/// Returns whether both conjunctions only list values or patterns for the same attribute or expression.
fn are_in_one_list(one: &Conjunction, next: &Conjunction) -> bool {
    let ([mine], [theirs]) = (one.constraints(), next.constraints()) else { return false };
    let is_list = |test: &Test| matches!(test, Test::In(set) if set.strings().is_list());
    match (one.formulas(), next.formulas()) {
        ([], []) => mine.attribute() == theirs.attribute() && is_list(mine.test()) && is_list(theirs.test()),
        ([one], [next]) => {
            let are_lists = one.values().strings().is_list() && next.values().strings().is_list();
            are_lists && one.formula() == next.formula() && mine == theirs && mine.test().is_any()
        }
        _ => false,
    }
}

/// Adds a conjunction while keeping the invariant that none in `kept` can absorb or merge with another.
///
/// Merging takes precedence over absorption. Absorption evaluates single strings against the other conjunction's
/// patterns, so whether an interval kept its end point would depend on unrelated constraints.
fn insert(kept: &mut Vec<Conjunction>, mut new: Conjunction) {
    let absorbs = |one: &Conjunction, other: &Conjunction| {
        one.covers(other) && Conjunction::union(&[one, other]).is_none_or(|both| both == *one)
    };
    loop {
        if kept.iter().any(|old| absorbs(old, &new)) {
            return;
        }
        kept.retain(|old| !absorbs(&new, old));
        let merged = kept.iter().enumerate().find_map(|(index, old)| Some((index, Conjunction::union(&[old, &new])?)));
        match merged {
            Some((index, merged)) => {
                kept.remove(index);
                new = merged;
            }
            None => {
                kept.push(new);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests;
