//! Formulas: expressions computed from an event's attributes, such as `price * quantity`.
//!
//! An index finds candidate filters by their constraints on single attributes, and then evaluates each candidate's
//! [`FormulaTest`]s. A formula is a flat list of steps in postfix order, `price quantity *`, so comparing, encoding and
//! dropping it needs no recursion, except into the body of a quantifier or a nested filter, whose depth is limited.

mod address;
mod area;
mod array;
mod bounds;
mod cast;
mod check;
mod cost;
mod distance;
mod eval;
mod extreme;
mod fold;
mod nested;
mod order;
mod outline;
mod predicate;
mod regex;
mod regex_pool;
pub(crate) mod words;

use crate::{Class, Limit, LimitExceeded, Number, Read, Timestamp, Value, ValueRef};
pub(crate) use area::{Area, Band};
pub use array::ArrayCache;
pub(crate) use array::{
    ARRAY_SUFFIX, ELEMENT, Index, MAX_ARRAY_DEPTH, Quantifier, Quantity, after_variable, array_name, for_each_element,
    with_scalar,
};
pub(crate) use bounds::{operands, points};
pub(crate) use cast::parse_number;
pub(crate) use check::{Check, CheckKind};
pub(crate) use eval::casefold;
pub use extreme::{Extreme, Threshold, Walk};
pub(crate) use fold::Folded;
pub(crate) use nested::{MAX_NESTED_DEPTH, Nested, multiplied_count};
pub(crate) use order::contradict_each_other;
pub use outline::{Constants, Outline, OutlineScratch};
pub use predicate::FormulaTest;
pub(crate) use predicate::{Checks, number_or_time};
pub(crate) use regex::{MAX_COMPILED_BYTES, MAX_REGEX_BYTES, MAX_REGEXES, MAX_WIDTH, is_small_regex};
pub(crate) use regex_pool::RegexPool;
use std::sync::Arc;

/// Maximum number of steps in all formulas of a filter.
pub(crate) const MAX_STEPS: usize = 1_000;

/// Maximum number of intermediate results on the evaluation stack. `(a + b) * (c + d)` needs three.
pub(crate) const MAX_STACK_DEPTH: usize = 16;

/// An expression that is computed from an event's attributes, such as `price * quantity`.
///
/// Its value is unknown if an attribute is absent or has the wrong type, or after a division by zero. Integer results
/// are exact while they fit in 64 bits. All other numbers are floats.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Formula {
    steps: Arc<[Step]>,
}

/// A postfix instruction: pushes a value, or applies an operation to the top of the stack.
///
/// Encoded filters are sorted by the order of these variants and of [`Operation`]'s, so add new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Step {
    Attribute(Arc<str>),
    Constant(Constant),
    Apply(Operation),
    Check(Arc<Check>),
    Index(Arc<Index>),
    /// The number of elements of the array in this attribute.
    Size(Arc<str>),
    Quantifier(Arc<Quantifier>),
    /// Whether the name of some attribute starts with this name and a dot.
    Below(Arc<str>),
    Nested(Arc<Nested>),
}

/// A literal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Constant {
    Bool(bool),
    Number(Number),
    String(Arc<str>),
    Time(Timestamp),
}

/// An operator or function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Operation {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Negate,
    Abs,
    Length,
    Lower,
    Upper,
    /// Kilometres between two points, each given as latitude and longitude in degrees.
    Distance,
    /// Compares two values of the same type. Only the last step may be a comparison.
    Equal,
    Less,
    /// Converts each character to lowercase, regardless of its neighbours.
    Casefold,
    /// The first operand if it is known, and otherwise the second.
    Coalesce,
    /// `IS NOT DISTINCT FROM`: whether the operands are equal or both unknown.
    Same,
    /// Whether the operand is unknown.
    Missing,
    /// `CAST(… AS DOUBLE)`: a number, or the number that a string spells.
    ToNumber,
    /// `CAST(… AS INTEGER)`: the same without its fraction, if that fits in 64 bits.
    ToInteger,
    /// The [canonical text](address::canonical) of an IP address. It occurs only in
    /// [derived bounds](FormulaTest::derived_bounds), and has no syntax and no encoding.
    Address,
    /// The equivalent longitude from -180 to 180 degrees. It too occurs only in derived bounds.
    Longitude,
}

use Operation::{Abs, Add, Distance, Divide, Equal, Length, Less, Lower, Multiply, Negate, Remainder, Subtract, Upper};
use Operation::{Address, Casefold, Coalesce, Longitude, Missing, Same, ToInteger, ToNumber};

