//! Searches: what the patterns, regular expressions and words of a conjunction require of one text.

use super::arrays::{Scope, of_quantifier};
use super::literals::prefix;
use super::tree::{END, START, Tree};
use crate::formula::{Operation, Step, casefold, words};
use crate::set::Interval;
use crate::{Class, FormulaTest, Pattern, PatternKind, StringSet, StringTerm, Symbol, ValueSet};
use std::sync::Arc;

/// The form in which a string is searched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Form {
    /// Unchanged.
    Plain,
    /// With ASCII letters in lowercase, for the flag `i` of a regular expression.
    AsciiLower,
    /// The result of `CASEFOLD`.
    Casefold,
    /// The result of `LOWER`.
    Lower,
    /// Its words, for `CONTAINS WORD`.
    Words,
}

impl Form {
    pub(super) const ALL: [Form; 5] = [Form::Plain, Form::AsciiLower, Form::Casefold, Form::Lower, Form::Words];

    /// Replaces `out` with this form of a string, between one byte that marks its start and one that marks its end.
    pub fn frame(self, string: &str, out: &mut Vec<u8>) {
        out.clear();
        self.append(string, out);
    }

    pub(super) fn append(self, string: &str, out: &mut Vec<u8>) {
        out.reserve(string.len() + 2);
        out.push(START);
        match self {
            Form::Plain => out.extend_from_slice(string.as_bytes()),
            Form::Words => words::normalise(string, out),
            Form::Lower if !string.is_ascii() => out.extend_from_slice(string.to_lowercase().as_bytes()),
            Form::Casefold if !string.is_ascii() => {
                for character in string.chars() {
                    match character.is_ascii() {
                        true => out.push(character.to_ascii_lowercase() as u8),
                        false => out.extend_from_slice(casefold(character).encode_utf8(&mut [0; 4]).as_bytes()),
                    }
                }
            }
            Form::AsciiLower | Form::Lower | Form::Casefold => {
                out.extend(string.bytes().map(|byte| byte.to_ascii_lowercase()));
            }
        }
        out.push(END);
    }
}

/// A condition on one form of an attribute's string.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Search {
    /// The attribute.
    pub attribute: Arc<str>,
    /// The values that are read.
    pub scope: Scope,
    /// The form to which the other fields apply.
    pub form: Form,
    /// The condition on literals. It fails if none of them occurs.
    pub tree: Tree,
    /// The sets that must also contain the text, because literals alone do not decide them.
    pub sets: Vec<StringSet>,
}

/// The extent to which the [`searches`] of a conjunction decide one of its tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Searched {
    /// They do not depend on the test.
    No,
    /// An event that fails them fails the conjunction. For the others, the test has to be evaluated.
    Partly,
    /// An event that passes them passes the test.
    Fully,
}

/// Returns the searches that follow from the AND of some tests, at most one for each form of an attribute. The second
/// list has an item for each test.
pub fn searches<'a>(tests: impl IntoIterator<Item = &'a FormulaTest>) -> (Vec<Search>, Vec<Searched>) {
    let (mut all, mut places) = (Vec::<Search>::new(), Vec::new());
    for test in tests {
        let (own, searched) = Search::of_test(test);
        let mut last = None;
        for new in own {
            let is_alike = |it: &Search| (it.scope, it.form, &it.attribute) == (new.scope, new.form, &new.attribute);
            let place = all.iter().position(is_alike).unwrap_or(all.len());
            if let Some(known) = all.get_mut(place) {
                known.tree = Tree::all([std::mem::replace(&mut known.tree, Tree::TRUE), new.tree]);
                known.sets.extend(new.sets);
            } else {
                all.push(new);
            }
            last = Some((place, searched));
        }
        places.push(last);
    }
    let searched = places.into_iter().map(|it| match it {
        Some((place, searched)) if all[place].tree.has_key() => searched,
        Some(_) | None => Searched::No,
    });
    let searched = searched.collect();
    all.retain(|search| search.tree.has_key());
    (all, searched)
}

impl Search {
    pub(super) fn new(attribute: &Arc<str>, form: Form, tree: Tree) -> Search {
        Search { attribute: Arc::clone(attribute), scope: Scope::Whole, form, tree, sets: Vec::new() }
    }

    /// Returns the search that decides a constraint with patterns, or `None` if a string can pass without any literal.
    pub fn of_constraint(attribute: &Arc<str>, set: &ValueSet) -> Option<Search> {
        Search::of_set(attribute, Form::Plain, set).filter(|search| search.tree.has_key())
    }

