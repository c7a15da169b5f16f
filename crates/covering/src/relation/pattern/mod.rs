//! Decides covering and overlap for string sets with patterns, by treating the sets as regular languages.
//!
//! A set consists of intervals and of patterns with `%` and `_`. An automaton can follow both as it reads a string. For
//! each interval bound, it tracks whether the input is a prefix of the bound, less or greater. For each pattern, it
//! tracks the positions at which the input may end. Characters that no set mentions differ only in which mentioned
//! characters they lie between, so one representative of each gap is enough, and the number of states is finite. A
//! breadth-first search finds the shortest string that is in some sets and not in others, or shows that there is none.
//!
//! There can be very many states (`%a____________` alone has thousands), so the search is bounded.

use crate::budget::WorkBudget;
use crate::index::span::Code;
use enroute_filter::{Pattern, PatternKind, StringSet, StringTerm, Symbol, Test, ValueSet};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// The most transitions in one search, counted per bound and pattern. This is enough for typical filters, and takes
/// under a millisecond.
const MAX_STEPS: usize = 1 << 13;

/// The most intervals whose first string is tried as a counterexample.
const MAX_STARTS: usize = 8;

/// The positions in a pattern must fit in the bits of a `u128`.
const MAX_SYMBOLS: usize = u128::BITS as usize - 1;

/// Returns the approximate size in bytes of a set's patterns and interval starts.
pub(crate) fn size(set: &StringSet) -> usize {
    let of_pattern = |pattern: &Pattern| match pattern.kind() {
        PatternKind::Suffix(text) | PatternKind::Contains(text) => text.len(),
        PatternKind::Like(symbols) => symbols.len(),
    };
    let patterns = set.terms().iter().flat_map(|term| term.all_of().iter().chain(term.none_of()));
    patterns.map(of_pattern).sum::<usize>() + set.intervals().map(|(start, _)| start.len()).sum::<usize>()
}

/// Returns whether patterns could make `f` cover `g`, given that it does not obviously do so.
///
/// This requires the intervals of `f` to reach from the first string of `g` to the last. The forest's index knows only
/// those intervals, so it would not find any other coverer.
pub(crate) fn might_cover(f: &Test, g: &Test) -> bool {
    sets_with_patterns(f, g)
        .is_some_and(|(f, g)| f.covers_apart_from_strings(g) && reaches_as_far(f.strings(), g.strings()))
}

/// Returns whether `f` covers `g`, for tests that pass [`might_cover`]. Returns `false` if the search runs out of
/// steps.
pub(crate) fn does_cover(f: &Test, g: &Test, budget: &WorkBudget) -> bool {
    let Some((f, g)) = sets_with_patterns(f, g) else { return false };
    let (f, g) = (f.strings(), g.strings());
    if is_refuted(f, g) {
        return false;
    }
    let mut steps_left = budget.steps_left().min(MAX_STEPS);
    let allowed = steps_left;
    let found = search(&[g], &[f], &mut steps_left);
    budget.take_steps(allowed - steps_left) && matches!(found, Found::Nothing)
}

/// Returns whether an easily guessed string is in `g` but not in `f`. This refutes most pairs that do not cover, at a
/// fraction of the cost of a search.
fn is_refuted(f: &StringSet, g: &StringSet) -> bool {
    let is_counterexample = |guess: &str| g.contains(guess) && !f.contains(guess);
    let fitting =
        |term: &StringTerm, run| term.all_of().iter().fold(String::new(), |guess, it| fill_in(guess, it, run));
    g.terms().iter().any(|term| [0, 3].into_iter().any(|run| is_counterexample(&fitting(term, run))))
        // The first string of an interval is in the set, or at least in the range that its patterns apply to.
        || intervals(g).take(MAX_STARTS).any(|(start, _)| is_counterexample(start))
}