impl Operation {
    /// The operations that have an encoding, in the order of their tags.
    pub(crate) const ALL: [Operation; 19] = [
        Add, Subtract, Multiply, Divide, Remainder, Negate, Abs, Length, Lower, Upper, Distance, Equal, Less, Casefold,
        Coalesce, Same, Missing, ToNumber, ToInteger,
    ];

    /// Returns the number of operands.
    pub(crate) fn arity(self) -> usize {
        match self {
            Negate | Abs | Length | Lower | Upper | Casefold | Missing | ToNumber | ToInteger | Address | Longitude => {
                1
            }
            Distance => 4,
            Add | Subtract | Multiply | Divide | Remainder | Equal | Less | Coalesce | Same => 2,
        }
    }

    /// Returns whether the result can be known although an operand is not.
    pub(crate) fn accepts_unknown(self) -> bool {
        matches!(self, Coalesce | Same | Missing)
    }

    /// Returns the result type, or `None` if it depends on the event.
    pub(crate) fn result_class(self) -> Option<Class> {
        match self {
            Lower | Upper | Casefold | Address => Some(Class::String),
            Equal | Less | Same | Missing => Some(Class::Bool),
            Add | Subtract | Multiply | Divide | Remainder | Negate | Abs | Length | Distance | Longitude
            | ToNumber | ToInteger => Some(Class::Number),
            Coalesce => None,
        }
    }

    /// Returns the name of a function, or `None` for an operator or a cast.
    pub(crate) fn name(self) -> Option<&'static str> {
        match self {
            Abs => Some("ABS"),
            Length => Some("LENGTH"),
            Lower => Some("LOWER"),
            Upper => Some("UPPER"),
            Distance => Some("DISTANCE"),
            Casefold => Some("CASEFOLD"),
            Address => Some("ADDRESS"),
            Longitude => Some("LONGITUDE"),
            Coalesce => Some("COALESCE"),
            Add | Subtract | Multiply | Divide | Remainder | Negate | Equal | Less | Same | Missing | ToNumber
            | ToInteger => None,
        }
    }
}

impl Step {
    /// Returns the number of operands.
    pub(crate) fn arity(&self) -> usize {
        match self {
            Step::Apply(operation) => operation.arity(),
            Step::Check(check) => check.kind.arity(),
            _ => 0,
        }
    }

    /// Returns the result type, or `None` if it depends on the event.
    pub(crate) fn class(&self) -> Option<Class> {
        match self {
            Step::Attribute(_) | Step::Index(_) => None,
            Step::Constant(constant) => Some(constant.as_ref().class()),
            Step::Apply(operation) => operation.result_class(),
            Step::Size(_) => Some(Class::Number),
            Step::Check(_) | Step::Quantifier(_) | Step::Below(_) | Step::Nested(_) => Some(Class::Bool),
        }
    }

    /// Returns the type that all operands need, given the first type that is known among them. Returns `None` if no
    /// single type is needed.
    pub(crate) fn operand_class(&self, known: Option<Class>) -> Option<Class> {
        match self {
            Step::Apply(Length | Lower | Upper | Casefold | Address) => Some(Class::String),
            Step::Apply(Add | Multiply | Divide | Remainder | Negate | Abs | Distance | Longitude) => {
                Some(Class::Number)
            }
            Step::Apply(Subtract) => known.map(|class| if class == Class::Time { class } else { Class::Number }),
            Step::Apply(Equal | Less) => known,
            Step::Check(check) => Some(check.kind.operand_class()),
            _ => None,
        }
    }

    /// Returns the attribute that the step reads.
    pub(crate) fn attribute(&self) -> Option<&Arc<str>> {
        match self {
            Step::Attribute(name) | Step::Size(name) => Some(name),
            Step::Index(index) => Some(&index.array),
            Step::Quantifier(quantifier) => Some(&quantifier.array),
            Step::Constant(_) | Step::Apply(_) | Step::Check(_) | Step::Below(_) | Step::Nested(_) => None,
        }
    }
}

impl Formula {
    /// Creates a formula from steps that leave exactly one value on the stack.
    ///
    /// # Errors
    /// Fails if the steps need more than [`MAX_STACK_DEPTH`] intermediate results.
    pub(crate) fn new(steps: Vec<Step>) -> Result<Formula, LimitExceeded> {
        let mut height = 0;
        for step in &steps {
            height = height + 1 - step.arity();
            if height > MAX_STACK_DEPTH {
                return Err(LimitExceeded { limit: Limit::Nesting, found: height, maximum: MAX_STACK_DEPTH });
            }
        }
        debug_assert_eq!(height, 1, "{steps:?}");
        Ok(Formula { steps: steps.into() })
    }

