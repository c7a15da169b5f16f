//! A lossy nine-byte form of a span, for fast containment checks.

use super::{ALL, Axis, Code, HOLE, Kind, LEFT, PATTERN, POINT, Span, only_pattern};
use crate::budget::interval_count;
use crate::index::pattern_bits::char_bits;
use enroute_filter::{Test, ValueSet};
use std::hash::{BuildHasher, Hash};

/// The position of the axis in the ends of a compact span.
const AXIS_SHIFT: u32 = 29;
const STRING_AXIS: u32 = Axis::String as u32;
/// The digits that the codes in a large and a small cell share. The numbers between two powers of two form 16 large
/// cells or 256 small ones.
const CELL_DIGITS: [u8; 2] = [4, 5];
/// A flag in the low end that marks a list of single values, as from `IN`. With the kind `All`, they are the values
/// that `NOT IN` excludes.
const LIST: u32 = 1;
/// A flag in the high end that marks an interval with patterns. They may leave so few values that a list covers them.
const PATTERNS: u32 = 1;
/// A longer list would set nearly all bits, so it counts as an interval.
const MAX_LIST_LEN: usize = 64;

/// See the [module documentation](self).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CompactSpan {
    /// The [`Kind::number`] of the span.
    pub(crate) kind: u8,
    /// The axis, the first bits of the low code, and the [`LIST`] flag. For a pattern, half of its character bits.
    pub(crate) low: u32,
    /// The same for the high code, with the [`PATTERNS`] flag. For a single value it is a hash, for a list one bit per
    /// value, and for a pattern the other half of its character bits.
    pub(crate) high: u32,
}

impl Span {
    /// Returns the compact form of this span, which must be the span of `test`.
    pub(crate) fn compact(&self, test: &Test) -> CompactSpan {
        let kind = self.group.kind.number();
        if self.is_mixed() {
            return CompactSpan { kind, low: 0, high: u32::MAX };
        }
        let short = |code: &Code| short(self.group.axis, code);
        let low = short(&self.low) & !LIST;
        let set = if let Test::In(set) = test { Some(set) } else { None };
        let high = |code: &Code| short(code) & !PATTERNS | u32::from(set.is_some_and(ValueSet::has_patterns));
        let (low, high) = match self.group.kind {
            Kind::Point => {
                let string = set.and_then(|set| set.strings().intervals().next());
                let number = || Some(hash(set?.numbers().intervals().next()?.0));
                (low, string.map(|(string, _)| hash(string)).or_else(number).unwrap_or_else(|| hash(self.low.head)))
            }
            Kind::Pattern => {
                let pattern = set.and_then(|set| only_pattern(set.strings()));
                let pattern_bits = pattern.map_or(0, |pattern| char_bits(pattern.symbols()));
                let pattern_bits = pattern_bits as u64 | (pattern_bits >> 64) as u64;
                (pattern_bits as u32, (pattern_bits >> 32) as u32)
            }
            Kind::Inner(_) if let Some(bits) = set.and_then(bits_of_list) => (low | LIST, bits),
            Kind::All if let Some(bits) = set.and_then(bits_of_gaps) => (low | LIST, bits),
            Kind::Left | Kind::Right | Kind::All | Kind::Inner(_) => (low, high(&self.high)),
            Kind::Hole(_) => {
                let (first, last) = self.ends();
                (short(&first) & !LIST, high(&last))
            }
        };
        CompactSpan { kind, low, high }
    }

    /// Returns the low and the high end in compact form, given this span's `compact`.
    pub(crate) fn places(&self, compact: CompactSpan) -> (u32, u32) {
        let (low, high) = compact.ends();
        let is_in = compact.is_list() && compact.kind != ALL;
        (low, if is_in { short(self.group.axis, &self.high) | PATTERNS } else { high })
    }
}

fn short(axis: Axis, code: &Code) -> u32 {
    (axis as u32) << AXIS_SHIFT | (code.head >> 35) as u32
}

fn hash(value: impl Hash) -> u32 {
    foldhash::quality::FixedState::default().hash_one(value) as u32
}

fn bit(hash: u32) -> u32 {
    1 << (hash % u32::BITS)
}

