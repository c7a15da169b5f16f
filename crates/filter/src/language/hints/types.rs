//! Finds a value whose type differs from the one that an atom tests, as `"21.5"` does for `price > 20`.

use super::atom::Atom;
use super::repair::Repair;
use super::sample::Sample;
use crate::formula::{ELEMENT, Operation, Step, after_variable, array_name, operands, parse_number, points};
use crate::language::suggest::as_time;
use crate::{Class, Constraint, Filter, Formula, FormulaTest, Test, Value, ValueRef, ValueSet};
use std::sync::Arc;

pub(super) fn describe(class: Class) -> &'static str {
    match class {
        Class::Bool => "a boolean",
        Class::Number => "a number",
        Class::String => "a string",
        Class::Time => "a timestamp",
    }
}

/// Returns `None` if the types fit, or if another part of `filter` tests the type that the sample has.
pub(super) fn repair(atom: &Atom, filter: &Filter, sample: &Sample) -> Option<Repair> {
    let conflict = |(subject, wanted): (Formula, ValueSet)| {
        let values = sample.values(&subject);
        let found = values.first()?.clone();
        let fits = values.iter().any(|it| has_class(&wanted, it.class())) || is_tested(filter, &subject, found.class());
        (!fits).then_some((subject, wanted, found))
    };
    let conflicts: Vec<_> = expectations(atom, sample).into_iter().filter_map(conflict).collect();
    let (subject, wanted, found) = conflicts.first().filter(|_| !sample.satisfies(atom))?;

    let classes: Vec<_> = wanted.classes().map(describe).collect();
    let mut reason = format!("{subject} is {}, not {}", describe(found.class()), classes.join(" or "));
    // Dates inside arrays cannot be converted.
    if let Some(name) = subject.as_attribute().filter(|name| after_variable(name, ELEMENT).is_none())
        && has_class(wanted, Class::Time)
        && found.as_ref().as_str().and_then(as_time).is_some()
    {
        reason += &format!(" (compare it with a string, or publish it as a timestamp, as `--time {name}` does)");
    }
    let needs_casts = conflicts.iter().all(|(_, wanted, found)| {
        has_class(wanted, Class::Number) && found.as_ref().as_str().and_then(parse_number).is_some()
    });
    let rewritten = if needs_casts {
        with_casts(atom, &Vec::from_iter(conflicts.iter().map(|(subject, ..)| subject.steps())))
    } else {
        with_converted_literals(atom, found)
    };
    let replacement = rewritten.and_then(|it| Filter::parse(&it.to_string()).ok()).map(|it| it.to_string());
    Some(Repair { reason, replacement })
}

fn has_class(values: &ValueSet, class: Class) -> bool {
    values.classes().any(|it| it == class)
}

fn of_constraint(constraint: &Constraint) -> Option<(Formula, ValueSet)> {
    let (None, Test::In(values)) = (array_name(constraint.attribute()), constraint.test()) else { return None };
    Some((Formula::new(vec![Step::Attribute(Arc::clone(constraint.attribute()))]).ok()?, values.clone()))
}

/// Returns the values that an atom reads, each with a set of the types that it needs.
fn expectations(atom: &Atom, sample: &Sample) -> Vec<(Formula, ValueSet)> {
    let test = match atom {
        Atom::Constraint(constraint) => return Vec::from_iter(of_constraint(constraint)),
        Atom::Formula(test) => test,
    };
    let mut all: Vec<_> = test.implied().iter().filter_map(of_constraint).collect();
    if test.formula().class().is_none() {
        all.push((test.formula().clone(), test.values().clone()));
    }
    all.extend(of_comparison(test.formula(), sample));
    all
}

