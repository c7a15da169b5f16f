//! Lazy DFAs.
//!
//! A counted gap such as `.{0,100}` needs a state for each combination of distances, so a DFA would build states all
//! the time. The expression therefore runs without its large counts first, which decides most texts.

use super::syntax::{self, Gap, bytes, sequence};
use regex_automata::hybrid::dfa::{self, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::{Anchored, Input, MatchKind};
use regex_syntax::hir::{Hir, HirKind, Look, Repetition};

/// An automaton discards its states when they take this much memory.
const MAX_STATE_BYTES: usize = 1 << 20;
/// A count that allows fewer lengths than this causes few states.
const MIN_RELAXED_LENGTHS: u32 = 12;

pub(super) struct Automaton {
    relaxed: Dfa,
    /// The smallest count that `relaxed` lacks. A text of at most this length cannot exceed any.
    least_count: usize,
    /// Built when a longer text first passes `relaxed`.
    exact: Option<Dfa>,
}

impl Automaton {
    pub(super) fn new(pattern: &str) -> Option<Automaton> {
        let mut least_count = usize::MAX;
        let relaxed = Dfa::new(relax(&syntax::parse(pattern)?.hir, &mut least_count))?;
        Some(Automaton { relaxed, least_count, exact: None })
    }

    /// Returns the result, unless it depends on the large counts.
    pub(super) fn without_counts(&mut self, text: &str) -> Option<bool> {
        self.relaxed.is_match(text).filter(|is_match| !is_match || text.len() <= self.least_count)
    }

    /// `pattern` must be the text from which the automaton was built.
    pub(super) fn with_counts(&mut self, pattern: &str, text: &str) -> Option<bool> {
        if self.exact.is_none() {
            self.exact = Dfa::new(syntax::parse(pattern)?.hir);
        }
        self.exact.as_mut()?.is_match(text)
    }

    pub(super) fn memory_usage(&self) -> usize {
        self.relaxed.memory_usage() + self.exact.as_ref().map_or(0, Dfa::memory_usage)
    }
}

/// Removes the large upper counts, and lowers `least` to the smallest of them.
fn relax(hir: &Hir, least: &mut usize) -> Hir {
    let mut all = |parts: &[Hir]| parts.iter().map(|part| relax(part, least)).collect();
    match hir.kind() {
        HirKind::Concat(parts) => Hir::concat(all(parts)),
        HirKind::Alternation(parts) => Hir::alternation(all(parts)),
        HirKind::Repetition(Repetition { min, max, greedy, sub }) => {
            let large = max.filter(|max| max - min >= MIN_RELAXED_LENGTHS);
            *least = large.map_or(*least, |max| (max as usize).min(*least));
            let sub = Box::new(relax(sub, least));
            Hir::repetition(Repetition { min: *min, max: max.xor(large), greedy: *greedy, sub })
        }
        HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) | HirKind::Look(_) | HirKind::Capture(_) => {
            hir.clone()
        }
    }
}

struct Dfa(Box<(DFA, dfa::Cache)>);

impl Dfa {
    fn new(hir: Hir) -> Option<Dfa> {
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
        Some(Dfa(Box::new((dfa, states))))
    }

    fn is_match(&mut self, text: &str) -> Option<bool> {
        let (dfa, states) = &mut *self.0;
        let input = Input::new(text).anchored(Anchored::Yes).earliest(true);
        dfa.try_search_fwd(states, &input).ok().map(|end| end.is_some())
    }

    fn memory_usage(&self) -> usize {
        let (dfa, states) = &*self.0;
        size_of_val(&*self.0) + dfa.get_nfa().memory_usage() + states.memory_usage()
    }
}
