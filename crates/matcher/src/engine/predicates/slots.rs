//! Attributes, and the slots into which their values are read.
//!
//! A slot is one aspect of an attribute that predicates test: its presence, its value as a bool, number or time, the
//! sort order or dictionary code of its string, or the elements of its array. A slot exists while a predicate uses it.
//! Slot 0 belongs to no attribute, and always has the code 1.

use super::codes::{Key, code_of, implied_key};
use super::dictionary::{Codes, Dictionary, Text, UNKNOWN};
use crate::engine::event::name_filter::{NameFilter, NameHit};
use crate::engine::random_secrets;
use crate::engine::statistics::{Histogram, Sample};
use enroute_collections::{Flat, Pages, fold};
use enroute_filter::{Number, RawText};
use std::hash::BuildHasher;
use std::mem::size_of;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) const NO_SLOT: u32 = u32::MAX;

/// The aspect of its attribute that a slot holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aspect {
    /// 1 if there is a value.
    Present,
    /// 1 for false, 2 for true.
    Bool,
    /// The key of a number.
    Number,
    /// The key of a time.
    Time,
    /// The order-preserving code of a string.
    Order,
    /// The dictionary code of a string.
    Word,
    /// The dictionary code of a number.
    Numeral,
    /// The dictionary code of one element of an array. See [`super::elements`].
    Element,
}

const ASPECTS: usize = 8;

impl Aspect {
    /// Returns the least and the greatest possible key.
    pub(crate) fn ends(self) -> (u64, u64) {
        match self {
            Aspect::Number => (Key::of_number(Number::MIN).bits, Key::of_number(Number::MAX).bits),
            Aspect::Time => (1 << 32, u64::MAX),
            Aspect::Present | Aspect::Bool | Aspect::Order | Aspect::Word | Aspect::Numeral | Aspect::Element => {
                (implied_key(1), implied_key(u32::MAX))
            }
        }
    }

    /// Completes a slot's key: an aspect that has only codes gets the implied low.
    #[inline]
    pub(crate) fn full_key(self, key: u64) -> u64 {
        match self {
            Aspect::Number | Aspect::Time => key,
            Aspect::Present | Aspect::Bool | Aspect::Order | Aspect::Word | Aspect::Numeral | Aspect::Element => {
                implied_key(code_of(key))
            }
        }
    }
}

/// An attribute that a predicate uses.
#[derive(Clone, Debug)]
pub(crate) struct Attribute {
    pub(crate) name: Arc<str>,
    /// The first bytes of the name, as a [`RawText::head`].
    head: u128,
    /// The number of slots and tests that refer to it.
    users: u32,
    /// The slot of each aspect, or [`NO_SLOT`].
    slots: [u32; ASPECTS],
    /// Whether the attribute has had searches. See [`crate::engine::text`].
    pub(crate) has_searches: bool,
    /// Whether it has had [computed attributes](super::formulas) that need its value.
    pub(crate) is_source: bool,
    /// The number of its formula, if it is itself computed.
    pub(crate) formula: Option<u32>,
    /// The number of its [extreme](crate::engine::quantifiers::Extremes), if it is computed from the elements of an array.
    pub(crate) extreme: Option<u32>,
    /// Whether outlines need the attribute's number or time.
    pub(crate) is_formula_input: bool,
}

/// See the [module documentation](self).
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    pub(crate) attribute: u32,
    pub(crate) aspect: Aspect,
    /// The number of predicates that use the slot.
    pub(crate) users: u32,
    /// The number of entries that are posted under an equality on this slot.
    pub(crate) equalities: u32,
    /// A sample of operands, which serves as the distribution of values until events are seen.
    pub(crate) operands: Sample,
    /// Indexed by generation parity.
    pub(crate) histograms: [Histogram; 2],
    words: Option<Box<Codes>>,
}

/// With more attributes than this, event names are assumed to vary, and a name filter is built. It is lower in unit
/// tests.
const NAME_FILTER_THRESHOLD: usize = if cfg!(test) { 4 } else { 24 };

