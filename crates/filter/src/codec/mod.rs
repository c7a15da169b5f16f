//! The canonical binary encoding of filters and conjunctions. Brokers exchange it and compute digests over it.
//!
//! The first byte is the layout version. Every count and length is a varint (LEB128) that precedes its items:
//!
//! ```text
//! filter      = version, count, conjunctions
//! conjunction = count, constraints               (with the version in front where it stands alone)
//!               from version 2 then count, tests of formulas, see [`formula`]
//! constraint  = attribute as a string, test
//! test        = 0 absent | 1 present | the parts that follow, as bits: 2 false, 4 true, 8 numbers, 16 times,
//!               32 intervals of strings, 64 terms with patterns
//! numbers     = count, intervals: a byte with the forms of the first number (low half) and of the last (high half)
//!               (0 integer, 1 float, 2 infinite, 3 the same as the first), then the two
//! times       = count, intervals: first, then the nanoseconds from there to the last
//! strings     = count, intervals: first, then 0 for only that, 1 for all that follow, 2 for all that start with it,
//!               3 and the first string behind
//! terms       = count, terms: intervals, count, patterns that all fit, count, patterns none of which fits
//! pattern     = LIKE's text as a string, with a backslash before a literal `%`, `_` or backslash
//! string      = length, UTF-8
//! ```
//!
//! A filter takes the oldest version that can represent it: 1 without formulas, 2 with formulas on numbers and strings,
//! 3 with further steps, such as tests of arrays, 4 with words, or with more or larger regular expressions than 3
//! allows, and 5 with nested filters or `CAST`. See also [`differences`].
//!
//! Integers are zigzag varints and floats are eight little-endian bytes. A filter has exactly one encoding: the decoder
//! re-encodes its result and rejects the input if the bytes differ. The decoder checks the depth of quantifiers and
//! nested filters before it descends, and never trusts a count for an allocation.

mod differences;
mod formula;

use crate::formula::{Checks, RegexPool};
use crate::pattern::{Like, Pattern};
use crate::pool::SharedConstraint;
use crate::set::{
    BoolSet, DiscreteOrder, Interval, Intervals, NumberSet, StringSet, StringTerm, TimeSet, prefix_interval,
};
use crate::{Conjunction, Constraint, Filter, FormulaTest, Limit, Number, Test, Timestamp, ValueRef, ValueSet};
use enroute_collections::Order;
use std::borrow::Cow;

/// The layout version for filters without formulas.
const VERSION: u8 = 1;
/// The layout version that adds formula tests to each conjunction.
const VERSION_WITH_FORMULAS: u8 = 2;
/// The layout version that adds further kinds of steps to formulas.
const VERSION_WITH_ARRAYS: u8 = 3;
/// The layout version that adds the test for words, and raises the limits on regular expressions.
const VERSION_WITH_WORDS: u8 = 4;
/// The layout version that adds nested filters and `CAST`.
const VERSION_WITH_NESTING: u8 = 5;

const ABSENT: u8 = 0;
const PRESENT: u8 = 1;
const HAS_FALSE: u8 = 2;
const HAS_TRUE: u8 = 4;
const HAS_NUMBERS: u8 = 8;
const HAS_TIMES: u8 = 16;
const HAS_STRINGS: u8 = 32;
const HAS_TERMS: u8 = 64;
const ALL_PARTS: u8 = HAS_FALSE | HAS_TRUE | HAS_NUMBERS | HAS_TIMES | HAS_STRINGS | HAS_TERMS;

const INT: u8 = 0;
const FLOAT: u8 = 1;
const INFINITE: u8 = 2;
const SAME: u8 = 3;

const ONLY: u8 = 0;
const ALL_FOLLOWING: u8 = 1;
const ALL_STARTING_WITH: u8 = 2;
const UP_TO: u8 = 3;

/// Maximum capacity reserved for a list before its items are read. Most lists have one or two items.
const MAX_PREALLOCATED_ITEMS: usize = 4;

