//! The texts that the strings of a set must contain.

use super::shared_bytes;
use crate::{Class, Pattern, PatternKind, StringTerm, Symbol, ValueSet};

/// Returns the texts that every match of the pattern contains. None is empty.
pub fn pattern_literals(pattern: &Pattern) -> Vec<String> {
    match pattern.kind() {
        PatternKind::Suffix(text) | PatternKind::Contains(text) => vec![text.to_owned()],
        PatternKind::Like(symbols) => {
            let char = |symbol: &Symbol| if let Symbol::Char(char) = symbol { Some(*char) } else { None };
            let runs = symbols.split(|symbol| char(symbol).is_none()).filter(|run| !run.is_empty());
            runs.map(|run| run.iter().filter_map(char).collect()).collect()
        }
    }
}

/// Returns the alternatives of a set with patterns: each of its strings contains all texts of some alternative. Returns
/// `None` if the set has no patterns, has other types, or has an alternative that requires no text.
pub fn literals(set: &ValueSet) -> Option<Vec<Vec<String>>> {
    if set.has_patterns() { string_literals(set) } else { None }
}

/// Like [`literals`], but also for a set of strings without patterns.
pub(crate) fn string_literals(set: &ValueSet) -> Option<Vec<Vec<String>>> {
    if !set.classes().eq([Class::String]) {
        return None;
    }
    let intervals = set.strings().intervals().map(|(first, end)| Some(vec![prefix(first, end)?.to_owned()]));
    set.strings().terms().iter().map(term_literals).chain(intervals).collect()
}

/// Returns the literals of a term's patterns, if they have any, and the prefix of its intervals.
fn term_literals(term: &StringTerm) -> Option<Vec<String>> {
    let mut literals: Vec<String> = term.all_of().iter().flat_map(pattern_literals).collect();
    if literals.is_empty() {
        return None;
    }
    let (first, _) = term.within().next()?;
    let (_, end) = term.within().next_back()?;
    if let Some(prefix) = prefix(first, end).filter(|prefix| literals.iter().all(|literal| literal != prefix)) {
        literals.push(prefix.to_owned());
    }
    Some(literals)
}

/// Returns the prefix that the strings of an interval share, unless it is empty.
pub(super) fn prefix<'a>(first: &'a str, end: Option<&str>) -> Option<&'a str> {
    Some(&first[..first.floor_char_boundary(shared_bytes(first, end?))]).filter(|prefix| !prefix.is_empty())
}
