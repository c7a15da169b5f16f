//! Stores each literal once, and finds all that occur in a text.
//!
//! A literal is listed under one *gram*: a run of up to eight of its bytes, which few other literals are listed under.
//! Where a text has the gram, the literal is compared in place. Unlike with an automaton, literals are added and
//! removed one by one. Hashes are secret, but the order of the results does not depend on them.

use super::Counters;
use super::gram_filter::GramFilter;
use crate::engine::random_secrets;
use crate::engine::simd::{set_bits, vectorised};
use enroute_filter::keys::{Form, Literal};
use enroute_tables::{Directory, Pages};
use smallvec::SmallVec;

/// Each length that is in use costs a probe at every position.
const GRAM_BYTES: [usize; 6] = [1, 2, 3, 4, 6, 8];
/// The positions that are probed before any hit is followed, so that the probes need no branches.
const BLOCK: usize = 64;
const GROUP: usize = 8;
/// The bytes that the probes of one group read.
const PADDING: usize = GROUP + size_of::<u64>() - 1;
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

#[derive(Clone, Debug, Default)]
pub(super) struct Literals {
    /// The texts of each attribute.
    by_attribute: Vec<SmallVec<[(Form, u32); 1]>>,
    texts: Pages<Text>,
    literals: Pages<Stored>,
    by_bytes: Directory,
    grams: Pages<Gram>,
    by_key: Directory,
    filter: GramFilter,
}

/// One form of one attribute. It exists while it has literals.
#[derive(Clone, Debug)]
struct Text {
    attribute: u32,
    /// The number of literals for each of [`GRAM_BYTES`].
    counts: [u32; GRAM_BYTES.len()],
    /// The odd number by which its grams are hashed.
    multiplier: u64,
    /// All its literals, unless there have been more than [`MAX_FEW`].
    few: Option<Vec<u32>>,
}

#[derive(Clone, Debug, Default)]
struct Stored {
    literal: Literal,
    postings: SmallVec<[Posting; 2]>,
    users: u32,
    gram: u32,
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
    literals: SmallVec<[Listed; 1]>,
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

/// The literals that occur in the current text.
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

    pub(super) fn literals(&self) -> impl Iterator<Item = u32> {
        self.literals.used.iter().copied()
    }
}

impl Literals {
    pub(super) fn texts_of(&self, attribute: u32) -> &[(Form, u32)] {
        self.by_attribute.get(attribute as usize).map_or(&[], |texts| texts)
    }

    /// Returns the number of a text. A new one must then get a literal.
    pub(super) fn text_of(&mut self, attribute: u32, form: Form) -> u32 {
        if let Some((_, text)) = self.texts_of(attribute).iter().find(|(other, _)| *other == form) {
            return *text;
        }
        let multiplier = random_secrets()[0] | 1;
        let text = self.texts.insert(Text { attribute, counts: Default::default(), multiplier, few: Some(Vec::new()) });
        self.by_attribute.resize(self.by_attribute.len().max(attribute as usize + 1), SmallVec::new());
        self.by_attribute[attribute as usize].push((form, text));
        text
    }

    /// Adds a reference to a literal, and returns its number.
    pub(super) fn acquire(&mut self, text: u32, literal: Literal) -> u32 {
        let hash = self.by_bytes.hash((text, &literal));
        let is_same = |it: &Stored| it.literal == literal && self.grams[it.gram].key.text == text;
        if let Some(number) = self.by_bytes.find(hash, |number| is_same(&self.literals[number])) {
            self.literals[number].users += 1;
            return number;
        }
        let (key, offset) = self.rarest_gram(text, literal.bytes());
        let gram = self.gram(key).unwrap_or_else(|| self.add_gram(key));
        let last = literal.bytes().len() - 1;
        let ends = [literal.bytes()[0], literal.bytes()[last]];
        let number = self.literals.insert(Stored { literal, postings: SmallVec::new(), users: 1, gram });
        self.by_bytes.insert(hash, number);
        self.grams[gram].literals.push(Listed { number, offset: offset as u32, last: last as u32, ends });
        let Text { counts, few, .. } = &mut self.texts[text];
        counts[usize::from(key.class)] += 1;
        match few {
            Some(all) if all.len() < MAX_FEW => all.push(number),
            Some(_) | None => *few = None,
        }
        number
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
        let hash = |key: GramKey| key.bytes.wrapping_mul(self.texts[key.text].multiplier);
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
        let Stored { literal, gram, .. } = std::mem::take(&mut self.literals[number]);
        let key = self.grams[gram].key;
        self.by_bytes.remove(self.by_bytes.hash((key.text, &literal)), number);
        self.literals.vacate(number);
        self.grams[gram].literals.retain(|other| other.number != number);
        if self.grams[gram].literals.is_empty() {
            self.by_key.remove(self.by_key.hash(key), gram);
            self.grams.vacate(gram);
        }
        let Text { attribute, counts, few, .. } = &mut self.texts[key.text];
        counts[usize::from(key.class)] -= 1;
        if let Some(all) = few {
            all.retain(|other| *other != number);
        }
        if counts.iter().all(|count| *count == 0) {
            self.by_attribute[*attribute as usize].retain(|(_, text)| *text != key.text);
            self.texts.vacate(key.text);
        }
    }

    /// Estimates the work that a further search under this literal would cause. Short literals occur more often, and
    /// counting the searches keeps a long but common one from collecting many.
    pub(super) fn cost_as_key(&self, number: u32) -> u64 {
        let Stored { literal, postings, .. } = &self.literals[number];
        (postings.len() as u64 + 1) << 10_usize.saturating_sub(literal.bytes().len())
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

    /// Replaces `found` with the literals of `text` that occur in a framed string, which ends up unchanged.
    pub(super) fn find(&self, text: u32, framed: &mut Vec<u8>, found: &mut Found) {
        found.literals.reset(self.literals.bound());
        let length = framed.len();
        if let Some(few) = self.texts[text].few.as_ref().filter(|few| few.len() * BYTES_PER_SEARCH <= length) {
            return self.search_each(few.iter().copied(), framed, found);
        }
        found.grams.reset(self.grams.bound());
        framed.resize(length + PADDING, 0);
        for class in (0..GRAM_BYTES.len()).filter(|class| self.texts[text].counts[*class] > 0) {
            vectorised(
                #[inline(always)]
                || self.probe(text, class, framed, length, found),
            );
        }
        framed.truncate(length);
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
        let (mask, multiplier) = (u64::MAX >> (64 - 8 * GRAM_BYTES[class]), self.texts[text].multiplier);
        let gram_of = |bytes: &[u8]| bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes)) & mask;
        for first in (0..length).step_by(BLOCK) {
            let mut hits = 0_u64;
            // Groups of a fixed size are unrolled. The compiler would not inline a `fold` in place of the inner loop.
            for start in (first..length.min(first + BLOCK)).step_by(GROUP) {
                let group: &[u8; PADDING] = padded[start..].first_chunk().expect("the text is padded");
                let mut bits = 0;
                for at in (0..GROUP).rev() {
                    let hash = gram_of(&group[at..]).wrapping_mul(multiplier);
                    bits = 2 * bits + u64::from(self.filter.may_contain(hash));
                }
                hits |= bits << (start - first);
            }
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

    /// The number of literals that were compared in place with the last text.
    #[cfg(test)]
    pub(super) fn compared(&self, found: &Found) -> usize {
        found.grams.used.iter().map(|gram| self.grams[*gram].literals.len()).sum()
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.texts.is_empty() && self.literals.is_empty() && self.grams.is_empty()
    }
}
