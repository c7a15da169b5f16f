//! Hints for filters that do not fit the shape of a sample event.
//!
//! A filter cannot know that `tags` is an array or that `after` is an object, so `tags = 'a'` and `after IS NULL` are
//! valid. A sample event shows the mistake. Each condition is lowered on its own and split into [`Atom`]s, whose names
//! are looked up in the [`Sample`]. [`repair`] then rewrites the atoms that do not fit. If the shape is right,
//! [`types`] compares the types of the values.

mod atom;
mod repair;
mod sample;
#[cfg(test)]
mod tests;
mod types;

use super::condition::Condition;
use super::lower::lower;
use super::{Bindings, canonical, parse_condition};
use crate::{Event, Filter, Limits, Value};
use atom::Atom;
use sample::Sample;
use serde::Serialize;
use std::fmt;

/// A condition that does not fit the types, arrays and objects of a sample event, with the condition to write instead.
///
/// ```
/// use enroute_filter::{Event, Hint};
///
/// let event = Event::from_document(r#"{"tags": ["rush"]}"#)?;
/// let hints = Hint::find("tags = 'rush'", [], &event);
/// assert_eq!(hints[0].replacement.as_deref(), Some("'rush' IN tags"));
/// # Ok::<(), enroute_filter::JsonError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Hint {
    /// The condition, in canonical form.
    pub condition: String,
    /// A description for people, which includes the condition and the replacement.
    pub message: String,
    /// The condition that was probably meant, if there is one.
    pub replacement: Option<String>,
}

impl Hint {
    /// Returns the hints for a filter's text, in the order of its conditions. There are none for an invalid text, or
    /// for a condition whose alternative covers the event's shape, as in `tags = 'a' OR 'a' IN tags`.
    pub fn find<'p>(text: &str, parameters: impl IntoIterator<Item = (&'p str, Value)>, event: &Event) -> Vec<Hint> {
        Hint::with_bindings(text, &Bindings::from_iter(parameters), event)
    }

    pub(super) fn with_bindings(text: &str, bindings: &Bindings, event: &Event) -> Vec<Hint> {
        let limits = Limits::default();
        let Ok(condition) = parse_condition(text, bindings, &limits) else { return Vec::new() };
        let Ok(filter) = canonical(&condition, text, &limits) else { return Vec::new() };
        let mut atoms = Vec::new();
        collect_atoms(&condition, false, &mut atoms);
        let sample = Sample::of(event);
        atoms.iter().filter_map(|atom| Hint::of(atom, &filter, &sample)).collect()
    }

    fn of(atom: &Atom, filter: &Filter, sample: &Sample) -> Option<Hint> {
        let repair::Repair { reason, replacement } = repair::repair(atom, filter, sample)?;
        let condition = atom.to_string();
        // Another operand can decide an expression such as `COALESCE(tags, label) = 'a'`.
        let verdict = match (atom.has_fallback(), sample.satisfies(atom)) {
            (true, _) => "ignores a value",
            (false, true) => "is always true",
            (false, false) => "is never true",
        };
        let mut message = format!("{condition} {verdict} in events of this shape, because {reason}");
        if let Some(replacement) = &replacement {
            message += &format!(". Try: {replacement}");
        }
        Some(Hint { condition, message, replacement })
    }
}

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// Works on the syntax tree, because the canonical form of `tags = 'a' AND tags = 'b'` is just FALSE.
fn collect_atoms(condition: &Condition, negated: bool, atoms: &mut Vec<Atom>) {
    match condition {
        Condition::Not(operand) => collect_atoms(operand, !negated, atoms),
        Condition::And(operands) | Condition::Or(operands) => {
            for operand in operands {
                collect_atoms(operand, negated, atoms);
            }
        }
        leaf => {
            let Ok(filter) = lower(leaf, negated, &Limits::default()) else { return };
            for atom in filter.conjunctions().iter().flat_map(Atom::all_of) {
                if !atoms.contains(&atom) {
                    atoms.push(atom);
                }
            }
        }
    }
}