/// The error returned when bytes are not a valid encoded filter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed filter: {0}")]
pub struct DecodeError(pub &'static str);

const NOT_CANONICAL: DecodeError = DecodeError("not in canonical form");

impl Filter {
    /// Encodes the canonical form in a versioned binary format. Equal filters produce equal bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let (version, conjunctions) = layout(self.conjunctions());
        let mut writer = Writer::new(version);
        writer.list(&*conjunctions, |writer, conjunction| writer.conjunction(conjunction, version));
        writer.0
    }

    /// Returns the version of the encoding that [`Filter::to_bytes`] uses: 1 without expressions, 2 with expressions
    /// on numbers and strings, 3 with further ones such as tests of arrays, 4 with words or large regular expressions,
    /// and 5 with nested filters or `CAST`.
    pub fn encoding(&self) -> u8 {
        layout(self.conjunctions()).0
    }

    /// Returns a cheap upper bound on the length of [`Filter::to_bytes`], or `usize::MAX` if the filter has patterns or
    /// expressions.
    pub fn bytes_at_most(&self) -> usize {
        /// Upper bound on the encoded size of a count, a length or a number.
        const MAX_VARINT_BYTES: usize = 10;
        let of_set = |set: &ValueSet| {
            let strings =
                set.strings().intervals.iter().map(|it| it.start.len() + it.end.as_deref().map_or(0, str::len));
            let intervals = set.numbers().intervals().len() + set.times().intervals().len() + strings.len();
            intervals * (1 + 3 * MAX_VARINT_BYTES) + strings.sum::<usize>()
        };
        let mut bytes = 1 + MAX_VARINT_BYTES;
        for conjunction in self.conjunctions() {
            if conjunction.has_patterns() || !conjunction.formulas().is_empty() {
                return usize::MAX;
            }
            bytes += MAX_VARINT_BYTES;
            for constraint in conjunction.constraints() {
                let values = if let Test::In(set) = constraint.test() { of_set(set) } else { 0 };
                bytes += MAX_VARINT_BYTES + constraint.attribute().len() + 1 + values;
            }
        }
        bytes
    }

    /// Decodes and validates the output of [`Filter::to_bytes`].
    ///
    /// # Errors
    /// Fails if the input is not canonical or exceeds the default [`Limits`](crate::Limits).
    pub fn from_bytes(bytes: &[u8]) -> Result<Filter, DecodeError> {
        let mut reader = Reader::new(bytes)?;
        let mut conjunctions = reader.list(Reader::conjunction)?;
        if conjunctions.len() > Limit::Conjunctions.default_maximum() {
            return Err(DecodeError("too many conjunctions"));
        }
        // Widening the operands of differences may have changed the order.
        if reader.version == VERSION_WITH_FORMULAS {
            conjunctions.order();
        }
        reader.finish()?;
        let filter = Filter::from_canonical(conjunctions).ok_or(NOT_CANONICAL)?;
        if filter.to_bytes() == bytes { Ok(filter) } else { Err(NOT_CANONICAL) }
    }
}

impl Conjunction {
    /// Encodes the canonical form in a versioned binary format. Equal conjunctions produce equal bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let (version, conjunctions) = layout(std::slice::from_ref(self));
        let mut writer = Writer::new(version);
        writer.conjunction(&conjunctions[0], version);
        writer.0
    }

    /// Returns the version of the encoding that [`Conjunction::to_bytes`] uses. See [`Filter::encoding`].
    pub fn encoding(&self) -> u8 {
        layout(std::slice::from_ref(self)).0
    }

    /// Returns the most bytes that the conjunction takes, alone or in a filter of any encoding.
    pub(crate) fn max_encoded_len(&self) -> usize {
        let version = if self.formulas().is_empty() { VERSION } else { VERSION_WITH_ARRAYS };
        let mut writer = Writer::new(version);
        writer.conjunction(self, version);
        writer.0.len()
    }

    /// Decodes and validates the output of [`Conjunction::to_bytes`].
    ///
    /// # Errors
    /// Fails if the input is not canonical or exceeds the default [`Limits`](crate::Limits).
    pub fn from_bytes(bytes: &[u8]) -> Result<Conjunction, DecodeError> {
        let mut reader = Reader::new(bytes)?;
        let conjunction = reader.conjunction()?;
        reader.finish()?;
        if conjunction.to_bytes() == bytes { Ok(conjunction) } else { Err(NOT_CANONICAL) }
    }
}

