//! Idempotency keys: a durable event whose key the broker remembers is not stored again.
//!
//! 1. A key is in the same log entry as its event, so no crash can keep one without the other.
//! 2. A repeated key is answered with the first event's id, but only once that event is stored.
//! 3. A key is remembered for [`KEY_LIFETIME`] of running time. Neither downtime nor a suspend counts, because
//!    clients retry when the broker is back.

use super::Journal;
use super::notes::Note;
use crate::context::Context;
use crate::{Position, Refusal, RejectionKind, Time};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

const KEY_LIFETIME: Duration = Duration::from_secs(600);
/// The most keys of a broker. Beyond it the oldest are forgotten early, which limits memory and checkpoints.
const MAX_KEYS: usize = 1_000_000;

/// The hashes of an owner and of a key. They are separate, so that no choice of key can collide with another owner's.
type KeyHash = (u64, u64);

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
    /// The keys with the positions of their events, oldest first.
    entries: VecDeque<(KeyRecord, Position)>,
    /// The position of each key's event, by which its entry is found.
    positions: BTreeMap<KeyHash, Position>,
}

impl KeyTable {
    pub(super) fn from_entries(entries: VecDeque<(KeyRecord, Position)>) -> KeyTable {
        KeyTable { positions: entries.iter().map(|(key, at)| (key.hash, *at)).collect(), entries }
    }

    /// The content of a checkpoint.
    pub(super) fn entries(&self) -> &VecDeque<(KeyRecord, Position)> {
        &self.entries
    }

    pub(super) fn insert(&mut self, key: KeyRecord, at: Position) {
        self.expire(key.stored);
        if self.entries.len() >= MAX_KEYS {
            self.forget_oldest();
        }
        self.entries.push_back((key, at));
        self.positions.insert(key.hash, at);
    }

    /// Forgets the keys that are too old at this running time.
    pub(super) fn expire(&mut self, now: Time) {
        while self.entries.front().is_some_and(|(key, _)| now.since(key.stored) >= KEY_LIFETIME) {
            self.forget_oldest();
        }
    }

    /// Keeps all keys for longer, by the length of a suspend.
    pub(super) fn postpone(&mut self, length: Duration) {
        for (key, _) in &mut self.entries {
            key.stored = key.stored + length;
        }
    }

    /// Forgets the keys of lost events, so that a retry stores them again.
    pub(super) fn forget_range(&mut self, after: Position, until: Position) {
        let mut entries = std::mem::take(&mut self.entries);
        entries.retain(|(_, at)| *at <= after || until < *at);
        *self = KeyTable::from_entries(entries);
    }

    fn forget_oldest(&mut self) {
        if let Some((key, at)) = self.entries.pop_front()
            && self.positions.get(&key.hash) == Some(&at)
        {
            self.positions.remove(&key.hash);
        }
    }

    fn get(&self, hash: KeyHash) -> Option<(KeyRecord, Position)> {
        let index = self.entries.binary_search_by_key(self.positions.get(&hash)?, |(_, at)| *at).ok()?;
        Some(self.entries[index])
    }
}

impl Journal {
    pub(crate) fn expire_keys(&mut self, cx: &mut Context) {
        let suspend = cx.suspended - std::mem::replace(&mut self.suspended, cx.suspended);
        if !suspend.is_zero() && !self.ledger.keys.entries.is_empty() {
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
        let mut table = KeyTable::from_entries((0..MAX_KEYS as u64).map(|n| (key(n), at(n))).collect());
        table.insert(key(u64::MAX), at(u64::MAX));
        assert_eq!((table.entries.len(), table.positions.len()), (MAX_KEYS, MAX_KEYS));
        assert_eq!([0, 1, u64::MAX].map(|n| table.get((0, n)).is_some()), [false, true, true]);
    }

    #[test]
    fn the_keys_of_lost_events_are_forgotten() {
        let mut table = KeyTable::from_entries((1..=4).map(|n| (key(n), at(n))).collect());
        table.forget_range(at(1), at(3));
        assert_eq!([1, 2, 3, 4].map(|n| table.get((0, n)).is_some()), [true, false, false, true]);
    }
}