/// Returns one hashed bit per value, if the set of one type is a short list of single values.
fn bits_of_list(set: &ValueSet) -> Option<u32> {
    let numbers = set.numbers().intervals();
    let times = set.times().intervals();
    let strings = set.strings().intervals();
    if !(2..=MAX_LIST_LEN).contains(&(numbers.len() + times.len() + strings.len())) || set.has_patterns() {
        return None;
    }
    let numbers = numbers.map(|(low, high)| (low == high).then(|| hash(low)));
    let times = times.map(|(low, high)| (low == high).then(|| hash(Code::of_time(low).head)));
    let strings = strings.map(|(low, end)| (end?.strip_prefix(low)? == "\0").then(|| hash(low)));
    numbers.chain(times).chain(strings).try_fold(0, |bits, hash| Some(bits | bit(hash?)))
}

/// Returns one hashed bit per excluded value, if the set of one type excludes a short list of single values.
fn bits_of_gaps(set: &ValueSet) -> Option<u32> {
    let intervals = interval_count(set);
    let class = set.classes().next().filter(|_| (3..=MAX_LIST_LEN).contains(&intervals) && !set.has_patterns())?;
    bits_of_list(&set.complement_within(class))
}

impl CompactSpan {
    pub(crate) fn is_point(self) -> bool {
        self.kind == POINT
    }

    pub(crate) fn is_list(self) -> bool {
        self.kind != PATTERN && self.low & LIST != 0
    }

    /// Returns both ends, encoded like `low`. For an `IN` list only the low end is known, and is returned twice.
    fn ends(self) -> (u32, u32) {
        match self.kind {
            POINT => (self.low, self.low),
            PATTERN => (STRING_AXIS << AXIS_SHIFT, ((STRING_AXIS + 1) << AXIS_SHIFT) - 1),
            ALL if self.is_list() => {
                let axes = [Axis::Number, Axis::String, Axis::Time];
                let axis = axes.into_iter().find(|axis| *axis as u32 == self.low >> AXIS_SHIFT);
                (self.low & !LIST, axis.map_or(u32::MAX, |axis| short(axis, &axis.ends().1) | PATTERNS))
            }
            _ if self.is_list() => (self.low & !LIST, self.low & !LIST),
            _ => (self.low, self.high | PATTERNS),
        }
    }

    /// Returns the large and the small cell that contain the whole span, where they exist. Any span that this one
    /// contains is in the same cells. Strings have none: most are single values, whose cells would fill a signature
    /// without adding information.
    pub(crate) fn cells(self) -> impl Iterator<Item = u32> {
        let common = match self.kind {
            _ if self.low >> AXIS_SHIFT == STRING_AXIS => 0,
            POINT => u8::MAX,
            kind if kind > PATTERN && kind < HOLE => kind - PATTERN - 1,
            _ => 0,
        };
        let begins = self.low << (u32::BITS - AXIS_SHIFT);
        let cell = move |digits: u8| begins >> (u32::BITS - 4 * u32::from(digits)) | u32::from(digits) << 24;
        CELL_DIGITS.into_iter().filter(move |&digits| common >= digits).map(cell)
    }

    /// Returns whether this span may contain `other`.
    pub(crate) fn may_contain(self, other: CompactSpan) -> bool {
        match (self.kind, other.kind) {
            (POINT, _) => self == other,
            (PATTERN, PATTERN) => self.low & !other.low == 0 && self.high & !other.high == 0,
            (ALL, ALL) if self.is_list() && other.is_list() => self.high & !other.high == 0,
            (mine, POINT) if mine != ALL && self.is_list() => self.high & bit(other.high) != 0,
            (mine, _) if mine != ALL && self.is_list() && other.is_list() => other.high & !self.high == 0,
            (mine, _) if mine != ALL && self.is_list() => other.high & PATTERNS != 0,
            _ => {
                let (low, high) = self.ends();
                let (first, last) = other.ends();
                low <= first && last <= high
            }
        }
    }

    /// Returns a number that sorts like the span's group and key, except that different spans may tie.
    pub(crate) fn rank(self) -> u64 {
        let (low, high) = self.ends();
        let end = if self.kind == LEFT { high } else { low };
        u64::from(high >> AXIS_SHIFT) << 40 | u64::from(self.kind) << 32 | u64::from(end)
    }
}
