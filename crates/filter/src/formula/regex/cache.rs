//! Limits the memory of all automata in the process. The cache affects only speed, and never a result.
//!
//! Each expression keeps its idle automata under a lock of its own. A thread takes one out while it reads a text, so no
//! thread waits for another's search. The common lock is needed only to add or remove an expression, and to evict.

use super::automaton::Automaton;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

pub(super) static CACHE: Cache = Cache::new(64 << 20);

/// An expression has several automata if several threads have needed one together.
type Idle = Arc<Mutex<Vec<Cached>>>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) struct Cache {
    expressions: Mutex<BTreeMap<u64, Idle>>,
    next_key: AtomicU64,
    bytes: AtomicUsize,
    limit: usize,
}

impl Cache {
    const fn new(limit: usize) -> Cache {
        Cache {
            expressions: Mutex::new(BTreeMap::new()),
            next_key: AtomicU64::new(0),
            bytes: AtomicUsize::new(0),
            limit,
        }
    }

    fn add_expression(&self) -> (u64, Idle) {
        // Reversed numbers are distinct and evenly spread, as eviction needs them.
        let (key, idle) = (self.next_key.fetch_add(1, Relaxed).reverse_bits(), Idle::default());
        lock(&self.expressions).insert(key, Arc::clone(&idle));
        (key, idle)
    }

    fn is_full(&self) -> bool {
        self.bytes.load(Relaxed) > self.limit
    }

    /// Evicts arbitrary automata. Evicting the oldest would keep none that is needed if the expressions take turns.
    fn evict(&self, seed: u64) {
        let from = enroute_collections::hash_number(self.bytes.load(Relaxed) as u64, seed);
        let expressions = lock(&self.expressions);
        for (_, idle) in expressions.range(from..).chain(expressions.range(..from)).take_while(|_| self.is_full()) {
            *lock(idle) = Vec::new();
        }
    }
}

/// An automaton, whose memory is counted until it is dropped.
pub(super) struct Cached {
    pub(super) automaton: Automaton,
    cache: &'static Cache,
    bytes: usize,
}

impl Drop for Cached {
    fn drop(&mut self) {
        self.cache.bytes.fetch_sub(self.bytes, Relaxed);
    }
}

/// One expression's place in the cache, which it gets with its first automaton.
pub(super) struct CacheSlot {
    cache: &'static Cache,
    place: OnceLock<(u64, Idle)>,
}

impl CacheSlot {
    pub(super) fn new(cache: &'static Cache) -> CacheSlot {
        CacheSlot { cache, place: OnceLock::new() }
    }

    pub(super) fn build(&self, pattern: &str) -> Option<Cached> {
        Some(Cached { automaton: Automaton::new(pattern)?, cache: self.cache, bytes: 0 })
    }

    pub(super) fn take(&self) -> Option<Cached> {
        lock(&self.place.get()?.1).pop()
    }

    pub(super) fn put(&self, mut cached: Cached) {
        let (key, idle) = self.place.get_or_init(|| self.cache.add_expression());
        // An automaton that discards its states keeps their memory.
        let growth = cached.automaton.memory_usage().saturating_sub(cached.bytes);
        if growth > 0 {
            cached.bytes += growth;
            self.cache.bytes.fetch_add(growth, Relaxed);
        }
        lock(idle).push(cached);
        if self.cache.is_full() {
            self.cache.evict(*key);
        }
    }
}

impl Drop for CacheSlot {
    fn drop(&mut self) {
        if let Some((key, _)) = self.place.get().filter(|_| !cfg!(enroute_small)) {
            lock(&self.cache.expressions).remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATTERN: &str = "[01]*1[01]{8}";

    #[test]
    #[cfg(not(enroute_small))]
    fn the_cache_stays_within_its_limit_as_automata_grow() {
        static CACHE: Cache = Cache::new(100_000);
        let (slots, mut built) = ([(); 20].map(|()| CacheSlot::new(&CACHE)), 0);
        for (step, slot) in (0..400_u64).zip(slots.iter().cycle()) {
            let mut cached = slot.take().unwrap_or_else(|| {
                built += 1;
                slot.build(PATTERN).unwrap()
            });
            assert_eq!(cached.automaton.without_counts(&format!("{:b}", step * 77)), Some((step * 77) & 256 != 0));
            slot.put(cached);
            let of_expression = |idle: &Idle| lock(idle).iter().map(|it| it.automaton.memory_usage()).sum::<usize>();
            assert!(lock(&CACHE.expressions).values().map(of_expression).sum::<usize>() <= CACHE.bytes.load(Relaxed));
            assert!(!CACHE.is_full());
        }
        assert!((21..300).contains(&built), "{built}");
        drop(slots);
        assert_eq!((CACHE.bytes.load(Relaxed), lock(&CACHE.expressions).len()), (0, 0));
    }

    #[test]
    fn matching_does_not_need_the_common_lock() {
        static CACHE: Cache = Cache::new(100_000);
        let slot = CacheSlot::new(&CACHE);
        slot.put(slot.build(PATTERN).unwrap());
        let _held = lock(&CACHE.expressions);
        let mut cached = slot.take().unwrap();
        assert_eq!(cached.automaton.without_counts("100000000"), Some(true));
        slot.put(cached);
    }
}
