//! Searches in arrays. Each value of an array is framed by itself, so the literals of a string apply to it unchanged.

use super::search::{Form, Search, Searched, set_tree};
use super::tree::{END, START, Tree};
use crate::formula::{ARRAY_SUFFIX, ELEMENT, Quantifier, Quantity, for_each_element, points, with_scalar};
use crate::{Conjunction, Constraint, Number, Test, ValueRef};
use std::io::Write;

/// Precedes a value that is not a string. UTF-8 never uses this byte.
const NOT_A_STRING: u8 = 0xFC;

/// The values of an attribute that a search reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Scope {
    /// The string itself.
    Whole,
    /// The scalar elements of its array.
    Elements,
    /// The scalars at any depth of its array.
    Leaves,
}

impl Scope {
    /// Appends the [framed](Form::frame) form of each value.
    pub fn frame(self, form: Form, string: &str, out: &mut Vec<u8>) {
        match self {
            Scope::Whole => form.append(string, out),
            _ if cfg!(enroute_small) => {}
            Scope::Elements => for_each_element(string, |value| append(form, "", value, out)),
            Scope::Leaves => for_each_leaf(string, |key, value| append(form, key, value, out)),
        }
    }
}

/// Small numbers and booleans occur in many members, so they include the last segment of their member's name.
fn append(form: Form, key: &str, value: ValueRef<'_>, out: &mut Vec<u8>) {
    let value = match value {
        ValueRef::String(string) => return form.append(string, out),
        ValueRef::Float(float) => Number::from_f64(float).map_or(value, |number| number.to_value()),
        ValueRef::Bool(_) | ValueRef::Int(_) | ValueRef::Time(_) => value,
    };
    out.extend([START, NOT_A_STRING]);
    out.extend(key.rsplit('.').next().unwrap_or_default().bytes());
    _ = match value {
        ValueRef::Bool(bool) => write!(out, ":{bool}"),
        ValueRef::Int(int) => write!(out, ":{int}"),
        ValueRef::Float(float) => write!(out, ":{:#x}", float.to_bits()),
        ValueRef::String(_) | ValueRef::Time(_) => Ok(()),
    };
    out.push(END);
}

/// Calls `found` with each scalar of a JSON text and its key, which is empty in an array. The text is not validated.
fn for_each_leaf(json: &str, mut found: impl FnMut(&str, ValueRef<'_>)) {
    let bytes = json.as_bytes();
    let mut at = 0;
    let mut key: Option<&str> = None;
    while let Some(&first) = bytes.get(at) {
        let start = at;
        at += 1;
        match first {
            b'"' => {
                while bytes.get(at).is_some_and(|byte| *byte != b'"') {
                    at += 1 + usize::from(bytes[at] == b'\\');
                }
                at += 1;
            }
            b'-' | b'0'..=b'9' | b'a'..=b'z' => {
                at += bytes[at..].iter().take_while(|it| it.is_ascii_alphanumeric() || b"+-.".contains(it)).count();
            }
            _ => {
                key = key.filter(|_| first != b'[' && first != b'{');
                continue;
            }
        }
        let Some(token) = json.get(start..at) else { return };
        if first == b'"' && bytes[at..].trim_ascii_start().starts_with(b":") {
            key = Some(token);
            continue;
        }
        with_scalar(token, |value| match key {
            Some(key) if key.contains('\\') => found(&serde_json::from_str::<String>(key).unwrap_or_default(), value),
            Some(key) => found(&key[1..key.len() - 1], value),
            None => found("", value),
        });
        key = None;
    }
}

/// Returns the searches that an array passes if the quantifier is true.
pub(super) fn of_quantifier(quantifier: &Quantifier) -> (Vec<Search>, Searched) {
    if cfg!(enroute_small) || quantifier.quantity == Quantity::All {
        return (Vec::new(), Searched::No);
    }
    let body = quantifier.body.conjunctions();
    let mut parts: Vec<Vec<Search>> = body.iter().map(of_element).collect();
    let is_flat = parts.iter().flatten().all(|it| *it.attribute == *ELEMENT);
    let scope = if is_flat { Scope::Elements } else { Scope::Leaves };
    let in_form = |form: Form| {
        // Another element may have the literals that this one must lack.
        let tree = Tree::any(
            parts
                .iter_mut()
                .map(|all| Tree::all(all.extract_if(.., |it| it.form == form).map(|it| it.tree.without_negations()))),
        );
        tree.has_key().then(|| Search { scope, ..Search::new(&quantifier.array, form, tree) })
    };
    let is_list = |it: &Conjunction| match (it.constraints(), it.formulas()) {
        ([only], []) => matches!(only.test(), Test::In(set) if points(set).is_some()),
        _ => false,
    };
    let searched = if is_flat && body.iter().all(is_list) { Searched::Fully } else { Searched::Partly };
    (Form::ALL.into_iter().filter_map(in_form).collect(), searched)
}

/// Returns searches that the values of an element pass if it matches.
fn of_element(conjunction: &Conjunction) -> Vec<Search> {
    let mut all: Vec<Search> = conjunction.constraints().iter().filter_map(of_member).collect();
    for test in conjunction.formulas() {
        let (own, _) = test.formula().as_quantifier().map_or_else(|| Search::of_test(test), of_quantifier);
        if own.is_empty() {
            all.extend(test.bounds().iter().filter_map(of_member));
        }
        all.extend(own);
    }
    // The text of an inner array is not among the leaves.
    all.retain(|it| it.scope != Scope::Whole || !it.attribute.ends_with(ARRAY_SUFFIX));
    all
}

fn of_member(constraint: &Constraint) -> Option<Search> {
    let (name, Test::In(set)) = (constraint.attribute(), constraint.test()) else { return None };
    let literal = |value| {
        let mut bytes = Vec::new();
        append(Form::Plain, name.strip_prefix(ELEMENT).unwrap_or(name), value, &mut bytes);
        Tree::literal(bytes)
    };
    let tree = match points(set) {
        Some(values) => Tree::any(values.into_iter().map(literal)),
        None => set_tree(set)?.0,
    };
    Some(Search::new(name, Form::Plain, tree))
}
