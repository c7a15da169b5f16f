//! Prints formulas in infix notation, with only the necessary parentheses.

use super::{Piece, attribute, literal, value_set};
use crate::FormulaTest;
use crate::formula::{Formula, Operation, Step};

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

fn parts(steps: &[Step]) -> Parts {
    let mut parts = Parts::new();
    for step in steps {
        let part = match step {
            Step::Attribute(name) => (attribute(name), Precedence::Atom),
            // No constant of a formula is infinite.
            Step::Constant(constant) => {
                let text = literal(constant.as_ref()).unwrap_or_default();
                let rank = if text.starts_with('-') { Precedence::Signed } else { Precedence::Atom };
                (text, rank)
            }
            Step::Apply(operation) => {
                let operands = parts.split_off(parts.len() - operation.arity());
                applied(*operation, operands)
            }
        };
        parts.push(part);
    }
    parts
}

fn applied(operation: Operation, operands: Parts) -> (String, Precedence) {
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
