//! Tests on expressions, which the code calls formulas. There are three ways to evaluate them:
//!
//! | test | evaluation |
//! | --- | --- |
//! | on numbers | together with all entries that differ only in their constants: see [`Variants`] |
//! | on a formula that many entries share, such as `UPPER(kind)` | once per event, as a computed attribute |
//! | any other | at most once per event, when the other predicates of an entry have matched |
//!
//! A computed attribute has slots, codes and keys like an event's own attributes. Its name is longer than any name that
//! an event may have. A numeric formula without constants, such as `price * quantity`, can also become one, if the
//! entry has nothing else to be found by, or shares that with too many others. A condition such as `ALL` or `MATCHES`
//! becomes one only in the first case, and is otherwise evaluated if a candidate needs it.
//!
//! A computed attribute costs only the events that have its *source*, the attribute that its formula requires. Their
//! number has no limit, but the more an attribute has, the more entries must share a further one. Those without
//! a source cost every event, and count together.
//!
//! The [derived bounds](FormulaTest::derived_bounds) of a test count as further tests. That is how array elements,
//! longitudes and addresses become computed attributes. Tests on text are [searches](crate::engine::text) instead, and
//! come here only if their literals do not decide them.

use super::inputs::{Input, InputValues};
use super::interner::Interner;
use super::reads::Reads;
use super::slots::{Aspect, NO_SLOT, Slots};
use crate::engine::event::evaluator::Cost;
use crate::engine::rows;
use crate::engine::simd::vectorised;
use crate::engine::subscribers::variants::Variants;
use enroute_collections::Pages;
use enroute_filter::{Constants, Formula, FormulaTest, Outline, OutlineScratch};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// A formula with this many uses becomes a computed attribute.
const PROMOTION_THRESHOLD: usize = 32;
/// An attribute's first keys become computed attributes at their first use, as many more at their second, and so on.
const EARLY_SIMPLE_VALUES: usize = 16;
const EARLY_FORMULAS: usize = 4;
/// Up to this many variants are all tested, even if they are sorted.
const MAX_LINEAR_TESTS: usize = 64;
/// The length of a computed attribute's name.
pub(crate) const NAME_BYTES: usize = 256;

/// All formulas in use, and the tests on those that are not computed attributes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Formulas {
    formulas: Interner<Formula>,
    pub(crate) reads: Reads,
    tests: Interner<StoredTest>,
    outlines: Interner<Outline>,
    /// The inputs of each outline.
    outline_inputs: Pages<Box<[Input]>>,
    /// The subscribers of the shared rows that have an outline.
    pub(crate) variants: Pages<Variants>,
    /// The computed attributes, by the numbers of their formulas.
    attributes: BTreeMap<u32, ComputedAttribute>,
    /// The formula, the cost and the number of each, listed by [`source_index`].
    by_source: Vec<Vec<(Formula, Cost, u32)>>,
    /// Their count for the name of each source.
    counts: BTreeMap<Option<Arc<str>>, usize>,
    /// The slot of the tests that need no attribute, such as `COALESCE(a, 0) = 0`. Every event has it.
    universal_slot: Option<u32>,
}

/// A test that is evaluated for each entry.
#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) struct StoredTest {
    pub(crate) test: FormulaTest,
    /// The number of its formula.
    pub(crate) formula: u32,
    pub(crate) cost: Cost,
}

/// A formula that is evaluated once per event and indexed like an attribute.
#[derive(Clone, Copy, Debug)]
struct ComputedAttribute {
    /// Its number in [`Slots`], and that of its source.
    attribute: u32,
    source: Option<u32>,
}

