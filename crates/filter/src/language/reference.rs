//! A simple evaluator for formulas: the reference that the optimised evaluation is tested against.

use super::expression::compare;
use crate::formula::{Check, CheckKind, ELEMENT, Formula, Index, Operation, Step, words};
use crate::json::{array_elements, element_event};
use crate::{Comparison, Event, Value, ValueRef};
use std::net::IpAddr;

/// Evaluates a formula for an event. Returns `None` if the value is unknown.
pub(super) fn evaluate(formula: &Formula, event: &Event) -> Option<Value> {
    let mut stack: Vec<Option<Value>> = Vec::new();
    for step in formula.steps() {
        let operands = stack.split_off(stack.len() - step.arity());
        let known: Option<Vec<Value>> = operands.iter().cloned().collect();
        stack.push(match step {
            Step::Attribute(name) => event.get(name).map(ValueRef::to_value),
            Step::Constant(constant) => Some(constant.as_ref().to_value()),
            Step::Apply(Operation::Coalesce) => operands.into_iter().flatten().next(),
            Step::Apply(Operation::Missing) => Some(Value::Bool(known.is_none())),
            Step::Apply(Operation::Same) => Some(Value::Bool(is_same(operands[0].as_ref(), operands[1].as_ref()))),
            Step::Apply(operation) => known.and_then(|operands| apply(*operation, &operands)),
            Step::Check(check) => known.and_then(|operands| passes(check, &operands)).map(Value::Bool),
            Step::Index(index) => at_index(index, event),
            Step::Size(array) => elements(event, array).and_then(|elements| number(elements.len() as f64)),
            Step::Below(name) => {
                Some(Value::Bool(event.attributes().any(|(other, _)| other.starts_with(&format!("{name}.")))))
            }
            // The syntax tree has these as conditions.
            Step::Quantifier(_) | Step::Nested(_) => None,
        });
    }
    stack.pop().flatten()
}

/// Returns each element of the array in an attribute as an event, or as `None` if it gives no valid one.
pub(super) fn elements(event: &Event, attribute: &str) -> Option<Vec<Option<Event>>> {
    let elements = array_elements(event.get(attribute)?.as_str()?)?;
    Some(elements.into_iter().map(|element| element_event(element, ELEMENT)).collect())
}

fn at_index(index: &Index, event: &Event) -> Option<Value> {
    let (mut event, mut name) = (event.clone(), &index.array);
    for (position, next) in &index.path {
        let elements = elements(&event, name)?;
        let at = if *position < 0 { elements.len() as i64 + position } else { *position };
        (event, name) = (elements.into_iter().nth(at.try_into().ok()?)??, next);
    }
    event.get(name).map(ValueRef::to_value)
}

fn is_same(left: Option<&Value>, right: Option<&Value>) -> bool {
    match (left, right) {
        (Some(Value::Float(left)), Some(Value::Float(right))) if left.is_nan() => right.is_nan(),
        (Some(left), Some(right)) => compare(left.as_ref(), Comparison::Eq, right) == Some(true),
        _ => left.is_none() && right.is_none(),
    }
}

/// Evaluates a check from its literal, which the parser has validated.
fn passes(check: &Check, operands: &[Value]) -> Option<bool> {
    match (check.kind, operands) {
        (CheckKind::Matches, [Value::String(text)]) => {
            Some(regex_lite::Regex::new(&format!("^(?:{})$", check.text)).ok()?.is_match(text))
        }
        (CheckKind::Words, [Value::String(text)]) => {
            let normalised = |text: &str| {
                let mut bytes = Vec::new();
                words::normalise(text, &mut bytes);
                String::from_utf8_lossy(&bytes).into_owned()
            };
            Some(check.text.split(words::SEPARATOR).any(|term| match term.strip_suffix('*') {
                Some(stem) => normalised(text).contains(normalised(stem).trim_end()),
                None => normalised(text).contains(&normalised(term)),
            }))
        }
        (CheckKind::InCidr, [Value::String(text)]) => {
            let bits = |address: &str| match address.parse().ok()? {
                IpAddr::V4(address) => Some(format!("{:032b}", address.to_bits())),
                IpAddr::V6(address) => Some(format!("{:0128b}", address.to_bits())),
            };
            let mut parts = check.text.split('/');
            let (address, block) = (bits(text)?, bits(parts.next()?)?);
            let length = parts.next().and_then(|length| length.parse().ok()).unwrap_or(block.len());
            Some(address.len() == block.len() && address[..length] == block[..length])
        }
        (CheckKind::InPolygon, [latitude, longitude]) => {
            let (x, y) = (float(longitude)?, float(latitude)?);
            let is_in_ring = |ring: &str| {
                let numbers: Vec<f64> = ring.split(['(', ',', ' ']).filter_map(|word| word.parse().ok()).collect();
                let mut is_inside = false;
                for edge in numbers.windows(4).step_by(2) {
                    let (x1, y1, x2, y2) = (edge[0], edge[1], edge[2], edge[3]);
                    is_inside ^= (y1 > y) != (y2 > y) && x < x1 + (y - y1) * (x2 - x1) / (y2 - y1);
                }
                is_inside
            };
            let text = check.text.split_whitespace().collect::<Vec<_>>().join(" ").replace(" )", ")");
            Some(text.split("))").any(|polygon| {
                let mut rings = polygon.split(')');
                rings.next().is_some_and(is_in_ring) && !rings.any(is_in_ring)
            }))
        }
        _ => None,
    }
}

