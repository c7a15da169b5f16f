//! The span of a test: the range of an axis in which its accepted values lie.
//!
//! Each value type has its own axis. A point on it is a [`Code`], which preserves the order of values but may map
//! several to one: a number is rounded to an `f64`, and a string is cut to a prefix. Codes can narrow down candidates,
//! but never decide covering.
//!
//! The index relies on this: if one test covers another, its span contains the other's, and each is within the keys
//! that the other's [`Span::keys_of_covering`] or [`Span::keys_of_covered`] returns.

mod compact;

use crate::budget::interval_count;
use enroute_filter::{Class, Number, NumberSet, Pattern, StringSet, Test, TimeSet, Timestamp, ValueSet};
use std::cmp::{Ordering, Reverse};

pub(crate) use compact::CompactSpan;

/// The bytes of a string that count: enough to get past the common prefix of topics and paths, and few enough to bound
/// the work.
const MAX_STRING: usize = 64;

/// The hexadecimal digits of a code that a [`CompactSpan`] keeps.
const COMPACT_DIGITS: u8 = 7;

const POINT: u8 = 0;
const LEFT: u8 = 1;
const ALL: u8 = 3;
const PATTERN: u8 = 4;
/// The first number after those of all [`Kind::Inner`] kinds.
const HOLE: u8 = PATTERN + 1 + 16 + 2 * (MAX_STRING as u8 - 8) + 1;

/// The type of the values that a test accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Axis {
    Bool,
    Number,
    String,
    Time,
    /// The only point on this axis is "no value".
    Absent,
    /// Values of several types, or any value.
    Mixed,
}

/// The part of its axis that a span occupies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A single value.
    Point,
    /// From the start of the axis: `<=`.
    Left,
    /// To the end of the axis: `>=`.
    Right,
    /// The whole axis, possibly with several gaps.
    All,
    /// The strings that match a pattern without a literal prefix.
    Pattern,
    /// A bounded interval whose ends share exactly this many leading hexadecimal digits.
    Inner(u8),
    /// The whole axis except for one hole (`<>`), whose ends share at least this many digits. A span that contains it
    /// has a hole inside this hole.
    Hole(u8),
}

/// The cap on the shared digits of a hole.
const MAX_HOLE_DIGITS: u8 = u8::MAX - HOLE;

/// The spans of one kind on one axis. They are sorted by their [keys](Span::key).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    axis: Axis,
    kind: Kind,
}

/// A point on an axis.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Code {
    head: u64,
    /// The bytes of a string after the first eight.
    rest: Box<[u8]>,
}

/// The least and greatest code that a test accepts. For [`Kind::Hole`], the ends of the hole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) group: Group,
    low: Code,
    high: Code,
    /// Whether the test has several intervals or patterns, and so may accept few of the values in between.
    has_gaps: bool,
}

/// An inclusive range of keys within a group.
pub(crate) type Keys = (Code, Code);

impl Ord for Code {
    fn cmp(&self, other: &Code) -> Ordering {
        self.head.cmp(&other.head).then_with(|| match self.rest.is_empty() && other.rest.is_empty() {
            // This is the common case, and a call to `memcmp` would cost more than the rest of the comparison.
            true => Ordering::Equal,
            false => self.rest.cmp(&other.rest),
        })
    }
}

