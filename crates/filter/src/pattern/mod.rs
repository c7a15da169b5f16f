//! String patterns from LIKE, SUFFIX and CONTAINS that cannot be expressed as an interval.

mod search;

use enroute_collections::Order;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::mem::discriminant;

/// Two patterns are not compared if the product of their lengths exceeds this. The limit decides which patterns count
/// as covered, and therefore the canonical form, so it must be the same in all brokers.
const MAX_LENGTH_PRODUCT: usize = 1 << 14;

/// Number of symbols that greedy matching may re-read before it switches to the linear search, which has a setup cost.
const BACKTRACK_BUDGET: usize = 1_024;

/// A string pattern in canonical form, so that equivalent patterns compare equal.
///
/// Patterns that an interval can express are stored as intervals instead: a literal string, any string, a prefix, or a
/// prefix with a non-empty remainder (`abc_%`).
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Pattern(Shape);

/// A parsed LIKE pattern in its simplest form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Like {
    Exactly(String),
    Prefix(String),
    /// Strings that start with this prefix and are longer than it.
    LongerPrefix(String),
    Pattern(Pattern),
}

/// The error returned when a `LIKE` pattern misuses its escape character.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the escape character must be followed by %, _ or itself")]
pub struct PatternError {
    /// The byte offset of the escape character in the pattern.
    pub at: usize,
}

