//! Lazy DFAs, and the cache that limits their memory in the whole process.
//!
//! A thread takes an automaton out of the cache while it reads a text, so no thread waits for another's search. The
//! cache affects only speed, and never a result.

use super::syntax::{Gap, bytes, sequence};
use regex_automata::hybrid::dfa::{self, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::{Anchored, Input, MatchKind};
use regex_syntax::hir::{Hir, Look};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// An automaton discards its states when they take this much memory.
const MAX_STATE_BYTES: usize = 1 << 20;
const MAX_CACHE_BYTES: usize = 64 << 20;

pub(super) struct Automaton(Box<(DFA, dfa::Cache)>);

impl Automaton {
    pub(super) fn new(hir: Hir) -> Option<Automaton> {
        let whole = match sequence(&hir) {
            // The rest of the text need not be read, but a character must start there.
            [parts @ .., last] if Gap::of(last) == Some(Gap::AnyText) => {
                let end = Hir::alternation(vec![bytes([(0, 0x7F), (0xC0, 0xFF)]), Hir::look(Look::End)]);
                [&[Hir::look(Look::Start)], parts, &[end]].concat()
            }
            _ => vec![Hir::look(Look::Start), hir, Hir::look(Look::End)],
        };
        let config = thompson::Config::new().utf8(false).which_captures(WhichCaptures::None);
        let nfa = thompson::Compiler::new().configure(config).build_from_hir(&Hir::concat(whole)).ok()?;
        let config =
            DFA::config().match_kind(MatchKind::All).cache_capacity(MAX_STATE_BYTES).skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa).ok()?;
        let states = dfa.create_cache();
        Some(Automaton(Box::new((dfa, states))))
    }

    pub(super) fn is_match(&mut self, text: &str) -> Option<bool> {
        let (dfa, states) = &mut *self.0;
        let input = Input::new(text).anchored(Anchored::Yes).earliest(true);
        dfa.try_search_fwd(states, &input).ok().map(|end| end.is_some())
    }

    fn memory_usage(&self) -> usize {
        let (dfa, states) = &*self.0;
        size_of_val(&*self.0) + dfa.get_nfa().memory_usage() + states.memory_usage()
    }
}

/// The idle automata of each expression. It has several if several threads have needed one together.
struct Cache {
    automata: BTreeMap<u64, Vec<Automaton>>,
    bytes: usize,
}

impl Cache {
    const fn new() -> Cache {
        Cache { automata: BTreeMap::new(), bytes: 0 }
    }

    fn lock() -> MutexGuard<'static, Cache> {
        static CACHE: Mutex<Cache> = Mutex::new(Cache::new());
        CACHE.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&mut self, key: u64) -> Option<Automaton> {
        self.automata.get_mut(&key)?.pop().inspect(|automaton| self.bytes -= automaton.memory_usage())
    }

    /// Evicts arbitrary automata to stay within `limit`. Evicting the oldest would keep none that is needed if the
    /// expressions take turns.
    fn put(&mut self, key: u64, automaton: Automaton, limit: usize) {
        self.bytes += automaton.memory_usage();
        self.automata.entry(key).or_default().push(automaton);
        while self.bytes > limit
            && let from = enroute_tables::hash_number(self.bytes as u64, key)
            && let Some((&evicted, _)) = self.automata.range(from..).chain(&self.automata).next()
        {
            self.remove(evicted);
        }
    }

    fn remove(&mut self, key: u64) {
        self.bytes -= self.automata.remove(&key).iter().flatten().map(Automaton::memory_usage).sum::<usize>();
    }
}

/// One expression's key in the cache, which it gets with its first automaton.
pub(super) struct CacheSlot(OnceLock<u64>);

impl CacheSlot {
    pub(super) fn new() -> CacheSlot {
        CacheSlot(OnceLock::new())
    }

    pub(super) fn take(&self) -> Option<Automaton> {
        self.0.get().and_then(|key| Cache::lock().take(*key))
    }

    pub(super) fn put(&self, automaton: Automaton) {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        // Reversed numbers are distinct and evenly spread, as eviction needs them.
        let key = *self.0.get_or_init(|| NEXT.fetch_add(1, Relaxed).reverse_bits());
        Cache::lock().put(key, automaton, MAX_CACHE_BYTES);
    }
}

impl Drop for CacheSlot {
    fn drop(&mut self) {
        if let Some(key) = self.0.get().filter(|_| !cfg!(enroute_small)) {
            Cache::lock().remove(*key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_stays_within_its_limit_as_automata_grow() {
        const LIMIT: usize = 100_000;
        let (mut cache, mut built) = (Cache::new(), 0);
        for step in 0..400_u64 {
            let key = (step % 20).reverse_bits();
            let mut automaton = cache.take(key).unwrap_or_else(|| {
                built += 1;
                Automaton::new(super::super::syntax::parse("[01]*1[01]{8}").unwrap().hir).unwrap()
            });
            assert_eq!(automaton.is_match(&format!("{:b}", step * 77)), Some((step * 77) & 256 != 0));
            cache.put(key, automaton, LIMIT);
            assert_eq!(cache.bytes, cache.automata.values().flatten().map(Automaton::memory_usage).sum::<usize>());
            assert!(cache.bytes <= LIMIT);
        }
        assert!((21..300).contains(&built), "{built}");
    }
}