/// All attributes and slots.
#[derive(Clone, Debug)]
pub(crate) struct Slots {
    attributes: Pages<Attribute>,
    /// Pairs of a name's hash tag and its attribute number.
    by_name: Flat<(u32, u32)>,
    /// The union of the [`initial`] bits of all names ever added.
    initials: u64,
    name_filter: Option<NameFilter>,
    slots: Vec<Slot>,
    vacant: Vec<u32>,
    dictionary: Dictionary,
    hasher: foldhash::fast::RandomState,
    secrets: [u64; 2],
    /// Changes whenever attribute numbers do, and is unique across all indexes.
    version: u64,
    /// The number of attributes in use.
    pub(crate) attribute_count: usize,
}

/// The source of versions for all indexes.
static VERSIONS: AtomicU64 = AtomicU64::new(1);

fn next_version() -> u64 {
    VERSIONS.fetch_add(1, Ordering::Relaxed)
}

impl Default for Slots {
    fn default() -> Self {
        Slots {
            attributes: Pages::default(),
            by_name: Flat::default(),
            initials: 0,
            name_filter: None,
            slots: Vec::new(),
            vacant: Vec::new(),
            dictionary: Dictionary::default(),
            hasher: Default::default(),
            secrets: random_secrets(),
            version: next_version(),
            attribute_count: 0,
        }
    }
}

impl Slots {
    /// Returns the number of the attribute with this name, if a predicate uses it.
    #[inline(always)]
    pub(crate) fn attribute_number(&self, name: RawText<'_>) -> Option<u32> {
        let head = name.head();
        let hash = self.hash(name);
        let found = self.by_name.find(hash, |&(hash_tag, number)| {
            hash_tag == hash_tag_of(hash) && self.attributes[number].has_name(name, head)
        });
        found.map(|&(_, number)| number)
    }

