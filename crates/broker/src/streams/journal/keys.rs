//! Idempotency keys: a durable event whose key the broker remembers is not stored again.
//!
//! 1. A key is in the same log entry as its event, so no crash can keep one without the other.
//! 2. A repeated key is answered with the first event's id, but only once that event is stored.
//! 3. A key is remembered for [`KEY_LIFETIME`] of running time. Neither downtime nor a suspend counts, because
//!    clients retry when the broker is back.
//! 4. A full table forgets the oldest key of the owner that has the most, so each owner can keep an equal part of it.
//!    That depends only on the log and the limit, so a restart or another replica with that limit has the same keys.
//! 5. Without a limit on memory, the table instead keeps the newest [`MAX_KEYS`] keys of all owners.

use super::Journal;
use super::notes::Note;
use crate::context::Context;
use crate::{Position, Refusal, RejectionKind, Time};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

const KEY_LIFETIME: Duration = Duration::from_secs(600);
/// The most keys of a broker. It limits checkpoints, and the memory of a broker without a limit.
const MAX_KEYS: usize = 1_000_000;
/// The estimated memory of a key and of an owner, including the spare room in their queues and trees.
const KEY_BYTES: usize = 160;
const OWNER_BYTES: usize = 320;

/// The hashes of an owner and of a key. They are separate, so that no choice of key can collide with another owner's.
type KeyHash = (u64, u64);
/// A key with the position of its event.
type KeyEntry = (KeyRecord, Position);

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
}

/// The keys that the broker remembers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyTable {
    /// The keys of each owner, oldest first. No queue is empty.
    queues: BTreeMap<u64, VecDeque<KeyEntry>>,
    /// The position of each key's event, by which its entry is found.
    positions: BTreeMap<KeyHash, Position>,
    /// The owners by their oldest key.
    by_age: BTreeSet<(Position, u64)>,
    /// The owners in the order in which they give way.
    by_size: BTreeSet<(Reverse<usize>, Position, u64)>,
    len: usize,
    max_bytes: Option<usize>,
    /// The number of keys that were forgotten early.
    evicted: u64,
}

impl KeyTable {
    pub(super) fn from_entries(entries: Vec<KeyEntry>) -> KeyTable {
        let mut table = KeyTable::default();
        for (key, at) in entries {
            table.push(key, at);
        }
        table
    }

    /// The content of a checkpoint, in the order of the log.
    pub(super) fn entries(&self) -> Vec<&KeyEntry> {
        let mut entries = Vec::with_capacity(self.len);
        entries.extend(self.queues.values().flatten());
        entries.sort_by_key(|entry: &&KeyEntry| entry.1);
        entries
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn insert(&mut self, key: KeyRecord, at: Position) {
        self.expire(key.stored);
        self.push(key, at);
        self.evict_excess();
    }

    /// Forgets the keys that are too old at this running time.
    fn expire(&mut self, now: Time) {
        while let Some(&(_, owner)) = self.by_age.first()
            && now.since(self.queues[&owner][0].0.stored) >= KEY_LIFETIME
        {
            self.forget_oldest(owner);
        }
    }

    /// Keeps all keys for longer, by the length of a suspend.
    pub(super) fn postpone(&mut self, length: Duration) {
        for (key, _) in self.queues.values_mut().flatten() {
            key.stored = key.stored + length;
        }
    }

    /// Forgets the keys of lost events, so that a retry stores them again.
    pub(super) fn forget_range(&mut self, after: Position, until: Position) {
        let queues = std::mem::take(&mut self.queues);
        *self = KeyTable { max_bytes: self.max_bytes, evicted: self.evicted, ..KeyTable::default() };
        for (key, at) in queues.into_values().flatten().filter(|(_, at)| *at <= after || until < *at) {
            self.push(key, at);
        }
    }

    fn memory(&self) -> usize {
        self.len * KEY_BYTES + self.queues.len() * OWNER_BYTES
    }

    fn evict_excess(&mut self) {
        while (self.len > MAX_KEYS || self.max_bytes.is_some_and(|max| self.memory() > max))
            && let Some(owner) = self.next_to_give_way()
        {
            self.forget_oldest(owner);
            self.evicted += 1;
        }
    }

    fn next_to_give_way(&self) -> Option<u64> {
        match self.max_bytes {
            Some(_) => self.by_size.first().map(|&(.., owner)| owner),
            None => self.by_age.first().map(|&(_, owner)| owner),
        }
    }

    fn push(&mut self, key: KeyRecord, at: Position) {
        self.change(key.hash.0, |queue| queue.push_back((key, at)));
        self.positions.insert(key.hash, at);
    }

    fn forget_oldest(&mut self, owner: u64) {
        // After a restart with a higher limit, a key that was forgotten and used again has two entries.
        if let Some((key, at)) = self.change(owner, VecDeque::pop_front)
            && self.positions.get(&key.hash) == Some(&at)
        {
            self.positions.remove(&key.hash);
        }
    }

    /// Changes an owner's queue, and with it the owner's place in both orders.
    fn change<T>(&mut self, owner: u64, change: impl FnOnce(&mut VecDeque<KeyEntry>) -> T) -> T {
        let queue = self.queues.entry(owner).or_default();
        if let Some(&(_, oldest)) = queue.front() {
            self.by_age.remove(&(oldest, owner));
            self.by_size.remove(&(Reverse(queue.len()), oldest, owner));
            self.len -= queue.len();
        }
        let result = change(queue);
        if let Some(&(_, oldest)) = queue.front() {
            self.by_age.insert((oldest, owner));
            self.by_size.insert((Reverse(queue.len()), oldest, owner));
            self.len += queue.len();
            // Otherwise every owner that once filled the table would keep that much memory.
            if queue.capacity() > 2 * queue.len() + 2 {
                queue.shrink_to(queue.len() * 3 / 2);
            }
        } else {
            self.queues.remove(&owner);
        }
        result
    }

    fn get(&self, hash: KeyHash) -> Option<KeyEntry> {
        let (position, queue) = (self.positions.get(&hash)?, self.queues.get(&hash.0)?);
        Some(queue[queue.binary_search_by_key(position, |(_, at)| *at).ok()?])
    }
}

impl Journal {
    /// Limits the memory of the keys. Call it before recovery applies the entries after the checkpoint.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn at(number: u64) -> Position {
        Position { incarnation: 1, number }
    }

