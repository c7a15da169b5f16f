//! Idempotency keys: a durable event whose key the broker remembers is not stored again.
//!
//! 1. A key is in the same log entry as its event, so no crash can keep one without the other.
//! 2. A repeated key is answered with the first event's id, but only once that event is stored.
//! 3. A key is remembered for [`KEY_LIFETIME`] of running time. Neither downtime nor a suspend counts, because
//!    clients retry when the broker is back.
//! 4. A full table forgets the oldest key of the owner that has the most, so each owner can keep an equal part of it.
//!    The driver may change the limit at any time, and a restart keeps as many keys as its limit allows.
//! 5. Without a limit on memory, the table instead keeps the newest [`MAX_KEYS`] keys of all owners.
//! 6. [`Imports`] divide the part of one owner, and take no further part.

mod checkpoint;
mod queue;
#[cfg(test)]
mod tests;

use super::Journal;
use super::notes::Note;
use crate::context::Context;
use crate::{Position, Refusal, RejectionKind, Time};
use enroute_collections::Directory;
use queue::Queue;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const KEY_LIFETIME: Duration = Duration::from_secs(600);
/// The most keys of a broker. It limits checkpoints, and the memory of a broker without a limit.
const MAX_KEYS: usize = 1_000_000;
/// The estimated memory of a key and of an owner, including spare room and their part of a checkpoint.
const KEY_BYTES: usize = 160;
const OWNER_BYTES: usize = 320;
/// The number of owners under which the keys of all imports are stored. Stored keys depend on it.
const IMPORT_OWNERS: u64 = 32;
/// An index never shrinks, so it is rebuilt when half of its keys have gone, unless it has never had this many.
const MIN_REBUILT_KEYS: usize = 4_096;

/// The hashes of an owner and of a key. They are separate, so that no choice of key can collide with another owner's.
type KeyHash = (u64, u64);
/// A key with the position of its event.
type KeyEntry = (KeyRecord, Position);
/// Owners in the order in which they give way: by the number of their keys, and then by their oldest key.
type BySize = BTreeSet<(Reverse<usize>, Position, u64)>;

/// The key of a stored event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyRecord {
    hash: KeyHash,
    fingerprint: u64,
    /// The broker's running time when the event was appended.
    stored: Time,
}

impl KeyRecord {
    pub(crate) fn new(owner: &str, key: &str, fingerprint: u64, stored: Time) -> KeyRecord {
        KeyRecord { hash: (xxh3_64(owner.as_bytes()), xxh3_64(key.as_bytes())), fingerprint, stored }
    }

    /// The same key under the fixed owner that the name of its import selects.
    pub(crate) fn under_import_owner(self) -> KeyRecord {
        KeyRecord { hash: (import_owner(self.hash.0), self.hash.1), ..self }
    }
}

/// The keys that the broker remembers.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyTable {
    /// The keys of each owner. No queue is empty.
    queues: BTreeMap<u64, Queue>,
    /// The number of each entry in its owner's queue, by the hash of its key.
    index: Directory,
    /// The most keys that the index has had.
    most_indexed: usize,
    /// The owners by their oldest key.
    by_age: BTreeSet<(Position, u64)>,
    /// The owners, except for the imports.
    by_size: BySize,
    imports: Imports,
    len: usize,
    max_bytes: Option<usize>,
    /// The number of keys that were forgotten early.
    evicted: u64,
}

/// The owners that the clients without a user, their **host**, have named in their keys.
///
/// Clients can invent any number of them, so they compete with other owners only together with their host. When that
/// sum has to give way, the imports together and the host keep equal parts.
///
/// The log has only the hashes of owners. Imports therefore share [`IMPORT_OWNERS`] fixed ones, which recovery knows.
#[derive(Clone, Debug, Default)]
struct Imports {
    by_size: BySize,
    /// The number of their keys.
    len: usize,
}

/// The owner whose part the imports divide. Its name is empty.
fn import_host() -> u64 {
    xxh3_64(b"")
}

/// The fixed owner for an import whose name has this hash.
fn import_owner(name: u64) -> u64 {
    xxh3_64_with_seed(b"imports", name % IMPORT_OWNERS)
}

/// Tables are equal if they have the same keys.
impl PartialEq for KeyTable {
    fn eq(&self, other: &KeyTable) -> bool {
        self.entries().eq(other.entries())
    }
}

impl Eq for KeyTable {}

impl KeyTable {
    fn from_entries(entries: impl IntoIterator<Item = KeyEntry>) -> KeyTable {
        let mut table = KeyTable::default();
        for (key, at) in entries {
            table.push(key, at);
        }
        table
    }

