//! Sets of strings: intervals, and patterns where those do not suffice.

use super::{DiscreteOrder, Interval, Intervals};
use crate::Pattern;
use crate::pattern::Like;
use enroute_collections::Order;
use std::sync::Arc;

/// From this many patterns or terms on, their signatures are compared first.
const MIN_SIGNED: usize = if cfg!(test) { 2 } else { 8 };

/// A set of strings, stored as intervals in code point order plus terms with patterns.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct StringSet {
    pub(crate) intervals: Intervals<Box<str>>,
    /// Sorted, with each pair of pattern lists at most once, and never empty. It takes only one word because few sets
    /// have terms.
    terms: Option<Arc<Vec<StringTerm>>>,
}

/// The strings in some intervals that match all patterns of one list and none of another.
///
/// A term has at least one pattern. Its intervals lie within the literal prefixes of the patterns. They are never
/// single points, which are evaluated immediately.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct StringTerm {
    pub(crate) all_of: Vec<Pattern>,
    pub(crate) none_of: Vec<Pattern>,
    pub(crate) within: Intervals<Box<str>>,
}

impl DiscreteOrder for Box<str> {
    fn least() -> Box<str> {
        Box::from("")
    }
    fn successor(&self) -> Option<Box<str>> {
        Some([self, "\0"].concat().into())
    }
    fn is_followed_by(&self, next: Option<&Box<str>>) -> bool {
        next.and_then(|next| next.strip_prefix(&**self)) == Some("\0")
    }
}

impl Interval<Box<str>> {
    /// Returns whether the interval is exactly the strings that have `start` as a prefix.
    pub(crate) fn is_prefix(&self) -> bool {
        prefix_interval(&self.start).iter().eq([self])
    }
}

/// The strings that start with `prefix`.
pub(crate) fn prefix_interval(prefix: &str) -> Intervals<Box<str>> {
    let mut characters: Vec<char> = prefix.chars().collect();
    while let Some(last) = characters.pop() {
        // The range skips surrogates. `char::MAX` has no successor, so it carries into the preceding character.
        if let Some(next) = (last..=char::MAX).nth(1) {
            characters.push(next);
            return Intervals::half_open(prefix.into(), characters.into_iter().collect::<String>().into());
        }
    }
    Intervals::from_start(prefix.into())
}

impl From<Intervals<Box<str>>> for StringSet {
    fn from(intervals: Intervals<Box<str>>) -> StringSet {
        StringSet { intervals, terms: None }
    }
}

impl From<Like> for StringSet {
    fn from(like: Like) -> StringSet {
        match like {
            Like::Exactly(string) => Intervals::points([string.into()]).into(),
            Like::Prefix(prefix) => prefix_interval(&prefix).into(),
            Like::LongerPrefix(prefix) => {
                prefix_interval(&prefix).difference(&Intervals::points([prefix.into()])).into()
            }
            Like::Pattern(pattern) => {
                let term = StringTerm { all_of: vec![pattern], none_of: Vec::new(), within: Intervals::all() };
                StringSet::normalised(Intervals::none(), vec![term])
            }
        }
    }
}

impl StringTerm {
    /// Iterates over the term's intervals in ascending order, as an inclusive start and an exclusive end. `None` means
    /// that there is no upper bound.
    pub fn within(&self) -> impl DoubleEndedIterator<Item = (&str, Option<&str>)> + ExactSizeIterator {
        self.within.iter().map(|interval| (&*interval.start, interval.end.as_deref()))
    }

    /// Returns the sorted patterns that a string must match.
    pub fn all_of(&self) -> &[Pattern] {
        &self.all_of
    }

    /// Returns the sorted patterns that a string must not match.
    pub fn none_of(&self) -> &[Pattern] {
        &self.none_of
    }

    fn contains(&self, string: &str) -> bool {
        self.within.contains(string) && self.matches_patterns(string)
    }

