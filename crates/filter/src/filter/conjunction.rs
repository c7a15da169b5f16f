//! Conjunctions of constraints in canonical form.

use super::constraint_list::ConstraintList;
use crate::formula::number_or_time;
use crate::{ArrayCache, Constraint, Event, FormulaTest, PayloadFields, Read, Test};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

/// An AND of constraints on distinct attributes and tests of distinct [expressions](crate::Formula), both sorted. The
/// empty conjunction is TRUE. No single constraint or test in it is unsatisfiable. Cloning is cheap.
///
/// The constraints always include what the expressions require of their attributes, such as being a number. Two
/// conjunctions without patterns or expressions are equal if and only if they match the same events.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Conjunction {
    constraints: ConstraintList,
    /// Never an empty list. It takes only one word because few conjunctions have formulas.
    formulas: Option<Arc<Vec<FormulaTest>>>,
}

impl Conjunction {
    /// Returns the conjunction that matches every event.
    pub fn always() -> Conjunction {
        Conjunction { constraints: ConstraintList::default(), formulas: None }
    }

    /// Combines constraints, several of which may be on the same attribute. Returns `None` if they contradict each
    /// other.
    ///
    /// Combining patterns on one attribute can multiply their number. For untrusted input use
    /// [`Filter::and`](crate::Filter::and), which enforces limits.
    pub fn new(constraints: impl IntoIterator<Item = Constraint>) -> Option<Conjunction> {
        Conjunction::combine(constraints.into_iter().collect())
    }

    /// The part of [`Conjunction::new`] that is not generic, so that the sort is compiled only once.
    fn combine(mut constraints: Vec<Constraint>) -> Option<Conjunction> {
        constraints.sort_by(|a, b| a.attribute().cmp(b.attribute()));
        let mut distinct: Vec<Constraint> = Vec::with_capacity(constraints.len());
        for constraint in constraints {
            let both = match distinct.pop_if(|last| last.attribute() == constraint.attribute()) {
                Some(last) => Constraint::new(last.attribute().clone(), last.test().intersection(constraint.test())?),
                None if constraint.test().is_never() => return None,
                None => constraint,
            };
            distinct.push(both);
        }
        Some(Conjunction::from_sorted(distinct))
    }

    /// Creates a conjunction from satisfiable constraints on distinct attributes, sorted by attribute.
    pub(crate) fn from_sorted(constraints: Vec<Constraint>) -> Conjunction {
        Conjunction { constraints: constraints.into(), formulas: None }
    }

    /// Sets the formula tests. They must be sorted and distinct, and the constraints they imply must already be
    /// present.
    pub(crate) fn with_formulas(self, formulas: Vec<FormulaTest>) -> Conjunction {
        Conjunction { formulas: (!formulas.is_empty()).then(|| Arc::new(formulas)), ..self }
    }

    /// Returns the conjunction of one expression test and the constraints that it needs, or `None` if no event can pass
    /// the test.
    pub fn from_test(test: FormulaTest) -> Option<Conjunction> {
        if test.formula().is_constant() {
            // A formula without attributes remains when constants evaluate to infinity, which has no literal.
            return test.matches(&Event::builder().build().ok()?).then(Conjunction::always);
        }
        Some(Conjunction::new(test.implied())?.with_formulas(vec![test]))
    }