/// In `a < b`, each side needs the type of the other. A string is the more likely mistake.
fn of_comparison(formula: &Formula, sample: &Sample) -> Option<(Formula, ValueSet)> {
    let [steps @ .., Step::Apply(Operation::Equal | Operation::Less)] = formula.steps() else { return None };
    let side = |steps: &[Step]| {
        let formula = Formula::new(steps.to_vec()).ok().filter(|it| steps.len() == 1 && it.class().is_none())?;
        Some((sample.values(&formula).first()?.class(), formula))
    };
    let [left, right] = operands(steps)[..] else { return None };
    let (left, right) = (side(left)?, side(right)?);
    let ((_, subject), (class, _)) = if right.0 == Class::String { (right, left) } else { (left, right) };
    Some((subject, ValueSet::all_of(class)))
}

/// Returns whether some alternative accepts a value of this type.
fn is_tested(filter: &Filter, subject: &Formula, class: Class) -> bool {
    filter.conjunctions().iter().any(|conjunction| {
        let test = subject.as_attribute().and_then(|name| conjunction.test(name));
        matches!(test, Some(Test::In(values)) if has_class(values, class))
            || conjunction.formulas().iter().any(|test| match test.formula().steps() {
                [Step::Nested(nested)] => is_tested(&nested.body, subject, class),
                [steps @ .., Step::Apply(last)] if last.cast_type().is_some() => {
                    class == Class::String && steps == subject.steps()
                }
                steps => steps == subject.steps() && has_class(test.values(), class),
            })
    })
}

fn with_casts(atom: &Atom, subjects: &[&[Step]]) -> Option<Atom> {
    let (formula, values) = match atom {
        Atom::Constraint(constraint) => of_constraint(constraint)?,
        Atom::Formula(test) => (test.formula().clone(), test.values().clone()),
    };
    let mut steps = Vec::new();
    for (at, step) in formula.steps().iter().enumerate() {
        steps.push(step.clone());
        if subjects.iter().any(|subject| formula.steps()[..=at].ends_with(subject)) {
            steps.push(Step::Apply(Operation::ToNumber));
        }
    }
    FormulaTest::new(Formula::new(steps).ok()?, &values).map(Atom::Formula)
}

/// Writes the literals of `=`, `<>`, `IN` or `NOT IN` in the type that the sample has.
fn with_converted_literals(atom: &Atom, found: &Value) -> Option<Atom> {
    let Atom::Constraint(constraint) = atom else { return None };
    let converted = |test: &Test| -> Option<Vec<Value>> {
        let Test::In(values) = test else { return None };
        points(values).filter(|it| !it.is_empty())?.into_iter().map(|literal| convert(literal, found)).collect()
    };
    let test = match converted(constraint.test()) {
        Some(values) => Test::one_of(values.iter().map(Value::as_ref)),
        None => Test::none_of(converted(&constraint.test().complement())?.iter().map(Value::as_ref)),
    };
    Some(Atom::Constraint(Constraint::new(Arc::clone(constraint.attribute()), test)))
}

fn convert(literal: ValueRef<'_>, found: &Value) -> Option<Value> {
    const BOOLEANS: [[&str; 2]; 4] = [["false", "true"], ["False", "True"], ["FALSE", "TRUE"], ["0", "1"]];
    Some(match (literal, found) {
        (ValueRef::String(text), Value::Int(_) | Value::Float(_)) => parse_number(text)?.to_value().to_value(),
        (ValueRef::String(text), Value::Bool(_)) => Value::Bool(text.to_ascii_lowercase().parse().ok()?),
        (ValueRef::String(text), Value::Time(_)) => Value::Time(text.parse().ok()?),
        (ValueRef::Bool(bool), Value::String(text)) => {
            BOOLEANS.iter().find(|pair| pair.contains(&text.as_str()))?[usize::from(bool)].into()
        }
        (ValueRef::Bool(bool), Value::Int(0 | 1)) => Value::Int(bool.into()),
        (ValueRef::Int(int @ (0 | 1)), Value::Bool(_)) => Value::Bool(int == 1),
        _ => return None,
    })
}
