//! Bounds: conditions on single values that follow from a formula test, for indexes and announcements.
//!
//! Bounds are derived when they are needed. They are not part of the canonical form or of its encoding, so they can be
//! improved without making stored filters unreadable.

use super::array::{ARRAY_SUFFIX, ELEMENT, Quantifier, Quantity};
use super::check::{Check, Compiled};
use super::distance::{latitude_reach, longitude_reach, wrapped};
use super::regex::{Widened, widen};
use super::{Constant, Formula, FormulaTest, Operation, Step, address};
use crate::keys::{is_computed_equality, string_literals};
use crate::{Conjunction, Constraint, Filter, Limit, Test, ValueRef, ValueSet};
use enroute_collections::Order;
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

/// The steps of an attribute or of a computed value, and a test that this value must pass.
type Bound = (Vec<Step>, Test);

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
    /// | `ANY(t IN tags WHERE t PREFIX 'team/')` | `tags[] CONTAINS 'team/'` |
    /// | `code MATCHES 'ERR-[0-9]+-disk'` | `code LIKE 'ERR-%-disk'` |
    /// | `IN_CIDR` with an IPv4 block | a `PREFIX` of up to three octets |
    /// | `COALESCE(price, 0) > 5` | `price > 5` |
    /// | `IN_POLYGON` | the bounding box |
    /// | a maximum `DISTANCE` from a fixed point | ranges of latitude and longitude |
    /// | the nested filter `a = 1 AND b OR a = 2 AND c` | `a IN (1, 2)` |
    pub fn bounds(&self) -> Vec<Constraint> {
        let constraint = |(source, test): Bound| match &source[..] {
            [Step::Attribute(name)] => Some(Constraint::new(Arc::clone(name), test)),
            _ => None,
        };
        self.all_bounds().into_iter().filter_map(constraint).collect()
    }

    /// Like [`FormulaTest::bounds`], but returns the bounds on computed values, such as `point[0]`, folded text or a
    /// parsed address. Many tests share such a value, so an index can compute it once for each event.
    ///
    /// This method is internal to Enroute. Its results must not be encoded.
    #[doc(hidden)]
    pub fn derived_bounds(&self) -> Vec<FormulaTest> {
        let derived = |(source, test): Bound| {
            let source = Formula::new(source).ok().filter(|it| it.as_attribute().is_none() && !it.is_constant())?;
            if let Test::In(values) = test { FormulaTest::new(source, &values) } else { None }
        };
        self.all_bounds().into_iter().filter_map(derived).collect()
    }

    /// Returns those among this test and its derived bounds that are on a *simple value*: an array element, or a value
    /// that one function computes from an attribute or an element. Its cost is linear in the size of the attribute. The
    /// result of one operator or `COALESCE` also counts, if the test lists its values.
    ///
    /// This method is internal to Enroute. Its results must not be encoded.
    #[doc(hidden)]
    pub fn simple_bounds(&self) -> Vec<FormulaTest> {
        if self.is_on_simple_value() {
            return vec![self.clone()];
        }
        self.derived_bounds().into_iter().filter(FormulaTest::is_on_simple_value).collect()
    }

    /// See [`FormulaTest::simple_bounds`]. This method is internal to Enroute.
    #[doc(hidden)]
    pub fn is_on_simple_value(&self) -> bool {
        use Operation::{Address, Casefold, Longitude, Lower, ToInteger, ToNumber, Upper};
        if let [Step::Attribute(_), Step::Attribute(_) | Step::Constant(_), Step::Apply(_)] = self.formula().steps() {
            return is_computed_equality(self);
        }
        matches!(
            self.formula().steps(),
            [Step::Index(_)]
                | [
                    Step::Attribute(_) | Step::Index(_),
                    Step::Apply(Address | Casefold | Longitude | Lower | Upper | ToNumber | ToInteger)
                ]
        )
    }

    fn all_bounds(&self) -> Vec<Bound> {
        let bounds = match self.formula().steps() {
            [Step::Quantifier(quantifier)] => quantifier_bound(quantifier).map(|bound| vec![bound]),
            [Step::Nested(nested)] => Some(common_bounds(&nested.body)),
            [steps @ .., Step::Check(check)] if !self.values().bools().contains(false) => check_bounds(check, steps),
            [steps @ .., Step::Apply(Operation::Distance)] => self.distance_bounds(steps),
            [source @ Step::Attribute(_), Step::Constant(default), Step::Apply(Operation::Coalesce)]
                if !self.values().contains(default.as_ref()) =>
            {
                Some(vec![(vec![source.clone()], Test::In(self.values().clone()))])
            }
            _ => None,
        };
        bounds.unwrap_or_default()
    }

    fn distance_bounds(&self, steps: &[Step]) -> Option<Vec<Bound>> {
        use {Constant::Number, Step::Constant as Fixed};
        let ([latitude, longitude, [Fixed(Number(north))], [Fixed(Number(east))]]
        | [[Fixed(Number(north))], [Fixed(Number(east))], latitude, longitude]) = operands(steps)[..]
        else {
            return None;
        };
        let (north, reach) = (north.to_f64_rounded(), latitude_reach(self.max_distance()?)?);
        let mut bounds = vec![(latitude.to_vec(), Test::between(north - reach, north + reach))];
        let east = east.to_f64_rounded();
        if let Some(width) = longitude_reach(north, reach).filter(|_| east.abs() <= 360.0) {
            let (west, east) = (wrapped(east) - width, wrapped(east) + width);
            if let [Step::Attribute(_)] = longitude {
                bounds.push((longitude.to_vec(), longitudes(west, east)?));
            }
            bounds.push(([longitude, &[Step::Apply(Operation::Longitude)]].concat(), wrapped_longitudes(west, east)));
        }
        Some(bounds)
    }

    /// Returns the greatest number that passes.
    pub(super) fn max_distance(&self) -> Option<f64> {
        self.values().numbers().intervals().last().map(|(_, greatest)| greatest.to_f64_rounded())
    }
}

