//! Regular expressions. `regex-lite` defines which are valid and what they mean.
//!
//! That library takes tens of nanoseconds for each byte, so it reads as little as possible:
//!
//! 1. An index finds the expression by its [`literals`], which decide simple ones.
//! 2. An expression that has read enough text to repay it gets an [`automaton`].
//!
//! Both start from the expression's [`syntax`] tree. Small nodes have neither, and index its [`patterns`].

mod automaton;
mod literals;
mod patterns;
mod syntax;
#[cfg(test)]
mod tests;
mod width;

use crate::keys::Needed;
use automaton::{Automaton, CacheSlot};
pub(super) use patterns::{Widened, widen};
use regex_lite::RegexBuilder;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Maximum number of distinct regular expressions in a filter, and their compiled size in all.
pub(crate) const MAX_REGEXES: usize = 64;
pub(crate) const MAX_COMPILED_BYTES: usize = 2 << 20;
/// The most work for one byte of text in all expressions of a filter in encoding 4. Encoding 3 can hold about as much.
/// Small nodes cannot compute the widths, and must read what other brokers accept.
pub(crate) const MAX_WIDTH: usize = if cfg!(enroute_small) { usize::MAX } else { 24_000 };
/// Maximum length of a regular expression.
pub(crate) const MAX_REGEX_BYTES: usize = 4 << 10;
/// The sizes, in bytes, in which compiling a regular expression is attempted. The library does not report a size, so
/// the first that suffices serves as the estimate. The last is the limit.
const COMPILED_BYTES: [usize; 5] = [1 << 10, 4 << 10, 16 << 10, 64 << 10, 256 << 10];
/// The library's scratch space takes the compiled size once for each capturing group.
const MAX_SCRATCH_BYTES: usize = 16 << 20;
/// The approximate size of one compiled state.
const STATE_BYTES: usize = 32;

// The limits of encoding 3.
pub(crate) const MAX_SMALL_REGEXES: usize = 16;
const MAX_SMALL_REGEX_BYTES: usize = 256;
const MAX_SMALL_COMPILED_BYTES: usize = 16 << 10;

/// The library reads this much text in about the time that it takes to build an automaton.
const BYTES_BEFORE_AUTOMATON: usize = 1 << 10;
/// With more capturing groups, the library's scratch space is too large to allocate for each text.
const MAX_CLONED_GROUPS: usize = 8;
/// Searching for more literals one by one is slower than an automaton.
const MAX_SEARCHED_LITERALS: usize = 8;

const WITHOUT_UNICODE_CLASSES: &str = "a regular expression without \\p (list the letters, as in [A-Za-zА-яЁё], or \
    write [[:alpha:][:^ascii:]] for ASCII letters and all characters beyond ASCII)";

/// The closure hides the mutable state of [`Engines`], which would otherwise make Clippy report every map with filters
/// as keys.
type Run = Box<dyn Fn(&str, Option<&Needed>, &str) -> bool + Send + Sync + UnwindSafe + RefUnwindSafe>;

/// A compiled regular expression, which must match a whole string.
pub(crate) struct Regex {
    run: Run,
    /// An upper bound on the compiled size.
    pub(super) bytes: usize,
    /// An upper bound on the number of states that are visited for one byte of text.
    pub(super) width: usize,
    /// Whether encoding 3 can hold the expression.
    pub(super) is_small: bool,
    pub(super) literals: Option<Needed>,
}

impl Regex {
    /// The error describes a valid expression, phrased to follow the word "expected".
    pub(super) fn new(pattern: &str) -> Result<Regex, String> {
        let (lite, bytes) = compile(pattern)?;
        let syntax = if cfg!(enroute_small) { None } else { syntax::parse(pattern) };
        let is_small = pattern.len() <= MAX_SMALL_REGEX_BYTES && bytes <= MAX_SMALL_COMPILED_BYTES;
        let lite = (bytes <= MAX_SMALL_COMPILED_BYTES || syntax.is_none()).then_some(lite);
        let engines = Engines { lite, read_bytes: AtomicUsize::new(0), slot: CacheSlot::new() };
        Ok(Regex {
            run: Box::new(move |pattern, literals, text| engines.is_match(pattern, literals, text)),
            bytes,
            width: syntax.as_ref().map_or(bytes / STATE_BYTES, |syntax| width::of(&syntax.hir)),
            is_small,
            literals: syntax.as_ref().map(literals::of),
        })
    }

    /// `pattern` must be the text from which the expression was compiled.
    pub(super) fn is_match(&self, pattern: &str, text: &str) -> bool {
        (self.run)(pattern, self.literals.as_ref(), text)
    }
}