    fn matches_patterns(&self, string: &str) -> bool {
        self.all_of.iter().all(|pattern| pattern.matches(string))
            && !self.none_of.iter().any(|pattern| pattern.matches(string))
    }

    /// Merges the intervals of `other` into this term if both have the same patterns. Returns whether it did.
    fn join(&mut self, other: &StringTerm) -> bool {
        let same_patterns = self.all_of == other.all_of && self.none_of == other.none_of;
        if same_patterns {
            self.within = Intervals::union([&self.within, &other.within].into_iter());
        }
        same_patterns
    }

    fn intersection(&self, other: &StringTerm) -> StringTerm {
        StringTerm {
            all_of: [&self.all_of[..], &other.all_of].concat(),
            none_of: [&self.none_of[..], &other.none_of].concat(),
            within: self.within.intersection(&other.within),
        }
    }

    /// Removes redundant patterns. Parts that need no pattern move to `decided`: single strings that match, or all
    /// intervals if no pattern is left. Returns `None` if nothing else remains.
    fn reduced(mut self, decided: &mut Vec<Interval<Box<str>>>) -> Option<StringTerm> {
        for pattern in &self.all_of {
            self.within = self.within.intersection(&prefix_interval(&pattern.literal_prefix()));
        }
        let within = std::mem::replace(&mut self.within, Intervals::none());
        let (single, wide): (Vec<_>, Vec<_>) = within.into_iter().partition(Interval::is_point);
        decided.extend(single.into_iter().filter(|interval| self.matches_patterns(&interval.start)));
        self.within = Intervals::merged(wide);

        keep_least_redundant(&mut self.all_of, |kept, dropped| kept.is_known_subset(dropped));
        self.none_of.retain(|pattern| {
            prefix_interval(&pattern.literal_prefix()).overlaps(&self.within)
                && !self.all_of.iter().any(|fitting| fitting.is_disjoint(pattern))
        });
        keep_least_redundant(&mut self.none_of, |kept, dropped| dropped.is_known_subset(kept));

        if self.all_of.is_empty() && self.none_of.is_empty() {
            decided.extend(self.within);
            return None;
        }
        let contradicts = self.all_of.iter().enumerate().any(|(index, pattern)| {
            self.none_of.iter().any(|other| pattern.is_known_subset(other))
                || self.all_of[index + 1..].iter().any(|other| pattern.is_disjoint(other))
        });
        (!self.within.is_empty() && !contradicts).then_some(self)
    }

    /// Returns whether `other` is a subset of this term, or `false` if that is undecided.
    fn covers(&self, other: &StringTerm) -> bool {
        self.within.covers(&other.within)
            && self.all_of.iter().all(|mine| other.all_of.iter().any(|theirs| theirs.is_known_subset(mine)))
            && self.none_of.iter().all(|mine| {
                other.none_of.iter().any(|theirs| mine.is_known_subset(theirs))
                    || other.all_of.iter().any(|theirs| theirs.is_disjoint(mine))
                    || !prefix_interval(&mine.literal_prefix()).overlaps(&other.within)
            })
    }
}

/// Sorts the patterns and removes each one that a remaining pattern makes redundant.
fn keep_least_redundant(patterns: &mut Vec<Pattern>, makes_redundant: impl Fn(&Pattern, &Pattern) -> bool) {
    patterns.order();
    patterns.dedup();
    let is_long = patterns.len() >= MIN_SIGNED;
    let mut signatures: Vec<u128> = patterns.iter().take_while(|_| is_long).map(Pattern::signature).collect();
    let mut index = 0;
    while index < patterns.len() {
        let may_be_related = |other: usize| {
            !is_long || [index, other].iter().any(|it| signatures[*it] == signatures[index] | signatures[other])
        };
        let mut others = (0..patterns.len()).filter(|other| *other != index && may_be_related(*other));
        if others.any(|other| makes_redundant(&patterns[other], &patterns[index])) {
            patterns.remove(index);
            if is_long {
                signatures.remove(index);
            }
        } else {
            index += 1;
        }
    }
}