fn source_index(source: Option<u32>) -> usize {
    source.map_or(0, |source| source as usize + 1)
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

/// When a formula becomes a new computed attribute.
#[derive(Clone, Copy)]
pub(crate) enum Promotion {
    Never,
    WhenShared,
    /// At one of its first uses, because the earlier entries would stay without a key.
    Early,
}

impl Formulas {
    /// Returns whether [`Formulas::acquire`] would give a computed attribute.
    pub(crate) fn is_promoted(&self, test: &FormulaTest, promotion: Promotion) -> bool {
        let number = self.formulas.find(test.formula());
        let uses = 1 + number.map_or(0, |number| self.formulas.references(number) as usize);
        number.is_some_and(|number| self.attributes.contains_key(&number)) || self.is_due(test, promotion, uses)
    }

    /// Returns the number of rows that have an outline.
    pub(crate) fn users_of_outline(&self, outline: u32) -> usize {
        self.outlines.references(outline) as usize
    }

    /// Returns whether a formula with this many uses becomes a computed attribute.
    fn is_due(&self, test: &FormulaTest, promotion: Promotion, uses: usize) -> bool {
        let others = || self.counts.get(&test.formula().required_attribute().cloned()).copied().unwrap_or(0);
        match promotion {
            Promotion::Never => false,
            Promotion::WhenShared => {
                uses >= PROMOTION_THRESHOLD && uses / PROMOTION_THRESHOLD > others() / EARLY_FORMULAS
            }
            Promotion::Early if test.is_on_simple_value() => uses > others() / EARLY_SIMPLE_VALUES,
            Promotion::Early => uses > others() / EARLY_FORMULAS,
        }
    }

    /// Adds a reference to a test's formula, and decides how the test is evaluated.
    pub(crate) fn acquire(&mut self, test: &FormulaTest, promotion: Promotion, slots: &mut Slots) -> Evaluation {
        let number = self.formulas.acquire(test.formula());
        if self.formulas.references(number) == 1 {
            self.reads.add(test.formula());
        }
        let known = self.attributes.get(&number).map(|computed| computed.attribute);
        if known.is_none() && !self.is_due(test, promotion, self.formulas.references(number) as usize) {
            let stored = StoredTest { test: test.clone(), formula: number, cost: Cost::of(test) };
            return Evaluation::Test(self.tests.acquire(&stored));
        }
        let attribute = known.unwrap_or_else(|| self.promote(test, number, slots));
        Evaluation::Attribute(Arc::clone(&slots.attribute_at(attribute).name))
    }

    /// Adds a computed attribute, and returns its number.
    fn promote(&mut self, test: &FormulaTest, number: u32, slots: &mut Slots) -> u32 {
        let formula = test.formula();
        let attribute = slots.acquire_attribute(&format!("{number:0>NAME_BYTES$}").into());
        slots.attribute_mut(attribute).formula = Some(number);
        let source = formula.required_attribute().map(|name| slots.acquire_attribute(name));
        if let Some(source) = source {
            slots.attribute_mut(source).is_source = true;
        }
        self.by_source.resize_with(self.by_source.len().max(source_index(source) + 1), Vec::new);
        self.by_source[source_index(source)].push((formula.clone(), Cost::of(test), attribute));
        *self.counts.entry(formula.required_attribute().cloned()).or_default() += 1;
        self.attributes.insert(number, ComputedAttribute { attribute, source });
        attribute
    }

    /// Adds a reference to a slot that every event has if it passes a test on the formula, and returns that slot.
    pub(crate) fn acquire_slot(&mut self, formula: &Formula, slots: &mut Slots) -> u32 {
        match formula.required_attribute() {
            Some(attribute) => slots.acquire(attribute, Aspect::Present),
            None => *self.universal_slot.insert(slots.acquire(&"*".repeat(NAME_BYTES).into(), Aspect::Present)),
        }
    }

    /// Notes that a slot is no longer in use.
    pub(crate) fn forget_slot(&mut self, slot: u32) {
        self.universal_slot.take_if(|universal| *universal == slot);
    }

    /// Returns the slot that every event has, or [`NO_SLOT`].
    pub(crate) fn universal_slot(&self) -> u32 {
        self.universal_slot.unwrap_or(NO_SLOT)
    }

    /// Returns whether there are slots that no attribute of an event fills in.
    #[inline]
    pub(crate) fn has_slots(&self) -> bool {
        !self.attributes.is_empty() || self.universal_slot.is_some()
    }

    /// Adds a reference to an outline, and returns its number.
    pub(crate) fn acquire_outline(&mut self, outline: &Outline, slots: &mut Slots) -> u32 {
        let number = self.outlines.acquire(outline);
        if self.outlines.references(number) == 1 {
            let inputs = Input::acquire_all(outline, slots);
            if number as usize == self.outline_inputs.bound() {
                self.outline_inputs.insert(inputs);
            } else {
                self.outline_inputs[number] = inputs;
            }
        }
        number
    }

    /// Drops a reference to an outline. Calls `released` with each extreme that it no longer reads.
    pub(crate) fn release_outline(
        &mut self,
        number: u32,
        slots: &mut Slots,
        mut released: impl FnMut(u32, &mut Slots),
    ) {
        if self.outlines.release(number) {
            for input in &self.outline_inputs[number] {
                slots.release_attribute(input.attribute);
                if let Some(extreme) = input.extreme {
                    released(extreme, slots);
                }
            }
        }
    }

    /// Returns the numbers of the extremes that an outline reads.
    #[inline]
    pub(crate) fn extremes_of(&self, outline: u32) -> impl Iterator<Item = u32> {
        self.outline_inputs[outline].iter().filter_map(|input| input.extreme)
    }

    /// Drops a reference to a test and to its formula.
    pub(crate) fn release_test(&mut self, test: u32, slots: &mut Slots) {
        let number = self.tests[test].formula;
        self.tests.release(test);
        self.release(number, slots);
    }

    /// Drops a reference to a formula. Call this after releasing the slot of its computed attribute.
    pub(crate) fn release(&mut self, number: u32, slots: &mut Slots) {
        if self.formulas.references(number) == 1 {
            self.reads.remove(&self.formulas[number]);
        }
        if self.formulas.release(number)
            && let Some(ComputedAttribute { attribute, source }) = self.attributes.remove(&number)
        {
            let name = source.map(|source| Arc::clone(&slots.attribute_at(source).name));
            self.by_source[source_index(source)].retain(|(.., other)| *other != attribute);
            source.into_iter().chain([attribute]).for_each(|it| slots.release_attribute(it));
            match self.counts.get_mut(&name) {
                Some(count @ 2..) => *count -= 1,
                Some(_) | None => _ = self.counts.remove(&name),
            }
        }
    }

    /// Returns the formulas, costs and numbers of the attributes that are computed from a source, or that need none.
    #[inline]
    pub(crate) fn computed_from(&self, source: Option<u32>) -> &[(Formula, Cost, u32)] {
        self.by_source.get(source_index(source)).map_or(&[], |all| all)
    }

    #[inline]
    pub(crate) fn test(&self, number: u32) -> &StoredTest {
        &self.tests[number]
    }

    /// Returns whether the event passes an outline with the constants from a row.
    #[inline]
    pub(crate) fn passes_outline(&self, outline: u32, constants: &[u32], values: &InputValues) -> bool {
        let inputs = &self.outline_inputs[outline];
        let number_of = |index: usize| values.number(inputs, index);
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
        values: &InputValues,
        room: &mut OutlineScratch,
        mut found: impl FnMut(Passing),
    ) {
        let inputs = &self.outline_inputs[outline];
        let number_of = |index: usize| values.number(inputs, index);
        if !(0..inputs.len()).all(|index| number_of(index).is_some()) {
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
            + self.outline_inputs.memory_usage()
            + self.variants.memory_usage()
            + self.variants.iter().map(Variants::memory_usage).sum::<usize>()
            + size_of_val(&*self.by_source)
            + self.attributes.len() * (size_of::<ComputedAttribute>() + NAME_BYTES)
    }
}
