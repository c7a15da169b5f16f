//! The values that an event supplies to the outlines of formulas.

use super::slots::Slots;
use crate::engine::event::raw;
use enroute_filter::{Number, Outline, RawValue, Timestamp};

/// One occurrence of an attribute in an outline.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Input {
    pub(crate) attribute: u32,
    /// The number of its [extreme](crate::engine::quantifiers::Extremes), if it is one.
    pub(crate) extreme: Option<u32>,
    /// Whether the next input is subtracted from this one, in which case both may be times.
    starts_difference: bool,
}

impl Input {
    /// Returns the inputs of an outline, and adds a reference to each attribute.
    pub(crate) fn acquire_all(outline: &Outline, slots: &mut Slots) -> Box<[Input]> {
        let inputs = outline.attributes().map(|name| {
            let attribute = slots.acquire_attribute(name);
            slots.attribute_mut(attribute).is_formula_input = true;
            Input { attribute, extreme: slots.attribute_at(attribute).extreme, starts_difference: false }
        });
        let mut inputs: Box<[Input]> = inputs.collect();
        for index in outline.differences() {
            inputs[index].starts_difference = true;
        }
        inputs
    }
}

/// The numbers and times of the current event, by attribute.
#[derive(Clone, Debug, Default)]
pub(crate) struct InputValues {
    numbers: Vec<Option<Number>>,
    times: Vec<Option<Timestamp>>,
    /// The attributes that have a value.
    filled: Vec<u32>,
}

impl InputValues {
    #[inline]
    pub(crate) fn clear(&mut self) {
        for attribute in self.filled.drain(..) {
            self.numbers[attribute as usize] = None;
            self.times[attribute as usize] = None;
        }
    }

    pub(crate) fn set(&mut self, attribute: u32, value: RawValue<'_>) {
        let index = attribute as usize;
        if self.numbers.len() <= index {
            self.numbers.resize(index + 1, None);
            self.times.resize(index + 1, None);
        }
        match value {
            RawValue::Int(int) => self.numbers[index] = Some(Number::from(int)),
            RawValue::Float(float) => self.numbers[index] = Number::from_f64(float),
            RawValue::Time(time) => self.times[index] = Some(time),
            RawValue::Bool(_) | RawValue::String(_) => return,
        }
        self.filled.push(attribute);
    }

    /// Sets or replaces the value of a computed attribute.
    pub(crate) fn set_number(&mut self, attribute: u32, number: Number) {
        self.set(attribute, raw(&number.to_value().to_value()));
    }

    /// Returns the number for one of an outline's inputs.
    #[inline]
    pub(crate) fn number(&self, inputs: &[Input], index: usize) -> Option<Number> {
        let number = self.numbers.get(inputs[index].attribute as usize).copied().flatten();
        number.or_else(|| self.part_of_difference(inputs, index))
    }

    /// An outline computes only with numbers, so the difference of two times enters it as its seconds minus zero.
    #[cold]
    fn part_of_difference(&self, inputs: &[Input], index: usize) -> Option<Number> {
        let first = (index.saturating_sub(1)..=index).find(|&first| inputs[first].starts_difference)?;
        let time = |index: usize| self.times.get(inputs[index].attribute as usize).copied().flatten();
        let seconds = time(first)?.seconds_since(time(first + 1)?);
        Some(if first == index { seconds } else { Number::from(0) })
    }
}
