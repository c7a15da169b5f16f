//! A simple evaluator for formulas: the reference that the optimised evaluation is tested against.

use crate::formula::{Formula, Operation, Step};
use crate::{Event, Value, ValueRef};

/// Evaluates a formula for an event. Returns `None` if the value is unknown.
pub(super) fn evaluate(formula: &Formula, event: &Event) -> Option<Value> {
    let mut stack: Vec<Value> = Vec::new();
    for step in formula.steps() {
        let value = match step {
            Step::Attribute(name) => event.get(name)?.to_value(),
            Step::Constant(constant) => constant.as_ref().to_value(),
            Step::Apply(operation) => {
                let operands = stack.split_off(stack.len() - operation.arity());
                apply(*operation, &operands)?
            }
        };
        stack.push(value);
    }
    stack.pop()
}

fn apply(operation: Operation, operands: &[Value]) -> Option<Value> {
    match (operation, operands) {
        (Operation::Lower, [Value::String(text)]) => Some(Value::String(text.to_lowercase())),
        (Operation::Upper, [Value::String(text)]) => Some(Value::String(text.to_uppercase())),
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
