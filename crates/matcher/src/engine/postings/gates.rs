//! A gate is one bucket word that summarises a whole list, so that most events can skip the list.
//!
//! If all entries of a list have a predicate on the same view, the gate is the hull of those predicates. An event that
//! fails it matches none of the entries. The gate is stored beside the list's key, where a lone entry would store its
//! first word. New entries widen the gate, and it is periodically chosen again to follow changes to the list.

use super::keys::ALWAYS;
use super::ungrouped::WORDS;

/// Returns the narrowest word that holds wherever `a` or `b` does. Returns `None` if their views differ or one wraps
/// around.
#[inline]
fn hull(a: u32, b: u32) -> Option<u32> {
    let first = |word: u32| word >> 8 & 255;
    let last = |word: u32| first(word) + (word & 255);
    let (start, end) = (first(a).min(first(b)), last(a).max(last(b)));
    (a >> 16 == b >> 16 && end <= 255).then(|| a >> 16 << 16 | start << 8 | (end - start))
}

/// Widens a gate to admit an entry. Returns `None` if the entry has no word on the gate's view.
#[inline]
fn hull_with(gate: u32, words: &[u32; WORDS]) -> Option<u32> {
    words.iter().find_map(|&word| hull(gate, word))
}

/// Returns the gate of a list after an entry is added.
pub(crate) fn widened(gate: u32, words: &[u32; WORDS]) -> u32 {
    hull_with(gate, words).unwrap_or(ALWAYS)
}

/// Returns the most selective gate for the entries. If there is none, the first few entries usually show that.
pub(crate) fn around(mut entries: impl Iterator<Item = [u32; WORDS]> + Clone) -> u32 {
    let Some(candidates) = entries.next() else { return ALWAYS };
    // Every event has slot 0, so it cannot serve as a gate.
    let candidates = candidates.into_iter().filter(|word| word >> 17 != 0);
    let gates = candidates.filter_map(|word| entries.clone().try_fold(word, |gate, words| hull_with(gate, &words)));
    gates.min_by_key(|&gate| weight(gate)).unwrap_or(ALWAYS)
}

/// Estimates how many events pass a gate. Before events are seen, buckets come from operands. An open-ended range then
/// probably starts beyond most events, while a bounded range probably lies among them.
fn weight(gate: u32) -> u32 {
    let (first, span) = (gate >> 8 & 255, gate & 255);
    let is_open = first == 1 || first + span == 255;
    if is_open && span < 254 { span / 2 } else { span }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::postings::keys::{ALWAYS_INSIDE, passes};

    #[test]
    fn a_gate_is_true_wherever_an_entry_is() {
        let mut random = enroute_testkit::Random(1);
        let mut next = |bound| random.below(bound) as u32;
        let mut useful = 0;
        for _ in 0..20_000 {
            // The ranges use few views, and some wrap around.
            let mut entries = vec![[ALWAYS_INSIDE; WORDS]; 1 + next(5) as usize];
            for words in &mut entries {
                for (view, word) in (2..5).zip(&mut *words) {
                    *word = view << 16 | next(256) << 8 | next(60);
                }
                words[next(6) as usize] = [ALWAYS, ALWAYS_INSIDE, ALWAYS_INSIDE][next(3) as usize];
            }
            let chosen = around(entries.iter().copied());
            let grown = entries[1..].iter().fold(entries[0][0], widened);
            for _ in 0..20 {
                let mut buckets = [1, 1, 0, 0, 0, 0, 0, 0];
                buckets[2..5].fill_with(|| next(256) as u8);
                let is_wanted = entries.iter().any(|words| words.iter().all(|&word| passes(word, &buckets)));
                assert!(
                    !is_wanted || (passes(chosen, &buckets) && passes(grown, &buckets)),
                    "{entries:x?} {buckets:?}"
                );
                useful += usize::from(!passes(chosen, &buckets));
            }
        }
        assert!(useful > 20_000, "{useful}");
    }

    #[test]
    fn the_narrowest_view_that_all_entries_have_is_chosen() {
        let entry = |buckets: [(u32, u32); 2]| {
            let [(a, b), (c, d)] = buckets;
            [2 << 16 | a << 8 | b, 4 << 16 | c << 8 | d, ALWAYS_INSIDE, ALWAYS_INSIDE, ALWAYS_INSIDE, ALWAYS_INSIDE]
        };
        let mut entries = vec![entry([(10, 5), (200, 9)]), entry([(90, 5), (205, 9)])];
        assert_eq!(around(entries.iter().copied()), 4 << 16 | 200 << 8 | 14);
        entries.push([ALWAYS_INSIDE; WORDS]);
        entries[2][0] = 2 << 16 | 95 << 8 | 5;
        assert_eq!(around(entries.iter().copied()), 2 << 16 | 10 << 8 | 90);
        entries.push([ALWAYS; WORDS]);
        assert_eq!(around(entries.iter().copied()), ALWAYS);
    }
}
