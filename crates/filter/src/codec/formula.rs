//! The binary encoding of formula tests:
//!
//! ```text
//! test of a formula = count, steps, the parts of a set as of a constraint
//! step              = 0 attribute as a string | 1 integer | 2 float | 8 and above: an operation
//! ```

use super::{DecodeError, NOT_CANONICAL, Reader, Writer};
use crate::formula::{Constant, Formula, Operation, Step};
use crate::{Conjunction, FormulaTest, Limit, Number, Test, ValueRef};

const ATTRIBUTE: u8 = 0;
const INT: u8 = 1;
const FLOAT: u8 = 2;
/// The first operation tag. An operation is encoded as this plus its index in [`Operation::ALL`].
const OPERATION: u8 = 8;

impl Writer {
    pub(super) fn formula_test(&mut self, test: &FormulaTest) {
        self.list(test.formula().steps(), Writer::step);
        self.set(test.values());
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Attribute(name) => {
                self.0.push(ATTRIBUTE);
                self.string(name);
            }
            Step::Constant(constant) => match constant.as_ref() {
                ValueRef::Int(int) => {
                    self.0.push(INT);
                    self.int(int);
                }
                ValueRef::Float(float) => {
                    self.0.push(FLOAT);
                    self.0.extend(float.to_le_bytes());
                }
                ValueRef::Bool(_) | ValueRef::String(_) | ValueRef::Time(_) => {
                    unreachable!("these operands are evaluated beforehand")
                }
            },
            Step::Apply(operation) => {
                let place = Operation::ALL.iter().position(|other| other == operation);
                self.0.push(OPERATION + place.and_then(|place| u8::try_from(place).ok()).expect("there are few"));
            }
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
        self.steps += steps.len();
        if self.steps > Limit::Tokens.default_maximum() {
            return Err(DecodeError("formulas are too long"));
        }
        let formula = Formula::from_canonical(steps).ok_or(NOT_CANONICAL)?;
        let Test::In(values) = self.test()? else { return Err(NOT_CANONICAL) };
        let test = FormulaTest::new(formula, &values).ok_or(NOT_CANONICAL)?;
        if *test.values() == values { Ok(test) } else { Err(NOT_CANONICAL) }
    }

    fn step(&mut self) -> Result<Step, DecodeError> {
        Ok(match self.byte()? {
            ATTRIBUTE => Step::Attribute(self.string()?.into()),
            INT => Step::Constant(Constant::Number(Number::from(self.int()?))),
            FLOAT => {
                let bytes = self.bytes(8)?.first_chunk().ok_or(DecodeError("cut short"))?;
                let float = f64::from_le_bytes(*bytes);
                let number = Number::from_f64(float).filter(|_| float.is_finite()).ok_or(NOT_CANONICAL)?;
                Step::Constant(Constant::Number(number))
            }
            operation => {
                let place = operation.checked_sub(OPERATION).map(usize::from);
                let operation = place.and_then(|place| Operation::ALL.get(place));
                Step::Apply(*operation.ok_or(DecodeError("unknown operation"))?)
            }
        })
    }
}
