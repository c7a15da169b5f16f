//! An n-gram index that finds the pattern tests that a string may pass.
//!
//! A gram is a run of at most [`MAX_GRAM_BYTES`] bytes from a literal of `SUFFIX`, `CONTAINS` or `LIKE`, so every
//! matching string contains it. A test is listed under one gram per term, the rarest so far: it occurs in the fewest
//! tests and has the fewest listed. This separates long patterns that share most of their text. An event's string is
//! scanned once per gram length, however many patterns there are. Unlike with an automaton over all patterns, tests can
//! be added and removed individually.
//!
//! Short grams cannot separate thousands of similar identifiers, which is what tests on JSON arrays look for. So two
//! longer kinds of gram come first. Both are cheap to find in a string, and neither assumes that it is JSON:
//!
//! - **Quoted text.** If a literal has text between two consecutive `"`, so does every string that contains it. A
//!   string is split at `"`, and each piece is looked up by its hash.
//! - **Digits.** A run of up to [`MAX_DIGITS`] digits is looked up only in a string's own runs of digits.

use enroute_tables::{Order, hash_number};
use hashbrown::HashTable;
use std::hash::BuildHasher;
use std::mem::size_of;

const MAX_GRAM_BYTES: usize = 4;

/// The most digits in a gram of digits, which is always longer than [`MAX_GRAM_BYTES`].
const MAX_DIGITS: usize = 8;

/// The length in the key of quoted text.
const QUOTED: usize = 0;

/// If a gram has fewer tests than this, shorter grams are not considered.
const RARE_GRAM_TESTS: usize = 16;

/// For a long literal, this many grams are considered at each end, and as many in between as at both ends together.
const EDGE_WINDOWS: usize = 16;

/// The size of the `seen` sketch, a power of two. It is allocated with the first pattern.
const COUNTERS: usize = 1 << 12;

/// The most grams of one term that are considered for each length.
const MAX_WINDOWS: usize = 1_024;

/// The grams are sharded, so that a growing table rehashes only a small part of them.
const SHARDS: usize = 64;

/// The pattern tests, indexed by gram.
#[derive(Clone, Debug, Default)]
pub(crate) struct Grams {
    /// The grams, in [`SHARDS`] tables. Nearly all lookups miss, and a `Flat` takes 20 to 45 % longer for those.
    shards: Vec<HashTable<Gram>>,
    /// The number of grams of each length.
    lengths: [usize; MAX_DIGITS + 1],
    /// A hashed, approximate count of the tests in which each gram has occurred.
    seen: Vec<u16>,
    secret: u64,
}

#[derive(Clone, Debug)]
struct Gram {
    key: u64,
    tests: Vec<u32>,
}

fn pack(attribute: u32, length: usize, text: u32) -> u64 {
    u64::from(attribute) << 36 | (length as u64) << 32 | u64::from(text)
}

fn key(attribute: u32, bytes: &[u8]) -> u64 {
    pack(attribute, bytes.len(), bytes.iter().fold(0, |text, &byte| text << 8 | u32::from(byte)))
}

fn digits_key(attribute: u32, digits: &[u8]) -> u64 {
    pack(attribute, digits.len(), digits.iter().fold(0, |text, &digit| text << 4 | u32::from(digit - b'0')))
}

/// Returns the pieces between consecutive quotes that have a letter or a digit. The others, such as `:`, occur in
/// nearly all JSON.
fn quoted_pieces(text: &str) -> impl DoubleEndedIterator<Item = &[u8]> {
    let mut pieces = text.as_bytes().split(|&byte| byte == b'"');
    pieces.next();
    pieces.next_back();
    pieces.filter(|piece| piece.iter().any(|byte| byte.is_ascii_alphanumeric() || !byte.is_ascii()))
}

/// Returns the runs of digits that are longer than an ordinary gram.
fn digit_runs(text: &str) -> impl Iterator<Item = &[u8]> {
    text.as_bytes().split(|byte| !byte.is_ascii_digit()).filter(|run| run.len() > MAX_GRAM_BYTES)
}

/// Selects a shard by bits of the hash that the tables do not use.
fn shard_of(hash: u64) -> usize {
    (hash >> 32) as usize % SHARDS
}

fn length_of(key: u64) -> usize {
    (key >> 32 & 15) as usize
}

fn sort_and_dedup<T: Ord>(items: &mut Vec<T>) {
    items.order();
    items.dedup();
}