/// Returns the oldest layout version that can encode the conjunctions, and the conjunctions as it writes them.
fn layout(conjunctions: &[Conjunction]) -> (u8, Cow<'_, [Conjunction]>) {
    let formulas = || conjunctions.iter().flat_map(Conjunction::formulas).map(|test| test.formula());
    let version = if formulas().next().is_none() {
        VERSION
    } else if conjunctions.iter().flat_map(Conjunction::formulas).any(FormulaTest::needs_encoding_5) {
        VERSION_WITH_NESTING
    } else if Checks::of(conjunctions.iter().flat_map(Conjunction::formulas)).need_encoding_4() {
        VERSION_WITH_WORDS
    } else if formulas().any(|formula| formula.needs_encoding_3()) {
        VERSION_WITH_ARRAYS
    } else if !formulas().any(|formula| formula.subtracts_attributes()) {
        VERSION_WITH_FORMULAS
    } else if let Some(narrowed) = differences::narrow(conjunctions) {
        return (VERSION_WITH_FORMULAS, Cow::Owned(narrowed));
    } else {
        VERSION_WITH_ARRAYS
    };
    (version, Cow::Borrowed(conjunctions))
}

struct Writer(Vec<u8>);

impl Writer {
    fn new(version: u8) -> Writer {
        // Enough for most filters.
        let mut bytes = Vec::with_capacity(128);
        bytes.push(version);
        Writer(bytes)
    }

    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    fn int(&mut self, value: i64) {
        self.varint((value.cast_unsigned() << 1) ^ (value >> 63).cast_unsigned());
    }

    fn string(&mut self, string: &str) {
        self.varint(string.len() as u64);
        self.0.extend_from_slice(string.as_bytes());
    }

    fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
        write: impl Fn(&mut Self, T),
    ) {
        let items = items.into_iter();
        self.varint(items.len() as u64);
        for item in items {
            write(self, item);
        }
    }

    fn conjunction(&mut self, conjunction: &Conjunction, version: u8) {
        self.list(conjunction.constraints(), |writer, constraint| {
            writer.string(constraint.attribute());
            match constraint.test() {
                Test::Absent => writer.0.push(ABSENT),
                Test::Present => writer.0.push(PRESENT),
                Test::In(set) => writer.set(set),
            }
        });
        if version >= VERSION_WITH_FORMULAS {
            self.list(conjunction.formulas(), Writer::formula_test);
        }
    }

    fn set(&mut self, set: &ValueSet) {
        let parts = [
            (HAS_FALSE, set.bools().contains(false)),
            (HAS_TRUE, set.bools().contains(true)),
            (HAS_NUMBERS, !set.numbers().is_empty()),
            (HAS_TIMES, !set.times().is_empty()),
            (HAS_STRINGS, !set.strings().intervals.is_empty()),
            (HAS_TERMS, !set.strings().terms().is_empty()),
        ];
        self.0.push(parts.iter().filter(|(_, is_there)| *is_there).map(|(bit, _)| bit).sum());
        if !set.numbers().is_empty() {
            self.list(set.numbers().intervals(), |writer, (first, last)| writer.numbers(first, last));
        }
        if !set.times().is_empty() {
            self.list(set.times().intervals(), |writer, (first, last)| {
                writer.int(first.0);
                writer.varint(last.0.wrapping_sub(first.0).cast_unsigned());
            });
        }
        if !set.strings().intervals.is_empty() {
            self.strings(&set.strings().intervals);
        }
        if !set.strings().terms().is_empty() {
            self.list(set.strings().terms(), |writer, term| {
                writer.strings(&term.within);
                writer.list(&term.all_of, |writer, pattern| writer.string(&pattern.to_string()));
                writer.list(&term.none_of, |writer, pattern| writer.string(&pattern.to_string()));
            });
        }
    }

    fn numbers(&mut self, first: Number, last: Number) {
        let form = |number: Number| match number.to_value() {
            ValueRef::Int(_) => INT,
            _ => FLOAT,
        };
        let first_form = if first == Number::MIN { INFINITE } else { form(first) };
        let last_form = if last == first {
            SAME
        } else if last == Number::MAX {
            INFINITE
        } else {
            form(last)
        };
        self.0.push(first_form | last_form << 4);
        for (form, number) in [(first_form, first), (last_form, last)] {
            match number.to_value() {
                _ if form == INFINITE || form == SAME => {}
                ValueRef::Int(int) => self.int(int),
                ValueRef::Float(float) => self.0.extend(float.to_le_bytes()),
                ValueRef::Bool(_) | ValueRef::String(_) | ValueRef::Time(_) => {
                    unreachable!("a number is no other value")
                }
            }
        }
    }

    fn strings(&mut self, intervals: &Intervals<Box<str>>) {
        self.list(intervals.iter(), |writer, interval| {
            writer.string(&interval.start);
            match &interval.end {
                None => writer.0.push(ALL_FOLLOWING),
                Some(_) if interval.is_point() => writer.0.push(ONLY),
                Some(_) if interval.is_prefix() => writer.0.push(ALL_STARTING_WITH),
                Some(end) => {
                    writer.0.push(UP_TO);
                    writer.string(end);
                }
            }
        });
    }
}

