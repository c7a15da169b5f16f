//! Finds swapped coordinates, symbols in words, and regular expressions that expect more than ASCII from
//! `\b`, `\w` or `(?i)`.

use crate::formula::{Check, CheckKind, Constant, Operation, Step, operands, words};
use crate::language::condition::Condition;
use crate::language::print::string_literal;

const LATITUDES: [&str; 2] = ["lat", "latitude"];
const LONGITUDES: [&str; 4] = ["lon", "lng", "long", "longitude"];

/// Returns the warnings for a leaf of the syntax tree.
pub(super) fn check(condition: &Condition) -> Vec<String> {
    let formulas = match condition {
        Condition::Holds(formula) | Condition::Computed { formula, .. } => vec![formula],
        Condition::Compared { left, right, .. } => vec![left, right],
        _ => Vec::new(),
    };
    let mut found = Vec::new();
    for steps in formulas.into_iter().map(|formula| formula.steps()) {
        for (at, step) in steps.iter().enumerate() {
            let arguments = || {
                let mut stack = operands(&steps[..at]);
                stack.split_off(stack.len() - step.arity())
            };
            match step {
                Step::Apply(Operation::Distance) => {
                    found.extend(arguments().chunks(2).filter_map(|pair| position("DISTANCE", pair)))
                }
                Step::Check(check) if check.kind == CheckKind::InPolygon => {
                    let pair = arguments();
                    found.extend(position("IN_POLYGON", &pair).or_else(|| polygon(check, pair[0])));
                }
                Step::Check(check) if check.kind == CheckKind::Matches => found.extend(regex(&check.text)),
                Step::Check(check) if check.kind == CheckKind::Words => found.extend(misread_term(&check.text)),
                _ => {}
            }
        }
    }
    found
}

/// Whether a value's name ends in one of these words, or it is this element of GeoJSON coordinates.
fn is_named(value: &[Step], words: &[&str], element: i64) -> bool {
    match value {
        [Step::Attribute(name)] => {
            let last = name.rsplit(|it: char| !it.is_alphabetic()).find(|it| !it.is_empty()).unwrap_or_default();
            let camel_case = &last[last.rfind(char::is_uppercase).unwrap_or(0)..];
            words.iter().any(|word| word.eq_ignore_ascii_case(last) || word.eq_ignore_ascii_case(camel_case))
        }
        [Step::Index(index)] => {
            index.array.ends_with("coordinates[]") && matches!(index.path[..], [(at, _)] if at == element)
        }
        _ => false,
    }
}

fn position(function: &str, pair: &[&[Step]]) -> Option<String> {
    let reason = match pair[0] {
        [Step::Constant(Constant::Number(number))] if number.to_f64_rounded().abs() > 90.0 => {
            format!("{} is not a latitude", number.to_f64_rounded())
        }
        first if is_named(first, &LONGITUDES, 0) && is_named(pair[1], &LATITUDES, 1) => {
            "the longitude seems to come first".to_owned()
        }
        _ => return None,
    };
    Some(format!("{function} takes the latitude before the longitude, but {reason}; swap the two arguments"))
}

/// A polygon may also lie in a plane such as a floor plan, so only a value that is named like a latitude counts,
/// or an array element.
fn polygon(check: &Check, latitude: &[Step]) -> Option<String> {
    let is_latitude = is_named(latitude, &LATITUDES, 1) || matches!(latitude, [Step::Index(_)]);
    let [x, y] = check.points().into_iter().find(|[_, y]| is_latitude && y.abs() > 90.0)?;
    Some(format!("the polygon has the latitude {y}; each of its points has the longitude first, as in {y} {x}"))
}

/// Finds the first term such as `C++`, `flood%` or `flood OR storm`, which is probably not meant as plain words.
fn misread_term(terms: &str) -> Option<String> {
    terms.split(words::SEPARATOR).find_map(|term| {
        if [" OR ", " AND ", " NOT ", ","].iter().any(|it| term.contains(it)) && !term.contains(char::is_numeric) {
            let advice = "for alternatives write ('one', 'two'), and to require several, join their tests with AND";
            return Some(format!("{} is one phrase; {advice}", string_literal(term)));
        }
        let symbol = term.chars().find(|it| "+#@$%|?".contains(*it))?;
        Some(format!(
            "CONTAINS WORD reads the {symbol} in {} as a space; write 'word*' for the start of a word, ('one', 'two') \
             for alternatives, or use ILIKE to find the symbol",
            string_literal(term)
        ))
    })
}

fn regex(text: &str) -> Vec<String> {
    let Some(letter) = text.chars().find(|it| !it.is_ascii() && it.is_alphabetic()) else { return Vec::new() };
    let (text, mut found) = (text.replace(r"\\", ""), Vec::new());
    if [r"\b", r"\B", r"\<", r"\>"].iter().any(|boundary| text.contains(boundary)) {
        found.push(format!(r"\b knows only ASCII letters, and not {letter}; for a whole word, use CONTAINS WORD"));
    }
    if text.contains(r"\w") && !text.contains(r"[\w") {
        found.push(format!(r"\w matches only ASCII letters, and not {letter}; to add others, write [\w[:^ascii:]]"));
    }
    let ignores_case = text.split("(?").skip(1).any(|it| it.trim_start_matches(['m', 's', 'x', 'u']).starts_with('i'));
    if ignores_case && (letter.is_lowercase() || letter.is_uppercase()) {
        found
            .push(format!("(?i) does not ignore the case of {letter}; match CASEFOLD(name) against lowercase letters"));
    }
    found
}