/// Returns the substrings of `length` bytes, or a sample of them for a long literal.
fn sample_windows(literal: &str, length: usize) -> impl Iterator<Item = &[u8]> {
    let windows = (literal.len() + 1).saturating_sub(length);
    let inner = windows.saturating_sub(2 * EDGE_WINDOWS);
    let between = (0..inner).step_by(inner.div_ceil(2 * EDGE_WINDOWS).max(1)).map(|index| EDGE_WINDOWS + index);
    let at_ends = (0..windows).take(EDGE_WINDOWS).chain((EDGE_WINDOWS..windows).rev().take(EDGE_WINDOWS));
    at_ends.chain(between).map(move |index| &literal.as_bytes()[index..index + length])
}

impl Grams {
    pub(crate) fn new(secret: u64) -> Grams {
        Grams { secret, ..Grams::default() }
    }

    fn quoted_key(&self, attribute: u32, piece: &[u8]) -> u64 {
        pack(attribute, QUOTED, foldhash::fast::FixedState::with_seed(self.secret).hash_one(piece) as u32)
    }

    /// Returns the quoted text or the gram of digits that has the fewest tests, with their number. Only the last quoted
    /// text of a literal is considered, because a value follows its key.
    fn rarest_long(&self, attribute: u32, literals: &[String]) -> Option<(usize, u64)> {
        let quoted = literals.iter().filter_map(|literal| quoted_pieces(literal).next_back());
        let runs = literals.iter().flat_map(|literal| digit_runs(literal));
        // The last digits of similar numbers differ most.
        let digits = runs.flat_map(|run| run.windows(run.len().min(MAX_DIGITS)).rev());
        let keys = quoted.map(|piece| self.quoted_key(attribute, piece));
        let keys = keys.chain(digits.map(|digits| digits_key(attribute, digits))).take(MAX_WINDOWS);
        keys.map(|key| (self.tests(key).len(), key)).min_by_key(|(tests, _)| *tests)
    }

    /// Returns the gram of the literals that has the fewest tests. A shorter gram must be far rarer to win, also
    /// against the long gram in `rarest`, because it adds a scan of each string.
    fn rarest(&self, attribute: u32, literals: &[String], mut rarest: Option<(usize, u64)>) -> u64 {
        for length in (1..=MAX_GRAM_BYTES).rev() {
            let windows = literals.iter().flat_map(|literal| sample_windows(literal, length)).take(MAX_WINDOWS);
            let rank = |key: u64| self.tests(key).len() + usize::from(self.seen[self.counter(key)]);
            let keys = windows.map(|window| key(attribute, window)).map(|key| (rank(key), key));
            let of_length = keys.min_by_key(|(tests, _)| *tests);
            let is_rarer = |(tests, _): &(usize, u64)| rarest.is_none_or(|(fewest, _)| tests * 4 < fewest);
            rarest = of_length.filter(is_rarer).or(rarest);
            if rarest.is_some_and(|(tests, _)| tests < RARE_GRAM_TESTS) {
                break;
            }
        }
        rarest.expect("no literal is empty").1
    }

    /// Lists a test under one gram of the literals, and returns that gram's key.
    pub(crate) fn add(&mut self, attribute: u32, literals: &[String], test: u32) -> u64 {
        self.seen.resize(COUNTERS, 0);
        self.shards.resize_with(SHARDS, HashTable::new);
        let key = match self.rarest_long(attribute, literals) {
            Some((tests, key)) if tests < RARE_GRAM_TESTS => key,
            long => {
                let key = self.rarest(attribute, literals, long);
                self.count_grams(attribute, literals);
                key
            }
        };
        let hash = hash_number(key, self.secret);
        let entry =
            self.shards[shard_of(hash)].entry(hash, |gram| gram.key == key, |gram| hash_number(gram.key, self.secret));
        let gram = entry.or_insert(Gram { key, tests: Vec::new() }).into_mut();
        self.lengths[length_of(key)] += usize::from(gram.tests.is_empty());
        gram.tests.push(test);
        key
    }

    fn count_grams(&mut self, attribute: u32, literals: &[String]) {
        for length in 1..=MAX_GRAM_BYTES {
            for window in literals.iter().flat_map(|literal| sample_windows(literal, length)).take(MAX_WINDOWS) {
                let counter = self.counter(key(attribute, window));
                self.seen[counter] = self.seen[counter].saturating_add(1);
            }
        }
    }

    pub(crate) fn remove(&mut self, key: u64, test: u32) {
        let hash = hash_number(key, self.secret);
        let entry = self.shards[shard_of(hash)].find_entry(hash, |gram| gram.key == key);
        let mut entry = entry.expect("a test in use is listed");
        let tests = &mut entry.get_mut().tests;
        tests.swap_remove(tests.iter().position(|&other| other == test).expect("a test in use is listed"));
        if tests.is_empty() {
            entry.remove();
            self.lengths[length_of(key)] -= 1;
        }
    }

