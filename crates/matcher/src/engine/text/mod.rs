//! Finds the [searches](Search) that a string passes, in one pass over each form of it.
//!
//! The pass finds the [`literals`] that occur, and the tree of a search is evaluated on those, without reading the text
//! again. While a search is the key of some entry, it is posted under literals of which every passing text has one.
//! Any other search is evaluated only for a candidate, and a text without posted searches is not read until then.

mod gram_filter;
mod literals;
mod program;
#[cfg(test)]
mod tests;

use super::predicates::slots::Slots;
use enroute_collections::{Directory, Order, Pages};
use enroute_filter::StringSet;
use enroute_filter::keys::Search;
use literals::{Found, Literals, Posting};
use program::Node;
use smallvec::SmallVec;
use std::ops::Range;

/// Evaluating this many nodes of a tree takes about as long as testing a row.
pub(super) const NODES_PER_ROW: usize = 16;
/// The cost of a literal of seven bytes that one search uses.
const WORD_COST: u64 = 8;

/// All searches in use.
#[derive(Clone, Debug, Default)]
pub(crate) struct Searches {
    searches: Pages<Stored>,
    by_content: Directory,
    literals: Literals,
}

#[derive(Clone, Debug, Default)]
struct Stored {
    program: Box<[Node]>,
    sets: Box<[StringSet]>,
    /// The distinct literals under which it is posted.
    keys: SmallVec<u32, 2>,
    /// The generation in which they were chosen.
    generation: u32,
    hash: u32,
    text: u32,
    /// The number of predicates that use it.
    users: u32,
}

/// The results for the strings of the current event.
#[derive(Clone, Debug, Default)]
pub(crate) struct TextScratch {
    /// The texts that have been read, one after the other, and the place of each by its number.
    framed: Vec<u8>,
    places: Vec<Range<usize>>,
    read: Counters,
    found: Found,
    /// A search is counted once if it has failed, and [`PASSED`] times if it has passed.
    results: Counters,
    /// The posted searches that have passed.
    pub(crate) passed: Vec<u32>,
}

const PASSED: u8 = 2;

impl TextScratch {
    pub(crate) fn clear(&mut self) {
        self.passed.clear();
        if self.read.used.is_empty() {
            return;
        }
        self.framed.clear();
        self.read.clear();
        self.found.clear();
        self.results.clear();
    }

    #[inline]
    fn decide(&mut self, search: u32, passes: bool) -> bool {
        self.results.add(search);
        passes && self.results.add(search) == PASSED
    }
}

/// The cost of a search as a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rating {
    /// The number of searches that have its most popular literal.
    pub(crate) popularity: usize,
    /// The number of other entries that have the search itself.
    pub(crate) sharers: usize,
    /// For a quantifier, the number of other bodies that have the same literals, and differ in a threshold or the like.
    pub(crate) siblings: usize,
    /// The cost of its most expensive literal.
    pub(crate) cost: u64,
    /// The size of its tree.
    pub(crate) nodes: usize,
}

impl Searches {
    /// Adds a reference to a search on this attribute, and returns its number.
    pub(crate) fn acquire(&mut self, search: Search, attribute: u32, slots: &mut Slots) -> u32 {
        slots.attribute_mut(attribute).has_searches = true;
        let text = self.literals.text_of(attribute, search.scope, search.form);
        let program = program::compile(search.tree, &mut |literal| self.literals.acquire(text, literal));
        let hash = self.by_content.hash((&program, &search.sets));
        let is_same = |number| self.searches[number].program == program && *self.searches[number].sets == search.sets;
        if let Some(number) = self.by_content.find(hash, is_same) {
            program::literals(&program).for_each(|literal| self.literals.release(literal));
            self.searches[number].users += 1;
            return number;
        }
        let stored =
            Stored { program, sets: search.sets.into(), keys: SmallVec::new(), generation: 0, hash, text, users: 1 };
        let number = self.searches.insert(stored);
        self.by_content.insert(hash, number);
        number
    }

