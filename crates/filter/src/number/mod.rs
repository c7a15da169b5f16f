//! One ordered domain for every `i64` and every `f64` except NaN, compared by mathematical value.
//!
//! The domain is discrete: every number but the last has a [successor](Number::successor), which is the next integer or
//! the next float, whichever is nearer. So any set that comparisons can describe has exactly one form as closed
//! intervals.

use crate::ValueRef;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

/// 2^63, the first float above every `i64`.
const TWO_POW_63: f64 = 9_223_372_036_854_775_808.0;
/// 2^53. Every float of at least this magnitude is an integer.
const TWO_POW_53: i64 = 1 << 53;

/// An integer or a float, never NaN. Mathematically equal numbers are identical, such as 2 and 2.0, or 0 and -0.
#[derive(Clone, Copy, Debug)]
pub struct Number(Repr);

/// A float that equals an `i64` is always stored as `Int`, so a `Float` never equals an `Int`.
#[derive(Clone, Copy, Debug)]
enum Repr {
    Int(i64),
    Float(f64),
}

impl Number {
    /// The least number, negative infinity.
    pub const MIN: Number = Number(Repr::Float(f64::NEG_INFINITY));
    /// The greatest number, infinity.
    pub const MAX: Number = Number(Repr::Float(f64::INFINITY));

    /// Converts a float. Returns `None` for NaN.
    #[inline]
    pub fn from_f64(float: f64) -> Option<Number> {
        if float.is_nan() {
            return None;
        }
        let fits = (-TWO_POW_63..TWO_POW_63).contains(&float);
        if fits && float as i64 as f64 == float {
            return Some(Number(Repr::Int(float as i64)));
        }
        Some(Number(Repr::Float(float)))
    }

    /// Converts to an integer value if the number is whole and fits in an `i64`, and to a float value otherwise.
    pub fn to_value(self) -> ValueRef<'static> {
        match self.0 {
            Repr::Int(int) => ValueRef::Int(int),
            Repr::Float(float) => ValueRef::Float(float),
        }
    }

    /// Rounds to the nearest `f64`. This preserves order, but distinct integers above 2^53 may become equal.
    pub fn to_f64_rounded(self) -> f64 {
        match self.0 {
            Repr::Int(int) => int as f64,
            Repr::Float(float) => float,
        }
    }

    /// Returns the negation, which never overflows.
    pub(crate) fn negated(self) -> Number {
        Number(match self.0 {
            Repr::Int(i64::MIN) => Repr::Float(TWO_POW_63),
            Repr::Int(int) => Repr::Int(-int),
            Repr::Float(TWO_POW_63) => Repr::Int(i64::MIN),
            Repr::Float(float) => Repr::Float(-float),
        })
    }

    /// Returns the next greater number, or `None` for infinity.
    pub fn successor(self) -> Option<Number> {
        match self.0 {
            // The next float is at most the next integer.
            Repr::Int(int) if -TWO_POW_53 < int && int < TWO_POW_53 => Number::from_f64((int as f64).next_up()),
            // At this magnitude all floats are integers.
            Repr::Int(i64::MAX) => Some(Number(Repr::Float(TWO_POW_63))),
            Repr::Int(int) => Some(Number(Repr::Int(int + 1))),
            Repr::Float(f64::INFINITY) => None,
            Repr::Float(float) => Number::from_f64(float.next_up()),
        }
    }

    /// Returns the next smaller number, or `None` for negative infinity.
    #[inline]
    pub fn predecessor(self) -> Option<Number> {
        match self.0 {
            Repr::Int(int) if -TWO_POW_53 < int && int < TWO_POW_53 => Number::from_f64((int as f64).next_down()),
            Repr::Int(i64::MIN) => Some(Number(Repr::Float((-TWO_POW_63).next_down()))),
            Repr::Int(int) => Some(Number(Repr::Int(int - 1))),
            Repr::Float(f64::NEG_INFINITY) => None,
            Repr::Float(TWO_POW_63) => Some(Number(Repr::Int(i64::MAX))),
            Repr::Float(float) => Number::from_f64(float.next_down()),
        }
    }
}

impl From<i64> for Number {
    fn from(int: i64) -> Number {
        Number(Repr::Int(int))
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Number) -> Ordering {
        match (self.0, other.0) {
            (Repr::Int(a), Repr::Int(b)) => a.cmp(&b),
            // NaN and -0 are never stored, so this is the mathematical order.
            (Repr::Float(a), Repr::Float(b)) => a.total_cmp(&b),
            (Repr::Int(int), Repr::Float(float)) => compare_int_float(int, float),
            (Repr::Float(float), Repr::Int(int)) => compare_int_float(int, float).reverse(),
        }
    }
}

/// Compares with a float that equals no `i64`: it is either out of range, or has a fraction and is below 2^53.
fn compare_int_float(int: i64, float: f64) -> Ordering {
    if float >= TWO_POW_63 {
        Ordering::Less
    } else if float < -TWO_POW_63 {
        Ordering::Greater
    } else if int < float as i64 + i64::from(float > 0.0) {
        Ordering::Less
    } else {
        Ordering::Greater
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Number) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Number {
    #[inline]
    fn eq(&self, other: &Number) -> bool {
        match (self.0, other.0) {
            (Repr::Int(a), Repr::Int(b)) => a == b,
            (Repr::Float(a), Repr::Float(b)) => a == b,
            (Repr::Int(_), Repr::Float(_)) | (Repr::Float(_), Repr::Int(_)) => false,
        }
    }
}

impl Eq for Number {}

impl Hash for Number {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self.0 {
            Repr::Int(int) => int.hash(state),
            Repr::Float(float) => float.to_bits().hash(state),
        }
    }
}

#[cfg(test)]
mod tests;
