//! Decides covering and overlap for conjunctions and filters. The [crate documentation](crate) says which cases are
//! exact.

pub(crate) mod pattern;
mod remainder;

use crate::budget::WorkBudget;
use crate::relation::remainder::{Region, Remainder, Subtraction};
use enroute_filter::{Conjunction, Filter, Test};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The relation between two filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Relation {
    /// The strongest relation that is known to hold.
    #[serde(rename = "relation")]
    pub kind: Kind,
    /// Whether the result is certain. If not, [`Kind::Covers`] and [`Kind::Covered`] may really be [`Kind::Equal`], and
    /// [`Kind::Overlaps`] may be any kind.
    pub exact: bool,
}

/// The kinds of [`Relation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Both match the same events.
    Equal,
    /// The first filter matches every event that the second matches.
    Covers,
    /// The second filter matches every event that the first matches.
    Covered,
    /// Some event matches both, or the relation could not be decided.
    Overlaps,
    /// No event matches both.
    Disjoint,
}

/// A three-valued result.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    Yes,
    No,
    Undecided,
}

/// Returns whether every event that matches `g` also matches `f`. `true` is always correct; the [crate
/// documentation](crate) lists when `false` may be wrong.
///
/// Without patterns the cost is linear in the size of both. With patterns it is bounded.
pub fn covers(f: &Conjunction, g: &Conjunction) -> bool {
    covers_with(f, g, &WorkBudget::for_pair())
}

/// Like [`covers`], but returns `false` once the budget for patterns and large sets is spent.
pub(crate) fn covers_with(f: &Conjunction, g: &Conjunction, budget: &WorkBudget) -> bool {
    let mut is_obvious = true;
    let might_cover = all_cover(f, g, |f, g| {
        let mut compare = || {
            f.covers(g) || {
                is_obvious = false;
                pattern::might_cover(f, g)
            }
        };
        budget.charge_values(f, g) && (f == g || (budget.charge_patterns(f, g) && compare()))
    });
    let does_cover = |f: &Test, g: &Test| f == g || f.covers(g) || pattern::does_cover(f, g, budget);
    f.formulas_cover(g) && might_cover && (is_obvious || all_cover(f, g, does_cover))
}

/// Returns whether `covers` holds between each test of `f` and the test of `g` on the same attribute.
fn all_cover(f: &Conjunction, g: &Conjunction, mut covers: impl FnMut(&Test, &Test) -> bool) -> bool {
    let mut of_g = g.constraints().iter();
    f.constraints().len() <= g.constraints().len()
        && f.constraints().iter().all(|f| {
            let g = of_g.find(|g| g.attribute() >= f.attribute());
            g.is_some_and(|g| g.attribute() == f.attribute() && covers(f.test(), g.test()))
        })
}

/// Returns whether some event matches both. `false` is always correct; the [crate documentation](crate) lists when
/// `true` may be wrong.
///
/// Without patterns the cost is linear in the size of both. With patterns it is bounded.
pub fn overlaps(f: &Conjunction, g: &Conjunction) -> bool {
    f.overlaps(g)
        && !f.constraints().iter().any(|constraint| {
            let of_g = g.test(constraint.attribute());
            of_g.is_some_and(|of_g| pattern::are_disjoint(constraint.test(), of_g))
        })
}

/// Returns whether every event that matches `g` also matches `f`. `true` is always correct. `false` is correct unless
/// the filters have patterns or expressions, or are complex enough to exhaust the bounded search.
///
/// The cost is bounded, and is usually the product of the numbers of conjunctions.
pub fn filter_covers(f: &Filter, g: &Filter) -> bool {
    decide_covers(f, g) == Answer::Yes
}

/// Returns whether some event matches both. `false` is always correct; the [crate documentation](crate) lists when
/// `true` may be wrong.
///
/// The cost is the product of the numbers of conjunctions.
pub fn filter_overlaps(f: &Filter, g: &Filter) -> bool {
    decide_overlaps(f, g) != Answer::No
}