    /// Drops a reference to a search.
    pub(crate) fn release(&mut self, number: u32) {
        self.searches[number].users -= 1;
        if self.searches[number].users == 0 {
            let Stored { program, hash, .. } = std::mem::take(&mut self.searches[number]);
            program::literals(&program).for_each(|literal| self.literals.release(literal));
            self.by_content.remove(hash, number);
            self.searches.vacate(number);
        }
    }

    /// Events are not sampled for literals. One that many filters ask for is assumed to be in many events.
    pub(crate) fn rate(&self, number: u32) -> Rating {
        let Stored { program, users, .. } = &self.searches[number];
        let mut keys = Vec::new();
        program::choose_keys(program, 0, &|literal| self.literals.cost_as_key(literal), &mut keys);
        let popularity = keys.iter().map(|key| self.literals.users(*key)).max().unwrap_or(1);
        // Between searches, only the shortest literals count as frequent by their length.
        let cost_of = |key: &u32| (self.literals.cost_as_key(*key) / WORD_COST).max(self.literals.users(*key).into());
        let cost = keys.iter().map(cost_of).max().unwrap_or(1);
        Rating {
            popularity: popularity as usize,
            sharers: *users as usize - 1,
            siblings: 0,
            cost,
            nodes: program.len(),
        }
    }

    /// Posts each alternative of a search under its cheapest literals. They are chosen once in each generation, because
    /// the first searches cannot know which literals will become popular.
    pub(crate) fn post(&mut self, search: u32, generation: u32) {
        let previous = std::mem::replace(&mut self.searches[search].generation, generation);
        if !self.searches[search].keys.is_empty() {
            if previous == generation {
                return;
            }
            self.unpost(search);
        }
        let Stored { program, sets, keys: posted, text, .. } = &mut self.searches[search];
        let mut postings = Vec::new();
        let mut keys = Vec::new();
        for start in program::alternatives(program) {
            program::choose_keys(program, start, &|literal| self.literals.cost_as_key(literal), &mut keys);
            let start = match program[start] {
                Node::Literal(_) if sets.is_empty() => Posting::DECIDED,
                // With several keys, an alternative would be evaluated once for each. The whole is evaluated only once.
                _ if keys.len() > 1 => 0,
                _ => start as u32,
            };
            postings.extend(keys.drain(..).map(|key| (key, start)));
        }
        postings.order();
        let post = |of_key: &[(u32, u32)]| {
            let (key, start) = of_key[0];
            self.literals.post(key, Posting { search, start: if of_key.len() == 1 { start } else { 0 } });
            key
        };
        *posted = postings.chunk_by(|one, next| one.0 == next.0).map(post).collect();
        self.literals.texts[*text].posted += 1;
    }

    /// Reverses [`Searches::post`].
    pub(crate) fn unpost(&mut self, search: u32) {
        for key in std::mem::take(&mut self.searches[search].keys) {
            self.literals.unpost(key, search);
        }
        self.literals.texts[self.searches[search].text].posted -= 1;
    }

    /// Adds the posted searches on this attribute that the string passes to [`TextScratch::passed`].
    pub(crate) fn read(&self, attribute: u32, string: &str, scratch: &mut TextScratch) {
        let first = scratch.found.literals().len();
        for &text in self.literals.texts_of(attribute).iter().filter(|it| self.literals.texts[**it].posted > 0) {
            self.read_text(text, string, scratch);
        }
        for index in first..scratch.found.literals().len() {
            for &Posting { search, start } in self.literals.postings(scratch.found.literals()[index]) {
                if scratch.results.has(search) {
                    continue;
                }
                let passes = start == Posting::DECIDED || {
                    let stored = &self.searches[search];
                    let holds = program::holds(&stored.program, start as usize, &scratch.found);
                    if !holds && start != 0 {
                        continue;
                    }
                    holds && stored.is_in_sets(scratch)
                };
                if scratch.decide(search, passes) {
                    scratch.passed.push(search);
                }
            }
        }
    }