impl PartialOrd for Code {
    fn partial_cmp(&self, other: &Code) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Code {
    fn new(head: u64) -> Code {
        Code { head, rest: Box::default() }
    }

    fn greatest() -> Code {
        Code::new(u64::MAX)
    }

    pub(crate) fn of_string(string: &str) -> Code {
        let bytes = &string.as_bytes()[..string.len().min(MAX_STRING)];
        let (first, rest) = bytes.split_at(bytes.len().min(8));
        let mut head = [0; 8];
        head[..first.len()].copy_from_slice(first);
        Code { head: u64::from_be_bytes(head), rest: rest.into() }
    }

    fn of_number(float: f64) -> Code {
        let bits = float.to_bits();
        // The bits of floats sort like integers, except that negative floats sort in reverse.
        Code::new(if bits >> 63 == 0 { bits | 1 << 63 } else { !bits })
    }

    fn of_time(time: Timestamp) -> Code {
        Code::new(time.0 as u64 ^ 1 << 63)
    }

    /// Returns the first 64 bits, which preserve the order but may tie.
    pub(crate) fn head(&self) -> u64 {
        self.head
    }

    /// Returns whether the code has more than its head.
    pub(crate) fn is_long(&self) -> bool {
        !self.rest.is_empty()
    }

    /// Returns the number of leading hexadecimal digits that two codes share.
    fn common_digits(&self, other: &Code) -> u8 {
        if self.head != other.head {
            return ((self.head ^ other.head).leading_zeros() / 4) as u8;
        }
        let alike = self.rest.iter().zip(&other.rest).take_while(|(a, b)| a == b).count();
        let next = self.rest.get(alike).zip(other.rest.get(alike)).map_or(0, |(a, b)| (a ^ b).leading_zeros() / 4);
        (16 + 2 * alike as u32 + next) as u8
    }

    /// Returns the least code with the same first `digits` digits.
    fn cell(&self, digits: u8) -> Code {
        match digits {
            0 => Code::default(),
            1..16 => Code::new(self.head & u64::MAX << (64 - 4 * u32::from(digits))),
            16.. => {
                let digits = usize::from(digits - 16);
                let mut rest = self.rest[..digits.div_ceil(2).min(self.rest.len())].to_vec();
                if digits % 2 == 1
                    && let Some(last) = rest.get_mut(digits / 2)
                {
                    *last &= 0xF0;
                }
                Code { head: self.head, rest: rest.into() }
            }
        }
    }
}

impl Group {
    /// Returns a number that preserves the order of groups.
    pub(crate) fn number(self) -> u16 {
        (self.axis as u16) << 8 | u16::from(self.kind.number())
    }
}

impl Kind {
    /// Returns a number that preserves the order of kinds.
    fn number(self) -> u8 {
        match self {
            Kind::Point => POINT,
            Kind::Left => LEFT,
            Kind::Right => 2,
            Kind::All => ALL,
            Kind::Pattern => PATTERN,
            Kind::Inner(digits) => PATTERN + 1 + digits,
            Kind::Hole(digits) => HOLE + digits,
        }
    }
}

impl Axis {
    /// Returns the codes of the least and the greatest value.
    fn ends(self) -> (Code, Code) {
        match self {
            Axis::Bool => (Code::new(0), Code::new(1)),
            Axis::Number => (Code::of_number(f64::NEG_INFINITY), Code::of_number(f64::INFINITY)),
            Axis::String | Axis::Time | Axis::Mixed => (Code::default(), Code::greatest()),
            Axis::Absent => (Code::default(), Code::default()),
        }
    }
}

impl Span {
    /// Returns the span of a test. For patterns, only their enclosing intervals count.
    pub(crate) fn of(test: &Test) -> Span {
        match test {
            Test::Absent => Span::point(Axis::Absent, Code::default()),
            Test::Present => Span::all(Axis::Mixed),
            Test::In(set) => {
                let mut classes = set.classes();
                let span = match (classes.next(), classes.next()) {
                    (Some(class), None) => Span::of_class(class, set),
                    (None, _) | (Some(_), Some(_)) => Span::all(Axis::Mixed),
                };
                let is_hole = matches!(span.group.kind, Kind::Hole(_));
                Span { has_gaps: !is_hole && (interval_count(set) > 1 || set.has_patterns()), ..span }
            }
        }
    }

    /// Returns the span of a set of values of one type.
    fn of_class(class: Class, set: &ValueSet) -> Span {
        match class {
            Class::Bool => match (set.bools().contains(false), set.bools().contains(true)) {
                (true, true) => Span::all(Axis::Bool),
                (_, has_true) => Span::point(Axis::Bool, Code::new(has_true.into())),
            },
            Class::Number => Span::of_numbers(set.numbers()),
            Class::Time => Span::of_times(set.times()),
            Class::String => Span::of_strings(set.strings()),
        }
    }

    fn of_numbers(set: &NumberSet) -> Span {
        let code = |number: Number| Code::of_number(number.to_f64_rounded());
        let hole = |before: Number, end: Number| Some((before.successor()?, end.predecessor()?));
        Span::of_intervals(Axis::Number, set.intervals(), code, hole)
    }

    fn of_times(set: &TimeSet) -> Span {
        let hole = |before: Timestamp, end: Timestamp| {
            Some((Timestamp(before.0.checked_add(1)?), Timestamp(end.0.checked_sub(1)?)))
        };
        Span::of_intervals(Axis::Time, set.intervals(), Code::of_time, hole)
    }