    /// Iterates over the names of the attributes in use.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.attributes.iter().filter(|attribute| attribute.users > 0).map(|attribute| &*attribute.name)
    }

    /// A quick check that rejects most unknown names, as long as few names are known.
    #[inline]
    pub(crate) fn may_know(&self, name: RawText<'_>) -> bool {
        self.initials & initial(name) != 0
    }

    /// Returns whether there have been enough attributes for [`Slots::filter_name`] to work.
    #[inline]
    pub(crate) fn has_name_filter(&self) -> bool {
        !cfg!(enroute_small) && self.name_filter.is_some()
    }

    /// Returns the attributes that a name may refer to. This needs the name filter.
    #[inline(always)]
    pub(crate) fn filter_name(&self, name: RawText<'_>) -> NameHit {
        self.name_filter.as_ref().map_or(NameHit::NONE, |name_filter| name_filter.get(self.hash(name)))
    }

    /// Like [`Slots::attribute_number`], but starts from the result of the name filter.
    #[inline(always)]
    pub(crate) fn resolve_hit(&self, name: RawText<'_>, hit: NameHit) -> Option<u32> {
        match hit.only() {
            Some(number) => self.attributes[number].has_name(name, name.head()).then_some(number),
            None => self.attribute_number(name),
        }
    }

    /// Adds a new attribute to the name filter, and builds the filter once there are many.
    fn add_to_filter(&mut self, hash: u64, number: u32) {
        if let Some(name_filter) = &mut self.name_filter {
            name_filter.insert(hash, number);
        } else if self.attribute_count > NAME_FILTER_THRESHOLD {
            let mut name_filter = NameFilter::new();
            for (number, attribute) in (0..).zip(self.attributes.iter()).filter(|(_, attribute)| attribute.users > 0) {
                name_filter.insert(self.hash(RawText::from(&*attribute.name)), number);
            }
            self.name_filter = Some(name_filter);
        }
    }

    /// Identifies the current mapping of names to numbers, for the [name cache](crate::engine::event::name_cache).
    #[inline]
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    #[inline]
    fn hash(&self, name: RawText<'_>) -> u64 {
        if name.length() <= HEAD_BYTES {
            let head = name.head();
            return fold(head as u64 ^ self.secrets[0], (head >> 64) as u64 ^ self.secrets[1]);
        }
        self.hasher.hash_one(name.as_bytes())
    }

    /// Prefetches the lookup of a short string, and returns its hash.
    #[inline]
    pub(crate) fn prefetch_short_word(&self, slot: u32, text: u64) -> u64 {
        self.dictionary.prefetch_short(slot, text)
    }

    /// Returns the dictionary code of a short string with this hash.
    #[inline]
    pub(crate) fn short_word(&self, slot: u32, text: u64, hash: u64) -> u32 {
        self.dictionary.short_code(slot, text, hash)
    }

    /// Returns the dictionary code of a string.
    #[inline]
    pub(crate) fn word(&self, slot: u32, text: Text<'_>) -> u32 {
        self.dictionary.code(slot, text, self.slots[slot as usize].words.as_deref())
    }

    /// Prefetches the dictionary lookup of a string.
    pub(crate) fn prefetch_word(&self, slot: u32, text: Text<'_>) {
        self.dictionary.prefetch(slot, text);
    }

    /// Returns the dictionary code of a string, if it has one, and prefetches its reference count.
    pub(crate) fn prefetch_word_count(&self, slot: u32, text: Text<'_>) -> Option<u32> {
        let code = Some(self.word(slot, text)).filter(|code| *code != UNKNOWN)?;
        self.slots[slot as usize].words.as_ref()?.prefetch(code);
        Some(code)
    }

    #[inline]
    pub(crate) fn attribute_at(&self, number: u32) -> &Attribute {
        &self.attributes[number]
    }

    pub(crate) fn attribute_of(&self, slot: u32) -> &Attribute {
        &self.attributes[self.slots[slot as usize].attribute]
    }

    /// Adds a reference to an attribute, and returns its number.
    pub(crate) fn acquire_attribute(&mut self, name: &Arc<str>) -> u32 {
        let raw = RawText::from(&**name);
        if let Some(number) = self.attribute_number(raw) {
            self.attributes[number].users += 1;
            return number;
        }
        let attribute = Attribute {
            name: name.clone(),
            head: raw.head(),
            users: 1,
            slots: [NO_SLOT; ASPECTS],
            has_searches: false,
            is_source: false,
            formula: None,
            extreme: None,
            is_formula_input: false,
        };
        let number = self.attributes.insert(attribute);
        self.initials |= initial(raw);
        self.attribute_count += 1;
        self.version = next_version();
        let mut by_name = std::mem::take(&mut self.by_name);
        let hash_of = |&(_, number): &(u32, u32)| self.hash(RawText::from(&*self.attributes[number].name));
        let hash = self.hash(raw);
        by_name.insert(hash, (hash_tag_of(hash), number), hash_of);
        self.by_name = by_name;
        self.add_to_filter(hash, number);
        number
    }

    /// Drops a reference to an attribute.
    pub(crate) fn release_attribute(&mut self, number: u32) {
        self.attributes[number].users -= 1;
        if self.attributes[number].users == 0 {
            self.version = next_version();
            let mut by_name = std::mem::take(&mut self.by_name);
            let hash_of = |&(_, number): &(u32, u32)| self.hash(RawText::from(&*self.attributes[number].name));
            let hash = hash_of(&(0, number));
            by_name.remove(hash, |&(_, other)| other == number, hash_of);
            if let Some(name_filter) = &mut self.name_filter {
                name_filter.remove(hash);
            }
            self.by_name = by_name;
            self.attributes[number].name = Arc::from("");
            self.attributes.vacate(number);
            self.attribute_count -= 1;
        }
    }

    pub(crate) fn attribute_mut(&mut self, number: u32) -> &mut Attribute {
        &mut self.attributes[number]
    }

    /// Adds a reference to an aspect of an attribute, and returns its slot.
    pub(crate) fn acquire(&mut self, name: &Arc<str>, aspect: Aspect) -> u32 {
        let known = self.attribute_number(RawText::from(&**name)).map(|number| self.attributes[number].slot(aspect));
        if let Some(slot) = known.filter(|&slot| slot != NO_SLOT) {
            self.slots[slot as usize].users += 1;
            return slot;
        }
        let attribute = self.acquire_attribute(name);
        if self.slots.is_empty() {
            self.slots.push(Slot::new(attribute, Aspect::Present));
        }
        let new = Slot::new(attribute, aspect);
        let slot = match self.vacant.pop() {
            Some(slot) => {
                self.slots[slot as usize] = new;
                slot
            }
            None => {
                self.slots.push(new);
                self.slots.len() as u32 - 1
            }
        };
        self.attributes[attribute].slots[aspect as usize] = slot;
        slot
    }

    /// Drops a reference to a slot, and returns whether it was the last.
    pub(crate) fn release(&mut self, slot: u32) -> bool {
        let place = &mut self.slots[slot as usize];
        place.users -= 1;
        if place.users > 0 {
            return false;
        }
        let Slot { attribute, aspect, .. } = *place;
        *place = Slot::new(attribute, aspect);
        place.users = 0;
        self.attributes[attribute].slots[aspect as usize] = NO_SLOT;
        self.vacant.push(slot);
        self.release_attribute(attribute);
        true
    }

    /// Adds a reference to a string operand of a dictionary slot, and returns its code.
    pub(crate) fn acquire_word(&mut self, slot: u32, text: &[u8]) -> u32 {
        let codes = self.slots[slot as usize].words.get_or_insert_default();
        self.dictionary.acquire(slot, Text::of(text), codes)
    }

    /// Drops a reference to the string with this code.
    pub(crate) fn release_word(&mut self, slot: u32, code: u32) {
        let codes = self.slots[slot as usize].words.as_mut().expect("a slot with words in use");
        self.dictionary.release(slot, code, codes);
    }

    /// Returns an exclusive upper bound on slot numbers.
    pub(crate) fn bound(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn memory_usage(&self) -> usize {
        let slot = |slot: &Slot| {
            slot.operands.memory_usage()
                + slot.histograms.iter().map(Histogram::memory_usage).sum::<usize>()
                + slot.words.as_ref().map_or(0, |words| size_of::<Codes>() + words.memory_usage())
        };
        self.attributes.memory_usage()
            + self.attributes.iter().map(|attribute| attribute.name.len() + 16).sum::<usize>()
            + self.by_name.memory_usage()
            + self.name_filter.as_ref().map_or(0, |_| NameFilter::BYTES)
            + self.slots.capacity() * size_of::<Slot>()
            + self.slots.iter().map(slot).sum::<usize>()
            + self.vacant.capacity() * size_of::<u32>()
            + self.dictionary.memory_usage()
    }
}

