//! Conjunctions of constraints in canonical form.

use crate::constraints::Constraints;
use crate::{Constraint, Event, FormulaTest, Test};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Constraints on distinct attributes, sorted by attribute, and tests of distinct [formulas](crate::Formula), sorted too; none at
/// all is TRUE. Never unsatisfiable, as far as single attributes and formulas show. Cloning is cheap.
///
/// What a formula asks of an attribute, that it is a number for instance, is always among the constraints. Two conjunctions without
/// patterns and formulas are equal exactly if they match the same events.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Conjunction {
    constraints: Constraints,
    /// Never an empty list. Behind one word, as hardly any conjunction has some.
    formulas: Option<Arc<Vec<FormulaTest>>>,
}

impl Conjunction {
    /// TRUE.
    pub fn always() -> Conjunction {
        Conjunction { constraints: Constraints::default(), formulas: None }
    }

    /// What satisfies all constraints, of which several may be on one attribute; `None` if nothing does.
    ///
    /// Patterns on one attribute may multiply. Where the constraints come from somebody else, use
    /// [`Filter::and`](crate::Filter::and), which bounds that.
    pub fn new(constraints: impl IntoIterator<Item = Constraint>) -> Option<Conjunction> {
        let mut constraints: Vec<Constraint> = constraints.into_iter().collect();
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

    /// From satisfiable constraints on distinct attributes, sorted by attribute.
    pub(crate) fn from_sorted(constraints: Vec<Constraint>) -> Conjunction {
        Conjunction { constraints: constraints.into(), formulas: None }
    }

    /// With tests of distinct formulas, sorted, whose implied constraints are among its own.
    pub(crate) fn with_formulas(self, formulas: Vec<FormulaTest>) -> Conjunction {
        Conjunction { formulas: (!formulas.is_empty()).then(|| Arc::new(formulas)), ..self }
    }

    /// What satisfies a test of a formula.
    pub(crate) fn of_formula(test: FormulaTest) -> Option<Conjunction> {
        if test.formula().attributes().next().is_none() {
            // Infinity, which has no literal, is reckoned from constants.
            return test.matches(&Event::builder().build().ok()?).then(Conjunction::always);
        }
        Some(Conjunction::new(test.implied())?.with_formulas(vec![test]))
    }

    /// The tests of formulas, sorted by formula.
    #[inline]
    pub fn formulas(&self) -> &[FormulaTest] {
        self.formulas.as_deref().map_or(&[], Vec::as_slice)
    }

    /// The constraints but for those that say no more than that there is something for its formulas, of the right class.
    pub fn own_constraints(&self) -> impl Iterator<Item = &Constraint> {
        let implied = self.implied();
        self.constraints.iter().filter(move |one| !one.test().is_any() || !implied.contains(one))
    }

    /// What its formulas ask of single attributes, each named once.
    pub(crate) fn implied(&self) -> Vec<Constraint> {
        let all = Conjunction::new(self.formulas().iter().flat_map(FormulaTest::implied));
        all.map_or_else(Vec::new, |all| all.constraints.to_vec())
    }

    /// The same without its tests of formulas: what an index finds, and more than matches.
    #[must_use]
    pub fn without_formulas(&self) -> Conjunction {
        Conjunction { constraints: self.constraints.clone(), formulas: None }
    }

    /// The constraints, sorted by attribute.
    #[inline]
    pub fn constraints(&self) -> &[Constraint] {
        &self.constraints
    }

    /// What is said of an attribute, if anything; binary search.
    pub fn test(&self, attribute: &str) -> Option<&Test> {
        let found = self.constraints.binary_search_by(|constraint| (**constraint.attribute()).cmp(attribute));
        found.ok().map(|index| self.constraints[index].test())
    }

    /// Whether the event satisfies every constraint, and passes every test of a formula.
    pub fn matches(&self, event: &Event) -> bool {
        self.constraints.iter().all(|constraint| constraint.matches(event.get(constraint.attribute())))
            && self.formulas().iter().all(|test| test.matches(event))
    }

    /// Whether patterns are involved. Between conjunctions without patterns and [formulas](Conjunction::formulas),
    /// [`covers`](Conjunction::covers) and [`overlaps`](Conjunction::overlaps) are exact.
    pub fn has_patterns(&self) -> bool {
        self.constraints.iter().any(|constraint| constraint.test().has_patterns())
            || self.formulas().iter().any(|test| test.values().has_patterns())
    }

    /// How many patterns are named.
    pub(crate) fn pattern_count(&self) -> usize {
        let count = |constraint: &Constraint| match constraint.test() {
            Test::Absent | Test::Present => 0,
            Test::In(set) => set.strings().pattern_count(),
        };
        let of_formulas = self.formulas().iter().map(|test| test.values().strings().pattern_count());
        self.constraints.iter().map(count).chain(of_formulas).sum()
    }

    /// How many steps its formulas take.
    pub(crate) fn cost(&self) -> usize {
        self.formulas().iter().map(FormulaTest::cost).sum()
    }

    /// Whether every event that matches `other` matches this. Exact without patterns and formulas; where those leave it undecided, no.
    ///
    /// Holds if each constraint covers the other's on the same attribute; an attribute of which the other says nothing may
    /// be absent as well as anything else, which no constraint allows. Formulas are compared by how they are written, but for the order
    /// of two attributes in a sum or product. Linear in the size of both.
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

    /// Whether whatever passes the other's tests of formulas passes this one's, as far as the same formulas show.
    pub fn formulas_cover(&self, other: &Conjunction) -> bool {
        let mut theirs = other.formulas().iter();
        self.formulas().iter().all(|mine| {
            theirs.find(|theirs| theirs.formula() >= mine.formula()).is_some_and(|theirs| mine.covers(theirs))
        })
    }

    /// Whether some event matches both. Exact without patterns and formulas; where those leave it undecided, yes.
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

    /// What matches both; `None` if nothing does. Patterns on one attribute may multiply, see [`Conjunction::new`].
    pub fn and(&self, other: &Conjunction) -> Option<Conjunction> {
        let constraints: Option<Vec<Constraint>> = pairs(self, other)
            .map(|pair| match pair {
                Pair::Left(only) | Pair::Right(only) => Some(only.clone()),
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

    /// What matches any of some conjunctions, if they differ in one constraint only, or in what they say of one formula, and one
    /// conjunction says so.
    ///
    /// Linear in their sizes, apart from sorting and from patterns, which are compared each with each.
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
            // All are the same, unless some say more than the first.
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
        // Absent or present: the attribute may be anything.
        let is_anything = tests.contains(&&Test::Absent) && tests.contains(&&Test::Present);
        let union = if is_anything { None } else { Some(Test::union_of(&tests)?) };
        let union = union.map(|test| Constraint::new(Arc::clone(constraint.attribute()), test));
        let constraints = before.iter().cloned().chain(union).chain(behind.iter().cloned()).collect();
        Some(Conjunction { formulas: first.formulas.clone(), ..Conjunction::from_sorted(constraints) })
    }

    /// The union of conjunctions that differ only in what they say of one formula.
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

/// The tests of two conjunctions together; `None` if two of one formula exclude each other.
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

/// What two conjunctions say of one attribute.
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