    fn of_set(attribute: &Arc<str>, form: Form, set: &ValueSet) -> Option<Search> {
        // Ranges are better found by their order.
        let (tree, is_exact) = set_tree(set).filter(|(_, is_exact)| *is_exact || set.has_patterns())?;
        let sets = if is_exact { Vec::new() } else { vec![set.strings().clone()] };
        Some(Search { sets, ..Search::new(attribute, form, tree) })
    }

    pub(super) fn of_test(test: &FormulaTest) -> (Vec<Search>, Searched) {
        match test.formula().as_quantifier() {
            // A single element is found like an equality.
            Some(quantifier) if quantifier.member().is_none() => of_quantifier(quantifier),
            _ => Search::of_string(test).map_or((Vec::new(), Searched::No), |(it, searched)| (vec![it], searched)),
        }
    }

    fn of_string(test: &FormulaTest) -> Option<(Search, Searched)> {
        let [Step::Attribute(attribute), steps @ ..] = test.formula().steps() else { return None };
        let (form, steps) = match steps {
            [Step::Apply(Operation::Casefold), rest @ ..] => (Form::Casefold, rest),
            [Step::Apply(Operation::Lower), rest @ ..] => (Form::Lower, rest),
            _ => (Form::Plain, steps),
        };
        let literals = match steps {
            [] => return Some((Search::of_set(attribute, form, test.values())?, Searched::Fully)),
            [Step::Check(check)] => check.literals()?,
            _ => return None,
        };
        let form = match (form, literals.form) {
            (Form::Plain, form) | (form, Form::Plain | Form::AsciiLower) => form,
            _ => return None,
        };
        let tree = match [true, false].map(|value| test.values().bools().contains(value)) {
            [true, false] if literals.tree.has_key() => literals.tree,
            [false, true] if literals.is_exact => literals.tree.negated(),
            _ => return None,
        };
        let searched = if literals.is_exact { Searched::Fully } else { Searched::Partly };
        Some((Search::new(attribute, form, tree), searched))
    }
}

/// The literals that a regular expression or a list of words needs.
#[derive(Clone, Debug)]
pub(crate) struct Needed {
    pub(crate) form: Form,
    pub(crate) tree: Tree,
    /// Whether they are also sufficient.
    pub(crate) is_exact: bool,
}

/// Returns the literals that the strings of a set have, and whether they decide it. Returns `None` for other types.
pub(super) fn set_tree(set: &ValueSet) -> Option<(Tree, bool)> {
    let strings = set.classes().eq([Class::String]).then(|| set.strings())?;
    let mut reader = SetReader { is_exact: true };
    let mut alternatives: Vec<Tree> = strings.intervals.iter().map(|it| reader.interval(it)).collect();
    alternatives.extend(strings.terms().iter().map(|term| reader.term(term)));
    Some((Tree::any(alternatives), reader.is_exact))
}

/// Translates the parts of a set of strings, and notes whether anything is lost.
struct SetReader {
    is_exact: bool,
}

impl SetReader {
    fn interval(&mut self, interval: &Interval<Box<str>>) -> Tree {
        if interval.is_point() {
            return Tree::literal([&[START], interval.start.as_bytes(), &[END]].concat());
        }
        let shared = if interval.is_prefix() {
            &interval.start
        } else {
            self.is_exact = false;
            prefix(&interval.start, interval.end.as_deref()).unwrap_or_default()
        };
        if shared.is_empty() { Tree::TRUE } else { Tree::literal([&[START], shared.as_bytes()].concat()) }
    }

    fn term(&mut self, term: &StringTerm) -> Tree {
        let mut all = vec![Tree::any(term.within.iter().map(|interval| self.interval(interval)))];
        all.extend(term.all_of.iter().map(|pattern| self.pattern(pattern)));
        for pattern in &term.none_of {
            match pattern.kind() {
                PatternKind::Like(_) => self.is_exact = false,
                PatternKind::Suffix(_) | PatternKind::Contains(_) => all.push(self.pattern(pattern).negated()),
            }
        }
        Tree::all(all)
    }

    fn pattern(&mut self, pattern: &Pattern) -> Tree {
        match pattern.kind() {
            PatternKind::Suffix(suffix) => Tree::literal([suffix.as_bytes(), &[END]].concat()),
            PatternKind::Contains(part) => Tree::literal(part.as_bytes()),
            PatternKind::Like(symbols) => {
                self.is_exact = false;
                let mut runs: Vec<_> = super::pattern_literals(pattern).into_iter().map(String::into_bytes).collect();
                if let (Some(Symbol::Char(_)), Some(first)) = (symbols.first(), runs.first_mut()) {
                    first.insert(0, START);
                }
                if let (Some(Symbol::Char(_)), Some(last)) = (symbols.last(), runs.last_mut()) {
                    last.push(END);
                }
                Tree::all(runs.into_iter().map(Tree::literal))
            }
        }
    }
}