/// A term with the [signatures](Pattern::signature) of the patterns that it requires. In a short list, they are all 0.
struct SignedTerm {
    term: StringTerm,
    signature: u128,
}

impl SignedTerm {
    fn covers(&self, other: &SignedTerm) -> bool {
        self.signature & !other.signature == 0 && self.term.covers(&other.term)
    }
}

/// Removes the terms that others cover. If two cover each other the lesser one stays, so the result does not depend on
/// their order.
fn uncovered(terms: Vec<StringTerm>) -> Vec<SignedTerm> {
    let (is_long, mut kept) = (terms.len() >= MIN_SIGNED, Vec::<SignedTerm>::with_capacity(terms.len()));
    for term in terms {
        let signature = term.all_of.iter().take_while(|_| is_long).fold(0, |all, pattern| all | pattern.signature());
        let new = SignedTerm { term, signature };
        if !kept.iter().any(|old| old.covers(&new) && (old.term < new.term || !new.covers(old))) {
            kept.retain(|old| !new.covers(old));
            kept.push(new);
        }
    }
    kept
}

impl StringSet {
    /// Returns the empty set.
    pub(crate) const fn none() -> StringSet {
        StringSet { intervals: Intervals::none(), terms: None }
    }

    /// Wraps the parts without normalising them.
    pub(crate) fn from_parts(intervals: Intervals<Box<str>>, terms: Vec<StringTerm>) -> StringSet {
        StringSet { intervals, terms: (!terms.is_empty()).then(|| Arc::new(terms)) }
    }

    /// Brings intervals and terms into canonical form. Compares the terms pairwise.
    pub(crate) fn normalised(intervals: Intervals<Box<str>>, terms: Vec<StringTerm>) -> StringSet {
        if terms.is_empty() {
            return intervals.into();
        }
        let mut decided: Vec<_> = intervals.into_iter().collect();
        let terms: Vec<StringTerm> = terms.into_iter().filter_map(|term| term.reduced(&mut decided)).collect();
        StringSet::of_reduced(Intervals::merged(decided), terms)
    }

    /// Like [`StringSet::normalised`], for terms that are already reduced.
    fn of_reduced(mut intervals: Intervals<Box<str>>, mut terms: Vec<StringTerm>) -> StringSet {
        terms.order();
        terms.dedup_by(|next, last| last.join(next));
        terms.retain(|term| !intervals.covers(&term.within));
        let signed = uncovered(terms);
        if !signed.is_empty() {
            let in_a_term = |string: &str| {
                let missing = !Pattern::signature_of_text(string);
                signed.iter().any(|it| it.signature & missing == 0 && it.term.contains(string))
            };
            let kept = intervals.into_iter().filter(|interval| !interval.is_point() || !in_a_term(&interval.start));
            intervals = Intervals::merged(kept.collect());
        }
        // Most sets keep one term for their whole life, so there is no room for more.
        let mut terms = Vec::with_capacity(signed.len());
        terms.extend(signed.into_iter().map(|it| it.term));
        StringSet::from_parts(intervals, terms)
    }

    /// Iterates over the intervals in ascending order, as an inclusive start and an exclusive end. `None` means that
    /// there is no upper bound.
    pub fn intervals(&self) -> impl DoubleEndedIterator<Item = (&str, Option<&str>)> + ExactSizeIterator {
        self.intervals.iter().map(|interval| (&*interval.start, interval.end.as_deref()))
    }