    fn read_text(&self, text: u32, string: &str, scratch: &mut TextScratch) {
        let start = scratch.framed.len();
        let bound = self.literals.texts.bound();
        scratch.results.reserve(self.searches.bound());
        scratch.read.reserve(bound);
        scratch.read.add(text);
        self.literals.find(text, string, &mut scratch.framed, &mut scratch.found);
        if scratch.places.len() < bound {
            scratch.places.resize(bound, 0..0);
        }
        scratch.places[text as usize] = start..scratch.framed.len();
    }

    /// Returns whether the event passes a search. `string` returns the value of its attribute.
    #[inline(never)]
    pub(crate) fn passes<'a>(
        &self,
        search: u32,
        string: impl FnOnce() -> Option<&'a str>,
        scratch: &mut TextScratch,
    ) -> bool {
        if scratch.results.has(search) {
            return scratch.results.get(search) == PASSED;
        }
        let stored = &self.searches[search];
        // A posted search that passes has been found.
        if !stored.keys.is_empty() {
            return false;
        }
        if !scratch.read.has(stored.text) {
            let Some(string) = string() else { return false };
            self.read_text(stored.text, string, scratch);
        }
        scratch.decide(search, program::holds(&stored.program, 0, &scratch.found) && stored.is_in_sets(scratch))
    }

    /// Counts the texts, literals, postings and trees that the last event has met. See [`super::Enindex::work`].
    pub(crate) fn work(&self, scratch: &TextScratch) -> usize {
        let postings = scratch.found.literals().iter().map(|literal| 1 + self.literals.postings(*literal).len());
        let trees = scratch.results.used.iter().map(|search| self.searches[*search].program.len() / NODES_PER_ROW);
        scratch.read.used.len() + self.literals.compared(&scratch.found) / 4 + postings.chain(trees).sum::<usize>()
    }

    pub(crate) fn memory_usage(&self) -> usize {
        let search = |it: &Stored| size_of_val(&*it.program) + size_of_val(&*it.sets) + size_of_val(&*it.keys);
        self.searches.memory_usage()
            + self.searches.iter().map(search).sum::<usize>()
            + self.by_content.memory_usage()
            + self.literals.memory_usage()
    }
}

impl Stored {
    #[inline]
    fn is_in_sets(&self, scratch: &TextScratch) -> bool {
        self.sets.iter().all(|set| {
            let Range { start, end } = scratch.places[self.text as usize];
            set.contains(str::from_utf8(&scratch.framed[start + 1..end - 1]).expect("every form of a string is UTF-8"))
        })
    }
}

/// A small counter for each number. Resetting them takes time only for those in use.
#[derive(Clone, Debug, Default)]
pub(super) struct Counters {
    counts: Vec<u8>,
    /// The numbers that have been counted, in the order of their first occurrence.
    pub(super) used: Vec<u32>,
}

impl Counters {
    pub(super) fn clear(&mut self) {
        for number in self.used.drain(..) {
            self.counts[number as usize] = 0;
        }
    }

    /// Makes room for the numbers below `bound`.
    #[inline]
    pub(super) fn reserve(&mut self, bound: usize) {
        if self.counts.len() < bound {
            self.counts.resize(bound, 0);
        }
    }

    #[inline]
    fn get(&self, number: u32) -> u8 {
        self.counts.get(number as usize).copied().unwrap_or(0)
    }

    #[inline]
    pub(super) fn has(&self, number: u32) -> bool {
        self.get(number) > 0
    }

    /// Returns the new count, which stops at 255.
    #[inline]
    pub(super) fn add(&mut self, number: u32) -> u8 {
        let count = &mut self.counts[number as usize];
        if *count == 0 {
            self.used.push(number);
        }
        *count = count.saturating_add(1);
        *count
    }
}