/// A name of up to this length fits entirely in its head.
const HEAD_BYTES: usize = size_of::<u128>();

/// Hashes the first byte and the length of a name to one bit.
#[inline]
fn initial(name: RawText<'_>) -> u64 {
    let first = name.as_bytes().first().map_or(0, |first| usize::from(*first));
    1 << ((first + 27 * name.length()) % 64)
}

/// Returns the part of a hash that the name table stores.
#[inline]
fn hash_tag_of(hash: u64) -> u32 {
    (hash >> 32) as u32
}

impl Attribute {
    /// Returns whether the attribute has this name, whose head is `head`.
    #[inline]
    fn has_name(&self, name: RawText<'_>, head: u128) -> bool {
        self.head == head
            && self.name.len() == name.length()
            && (name.length() <= HEAD_BYTES || *self.name.as_bytes() == *name.as_bytes())
    }

    pub(crate) fn has_one_user(&self) -> bool {
        self.users == 1
    }

    #[inline]
    pub(crate) fn slot(&self, aspect: Aspect) -> u32 {
        self.slots[aspect as usize]
    }
}

impl Slot {
    fn new(attribute: u32, aspect: Aspect) -> Slot {
        Slot {
            attribute,
            aspect,
            users: 1,
            equalities: 0,
            operands: Sample::default(),
            histograms: Default::default(),
            words: None,
        }
    }
}

impl std::ops::Index<u32> for Slots {
    type Output = Slot;

    #[inline]
    fn index(&self, slot: u32) -> &Slot {
        &self.slots[slot as usize]
    }
}

impl std::ops::IndexMut<u32> for Slots {
    fn index_mut(&mut self, slot: u32) -> &mut Slot {
        &mut self.slots[slot as usize]
    }
}
