//! Expresses conditions that the canonical form cannot hold by others that it can, so that they need no new encoding.

use super::condition::Condition;
use super::expression::Operator;
use crate::Comparison::{Ge, Lt};
use crate::formula::{Area, Band, Check, CheckKind, Formula, Step, operands};
use crate::{LimitExceeded, Value};
use std::sync::Arc;

/// Returns the condition that the position which `steps` compute is inside an area, or outside it.
pub(super) fn area(area: &Area, steps: &[Step], is_inside: bool) -> Result<Condition, LimitExceeded> {
    let join = |is_any: bool, parts| if is_any { Condition::Or(parts) } else { Condition::And(parts) };
    let mut polygons = Vec::new();
    for polygon in &area.polygons {
        let mut rings = Vec::new();
        for (number, bands) in polygon.iter().enumerate() {
            let bands = bands.iter().map(|it| band(it, steps, is_inside == (number == 0)));
            rings.push(Condition::Or(bands.collect::<Result<_, _>>()?));
        }
        polygons.push(join(!is_inside, rings));
    }
    Ok(join(is_inside, polygons))
}

fn band(Band { latitudes, ring }: &Band, steps: &[Step], is_inside: bool) -> Result<Condition, LimitExceeded> {
    let test = Condition::Holds(Formula::new([steps, &[Step::Check(Arc::clone(ring))]].concat())?);
    let mut all = vec![if is_inside { test } else { Condition::Not(Box::new(test)) }];
    for (comparison, end) in [(Ge, latitudes.start), (Lt, latitudes.end)].into_iter().filter(|it| it.1.is_finite()) {
        let formula = Formula::new(operands(steps)[0].to_vec())?;
        all.push(Condition::Computed { formula, operator: Operator::Compare(comparison, Value::Float(end)) });
    }
    Ok(Condition::And(all))
}

/// Splits a regular expression that only repeats one class of characters, such as `.{1,280}`, into one without the
/// count and a test of the length.
pub(super) fn counted_class(regex: &str) -> Option<(Check, Operator)> {
    let (head, counts) = regex.strip_suffix('$').unwrap_or(regex).strip_suffix('}')?.rsplit_once('{')?;
    let class = ["(?s)", "(?i)", "^"].iter().fold(head, |rest, start| rest.strip_prefix(start).unwrap_or(rest));
    let is_class = match class.as_bytes() {
        [b'.'] | [b'\\', b'd' | b'D' | b's' | b'S' | b'w' | b'W'] => true,
        [b'[', members @ .., b']'] => !members.contains(&b']'),
        _ => false,
    };
    let count = |text: &str| text.parse::<u32>().ok().filter(|_| !text.starts_with('+')).map(i64::from);
    let length = match counts.split_once(',').unwrap_or((counts, counts)) {
        (least, "") => Operator::Compare(Ge, count(least)?.into()),
        (least, most) if count(least)? <= count(most)? => Operator::Between(count(least)?.into(), count(most)?.into()),
        _ => return None,
    };
    Some((Check::new(CheckKind::Matches, &format!("{head}*")).ok().filter(|_| is_class)?, length))
}
