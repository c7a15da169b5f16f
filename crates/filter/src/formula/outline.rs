//! Batch evaluation of numeric tests that differ only in their constants, for indexes that hold many of them.
//!
//! A batch is evaluated in floats with SIMD instructions, which is exact while no value is large enough for an integer
//! to be rounded. If a value is that large, or a result is undefined, each test is evaluated separately with
//! [`Number`]s.

use super::distance::distance;
use super::{Constant, FormulaTest, Operation, Step};
use crate::{Number, ValueRef};
use std::ops::Range;
use std::sync::Arc;

/// Maximum number of intermediate results in an outline.
const MAX_STACK_DEPTH: usize = 4;
/// Number of tests in a full batch.
const WIDE_LANES: usize = 64;
/// Narrower batches, which are cheaper when there are only a few tests.
const MEDIUM_LANES: usize = 16;
const NARROW_LANES: usize = 4;
/// Integers up to this magnitude are exact as floats.
pub(super) const MAX_EXACT_INTEGER: f64 = (1_u64 << 53) as f64;

/// The shape of expression tests with their constants removed, such as `price * _ > qty + _`. Tests that share an
/// outline can be evaluated as a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Outline {
    parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Part {
    Attribute(Arc<str>),
    /// The next constant.
    Constant,
    /// An arithmetic operation.
    Apply(Operation),
    /// Compares the two results for equality or less-than. The flag is the required outcome.
    Compare(Operation, bool),
}

/// The constants of several tests that share an [`Outline`], stored by column.
#[derive(Clone, Copy, Debug)]
pub struct Constants<'a> {
    /// The first constant of every test, then the second constant of every test, and so on.
    pub columns: &'a [f64],
    /// The stride from one column to the next.
    pub room: usize,
    /// The number of tests.
    pub count: usize,
    /// An upper bound on the absolute value of the constants.
    pub largest: f64,
    /// A bit mask over the first columns, set where every test has the same constant.
    pub alike: u64,
}

/// A reusable buffer for intermediate results. It allocates on first use.
#[derive(Clone, Debug, Default)]
pub struct OutlineScratch(Vec<[f64; WIDE_LANES]>);

/// Steps that leave two numbers, the operator that compares them, and the required outcome.
type Comparison = (Vec<Step>, Operation, bool);

impl FormulaTest {
    /// Splits the test into its outline and its constants. Returns `None` if the test has no constants, is not purely
    /// numeric, needs many intermediate results, or accepts a set of values that is neither an interval nor the
    /// complement of a point.
    pub fn outline(&self) -> Option<(Outline, Vec<f64>)> {
        let (mut parts, mut constants) = (Vec::new(), Vec::new());
        for (steps, operation, holds) in self.comparisons()? {
            let mut height = 0;
            for step in steps {
                height += 1;
                parts.push(match step {
                    Step::Attribute(name) => Part::Attribute(name),
                    Step::Constant(Constant::Number(number)) => {
                        constants.push(exact(number)?);
                        Part::Constant
                    }
                    Step::Apply(operation) if operation.is_numeric() => {
                        height -= operation.arity();
                        Part::Apply(operation)
                    }
                    _ => return None,
                });
                if height > MAX_STACK_DEPTH {
                    return None;
                }
            }
            parts.push(Part::Compare(operation, holds));
        }
        (!constants.is_empty()).then_some((Outline { parts }, constants))
    }

