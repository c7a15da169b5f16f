//! Prints a pattern's tree as filter text.
//!
//! A field that may be an array is tested in up to three ways: directly, with `ANY` and with `ALL`. The last is for
//! `{"exists": false}`. Beside a condition on a value, that operator refers to the element which has the value. On its
//! own, it requires that no element has the field.

use super::pattern::Part;
use crate::language::print::attribute;
use crate::{Event, Limit};

/// A piece of filter text, with the operator at its top level.
pub(super) struct Text {
    text: String,
    operator: Option<&'static str>,
}

impl Text {
    pub(super) fn atom(text: String) -> Text {
        Text { text, operator: None }
    }

    pub(super) fn all(operands: Vec<Text>) -> Text {
        Text::join(operands, " AND ")
    }

    pub(super) fn any(operands: Vec<Text>) -> Text {
        Text::join(operands, " OR ")
    }

    fn join(mut operands: Vec<Text>, operator: &'static str) -> Text {
        if operands.len() == 1 {
            return operands.remove(0);
        }
        let enclose = |operand: Text| match operand.operator {
            Some(inner) if inner != operator => format!("({})", operand.text),
            _ => operand.text,
        };
        Text { text: operands.into_iter().map(enclose).collect::<Vec<_>>().join(operator), operator: Some(operator) }
    }
}

/// Selects among the ways in which a part can match.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Every way.
    Either,
    /// The ways in which at least one field has a value.
    Present,
    /// The ways that consist of absent fields only.
    Absent,
}

/// Returns whether a conjunction can match in this mode.
fn allows(parts: &[Part], mode: Mode) -> bool {
    let part_allows = |part: &Part| match part {
        Part::Values(values) if mode == Mode::Absent => values.accepts_absence,
        Part::Values(values) => values.accepts_presence(),
        Part::Field(_, parts) => allows(parts, mode),
        Part::Or(alternatives) => alternatives.iter().any(|parts| allows(parts, mode)),
    };
    match mode {
        Mode::Either => true,
        Mode::Present => parts.iter().any(part_allows),
        Mode::Absent => parts.iter().all(part_allows),
    }
}

/// The JSON value that a part applies to.
#[derive(Default)]
struct Scope {
    /// Its dotted path from the top of the event, or `None` for the event itself.
    path: Option<String>,
    /// Its name in the filter, which starts with a variable inside a quantifier.
    name: Option<String>,
    /// The number of enclosing quantifiers.
    depth: usize,
}

impl Scope {
    fn member(&self, key: &str) -> Scope {
        let extend = |base: &Option<String>| Some(base.as_ref().map_or_else(|| key.into(), |it| format!("{it}.{key}")));
        Scope { path: extend(&self.path), name: extend(&self.name), depth: self.depth }
    }

    fn element(&self) -> Scope {
        let variable = ["x", "y", "z"].get(self.depth).map_or_else(|| format!("x{}", self.depth + 1), |&it| it.into());
        Scope { path: self.path.clone(), name: Some(variable), depth: self.depth + 1 }
    }

    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }
}

/// The methods return `None` as soon as the text is too long, since it can grow exponentially with the pattern.
pub(super) struct Writer<'a> {
    /// The paths that may be arrays, or `None` for all.
    paths: Option<&'a [&'a str]>,
    bytes_left: usize,
}

impl<'a> Writer<'a> {
    pub(super) fn new(paths: Option<&'a [&'a str]>, max_bytes: usize) -> Writer<'a> {
        Writer { paths, bytes_left: max_bytes }
    }

    pub(super) fn filter(mut self, parts: &[Part]) -> Option<String> {
        Some(self.conjunction(parts, &Scope::default(), Mode::Either)?.text)
    }

    /// Splits the parts in halves, and lists the ways to divide the required value between them.
    fn conjunction(&mut self, parts: &[Part], scope: &Scope, mode: Mode) -> Option<Text> {
        if let [part] = parts {
            return self.part(part, scope, mode);
        }
        let (left, right) = parts.split_at(parts.len() / 2);
        let modes = match mode {
            Mode::Present if allows(parts, Mode::Absent) => vec![(mode, Mode::Either), (Mode::Either, mode)],
            Mode::Present => vec![(Mode::Either, Mode::Either)],
            Mode::Either | Mode::Absent => vec![(mode, mode)],
        };
        let mut ways = Vec::new();
        for (left_mode, right_mode) in modes.into_iter().filter(|(l, r)| allows(left, *l) && allows(right, *r)) {
            let first = self.conjunction(left, scope, left_mode)?;
            ways.push(Text::all(vec![first, self.conjunction(right, scope, right_mode)?]));
        }
        Some(Text::any(ways))
    }

    fn part(&mut self, part: &Part, scope: &Scope, mode: Mode) -> Option<Text> {
        let mut ways = Vec::new();
        match part {
            Part::Field(key, parts) => return self.field(parts, &scope.member(key), mode),
            Part::Or(alternatives) => {
                for parts in alternatives.iter().filter(|parts| allows(parts, mode)) {
                    ways.push(self.conjunction(parts, scope, mode)?);
                }
            }
            Part::Values(values) => {
                let name = attribute(scope.name());
                for condition in values.conditions(&name).take_while(|_| mode != Mode::Absent) {
                    ways.push(self.counted(condition)?);
                }
                if values.accepts_absence && mode != Mode::Present {
                    ways.push(self.counted(Text::atom(format!("{name} IS NULL")))?);
                }
            }
        }
        Some(Text::any(ways))
    }

    fn field(&mut self, parts: &[Part], scope: &Scope, mode: Mode) -> Option<Text> {
        let mut direct = self.conjunction(parts, scope, mode)?;
        if !self.may_be_array(scope) {
            return Some(direct);
        }
        let (array, element) = (attribute(scope.name()), scope.element());
        let by_absence = mode != Mode::Present && allows(parts, Mode::Absent);
        if by_absence {
            // The direct test finds nothing below an array, whatever its elements have.
            direct = Text::all(vec![direct, Text::atom(format!("{array}[] IS NULL"))]);
        }
        let mut ways = vec![direct];
        if mode != Mode::Absent && allows(parts, Mode::Present) {
            ways.push(Text::atom(match parts {
                [Part::Values(values)] if values.only_literal().is_some() => {
                    format!("{} IN {array}", values.only_literal()?)
                }
                _ => {
                    let body = self.conjunction(parts, &element, Mode::Present)?;
                    format!("ANY({} IN {array} WHERE {})", element.name(), body.text)
                }
            }));
        }
        if by_absence {
            let body = self.conjunction(parts, &element, Mode::Absent)?;
            ways.push(Text::atom(format!("ALL({} IN {array} WHERE {})", element.name(), body.text)));
        }
        Some(Text::any(ways))
    }

    fn may_be_array(&self, scope: &Scope) -> bool {
        let max_name_bytes = Limit::AttributeName.default_maximum() - Event::ARRAY_SUFFIX.len();
        let is_listed = self.paths.is_none_or(|paths| scope.path.as_deref().is_some_and(|path| paths.contains(&path)));
        is_listed && (1..=max_name_bytes).contains(&scope.name().len())
    }

    fn counted(&mut self, condition: Text) -> Option<Text> {
        self.bytes_left = self.bytes_left.checked_sub(condition.text.len())?;
        Some(condition)
    }
}
