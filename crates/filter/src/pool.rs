//! Constraints that are in memory once, however many filters have them.
//!
//! A million subscriptions name a few thousand symbols, places and bounds. Filters that are read from bytes, as all in a broker are, take
//! their constraints from a pool of the process. A constraint leaves the pool with its last user. The pool changes no result.

use crate::{Test, names};
use hashbrown::HashTable;
use std::cmp::Ordering;
use std::hash::BuildHasher;
use std::ops::Deref;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

/// The pool is in many parts, so that none takes long to grow and threads seldom wait for each other.
const PARTS: usize = 1024;

type Part = HashTable<triomphe::Arc<Said>>;

static POOL: [Mutex<Option<Part>>; PARTS] = [const { Mutex::new(None) }; PARTS];
/// Each process has a secret of its own, so that nobody can choose constraints that share a hash.
static HASHER: LazyLock<foldhash::quality::RandomState> = LazyLock::new(Default::default);

/// What a constraint says.
pub(crate) struct Said {
    /// Of attribute and test; another one in each process.
    pub(crate) hash: u32,
    is_pooled: bool,
    pub(crate) attribute: Arc<str>,
    pub(crate) test: Test,
}

/// One use of what a constraint says.
#[derive(Clone)]
pub(crate) struct Shared(triomphe::Arc<Said>);

fn hash_of(attribute: &str, test: &Test) -> u32 {
    HASHER.hash_one((attribute, test)) as u32
}

fn part_of(hash: u32) -> MutexGuard<'static, Option<Part>> {
    POOL[hash as usize % PARTS].lock().unwrap_or_else(PoisonError::into_inner)
}

/// The hash within its part: a table looks at the lowest and the highest bits.
fn place_of(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash / PARTS as u32)
}

impl Said {
    fn says(&self, hash: u32, attribute: &str, test: &Test) -> bool {
        self.hash == hash && *self.attribute == *attribute && self.test == *test
    }
}

impl Shared {
    /// Shared by its clones alone.
    pub(crate) fn new(attribute: Arc<str>, test: Test) -> Shared {
        Shared(triomphe::Arc::new(Said { hash: hash_of(&attribute, &test), is_pooled: false, attribute, test }))
    }

    /// Shared with all equal ones that come from the pool.
    pub(crate) fn pooled(attribute: &str, test: Test) -> Shared {
        let hash = hash_of(attribute, &test);
        let mut part = part_of(hash);
        let part = part.get_or_insert_default();
        if let Some(known) = part.find(place_of(hash), |known| known.says(hash, attribute, &test)) {
            return Shared(known.clone());
        }
        if part.len() == part.capacity() {
            // Two last users that go at the same time both leave it here.
            part.retain(|known| !known.is_unique());
        }
        // Only a new one clones the name: a change of its count takes it from the caches of other threads.
        let said = triomphe::Arc::new(Said { hash, is_pooled: true, attribute: names::shared(attribute), test });
        part.insert_unique(place_of(hash), said.clone(), |known| place_of(known.hash));
        Shared(said)
    }

    /// Whether nobody else but the pool has it.
    fn is_last(&self) -> bool {
        self.is_pooled && triomphe::Arc::count(&self.0) == 2
    }

    fn leave_pool(&self) {
        let mut part = part_of(self.hash);
        // Somebody may have taken it from the pool meanwhile.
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
        // Each constraint in memory holds the name once, and so do this test and its thread.
        let name = names::shared("only in this test");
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