/// Appends an instance of a pattern, with a rare filler character for each `_` and `run` of them for each `%`.
fn fill_in(mut text: String, pattern: &Pattern, run: usize) -> String {
    let filler = |count: usize| std::iter::repeat_n('\u{E000}', count);
    match pattern.kind() {
        PatternKind::Suffix(end) => {
            text.extend(filler(run));
            text.push_str(end);
        }
        PatternKind::Contains(part) => {
            text.extend(filler(run));
            text.push_str(part);
            text.extend(filler(run));
        }
        PatternKind::Like(symbols) => {
            text.reserve(symbols.len());
            for symbol in symbols {
                match symbol {
                    Symbol::Char(char) => text.push(*char),
                    Symbol::One => text.extend(filler(1)),
                    Symbol::Many => text.extend(filler(run)),
                }
            }
        }
    }
    text
}

/// Returns whether patterns make two tests disjoint that are not obviously so. Returns `false` if the search runs out
/// of steps.
pub(crate) fn are_disjoint(f: &Test, g: &Test) -> bool {
    let Some((f, g)) = sets_with_patterns(f, g) else { return false };
    if f.overlaps_apart_from_strings(g) {
        return false;
    }
    let (f, g) = (f.strings(), g.strings());
    !meet(f, g) && matches!(find_string(&[f, g], &[]), Found::Nothing)
}

/// Returns whether an easily guessed string is in both sets, which holds for most sets that overlap.
fn meet(f: &StringSet, g: &StringSet) -> bool {
    let start = |set| intervals(set).map(|(start, _)| start).min().unwrap_or_default();
    let fitting = |set: &StringSet| {
        let patterns = set.terms().first().into_iter().flat_map(|term| term.all_of());
        patterns.fold(String::new(), |guess, pattern| fill_in(guess, pattern, 0))
    };
    let concatenated = |first, second| [start(first), &fitting(first), &fitting(second)].concat();
    [concatenated(f, g), concatenated(g, f)].iter().any(|guess| f.contains(guess) && g.contains(guess))
}

pub(crate) fn sets_with_patterns<'a>(f: &'a Test, g: &'a Test) -> Option<(&'a ValueSet, &'a ValueSet)> {
    match (f, g) {
        (Test::In(f), Test::In(g)) if f.has_patterns() || g.has_patterns() => Some((f, g)),
        (Test::In(_) | Test::Absent | Test::Present, _) => None,
    }
}

/// Returns whether the intervals of `f` reach as low and as high as those of `g`. Lower bounds are compared by their
/// codes, as the index does: `s > ''` starts after `s CONTAINS 'a'`, but has the same code and covers it.
fn reaches_as_far(f: &StringSet, g: &StringSet) -> bool {
    let first = |set| intervals(set).map(|(start, _)| start).min().map(Code::of_string);
    let end = |set| intervals(set).map(|(_, end)| (end.is_none(), end)).max();
    first(g).is_none_or(|g| first(f).is_some_and(|f| f <= g)) && end(f) >= end(g)
}

/// Returns all intervals of a set and of its terms, each as its start and its exclusive end, if it has one.
fn intervals(set: &StringSet) -> impl Iterator<Item = (&str, Option<&str>)> {
    set.intervals().chain(set.terms().iter().flat_map(|term| term.within()))
}

/// The result of a search.
pub(crate) enum Found {
    /// There is no such string.
    Nothing,
    /// A shortest such string.
    String(String),
    /// The search exceeded its limits.
    Undecided,
}

/// Searches for a string that is in all sets of `inside` and in none of `outside`.
pub(crate) fn find_string(inside: &[&StringSet], outside: &[&StringSet]) -> Found {
    search(inside, outside, &mut { MAX_STEPS })
}

