//! Stores each literal once, and finds all that occur in a text.
//!
//! A literal is listed under one *gram*: a run of up to eight of its bytes, which few other literals are listed under.
//! Where a text has the gram, the literal is compared in place. Unlike with an automaton, literals are added and
//! removed one by one. Hashes are secret, but the order of the results does not depend on them.
//!
//! A literal that spans a whole value needs no gram, because the value itself is looked up.

use super::Counters;
use super::gram_filter::GramFilter;
use crate::engine::random_secrets;
use crate::engine::simd::grams::{GROUP_BYTES, GramHasher};
use crate::engine::simd::{set_bits, vectorised};
use enroute_collections::{Directory, Pages};
use enroute_filter::keys::{Form, Literal, Scope, frames};
use smallvec::SmallVec;

/// Each length that is in use costs a probe at every position.
const GRAM_BYTES: [usize; 6] = [1, 2, 3, 4, 6, 8];
/// The positions that are probed before any hit is followed, so that the probes need no branches.
const BLOCK: usize = 64;
/// The probes of the last position may read this much further.
const PADDING: usize = GROUP_BYTES - 1;
/// A vectorised search for each literal is faster than the probes for this many literals, if the text has this many
/// bytes for each.
const MAX_FEW: usize = 16;
const BYTES_PER_SEARCH: usize = 64;

/// A search, and the position in its program that is evaluated if a literal occurs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Posting {
    pub(super) search: u32,
    pub(super) start: u32,
}

impl Posting {
    /// The `start` of a search that passes whenever the literal occurs.
    pub(super) const DECIDED: u32 = u32::MAX;
}

#[derive(Clone, Debug, Default)]
pub(super) struct Literals {
    /// The texts of each attribute.
    by_attribute: Vec<SmallVec<u32, 2>>,
    pub(super) texts: Pages<Text>,
    literals: Pages<Stored>,
    by_bytes: Directory,
    grams: Pages<Gram>,
    by_key: Directory,
    filter: GramFilter,
}

/// One form of one attribute. It exists while it has literals.
#[derive(Clone, Debug)]
pub(super) struct Text {
    attribute: u32,
    scope: Scope,
    form: Form,
    /// The number of posted searches.
    pub(super) posted: u32,
    /// The number of literals that span a whole value.
    whole: u32,
    /// The number of other literals for each of [`GRAM_BYTES`].
    counts: [u32; GRAM_BYTES.len()],
    /// The number by which its grams are hashed.
    secret: u64,
    /// All of those, unless there have been more than [`MAX_FEW`].
    few: Option<Vec<u32>>,
}

#[derive(Clone, Debug, Default)]
struct Stored {
    literal: Literal,
    postings: SmallVec<Posting, 2>,
    users: u32,
    text: u32,
    gram: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct GramKey {
    bytes: u64,
    text: u32,
    /// An index into [`GRAM_BYTES`].
    class: u8,
}

#[derive(Clone, Debug)]
struct Gram {
    key: GramKey,
    /// The list is empty while the number is vacant.
    literals: SmallVec<Listed, 1>,
}

/// A literal in the list of a gram. Its ends reject most occurrences of the gram without two cache misses for its bytes.
#[derive(Clone, Copy, Debug)]
struct Listed {
    number: u32,
    /// The positions of the gram and of the last byte in the literal.
    offset: u32,
    last: u32,
    /// The first and the last byte.
    ends: [u8; 2],
}

/// The literals that occur in the texts of the current event.
#[derive(Clone, Debug, Default)]
pub(super) struct Found {
    literals: Counters,
    /// The occurrences of each gram.
    grams: Counters,
}

impl Found {
    #[inline]
    pub(super) fn has(&self, literal: u32) -> bool {
        self.literals.has(literal)
    }

    pub(super) fn literals(&self) -> &[u32] {
        &self.literals.used
    }

    pub(super) fn clear(&mut self) {
        self.literals.clear();
        self.grams.clear();
    }
}

impl Literals {
    pub(super) fn texts_of(&self, attribute: u32) -> &[u32] {
        self.by_attribute.get(attribute as usize).map_or(&[], |texts| texts)
    }

    /// Returns the number of a text. A new one must then get a literal.
    pub(super) fn text_of(&mut self, attribute: u32, scope: Scope, form: Form) -> u32 {
        let is_same = |text: &&u32| self.texts[**text].scope == scope && self.texts[**text].form == form;
        if let Some(text) = self.texts_of(attribute).iter().find(is_same) {
            return *text;
        }
        let text = self.texts.insert(Text {
            attribute,
            scope,
            form,
            posted: 0,
            whole: 0,
            counts: [0; GRAM_BYTES.len()],
            secret: random_secrets()[0],
            few: Some(Vec::new()),
        });
        self.by_attribute.resize(self.by_attribute.len().max(attribute as usize + 1), SmallVec::new());
        self.by_attribute[attribute as usize].push(text);
        text
    }

