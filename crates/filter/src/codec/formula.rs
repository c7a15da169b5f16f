//! The binary encoding of formula tests:
//!
//! ```text
//! test of a formula = count, steps, the parts of a set as of a constraint
//! step              = 0 attribute as a string | 1 integer | 2 float | 8 to 20: an operation
//!   from version 3  | 3 string | 4 time as an integer | 5 false | 6 true | 21 to 24: an operation
//!                   | 64 index: attribute, count, pairs of a position and an attribute of the element
//!                   | 65 SIZE: attribute | 66 ANY, 67 ALL: attribute, count, conjunctions
//!                   | 68 EXISTS name.*: name | 69 MATCHES, 70 IN_CIDR, 71 IN_POLYGON: the literal as a string
//!   from version 4  | 72 CONTAINS WORD: the sorted terms as one string, with line feeds between them
//!   from version 5  | 25 CAST AS DOUBLE | 26 CAST AS INTEGER | 96 a nested filter: count, conjunctions
//! ```
//!
//! A test that stands alone has the version in front.

use super::{
    DecodeError, NOT_CANONICAL, Reader, VERSION_WITH_ARRAYS, VERSION_WITH_FORMULAS, VERSION_WITH_NESTING,
    VERSION_WITH_WORDS, Writer,
};
use crate::formula::{
    Check, CheckKind, Constant, Formula, Index, MAX_NESTED_DEPTH, Nested, Operation, Quantifier, Quantity, Step,
};
use crate::formula::{Checks, MAX_ARRAY_DEPTH, MAX_COMPILED_BYTES, MAX_REGEXES, MAX_STEPS, MAX_WIDTH, array_name};
use crate::{Conjunction, Filter, FormulaTest, Limit, Number, Test, Timestamp, ValueRef};
use std::sync::Arc;

const ATTRIBUTE: u8 = 0;
const INT: u8 = 1;
const FLOAT: u8 = 2;
const STRING: u8 = 3;
const TIME: u8 = 4;
const FALSE: u8 = 5;
const TRUE: u8 = 6;
/// The first operation tag. An operation is encoded as this plus its index in [`Operation::ALL`].
const OPERATION: u8 = 8;
const INDEX: u8 = 64;
const SIZE: u8 = 65;
const ANY: u8 = 66;
const ALL: u8 = 67;
const BELOW: u8 = 68;
/// The first check tag. A check is encoded as this plus its index in [`CheckKind::ALL`].
const CHECK: u8 = 69;
const NESTED: u8 = 96;

impl FormulaTest {
    /// Encodes the test in a versioned binary format. Equal tests produce equal bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut writer = Writer::new(match self.formula().needs_encoding_3() {
            true if self.needs_encoding_5() => VERSION_WITH_NESTING,
            true if Checks::of([self]).need_encoding_4() => VERSION_WITH_WORDS,
            true => VERSION_WITH_ARRAYS,
            false => VERSION_WITH_FORMULAS,
        });
        writer.formula_test(self);
        writer.0
    }

    /// Decodes and validates the output of [`FormulaTest::to_bytes`].
    ///
    /// # Errors
    /// Fails if the input is not canonical or exceeds the default [`Limits`](crate::Limits).
    pub fn from_bytes(bytes: &[u8]) -> Result<FormulaTest, DecodeError> {
        let mut reader = Reader::new(bytes)?;
        let test = reader.formula_test()?;
        reader.finish()?;
        if test.to_bytes() == bytes { Ok(test) } else { Err(NOT_CANONICAL) }
    }
}

impl Writer {
    pub(super) fn formula_test(&mut self, test: &FormulaTest) {
        self.list(test.formula().steps(), Writer::step);
        self.set(test.values());
    }

    fn tagged_string(&mut self, tag: u8, string: &str) {
        self.0.push(tag);
        self.string(string);
    }

    fn body(&mut self, body: &Filter) {
        self.list(body.conjunctions(), |writer, one| writer.conjunction(one, VERSION_WITH_ARRAYS));
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Attribute(name) => self.tagged_string(ATTRIBUTE, name),
            Step::Constant(constant) => match constant.as_ref() {
                ValueRef::Int(int) => {
                    self.0.push(INT);
                    self.int(int);
                }
                ValueRef::Float(float) => {
                    self.0.push(FLOAT);
                    self.0.extend(float.to_le_bytes());
                }
                ValueRef::String(string) => self.tagged_string(STRING, string),
                ValueRef::Time(time) => {
                    self.0.push(TIME);
                    self.int(time.0);
                }
                ValueRef::Bool(bool) => self.0.push(if bool { TRUE } else { FALSE }),
            },
            Step::Apply(operation) => self.0.push(OPERATION + *operation as u8),
            Step::Check(check) => self.tagged_string(CHECK + check.kind as u8, &check.text),
            Step::Index(index) => {
                self.tagged_string(INDEX, &index.array);
                self.list(&index.path, |writer, (position, name)| {
                    writer.int(*position);
                    writer.string(name);
                });
            }
            Step::Size(array) => self.tagged_string(SIZE, array),
            Step::Quantifier(quantifier) => {
                self.tagged_string(if quantifier.quantity == Quantity::Any { ANY } else { ALL }, &quantifier.array);
                self.body(&quantifier.body);
            }
            Step::Nested(nested) => {
                self.0.push(NESTED);
                self.body(&nested.body);
            }
            Step::Below(name) => self.tagged_string(BELOW, name),
        }
    }
}

