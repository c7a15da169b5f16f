//! Where on a line the values lie that a test accepts.
//!
//! Each class of values has a line of its own. A place on it is a [`Code`], which keeps the order of the values, though not
//! every difference (of a number, the nearest f64; of a string, the beginning): good enough to narrow down, never to decide.
//!
//! What the index relies on: a test that covers another one has a span that contains the other's, and each is among what
//! the other's [`Span::keys_of_covering`] and [`Span::keys_of_covered`] name.

mod compact;

use enroute_filter::{Class, Number, NumberSet, Pattern, StringSet, Test, TimeSet, Timestamp, ValueSet};
use std::cmp::{Ordering, Reverse};

pub(crate) use compact::CompactSpan;

/// How many bytes of a string count: enough for what topics and paths have in common, few enough to bound the work.
const MAX_STRING: usize = 64;

const POINT: u8 = 0;
const LEFT: u8 = 1;
const ALL: u8 = 3;
const PATTERN: u8 = 4;
/// Behind all of [`Kind::Inner`].
const HOLE: u8 = PATTERN + 1 + 16 + 2 * (MAX_STRING as u8 - 8) + 1;

/// What the values of a test are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Axis {
    Bool,
    Number,
    String,
    Time,
    /// Its only place is "no value".
    Absent,
    /// Of several classes, or any value at all.
    Mixed,
}

/// Which part of its line a span takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A single value.
    Point,
    /// From the line's beginning: `<=`.
    Left,
    /// To the line's end: `>=`.
    Right,
    /// All of it, perhaps with several gaps.
    All,
    /// What fits a pattern that may begin with anything.
    Pattern,
    /// Something between, whose ends begin with so many equal hexadecimal digits and no more.
    Inner(u8),
    /// All of it but for a hole, `<>`, the ends of which begin with so many equal digits, or more. What contains it has a hole
    /// that it contains.
    Hole(u8),
}

/// More equal digits of the ends of a hole are not counted.
const MAX_HOLE_DIGITS: u8 = u8::MAX - HOLE;

/// The spans of one kind on one line; their order is that of their [keys](Span::key).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    axis: Axis,
    kind: Kind,
}

/// A place on a line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Code {
    head: u64,
    /// Of a string, what follows the first eight bytes.
    rest: Box<[u8]>,
}

/// The least and the greatest code of the values that a test accepts; of those around a hole, of the hole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) group: Group,
    low: Code,
    high: Code,
}

/// Of a group, all spans from the first key to the second, both included.
pub(crate) type Keys = (Code, Code);

