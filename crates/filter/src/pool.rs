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
const SHARDS: usize = 1024;

type Shard = HashTable<triomphe::Arc<ConstraintData>>;

static POOL: [Mutex<Option<Shard>>; SHARDS] = [const { Mutex::new(None) }; SHARDS];
/// The seed is random per process, so clients cannot craft constraints with colliding hashes.
static HASHER: LazyLock<foldhash::quality::RandomState> = LazyLock::new(Default::default);

/// The content of a constraint.
pub(crate) struct ConstraintData {
    /// Hash of the attribute and the test. It differs between processes.
    pub(crate) hash: u32,
    is_pooled: bool,
    pub(crate) attribute: Arc<str>,
    pub(crate) test: Test,
}

/// A counted reference to a constraint's content.
#[derive(Clone)]
pub(crate) struct SharedConstraint(triomphe::Arc<ConstraintData>);

fn hash_of(attribute: &str, test: &Test) -> u32 {
    HASHER.hash_one((attribute, test)) as u32
}

fn lock_shard(hash: u32) -> MutexGuard<'static, Option<Shard>> {
    POOL[hash as usize % SHARDS].lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the hash for use within a shard. The table uses the lowest and the highest bits.
fn table_hash(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash / SHARDS as u32)
}

impl ConstraintData {
    fn has_content(&self, hash: u32, attribute: &str, test: &Test) -> bool {
        self.hash == hash && *self.attribute == *attribute && self.test == *test
    }
}

impl SharedConstraint {
    /// Creates a constraint outside the pool, shared only by its clones.
    pub(crate) fn new(attribute: Arc<str>, test: Test) -> SharedConstraint {
        SharedConstraint(triomphe::Arc::new(ConstraintData {
            hash: hash_of(&attribute, &test),
            is_pooled: false,
            attribute,
            test,
        }))
    }

    /// Returns the pooled constraint with this content, inserting it if necessary.
    pub(crate) fn pooled(attribute: &str, test: Test) -> SharedConstraint {
        let hash = hash_of(attribute, &test);
        let mut shard = lock_shard(hash);
        let shard = shard.get_or_insert_default();
        if let Some(known) = shard.find(table_hash(hash), |known| known.has_content(hash, attribute, &test)) {
            return SharedConstraint(known.clone());
        }
        if shard.len() == shard.capacity() {
            // If the last two users drop an entry concurrently, neither removes it. Collect such entries before
            // growing.
            shard.retain(|known| !known.is_unique());
        }
        // Clone the name only for a new entry, because changing its reference count invalidates other cores' caches.
        let data = triomphe::Arc::new(ConstraintData {
            hash,
            is_pooled: true,
            attribute: name_cache::intern(attribute),
            test,
        });
        shard.insert_unique(table_hash(hash), data.clone(), |known| table_hash(known.hash));
        SharedConstraint(data)
    }

    /// Returns whether this is the only reference apart from the pool's.
    fn is_last(&self) -> bool {
        self.is_pooled && triomphe::Arc::count(&self.0) == 2
    }

    fn leave_pool(&self) {
        let mut shard = lock_shard(self.hash);
        // Another thread may have taken the entry from the pool before the lock was acquired.
        let Some(shard) = shard.as_mut().filter(|_| self.is_last()) else { return };
        if let Ok(entry) = shard.find_entry(table_hash(self.hash), |known| triomphe::Arc::ptr_eq(known, &self.0)) {
            entry.remove();
        }
        if shard.len() <= shard.capacity() / 8 {
            shard.shrink_to(2 * shard.len(), |known| table_hash(known.hash));
        }
    }
}

impl Drop for SharedConstraint {
    fn drop(&mut self) {
        if self.is_last() {
            self.leave_pool();
        }
    }
}

impl Deref for SharedConstraint {
    type Target = ConstraintData;

    #[inline]
    fn deref(&self) -> &ConstraintData {
        &self.0
    }
}

impl PartialEq for SharedConstraint {
    fn eq(&self, other: &SharedConstraint) -> bool {
        triomphe::Arc::ptr_eq(&self.0, &other.0) || self.has_content(other.hash, &other.attribute, &other.test)
    }
}

impl Eq for SharedConstraint {}

impl Ord for SharedConstraint {
    fn cmp(&self, other: &SharedConstraint) -> Ordering {
        match triomphe::Arc::ptr_eq(&self.0, &other.0) {
            true => Ordering::Equal,
            false => (&self.attribute, &self.test).cmp(&(&other.attribute, &other.test)),
        }
    }
}

impl PartialOrd for SharedConstraint {
    fn partial_cmp(&self, other: &SharedConstraint) -> Option<Ordering> {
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
        let mut all: Vec<SharedConstraint> =
            (0..30_000).map(|number| SharedConstraint::pooled(&name, test(number))).collect();
        assert_eq!(in_memory(), 10_000);
        assert!((0..).zip(&all).all(|(number, pooled)| *pooled == SharedConstraint::new(name.clone(), test(number))));
        all.truncate(100);
        assert_eq!(in_memory(), 100);
        all.push(SharedConstraint::pooled(&name, test(7)));
        assert_eq!(in_memory(), 100);
        all.clear();
        assert_eq!(in_memory(), 0);
    }
}