/// The forms of a [`Pattern`], for engines that index them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatternKind<'a> {
    /// Matches strings with this non-empty suffix.
    Suffix(&'a str),
    /// Matches strings with this non-empty substring.
    Contains(&'a str),
    /// Any other `LIKE` pattern.
    Like(&'a [Symbol]),
}

/// An element of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Symbol {
    /// A literal character.
    Char(char),
    /// Any one character, `_`.
    One,
    /// Any run of characters, `%`.
    Many,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Shape {
    Suffix(Box<str>),
    Contains(Box<str>),
    /// Within a run of wildcards the `One`s come first, and there is at most one `Many`.
    Like(Box<[Symbol]>),
}

impl Hash for Shape {
    fn hash<H: Hasher>(&self, state: &mut H) {
        discriminant(self).hash(state);
        match self {
            Shape::Suffix(text) | Shape::Contains(text) => text.hash(state),
            Shape::Like(symbols) => {
                for chunk in symbols.chunks(CHUNK_SYMBOLS) {
                    let numbers: [u32; CHUNK_SYMBOLS] =
                        std::array::from_fn(|at| chunk.get(at).map_or(0, |symbol| symbol.number()));
                    numbers.hash(state);
                }
            }
        }
    }
}

impl PartialOrd for Shape {
    fn partial_cmp(&self, other: &Shape) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Orders by variant, then by content.
impl Ord for Shape {
    fn cmp(&self, other: &Shape) -> Ordering {
        match (self, other) {
            (Shape::Suffix(mine), Shape::Suffix(theirs)) | (Shape::Contains(mine), Shape::Contains(theirs)) => {
                mine.cmp(theirs)
            }
            (Shape::Like(mine), Shape::Like(theirs)) => {
                let alike = common_prefix_length(mine, theirs);
                mine[alike..].cmp(&theirs[alike..])
            }
            (Shape::Suffix(_), _) | (Shape::Contains(_), Shape::Like(_)) => Ordering::Less,
            (Shape::Contains(_) | Shape::Like(_), _) => Ordering::Greater,
        }
    }
}

/// Number of symbols hashed or compared at a time. Long patterns may differ only at their end.
const CHUNK_SYMBOLS: usize = 64;

/// Returns the length of the common prefix, rounded down to whole chunks.
fn common_prefix_length(mine: &[Symbol], theirs: &[Symbol]) -> usize {
    let pieces = mine.as_chunks().0.iter().zip(theirs.as_chunks().0);
    let is_same = |(mine, theirs): &(&[Symbol; CHUNK_SYMBOLS], &[Symbol; CHUNK_SYMBOLS])| {
        mine.iter().zip(*theirs).fold(true, |same, (a, b)| same & (a.number() == b.number()))
    };
    pieces.take_while(is_same).count() * CHUNK_SYMBOLS
}

impl Symbol {
    fn as_char(&self) -> Option<char> {
        if let Symbol::Char(char) = self { Some(*char) } else { None }
    }

    /// Returns a number that identifies the symbol.
    fn number(self) -> u32 {
        match self {
            Symbol::Char(char) => char.into(),
            Symbol::One => char::MAX as u32 + 1,
            Symbol::Many => char::MAX as u32 + 2,
        }
    }
}

impl Pattern {
    /// Parses a LIKE pattern: `%` matches any run of characters, `_` matches one, and `escape` makes a following `%`,
    /// `_` or `escape` literal. Before any other character `escape` is an error, unless it is `%` or `_`, which then
    /// acts as a wildcard.
    pub(crate) fn like(text: &str, escape: Option<char>) -> Result<Like, PatternError> {
        let mut symbols = Vec::with_capacity(text.len());
        let mut characters = text.char_indices();
        while let Some((at, character)) = characters.next() {
            let escaped = characters.clone().next().map(|(_, next)| next);
            let escaped = escaped.filter(|&next| matches!(next, '%' | '_') || Some(next) == escape);
            symbols.push(match (character, escaped) {
                (_, Some(escaped)) if Some(character) == escape => {
                    characters.next();
                    Symbol::Char(escaped)
                }
                ('%', _) => Symbol::Many,
                ('_', _) => Symbol::One,
                _ if Some(character) == escape => return Err(PatternError { at }),
                _ => Symbol::Char(character),
            });
        }
        Ok(Pattern::from_symbols(symbols))
    }

    /// Returns the pattern `'%suffix'`.
    pub(crate) fn suffix(suffix: &str) -> Like {
        Pattern::from_symbols(std::iter::once(Symbol::Many).chain(suffix.chars().map(Symbol::Char)).collect())
    }

    /// Returns the pattern `'%part%'`.
    pub(crate) fn contains(part: &str) -> Like {
        let around = std::iter::once(Symbol::Many);
        Pattern::from_symbols(around.clone().chain(part.chars().map(Symbol::Char)).chain(around).collect())
    }

    /// Brings symbols into canonical form.
    pub(crate) fn from_symbols(mut symbols: Vec<Symbol>) -> Like {
        for run in symbols.chunk_by_mut(|a, b| !matches!(a, Symbol::Char(_)) && !matches!(b, Symbol::Char(_))) {
            run.order();
        }
        symbols.dedup_by(|a, b| *a == Symbol::Many && *b == Symbol::Many);

        let literal = |symbols: &[Symbol]| -> Option<String> { symbols.iter().map(Symbol::as_char).collect() };
        if let Some(whole) = literal(&symbols) {
            return Like::Exactly(whole);
        }
        if let [start @ .., Symbol::Many] = &symbols[..]
            && let Some(prefix) = literal(start)
        {
            return Like::Prefix(prefix);
        }
        if let [start @ .., Symbol::One, Symbol::Many] = &symbols[..]
            && let Some(prefix) = literal(start)
        {
            return Like::LongerPrefix(prefix);
        }
        let shape = match &symbols[..] {
            [Symbol::Many, end @ ..] if let Some(suffix) = literal(end) => Shape::Suffix(suffix.into()),
            [Symbol::Many, part @ .., Symbol::Many] if let Some(part) = literal(part) => Shape::Contains(part.into()),
            _ => Shape::Like(symbols.into()),
        };
        Like::Pattern(Pattern(shape))
    }

    /// Returns the form of the pattern.
    pub fn kind(&self) -> PatternKind<'_> {
        match &self.0 {
            Shape::Suffix(suffix) => PatternKind::Suffix(suffix),
            Shape::Contains(part) => PatternKind::Contains(part),
            Shape::Like(symbols) => PatternKind::Like(symbols),
        }
    }

    /// Returns the elements of the pattern, in order.
    pub fn symbols(&self) -> Vec<Symbol> {
        self.shared_symbols().into_owned()
    }

    fn shared_symbols(&self) -> Cow<'_, [Symbol]> {
        let many = || std::iter::once(Symbol::Many);
        match &self.0 {
            Shape::Suffix(suffix) => many().chain(suffix.chars().map(Symbol::Char)).collect(),
            Shape::Contains(part) => many().chain(part.chars().map(Symbol::Char)).chain(many()).collect(),
            Shape::Like(symbols) => Cow::Borrowed(symbols),
        }
    }

    /// Returns whether `text` matches. The cost is linear in the text for any pattern, with a larger factor for long
    /// runs of characters and `_` without a `%`.
    pub fn matches(&self, text: &str) -> bool {
        match &self.0 {
            Shape::Suffix(suffix) => text.ends_with(&**suffix),
            Shape::Contains(part) => text.contains(&**part),
            Shape::Like(symbols) => {
                let text_symbols = text.chars().map(Symbol::Char);
                match_greedily(symbols, text_symbols.clone()).unwrap_or_else(|| {
                    has_all_literals(symbols, text)
                        && search::matches_symbols(symbols, &text_symbols.collect::<Vec<_>>())
                })
            }
        }
    }

    /// Returns the prefix, possibly empty, that all matching strings share.
    pub fn literal_prefix(&self) -> String {
        match &self.0 {
            Shape::Suffix(_) | Shape::Contains(_) => String::new(),
            Shape::Like(symbols) => symbols.iter().map_while(Symbol::as_char).collect(),
        }
    }

    /// Returns whether every string that matches `self` also matches `other`, or `None` if this is undecided.
    ///
    /// Inclusion is proved by matching the symbols of `self` against `other`. It is disproved by a counterexample:
    /// `self` with each wildcard replaced by a character that `other` does not contain, and with `%` either empty or
    /// long.
    pub fn inclusion(&self, other: &Pattern) -> Option<bool> {
        match self.obvious_inclusion(other) {
            Some(included) => return Some(included),
            None if self.is_known_subset(other) => return Some(true),
            None => {}
        }
        let (mine, theirs) = (self.shared_symbols(), other.shared_symbols());
        let run = theirs.len() + 1;
        if mine.len() * theirs.len() > MAX_LENGTH_PRODUCT {
            return None;
        }
        let unused = ('\u{E000}'..).find(|char| !theirs.contains(&Symbol::Char(*char)))?;
        let filled_in = |run: usize| {
            mine.iter().flat_map(move |symbol| match symbol {
                Symbol::Char(_) => std::iter::repeat_n(*symbol, 1),
                Symbol::One => std::iter::repeat_n(Symbol::Char(unused), 1),
                Symbol::Many => std::iter::repeat_n(Symbol::Char(unused), run),
            })
        };
        let refuted = !matches_symbols(&theirs, filled_in(0)) || !matches_symbols(&theirs, filled_in(run));
        refuted.then_some(false)
    }

    /// A faster test for [`inclusion`](Pattern::inclusion) returning `Some(true)`.
    pub(crate) fn is_known_subset(&self, other: &Pattern) -> bool {
        self.obvious_inclusion(other).unwrap_or_else(|| {
            let (mine, theirs) = (self.shared_symbols(), other.shared_symbols());
            mine.len() * theirs.len() <= MAX_LENGTH_PRODUCT && matches_symbols(&theirs, mine.iter().copied())
        })
    }

    /// Returns one bit for each pair of adjacent literal characters. A [known subset](Pattern::is_known_subset) of this
    /// pattern has all these bits, which rules out most comparisons in a long list.
    pub(crate) fn signature(&self) -> u128 {
        let bit = |pair: &[Symbol]| Some(signature_bit(pair[0].as_char()?, pair[1].as_char()?));
        self.shared_symbols().windows(2).filter_map(bit).fold(0, |all, bit| all | bit)
    }

    /// Returns bits that include the [signature](Pattern::signature) of every pattern that the text matches.
    pub(crate) fn signature_of_text(text: &str) -> u128 {
        text.chars().zip(text.chars().skip(1)).fold(0, |all, (one, next)| all | signature_bit(one, next))
    }

    fn obvious_inclusion(&self, other: &Pattern) -> Option<bool> {
        match (&self.0, &other.0) {
            (Shape::Suffix(mine), Shape::Suffix(theirs)) => Some(mine.ends_with(&**theirs)),
            (Shape::Suffix(mine) | Shape::Contains(mine), Shape::Contains(theirs)) => Some(mine.contains(&**theirs)),
            (Shape::Contains(_), Shape::Suffix(_)) => Some(false),
            (Shape::Like(mine), Shape::Like(theirs)) if mine == theirs => Some(true),
            (Shape::Like(_), _) | (_, Shape::Like(_)) => None,
        }
    }

    /// Returns whether no string matches both patterns, or `false` if this is undecided. Only pairs of suffixes are
    /// decided here, because the enclosing sets handle prefixes as intervals.
    pub fn is_disjoint(&self, other: &Pattern) -> bool {
        match (&self.0, &other.0) {
            (Shape::Contains(_), _) | (_, Shape::Contains(_)) => return false,
            (Shape::Suffix(mine), Shape::Suffix(theirs)) => {
                return !mine.ends_with(&**theirs) && !theirs.ends_with(&**mine);
            }
            (Shape::Like(_), _) | (_, Shape::Like(_)) => {}
        }
        let (mine, theirs) = (self.shared_symbols(), other.shared_symbols());
        for (a, b) in mine.iter().rev().zip(theirs.iter().rev()) {
            match (a, b) {
                (Symbol::Many, _) | (_, Symbol::Many) => return false,
                (Symbol::Char(a), Symbol::Char(b)) if a != b => return true,
                (Symbol::Char(_) | Symbol::One, Symbol::Char(_) | Symbol::One) => {}
            }
        }
        // The shorter pattern agrees with the end of the longer. Without a `%`, different lengths make them disjoint.
        mine.len() != theirs.len() && !mine.contains(&Symbol::Many) && !theirs.contains(&Symbol::Many)
    }
}

fn signature_bit(one: char, next: char) -> u128 {
    let number = u32::from(one) << 11 ^ u32::from(next);
    1 << (number.wrapping_mul(0x9E37_79B1) >> 25)
}

/// Returns whether every literal run of the pattern occurs in the text. This quickly rejects most texts.
fn has_all_literals(pattern: &[Symbol], text: &str) -> bool {
    pattern.chunk_by(|a, b| matches!((a, b), (Symbol::Char(_), Symbol::Char(_)))).all(|literal| {
        let chars = literal.iter().filter_map(Symbol::as_char);
        text.contains(&*chars.collect::<String>())
    })
}

/// Returns whether `text` matches. The text may contain wildcards, which match only wildcards at least as general.
fn matches_symbols(pattern: &[Symbol], text: impl Iterator<Item = Symbol> + Clone) -> bool {
    match_greedily(pattern, text.clone()).unwrap_or_else(|| search::matches_symbols(pattern, &text.collect::<Vec<_>>()))
}

/// Like [`matches_symbols`], and the fastest method for nearly all texts. Returns `None` if it backtracks too much.
///
/// After a mismatch, only the latest `Many` consumes one more symbol. An earlier one never needs to, because it stopped
/// at the first position from which the pattern matches up to the latest.
fn match_greedily(pattern: &[Symbol], mut text: impl Iterator<Item = Symbol> + Clone) -> Option<bool> {
    let mut next = 0;
    // The backtracking point: the pattern index after the latest `Many`, and the text it has not consumed yet.
    let mut retry = None;
    let mut budget = BACKTRACK_BUDGET;
    loop {
        if pattern.get(next) == Some(&Symbol::Many) {
            next += 1;
            if next == pattern.len() {
                return Some(true);
            }
            retry = Some((next, text.clone()));
            continue;
        }
        let symbol = text.next();
        let fits = match (pattern.get(next), symbol) {
            (None, None) => return Some(true),
            (Some(Symbol::Char(expected)), Some(Symbol::Char(found))) => *expected == found,
            (Some(Symbol::One), Some(Symbol::Char(_) | Symbol::One)) => true,
            (_, None) => return Some(false),
            (_, Some(_)) => false,
        };
        if fits {
            next += 1;
            continue;
        }
        let Some((after_many, rest)) = &mut retry else { return Some(false) };
        if rest.next().is_none() {
            return Some(false);
        }
        // Each retry earns two symbols, because reading the text twice is no slower than the linear search.
        budget = (budget + 2).checked_sub(next - *after_many)?;
        next = *after_many;
        text = rest.clone();
    }
}

/// Prints a `LIKE` pattern in which `\` escapes a literal `%`, `_` or `\`.
impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_text())
    }
}

impl Pattern {
    /// Builds the text in one buffer with a fast path for ASCII, because patterns can be long.
    fn to_text(&self) -> String {
        let symbols = self.shared_symbols();
        let mut text = Vec::with_capacity(symbols.len() + symbols.len() / 8);
        for &symbol in &*symbols {
            match symbol {
                Symbol::Char(char @ ('%' | '_' | '\\')) => text.extend([b'\\', char as u8]),
                Symbol::Char(char) if char.is_ascii() => text.push(char as u8),
                Symbol::Char(char) => text.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes()),
                Symbol::One => text.push(b'_'),
                Symbol::Many => text.push(b'%'),
            }
        }
        String::from_utf8(text).expect("characters are UTF-8")
    }
}

#[cfg(test)]
mod tests;