    /// Returns the expression tests, sorted by expression.
    #[inline]
    pub fn formulas(&self) -> &[FormulaTest] {
        self.formulas.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Returns the constraints, except those that only require an expression's attribute to have the right type.
    pub fn own_constraints(&self) -> impl Iterator<Item = &Constraint> {
        let implied = self.implied();
        self.constraints
            .iter()
            .filter(move |one| !implied.contains(one) || !(one.test().is_any() || *one.test() == number_or_time()))
    }

    /// Returns the constraints that the formulas imply, one per attribute.
    pub(crate) fn implied(&self) -> Vec<Constraint> {
        let all = Conjunction::new(self.formulas().iter().flat_map(FormulaTest::implied));
        all.map_or_else(Vec::new, |all| all.constraints.to_vec())
    }

    /// Returns the conjunction with its expression tests replaced by their [bounds](Conjunction::with_bounds). This is
    /// the part that an index can look up, and it matches a superset of the events.
    #[must_use]
    pub fn without_formulas(&self) -> Conjunction {
        Conjunction { formulas: None, ..self.with_bounds() }
    }

    /// Returns the constraints, sorted by attribute.
    #[inline]
    pub fn constraints(&self) -> &[Constraint] {
        &self.constraints
    }

    /// Looks up the test of an attribute by binary search.
    pub fn test(&self, attribute: &str) -> Option<&Test> {
        let found = self.constraints.binary_search_by(|constraint| (**constraint.attribute()).cmp(attribute));
        found.ok().map(|index| self.constraints[index].test())
    }

    /// Returns whether the event passes every constraint and expression test.
    pub fn matches(&self, event: &Event) -> bool {
        self.matches_with(event, &mut ArrayCache::default())
    }

    /// Like [`Conjunction::matches`], but shares parsed arrays with other evaluations for the same event.
    pub fn matches_with(&self, event: &Event, cache: &mut ArrayCache) -> bool {
        let passes_constraints = match event.may_have_expansion() {
            false => self.constraints.iter().all(|constraint| constraint.matches(event.get(constraint.attribute()))),
            true => self.constraints_match_expanded(event),
        };
        passes_constraints && self.formulas().iter().all(|test| test.matches_with(event, cache))
    }

    /// Parses the payload only if the attributes leave the result open.
    fn constraints_match_expanded(&self, event: &Event) -> bool {
        let is_open = |constraint: &&Constraint| !event.is_settled(constraint.attribute());
        let passes = |constraint: &Constraint, event: &Event| constraint.matches(event.get(constraint.attribute()));
        let open = || self.constraints.iter().filter(is_open);
        if !event.is_expandable() && self.test(PayloadFields::VALUE).is_none() {
            return self.constraints.iter().all(|it| passes(it, event));
        }
        self.constraints.iter().all(|it| passes(it, event) || is_open(&it)) && {
            let seen = event.expanded_for(open().map(|it| Read::Attribute(it.attribute())));
            open().all(|it| passes(it, &seen))
        }
    }

    /// Returns whether any constraint has a pattern. Without patterns and [expressions](Conjunction::formulas),
    /// [`covers`](Conjunction::covers) and [`overlaps`](Conjunction::overlaps) are exact.
    pub fn has_patterns(&self) -> bool {
        self.constraints.iter().any(|constraint| constraint.test().has_patterns())
            || self.formulas().iter().any(|test| test.values().has_patterns())
    }

    /// Returns the total number of patterns.
    pub(crate) fn pattern_count(&self) -> usize {
        let count = |constraint: &Constraint| match constraint.test() {
            Test::Absent | Test::Present => 0,
            Test::In(set) => set.strings().pattern_count(),
        };
        let of_formulas = self.formulas().iter().map(FormulaTest::pattern_count);
        self.constraints.iter().map(count).chain(of_formulas).sum()
    }

    /// Returns the total number of formula steps.
    pub(crate) fn step_count(&self) -> usize {
        self.formulas().iter().map(FormulaTest::step_count).sum()
    }

    /// Returns whether every event that matches `other` also matches `self`. Returns `false` if patterns or expressions
    /// leave this undecided.
    ///
    /// Each constraint must cover the constraint of `other` on the same attribute, so `other` must constrain at least
    /// the same attributes. Expressions are compared syntactically, except for the order of two attributes in a sum or
    /// product. The cost is linear in the size of both conjunctions.
    pub fn covers(&self, other: &Conjunction) -> bool {
        let mut theirs = other.constraints.iter();
        self.constraints.len() <= other.constraints.len()
            && self.formulas_cover(other)
            && self.constraints.iter().all(|mine| {
                theirs
                    .find(|theirs| theirs.attribute() >= mine.attribute())
                    .is_some_and(|theirs| theirs.attribute() == mine.attribute() && mine.test().covers(theirs.test()))
            })
    }

    /// Returns whether the expression tests of `other` imply those of `self`, comparing identical expressions only.
    pub fn formulas_cover(&self, other: &Conjunction) -> bool {
        let mut theirs = other.formulas().iter();
        self.formulas().iter().all(|mine| {
            theirs.find(|theirs| theirs.formula() >= mine.formula()).is_some_and(|theirs| mine.covers(theirs))
        })
    }

    /// Returns whether some event matches both. Returns `true` if patterns or expressions leave this undecided.
    pub fn overlaps(&self, other: &Conjunction) -> bool {
        let share_values = |mine: &FormulaTest| {
            let theirs = other.formulas().iter().find(|theirs| theirs.formula() == mine.formula());
            theirs.is_none_or(|theirs| mine.values().overlaps(theirs.values()))
        };
        self.formulas().iter().all(share_values)
            && pairs(self, other).all(|pair| match pair {
                Pair::Left(_) | Pair::Right(_) => true,
                Pair::Both(mine, theirs) => mine.test().overlaps(theirs.test()),
            })
    }

    /// Returns the AND of both, or `None` if they contradict each other. Patterns on one attribute can multiply; see
    /// [`Conjunction::new`].
    pub fn and(&self, other: &Conjunction) -> Option<Conjunction> {
        let constraints: Option<Vec<Constraint>> = pairs(self, other)
            .map(|pair| match pair {
                Pair::Left(only) | Pair::Right(only) => Some(only.clone()),
                Pair::Both(mine, theirs) if mine == theirs => Some(mine.clone()),
                Pair::Both(mine, theirs) => {
                    Some(Constraint::new(mine.attribute().clone(), mine.test().intersection(theirs.test())?))
                }
            })
            .collect();
        let formulas = if other.formulas.is_none() {
            self.formulas.clone()
        } else {
            Some(Arc::new(both_formulas(self.formulas(), other.formulas())?))
        };
        Some(Conjunction { formulas, ..Conjunction::from_sorted(constraints?) })
    }

    /// Returns the OR of some conjunctions as a single conjunction, if they differ in only one constraint or expression
    /// test and one conjunction can express the result.
    ///
    /// The cost is linear in their sizes, apart from sorting and the pairwise comparison of patterns.
    pub fn union(conjunctions: &[&Conjunction]) -> Option<Conjunction> {
        let (first, others) = conjunctions.split_first()?;
        if others.iter().any(|other| other.formulas != first.formulas) {
            return Conjunction::union_by_formulas(first, others);
        }
        let differs = |(mine, theirs): (&Constraint, &Constraint)| mine != theirs;
        let mut differing =
            others.iter().map(|other| first.constraints.iter().zip(&*other.constraints).position(differs));
        let index = differing.find_map(|index| index).unwrap_or(first.constraints.len());
        let (before, behind) = first.constraints.split_at(index);
        let Some((constraint, behind)) = behind.split_first() else {
            // The conjunctions are equal, unless some have more constraints than the first.
            return others.iter().all(|other| other == first).then(|| Conjunction::clone(first));
        };
        let mut tests = vec![constraint.test()];
        for other in others {
            let constraints = other.constraints.get(..index)?.eq(before).then(|| &other.constraints[index..])?;
            let (theirs, theirs_behind) = constraints.split_first()?;
            if theirs.attribute() != constraint.attribute() || theirs_behind != behind {
                return None;
            }
            tests.push(theirs.test());
        }
        // Absent OR present leaves the attribute unconstrained.
        let is_anything = tests.contains(&&Test::Absent) && tests.contains(&&Test::Present);
        let union = if is_anything { None } else { Some(Test::union_of(&tests)?) };
        let union = union.map(|test| Constraint::new(Arc::clone(constraint.attribute()), test));
        let constraints = before.iter().cloned().chain(union).chain(behind.iter().cloned()).collect();
        Some(Conjunction { formulas: first.formulas.clone(), ..Conjunction::from_sorted(constraints) })
    }

    /// Returns the union of conjunctions that differ only in the test of one formula.
    fn union_by_formulas(first: &Conjunction, others: &[&Conjunction]) -> Option<Conjunction> {
        let formulas = first.formulas().iter().map(FormulaTest::formula);
        let is_like_first = |other: &&Conjunction| {
            other.constraints == first.constraints
                && other.formulas().iter().map(FormulaTest::formula).eq(formulas.clone())
        };
        if !others.iter().all(is_like_first) {
            return None;
        }
        let differs = |index: &usize| others.iter().any(|other| other.formulas()[*index] != first.formulas()[*index]);
        let mut differing = (0..first.formulas().len()).filter(differs);
        let (Some(index), None) = (differing.next(), differing.next()) else { return None };
        let tests: Vec<_> =
            std::iter::once(first).chain(others.iter().copied()).map(|one| &one.formulas()[index]).collect();
        let mut formulas = first.formulas().to_vec();
        formulas[index] = FormulaTest::union(&tests)?;
        Some(first.clone().with_formulas(formulas))
    }
}

/// Merges two lists of formula tests. Returns `None` if two tests of the same formula contradict each other.
fn both_formulas(mine: &[FormulaTest], theirs: &[FormulaTest]) -> Option<Vec<FormulaTest>> {
    let mut both: BTreeMap<_, FormulaTest> = BTreeMap::new();
    for test in mine.iter().chain(theirs) {
        let test = match both.get(test.formula()) {
            Some(other) => other.and(test)?,
            None => test.clone(),
        };
        both.insert(test.formula().clone(), test);
    }
    Some(both.into_values().collect())
}

/// The constraints that two conjunctions have on one attribute.
pub(crate) enum Pair<'a> {
    Left(&'a Constraint),
    Right(&'a Constraint),
    Both(&'a Constraint, &'a Constraint),
}

/// Walks the constraints of two conjunctions side by side, by attribute.
pub(crate) fn pairs<'a>(left: &'a Conjunction, right: &'a Conjunction) -> impl Iterator<Item = Pair<'a>> {
    let mut left = left.constraints.iter().peekable();
    let mut right = right.constraints.iter().peekable();
    std::iter::from_fn(move || {
        let order = match (left.peek(), right.peek()) {
            (Some(left), Some(right)) => left.attribute().cmp(right.attribute()),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        match order {
            Ordering::Less => left.next().map(Pair::Left),
            Ordering::Greater => right.next().map(Pair::Right),
            Ordering::Equal => left.next().zip(right.next()).map(|(left, right)| Pair::Both(left, right)),
        }
    })
}
