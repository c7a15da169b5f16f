//! The keys that a stream of records has used, with everything that follows from a key alone.

use crate::event::RawText;
use crate::json::JsonReader;
use crate::{Event, Limit};
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use std::hash::BuildHasher;

/// Maximum number of remembered keys.
pub(super) const MAX_KEYS: usize = 1_024;
/// Maximum length of a key as written, with its quotes and escapes.
const MAX_KEY_BYTES: usize = 256;

/// The index of a key.
pub(super) type KeyId = u16;

/// The top-level object. As a prediction, it means that there is none.
pub(super) const ROOT: KeyId = 0;
/// The attribute [`Event::SHAPE`].
pub(super) const SHAPE: KeyId = 1;

/// One key of one object.
#[derive(Clone, Debug)]
pub(super) struct Key {
    /// The key as written, with its quotes.
    pub(super) written: Box<str>,
    /// The first 16 bytes of `written`, and the mask that selects them.
    head: u128,
    mask: u128,
    parent: KeyId,
    /// The flattened name, which is padded so that it can be copied in one move.
    padded_name: String,
    name_length: usize,
    /// The position of the name among all names. Keys that flatten to the same name have the same rank.
    pub(super) rank: u16,
    pub(super) is_time: bool,
    /// The key that followed this one most recently.
    next: KeyId,
    /// The first key of this key's object in the most recent record.
    first: KeyId,
}

impl Key {
    fn new(parent: KeyId, written: &str, mut name: String, is_time: bool) -> Key {
        let (text, name_length) = (RawText::from(written), name.len());
        let mask = u128::MAX.checked_shl(8 * written.len() as u32).map_or(u128::MAX, |rest| !rest);
        name.extend(std::iter::repeat_n(' ', RawText::PADDED_BYTES.saturating_sub(name_length)));
        let (written, head) = (written.into(), text.head());
        Key { written, head, mask, parent, padded_name: name, name_length, rank: 0, is_time, next: ROOT, first: ROOT }
    }

    pub(super) fn name(&self) -> &str {
        &self.padded_name[..self.name_length]
    }

    #[inline(always)]
    pub(super) fn raw_name(&self) -> RawText<'_> {
        RawText::prefix(self.padded_name.as_bytes(), self.name_length)
    }

    #[inline(always)]
    fn is_at(&self, rest: &[u8]) -> bool {
        match rest.first_chunk() {
            Some(head) if self.written.len() <= size_of::<u128>() => {
                u128::from_le_bytes(*head) & self.mask == self.head
            }
            _ => rest.starts_with(self.written.as_bytes()),
        }
    }
}

/// A dictionary of at most [`MAX_KEYS`] keys.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    keys: Vec<Key>,
    by_text: HashTable<KeyId>,
    hasher: RandomState,
    by_name: Vec<KeyId>,
    /// The number of keys when the ranks were last computed.
    ranked: usize,
}

impl Keys {
    pub(super) fn new() -> Keys {
        let keys = vec![Key::new(ROOT, "", String::new(), false), Key::new(ROOT, "", Event::SHAPE.to_owned(), false)];
        Keys { keys, by_text: HashTable::new(), hasher: RandomState::default(), by_name: vec![SHAPE], ranked: 0 }
    }

    #[inline(always)]
    pub(super) fn get(&self, id: KeyId) -> &Key {
        &self.keys[usize::from(id)]
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Returns the predicted key if `rest` starts with it. `previous` is [`ROOT`] for the first key of an object.
    #[inline(always)]
    pub(super) fn predict(&self, parent: KeyId, previous: KeyId, rest: &[u8]) -> Option<KeyId> {
        let id = if previous == ROOT { self.get(parent).first } else { self.get(previous).next };
        (id != ROOT && self.get(id).is_at(rest)).then_some(id)
    }

    /// Finds or adds a key that was not predicted, and predicts it from now on.
    pub(super) fn learn(
        &mut self,
        parent: KeyId,
        previous: KeyId,
        written: &str,
        reader: &JsonReader,
    ) -> Option<KeyId> {
        let id = self.find(parent, written).or_else(|| self.add_member(parent, written, reader))?;
        match previous {
            ROOT => self.keys[usize::from(parent)].first = id,
            _ => self.keys[usize::from(previous)].next = id,
        }
        Some(id)
    }

    /// Returns the key that stands for the attribute of an array.
    pub(super) fn array_of(&mut self, member: KeyId, reader: &JsonReader) -> Option<KeyId> {
        self.find(member, Event::ARRAY_SUFFIX).or_else(|| {
            self.add(member, Event::ARRAY_SUFFIX, [self.get(member).name(), Event::ARRAY_SUFFIX].concat(), reader)
        })
    }

    fn find(&self, parent: KeyId, written: &str) -> Option<KeyId> {
        let is_same = |id: &KeyId| self.get(*id).parent == parent && *self.get(*id).written == *written;
        self.by_text.find(self.hasher.hash_one((parent, written)), is_same).copied()
    }

    /// Refuses the names that the general path treats specially.
    fn add_member(&mut self, parent: KeyId, written: &str, reader: &JsonReader) -> Option<KeyId> {
        let key: String = serde_json::from_str(written).ok()?;
        let name = if parent == ROOT { key } else { [self.get(parent).name(), ".", &key].concat() };
        if name.is_empty() || name.ends_with(Event::ARRAY_SUFFIX) || written.len() > MAX_KEY_BYTES {
            return None;
        }
        self.add(parent, written, name, reader)
    }

    fn add(&mut self, parent: KeyId, written: &str, name: String, reader: &JsonReader) -> Option<KeyId> {
        if self.keys.len() == MAX_KEYS || reader.limits.check(Limit::AttributeName, name.len()).is_err() {
            return None;
        }
        let (id, is_time) = (self.keys.len() as KeyId, reader.times.contains(&name));
        let position = self.by_name.partition_point(|other| *self.get(*other).name() < *name);
        self.by_name.insert(position, id);
        self.keys.push(Key::new(parent, written, name, is_time));
        let (keys, hasher) = (&self.keys, &self.hasher);
        let hash = |id: &KeyId| hasher.hash_one((keys[usize::from(*id)].parent, &*keys[usize::from(*id)].written));
        self.by_text.insert_unique(hash(&id), id, hash);
        Some(id)
    }

    /// Computes the ranks if keys were added, and returns whether there were any.
    pub(super) fn update_ranks(&mut self) -> bool {
        if self.ranked == self.keys.len() {
            return false;
        }
        let mut previous = ROOT;
        for (position, &id) in (0..).zip(&self.by_name) {
            let is_same = self.get(id).name() == self.get(previous).name();
            self.keys[usize::from(id)].rank = if is_same { self.get(previous).rank } else { position };
            previous = id;
        }
        self.ranked = self.keys.len();
        true
    }
}
