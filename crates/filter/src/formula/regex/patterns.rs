//! Widens a regular expression to `LIKE` patterns, which every release can index: `(GET|PUT) /v\d+/cart` becomes
//! `GET /v%/cart` or `PUT /v%/cart`.
//!
//! Literals, groups and alternatives are kept, and everything else becomes `%`. The expression has already been
//! compiled, so it is valid. Syntax that is not recognised here yields no patterns, which is always safe.

use crate::formula::casefold;
use crate::{Pattern, StringSet, Symbol};

/// A part of the expression becomes `%` if it would lead to more patterns than this.
const MAX_PATTERNS: usize = 16;
/// The most symbols in all patterns. This limits the work of comparing them.
const MAX_SYMBOLS: usize = 1_024;

/// The symbols of some patterns, of which one must match.
type Alternatives = Vec<Vec<Symbol>>;

/// A superset of the strings that a regular expression matches entirely.
#[derive(Clone)]
pub(crate) struct Widened {
    pub(crate) strings: StringSet,
    /// Whether the set has the strings after [`casefold`].
    pub(crate) is_folded: bool,
}

/// Returns `None` unless every match has a known literal of at least two characters. One would rule out too little.
pub(crate) fn widen(regex: &str) -> Option<Widened> {
    let mut reader = Reader { rest: regex, ignores_case: false };
    let patterns = reader.alternatives()?;
    let has_literal = |symbols: &Vec<Symbol>| symbols.windows(2).any(|pair| !pair.contains(&Symbol::Many));
    let symbols: usize = patterns.iter().map(Vec::len).sum();
    if !reader.rest.is_empty() || symbols > MAX_SYMBOLS || !patterns.iter().all(has_literal) {
        return None;
    }
    let fold = |symbol| match symbol {
        Symbol::Char(character) if reader.ignores_case => Symbol::Char(casefold(character)),
        _ => symbol,
    };
    let set = |symbols: Vec<Symbol>| StringSet::from(Pattern::from_symbols(symbols.into_iter().map(fold).collect()));
    let sets: Vec<StringSet> = patterns.into_iter().map(set).collect();
    Some(Widened { strings: StringSet::union(sets.iter()), is_folded: reader.ignores_case })
}

fn only(symbols: &[Symbol]) -> Alternatives {
    vec![symbols.to_vec()]
}

fn anything() -> Alternatives {
    only(&[Symbol::Many])
}

/// Returns the patterns for a match of `first` followed by a match of `second`.
fn concatenate(mut first: Alternatives, second: &Alternatives) -> Alternatives {
    if let [only] = &second[..] {
        for symbols in &mut first {
            symbols.extend(only);
        }
        first
    } else if first.len() * second.len() > MAX_PATTERNS {
        concatenate(first, &anything())
    } else {
        first.iter().flat_map(|start| second.iter().map(move |end| [&start[..], end].concat())).collect()
    }
}