    fn entries(&self) -> impl Iterator<Item = &KeyEntry> {
        self.queues.values().flat_map(Queue::iter).map(|(_, entry)| entry)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// After a restart with a higher limit, a key that was forgotten and used again has two entries. The later counts.
    fn get(&self, hash: KeyHash) -> Option<KeyEntry> {
        let queue = self.queues.get(&hash.0)?;
        let mut latest: Option<KeyEntry> = None;
        self.index.find(self.index.hash(hash), |number| {
            let entry = queue.get(number).filter(|(key, _)| key.hash == hash).copied();
            latest = latest.into_iter().chain(entry).max_by_key(|(_, at)| *at);
            false
        });
        latest
    }

    pub(super) fn insert(&mut self, key: KeyRecord, at: Position) {
        self.expire(key.stored);
        self.push(key, at);
        self.evict_excess();
    }

    /// Forgets the keys that are too old at this running time.
    fn expire(&mut self, now: Time) {
        while let Some(&(_, owner)) = self.by_age.first()
            && self.queues[&owner].oldest().is_some_and(|(key, _)| now.since(key.stored) >= KEY_LIFETIME)
        {
            self.forget_oldest(owner);
        }
        self.shrink_index();
    }

    /// Keeps all keys for longer, by the length of a suspend.
    pub(super) fn postpone(&mut self, length: Duration) {
        for (key, _) in self.queues.values_mut().flat_map(Queue::iter_mut) {
            key.stored = key.stored + length;
        }
    }

    /// Forgets the keys of lost events, so that a retry stores them again.
    pub(super) fn forget_range(&mut self, after: Position, until: Position) {
        let queues = std::mem::take(&mut self.queues);
        *self = KeyTable { max_bytes: self.max_bytes, evicted: self.evicted, ..KeyTable::default() };
        for mut queue in queues.into_values() {
            while let Some((_, (key, at))) = queue.pop() {
                if at <= after || until < at {
                    self.push(key, at);
                }
            }
        }
    }

    fn memory(&self) -> usize {
        self.len * KEY_BYTES + self.queues.len() * OWNER_BYTES
    }

    fn len_of(&self, owner: u64) -> usize {
        self.queues.get(&owner).map_or(0, Queue::len)
    }

    fn evict_excess(&mut self) {
        while (self.len > MAX_KEYS || self.max_bytes.is_some_and(|max| self.memory() > max))
            && let Some(owner) = self.next_to_give_way()
        {
            self.forget_oldest(owner);
            self.evicted += 1;
        }
        self.shrink_index();
    }

    fn next_to_give_way(&self) -> Option<u64> {
        if self.max_bytes.is_none() {
            return self.by_age.first().map(|&(_, owner)| owner);
        }
        let largest = self.by_size.first();
        let Some(&(.., largest_import)) = self.imports.by_size.first() else {
            return largest.map(|&(.., owner)| owner);
        };
        let host_len = self.len_of(import_host());
        match largest {
            Some(&(Reverse(len), _, owner)) if len > host_len + self.imports.len => Some(owner),
            _ if host_len > self.imports.len => Some(import_host()),
            _ => Some(largest_import),
        }
    }

    fn shrink_index(&mut self) {
        if self.most_indexed > MIN_REBUILT_KEYS.max(2 * self.len) {
            self.most_indexed = self.len;
            self.index = Directory::default();
            for (number, (key, _)) in self.queues.values().flat_map(Queue::iter) {
                self.index.insert(self.index.hash(key.hash), number);
            }
        }
    }

    fn push(&mut self, key: KeyRecord, at: Position) {
        let number = self.change(key.hash.0, |queue| queue.push((key, at)));
        self.most_indexed = self.most_indexed.max(self.len);
        self.index.insert(self.index.hash(key.hash), number);
    }

    fn forget_oldest(&mut self, owner: u64) {
        if let Some((number, (key, _))) = self.change(owner, Queue::pop) {
            self.index.remove(self.index.hash(key.hash), number);
        }
    }

    /// Changes an owner's queue, and with it the owner's place in both orders.
    fn change<T>(&mut self, owner: u64, change: impl FnOnce(&mut Queue) -> T) -> T {
        let queue = self.queues.entry(owner).or_default();
        if let Some(oldest) = queue.oldest_position() {
            let by_size = if queue.is_import { &mut self.imports.by_size } else { &mut self.by_size };
            by_size.remove(&(Reverse(queue.len()), oldest, owner));
            self.by_age.remove(&(oldest, owner));
            self.len -= queue.len();
            self.imports.len -= if queue.is_import { queue.len() } else { 0 };
        } else {
            queue.is_import = (0..IMPORT_OWNERS).any(|number| import_owner(number) == owner);
        }
        let result = change(queue);
        if let Some(oldest) = queue.oldest_position() {
            let by_size = if queue.is_import { &mut self.imports.by_size } else { &mut self.by_size };
            by_size.insert((Reverse(queue.len()), oldest, owner));
            self.by_age.insert((oldest, owner));
            self.len += queue.len();
            self.imports.len += if queue.is_import { queue.len() } else { 0 };
        } else {
            self.queues.remove(&owner);
        }
        result
    }
}

impl Journal {
    /// Limits the memory of the keys. Call it first before recovery applies the entries after the checkpoint.
    pub(crate) fn limit_keys(&mut self, max_bytes: Option<usize>) {
        self.ledger.keys.max_bytes = max_bytes;
        self.ledger.keys.evict_excess();
    }

    pub(crate) fn key_memory(&self) -> usize {
        self.ledger.keys.memory()
    }

    /// The number of keys that this run has forgotten early, also during its recovery.
    pub(crate) fn evicted_keys(&self) -> u64 {
        self.ledger.keys.evicted
    }

    pub(crate) fn expire_keys(&mut self, cx: &mut Context) {
        let suspend = cx.suspended - std::mem::replace(&mut self.suspended, cx.suspended);
        if !suspend.is_zero() && !self.ledger.keys.is_empty() {
            self.apply_note(Note::Suspend(suspend), cx);
        }
        self.ledger.keys.expire(cx.uptime());
    }

    /// The position of the event that has a key already. Refuses a key that has been used for other content.
    pub(crate) fn find_key(&mut self, key: &KeyRecord, cx: &mut Context) -> Result<Option<Position>, Refusal> {
        self.expire_keys(cx);
        let Some((known, at)) = self.ledger.keys.get(key.hash) else { return Ok(None) };
        if known.fingerprint != key.fingerprint {
            return Err(RejectionKind::KeyReused.refusal("this idempotency key has been used for other content"));
        }
        Ok(Some(at))
    }
}