/// A cursor over untrusted bytes, with running totals for the limits.
struct Reader<'a> {
    rest: &'a [u8],
    version: u8,
    patterns: usize,
    /// Formula steps read so far.
    steps: usize,
    /// The number of quantifiers around the current position.
    depth: usize,
    /// The number of nested filters around it.
    nested_depth: usize,
    regexes: RegexPool,
}

impl<'a> Reader<'a> {
    /// Checks the input's size and version.
    fn new(bytes: &'a [u8]) -> Result<Reader<'a>, DecodeError> {
        if bytes.len() > Limit::FilterBytes.default_maximum() {
            return Err(DecodeError("too long"));
        }
        let mut reader = Reader {
            rest: bytes,
            version: 0,
            patterns: 0,
            steps: 0,
            depth: 0,
            nested_depth: 0,
            regexes: RegexPool::default(),
        };
        reader.version = reader.byte()?;
        let is_known = (VERSION..=VERSION_WITH_NESTING).contains(&reader.version);
        if is_known { Ok(reader) } else { Err(DecodeError("unknown version")) }
    }

    fn finish(self) -> Result<(), DecodeError> {
        if self.rest.is_empty() { Ok(()) } else { Err(DecodeError("bytes are left over")) }
    }

    fn bytes(&mut self, count: usize) -> Result<&'a [u8], DecodeError> {
        let (bytes, rest) = self.rest.split_at_checked(count).ok_or(DecodeError("cut short"))?;
        self.rest = rest;
        Ok(bytes)
    }

    fn byte(&mut self) -> Result<u8, DecodeError> {
        Ok(self.bytes(1)?[0])
    }