    fn comparisons(&self) -> Option<Vec<Comparison>> {
        let (steps, bools) = (self.formula().steps(), self.values().bools());
        if let [steps @ .., Step::Apply(last @ (Operation::Equal | Operation::Less))] = steps {
            // Two bare attributes may also hold non-numeric values.
            let is_of_numbers = steps.len() > 2 && bools.contains(true) != bools.contains(false);
            return is_of_numbers.then(|| vec![(steps.to_vec(), *last, bools.contains(true))]);
        }
        let compare = |number, operation, holds| {
            let constant = Step::Constant(Constant::Number(number));
            (steps.iter().cloned().chain([constant]).collect(), operation, holds)
        };
        let mut intervals = self.values().numbers().intervals();
        match (intervals.next()?, intervals.next(), intervals.next()) {
            ((least, greatest), None, _) if least == greatest => Some(vec![compare(least, Operation::Equal, true)]),
            ((least, greatest), None, _) => {
                let beyond = greatest.successor().map(|beyond| compare(beyond, Operation::Less, true));
                // At least one comparison is needed, so that an undefined result fails the test.
                let is_bound = least > Number::MIN || beyond.is_none();
                let within = is_bound.then(|| compare(least, Operation::Less, false));
                Some(within.into_iter().chain(beyond).collect())
            }
            ((least, below), Some((above, greatest)), None) => {
                let point = below.successor()?;
                let is_rest = (least, Some(above), greatest) == (Number::MIN, point.successor(), Number::MAX);
                is_rest.then(|| vec![compare(point, Operation::Equal, false)])
            }
            _ => None,
        }
    }
}

/// Converts to a float, if that is exact.
fn exact(number: Number) -> Option<f64> {
    match number.to_value() {
        ValueRef::Int(int) if int.unsigned_abs() <= MAX_EXACT_INTEGER as u64 => Some(int as f64),
        ValueRef::Float(float) => Some(float),
        _ => None,
    }
}

impl Outline {
    /// Appends another outline, so that both tests must pass. Its constants follow the existing ones.
    pub fn and(&mut self, other: Outline) {
        self.parts.extend(other.parts);
    }

    /// Iterates over the attributes, with repetitions.
    pub fn attributes(&self) -> impl Iterator<Item = &Arc<str>> {
        self.parts.iter().filter_map(|part| if let Part::Attribute(name) = part { Some(name) } else { None })
    }

    /// Iterates over the indexes `i` in [`Outline::attributes`] for which attribute `i + 1` is subtracted from
    /// attribute `i`. An outline computes only with numbers. If both attributes are times, supply [their
    /// difference](crate::Timestamp::seconds_since) as the first number and zero as the second.
    pub fn differences(&self) -> impl Iterator<Item = usize> {
        let attributes = (0..self.parts.len()).filter(|at| matches!(self.parts[*at], Part::Attribute(_)));
        attributes.enumerate().filter_map(|(index, at)| {
            matches!(self.parts[at + 1..], [Part::Attribute(_), Part::Apply(Operation::Subtract), ..]).then_some(index)
        })
    }

    /// Returns a bit mask of the constants that can serve as a sort key: if tests differ only in such a constant and
    /// are sorted by it, the passing tests are contiguous. The mask is empty for 64 or more constants.
    pub fn ordering(&self) -> u64 {
        // For each intermediate result, a bit mask of the constants it depends on.
        let mut results = Vec::new();
        let mut next = 0;
        let mut unordered = 0;
        for part in &self.parts {
            let arity = match part {
                Part::Attribute(_) | Part::Constant => 0,
                Part::Apply(operation) => operation.arity(),
                Part::Compare(..) => 2,
            };
            let operands = results.split_off(results.len() - arity);
            let all = operands.iter().fold(0, |all, operand| all | operand);
            unordered |= match part {
                Part::Attribute(_) | Part::Constant | Part::Compare(Operation::Less, _) => 0,
                Part::Apply(Operation::Negate | Operation::Add | Operation::Subtract | Operation::Multiply) => 0,
                Part::Apply(Operation::Divide) => operands[1],
                Part::Apply(_) | Part::Compare(..) => all,
            };
            if let Part::Constant = part {
                results.push(1_u64.checked_shl(next).unwrap_or(0));
                next += 1;
            } else if !matches!(part, Part::Compare(..)) {
                results.push(all);
            }
        }
        1_u64.checked_shl(next).map_or(0, |end| !unordered & (end - 1))
    }