    /// Adds a reference to a literal, and returns its number.
    pub(super) fn acquire(&mut self, text: u32, literal: Literal) -> u32 {
        let hash = self.by_bytes.hash((text, literal.bytes()));
        let is_same = |it: &Stored| it.literal == literal && it.text == text;
        if let Some(number) = self.by_bytes.find(hash, |number| is_same(&self.literals[number])) {
            self.literals[number].users += 1;
            return number;
        }
        let is_whole = literal.is_whole();
        let number = self.literals.insert(Stored { literal, postings: SmallVec::new(), users: 1, text, gram: None });
        self.by_bytes.insert(hash, number);
        if is_whole {
            self.texts[text].whole += 1
        } else {
            self.list(text, number)
        }
        number
    }

    /// Lists a new literal under a gram.
    fn list(&mut self, text: u32, number: u32) {
        let literal = &self.literals[number].literal;
        let (key, offset) = self.rarest_gram(text, literal.bytes());
        let last = literal.bytes().len() - 1;
        let ends = [literal.bytes()[0], literal.bytes()[last]];
        let gram = self.gram(key).unwrap_or_else(|| self.add_gram(key));
        self.literals[number].gram = Some(gram);
        self.grams[gram].literals.push(Listed { number, offset: offset as u32, last: last as u32, ends });
        let Text { counts, few, .. } = &mut self.texts[text];
        counts[usize::from(key.class)] += 1;
        match few {
            Some(all) if all.len() < MAX_FEW => all.push(number),
            Some(_) | None => *few = None,
        }
    }

    /// Returns the longest gram of a literal that has the fewest literals, and its offset.
    fn rarest_gram(&self, text: u32, literal: &[u8]) -> (GramKey, usize) {
        let class = GRAM_BYTES.partition_point(|length| *length <= literal.len()) - 1;
        let key_at = |offset: usize| {
            let bytes =
                literal[offset..][..GRAM_BYTES[class]].iter().rev().fold(0, |all, it| all << 8 | u64::from(*it));
            GramKey { bytes, text, class: class as u8 }
        };
        // Similar literals tend to share their ends, so the middle is tried first.
        let count = literal.len() + 1 - GRAM_BYTES[class];
        let mut offsets = (count / 2..count).chain(0..count / 2);
        let load = |offset: &usize| self.gram(key_at(*offset)).map_or(0, |gram| self.grams[gram].literals.len());
        let all = offsets.clone();
        let offset = offsets.find(|it| load(it) == 0).or_else(|| all.min_by_key(load)).unwrap_or(0);
        (key_at(offset), offset)
    }

    #[inline]
    fn gram(&self, key: GramKey) -> Option<u32> {
        self.by_key.find(self.by_key.hash(key), |number| self.grams[number].key == key)
    }

    fn add_gram(&mut self, key: GramKey) -> u32 {
        let number = self.grams.insert(Gram { key, literals: SmallVec::new() });
        self.by_key.insert(self.by_key.hash(key), number);
        let hash = |key: GramKey| GramHasher::new(u64::MAX, self.texts[key.text].secret).hash(key.bytes);
        let hash_of = |number| Some(&self.grams[number]).filter(|it| !it.literals.is_empty()).map(|it| hash(it.key));
        self.filter.insert(hash(key), self.grams.bound(), hash_of);
        number
    }

    /// Drops a reference to a literal.
    pub(super) fn release(&mut self, number: u32) {
        self.literals[number].users -= 1;
        if self.literals[number].users > 0 {
            return;
        }
        let Stored { literal, text, gram, .. } = std::mem::take(&mut self.literals[number]);
        self.by_bytes.remove(self.by_bytes.hash((text, literal.bytes())), number);
        self.literals.vacate(number);
        match gram {
            Some(gram) => self.unlist(gram, number),
            None => self.texts[text].whole -= 1,
        }
        let Text { attribute, whole, counts, .. } = self.texts[text];
        if whole == 0 && counts.iter().all(|count| *count == 0) {
            self.by_attribute[attribute as usize].retain(|other| *other != text);
            self.texts.vacate(text);
        }
    }

    fn unlist(&mut self, gram: u32, number: u32) {
        let key = self.grams[gram].key;
        self.grams[gram].literals.retain(|other| other.number != number);
        if self.grams[gram].literals.is_empty() {
            self.by_key.remove(self.by_key.hash(key), gram);
            self.grams.vacate(gram);
        }
        let Text { counts, few, .. } = &mut self.texts[key.text];
        counts[usize::from(key.class)] -= 1;
        if let Some(all) = few {
            all.retain(|other| *other != number);
        }
    }

    pub(super) fn users(&self, number: u32) -> u32 {
        self.literals[number].users
    }

    /// Estimates the work that a further search under this literal would cause. Short literals occur more often, and
    /// so do those that many searches use.
    pub(super) fn cost_as_key(&self, number: u32) -> u64 {
        let Stored { literal, users, gram, .. } = &self.literals[number];
        u64::from(*users) << gram.map_or(0, |_| 10_usize.saturating_sub(literal.bytes().len()))
    }