    pub(crate) fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// Iterates over the attributes in the expression, in order and with repetitions. An array appears as its
    /// attribute, such as `tags[]`. `EXISTS after.*` names no attribute.
    pub fn attributes(&self) -> impl Iterator<Item = &Arc<str>> {
        let nested = self.as_nested().map_or(&[][..], |nested| &nested.attributes);
        self.steps.iter().filter_map(Step::attribute).chain(nested)
    }

    /// Iterates over the objects that the expression asks about: `after` for `EXISTS after.*`.
    pub fn objects(&self) -> impl Iterator<Item = &Arc<str>> {
        let nested = self.as_nested().map_or(&[][..], |nested| &nested.objects);
        self.steps.iter().filter_map(|step| if let Step::Below(name) = step { Some(name) } else { None }).chain(nested)
    }

    /// Iterates over the attributes and the objects. This is internal to Enroute's crates.
    #[doc(hidden)]
    pub fn reads(&self) -> impl Iterator<Item = Read<'_>> {
        // Nothing is set up unless the event has a long payload.
        std::iter::once(self).flat_map(|formula| {
            let attributes = formula.attributes().map(|name| Read::Attribute(name));
            attributes.chain(formula.objects().map(|name| Read::Object(name)))
        })
    }

    /// Returns an attribute without which the expression has no value. There may be none: `COALESCE(a, 0)` has a value
    /// even for an empty event.
    pub fn required_attribute(&self) -> Option<&Arc<str>> {
        self.required_attributes().next()
    }

    /// Iterates over the attributes without which the expression has no value, in order and with repetitions.
    pub(crate) fn required_attributes(&self) -> impl Iterator<Item = &Arc<str>> {
        let requirements = self.requirements();
        self.attributes().filter(move |name| requirements.iter().any(|(required, _)| required == name))
    }

    /// Returns whether the expression has no literal, which makes it likely that other filters share it.
    pub fn is_without_constants(&self) -> bool {
        !self
            .steps
            .iter()
            .any(|step| matches!(step, Step::Constant(_) | Step::Check(_) | Step::Quantifier(_) | Step::Nested(_)))
    }

    /// Returns whether the value is the same for every event.
    pub(crate) fn is_constant(&self) -> bool {
        self.steps.iter().all(|step| matches!(step, Step::Constant(_) | Step::Apply(_) | Step::Check(_)))
    }

    /// Returns whether the formula has a step that encoding 2 lacks.
    pub(crate) fn needs_encoding_3(&self) -> bool {
        self.steps.iter().any(|step| match step {
            Step::Attribute(_) | Step::Constant(Constant::Number(_)) => false,
            Step::Apply(operation) => *operation > Less,
            _ => true,
        })
    }

    /// Returns whether the formula contains `a - b` for two attributes, which may be numbers or times.
    pub(crate) fn subtracts_attributes(&self) -> bool {
        self.steps
            .windows(3)
            .any(|steps| matches!(steps, [Step::Attribute(_), Step::Attribute(_), Step::Apply(Subtract)]))
    }

    /// Returns the nested filter if the formula is one.
    pub(crate) fn as_nested(&self) -> Option<&Nested> {
        if let [Step::Nested(nested)] = self.steps() { Some(nested) } else { None }
    }

    /// Returns the quantifier if the formula is one.
    pub(crate) fn as_quantifier(&self) -> Option<&Quantifier> {
        if let [Step::Quantifier(quantifier)] = self.steps() { Some(quantifier) } else { None }
    }

    /// Returns the result type, or `None` if it depends on the event.
    pub(crate) fn class(&self) -> Option<Class> {
        class_of(&self.steps)
    }
}

/// Returns the result type of some steps, or `None` if it depends on the event.
pub(crate) fn class_of(steps: &[Step]) -> Option<Class> {
    steps.last()?.class()
}

impl Constant {
    /// Converts a value. Returns `None` for NaN.
    pub(crate) fn of(value: &Value) -> Option<Constant> {
        Some(match value {
            Value::Bool(bool) => Constant::Bool(*bool),
            Value::Int(int) => Constant::Number(Number::from(*int)),
            Value::Float(float) => Constant::Number(Number::from_f64(*float)?),
            Value::String(string) => Constant::String(string.as_str().into()),
            Value::Time(time) => Constant::Time(*time),
        })
    }

    fn is_infinite(&self) -> bool {
        matches!(self, Constant::Number(number) if [Number::MIN, Number::MAX].contains(number))
    }

    pub(crate) fn as_ref(&self) -> ValueRef<'_> {
        match self {
            Constant::Bool(bool) => ValueRef::Bool(*bool),
            Constant::Number(number) => number.to_value(),
            Constant::String(string) => ValueRef::String(string),
            Constant::Time(time) => ValueRef::Time(*time),
        }
    }
}
