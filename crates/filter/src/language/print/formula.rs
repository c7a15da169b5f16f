//! Prints formulas in infix notation, with only the necessary parentheses.

use super::{Piece, attribute, literal, string_literal, value_set};
use crate::formula::words::SEPARATOR;
use crate::formula::{Check, CheckKind, ELEMENT, Formula, Index, Operation, Quantifier, Quantity, Step, array_name};
use crate::{Class, FormulaTest};

/// Operator precedence, from loosest to tightest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    Comparison,
    Sum,
    Product,
    /// Unary minus, or a negative literal.
    Signed,
    Atom,
}

/// A stack of printed subexpressions.
type Parts = Vec<(String, Precedence)>;

pub(super) fn text(formula: &Formula) -> String {
    let mut parts = parts(formula.steps());
    parts.pop().map(|(text, _)| text).unwrap_or_default()
}

/// Prints a formula test.
pub(super) fn test(test: &FormulaTest) -> Piece {
    let steps = test.formula().steps();
    let (operation, steps) = match steps {
        [steps @ .., Step::Apply(operation @ (Operation::Equal | Operation::Less))] => (*operation, steps),
        _ if test.formula().class() == Some(Class::Bool) => {
            let values = [true, false].into_iter().filter(|value| test.values().bools().contains(*value));
            return Piece::any(values.map(|value| Piece::tight(truth(test.formula(), value))).collect());
        }
        _ => return value_set(&text(test.formula()), test.values()),
    };
    let [(left, _), (right, _)] = &parts(steps)[..] else { return Piece::tight(String::new()) };
    // People usually write the shorter side last.
    let is_flipped = operation == Operation::Less && (right.len(), left) > (left.len(), right);
    let (first, second) = if is_flipped { (right, left) } else { (left, right) };
    let compared = |sign| Piece::tight(format!("{first} {sign} {second}"));
    let signs = match (operation, is_flipped) {
        (Operation::Equal, _) => [(true, "="), (false, "<>")],
        (_, false) => [(true, "<"), (false, ">=")],
        (_, true) => [(true, ">"), (false, "<=")],
    };
    let bools = test.values().bools();
    Piece::any(signs.into_iter().filter(|(holds, _)| bools.contains(*holds)).map(|(_, sign)| compared(sign)).collect())
}

/// Prints the condition that a boolean formula has the given value.
pub(super) fn truth(formula: &Formula, value: bool) -> String {
    let Some((last, operands)) = formula.steps().split_last() else { return String::new() };
    condition(last, &parts(operands), value)
}

fn condition(step: &Step, operands: &[(String, Precedence)], value: bool) -> String {
    let (not, is) = if value { ("", "IS NOT") } else { ("NOT ", "IS") };
    match (step, operands) {
        (Step::Apply(Operation::Same), [(left, _), (right, _)]) => format!("{left} {is} DISTINCT FROM {right}"),
        (Step::Apply(Operation::Missing), [(operand, _)]) => format!("{operand} {is} DISTINCT FROM NULL"),
        (Step::Check(check), _) => self::check(check, operands, not),
        (Step::Quantifier(quantifier), _) => format!("{not}{}", self::quantifier(quantifier)),
        (Step::Nested(nested), _) => format!("{not}({:#})", nested.body),
        (Step::Below(name), _) => format!("{not}EXISTS {}.*", attribute(name)),
        _ => String::new(),
    }
}

fn check(check: &Check, operands: &[(String, Precedence)], not: &str) -> String {
    let operands = operands.iter().map(|(text, _)| text.as_str()).collect::<Vec<_>>().join(", ");
    let (name, literal) = (check.kind.name(), string_literal(&check.text));
    match check.kind {
        CheckKind::Words if check.text.contains(SEPARATOR) => {
            format!("{operands} {not}{name} ({})", literal.replace(SEPARATOR, "', '"))
        }
        CheckKind::Matches | CheckKind::Words => format!("{operands} {not}{name} {literal}"),
        CheckKind::InCidr | CheckKind::InPolygon => format!("{not}{name}({operands}, {literal})"),
    }
}