    fn key(number: u64) -> KeyRecord {
        KeyRecord { hash: (0, number), fingerprint: 0, stored: Time(0) }
    }

    #[test]
    fn the_oldest_key_makes_room_at_the_limit() {
        // The oldest keys belong to the smaller owner.
        let entry = |n: u64| (KeyRecord { hash: (u64::from(n >= 450_000), n), ..key(n) }, at(n));
        let mut table = KeyTable::from_entries((0..MAX_KEYS as u64).map(entry).collect());
        table.insert(key(u64::MAX), at(u64::MAX));
        assert_eq!((table.len, table.positions.len()), (MAX_KEYS, MAX_KEYS));
        assert_eq!([0, 1, u64::MAX].map(|n| table.get((0, n)).is_some()), [false, true, true]);
    }

    #[test]
    fn the_table_agrees_with_a_list_and_with_its_checkpoint() {
        let max_bytes = 30 * KEY_BYTES;
        let (mut table, mut list) = (KeyTable { max_bytes: Some(max_bytes), ..KeyTable::default() }, Vec::new());
        let owners = |list: &[KeyEntry]| BTreeSet::from_iter(list.iter().map(|it| it.0.hash.0)).len();
        let (mut now, mut evicted) = (Time(0), 0);
        for number in 0..3_000u64 {
            let random = xxh3_64(&number.to_le_bytes());
            now = now + Duration::from_secs((random >> 32) % 40);
            let new = KeyRecord { hash: (u64::from(random.trailing_zeros()), number), fingerprint: 0, stored: now };
            table.insert(new, at(number));
            list.push((new, at(number)));
            list.retain(|it| now.since(it.0.stored) < KEY_LIFETIME);
            while list.len() * KEY_BYTES + owners(&list) * OWNER_BYTES > max_bytes {
                let count = |index: &usize| list.iter().filter(|it| it.0.hash.0 == list[*index].0.hash.0).count();
                let oldest_of_largest = (0..list.len()).rev().max_by_key(count).unwrap();
                list.remove(oldest_of_largest);
                evicted += 1;
            }
            if number % 100 == 99 {
                table.forget_range(at(number - 3), at(number));
                list.retain(|it| it.1 <= at(number - 3));
            }
            assert_eq!(table.entries(), Vec::from_iter(&list));
            assert_eq!(table, KeyTable { max_bytes: Some(max_bytes), evicted, ..KeyTable::from_entries(list.clone()) });
            assert!(list.iter().all(|it| table.get(it.0.hash) == Some(*it)));
            assert!(table.queues.values().all(|queue| queue.capacity() <= 2 * queue.len() + 2));
        }
        assert!(evicted > 100, "{evicted}");
    }

    #[test]
    fn the_keys_of_lost_events_are_forgotten() {
        let mut table = KeyTable::from_entries((1..=4).map(|n| (key(n), at(n))).collect());
        table.forget_range(at(1), at(3));
        assert_eq!([1, 2, 3, 4].map(|n| table.get((0, n)).is_some()), [true, false, false, true]);
    }
}