/// Classifies the relation of `f` to `g`. `Covers` means that `f` covers `g`, and `Covered` that `g` covers `f`.
///
/// ```
/// use enroute_covering::{Kind, relation};
/// use enroute_filter::{Comparison, Conjunction, Constraint, Filter};
///
/// let at_least = |least: i64| {
///     let constraint = Constraint::compare("dep_delay", Comparison::Ge, least);
///     Filter::from(Conjunction::new([constraint]).expect("satisfiable"))
/// };
/// assert_eq!(relation(&at_least(30), &at_least(60)).kind, Kind::Covers);
/// ```
pub fn relation(f: &Filter, g: &Filter) -> Relation {
    let covers = decide_covers(f, g);
    let covered = decide_covers(g, f);
    let exactly = |kind| Relation { kind, exact: true };
    match (covers, covered) {
        (Answer::Yes, Answer::Yes) => exactly(Kind::Equal),
        (Answer::Yes, _) => Relation { kind: Kind::Covers, exact: covered == Answer::No },
        (_, Answer::Yes) => Relation { kind: Kind::Covered, exact: covers == Answer::No },
        (Answer::No | Answer::Undecided, Answer::No | Answer::Undecided) => match decide_overlaps(f, g) {
            Answer::No => exactly(Kind::Disjoint),
            Answer::Yes => Relation { kind: Kind::Overlaps, exact: covers == Answer::No && covered == Answer::No },
            Answer::Undecided => Relation { kind: Kind::Overlaps, exact: false },
        },
    }
}

fn decide_covers(f: &Filter, g: &Filter) -> Answer {
    let mut subtraction = Subtraction::new();
    let mut answer = Answer::Yes;
    for conjunction in g.conjunctions() {
        if f.conjunctions().iter().any(|single| covers(single, conjunction)) {
            continue;
        }
        // A region cannot describe what an expression leaves over. So a conjunction with expressions is subtracted only
        // if `conjunction` implies them.
        let is_whole = |other: &&Conjunction| other.formulas_cover(conjunction);
        let others = match f.conjunctions().iter().all(|other| is_whole(&other)) {
            true => Cow::Borrowed(f.conjunctions()),
            false => Cow::Owned(f.conjunctions().iter().filter(is_whole).cloned().collect()),
        };
        match subtraction.remainder(conjunction, &others) {
            Remainder::Nothing => {}
            Remainder::Unknown => answer = Answer::Undecided,
            Remainder::Something(region) => {
                let certain = f.conjunctions().iter().chain([conjunction]).all(is_plain);
                let shown = || region.example().is_some_and(|event| conjunction.matches(&event) && !f.matches(&event));
                if certain || shown() {
                    return Answer::No;
                }
                answer = Answer::Undecided;
            }
        }
    }
    answer
}

fn decide_overlaps(f: &Filter, g: &Filter) -> Answer {
    let mut answer = Answer::No;
    for (f, g) in pairs(f, g).filter(|(f, g)| overlaps(f, g)) {
        if is_plain(f) && is_plain(g) {
            return Answer::Yes;
        }
        let Some(both) = f.and(g).map(|both| Region::of(&both)).filter(|both| !both.is_empty()) else { continue };
        if both.example().is_some_and(|event| f.matches(&event) && g.matches(&event)) {
            return Answer::Yes;
        }
        answer = Answer::Undecided;
    }
    answer
}

/// Returns whether comparing value sets decides the conjunction exactly.
fn is_plain(conjunction: &Conjunction) -> bool {
    !conjunction.has_patterns() && conjunction.formulas().is_empty()
}

fn pairs<'a>(f: &'a Filter, g: &'a Filter) -> impl Iterator<Item = (&'a Conjunction, &'a Conjunction)> {
    f.conjunctions().iter().flat_map(|f| g.conjunctions().iter().map(move |g| (f, g)))
}

#[cfg(test)]
mod tests;
