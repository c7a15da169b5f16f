//! Interning of constraints, so that each is stored once however many filters use it.
//!
//! A million subscriptions typically share a few thousand symbols, places and bounds. Decoded filters, which include
//! all filters in a broker, take their constraints from a process-wide pool. A constraint leaves the pool when its last
//! user drops it. Pooling never changes a result.

use crate::{Test, name_cache};
use hashbrown::HashTable;
use std::cmp::Ordering;
use std::hash::BuildHasher;
use std::ops::Deref;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

/// The pool is sharded to keep resizes short and lock contention low.
const PARTS: usize = 1024;

type Part = HashTable<triomphe::Arc<Said>>;

static POOL: [Mutex<Option<Part>>; PARTS] = [const { Mutex::new(None) }; PARTS];
/// The seed is random per process, so clients cannot craft constraints with colliding hashes.
static HASHER: LazyLock<foldhash::quality::RandomState> = LazyLock::new(Default::default);

/// The content of a constraint.
pub(crate) struct Said {
    /// Hash of the attribute and the test. It differs between processes.
    pub(crate) hash: u32,
    is_pooled: bool,
    pub(crate) attribute: Arc<str>,
    pub(crate) test: Test,
}

/// A counted reference to a constraint's content.
#[derive(Clone)]
pub(crate) struct Shared(triomphe::Arc<Said>);

fn hash_of(attribute: &str, test: &Test) -> u32 {
    HASHER.hash_one((attribute, test)) as u32
}

fn part_of(hash: u32) -> MutexGuard<'static, Option<Part>> {
    POOL[hash as usize % PARTS].lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the hash for use within a shard. The table uses the lowest and the highest bits.
fn place_of(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash / PARTS as u32)
}

impl Said {
    fn says(&self, hash: u32, attribute: &str, test: &Test) -> bool {
        self.hash == hash && *self.attribute == *attribute && self.test == *test
    }
}

impl Shared {
    /// Creates a constraint outside the pool, shared only by its clones.
    pub(crate) fn new(attribute: Arc<str>, test: Test) -> Shared {
        Shared(triomphe::Arc::new(Said { hash: hash_of(&attribute, &test), is_pooled: false, attribute, test }))
    }

    /// Returns the pooled constraint with this content, inserting it if necessary.
    pub(crate) fn pooled(attribute: &str, test: Test) -> Shared {
        let hash = hash_of(attribute, &test);
        let mut part = part_of(hash);
        let part = part.get_or_insert_default();
        if let Some(known) = part.find(place_of(hash), |known| known.says(hash, attribute, &test)) {
            return Shared(known.clone());
        }
        if part.len() == part.capacity() {
            // If the last two users drop an entry concurrently, neither removes it. Collect such entries before
            // growing.
            part.retain(|known| !known.is_unique());
        }
        // Clone the name only for a new entry, because changing its reference count invalidates other cores' caches.
        let said = triomphe::Arc::new(Said { hash, is_pooled: true, attribute: name_cache::intern(attribute), test });
        part.insert_unique(place_of(hash), said.clone(), |known| place_of(known.hash));
        Shared(said)
    }

    /// Returns whether this is the only reference apart from the pool's.
    fn is_last(&self) -> bool {
        self.is_pooled && triomphe::Arc::count(&self.0) == 2
    }

    fn leave_pool(&self) {
        let mut part = part_of(self.hash);
        // Another thread may have taken the entry from the pool before the lock was acquired.
        let Some(part) = part.as_mut().filter(|_| self.is_last()) else { return };
        if let Ok(entry) = part.find_entry(place_of(self.hash), |known| triomphe::Arc::ptr_eq(known, &self.0)) {
            entry.remove();
        }
        if part.len() <= part.capacity() / 8 {
            part.shrink_to(2 * part.len(), |known| place_of(known.hash));
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if self.is_last() {
            self.leave_pool();
        }
    }
}

impl Deref for Shared {
    type Target = Said;

    #[inline]
    fn deref(&self) -> &Said {
        &self.0
    }
}

impl PartialEq for Shared {
    fn eq(&self, other: &Shared) -> bool {
        triomphe::Arc::ptr_eq(&self.0, &other.0) || self.says(other.hash, &other.attribute, &other.test)
    }
}

impl Eq for Shared {}

impl Ord for Shared {
    fn cmp(&self, other: &Shared) -> Ordering {
        match triomphe::Arc::ptr_eq(&self.0, &other.0) {
            true => Ordering::Equal,
            false => (&self.attribute, &self.test).cmp(&(&other.attribute, &other.test)),
        }
    }
}

impl PartialOrd for Shared {
    fn partial_cmp(&self, other: &Shared) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Comparison;

    #[test]
    fn equal_constraints_are_in_memory_once_and_go_with_their_last_user() {
        // Each stored constraint holds one reference to the name, as do this test and the thread's name cache.
        let name = name_cache::intern("only in this test");
        let in_memory = || Arc::strong_count(&name) - 2;
        let test = |number: i64| Test::compare(Comparison::Ge, number % 10_000);
        let mut all: Vec<Shared> = (0..30_000).map(|number| Shared::pooled(&name, test(number))).collect();
        assert_eq!(in_memory(), 10_000);
        assert!((0..).zip(&all).all(|(number, pooled)| *pooled == Shared::new(name.clone(), test(number))));
        all.truncate(100);
        assert_eq!(in_memory(), 100);
        all.push(Shared::pooled(&name, test(7)));
        assert_eq!(in_memory(), 100);
        all.clear();
        assert_eq!(in_memory(), 0);
    }
}