    /// Finds the passing tests among tests that differ in one constant and are [sorted](Outline::ordering) by it.
    /// Returns `None` if one of them may need exact evaluation.
    #[inline]
    pub fn passing_in_order(
        &self,
        number_of: impl Fn(usize) -> Option<Number> + Copy,
        constants: Constants<'_>,
    ) -> Option<Range<usize>> {
        let constants_of = |place: usize| constants.columns[place..].iter().step_by(constants.room).copied();
        let last = constants.count.checked_sub(1)?;
        let first_passes = self.passes_in_floats(number_of, constants_of(0))?;
        // The tests in between cannot have larger intermediate results than the two ends.
        let last_passes = self.passes_in_floats(number_of, constants_of(last))?;
        if first_passes == last_passes {
            return Some(0..if first_passes { constants.count } else { 0 });
        }
        let (mut like_first, mut like_last) = (0, last);
        while like_last - like_first > 1 {
            let middle = like_first.midpoint(like_last);
            let side = if self.passes(number_of, constants_of(middle)) == first_passes {
                &mut like_first
            } else {
                &mut like_last
            };
            *side = middle;
        }
        Some(if first_passes { 0..like_last } else { like_last..constants.count })
    }

    /// Reports the passing tests in batches of up to 64, as the index of the first test and one bit per test.
    /// `number_of` returns the event's value for an attribute, given its index in [`Outline::attributes`].
    #[inline(always)]
    pub fn passing(
        &self,
        number_of: impl Fn(usize) -> Option<Number> + Copy,
        constants: Constants<'_>,
        room: &mut OutlineScratch,
        mut found: impl FnMut(usize, u64),
    ) {
        match constants.count {
            0 => {}
            1 => found(0, self.passes(number_of, constants.columns.iter().step_by(constants.room).copied()).into()),
            2..=NARROW_LANES => found(0, self.evaluate_batch(&mut results::<NARROW_LANES>(room), number_of, constants)),
            count if count <= MEDIUM_LANES => {
                found(0, self.evaluate_batch(&mut results::<MEDIUM_LANES>(room), number_of, constants))
            }
            _ => {
                let mut results = results::<WIDE_LANES>(room);
                for from in (0..constants.count).step_by(WIDE_LANES) {
                    let (columns, count) = (&constants.columns[from..], WIDE_LANES.min(constants.count - from));
                    let some = Constants { columns, count, ..constants };
                    found(from, self.evaluate_batch(&mut results, number_of, some));
                }
            }
        }
    }