fn apply(operation: Operation, operands: &[Value]) -> Option<Value> {
    match (operation, operands) {
        (Operation::Lower, [Value::String(text)]) => Some(Value::String(text.to_lowercase())),
        (Operation::Upper, [Value::String(text)]) => Some(Value::String(text.to_uppercase())),
        (Operation::Casefold, [Value::String(text)]) => {
            Some(Value::String(text.chars().filter_map(|character| character.to_lowercase().next()).collect()))
        }
        (Operation::Subtract, [Value::Time(later), Value::Time(earlier)]) => {
            let nanoseconds = i128::from(later.0) - i128::from(earlier.0);
            let is_whole = nanoseconds % 1_000_000_000 == 0;
            number(if is_whole { (nanoseconds / 1_000_000_000) as f64 } else { nanoseconds as f64 / 1e9 })
        }
        (Operation::ToNumber, [Value::String(text)]) => spelled_number(text),
        (Operation::ToNumber, [operand]) => float(operand).map(|_| operand.clone()),
        (Operation::ToInteger, _) => match apply(Operation::ToNumber, operands)? {
            Value::Float(float) => i64::try_from(float as i128).ok().map(Value::Int),
            int => Some(int),
        },
        (Operation::Length, [Value::String(text)]) => number(text.chars().count() as f64),
        (Operation::Abs | Operation::Negate, [operand]) => {
            let is_positive = float(operand)? >= 0.0;
            let is_kept = operation == Operation::Abs && is_positive;
            if is_kept { Some(operand.clone()) } else { two(Operation::Subtract, &Value::Int(0), operand) }
        }
        (Operation::Distance, [a, b, c, d]) => distance(float(a)?, float(b)?, float(c)?, float(d)?).and_then(number),
        (_, [left, right]) => two(operation, left, right),
        _ => None,
    }
}

fn spelled_number(text: &str) -> Option<Value> {
    let words: Vec<&str> = text.split_ascii_whitespace().collect();
    let [word] = words[..] else { return None };
    let float = word.parse::<f64>().ok().filter(|float| float.abs() <= f64::MAX)?;
    Some(word.parse().map_or(Value::Float(float), Value::Int))
}

fn two(operation: Operation, left: &Value, right: &Value) -> Option<Value> {
    if matches!(operation, Operation::Divide | Operation::Remainder) && float(right)? == 0.0 {
        return None;
    }
    if let (Some(left), Some(right)) = (whole(left), whole(right)) {
        let result = match operation {
            Operation::Add => Some(left + right),
            Operation::Subtract => Some(left - right),
            Operation::Multiply => Some(left * right),
            Operation::Divide if left % right == 0 => Some(left / right),
            Operation::Remainder => Some(left % right),
            _ => None,
        };
        if let Some(result) = result.and_then(|result| i64::try_from(result).ok()) {
            return Some(Value::Int(result));
        }
    }
    let (left, right) = (float(left)?, float(right)?);
    number(match operation {
        Operation::Add => left + right,
        Operation::Subtract => left - right,
        Operation::Multiply => left * right,
        Operation::Divide => left / right,
        Operation::Remainder => left % right,
        _ => return None,
    })
}

/// Returns the value if it is a whole number that fits in 64 bits.
fn whole(value: &Value) -> Option<i128> {
    value.as_ref().as_i64().map(i128::from)
}

/// Returns the value if it is a number other than NaN.
fn float(value: &Value) -> Option<f64> {
    value.as_ref().as_f64().filter(|float| !float.is_nan())
}

fn number(float: f64) -> Option<Value> {
    (!float.is_nan()).then(|| ValueRef::Float(float).to_value())
}

/// Computes the distance from the chord between the two points. This is simple, but less precise over short distances.
fn distance(latitude: f64, longitude: f64, other_latitude: f64, other_longitude: f64) -> Option<f64> {
    if latitude.abs() > 90.0 || other_latitude.abs() > 90.0 || longitude.is_infinite() || other_longitude.is_infinite()
    {
        return None;
    }
    let point = |latitude: f64, longitude: f64| {
        let (latitude, longitude) = (latitude.to_radians(), longitude.to_radians());
        [latitude.cos() * longitude.cos(), latitude.cos() * longitude.sin(), latitude.sin()]
    };
    let (here, there) = (point(latitude, longitude), point(other_latitude, other_longitude));
    let straight: f64 = here.iter().zip(there).map(|(here, there)| (here - there).powi(2)).sum::<f64>().sqrt();
    Some(2.0 * 6_371.0 * (straight / 2.0).min(1.0).asin())
}
