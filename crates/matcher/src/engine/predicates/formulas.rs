//! What filters say of formulas.
//!
//! | what is said | how it is found out |
//! | --- | --- |
//! | of numbers | with all that is said beside, and differs in its constants only, at once: see [`crate::engine::subscribers::variants`] |
//! | of a formula that many entries have, such as `LOWER(kind)` | the formula is reckoned once for each event, and then is an attribute |
//! | anything else | entry by entry, where the index says that all else matches |
//!
//! A formula that is an attribute has slots, codes and keys like those that the event has. Its name is longer than any event's may be. So
//! are formulas of numbers without constants, such as `price * quantity`, where there is nothing else to find an entry by.

use super::interner::Interner;
use super::slots::Slots;
use crate::engine::rows;
use crate::engine::simd::vectorised;
use crate::engine::subscribers::variants::Variants;
use enroute_filter::{Constants, Event, Formula, FormulaTest, Number, Outline, Room};
use enroute_tables::Pages;
use std::ops::Range;
use std::sync::Arc;

/// From so many uses on a formula is an attribute.
const PROMOTION_THRESHOLD: u32 = 32;
/// So many are attributes at a time, as each event has to be reckoned for all of them.
const MAX_COMPUTED: usize = 16;
/// So many tests, or fewer, are all made, ordered or not.
const MAX_LINEAR_TESTS: usize = 64;
/// Bytes of their names.
const NAME_BYTES: usize = 256;

/// All formulas in use, and the tests of those that are no attributes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Formulas {
    formulas: Interner<Formula>,
    tests: Interner<FormulaTest>,
    outlines: Interner<Outline>,
    /// By outline: the numbers of its attributes.
    outline_attributes: Pages<Box<[u32]>>,
    /// Who asks for the rows that have an outline.
    pub(crate) variants: Pages<Variants>,
    attributes: Vec<ComputedAttribute>,
}

/// A formula that is an attribute.
#[derive(Clone, Debug)]
pub(crate) struct ComputedAttribute {
    pub(crate) formula: Formula,
    /// The number of the formula, and of the attribute among [`Slots`].
    number: u32,
    pub(crate) attribute: u32,
    name: Arc<str>,
}

/// Some tests that an event passes, by their places.
pub(crate) enum Passing {
    Range(Range<usize>),
    /// Of up to 64 tests from a place on, those whose bits are set.
    Bits(usize, u64),
}

/// How what is said of a formula is found out.
pub(crate) enum Evaluation {
    /// By the test of this number.
    Test(u32),
    /// As what is said of the attribute of this name.
    Attribute(Arc<str>),
}

impl Formulas {
    /// One use more of a formula.
    pub(crate) fn acquire(&mut self, test: &FormulaTest, slots: &mut Slots) -> Evaluation {
        let number = self.formulas.acquire(test.formula());
        if let Some(computed) = self.attributes.iter().find(|computed| computed.number == number) {
            return Evaluation::Attribute(Arc::clone(&computed.name));
        }
        if self.formulas.references(number) < PROMOTION_THRESHOLD || self.attributes.len() == MAX_COMPUTED {
            return Evaluation::Test(self.tests.acquire(test));
        }
        let name: Arc<str> = format!("{number:0>NAME_BYTES$}").into();
        let attribute = slots.acquire_attribute(&name);
        let formula = test.formula().clone();
        self.attributes.push(ComputedAttribute { formula, number, attribute, name: Arc::clone(&name) });
        Evaluation::Attribute(name)
    }

    /// One use more of an outline; says its number.
    pub(crate) fn acquire_outline(&mut self, outline: &Outline, slots: &mut Slots) -> u32 {
        let number = self.outlines.acquire(outline);
        if self.outlines.references(number) == 1 {
            let attributes = outline.attributes().map(|name| {
                let attribute = slots.acquire_attribute(name);
                slots.attribute_mut(attribute).is_formula_input = true;
                attribute
            });
            let attributes = attributes.collect();
            if number as usize == self.outline_attributes.bound() {
                self.outline_attributes.insert(attributes);
            } else {
                self.outline_attributes[number] = attributes;
            }
        }
        number
    }

    /// One use less of an outline.
    pub(crate) fn release_outline(&mut self, number: u32, slots: &mut Slots) {
        if self.outlines.release(number) {
            for &attribute in &self.outline_attributes[number] {
                slots.release_attribute(attribute);
            }
        }
    }

    /// One use less of a formula by a test.
    pub(crate) fn release_test(&mut self, test: u32, slots: &mut Slots) {
        let number = self.formulas.find(self.tests[test].formula()).expect("the formula of a test in use is in use");
        self.tests.release(test);
        self.release(number, slots);
    }

    /// One use less of an attribute, after its slot was released: it may be that of a formula.
    #[inline]
    pub(crate) fn release_attribute(&mut self, attribute: u32, slots: &mut Slots) {
        if let Some(computed) = self.attributes.iter().find(|computed| computed.attribute == attribute) {
            self.release(computed.number, slots);
        }
    }

    fn release(&mut self, number: u32, slots: &mut Slots) {
        if self.formulas.release(number)
            && let Some(index) = self.attributes.iter().position(|computed| computed.number == number)
        {
            slots.release_attribute(self.attributes.swap_remove(index).attribute);
        }
    }

    /// The formulas that are attributes.
    #[inline]
    pub(crate) fn attributes(&self) -> &[ComputedAttribute] {
        &self.attributes
    }

    /// Whether the event passes a test.
    #[cold]
    pub(crate) fn passes(&self, test: u32, event: &Event) -> bool {
        self.tests[test].matches(event)
    }

    /// Whether the event passes the tests with an outline and these constants, as they stand in a row. `numbers` are the event's, by attribute.
    #[inline]
    pub(crate) fn passes_outline(&self, outline: u32, constants: &[u32], numbers: &[Option<Number>]) -> bool {
        let attributes = &self.outline_attributes[outline];
        let number_of = |index: usize| numbers.get(attributes[index] as usize).copied().flatten();
        self.outlines[outline].passes(number_of, rows::constants(constants))
    }

    /// Says which tests with an outline the event passes. They may be [ordered](Outline::ordering).
    #[inline]
    pub(crate) fn passing(
        &self,
        outline: u32,
        constants: Constants<'_>,
        is_ordered: bool,
        numbers: &[Option<Number>],
        room: &mut Room,
        mut found: impl FnMut(Passing),
    ) {
        let attributes = &self.outline_attributes[outline];
        let number_of = |index: usize| numbers.get(attributes[index] as usize).copied().flatten();
        if !(0..attributes.len()).all(|index| number_of(index).is_some()) {
            return;
        }
        let outline = &self.outlines[outline];
        if is_ordered
            && constants.count > MAX_LINEAR_TESTS
            && let Some(passing) = outline.passing_in_order(number_of, constants)
        {
            return found(Passing::Range(passing));
        }
        vectorised(
            #[inline(always)]
            || outline.passing(number_of, constants, room, |from, passing| found(Passing::Bits(from, passing))),
        );
    }

    /// See [`Outline::ordering`].
    pub(crate) fn ordering(&self, outline: u32) -> u64 {
        self.outlines[outline].ordering()
    }

    pub(crate) fn memory_usage(&self) -> usize {
        self.formulas.memory_usage()
            + self.tests.memory_usage()
            + self.outlines.memory_usage()
            + self.outline_attributes.memory_usage()
            + self.variants.memory_usage()
            + self.variants.iter().map(Variants::memory_usage).sum::<usize>()
            + self.attributes.capacity() * (size_of::<ComputedAttribute>() + NAME_BYTES)
    }
}