/// Splits steps that leave several values on the stack into the steps of each value.
pub(crate) fn operands(steps: &[Step]) -> Vec<&[Step]> {
    let mut starts = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        // A result starts where its first operand does.
        starts.push(index);
        starts.truncate(starts.len() - step.arity());
    }
    starts.push(steps.len());
    starts.windows(2).map(|ends| &steps[ends[0]..ends[1]]).collect()
}

/// Returns the bounds of a check that is true. `steps` compute its operands.
fn check_bounds(check: &Check, steps: &[Step]) -> Option<Vec<Bound>> {
    let applied = |operation| [steps, &[Step::Apply(operation)]].concat();
    match &check.compiled {
        Compiled::Regex(_) => {
            let Widened { strings, is_folded } = widen(&check.text)?;
            let source = if is_folded { applied(Operation::Casefold) } else { steps.to_vec() };
            Some(vec![(source, Test::In(strings.into()))])
        }
        &Compiled::Block { address, prefix_bits } => {
            let mut bounds = Vec::new();
            if let (IpAddr::V4(address), 8..) = (address, prefix_bits) {
                let octets = address.octets().into_iter().take((prefix_bits as usize / 8).min(3));
                let prefix: String = octets.map(|octet| format!("{octet}.")).collect();
                bounds.push((steps.to_vec(), Test::prefix(&prefix)));
            }
            // Parsing is needless where the prefix of the text is as selective.
            if !matches!((address, prefix_bits), (IpAddr::V4(_), 8 | 16 | 24)) {
                bounds.push((applied(Operation::Address), address::block(address, prefix_bits)));
            }
            Some(bounds)
        }
        Compiled::Area(_) | Compiled::Words(_) => None,
        Compiled::Polygon(polygon) => {
            let [latitude, longitude] = operands(steps)[..] else { return None };
            let side = |axis: usize| Test::between(polygon.least[axis], polygon.greatest[axis]);
            Some(vec![(latitude.to_vec(), side(1)), (longitude.to_vec(), side(0))])
        }
    }
}