    pub(super) fn post(&mut self, number: u32, posting: Posting) {
        self.literals[number].postings.push(posting);
    }

    pub(super) fn unpost(&mut self, number: u32, search: u32) {
        let postings = &mut self.literals[number].postings;
        postings.swap_remove(postings.iter().position(|it| it.search == search).expect("a search is under its keys"));
    }

    pub(super) fn postings(&self, number: u32) -> &[Posting] {
        &self.literals[number].postings
    }

    /// Appends the framed form of a string to `out`, and adds the literals of `text` that occur in it to `found`.
    pub(super) fn find(&self, text: u32, string: &str, out: &mut Vec<u8>, found: &mut Found) {
        let Text { scope, form, whole, counts, few, .. } = &self.texts[text];
        let start = out.len();
        scope.frame(*form, string, out);
        let length = out.len() - start;
        found.literals.reserve(self.literals.bound());
        match scope {
            _ if *whole == 0 => {}
            Scope::Whole => self.look_up(text, &out[start..], found),
            Scope::Elements | Scope::Leaves => frames(&out[start..]).for_each(|it| self.look_up(text, it, found)),
        }
        if let Some(few) = few.as_ref().filter(|few| few.len() * BYTES_PER_SEARCH <= length) {
            return self.search_each(few.iter().copied(), &out[start..], found);
        }
        found.grams.reserve(self.grams.bound());
        out.extend_from_slice(&[0; PADDING]);
        for class in (0..GRAM_BYTES.len()).filter(|class| counts[*class] > 0) {
            vectorised(
                #[inline(always)]
                || self.probe(text, class, &out[start..], length, found),
            );
        }
        out.truncate(start + length);
    }

    /// Finds the literal that spans a framed value.
    fn look_up(&self, text: u32, value: &[u8], found: &mut Found) {
        let is_same = |it: &Stored| it.text == text && it.gram.is_none() && it.literal.bytes() == value;
        if let Some(number) = self.by_bytes.find(self.by_bytes.hash((text, value)), |it| is_same(&self.literals[it])) {
            found.literals.add(number);
        }
    }

    fn search_each(&self, literals: impl Iterator<Item = u32>, framed: &[u8], found: &mut Found) {
        for number in literals {
            if !found.has(number) && self.literals[number].literal.is_in(framed) {
                found.literals.add(number);
            }
        }
    }

    /// Looks up the grams of one length at each of the first `length` positions.
    #[inline(always)]
    fn probe(&self, text: u32, class: usize, padded: &[u8], length: usize, found: &mut Found) {
        let mask = u64::MAX >> (64 - 8 * GRAM_BYTES[class]);
        let secret = self.texts[text].secret;
        let gram_of = |bytes: &[u8]| bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes)) & mask;
        for first in (0..length).step_by(BLOCK) {
            let hits = self.filter.hits(GramHasher::new(mask, secret), &padded[first..]);
            for at in set_bits(hits).map(|bit| first + bit) {
                if let Some(gram) = self.gram(GramKey { bytes: gram_of(&padded[at..]), text, class: class as u8 }) {
                    self.compare(gram, &padded[..length], at, found);
                }
            }
        }
    }

    /// Compares the literals of a gram that occurs at this position.
    #[inline(always)]
    fn compare(&self, gram: u32, framed: &[u8], at: usize, found: &mut Found) {
        /// A repetitive text could have a gram everywhere, so its literals are then searched for once and for all.
        const LAST_VISIT: u8 = u8::MAX - 1;
        let literals = &self.grams[gram].literals;
        match found.grams.add(gram) {
            ..LAST_VISIT => {
                for &Listed { number, offset, last, ends } in literals {
                    if let Some(start) = at.checked_sub(offset as usize)
                        && framed.get(start + last as usize).is_some_and(|end| [framed[start], *end] == ends)
                        && !found.has(number)
                        && self.literals[number].literal.is_at(framed, start)
                    {
                        found.literals.add(number);
                    }
                }
            }
            LAST_VISIT => self.search_each(literals.iter().map(|it| it.number), framed, found),
            u8::MAX => {}
        }
    }

    pub(super) fn memory_usage(&self) -> usize {
        let literal = |it: &Stored| it.literal.bytes().len() + size_of_val(&*it.postings);
        size_of_val(&*self.by_attribute)
            + self.texts.memory_usage()
            + self.literals.memory_usage()
            + self.literals.iter().map(literal).sum::<usize>()
            + self.by_bytes.memory_usage()
            + self.grams.memory_usage()
            + self.by_key.memory_usage()
            + self.filter.memory_usage()
    }

    /// The number of literals that were compared in place with the last event.
    pub(super) fn compared(&self, found: &Found) -> usize {
        found.grams.used.iter().map(|gram| self.grams[*gram].literals.len()).sum()
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.texts.is_empty() && self.literals.is_empty() && self.grams.is_empty()
    }
}
