//! Bit sets of the literal characters in patterns, which quickly show that one pattern does not cover another.
//!
//! If pattern f includes pattern g, every literal of f also occurs in g. Otherwise the wildcards of g could be filled
//! with a character that neither mentions, giving a string that f rejects.

use enroute_filter::{Conjunction, Pattern, StringSet, Symbol, Test};

/// The bit sets of a conjunction with patterns.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PatternBits {
    /// The bits that a conjunction must offer for this one to cover it.
    needs: u128,
    /// The bits that a conjunction may need and still cover this one.
    offers: u128,
}

impl PatternBits {
    /// The size in a record, in 32-bit words.
    pub(crate) const WORDS: usize = 8;

    /// Returns `None` if the conjunction has no patterns.
    pub(crate) fn of(conjunction: &Conjunction) -> Option<PatternBits> {
        let mut all = conjunction.has_patterns().then_some(PatternBits { needs: 0, offers: 0 })?;
        for constraint in conjunction.constraints() {
            let Test::In(set) = constraint.test() else { continue };
            let strings = set.strings();
            if let Some(pattern) = plain_pattern(strings) {
                let named = char_bits(pattern.symbols());
                all.needs |= if set.classes().count() == 1 { named } else { 0 };
                all.offers |= named;
            } else if !strings.is_empty() {
                all.offers |= only_string(strings).map_or(u128::MAX, |only| char_bits(only.chars().map(Symbol::Char)));
            }
        }
        Some(all)
    }

    /// Returns whether the bits can show that this conjunction does not cover another.
    pub(crate) fn needs_any(self) -> bool {
        self.needs != 0
    }

    pub(crate) fn may_cover(self, other: PatternBits) -> bool {
        self.needs & !other.offers == 0
    }

    pub(crate) fn to_words(self) -> [u32; PatternBits::WORDS] {
        std::array::from_fn(|at| ([self.needs, self.offers][at / 4] >> (at % 4 * 32)) as u32)
    }

    #[inline]
    pub(crate) fn from_words(words: &[u32; PatternBits::WORDS]) -> PatternBits {
        let join = |words: &[u32]| words.iter().rev().fold(0, |bits, word| bits << 32 | u128::from(*word));
        PatternBits { needs: join(&words[..4]), offers: join(&words[4..]) }
    }
}

/// Returns the pattern that describes exactly this set, if there is one.
fn plain_pattern(set: &StringSet) -> Option<&Pattern> {
    let [term] = set.terms() else { return None };
    let [pattern] = term.all_of() else { return None };
    let literal = |symbol| if let Symbol::Char(character) = symbol { Some(character) } else { None };
    let prefix: String = pattern.symbols().into_iter().map_while(literal).collect();
    let holds_prefix = |(first, end): (&str, Option<&str>)| {
        first <= &*prefix && end.is_none_or(|end| end > &*prefix && !end.starts_with(&prefix))
    };
    (set.intervals().len() == 0 && term.none_of().is_empty() && term.within().any(holds_prefix)).then_some(pattern)
}

fn only_string(set: &StringSet) -> Option<&str> {
    let (first, end) = set.intervals().next().filter(|_| set.intervals().len() == 1 && set.terms().is_empty())?;
    (end?.strip_prefix(first)? == "\0").then_some(first)
}

/// Hashes the literal characters, and the pairs of adjacent ones, into a bit set.
pub(crate) fn char_bits(symbols: impl IntoIterator<Item = Symbol>) -> u128 {
    const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
    let bit = |first: char, second: char| {
        1 << ((u64::from(first) << 21 | u64::from(second)).wrapping_mul(SPREAD) >> (u64::BITS - 7))
    };
    let mut bits = 0;
    let mut last = None;
    for symbol in symbols {
        let Symbol::Char(character) = symbol else {
            last = None;
            continue;
        };
        bits |= bit('\0', character) | last.map_or(0, |last| bit(last, character));
        last = Some(character);
    }
    bits
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::covers;
    use enroute_filter::Filter;

    #[test]
    fn pattern_bits_never_reject_a_covered_conjunction() {
        let likes = ["a%b", "a%c", "ab%c", "a%bc", "a%b%", "a_b", "%b%", "%ab", "%a%", "a%b%c", "abc"];
        let more =
            ["", "AND s >= 'ab' AND s < 'ac'", "OR s = 1", "AND t = 'ab'", "AND t LIKE 'a%b'", "AND s NOT LIKE '%cc'"];
        let texts = likes.iter().flat_map(|like| more.map(|more| format!("s LIKE '{like}' {more}")));
        let all: Vec<Conjunction> =
            texts.flat_map(|text| Filter::parse(&text).unwrap().conjunctions().to_vec()).collect();
        let mut ruled_out = 0;
        for (f, g) in all.iter().flat_map(|f| all.iter().map(move |g| (f, g))) {
            let (Some(outer), Some(inner)) = (PatternBits::of(f), PatternBits::of(g)) else { continue };
            if !PatternBits::from_words(&outer.to_words()).may_cover(PatternBits::from_words(&inner.to_words())) {
                assert!(!covers(f, g), "{f:?} {g:?}");
                ruled_out += 1;
            }
        }
        assert!(ruled_out > 500, "{ruled_out}");
    }
}
