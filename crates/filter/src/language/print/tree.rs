//! Syntax trees as text.

use super::formula::{array, text, truth};
use super::{Binding, Piece, attribute, literal, string_literal};
use crate::formula::{ELEMENT, Quantity};
use crate::language::condition::Condition;
use crate::language::expression::Operator;
use crate::{Comparison, Value};

pub(super) fn condition(condition: &Condition) -> Piece {
    match condition {
        _ if let Some(text) = membership(condition, "") => Piece::tight(text),
        Condition::Constant(value) => Piece::tight(if *value { "TRUE" } else { "FALSE" }.to_owned()),
        Condition::And(operands) => Piece::all(operands.iter().map(self::condition).collect()),
        Condition::Or(operands) => Piece::any(operands.iter().map(self::condition).collect()),
        Condition::Constraint { attribute, operator } => {
            Piece::tight(self::operator(&self::attribute(attribute), "", operator))
        }
        Condition::Computed { formula, operator } => Piece::tight(self::operator(&text(formula), "", operator)),
        Condition::Compared { left, comparison, right } => {
            Piece::tight(format!("{} {} {}", text(left), comparison_text(*comparison), text(right)))
        }
        Condition::Holds(formula) => Piece::tight(truth(formula, true)),
        Condition::Quantified { quantity, array: name, body } => {
            Piece::tight(format!("{}({ELEMENT} IN {} WHERE {body})", quantity.name(), array(name)))
        }
        Condition::Not(operand) => Piece::tight(match &**operand {
            Condition::Constraint { attribute, operator } => {
                self::operator(&self::attribute(attribute), "NOT ", operator)
            }
            Condition::Computed { formula, operator } => self::operator(&text(formula), "NOT ", operator),
            Condition::Holds(formula) => truth(formula, false),
            operand if let Some(text) = membership(operand, "NOT ") => text,
            operand => {
                let piece = self::condition(operand);
                // The parser would cancel NOT NOT.
                let loose = piece.binding != Binding::Tight || piece.text.starts_with("NOT ");
                format!("NOT {}", piece.parenthesised_if(loose))
            }
        }),
    }
}

/// Prints a quantifier as `value IN array`, if it has that meaning. `not` is empty or "NOT ".
fn membership(condition: &Condition, not: &str) -> Option<String> {
    let Condition::Quantified { quantity: Quantity::Any, array: name, body } = condition else { return None };
    let Condition::Constraint { attribute, operator: Operator::Compare(Comparison::Eq, value) } = &**body else {
        return None;
    };
    (attribute == ELEMENT).then(|| format!("{} {not}IN {}", value_text(value), array(name)))
}

/// Prints a test of one attribute. `not` is empty or "NOT ".
fn operator(attribute: &str, not: &str, operator: &Operator) -> String {
    match operator {
        Operator::IsNull => format!("{attribute} IS {not}NULL"),
        Operator::Compare(comparison, operand) => {
            format!("{not}{attribute} {} {}", comparison_text(*comparison), value_text(operand))
        }
        Operator::In(operands) => {
            let operands: Vec<_> = operands.iter().map(value_text).collect();
            format!("{attribute} {not}IN ({})", operands.join(", "))
        }
        Operator::Between(low, high) => {
            format!("{attribute} {not}BETWEEN {} AND {}", value_text(low), value_text(high))
        }
        Operator::Like { pattern, escape } => {
            let escape =
                escape.map_or_else(String::new, |escape| format!(" ESCAPE {}", string_literal(&escape.to_string())));
            format!("{attribute} {not}LIKE {}{escape}", string_literal(pattern))
        }
        Operator::Prefix(prefix) => format!("{attribute} {not}PREFIX {}", string_literal(prefix)),
        Operator::Suffix(suffix) => format!("{attribute} {not}SUFFIX {}", string_literal(suffix)),
        Operator::Contains(part) => format!("{attribute} {not}CONTAINS {}", string_literal(part)),
    }
}

pub(super) fn comparison_text(comparison: Comparison) -> &'static str {
    match comparison {
        Comparison::Eq => "=",
        Comparison::Ne => "<>",
        Comparison::Lt => "<",
        Comparison::Le => "<=",
        Comparison::Gt => ">",
        Comparison::Ge => ">=",
    }
}

/// Trees that were parsed hold neither infinities nor NaN, so every value has a literal.
fn value_text(value: &Value) -> String {
    literal(value.as_ref()).unwrap_or_else(|| "NULL".to_owned())
}
