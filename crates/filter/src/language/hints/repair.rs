//! Rewrites an atom for the shape that a sample really has.
//!
//! One rewrite fixes one name. Its result is parsed and repaired again, so `orders.items = 'A'` can gain two
//! quantifiers and the name of a member, and every replacement is known to be valid.

use super::atom::Atom;
use super::sample::{Sample, Shape};
use super::types;
use crate::formula::{ELEMENT, Index, Step, after_variable, array_name};
use crate::language::print::attribute;
use crate::{Class, Event, Filter, Test};
use std::sync::Arc;

/// The most rewrites for one hint.
const MAX_REWRITES: usize = 12;

pub(super) struct Repair {
    /// Completes the sentence "… because".
    pub(super) reason: String,
    pub(super) replacement: Option<String>,
}

/// Returns `None` if the atom fits the sample, or if another part of `filter` allows for the sample's shape.
pub(super) fn repair(atom: &Atom, filter: &Filter, sample: &Sample) -> Option<Repair> {
    Repairer { rewrites_left: MAX_REWRITES }.atom(atom, filter, sample)
}

/// A name that an atom reads, and what the sample has instead.
struct Conflict<'a> {
    name: &'a str,
    expected: Shape,
    /// `name` itself, or an array above it.
    place: &'a str,
    found: Shape,
}

impl Conflict<'_> {
    /// Returns whether the filter also tests the shape that was found, so that its author knows about both.
    fn is_foreseen(&self, atom: &Atom, filter: &Filter) -> bool {
        let mut conjunctions = filter.conjunctions().iter().map(Atom::all_of);
        let found = (self.place, self.found);
        // `tags IS NULL AND tags[] IS NULL` has both shapes in one conjunction.
        if atom.test() == Some(&Test::Absent) {
            return conjunctions.flatten().any(|other| other.names().contains(&found));
        }
        // A test of some member is no substitute for a test of the object's presence.
        let accepts_members = self.found == Shape::Object && atom.test() != Some(&Test::Present);
        let is_member = |name: &str| after_variable(name, self.place).is_some_and(|rest| !rest.is_empty());
        conjunctions.any(|atoms| {
            let names: Vec<_> = atoms.iter().flat_map(Atom::names).collect();
            let fits = names.contains(&found) || (accepts_members && names.iter().any(|(name, _)| is_member(name)));
            fits && !names.contains(&(self.name, self.expected))
        })
    }

    fn describe(&self, sample: &Sample) -> String {
        let found = match (self.found, sample.scalar(self.place).map(|value| value.class())) {
            (Shape::Array, _) => "an array",
            (Shape::Object, _) => "an object",
            (Shape::Scalar, class) => types::describe(class.unwrap_or(Class::String)),
        };
        let contrast = match self.expected {
            Shape::Array if self.found != Shape::Array => ", not an array",
            _ => "",
        };
        format!("{} is {found}{contrast}", attribute(self.place))
    }
}

struct Repairer {
    rewrites_left: usize,
}

impl Repairer {
    fn atom(&mut self, atom: &Atom, filter: &Filter, sample: &Sample) -> Option<Repair> {
        let mut conflicts = atom.names().into_iter().filter_map(|(name, expected)| {
            sample.conflict(name, expected).map(|(place, found)| Conflict { name, expected, place, found })
        });
        // `COALESCE(a, a[0]) = 1` allows for both shapes by itself.
        let is_flexible = |conflict: &Conflict<'_>| atom.names().contains(&(conflict.place, conflict.found));
        let Some(conflict) = conflicts.find(|it| !is_flexible(it) && !it.is_foreseen(atom, filter)) else {
            return self.quantifier_body(atom, sample).or_else(|| types::repair(atom, filter, sample));
        };
        let replacement = self.rewrites_left.checked_sub(1).and_then(|left| {
            self.rewrites_left = left;
            let rewritten = Filter::parse(&rewrite(atom, &conflict, sample)?).ok()?;
            self.filter(&rewritten, sample).map_or_else(|| Some(rewritten.to_string()), |again| again.replacement)
        });
        Some(Repair { reason: conflict.describe(sample), replacement })
    }