struct Reader<'a> {
    rest: &'a str,
    /// Whether the flag `i` occurs anywhere.
    ignores_case: bool,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    fn skip(&mut self, text: &str) -> bool {
        self.rest.strip_prefix(text).map(|rest| self.rest = rest).is_some()
    }

    /// Returns the text before `end`, and continues after it.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (text, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(text)
    }

    fn alternatives(&mut self) -> Option<Alternatives> {
        let mut all = self.sequence()?;
        while self.skip("|") {
            all.extend(self.sequence()?);
        }
        Some(all)
    }

    fn sequence(&mut self) -> Option<Alternatives> {
        let mut all = only(&[]);
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            let atom = self.atom()?;
            all = concatenate(all, &self.repetitions(atom)?);
        }
        Some(all)
    }

    fn is_at_repetition(&self) -> bool {
        self.rest.starts_with(['?', '*', '+', '{'])
    }

    /// Applies the repetitions that follow an atom. The braces of `\b{start}` count as an optional one.
    fn repetitions(&mut self, mut atom: Alternatives) -> Option<Alternatives> {
        while self.is_at_repetition() {
            let is_required = match self.next()? {
                '{' => self.until("}")?.starts_with(|first| matches!(first, '1'..='9')),
                operator => operator == '+',
            };
            // This makes the repetition lazy, and not optional.
            self.skip("?");
            atom = if is_required { concatenate(atom, &anything()) } else { anything() };
        }
        Some(atom)
    }

    fn atom(&mut self) -> Option<Alternatives> {
        Some(match self.next()? {
            '(' => self.group()?,
            '[' => self.class()?,
            '\\' => self.escape()?,
            '.' => anything(),
            '^' | '$' => only(&[]),
            literal => only(&[Symbol::Char(literal)]),
        })
    }

    fn escape(&mut self) -> Option<Alternatives> {
        match self.next()? {
            'A' | 'z' | 'b' | 'B' | '<' | '>' => Some(only(&[])),
            'd' | 'D' | 's' | 'S' | 'w' | 'W' | 'n' | 'r' | 't' => Some(anything()),
            other => (other == ' ' || other.is_ascii_punctuation()).then(|| only(&[Symbol::Char(other)])),
        }
    }

    fn group(&mut self) -> Option<Alternatives> {
        if self.skip("?P<") || self.skip("?<") {
            self.until(">")?;
        } else if self.skip("?") {
            loop {
                match self.next()? {
                    ':' => break,
                    // A repetition after these flags would apply to the atom before them.
                    ')' => return (!self.is_at_repetition()).then(|| only(&[])),
                    'i' => self.ignores_case = true,
                    'm' | 's' | 'u' | 'R' | 'U' | '-' => {}
                    _ => return None,
                }
            }
        }
        self.alternatives().filter(|_| self.skip(")"))
    }

    fn class(&mut self) -> Option<Alternatives> {
        self.skip("^");
        // In the first place, these are members of the class.
        if !self.skip("]") {
            while self.skip("-") {}
        }
        loop {
            match self.next()? {
                ']' => return Some(anything()),
                '\\' => _ = self.next()?,
                // The bracket may either end a range or start a named class.
                '-' if self.rest.starts_with('[') => return None,
                '[' => _ = self.until(":]")?,
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Test;
    use crate::formula::{Check, CheckKind, eval::StackValue};
    use enroute_collections::hash_number;

    #[test]
    fn literals_groups_and_alternatives_are_kept() {
        let cases: [(&str, &[&str]); 9] = [
            (r".*\bword\b.*", &["%word%"]),
            (r"(GET|PUT) /v\d+/cart", &["GET /v%/cart", "PUT /v%/cart"]),
            (r"^https?://[^]/[:space:]]+\.example$", &["http%://%.example"]),
            (r"(?<name>ab){2,}?c{0,3}", &["ab%"]),
            (r"(?is).*Москва X", &["%москва x"]),
            (r"ab|\d+", &[]),
            (r"(?x)a b", &[]),
            (r"abc(?i)*", &[]),
            (r"ab\x41", &[]),
        ];
        for (regex, likes) in cases {
            let likes = likes.iter().map(|like| Test::like(like, None).unwrap());
            let expected = likes.reduce(|all, like| all.union(&like).unwrap());
            assert_eq!(widen(regex).map(|widened| Test::In(widened.strings.into())), expected, "{regex}");
        }
    }

    /// Joins random pieces of syntax. The texts are made of what those pieces might match, however they are read.
    #[test]
    fn no_match_is_lost() {
        let pieces = r"ab ab ab a B É ( ) ( ) (?: (?i) (?-i) (?i: (?x) (?<n> (ab|B) | ? * + {0} {2} {01} {0,1} {1,} }
            [ [ [^ ] ] - [:alpha:] [ab] . ^ $ \ \b \B \< \w \. \] \\ \x61 {end} # % _";
        let pieces: Vec<&str> = pieces.split_whitespace().chain([" ", "{ 0}"]).collect();
        let (mut draws, mut matches) = (0, 0);
        let mut below = |bound: usize| {
            draws += 1;
            hash_number(draws, 1) as usize % bound
        };
        for _ in 0..60_000 {
            let mut chosen: Vec<&str> = (0..=below(6)).map(|_| pieces[below(pieces.len())]).collect();
            chosen.insert(below(chosen.len() + 1), "ab");
            let regex = chosen.concat();
            let (Ok(check), Some(widened)) = (Check::new(CheckKind::Matches, &regex), widen(&regex)) else { continue };
            for _ in 0..40 {
                let texts = chosen.iter().map(|it| [it, it.trim_start_matches('\\'), "", "", "a", "b", "AB"][below(7)]);
                let text: String = texts.collect();
                if check.apply(&[StackValue::String(text.as_str().into())]) == Some(true) {
                    let text = if widened.is_folded { text.chars().map(casefold).collect() } else { text };
                    assert!(widened.strings.contains(&text), "{regex} on {text}");
                    matches += 1;
                }
            }
        }
        assert!(matches > 10_000, "{matches}");
    }
}
