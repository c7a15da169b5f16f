//! Deduplicates the events that arrive from leaves and uplinks.
//!
//! A leaf that changes its uplink can receive an event over both. An event can also loop while the paths in a tree of
//! leaves are changing. The window keeps a bitmap of sequences for each run of an origin. A sequence before the
//! last [`WINDOW_SEQUENCES`] counts as seen, because dropping an event is better than delivering it twice.

use crate::envelope::BASE_SHIFT;
use crate::{BrokerId, EventId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The number of recent sequences that are tracked per origin.
const WINDOW_SEQUENCES: u64 = 65_536;

/// The maximum number of bitmap words for all origins. At the limit, the origins that have been idle longest are
/// evicted.
const MAX_WORDS: usize = 131_072;

/// The time for which a leaf that has left its site recognises the events that it has received there.
pub(super) const SITE_RETENTION: Duration = Duration::from_secs(3_600);

/// A run of a publishing broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct OriginKey {
    broker: BrokerId,
    incarnation: u64,
    /// The high bits of the sequence. A restored broker can repeat an incarnation with a lower base. A long
    /// run continues under a new key, and its earlier one expires like that of an idle origin.
    base: u64,
}

impl OriginKey {
    fn of(id: EventId) -> OriginKey {
        OriginKey { broker: id.origin, incarnation: id.incarnation, base: id.sequence >> BASE_SHIFT }
    }
}

/// The sequences seen from one run of an origin.
#[derive(Debug, Default)]
struct SeenSequences {
    /// The bitmap words, keyed by sequence / 64.
    words: BTreeMap<u64, u64>,
    last: Time,
}

/// The recently seen event ids.
#[derive(Debug, Default)]
pub(super) struct DuplicateWindow {
    origins: BTreeMap<OriginKey, SeenSequences>,
    by_age: BTreeSet<(Time, OriginKey)>,
    words: usize,
    /// No origin expires before this time.
    pub(super) kept_until: Time,
    /// The end of the last [`SITE_RETENTION`], which a new path does not shorten.
    pub(super) site_kept_until: Time,
}

impl DuplicateWindow {
    /// Records an event id and returns whether it is new. Origins that have been idle for `retention` are dropped.
    pub(super) fn is_new(&mut self, id: EventId, now: Time, retention: Duration) -> bool {
        self.expire_idle(now, retention);
        let key = OriginKey::of(id);
        let origin = self.origins.entry(key).or_default();
        self.by_age.remove(&(origin.last, key));
        self.by_age.insert((now, key));
        origin.last = now;
        let (word, bit) = (id.sequence / 64, 1 << (id.sequence % 64));
        let newest = origin.words.last_key_value().map_or(word, |(&newest, _)| newest.max(word));
        let oldest = (newest + 1).saturating_sub(WINDOW_SEQUENCES / 64);
        if word < oldest {
            return false;
        }
        let before = origin.words.len();
        let bits = origin.words.entry(word).or_default();
        let is_new = *bits & bit == 0;
        *bits |= bit;
        while origin.words.first_key_value().is_some_and(|(&first, _)| first < oldest) {
            origin.words.pop_first();
        }
        self.words = self.words + origin.words.len() - before;
        self.evict_oldest(key);
        is_new
    }

    /// Whether an id is still recorded.
    pub(super) fn contains(&self, id: EventId) -> bool {
        let origin = self.origins.get(&OriginKey::of(id));
        origin.and_then(|it| it.words.get(&(id.sequence / 64))).is_some_and(|bits| bits >> (id.sequence % 64) & 1 == 1)
    }

    fn expire_idle(&mut self, now: Time, retention: Duration) {
        while let Some(&(last, key)) = self.by_age.first()
            && self.kept_until.max(last + retention) < now
        {
            self.remove(last, key);
        }
    }

    fn evict_oldest(&mut self, kept: OriginKey) {
        while self.words > MAX_WORDS
            && let Some(&(last, key)) = self.by_age.iter().find(|(_, key)| *key != kept)
        {
            self.remove(last, key);
        }
    }

    fn remove(&mut self, last: Time, key: OriginKey) {
        self.by_age.remove(&(last, key));
        self.words -= self.origins.remove(&key).map_or(0, |origin| origin.words.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::random_base;

    const RETENTION: Duration = Duration::from_secs(60);

    fn id(origin: u64, sequence: u64) -> EventId {
        EventId { origin: BrokerId(origin), incarnation: 1, sequence }
    }

    #[test]
    fn each_event_is_new_once_whatever_the_order() {
        let mut window = DuplicateWindow::default();
        for sequence in [5, 1, 700, 64, 63, 2, 699] {
            assert!(window.is_new(id(1, sequence), Time(0), RETENTION), "{sequence}");
            assert!(!window.is_new(id(1, sequence), Time(0), RETENTION), "{sequence}");
            assert!(window.is_new(id(2, sequence), Time(0), RETENTION), "{sequence} of another origin");
        }
        let later_incarnation = EventId { incarnation: 2, ..id(1, 5) };
        assert!(window.is_new(later_incarnation, Time(0), RETENTION));
    }

    #[test]
    fn sequences_before_the_window_count_as_duplicates() {
        let mut window = DuplicateWindow::default();
        assert!(window.is_new(id(1, 10 * WINDOW_SEQUENCES), Time(0), RETENTION));
        assert!(window.is_new(id(1, 9 * WINDOW_SEQUENCES + 64), Time(0), RETENTION));
        assert!(!window.is_new(id(1, 9 * WINDOW_SEQUENCES), Time(0), RETENTION));
        assert!(window.is_new(id(1, u64::MAX), Time(0), RETENTION));
        assert!(!window.is_new(id(1, u64::MAX - WINDOW_SEQUENCES), Time(0), RETENTION));
    }

    #[test]
    fn a_restored_run_with_the_same_incarnation_and_a_lower_base_is_new() {
        let mut window = DuplicateWindow::default();
        let ids = [random_base(7) + 1, random_base(6) + 1, 1].map(|sequence| id(1, sequence));
        assert_eq!(ids.map(|id| window.is_new(id, Time(0), RETENTION)), [true; 3]);
        assert_eq!(ids.map(|id| window.is_new(id, Time(0), RETENTION)), [false; 3]);
    }

    #[test]
    fn idle_origins_expire_and_memory_is_limited() {
        let mut window = DuplicateWindow::default();
        assert!(window.is_new(id(1, 1), Time(0), RETENTION));
        assert!(window.is_new(id(2, 1), Time(60_000_001), RETENTION));
        assert!(window.is_new(id(1, 1), Time(60_000_001), RETENTION), "forgotten by now");
        for origin in 0..2 * MAX_WORDS as u64 {
            assert!(window.is_new(id(origin, 1_000), Time(60_000_002 + origin), RETENTION));
        }
        assert_eq!((window.words, window.origins.len(), window.by_age.len()), (MAX_WORDS, MAX_WORDS, MAX_WORDS));
        assert!(!window.is_new(id(2 * MAX_WORDS as u64 - 1, 1_000), Time(70_000_000), RETENTION));
        for origin in (0..2 * MAX_WORDS as u64).rev() {
            window.is_new(id(origin, 1_000), Time(80_000_000), RETENTION);
        }
        assert_eq!(window.words, MAX_WORDS, "all in one moment, each before the others in the order");
    }
}