    fn quantifier_body(&mut self, atom: &Atom, sample: &Sample) -> Option<Repair> {
        let quantifier = atom.quantifier()?;
        let array = array_name(&quantifier.array)?;
        let Repair { reason, replacement } = self.filter(&quantifier.body, &sample.elements(array))?;
        let (quantity, array) = (quantifier.quantity.name(), attribute(array));
        // The inner reason starts with a name below the variable, which the user's text may spell differently.
        let reason = match reason.strip_prefix(ELEMENT) {
            Some(rest) if rest.starts_with(' ') => format!("each element of {array}{rest}"),
            Some(rest) => format!("in the elements of {array}, {}", rest.trim_start_matches('.')),
            None => format!("in the elements of {array}, {reason}"),
        };
        let replacement =
            replacement.and_then(|body| normalise(&format!("{quantity}({ELEMENT} IN {array} WHERE {body})")));
        Some(Repair { reason, replacement })
    }

    /// Repairs every atom of a filter. The reason is that of the first.
    fn filter(&mut self, filter: &Filter, sample: &Sample) -> Option<Repair> {
        let mut first_reason = None;
        let text = join(filter, |atom| match self.atom(atom, filter, sample) {
            Some(Repair { reason, replacement }) => {
                first_reason.get_or_insert(reason);
                replacement
            }
            None => Some(atom.to_string()),
        });
        Some(Repair { reason: first_reason?, replacement: text.as_deref().and_then(normalise) })
    }
}

fn normalise(text: &str) -> Option<String> {
    Filter::parse(text).ok().map(|filter| filter.to_string())
}

/// Prints a filter with other text for its atoms.
fn join(filter: &Filter, mut text: impl FnMut(&Atom) -> Option<String>) -> Option<String> {
    let mut alternatives = Vec::new();
    for conjunction in filter.conjunctions() {
        let texts = Atom::all_of(conjunction).into_iter().map(|atom| text(&atom).map(|text| format!("({text})")));
        let texts: Vec<String> = texts.collect::<Option<_>>()?;
        alternatives.push(if texts.is_empty() { "TRUE".to_owned() } else { texts.join(" AND ") });
    }
    Some(alternatives.join(" OR "))
}

/// Returns the text of a condition that resolves one conflict.
fn rewrite(atom: &Atom, conflict: &Conflict<'_>, sample: &Sample) -> Option<String> {
    let Conflict { name, expected, place, found } = *conflict;
    if place != name {
        return through_array(atom, name, place, sample);
    }
    let quoted = attribute(name);
    let presence = match atom.test() {
        Some(Test::In(_)) => None,
        Some(test) => Some(*test == Test::Present),
        None => (expected == Shape::Object).then(|| !sample.satisfies(atom)),
    };
    match (presence, expected, found) {
        (Some(true), _, Shape::Object) => Some(format!("EXISTS {quoted}.*")),
        (Some(false), _, Shape::Object) => Some(format!("NOT EXISTS {quoted}.*")),
        (Some(is_present), ..) => {
            let suffix = if found == Shape::Array { Event::ARRAY_SUFFIX } else { "" };
            Some(format!("{quoted}{suffix} IS {}NULL", if is_present { "NOT " } else { "" }))
        }
        (None, _, Shape::Array) => for_array(atom, name, sample),
        (None, Shape::Array, _) => without_array(atom, conflict, sample),
        (None, ..) => sample.for_member(atom, name, expected).map(|atom| atom.to_string()),
    }
}

/// Rewrites a test of a scalar for the array of the same name.
fn for_array(atom: &Atom, array: &str, sample: &Sample) -> Option<String> {
    let (text, quoted) = (atom.to_string(), attribute(array));
    if let Some(rest) = text.strip_prefix(&format!("LENGTH({quoted})")) {
        return Some(format!("SIZE({quoted}){rest}"));
    }
    // CONTAINS means membership in other languages. Keep it only if the sample shows that a substring was meant.
    for (operator, not) in [("CONTAINS", ""), ("NOT CONTAINS", "NOT ")] {
        if let Some(literal) = text.strip_prefix(&format!("{quoted} {operator} ")) {
            let holds = |operator: &str| {
                let filter = Filter::parse(&format!("{ELEMENT} {operator} {literal}")).ok();
                let atoms = filter.iter().flat_map(Filter::conjunctions).flat_map(Atom::all_of).collect::<Vec<_>>();
                atoms.iter().any(|atom| sample.elements(array).satisfies(atom))
            };
            if holds("=") || !holds("CONTAINS") {
                return Some(format!("{literal} {not}IN {quoted}"));
            }
        }
    }
    quantify(atom, array)
}

