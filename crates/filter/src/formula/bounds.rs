//! Bounds: constraints on single attributes that follow from a formula test, for indexes and announcements.
//!
//! Bounds are derived when they are needed. They are not part of the canonical form or of its encoding, so they can be
//! improved without making stored filters unreadable.

use super::array::{ARRAY_SUFFIX, ELEMENT};
use super::check::Compiled;
use super::distance::{latitude_reach, longitude_reach};
use super::{Constant, FormulaTest, Operation, Step};
use crate::{Conjunction, Constraint, Filter, Limit, Test, ValueRef, ValueSet};
use enroute_tables::Order;
use std::net::IpAddr;
use std::sync::Arc;

/// Maximum number of alternative substrings for one quantifier.
const MAX_NEEDLES: usize = 16;
/// Longer substrings are truncated to this length.
const MAX_NEEDLE_BYTES: usize = 256;
/// Whole numbers below this magnitude are written without an exponent, even if they are floats.
const MAX_NEEDLE_NUMBER: u64 = 10_u64.pow(15);
/// A bound is skipped if its attribute would have more patterns than this. Alternatives multiply under AND.
const MAX_PATTERNS_PER_ATTRIBUTE: usize = 64;

impl Conjunction {
    /// Returns a conjunction that matches the same events, with the [bounds](FormulaTest::bounds) of its expression
    /// tests added to its constraints. Bounds that would exceed a limit or contradict a constraint are omitted.
    #[must_use]
    pub fn with_bounds(&self) -> Conjunction {
        let mut bounded = self.clone();
        if self.formulas().is_empty() {
            return bounded;
        }
        for bound in self.formulas().iter().flat_map(FormulaTest::bounds) {
            if let (Some(Test::In(known)), Test::In(added)) = (bounded.test(bound.attribute()), bound.test()) {
                let (known, added) = (known.strings(), added.strings());
                let patterns =
                    known.terms().len() * added.pattern_count() + added.terms().len() * known.pattern_count();
                if patterns > MAX_PATTERNS_PER_ATTRIBUTE {
                    continue;
                }
            }
            if let Some(tighter) = Conjunction::new([bound]).and_then(|bound| bounded.and(&bound)) {
                bounded = tighter;
            }
        }
        let fits = || {
            bounded.pattern_count() <= Limit::Patterns.default_maximum()
                && bounded.max_encoded_len() <= Limit::FilterBytes.default_maximum()
        };
        if bounded == *self || fits() { bounded } else { self.clone() }
    }
}

impl FormulaTest {
    /// Returns constraints that every passing event satisfies, beyond the types of the attributes:
    ///
    /// | test | bound |
    /// | --- | --- |
    /// | `'rush' IN tags` | `tags[] CONTAINS '"rush"'` |
    /// | `ANY(i IN items WHERE i.sku = 'A')` | `items[] CONTAINS 'sku":"A"'` |
    /// | `IN_CIDR` with an IPv4 block | a `PREFIX` of up to three octets |
    /// | `IN_POLYGON` | the bounding box |
    /// | a maximum `DISTANCE` from a fixed point | ranges of latitude and longitude |
    pub fn bounds(&self) -> Vec<Constraint> {
        use Step::{Apply, Attribute};
        let bound = |name: &Arc<str>, test| Constraint::new(Arc::clone(name), test);
        match self.formula().steps() {
            [Step::Quantifier(quantifier)] if !quantifier.needles.is_empty() => {
                let tests: Vec<_> = quantifier.needles.iter().map(|needle| Test::contains(needle)).collect();
                let any = Test::union_of(&tests.iter().collect::<Vec<_>>());
                any.map(|test| bound(&quantifier.array, test)).into_iter().collect()
            }
            [operands @ .., Step::Check(check)] if !self.values().bools().contains(false) => {
                match (operands, &check.compiled) {
                    ([Attribute(name)], Compiled::Block { address: IpAddr::V4(address), prefix_bits: bits @ 8.. }) => {
                        let octets = address.octets().into_iter().take((*bits as usize / 8).min(3));
                        let prefix: String = octets.map(|octet| format!("{octet}.")).collect();
                        vec![bound(name, Test::prefix(&prefix))]
                    }
                    ([Attribute(latitude), Attribute(longitude)], Compiled::Polygon(polygon)) => {
                        let side = |axis: usize| Test::between(polygon.least[axis], polygon.greatest[axis]);
                        vec![bound(latitude, side(1)), bound(longitude, side(0))]
                    }
                    _ => Vec::new(),
                }
            }
            [Attribute(latitude), Attribute(longitude), north, east, Apply(Operation::Distance)]
            | [north, east, Attribute(latitude), Attribute(longitude), Apply(Operation::Distance)] => {
                let (Step::Constant(Constant::Number(north)), Step::Constant(Constant::Number(east))) = (north, east)
                else {
                    return Vec::new();
                };
                let Some(reach) = self.max_distance().and_then(latitude_reach) else { return Vec::new() };
                let north = north.to_f64_rounded();
                let mut bounds = vec![bound(latitude, Test::between(north - reach, north + reach))];
                bounds.extend(longitudes(north, east.to_f64_rounded(), reach).map(|test| bound(longitude, test)));
                bounds
            }
            _ => Vec::new(),
        }
    }