    fn counter(&self, key: u64) -> usize {
        hash_number(key, self.secret) as usize % COUNTERS
    }

    fn tests(&self, key: u64) -> &[u32] {
        let hash = hash_number(key, self.secret);
        self.shards[shard_of(hash)].find(hash, |gram| gram.key == key).map_or(&[], |gram| &gram.tests)
    }

    /// Replaces `out` with the distinct tests on an attribute that `string` may pass. `found` is a scratch buffer.
    pub(crate) fn candidates(&self, attribute: u32, string: &str, found: &mut Vec<u64>, out: &mut Vec<u32>) {
        found.clear();
        out.clear();
        let is_listed = |key: &u64| !self.tests(*key).is_empty();
        for length in (0..=MAX_DIGITS).filter(|&length| self.lengths[length] > 0) {
            if length == QUOTED {
                found.extend(quoted_pieces(string).map(|piece| self.quoted_key(attribute, piece)).filter(is_listed));
            } else if length <= MAX_GRAM_BYTES {
                found.extend(string.as_bytes().windows(length).map(|window| key(attribute, window)).filter(is_listed));
            } else {
                let windows = digit_runs(string).flat_map(|run| run.windows(length));
                found.extend(windows.map(|digits| digits_key(attribute, digits)).filter(is_listed));
            }
        }
        // A long string may repeat a gram many times, and a gram may have very many tests.
        sort_and_dedup(found);
        for &key in &*found {
            out.extend_from_slice(self.tests(key));
        }
        sort_and_dedup(out);
    }

    pub(crate) fn memory_usage(&self) -> usize {
        let tables: usize = self.shards.iter().map(HashTable::allocation_size).sum();
        let tests: usize = self.shards.iter().flatten().map(|gram| gram.tests.capacity()).sum();
        tables + size_of_val(&*self.shards) + tests * size_of::<u32>() + self.seen.capacity() * size_of::<u16>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_filter::Test;

    fn candidates_among(literals: impl Iterator<Item = String>, string: &str) -> Vec<u32> {
        let (mut grams, mut candidates) = (Grams::new(1), Vec::new());
        for (test, literal) in (0..).zip(literals) {
            grams.add(1, &[literal], test);
        }
        grams.candidates(1, string, &mut Vec::new(), &mut candidates);
        candidates
    }

    #[test]
    fn similar_identifiers_are_separated_exactly() {
        let tags = (0..5_000).map(|number| format!(r#""user-{number}""#));
        assert_eq!(candidates_among(tags, r#"["user-42","user-4711","user-"]"#), [42, 4_711]);
        let members = (0..5_000).map(|number| format!(r#"sku":"A{number}""#));
        assert_eq!(candidates_among(members, r#"[{"sku":"A7","qty":1},{"sku":"A77"}]"#), [7, 77]);
        let numbers = (0..5_000).map(|number| (1_700_000_000 + number).to_string());
        assert_eq!(candidates_among(numbers, "[1700000042,1700004711]"), [42, 4_711]);
    }

    #[test]
    fn patterns_that_share_their_quoted_text_use_other_grams() {
        let literals = (0..1_000).map(|number| format!(r#""level" {number:03}x"#));
        let candidates = candidates_among(literals, r#"a "level" 500x"#);
        assert!(candidates.contains(&500) && candidates.len() < 100, "{candidates:?}");
    }

    /// Among a hundred long patterns that differ in one place, a string that matches one has few other candidates.
    #[test]
    fn similar_patterns_get_different_grams() {
        let shared = "lorem ipsum dolor sit amet ".repeat(20);
        let texts: [fn(&str, usize) -> String; 3] = [
            |shared, number| format!("{shared}{number:04}"),
            |shared, number| format!("{number:04}{shared}"),
            |shared, number| format!("{shared}_x{number:02}"),
        ];
        for text in texts {
            let mut grams = Grams::new(1);
            for number in 0..100 {
                let Test::In(set) = Test::like(&format!("%{}%", text(&shared, number)), None).expect("a pattern")
                else {
                    panic!("a pattern is a set");
                };
                for term in enroute_filter::keys::literals(&set).expect("has literals") {
                    grams.add(1, &term, number as u32);
                }
            }
            let mut candidates = Vec::new();
            grams.candidates(1, &text(&shared, 42), &mut Vec::new(), &mut candidates);
            assert!(candidates.contains(&42) && candidates.len() < 40, "{candidates:?}");
        }
    }
}