/// Like [`find_string`], but takes its steps from `steps_left`.
fn search(inside: &[&StringSet], outside: &[&StringSet], steps_left: &mut usize) -> Found {
    let Some(automaton) = Automaton::new(inside.iter().chain(outside)) else { return Found::Undecided };
    let is_found = |state: &State| {
        inside.iter().all(|set| automaton.contains(set, state))
            && !outside.iter().any(|set| automaton.contains(set, state))
    };
    let mut visited = vec![Visited { state: automaton.start(), last: None }];
    let mut known = HashSet::from([automaton.start()]);
    let mut next = 0;
    while let Some(visit) = visited.get(next) {
        if is_found(&visit.state) {
            return Found::String(spelled(&visited, next));
        }
        let Some(left) = steps_left.checked_sub(automaton.alphabet.len() * visit.state.len()) else {
            return Found::Undecided;
        };
        *steps_left = left;
        for &char in &automaton.alphabet {
            let state = automaton.step(&visited[next].state, char);
            if known.insert(state.clone()) {
                visited.push(Visited { state, last: Some((next, char)) });
            }
        }
        next += 1;
    }
    Found::Nothing
}

/// A state of the automaton: one word per bound, followed by one word per pattern.
type State = Box<[u128]>;

struct Visited {
    state: State,
    /// The index of the previous state, and the character that led here.
    last: Option<(usize, char)>,
}

fn spelled(visited: &[Visited], end: usize) -> String {
    let reversed: Vec<char> =
        std::iter::successors(visited[end].last, |&(from, _)| visited[from].last).map(|(_, char)| char).collect();
    reversed.into_iter().rev().collect()
}

/// Follows all bounds and patterns of some sets along a string.
struct Automaton<'a> {
    /// The index of each bound's word in a state. The empty bound is omitted, because every string reaches it.
    bounds: BTreeMap<&'a str, usize>,
    /// The index of each pattern's word in a state.
    patterns: BTreeMap<&'a Pattern, usize>,
    /// The characters of each bound.
    characters: Vec<Vec<char>>,
    masks: Vec<PatternMasks>,
    alphabet: Vec<char>,
}

/// The input is less than the bound, whatever follows.
const LESS: u128 = u128::MAX;
/// The input is greater than the bound, whatever follows.
const GREATER: u128 = u128::MAX - 1;

/// Bit masks over the positions of a pattern. Bit n is the position after the first n symbols.
struct PatternMasks {
    end: u128,
    /// The positions before a `_`. `runs` has those before a `%`.
    ones: u128,
    runs: u128,
    /// The positions before each literal character.
    before: BTreeMap<char, u128>,
}

impl<'a> Automaton<'a> {
    /// Returns `None` if a pattern is too long.
    fn new<'b>(sets: impl Iterator<Item = &'b &'a StringSet>) -> Option<Automaton<'a>>
    where
        'a: 'b,
    {
        let mut bounds = BTreeSet::new();
        let mut patterns = BTreeSet::new();
        for set in sets {
            let named = intervals(set).flat_map(|(start, end)| [Some(start), end]).flatten();
            bounds.extend(named.filter(|bound| !bound.is_empty()));
            patterns.extend(set.terms().iter().flat_map(|term| term.all_of().iter().chain(term.none_of())));
        }
        let characters: Vec<Vec<char>> = bounds.iter().map(|bound| bound.chars().collect()).collect();
        let masks = patterns.iter().map(|pattern| PatternMasks::of(pattern)).collect::<Option<Vec<_>>>()?;
        let in_patterns = masks.iter().flat_map(|masks| masks.before.keys()).copied().collect();
        let in_bounds = characters.iter().flatten().copied().collect();
        let first_pattern = bounds.len();
        Some(Automaton {
            bounds: bounds.into_iter().zip(0..).collect(),
            patterns: patterns.into_iter().zip(first_pattern..).collect(),
            characters,
            masks,
            alphabet: alphabet(&in_bounds, &in_patterns),
        })
    }

    fn start(&self) -> State {
        let patterns = self.masks.iter().map(|masks| masks.closed(1));
        self.characters.iter().map(|_| 0).chain(patterns).collect()
    }