    /// Evaluates up to `LANES` tests and returns one bit per passing test. Falls back to exact evaluation if necessary.
    #[inline(always)]
    fn evaluate_batch<'a, const LANES: usize>(
        &self,
        results: &mut [LaneValues<'a, '_, LANES>; MAX_STACK_DEPTH],
        number_of: impl Fn(usize) -> Option<Number> + Copy,
        constants: Constants<'a>,
    ) -> u64 {
        if let Some(passing) = self.evaluate_in_floats(results, number_of, constants) {
            return passing & u64::MAX >> (WIDE_LANES - constants.count);
        }
        let passes =
            |lane: &usize| self.passes(number_of, constants.columns[*lane..].iter().step_by(constants.room).copied());
        (0..constants.count).filter(passes).fold(0, |bits, lane| bits | 1 << lane)
    }

    /// Evaluates a batch in floats and returns one bit per passing lane, or `None` if the result may be inexact.
    #[inline(always)]
    fn evaluate_in_floats<'a, const LANES: usize>(
        &self,
        results: &mut [LaneValues<'a, '_, LANES>; MAX_STACK_DEPTH],
        number_of: impl Fn(usize) -> Option<Number> + Copy,
        constants: Constants<'a>,
    ) -> Option<u64> {
        let mut columns = constants.columns.chunks(constants.room).enumerate();
        let mut passing = u64::MAX;
        let mut height = 0;
        let mut attributes = 0;
        for part in &self.parts {
            match part {
                Part::Attribute(_) => {
                    let number = exact(number_of(attributes)?)?;
                    attributes += 1;
                    (results[height].lanes, results[height].largest) = (Lanes::One(number), number.abs());
                    height += 1;
                }
                Part::Constant => {
                    let (place, column) = columns.next()?;
                    if place < 64 && constants.alike >> place & 1 == 1 {
                        (results[height].lanes, results[height].largest) = (Lanes::One(column[0]), column[0].abs());
                    } else {
                        results[height].set_column(column, constants.largest);
                    }
                    height += 1;
                }
                Part::Apply(operation) => {
                    height -= operation.arity();
                    // The comparison is strict because a slightly larger value may have been rounded down to the bound.
                    let is_exact = apply(*operation, &mut results[height..], constants.count) < MAX_EXACT_INTEGER;
                    if !is_exact {
                        return None;
                    }
                    height += 1;
                }
                Part::Compare(operation, holds) => {
                    let [first, second, ..] = &*results;
                    let bits = match operation {
                        Operation::Equal => first.compare(second, |first, second| first == second),
                        _ => first.compare(second, |first, second| first < second),
                    };
                    passing &= if *holds { bits } else { !bits };
                    height = 0;
                }
            }
        }
        Some(passing)
    }

    /// Returns whether a single test with these constants passes.
    #[inline]
    pub fn passes(
        &self,
        number_of: impl Fn(usize) -> Option<Number> + Copy,
        constants: impl Iterator<Item = f64> + Clone,
    ) -> bool {
        self.passes_in_floats(number_of, constants.clone()).unwrap_or_else(|| self.passes_exactly(number_of, constants))
    }

    /// Evaluates one test in floats. Returns `None` if a result is undefined or may have been rounded.
    #[inline(always)]
    fn passes_in_floats(
        &self,
        number_of: impl Fn(usize) -> Option<Number> + Copy,
        mut constants: impl Iterator<Item = f64>,
    ) -> Option<bool> {
        let mut results = [0.0; MAX_STACK_DEPTH];
        let mut height = 0;
        let mut attributes = 0;
        for part in &self.parts {
            results[height] = match part {
                Part::Attribute(_) => {
                    attributes += 1;
                    exact(number_of(attributes - 1)?)?
                }
                Part::Constant => constants.next()?,
                Part::Apply(operation) => {
                    height -= operation.arity();
                    Some(operation.apply_to_floats(&results[height..]))
                        .filter(|result| result.abs() < MAX_EXACT_INTEGER)?
                }
                Part::Compare(operation, holds) => {
                    let [first, second, ..] = results;
                    let compares = if *operation == Operation::Equal { first == second } else { first < second };
                    if compares != *holds {
                        return Some(false);
                    }
                    height = 0;
                    continue;
                }
            };
            height += 1;
        }
        Some(true)
    }

    /// Evaluates one test exactly, for numbers of any size.
    fn passes_exactly(
        &self,
        number_of: impl Fn(usize) -> Option<Number> + Copy,
        constants: impl Iterator<Item = f64>,
    ) -> bool {
        let (mut numbers, mut constants) = ((0..).map(number_of), constants.map(Number::from_f64));
        let (mut results, mut height) = ([Number::from(0); MAX_STACK_DEPTH], 0);
        for part in &self.parts {
            let result = match part {
                Part::Attribute(_) => numbers.next().flatten(),
                Part::Constant => constants.next().flatten(),
                Part::Apply(operation) => {
                    height -= operation.arity();
                    operation.apply_to_numbers(&results[height..][..operation.arity()])
                }
                Part::Compare(operation, holds) => {
                    let [first, second, ..] = results;
                    let compares = if *operation == Operation::Equal { first == second } else { first < second };
                    if compares != *holds {
                        return false;
                    }
                    height = 0;
                    continue;
                }
            };
            let Some(result) = result else { return false };
            results[height] = result;
            height += 1;
        }
        true
    }
}