fn quantifier(quantifier: &Quantifier) -> String {
    let array = array(&quantifier.array);
    match (quantifier.member().and_then(|value| literal(value.as_ref())), quantifier.quantity) {
        (Some(value), Quantity::Any) => format!("{value} IN {array}"),
        (Some(value), Quantity::All) => format!("{value} NOT IN {array}"),
        (None, quantity) => {
            format!("{}({ELEMENT} IN {array} WHERE {:#})", quantity.name(), quantifier.body)
        }
    }
}

/// Prints the name of the array that an attribute holds.
pub(super) fn array(name: &str) -> String {
    attribute(array_name(name).unwrap_or(name))
}

fn index(index: &Index) -> String {
    let mut text = array(&index.array);
    for (position, name) in &index.path {
        text += &format!("[{position}]");
        if let Some((_, member)) = array_name(name).unwrap_or(name).split_once('.') {
            text += &format!(".{}", attribute(member));
        }
    }
    text
}

fn parts(steps: &[Step]) -> Parts {
    let mut parts = Parts::new();
    for step in steps {
        let operands = parts.split_off(parts.len() - step.arity());
        let part = match step {
            Step::Attribute(name) => (attribute(name), Precedence::Atom),
            // No constant of a formula is infinite.
            Step::Constant(constant) => {
                let text = literal(constant.as_ref()).unwrap_or_default();
                let rank = if text.starts_with('-') { Precedence::Signed } else { Precedence::Atom };
                (text, rank)
            }
            Step::Index(path) => (index(path), Precedence::Atom),
            Step::Size(name) => (format!("SIZE({})", array(name)), Precedence::Atom),
            Step::Apply(Operation::Same | Operation::Missing)
            | Step::Check(_)
            | Step::Quantifier(_)
            | Step::Nested(_)
            | Step::Below(_) => (condition(step, &operands, true), Precedence::Comparison),
            Step::Apply(operation) => applied(*operation, operands),
        };
        parts.push(part);
    }
    parts
}

fn applied(operation: Operation, operands: Parts) -> (String, Precedence) {
    if let (Operation::Coalesce, [(first, Precedence::Atom), (next, _)]) = (operation, &operands[..])
        && let Some(arguments) = first.strip_prefix("COALESCE(").and_then(|rest| rest.strip_suffix(')'))
    {
        return (format!("COALESCE({arguments}, {next})"), Precedence::Atom);
    }
    if let (Some(target), [(operand, _)]) = (operation.cast_type(), &operands[..]) {
        return (format!("CAST({operand} AS {target})"), Precedence::Atom);
    }
    if let Some(name) = operation.name() {
        let operands: Vec<_> = operands.into_iter().map(|(text, _)| text).collect();
        return (format!("{name}({})", operands.join(", ")), Precedence::Atom);
    }
    let (sign, rank) = match operation {
        Operation::Add => ("+", Precedence::Sum),
        Operation::Subtract => ("-", Precedence::Sum),
        Operation::Multiply => ("*", Precedence::Product),
        Operation::Divide => ("/", Precedence::Product),
        Operation::Remainder => ("%", Precedence::Product),
        Operation::Equal => ("=", Precedence::Comparison),
        Operation::Less => ("<", Precedence::Comparison),
        // Functions were handled above, which leaves negation.
        _ => ("-", Precedence::Signed),
    };
    let part =
        |(text, own): &(String, Precedence), least| if *own < least { format!("({text})") } else { text.clone() };
    match &operands[..] {
        // Operators are left-associative, so the right operand needs parentheses even at equal precedence.
        [left, right] => {
            let least = if rank == Precedence::Sum { Precedence::Product } else { Precedence::Signed };
            (format!("{} {sign} {}", part(left, rank), part(right, least)), rank)
        }
        // Without parentheses, a sign before digits would be parsed as part of the literal.
        [operand] => (format!("{sign}{}", part(operand, Precedence::Atom)), rank),
        _ => (String::new(), rank),
    }
}