impl Reader<'_> {
    /// Reads the formula tests that follow a conjunction's constraints, and adds them to it.
    pub(super) fn formulas(&mut self, conjunction: Conjunction) -> Result<Conjunction, DecodeError> {
        let formulas = self.list(Reader::formula_test)?;
        let sorted = formulas.windows(2).all(|pair| pair[0].formula() < pair[1].formula());
        let is_implied = formulas.iter().flat_map(FormulaTest::implied).all(|implied| {
            let test = conjunction.test(implied.attribute());
            test.is_some_and(|test| implied.test().covers(test))
        });
        if sorted && is_implied { Ok(conjunction.with_formulas(formulas)) } else { Err(NOT_CANONICAL) }
    }

    fn formula_test(&mut self) -> Result<FormulaTest, DecodeError> {
        let steps = self.list(Reader::step)?;
        self.count_steps(steps.len())?;
        let formula = Formula::from_canonical(steps).ok_or(NOT_CANONICAL)?;
        let Test::In(values) = self.test()? else { return Err(NOT_CANONICAL) };
        let test = FormulaTest::new(formula, &values).ok_or(NOT_CANONICAL)?;
        if *test.values() == values && test.is_lowered() { Ok(test) } else { Err(NOT_CANONICAL) }
    }

    fn count_steps(&mut self, count: usize) -> Result<(), DecodeError> {
        self.steps += count;
        if self.steps > MAX_STEPS { Err(DecodeError("formulas are too long")) } else { Ok(()) }
    }

    fn step(&mut self) -> Result<Step, DecodeError> {
        Ok(match self.byte()? {
            ATTRIBUTE => Step::Attribute(self.name()?.into()),
            INT => Step::Constant(Constant::Number(Number::from(self.int()?))),
            FLOAT => {
                let bytes = self.bytes(8)?.first_chunk().ok_or(DecodeError("cut short"))?;
                let float = f64::from_le_bytes(*bytes);
                let number = Number::from_f64(float).filter(|_| float.is_finite()).ok_or(NOT_CANONICAL)?;
                Step::Constant(Constant::Number(number))
            }
            STRING => Step::Constant(Constant::String(self.string()?.into())),
            TIME => Step::Constant(Constant::Time(Timestamp(self.int()?))),
            tag @ (FALSE | TRUE) => Step::Constant(Constant::Bool(tag == TRUE)),
            INDEX => {
                let array = self.name()?.into();
                let index = Index { array, path: self.list(|reader| Ok((reader.int()?, reader.name()?.into())))? };
                Step::Index(Arc::new(Some(index).filter(Index::is_valid).ok_or(NOT_CANONICAL)?))
            }
            SIZE => {
                Step::Size(Some(self.name()?).filter(|name| array_name(name).is_some()).ok_or(NOT_CANONICAL)?.into())
            }
            ANY => self.quantifier(Quantity::Any)?,
            ALL => self.quantifier(Quantity::All)?,
            NESTED => self.nested()?,
            BELOW => Step::Below(self.name()?.into()),
            tag => {
                let index_from = |first: u8| tag.checked_sub(first).map_or(usize::MAX, usize::from);
                match (Operation::ALL.get(index_from(OPERATION)), CheckKind::ALL.get(index_from(CHECK))) {
                    (Some(operation), _) => Step::Apply(*operation),
                    (None, Some(kind)) => Step::Check(self.check(*kind)?),
                    (None, None) => return Err(DecodeError("unknown operation")),
                }
            }
        })
    }

    fn quantifier(&mut self, quantity: Quantity) -> Result<Step, DecodeError> {
        if self.depth == MAX_ARRAY_DEPTH {
            return Err(DecodeError("quantifiers are nested too deeply"));
        }
        let array = self.name()?;
        self.depth += 1;
        let body = self.body()?;
        self.depth -= 1;
        let quantifier = Quantifier::new(quantity, array.into(), body).filter(Quantifier::is_valid);
        Ok(Step::Quantifier(Arc::new(quantifier.ok_or(NOT_CANONICAL)?)))
    }

    fn nested(&mut self) -> Result<Step, DecodeError> {
        if self.nested_depth == MAX_NESTED_DEPTH {
            return Err(DecodeError("filters are nested too deeply"));
        }
        self.nested_depth += 1;
        let body = self.body()?;
        self.nested_depth -= 1;
        if body.alternative_count() > 1 { Ok(Step::Nested(Arc::new(Nested::new(body)))) } else { Err(NOT_CANONICAL) }
    }

    fn body(&mut self) -> Result<Filter, DecodeError> {
        let conjunctions = self.list(Reader::conjunction)?;
        // Check the limits first, because validation compares the conjunctions pairwise.
        if conjunctions.len() > Limit::Conjunctions.default_maximum() {
            return Err(DecodeError("too many conjunctions"));
        }
        self.count_steps(conjunctions.len().saturating_sub(1))?;
        Filter::from_canonical(conjunctions).ok_or(NOT_CANONICAL)
    }

    fn check(&mut self, kind: CheckKind) -> Result<Arc<Check>, DecodeError> {
        let text = self.string()?;
        let compile = |problem| Check::new(kind, text).map(Arc::new).map_err(|_| DecodeError(problem));
        let regex = match kind {
            CheckKind::InCidr | CheckKind::InPolygon => return compile("an address block or a polygon is invalid"),
            CheckKind::Words => return compile("a list of words is invalid"),
            CheckKind::Matches => self.regexes.compile(text),
        };
        let regex = regex.map_err(|_| DecodeError("a regular expression is invalid or too large"))?;
        if self.regexes.len() > MAX_REGEXES || self.regexes.compiled_bytes > MAX_COMPILED_BYTES {
            return Err(DecodeError("too many regular expressions"));
        }
        if self.version >= VERSION_WITH_WORDS && self.regexes.width > MAX_WIDTH {
            return Err(DecodeError("the regular expressions are too expensive"));
        }
        Ok(regex)
    }
}