/// One intermediate result of a batch, with a lane per test.
#[derive(Debug)]
struct LaneValues<'a, 'r, const LANES: usize> {
    lanes: Lanes<'a, LANES>,
    own: &'r mut [f64; LANES],
    /// Upper bound on the absolute value of the lanes.
    largest: f64,
}

/// The storage of a batch's lanes.
#[derive(Clone, Copy, Debug)]
enum Lanes<'a, const LANES: usize> {
    /// All lanes have this value.
    One(f64),
    Column(&'a [f64; LANES]),
    Own,
}

/// Returns a stack backed by the scratch buffer. The buffer is not cleared, as that would cost as much as many tests.
#[inline(always)]
fn results<const LANES: usize>(room: &mut OutlineScratch) -> [LaneValues<'_, '_, LANES>; MAX_STACK_DEPTH] {
    if room.0.is_empty() {
        room.0 = vec![[0.0; WIDE_LANES]; MAX_STACK_DEPTH];
    }
    let all: &mut [_; MAX_STACK_DEPTH] = room.0.first_chunk_mut().expect("it was made so");
    all.each_mut().map(|own| {
        let own = own.first_chunk_mut().expect("there are never more lanes");
        LaneValues { lanes: Lanes::One(0.0), own, largest: 0.0 }
    })
}

impl<'a, const LANES: usize> LaneValues<'a, '_, LANES> {
    #[inline(always)]
    fn set_column(&mut self, column: &'a [f64], largest: f64) {
        self.largest = largest;
        self.lanes = match column.first_chunk() {
            Some(column) => Lanes::Column(column),
            None => {
                self.own[..column.len()].copy_from_slice(column);
                Lanes::Own
            }
        };
    }

    /// Combines each lane with the same lane of `other`.
    #[inline(always)]
    fn zip_lanes(&mut self, other: &LaneValues<'_, '_, LANES>, operation: impl Fn(f64, f64) -> f64) {
        let theirs = match other.lanes {
            Lanes::One(theirs) => return self.map_lanes(|mine| operation(mine, theirs)),
            Lanes::Column(theirs) => theirs,
            Lanes::Own => &*other.own,
        };
        let pairs = self.own.iter_mut().zip(theirs);
        match self.lanes {
            Lanes::One(mine) => pairs.for_each(|(own, theirs)| *own = operation(mine, *theirs)),
            Lanes::Column(mine) => {
                pairs.zip(mine).for_each(|((own, theirs), mine)| *own = operation(*mine, *theirs));
            }
            Lanes::Own => pairs.for_each(|(own, theirs)| *own = operation(*own, *theirs)),
        }
        self.lanes = Lanes::Own;
    }

    #[inline(always)]
    fn map_lanes(&mut self, operation: impl Fn(f64) -> f64) {
        match &mut self.lanes {
            Lanes::One(one) => {
                *one = operation(*one);
                return;
            }
            Lanes::Column(column) => {
                self.own.iter_mut().zip(*column).for_each(|(own, lane)| *own = operation(*lane));
            }
            Lanes::Own => self.own.iter_mut().for_each(|lane| *lane = operation(*lane)),
        }
        self.lanes = Lanes::Own;
    }

    fn at(&self, lane: usize) -> f64 {
        match self.lanes {
            Lanes::One(one) => one,
            Lanes::Column(column) => column[lane],
            Lanes::Own => self.own[lane],
        }
    }

    /// Returns the sum of the absolute values of the first `count` lanes.
    fn sum(&self, count: usize) -> f64 {
        (0..count).map(|lane| self.at(lane).abs()).sum()
    }

    /// Returns the lanes, or as `Err` the single value that all of them share.
    #[inline(always)]
    fn each(&self) -> Result<&[f64; LANES], f64> {
        match self.lanes {
            Lanes::One(one) => Err(one),
            Lanes::Column(column) => Ok(column),
            Lanes::Own => Ok(self.own),
        }
    }

    /// Compares lane by lane with `other` and returns one bit per lane.
    #[inline(always)]
    fn compare(&self, other: &LaneValues<'_, '_, LANES>, compares: impl Fn(f64, f64) -> bool) -> u64 {
        match (self.each(), other.each()) {
            (Err(mine), Err(theirs)) => truth(compares(mine, theirs)),
            (Ok(mine), Err(theirs)) => bits(mine.iter().map(|mine| compares(*mine, theirs))),
            (Err(mine), Ok(theirs)) => bits(theirs.iter().map(|theirs| compares(mine, *theirs))),
            (Ok(mine), Ok(theirs)) => bits(mine.iter().zip(theirs).map(|(mine, theirs)| compares(*mine, *theirs))),
        }
    }
}