    /// `hole` returns the first and last value strictly between two values.
    fn of_intervals<V: Copy + PartialEq>(
        axis: Axis,
        mut intervals: impl DoubleEndedIterator<Item = (V, V)> + ExactSizeIterator,
        code: impl Fn(V) -> Code,
        hole: impl Fn(V, V) -> Option<(V, V)>,
    ) -> Span {
        let count = intervals.len();
        let Some((low, end)) = intervals.next() else { return Span::all(axis) };
        if count == 1 && low == end {
            return Span::point(axis, code(low));
        }
        let (start, high) = intervals.next_back().unwrap_or((low, end));
        let span = Span::between(axis, code(low), code(high));
        let hole = if count == 2 && span.group.kind == Kind::All { hole(end, start) } else { None };
        hole.map_or(span, |(first, last)| Span::around(axis, code(first), code(last)))
    }

    fn of_strings(set: &StringSet) -> Span {
        let mut intervals = set.intervals();
        match (intervals.len(), set.terms()) {
            _ if only_pattern(set).is_some() => {
                let group = Group { axis: Axis::String, kind: Kind::Pattern };
                return Span { group, ..Span::all(Axis::String) };
            }
            (1, []) => {
                let (low, end) = intervals.next().unwrap_or_default();
                if end.and_then(|end| end.strip_prefix(low)) == Some("\0") {
                    return Span::point(Axis::String, Code::of_string(low));
                }
            }
            (2, []) => {
                if let (Some(("", Some(first))), Some((end, None))) = (intervals.next(), intervals.next()) {
                    return Span::around(Axis::String, Code::of_string(first), Code::of_string(end));
                }
            }
            _ => {}
        }
        let of_terms = set.terms().iter().filter_map(|term| outer_ends(term.within()));
        let all = outer_ends(set.intervals()).into_iter().chain(of_terms);
        let widest = all.reduce(|(low, end), (other_low, other_end)| {
            (low.min(other_low), end.zip(other_end).map(|(end, other)| end.max(other)))
        });
        let Some((low, end)) = widest else { return Span::all(Axis::String) };
        Span::between(Axis::String, Code::of_string(low), end.map_or_else(Code::greatest, Code::of_string))
    }

    fn around(axis: Axis, low: Code, high: Code) -> Span {
        let kind = Kind::Hole(low.common_digits(&high).min(MAX_HOLE_DIGITS));
        Span { group: Group { axis, kind }, low, high, has_gaps: false }
    }

    fn point(axis: Axis, code: Code) -> Span {
        Span { group: Group { axis, kind: Kind::Point }, low: code.clone(), high: code, has_gaps: false }
    }

    fn all(axis: Axis) -> Span {
        let (low, high) = axis.ends();
        Span { group: Group { axis, kind: Kind::All }, low, high, has_gaps: false }
    }

    fn between(axis: Axis, low: Code, high: Code) -> Span {
        let (first, last) = axis.ends();
        let kind = match (low == first, high == last) {
            (true, true) => Kind::All,
            (true, false) => Kind::Left,
            (false, true) => Kind::Right,
            (false, false) => Kind::Inner(low.common_digits(&high)),
        };
        Span { group: Group { axis, kind }, low, high, has_gaps: false }
    }

    /// Returns the sort key within the group: the bounded end, or the low end if both are bounded.
    pub(crate) fn key(&self) -> Code {
        match self.group.kind {
            Kind::Left => self.high.clone(),
            Kind::Point | Kind::Right | Kind::All | Kind::Pattern | Kind::Inner(_) | Kind::Hole(_) => self.low.clone(),
        }
    }

    /// Returns the keys of the spans in `group` that may contain this span.
    pub(crate) fn keys_of_covering(&self, group: Group) -> Option<Keys> {
        let Group { axis, kind } = self.group;
        if group.axis == Axis::Mixed {
            return (axis != Axis::Absent).then(everywhere);
        }
        if group.axis != axis {
            return None;
        }
        match (group.kind, kind) {
            (Kind::Point, Kind::Point) => Some((self.low.clone(), self.low.clone())),
            (Kind::Left, Kind::Point | Kind::Left | Kind::Inner(_)) => Some((self.high.clone(), Code::greatest())),
            (Kind::Right, Kind::Point | Kind::Right | Kind::Inner(_)) => Some((Code::default(), self.low.clone())),
            // A containing span starts in the cell that its two ends share, and this span lies in the same cell.
            (Kind::Inner(digits), Kind::Point) => Some((self.low.cell(digits), self.low.clone())),
            (Kind::Inner(digits), Kind::Inner(mine)) => {
                (digits <= mine).then(|| (self.low.cell(digits), self.low.clone()))
            }
            (Kind::Hole(digits), Kind::Hole(mine)) => (digits >= mine).then(|| (self.low.clone(), self.high.clone())),
            (Kind::All | Kind::Pattern | Kind::Hole(_), _) => Some(everywhere()),
            (Kind::Point, Kind::Left | Kind::Right | Kind::All | Kind::Pattern | Kind::Inner(_) | Kind::Hole(_))
            | (Kind::Left, Kind::Right | Kind::All | Kind::Pattern | Kind::Hole(_))
            | (Kind::Right, Kind::Left | Kind::All | Kind::Pattern | Kind::Hole(_))
            | (Kind::Inner(_), Kind::Left | Kind::Right | Kind::All | Kind::Pattern | Kind::Hole(_)) => None,
        }
    }