impl Ord for Code {
    fn cmp(&self, other: &Code) -> Ordering {
        self.head.cmp(&other.head).then_with(|| match self.rest.is_empty() && other.rest.is_empty() {
            // So it is mostly, and a call for it costs more than all the rest.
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

    /// Behind all others.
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
        // The usual trick: the bits of floats, read as integers, are in order, the negative ones in reverse.
        Code::new(if bits >> 63 == 0 { bits | 1 << 63 } else { !bits })
    }

    fn of_time(time: Timestamp) -> Code {
        Code::new(time.0 as u64 ^ 1 << 63)
    }

    /// Keeps the order, though not every difference.
    pub(crate) fn head(&self) -> u64 {
        self.head
    }

    /// Whether its head is not all of it.
    pub(crate) fn is_long(&self) -> bool {
        !self.rest.is_empty()
    }

    /// How many hexadecimal digits two codes begin with alike.
    fn common_digits(&self, other: &Code) -> u8 {
        if self.head != other.head {
            return ((self.head ^ other.head).leading_zeros() / 4) as u8;
        }
        let alike = self.rest.iter().zip(&other.rest).take_while(|(a, b)| a == b).count();
        let next = self.rest.get(alike).zip(other.rest.get(alike)).map_or(0, |(a, b)| (a ^ b).leading_zeros() / 4);
        (16 + 2 * alike as u32 + next) as u8
    }

    /// The least code that begins with the same so many digits.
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
    /// Keeps the order.
    pub(crate) fn number(self) -> u16 {
        (self.axis as u16) << 8 | u16::from(self.kind.number())
    }
}

impl Kind {
    /// Keeps the order.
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
    /// The codes of its least and its greatest value.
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
    /// The span of a test. Of patterns it knows the intervals they are kept with.
    pub(crate) fn of(test: &Test) -> Span {
        match test {
            Test::Absent => Span::point(Axis::Absent, Code::default()),
            Test::Present => Span::all(Axis::Mixed),
            Test::In(set) => {
                let mut classes = set.classes();
                match (classes.next(), classes.next()) {
                    (Some(class), None) => Span::of_class(class, set),
                    (None, _) | (Some(_), Some(_)) => Span::all(Axis::Mixed),
                }
            }
        }
    }

    /// The span of a set of values of one class.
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

    /// `hole` says the first and the last value between two values.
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
        Span { group: Group { axis, kind }, low, high }
    }

    fn point(axis: Axis, code: Code) -> Span {
        Span { group: Group { axis, kind: Kind::Point }, low: code.clone(), high: code }
    }

    fn all(axis: Axis) -> Span {
        let (low, high) = axis.ends();
        Span { group: Group { axis, kind: Kind::All }, low, high }
    }

    fn between(axis: Axis, low: Code, high: Code) -> Span {
        let (first, last) = axis.ends();
        let kind = match (low == first, high == last) {
            (true, true) => Kind::All,
            (true, false) => Kind::Left,
            (false, true) => Kind::Right,
            (false, false) => Kind::Inner(low.common_digits(&high)),
        };
        Span { group: Group { axis, kind }, low, high }
    }

    /// What orders it within its group: the end that is not the line's own, of two the low one.
    pub(crate) fn key(&self) -> Code {
        match self.group.kind {
            Kind::Left => self.high.clone(),
            Kind::Point | Kind::Right | Kind::All | Kind::Pattern | Kind::Inner(_) | Kind::Hole(_) => self.low.clone(),
        }
    }

    /// Which spans of a group may contain this one.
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
            // It begins in the cell that is common to both its ends, as this span does.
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

    /// Which spans of a group this one may contain.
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

    /// Whether it may hold values of several classes.
    pub(crate) fn is_mixed(&self) -> bool {
        self.group.axis == Axis::Mixed
    }

    pub(crate) fn is_on_axis_of(&self, other: &Span) -> bool {
        self.group.axis == other.group.axis
    }

    /// The codes of its least and its greatest value.
    pub(crate) fn ends(&self) -> (Code, Code) {
        match self.group.kind {
            Kind::Hole(_) => self.group.axis.ends(),
            Kind::Point | Kind::Left | Kind::Right | Kind::All | Kind::Pattern | Kind::Inner(_) => {
                (self.low.clone(), self.high.clone())
            }
        }
    }

    /// Orders spans such that each comes behind those that contain it: the line, the low end, and the high end reversed.
    pub(crate) fn wider_first(&self, other: &Span) -> Ordering {
        let axis = |span: &Span| (Reverse(span.is_mixed()), span.group.axis);
        let ((low, high), (other_low, other_high)) = (self.ends(), other.ends());
        axis(self).cmp(&axis(other)).then_with(|| low.cmp(&other_low)).then_with(|| other_high.cmp(&high))
    }
}

/// Where the first of some ascending intervals starts, and what is behind the last.
fn outer_ends<'a>(
    mut intervals: impl DoubleEndedIterator<Item = (&'a str, Option<&'a str>)>,
) -> Option<(&'a str, Option<&'a str>)> {
    let (low, end) = intervals.next()?;
    Some((low, intervals.next_back().map_or(end, |(_, end)| end)))
}

/// The pattern that a set of strings consists of, if it may begin with anything.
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
