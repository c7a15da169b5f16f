//! Tests on expressions, which the code calls formulas. There are three ways to evaluate them:
//!
//! | test | evaluation |
//! | --- | --- |
//! | on numbers | together with all entries that differ only in their constants: see [`Variants`] |
//! | on a formula that many entries share, such as `LOWER(kind)` | once per event, as a computed attribute |
//! | any other | per entry, after its other predicates have matched |
//!
//! A computed attribute has slots, codes and keys like an event's own attributes. Its name is longer than any name that
//! an event may have. A numeric formula without constants, such as `price * quantity`, can also become one, if the
//! entry has nothing else to be found by.

use super::interner::Interner;
use super::slots::Slots;
use crate::engine::rows;
use crate::engine::simd::vectorised;
use crate::engine::subscribers::variants::Variants;
use enroute_filter::{Constants, Event, Formula, FormulaTest, Number, Outline, OutlineScratch};
use enroute_tables::Pages;
use std::ops::Range;
use std::sync::Arc;

/// A formula with this many uses becomes a computed attribute.
const PROMOTION_THRESHOLD: u32 = 32;
/// The limit on computed attributes, because each is evaluated for every event.
const MAX_COMPUTED: usize = 16;
/// Up to this many variants are all tested, even if they are sorted.
const MAX_LINEAR_TESTS: usize = 64;
/// The length of a computed attribute's name.
const NAME_BYTES: usize = 256;

/// All formulas in use, and the tests on those that are not computed attributes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Formulas {
    formulas: Interner<Formula>,
    tests: Interner<FormulaTest>,
    outlines: Interner<Outline>,
    /// The attribute numbers of each outline.
    outline_attributes: Pages<Box<[u32]>>,
    /// The subscribers of the shared rows that have an outline.
    pub(crate) variants: Pages<Variants>,
    attributes: Vec<ComputedAttribute>,
}

/// A formula that is evaluated once per event and indexed like an attribute.
#[derive(Clone, Debug)]
pub(crate) struct ComputedAttribute {
    pub(crate) formula: Formula,
    /// The formula's number. `attribute` is its number in [`Slots`].
    number: u32,
    pub(crate) attribute: u32,
    name: Arc<str>,
}

/// The indexes of some variants that an event passes.
pub(crate) enum Passing {
    Range(Range<usize>),
    /// A first index, and one bit for each of up to 64 variants from there.
    Bits(usize, u64),
}

/// How a test on a formula is evaluated.
pub(crate) enum Evaluation {
    /// Per entry, by the test with this number.
    Test(u32),
    /// As a constraint on the computed attribute with this name.
    Attribute(Arc<str>),
}

impl Formulas {
    /// Adds a reference to a test's formula, and decides how the test is evaluated.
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

    /// Adds a reference to an outline, and returns its number.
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

    /// Drops a reference to an outline.
    pub(crate) fn release_outline(&mut self, number: u32, slots: &mut Slots) {
        if self.outlines.release(number) {
            for &attribute in &self.outline_attributes[number] {
                slots.release_attribute(attribute);
            }
        }
    }

    /// Drops a reference to a test and to its formula.
    pub(crate) fn release_test(&mut self, test: u32, slots: &mut Slots) {
        let number = self.formulas.find(self.tests[test].formula()).expect("the formula of a test in use is in use");
        self.tests.release(test);
        self.release(number, slots);
    }

    /// Drops a reference to the formula of `attribute`, if it is computed. Call this after releasing the slot.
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

    /// Returns the computed attributes.
    #[inline]
    pub(crate) fn attributes(&self) -> &[ComputedAttribute] {
        &self.attributes
    }

    #[cold]
    pub(crate) fn passes(&self, test: u32, event: &Event) -> bool {
        self.tests[test].matches(event)
    }

    /// Returns whether the event passes an outline with the constants from a row. `numbers` has the event's numbers by
    /// attribute.
    #[inline]
    pub(crate) fn passes_outline(&self, outline: u32, constants: &[u32], numbers: &[Option<Number>]) -> bool {
        let attributes = &self.outline_attributes[outline];
        let number_of = |index: usize| numbers.get(attributes[index] as usize).copied().flatten();
        self.outlines[outline].passes(number_of, rows::constants(constants))
    }

    /// Reports the variants of an outline that the event passes. `is_ordered` says whether they are
    /// [sorted](Outline::ordering).
    #[inline]
    pub(crate) fn passing(
        &self,
        outline: u32,
        constants: Constants<'_>,
        is_ordered: bool,
        numbers: &[Option<Number>],
        room: &mut OutlineScratch,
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