    /// Returns the part of the set that is described by patterns rather than intervals.
    pub fn terms(&self) -> &[StringTerm] {
        self.terms.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Returns whether the set has only single strings, and patterns that no range restricts. The union of such sets
    /// does not depend on the order in which they are united.
    pub(crate) fn is_list(&self) -> bool {
        let is_unrestricted = |term: &StringTerm| {
            term.within == prefix_interval(&term.all_of.last().map(Pattern::literal_prefix).unwrap_or_default())
        };
        self.intervals.iter().all(|it| it.is_point() && !it.start.ends_with('\0'))
            && self.terms().iter().all(is_unrestricted)
    }

    /// Returns the total number of patterns in the terms.
    pub(crate) fn pattern_count(&self) -> usize {
        self.terms().iter().map(|term| term.all_of.len() + term.none_of.len()).sum()
    }

    /// Returns whether the set is empty. With terms it may return `false` even though no string matches.
    pub fn is_empty(&self) -> bool {
        self.intervals.is_empty() && self.terms().is_empty()
    }

    /// Returns whether `string` is in the set. This searches the intervals and then tries each pattern.
    pub fn contains(&self, string: &str) -> bool {
        self.intervals.contains(string) || self.terms().iter().any(|term| term.contains(string))
    }

    pub(crate) fn covers(&self, other: &StringSet) -> bool {
        let terms_covered = other
            .terms()
            .iter()
            .all(|theirs| self.covers_intervals(&theirs.within) || self.terms().iter().any(|mine| mine.covers(theirs)));
        terms_covered && self.covers_intervals(&other.intervals)
    }

    /// Returns whether the set contains all these strings. Outside the set's intervals, only single strings can be
    /// decided.
    fn covers_intervals(&self, intervals: &Intervals<Box<str>>) -> bool {
        if self.intervals.covers(intervals) {
            return true;
        }
        let fits = |interval: &Interval<Box<str>>| {
            interval.is_point() && self.terms().iter().any(|term| term.contains(&interval.start))
        };
        match self.intervals.is_empty() || self.terms().is_empty() {
            true => intervals.iter().all(fits),
            false => intervals.difference(&self.intervals).iter().all(fits),
        }
    }

    pub(crate) fn overlaps(&self, other: &StringSet) -> bool {
        self.intervals.overlaps(&other.intervals)
            || (!self.terms().is_empty() || !other.terms().is_empty()) && !self.intersection(other).is_empty()
    }

    /// Returns the union of several sets.
    pub(crate) fn union<'a>(sets: impl Iterator<Item = &'a StringSet> + Clone) -> StringSet {
        let intervals = Intervals::union(sets.clone().map(|set| &set.intervals));
        let terms = sets.flat_map(|set| set.terms()).cloned().collect();
        StringSet::of_reduced(intervals, terms)
    }

    /// Intersects each term with every term and interval of the other set, so the number of terms can multiply.
    pub(crate) fn intersection(&self, other: &StringSet) -> StringSet {
        let mut terms = Vec::new();
        for mine in self.terms() {
            terms.extend(other.terms().iter().map(|theirs| mine.intersection(theirs)));
            terms.push(StringTerm { within: mine.within.intersection(&other.intervals), ..mine.clone() });
        }
        for theirs in other.terms() {
            terms.push(StringTerm { within: theirs.within.intersection(&self.intervals), ..theirs.clone() });
        }
        StringSet::normalised(self.intervals.intersection(&other.intervals), terms)
    }

    /// A string is in the complement if it is outside the intervals and, for each term, outside its intervals or fails
    /// one of its patterns.
    pub(crate) fn complement(&self) -> StringSet {
        self.terms().iter().fold(self.intervals.complement().into(), |rest: StringSet, term| {
            let single = |all_of, none_of| StringTerm { all_of, none_of, within: Intervals::all() };
            let misfit = term.all_of.iter().map(|pattern| single(Vec::new(), vec![pattern.clone()]));
            let fit = term.none_of.iter().map(|pattern| single(vec![pattern.clone()], Vec::new()));
            rest.intersection(&StringSet::normalised(term.within.complement(), misfit.chain(fit).collect()))
        })
    }
}