/// All ones or all zeros.
#[inline(always)]
fn truth(is_true: bool) -> u64 {
    if is_true { u64::MAX } else { 0 }
}

/// Packs booleans into a bit mask.
#[inline(always)]
fn bits(lanes: impl Iterator<Item = bool>) -> u64 {
    lanes.enumerate().fold(0, |bits, (place, is_true)| bits | truth(is_true) & 1 << place)
}

impl Operation {
    /// Applies the operation to floats. Returns NaN if the result is undefined.
    #[inline(always)]
    fn apply_to_floats(self, numbers: &[f64]) -> f64 {
        match (self, numbers) {
            (Operation::Negate, [number, ..]) => -number,
            (Operation::Abs, [number, ..]) => number.abs(),
            (Operation::Add, [left, right, ..]) => left + right,
            (Operation::Subtract, [left, right, ..]) => left - right,
            (Operation::Multiply, [left, right, ..]) => left * right,
            (Operation::Divide, [left, right, ..]) => left / right,
            (Operation::Remainder, [left, right, ..]) => left % right,
            (Operation::Distance, &[a, b, c, d, ..]) => distance([a, b, c, d]).unwrap_or(f64::NAN),
            _ => f64::NAN,
        }
    }
}

/// Applies the operation to the first entries of `results` and stores the outcome in the first. Returns a bound on the
/// magnitude of the first `count` lanes, or NaN if one of them is undefined.
#[inline(always)]
fn apply<const LANES: usize>(operation: Operation, results: &mut [LaneValues<'_, '_, LANES>], count: usize) -> f64 {
    let [first, others @ ..] = results else { return f64::NAN };
    let largest = first.largest;
    first.largest = match (operation, others) {
        (Operation::Negate, _) => {
            first.map_lanes(|number| -number);
            largest
        }
        (Operation::Abs, _) => {
            first.map_lanes(f64::abs);
            largest
        }
        (Operation::Add, [other, ..]) => {
            first.zip_lanes(other, |left, right| left + right);
            largest + other.largest
        }
        (Operation::Subtract, [other, ..]) => {
            first.zip_lanes(other, |left, right| left - right);
            largest + other.largest
        }
        (Operation::Multiply, [other, ..]) => {
            first.zip_lanes(other, |left, right| left * right);
            largest * other.largest
        }
        (Operation::Divide, [other, ..]) => {
            first.zip_lanes(other, |left, right| left / right);
            first.sum(count)
        }
        (Operation::Remainder, [other, ..]) => {
            first.zip_lanes(other, |left, right| left % right);
            first.sum(count)
        }
        (Operation::Distance, [b, c, d, ..]) => {
            for lane in 0..count {
                let places = [first.at(lane), b.at(lane), c.at(lane), d.at(lane)];
                first.own[lane] = distance(places).unwrap_or(f64::NAN);
            }
            first.lanes = Lanes::Own;
            first.sum(count)
        }
        _ => f64::NAN,
    };
    first.largest
}