/// Returns a bound for each attribute that all alternatives of a filter require.
fn common_bounds(body: &Filter) -> Vec<Bound> {
    let alternatives: Vec<_> = body.conjunctions().iter().map(Conjunction::with_bounds).collect();
    let bound = |name: &Arc<str>| {
        let tests: Vec<&Test> = alternatives.iter().map(|it| it.test(name)).collect::<Option<_>>()?;
        let patterns =
            tests.iter().map(|test| if let Test::In(set) = test { set.strings().pattern_count() } else { 0 });
        if tests.contains(&&Test::Absent) || patterns.sum::<usize>() > MAX_PATTERNS_PER_ATTRIBUTE {
            return None;
        }
        Some((vec![Step::Attribute(Arc::clone(name))], Test::union_of(&tests)?))
    };
    alternatives
        .iter()
        .take(1)
        .flat_map(Conjunction::constraints)
        .map(Constraint::attribute)
        .filter_map(bound)
        .collect()
}

fn quantifier_bound(quantifier: &Quantifier) -> Option<Bound> {
    let substrings = match quantifier.quantity {
        Quantity::All => return None,
        Quantity::Any if quantifier.needles.is_empty() => &string_parts(&quantifier.body)?,
        Quantity::Any => &quantifier.needles,
    };
    let tests: Vec<_> = substrings.iter().map(|text| Test::contains(text)).collect();
    Some((vec![Step::Attribute(Arc::clone(&quantifier.array))], Test::union_of(&tests.iter().collect::<Vec<_>>())?))
}

/// Like [`needles`], but from the prefixes and patterns of strings. Evaluation does not look for these, so they leave
/// out the keys of objects, which may be spelled in several ways.
fn string_parts(body: &Filter) -> Option<Vec<String>> {
    let longest = |literals: &Vec<String>| {
        let quoted = spelling(ValueRef::String(literals.iter().max_by_key(|literal| literal.len())?))?;
        Some(quoted[1..quoted.floor_char_boundary(MAX_NEEDLE_BYTES.min(quoted.len() - 1))].to_owned())
    };
    let parts = |constraint: &Constraint| match constraint.test() {
        Test::In(set) if !constraint.attribute().ends_with(ARRAY_SUFFIX) => {
            string_literals(set)?.iter().map(longest).collect::<Option<Vec<_>>>()
        }
        Test::In(_) | Test::Absent | Test::Present => None,
    };
    let mut all = Vec::new();
    for conjunction in body.conjunctions() {
        let candidates = conjunction.constraints().iter().filter_map(parts);
        all.extend(candidates.max_by_key(|parts| parts.iter().map(String::len).min())?);
    }
    (all.len() <= MAX_NEEDLES).then_some(all)
}

/// Returns the longitudes of a circle that extends from `west` to `east`.
///
/// Longitudes repeat every 360 degrees and events may use any of the equivalent values, so the test admits everything
/// from the previous and from the next repetition outwards. That also covers a circle across the antimeridian.
fn longitudes(west: f64, east: f64) -> Option<Test> {
    Test::union_of(&[
        &Test::between(f64::NEG_INFINITY, east - 360.0),
        &Test::between(west, east),
        &Test::between(west + 360.0, f64::INFINITY),
    ])
}

/// Like [`longitudes`], for values from -180 to 180. Away from the antimeridian, this is one range and so can be a key.
fn wrapped_longitudes(west: f64, east: f64) -> Test {
    if west <= -180.0 {
        Test::not_between(east, west + 360.0)
    } else if east >= 180.0 {
        Test::not_between(east - 360.0, west)
    } else {
        Test::between(west, east)
    }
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
pub(crate) fn points(set: &ValueSet) -> Option<Vec<ValueRef<'_>>> {
    if set.has_patterns() || !set.times().is_empty() {
        return None;
    }
    let bools = [false, true].into_iter().filter(|bool| set.bools().contains(*bool));
    let numbers = set.numbers().intervals().map(|(first, last)| (first == last).then(|| first.to_value()));
    let strings = set.strings().intervals.iter().map(|one| one.is_point().then_some(ValueRef::String(&one.start)));
    bools.map(|bool| Some(ValueRef::Bool(bool))).chain(numbers).chain(strings).collect()
}