    fn varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError("a number is too long"))
    }

    fn int(&mut self) -> Result<i64, DecodeError> {
        let value = self.varint()?;
        Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    fn string(&mut self) -> Result<&'a str, DecodeError> {
        let length = usize::try_from(self.varint()?).map_err(|_| DecodeError("cut short"))?;
        std::str::from_utf8(self.bytes(length)?).map_err(|_| DecodeError("a string is not UTF-8"))
    }

    /// Reads a counted list. Every item takes at least one byte, so a forged count fails at the end of the input.
    fn list<T>(&mut self, read: impl Fn(&mut Self) -> Result<T, DecodeError>) -> Result<Vec<T>, DecodeError> {
        let count = self.varint()?;
        let mut items =
            Vec::with_capacity(usize::try_from(count).unwrap_or(MAX_PREALLOCATED_ITEMS).min(MAX_PREALLOCATED_ITEMS));
        for _ in 0..count {
            items.push(read(self)?);
        }
        Ok(items)
    }

    fn conjunction(&mut self) -> Result<Conjunction, DecodeError> {
        let constraints = self.list(Reader::constraint)?;
        let sorted = constraints.windows(2).all(|pair| pair[0].attribute() < pair[1].attribute());
        if !sorted {
            return Err(NOT_CANONICAL);
        }
        let conjunction = Conjunction::from_sorted(constraints);
        match self.version {
            VERSION => Ok(conjunction),
            VERSION_WITH_FORMULAS => self.formulas(conjunction).map(differences::widen),
            _ => self.formulas(conjunction),
        }
    }

    fn constraint(&mut self) -> Result<Constraint, DecodeError> {
        let attribute = self.name()?;
        Ok(Constraint(SharedConstraint::pooled(attribute, self.test()?)))
    }

    fn name(&mut self) -> Result<&'a str, DecodeError> {
        let attribute = self.string()?;
        if attribute.is_empty() {
            return Err(DecodeError("an attribute has no name"));
        }
        if attribute.len() > Limit::AttributeName.default_maximum() {
            return Err(DecodeError("an attribute's name is too long"));
        }
        Ok(attribute)
    }

    fn test(&mut self) -> Result<Test, DecodeError> {
        match self.byte()? {
            ABSENT => Ok(Test::Absent),
            PRESENT => Ok(Test::Present),
            parts if parts & !ALL_PARTS == 0 => self.set(parts).map(Test::In),
            _ => Err(DecodeError("unknown test")),
        }
    }

    fn set(&mut self, parts: u8) -> Result<ValueSet, DecodeError> {
        let bools = BoolSet::from_membership(parts & HAS_FALSE != 0, parts & HAS_TRUE != 0);
        let numbers = if parts & HAS_NUMBERS != 0 { self.intervals(Reader::numbers)? } else { Intervals::none() };
        let times = if parts & HAS_TIMES != 0 { self.intervals(Reader::times)? } else { Intervals::none() };
        let intervals = if parts & HAS_STRINGS != 0 { self.intervals(Reader::strings)? } else { Intervals::none() };
        let strings = if parts & HAS_TERMS != 0 { self.terms(intervals)? } else { intervals.into() };
        Ok(ValueSet::from_parts(bools, NumberSet(numbers), TimeSet(times), strings))
    }

    /// Reads the pattern terms of a string set whose intervals have already been read.
    fn terms(&mut self, intervals: Intervals<Box<str>>) -> Result<StringSet, DecodeError> {
        let strings = StringSet::from_parts(intervals, self.list(Reader::term)?);
        // Check the limit first, because normalisation compares the terms pairwise.
        self.patterns += strings.pattern_count();
        if strings.terms().iter().any(|term| term.all_of.is_empty() && term.none_of.is_empty()) {
            return Err(NOT_CANONICAL);
        }
        if self.patterns > Limit::Patterns.default_maximum() {
            return Err(DecodeError("too many patterns"));
        }
        if StringSet::normalised(strings.intervals.clone(), strings.terms().to_vec()) != strings {
            return Err(NOT_CANONICAL);
        }
        Ok(strings)
    }

    fn intervals<P: DiscreteOrder>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<Interval<P>, DecodeError>,
    ) -> Result<Intervals<P>, DecodeError> {
        let intervals = self.list(read)?;
        Intervals::from_canonical(intervals).ok_or(NOT_CANONICAL)
    }

    fn numbers(&mut self) -> Result<Interval<Number>, DecodeError> {
        let forms = self.byte()?;
        let first = match forms & 0xf {
            INFINITE => Number::MIN,
            form => self.number(form)?,
        };
        let last = match forms >> 4 {
            SAME => first,
            INFINITE => Number::MAX,
            form => self.number(form)?,
        };
        Ok(Interval { start: first, end: last.successor() })
    }

    fn number(&mut self, form: u8) -> Result<Number, DecodeError> {
        match form {
            INT => Ok(Number::from(self.int()?)),
            FLOAT => {
                let bytes = self.bytes(8)?.first_chunk().ok_or(DecodeError("cut short"))?;
                Number::from_f64(f64::from_le_bytes(*bytes)).ok_or(NOT_CANONICAL)
            }
            _ => Err(DecodeError("unknown form of a number")),
        }
    }

    fn times(&mut self) -> Result<Interval<Timestamp>, DecodeError> {
        let first = self.int()?;
        let last = first.checked_add_unsigned(self.varint()?).ok_or(DecodeError("a time is out of range"))?;
        Ok(Interval { start: Timestamp(first), end: Timestamp(last).successor() })
    }

    fn strings(&mut self) -> Result<Interval<Box<str>>, DecodeError> {
        let start: Box<str> = self.string()?.into();
        let end = match self.byte()? {
            ALL_FOLLOWING => None,
            ONLY => start.successor(),
            ALL_STARTING_WITH => prefix_interval(&start).into_iter().next().and_then(|interval| interval.end),
            UP_TO => Some(self.string()?.into()),
            _ => return Err(DecodeError("unknown form of an interval")),
        };
        Ok(Interval { start, end })
    }

    fn term(&mut self) -> Result<StringTerm, DecodeError> {
        let within = self.intervals(Reader::strings)?;
        Ok(StringTerm { within, all_of: self.list(Reader::pattern)?, none_of: self.list(Reader::pattern)? })
    }

    fn pattern(&mut self) -> Result<Pattern, DecodeError> {
        match Pattern::like(self.string()?, Some('\\')) {
            Ok(Like::Pattern(pattern)) => Ok(pattern),
            Ok(Like::Exactly(_) | Like::Prefix(_) | Like::LongerPrefix(_)) => Err(NOT_CANONICAL),
            Err(_) => Err(DecodeError("malformed pattern")),
        }
    }
}

#[cfg(test)]
mod tests;