    /// Returns the keys of the spans in `group` that this span may contain.
    pub(crate) fn keys_of_covered(&self, group: Group) -> Option<Keys> {
        let Group { axis, kind } = self.group;
        if axis == Axis::Mixed {
            return Some(everywhere());
        }
        if group.axis != axis {
            return None;
        }
        let low_within = || Some((self.low.clone(), self.high.clone()));
        match (group.kind, kind) {
            (Kind::Hole(digits), Kind::Hole(mine)) => {
                (digits <= mine).then(|| (self.low.cell(digits), self.low.clone()))
            }
            (_, Kind::All | Kind::Pattern | Kind::Hole(_)) => Some(everywhere()),
            (Kind::Point, Kind::Point | Kind::Left | Kind::Right | Kind::Inner(_)) => low_within(),
            (Kind::Left, Kind::Left) => Some((Code::default(), self.high.clone())),
            (Kind::Right, Kind::Right) => Some((self.low.clone(), Code::greatest())),
            (Kind::Inner(_), Kind::Left | Kind::Right) => low_within(),
            (Kind::Inner(digits), Kind::Inner(mine)) => (digits >= mine).then(low_within).flatten(),
            (Kind::Left, Kind::Point | Kind::Right | Kind::Inner(_))
            | (Kind::Right, Kind::Point | Kind::Left | Kind::Inner(_))
            | (Kind::All | Kind::Pattern | Kind::Hole(_), Kind::Point | Kind::Left | Kind::Right | Kind::Inner(_))
            | (Kind::Inner(_), Kind::Point) => None,
        }
    }

    /// Returns whether the order of spans says little about what the test covers: it has gaps, or is an interval whose
    /// ends have the same code.
    pub(crate) fn is_unordered(&self) -> bool {
        self.has_gaps || self.is_narrow() && self.low == self.high
    }

    /// Returns whether this is an interval whose ends are the same in compact form.
    pub(crate) fn is_narrow(&self) -> bool {
        matches!(self.group.kind, Kind::Inner(COMPACT_DIGITS..))
    }

    /// Returns whether the span may hold values of several types.
    pub(crate) fn is_mixed(&self) -> bool {
        self.group.axis == Axis::Mixed
    }

    pub(crate) fn is_on_axis_of(&self, other: &Span) -> bool {
        self.group.axis == other.group.axis
    }

    /// Returns the codes of the least and the greatest value.
    pub(crate) fn ends(&self) -> (Code, Code) {
        match self.group.kind {
            Kind::Hole(_) => self.group.axis.ends(),
            Kind::Point | Kind::Left | Kind::Right | Kind::All | Kind::Pattern | Kind::Inner(_) => {
                (self.low.clone(), self.high.clone())
            }
        }
    }

    /// Orders each span after those that contain it: by axis, low end and reversed high end.
    pub(crate) fn wider_first(&self, other: &Span) -> Ordering {
        let axis = |span: &Span| (Reverse(span.is_mixed()), span.group.axis);
        let (low, high) = self.ends();
        let (other_low, other_high) = other.ends();
        axis(self).cmp(&axis(other)).then_with(|| low.cmp(&other_low)).then_with(|| other_high.cmp(&high))
    }
}

/// Returns the start of the first and the exclusive end of the last of some ascending intervals.
fn outer_ends<'a>(
    mut intervals: impl DoubleEndedIterator<Item = (&'a str, Option<&'a str>)>,
) -> Option<(&'a str, Option<&'a str>)> {
    let (low, end) = intervals.next()?;
    Some((low, intervals.next_back().map_or(end, |(_, end)| end)))
}

/// Returns the set's only pattern, if it has no literal prefix and the set has nothing else.
fn only_pattern(set: &StringSet) -> Option<&Pattern> {
    let [term] = set.terms() else { return None };
    let is_alone = set.intervals().len() == 0 && term.within().eq([("", None)]) && term.none_of().is_empty();
    let [pattern] = term.all_of() else { return None };
    is_alone.then_some(pattern)
}

fn everywhere() -> Keys {
    (Code::default(), Code::greatest())
}

#[cfg(test)]
mod tests;
