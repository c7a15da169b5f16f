//! Finds the [searches](Search) that a string passes, in one pass over each form of it.
//!
//! The pass finds the [`literals`] that occur. Each search is posted under *keys*: literals of which every passing
//! text has one. Its tree is then evaluated on the found literals, without reading the text again. A search that
//! passes sets its slot, which rows test like any other.

mod gram_filter;
mod literals;
mod program;
#[cfg(test)]
mod tests;

use super::predicates::slots::{Aspect, Slots};
use enroute_filter::StringSet;
use enroute_filter::keys::{Form, Search};
use enroute_tables::{Directory, Order, Pages};
use literals::{Found, Literals, Posting};
use program::Node;
use smallvec::SmallVec;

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
    keys: SmallVec<[u32; 2]>,
    hash: u32,
    /// The search exists as long as this slot does.
    slot: u32,
}

/// The buffers for reading one string.
#[derive(Clone, Debug, Default)]
pub(crate) struct TextScratch {
    framed: Vec<u8>,
    found: Found,
    /// The searches whose result is known.
    decided: Counters,
}

impl Searches {
    /// Adds a reference to the slot of a search, and returns that slot.
    pub(crate) fn acquire(&mut self, search: Search, slots: &mut Slots) -> u32 {
        let attribute = slots.acquire_attribute(&search.attribute);
        let text = self.literals.text_of(attribute, search.form);
        let program = program::compile(search.tree, &mut |literal| self.literals.acquire(text, literal));
        let hash = self.by_content.hash((&program, &search.sets));
        let is_same = |number| self.searches[number].program == program && *self.searches[number].sets == search.sets;
        let slot = if let Some(number) = self.by_content.find(hash, is_same) {
            program::literals(&program).for_each(|literal| self.literals.release(literal));
            slots.use_again(self.searches[number].slot);
            self.searches[number].slot
        } else {
            let number = self.searches.insert(Stored::default());
            let (keys, slot) = (self.post(number, &program), slots.acquire(&search.attribute, Aspect::Search(number)));
            self.searches[number] = Stored { program, sets: search.sets.into(), keys, hash, slot };
            self.by_content.insert(hash, number);
            slot
        };
        slots.attribute_mut(attribute).has_searches = true;
        slots.release_attribute(attribute);
        slot
    }

    /// Posts each alternative of a search under its cheapest keys, and returns all keys.
    fn post(&mut self, search: u32, program: &[Node]) -> SmallVec<[u32; 2]> {
        let mut postings = Vec::new();
        for start in program::alternatives(program) {
            let mut keys = Vec::new();
            program::choose_keys(program, start, &|literal| self.literals.cost_as_key(literal), &mut keys);
            // With several keys, an alternative would be evaluated once for each. The whole is evaluated only once.
            let start = if keys.len() == 1 { start as u32 } else { 0 };
            postings.extend(keys.into_iter().map(|key| (key, start)));
        }
        postings.order();
        let post = |of_key: &[(u32, u32)]| {
            let (key, start) = of_key[0];
            self.literals.post(key, Posting { search, start: if of_key.len() == 1 { start } else { 0 } });
            key
        };
        postings.chunk_by(|one, next| one.0 == next.0).map(post).collect()
    }

    /// Removes a search whose slot is no longer in use.
    pub(crate) fn remove(&mut self, number: u32) {
        let Stored { program, keys, hash, .. } = std::mem::take(&mut self.searches[number]);
        for key in keys {
            self.literals.unpost(key, number);
        }
        program::literals(&program).for_each(|literal| self.literals.release(literal));
        self.by_content.remove(hash, number);
        self.searches.vacate(number);
    }

    /// Calls `passed` once with the slot of each search on this attribute that the string passes.
    pub(crate) fn read(&self, attribute: u32, string: &str, scratch: &mut TextScratch, mut passed: impl FnMut(u32)) {
        let TextScratch { framed, found, decided } = scratch;
        decided.reset(self.searches.bound());
        for &(form, text) in self.literals.texts_of(attribute) {
            form.frame(string, framed);
            self.literals.find(text, framed, found);
            let mut unframed = (form == Form::Plain).then_some(string);
            for &Posting { search, start } in found.literals().flat_map(|literal| self.literals.postings(literal)) {
                if decided.has(search) {
                    continue;
                }
                let Stored { program, sets, slot, .. } = &self.searches[search];
                let holds = program::holds(program, start as usize, found);
                if holds || start == 0 {
                    decided.add(search);
                }
                if holds && sets.iter().all(|set| set.contains(unframed.get_or_insert_with(|| without_frame(framed)))) {
                    passed(*slot);
                }
            }
        }
    }

    pub(crate) fn memory_usage(&self) -> usize {
        let search = |it: &Stored| size_of_val(&*it.program) + size_of_val(&*it.sets) + size_of_val(&*it.keys);
        self.searches.memory_usage()
            + self.searches.iter().map(search).sum::<usize>()
            + self.by_content.memory_usage()
            + self.literals.memory_usage()
    }
}

fn without_frame(framed: &[u8]) -> &str {
    std::str::from_utf8(&framed[1..framed.len() - 1]).expect("every form of a string is UTF-8")
}

/// A small counter for each number. Resetting them takes time only for those in use.
#[derive(Clone, Debug, Default)]
struct Counters {
    counts: Vec<u8>,
    /// The numbers that have been counted, in the order of their first occurrence.
    used: Vec<u32>,
}

impl Counters {
    /// Sets the counters of all numbers below `bound` to zero.
    fn reset(&mut self, bound: usize) {
        for number in self.used.drain(..) {
            self.counts[number as usize] = 0;
        }
        self.counts.resize(self.counts.len().max(bound), 0);
    }

    #[inline]
    fn has(&self, number: u32) -> bool {
        self.counts[number as usize] > 0
    }

    /// Returns the new count, which stops at 255.
    #[inline]
    fn add(&mut self, number: u32) -> u8 {
        let count = &mut self.counts[number as usize];
        if *count == 0 {
            self.used.push(number);
        }
        *count = count.saturating_add(1);
        *count
    }
}