/// Returns whether an expression without groups is valid and small, without trying the larger sizes.
pub(crate) fn is_small_regex(pattern: &str) -> bool {
    pattern.len() <= MAX_SMALL_REGEX_BYTES
        && RegexBuilder::new(&format!(r"\A(?:{pattern})\z")).size_limit(MAX_SMALL_COMPILED_BYTES).build().is_ok()
}

struct Engines {
    /// A large expression does not keep this form, unless it has no other.
    lite: Option<regex_lite::Regex>,
    /// The text that `lite` has read since the last automaton was built.
    read_bytes: AtomicUsize,
    slot: CacheSlot,
}

impl Engines {
    fn is_match(&self, pattern: &str, literals: Option<&Needed>, text: &str) -> bool {
        let quickly = literals.filter(|_| !cfg!(enroute_small)).and_then(|it| self.without_lite(pattern, it, text));
        quickly.unwrap_or_else(|| match &self.lite {
            // A clone shares the program, and frees its scratch space. The original would keep that space for ever,
            // although an automaton takes over if the expression runs often.
            Some(lite) if literals.is_some() && lite.captures_len() <= MAX_CLONED_GROUPS => lite.clone().is_match(text),
            Some(lite) => lite.is_match(text),
            None => compile(pattern).is_ok_and(|(lite, _)| lite.is_match(text)),
        })
    }

    /// Returns the result if the literals or an automaton give it.
    fn without_lite(&self, pattern: &str, literals: &Needed, text: &str) -> Option<bool> {
        let mut automaton = match self.slot.take() {
            Some(automaton) => automaton,
            None if let Some(result) = by_literals(literals, text) => return Some(result),
            None => {
                let read_bytes = self.read_bytes.fetch_add(text.len(), Relaxed) + text.len();
                if read_bytes < BYTES_BEFORE_AUTOMATON && self.lite.is_some() {
                    return None;
                }
                self.read_bytes.store(0, Relaxed);
                Automaton::new(syntax::parse(pattern)?.hir)?
            }
        };
        let result = automaton.is_match(text);
        self.slot.put(automaton);
        result
    }
}

fn by_literals(literals: &Needed, text: &str) -> Option<bool> {
    if !(1..=MAX_SEARCHED_LITERALS).contains(&literals.tree.literal_count()) {
        return None;
    }
    let mut framed = Vec::new();
    literals.form.frame(text, &mut framed);
    Some(literals.tree.holds(&framed)).filter(|holds| !holds || literals.is_exact)
}

/// Returns the anchored expression and an upper bound on its size.
fn compile(pattern: &str) -> Result<(regex_lite::Regex, usize), String> {
    if pattern.len() > MAX_REGEX_BYTES {
        let length = pattern.len();
        return Err(format!(
            "a regular expression of at most {MAX_REGEX_BYTES} bytes, not {length} (join several with OR)"
        ));
    }
    // The pattern must be valid on its own, or `a)|(b` would escape from the anchors. That takes a parenthesis.
    if !pattern.contains(')')
        && let Some(compiled) = anchored(pattern, "")
    {
        return Ok(compiled);
    }
    // With this limit, the library stops after parsing.
    match RegexBuilder::new(pattern).size_limit(0).build().map_err(|error| error.to_string()) {
        Err(error) if error.contains("Unicode character classes") => return Err(WITHOUT_UNICODE_CLASSES.to_owned()),
        Err(error) if !error.contains("size limit") => return Err(format!("a valid regular expression ({error})")),
        Ok(_) | Err(_) => {}
    }
    // With the flag `x`, a comment at the end of the pattern needs a line break, which that flag then ignores.
    let (regex, bytes) = anchored(pattern, "").or_else(|| anchored(pattern, "\n")).ok_or_else(|| {
        let [.., limit] = COMPILED_BYTES;
        let advice = "replace a large repetition with + or *, and limit the size with LENGTH(name) <= n";
        format!("a regular expression that compiles to at most {limit} bytes ({advice})")
    })?;
    let most = MAX_SCRATCH_BYTES / bytes;
    if regex.captures_len() - 1 > most {
        return Err(format!(
            "at most {most} capturing groups in a regular expression of this size (write (?: for a group)"
        ));
    }
    Ok((regex, bytes))
}

fn anchored(pattern: &str, end: &str) -> Option<(regex_lite::Regex, usize)> {
    let text = format!(r"\A(?:{pattern}{end})\z");
    let build = |bytes| Some((RegexBuilder::new(&text).size_limit(bytes).build().ok()?, bytes));
    // Most characters become a state, so smaller sizes would rarely suffice.
    COMPILED_BYTES.into_iter().filter(|bytes| *bytes >= pattern.len() * STATE_BYTES / 2).find_map(build)
}