    fn step(&self, state: &State, char: char) -> State {
        let (bounds, patterns) = state.split_at(self.characters.len());
        let bounds = bounds.iter().zip(&self.characters).map(|(&read, bound)| match read {
            LESS | GREATER => read,
            _ => match bound.get(read as usize) {
                Some(next) if char < *next => LESS,
                Some(next) if char == *next => read + 1,
                // The input is greater at this character, or longer than the bound.
                Some(_) | None => GREATER,
            },
        });
        let patterns = patterns.iter().zip(&self.masks).map(|(&at, masks)| masks.step(at, char));
        bounds.chain(patterns).collect()
    }

    /// Returns whether the input so far is in `set`, which must be one of the automaton's sets.
    fn contains(&self, set: &StringSet, state: &State) -> bool {
        self.is_within(set.intervals(), state)
            || set.terms().iter().any(|term| {
                self.is_within(term.within(), state)
                    && term.all_of().iter().all(|pattern| self.fits(pattern, state))
                    && !term.none_of().iter().any(|pattern| self.fits(pattern, state))
            })
    }

    fn is_within<'b>(&self, mut intervals: impl Iterator<Item = (&'b str, Option<&'b str>)>, state: &State) -> bool {
        let reaches = |bound: &str| {
            let Some(&index) = self.bounds.get(bound) else { return true };
            match state[index] {
                LESS => false,
                GREATER => true,
                read => read as usize == self.characters[index].len(),
            }
        };
        intervals.any(|(start, end)| reaches(start) && !end.is_some_and(reaches))
    }

    fn fits(&self, pattern: &Pattern, state: &State) -> bool {
        let index = self.patterns[pattern];
        state[index] & self.masks[index - self.characters.len()].end != 0
    }
}

impl PatternMasks {
    fn of(pattern: &Pattern) -> Option<PatternMasks> {
        let symbols = pattern.symbols();
        if symbols.len() > MAX_SYMBOLS {
            return None;
        }
        let mut masks = PatternMasks { end: 1 << symbols.len(), ones: 0, runs: 0, before: BTreeMap::new() };
        for (index, symbol) in symbols.iter().enumerate() {
            match symbol {
                Symbol::Char(char) => *masks.before.entry(*char).or_default() |= 1 << index,
                Symbol::One => masks.ones |= 1 << index,
                Symbol::Many => masks.runs |= 1 << index,
            }
        }
        Some(masks)
    }

    fn step(&self, at: u128, char: char) -> u128 {
        let moving = self.ones | self.before.get(&char).copied().unwrap_or(0);
        self.closed((at & moving) << 1 | at & self.runs)
    }

    /// Adds the position after each reached `%`, which may match nothing. Positions before the last reached `%` are
    /// dropped, because whatever matches from them also matches from that `%`.
    fn closed(&self, at: u128) -> u128 {
        let at = at | (at & self.runs) << 1;
        match (at & self.runs).checked_ilog2() {
            Some(last_run) => at & (u128::MAX << last_run),
            None => at,
        }
    }
}

/// Returns the characters of bounds and patterns in ascending order, with one other character for each gap around those
/// of the bounds.
fn alphabet(in_bounds: &BTreeSet<char>, in_patterns: &BTreeSet<char>) -> Vec<char> {
    let mut alphabet: BTreeSet<char> = in_bounds.iter().chain(in_patterns).copied().collect();
    let mut start = Some(char::MIN);
    for end in in_bounds.iter().copied().map(Some).chain([None]) {
        let between = start.map(|start| start..=char::MAX).into_iter().flatten();
        let other = between.take_while(|char| Some(*char) != end).find(|char| !in_patterns.contains(char));
        alphabet.extend(other);
        start = end.and_then(|end| (end..=char::MAX).nth(1));
    }
    alphabet.into_iter().collect()
}

#[cfg(test)]
mod tests;
