//! Regular expressions. `regex-lite` defines which are valid and what they mean.
//!
//! That library takes tens of nanoseconds for each byte, so other engines do the matching:
//!
//! 1. An index finds the expression by its [`literals`], which decide simple ones.
//! 2. A [`backtracker`] runs it while that takes few steps for each byte.
//! 3. An expression that has taken many further steps gets an [`automaton`].
//!
//! All start from the expression's [`syntax`] tree. Small nodes have none of them, and index its [`patterns`].

mod automaton;
mod backtracker;
mod cache;
mod literals;
mod patterns;
mod syntax;
#[cfg(test)]
mod tests;
mod width;

use crate::keys::Needed;
use backtracker::Backtracker;
use cache::{CACHE, CacheSlot};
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

/// The backtracker takes this many steps for a text, and this many for each byte, in the time of an automaton.
const FREE_STEPS: usize = 256;
const FREE_STEPS_PER_BYTE: usize = 3;
/// An expression that needs this many further steps will go on needing them.
const STEPS_BEFORE_AUTOMATON: usize = 1 << 13;
/// It takes this many for each byte in the time of an automaton that keeps building states for counts.
const COUNTING_STEPS_PER_BYTE: usize = 32;
/// It reads a shorter text in the time that it takes to prepare a search for literals.
const MIN_SEARCHED_BYTES: usize = 512;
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
        let run: Run = match &syntax {
            Some(syntax) if !cfg!(enroute_small) => {
                let engines = Engines::new(&syntax.hir);
                Box::new(move |pattern, literals, text| {
                    let by_library = || compile(pattern).is_ok_and(|(lite, _)| lite.is_match(text));
                    engines.is_match(pattern, literals, text).unwrap_or_else(by_library)
                })
            }
            Some(_) | None => Box::new(move |_, _, text| lite.is_match(text)),
        };
        Ok(Regex {
            run,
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
    backtracker: Option<Backtracker>,
    /// The steps beyond the free ones that it has taken since the last automaton was built.
    spent: AtomicUsize,
    slot: CacheSlot,
}

impl Engines {
    fn new(hir: &regex_syntax::hir::Hir) -> Engines {
        Engines { backtracker: Backtracker::new(hir), spent: AtomicUsize::new(0), slot: CacheSlot::new(&CACHE) }
    }

    /// Returns `None` if the expression needs an automaton and none can be built.
    fn is_match(&self, pattern: &str, literals: Option<&Needed>, text: &str) -> Option<bool> {
        let mut cached = match self.slot.take() {
            Some(cached) => cached,
            None if let Some(result) = self.without_automaton(literals, text) => return Some(result),
            None => {
                self.spent.store(0, Relaxed);
                self.slot.build(pattern)?
            }
        };
        let result = cached
            .automaton
            .without_counts(text)
            .or_else(|| self.backtracker.as_ref()?.is_match(text, &mut (COUNTING_STEPS_PER_BYTE * text.len())))
            .or_else(|| cached.automaton.with_counts(pattern, text));
        self.slot.put(cached);
        result
    }

    fn without_automaton(&self, literals: Option<&Needed>, text: &str) -> Option<bool> {
        if (self.backtracker.is_none() || text.len() >= MIN_SEARCHED_BYTES)
            && let Some(result) = literals.and_then(|literals| by_literals(literals, text))
        {
            return Some(result);
        }
        let reserve = STEPS_BEFORE_AUTOMATON.saturating_sub(self.spent.load(Relaxed));
        let mut steps = reserve + FREE_STEPS + FREE_STEPS_PER_BYTE * text.len();
        let result = self.backtracker.as_ref()?.is_match(text, &mut steps)?;
        if steps < reserve {
            self.spent.fetch_add(reserve - steps, Relaxed);
        }
        Some(result)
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