/// Rewrites a name that leads through an array.
fn through_array(atom: &Atom, name: &str, array: &str, sample: &Sample) -> Option<String> {
    let (member, quoted) = (&name[array.len() + 1..], attribute(array));
    let (first, rest) = member.split_at(member.find('.').unwrap_or(member.len()));
    let is_member = sample.elements(array).scalar(&format!("{ELEMENT}.{member}")).is_some();
    // Other languages write `items.length` and `items.0.sku`.
    let operand = match (member, first.parse::<u32>()) {
        ("length" | "size", _) if !is_member => format!("SIZE({quoted})"),
        (_, Ok(index)) if !is_member => format!("{quoted}[{index}]{rest}"),
        _ => return quantify(atom, array),
    };
    Some(format!("{operand}{}", atom.to_string().strip_prefix(&attribute(name))?))
}

/// Applies an atom to the elements of an array.
fn quantify(atom: &Atom, array: &str) -> Option<String> {
    // A quantifier's body cannot name other attributes, so only an index is left.
    if atom.names().iter().any(|(name, _)| after_variable(name, array).is_none()) {
        let indexed = atom.with_steps(|step| match step {
            Step::Attribute(name) => Some(after_variable(name, array).map_or_else(
                || step.clone(),
                |rest| {
                    let array = format!("{array}{}", Event::ARRAY_SUFFIX).into();
                    Step::Index(Arc::new(Index { array, path: vec![(0, format!("{ELEMENT}{rest}").into())] }))
                },
            )),
            _ => Some(step.clone()),
        });
        return indexed.filter(|indexed| indexed != atom).map(|indexed| indexed.to_string());
    }
    let body = atom.renamed(array, ELEMENT)?.to_string();
    // "Not this value" is meant of every element. Only the text before the first string is searched for the operator.
    let operators = body.split('\'').next().unwrap_or_default();
    let is_negative = operators.contains(" <> ") || (operators.contains("NOT ") && !operators.contains("IS NOT NULL"));
    Some(format!("{}({ELEMENT} IN {} WHERE {body})", if is_negative { "ALL" } else { "ANY" }, attribute(array)))
}

/// Rewrites a test of an array for the scalar or object of the same name.
fn without_array(atom: &Atom, conflict: &Conflict<'_>, sample: &Sample) -> Option<String> {
    let (name, quoted) = (conflict.name, attribute(conflict.name));
    if let Some(quantifier) = atom.quantifier() {
        // An object often wraps the array that was meant.
        let wrapped = sample.for_member(atom, name, Shape::Array).filter(|inner| sample.satisfies(inner));
        let direct = || join(&quantifier.body, |atom| atom.renamed(ELEMENT, name).map(|atom| atom.to_string()));
        return wrapped.map(|atom| atom.to_string()).or_else(direct);
    }
    if let Some(rest) = atom.to_string().strip_prefix(&format!("SIZE({quoted})")) {
        return match sample.scalar(name).and_then(|value| value.as_str()) {
            Some(_) => Some(format!("LENGTH({quoted}){rest}")),
            None => sample.for_member(atom, name, Shape::Array).map(|atom| atom.to_string()),
        };
    }
    let direct = atom.with_steps(|step| match step {
        Step::Index(index) if array_name(&index.array) == Some(name) => match &index.path[..] {
            [(_, member)] => Some(Step::Attribute(format!("{name}{}", after_variable(member, ELEMENT)?).into())),
            _ => None,
        },
        _ => Some(step.clone()),
    });
    direct.filter(|direct| direct != atom).map(|direct| direct.to_string())
}