    /// Returns the greatest number that passes.
    pub(super) fn max_distance(&self) -> Option<f64> {
        self.values().numbers().intervals().last().map(|(_, greatest)| greatest.to_f64_rounded())
    }
}

/// Returns the longitudes of a circle with a radius of `reach` degrees, or `None` if it may have any.
///
/// Longitudes repeat every 360 degrees and events may use any of the equivalent values, so the test admits everything
/// from the previous and from the next repetition outwards. That also covers a circle across the antimeridian.
fn longitudes(latitude: f64, longitude: f64, reach: f64) -> Option<Test> {
    let width = longitude_reach(latitude, reach).filter(|_| longitude.abs() <= 360.0)?;
    let centre = if longitude.abs() > 180.0 { longitude - 360.0_f64.copysign(longitude) } else { longitude };
    Test::union_of(&[
        &Test::between(f64::NEG_INFINITY, centre + width - 360.0),
        &Test::between(centre - width, centre + width),
        &Test::between(centre - width + 360.0, f64::INFINITY),
    ])
}

/// Returns substrings of which the compact JSON of an element has at least one if the element matches `body`.
///
/// Each conjunction contributes one equality, list of values or inner `ANY`: the one whose shortest substring is
/// longest, since that is likely to be the most selective.
pub(super) fn needles(body: &Filter) -> Option<Vec<String>> {
    let mut all = Vec::new();
    for conjunction in body.conjunctions() {
        let inner = conjunction.formulas().iter().filter_map(|test| match test.formula().steps() {
            [Step::Quantifier(inner)] if !inner.needles.is_empty() => Some(inner.needles.clone()),
            _ => None,
        });
        let candidates = conjunction.constraints().iter().filter_map(constraint_needles).chain(inner);
        all.extend(candidates.rev().max_by_key(|needles| needles.iter().map(String::len).min())?);
    }
    all.order();
    all.dedup();
    (all.len() <= MAX_NEEDLES).then_some(all)
}

fn constraint_needles(constraint: &Constraint) -> Option<Vec<String>> {
    let (name, Test::In(set)) = (&**constraint.attribute(), constraint.test()) else { return None };
    if name.ends_with(ARRAY_SUFFIX) {
        return None;
    }
    // A key may contain dots, so only the last segment is known to precede the value, and without its opening quote.
    let key = match name {
        ELEMENT => String::new(),
        _ => format!("{}:", &serde_json::to_string(name.rsplit('.').next()?).ok()?[1..]),
    };
    let needle = |value: ValueRef<'_>| {
        let mut needle = key.clone() + &spelling(value)?;
        needle.truncate(needle.floor_char_boundary(MAX_NEEDLE_BYTES));
        Some(needle)
    };
    points(set).filter(|values| values.len() <= MAX_NEEDLES)?.into_iter().map(needle).collect()
}

/// Returns the text with which a value starts in compact JSON. Returns `None` for a number that may be written in
/// several ways, such as `-0.0` or `1e15`.
pub(super) fn spelling(value: ValueRef<'_>) -> Option<String> {
    match value {
        ValueRef::Bool(_) | ValueRef::String(_) => serde_json::to_string(&value).ok(),
        _ => {
            value.as_i64().filter(|int| (1..MAX_NEEDLE_NUMBER).contains(&int.unsigned_abs())).map(|int| int.to_string())
        }
    }
}

/// Returns the values of a set that consists of single booleans, numbers and strings.
pub(super) fn points(set: &ValueSet) -> Option<Vec<ValueRef<'_>>> {
    if set.has_patterns() || !set.times().is_empty() {
        return None;
    }
    let bools = [false, true].into_iter().filter(|bool| set.bools().contains(*bool));
    let numbers = set.numbers().intervals().map(|(first, last)| (first == last).then(|| first.to_value()));
    let strings = set.strings().intervals.iter().map(|one| one.is_point().then_some(ValueRef::String(&one.start)));
    bools.map(|bool| Some(ValueRef::Bool(bool))).chain(numbers).chain(strings).collect()
}
