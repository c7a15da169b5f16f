//! Reads an event into slots, and tests rows against it.

pub(super) mod evaluator;
pub(super) mod name_cache;
pub(super) mod name_filter;

use super::postings::CERTAIN;
use super::postings::keys::view;
use super::predicates::codes::{Key, code_of, head_code, implied_key, implied_low, number_of, time_of, with_low};
use super::predicates::dictionary::{Text, UNKNOWN};
use super::predicates::elements::{self, Elements, TextBuffer};
use super::predicates::sets::Sets;
use super::predicates::slots::{Aspect, NO_SLOT, Slots};
use super::quantifiers::{Reader, as_quantifier, read_extreme};
use super::rows::{self, HEADER, Header, Kind};
use super::simd::{set_bits, take_ids};
use super::subscribers::owner_tag::OwnerTag;
use super::subscribers::variants::Span;
use crate::SubscriptionId;
use enroute_collections::{Order, prefetch, prefetch_all};
use enroute_filter::{Event, Number, RawText, RawValue, Value, ValueRef};
use evaluator::Evaluator;
use name_cache::NameCache;
use name_filter::NameHit;

/// The length of the prefix of an event that is prefetched. It holds all attributes of most events.
const PREFETCH_BYTES: usize = 1024;

/// The slot values of the event being matched, and the buffers of the lookup. Slots without a value hold zero, and slot
/// 0 always has one.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventState {
    /// The key of each slot's value, or 0. A value that has only a code has a low of 0.
    pub(super) keys: Vec<u64>,
    /// The bucket of each view's value, or 0. Three bytes of padding follow.
    pub(super) buckets: Vec<u8>,
    /// The position of each view's value. It is 0 for no value and for slot 0.
    pub(super) positions: Vec<u16>,
    /// Whether `positions` is filled in.
    pub(super) has_positions: bool,
    /// The slots that have a value.
    pub(super) present: Vec<u32>,
    /// Whether any value shares its key with other values.
    pub(super) has_inexact: bool,
    /// Rows that the event may match.
    pub(super) candidates: Vec<u32>,
    /// The keys to look up, each as its hash, the key, and whether it is exact.
    pub(super) pending_keys: Vec<(u64, u64, bool)>,
    /// A buffer for the keys that cells lead to.
    pub(super) cell_keys: Vec<u64>,
    /// The lists to scan, each with whether its key is exact.
    pub(super) lists: Vec<(u32, bool)>,
    /// Whether groups are probably outside the CPU cache. Prefetching cached groups costs more than it saves.
    pub(super) is_memory_bound: bool,
    /// Whether the caller wants subscription ids rather than owners.
    pub(super) wants_ids: bool,
    /// The [`OwnerTag`]s of the entries that certainly match, found without reading their rows. After
    /// [`EventState::resolve_tags`], only numbers of subscriber groups remain.
    pub(super) tags: Vec<u32>,
    /// A buffer for the ids in those groups.
    pub(super) compact_ids: Vec<u32>,
    /// Indexes into the lists or tiles that are being scanned.
    pub(super) indexes: Vec<u32>,
    /// The lists whose ungrouped entries may match: the list's number, whether its key is exact, and its range in
    /// `indexes`.
    pub(super) ungrouped: Vec<(u32, bool, std::ops::Range<usize>)>,
    pub(super) names: NameCache,
    /// Pending dictionary lookups, each as slot, text and hash.
    words: Vec<(u32, u64, u64)>,
    /// The attributes whose computed attributes have yet to be evaluated.
    sources: Vec<u32>,
    /// The slots of the arrays whose elements have yet to be looked up.
    arrays: Vec<u32>,
    /// The attributes whose quantifiers, if they have any, have yet to be evaluated.
    quantified: Vec<u32>,
    pub(super) elements: Elements,
    /// The values of computed attributes, sorted by their attribute numbers.
    pub(super) computed_values: Vec<(u32, Value)>,
}

/// The current generation of histograms.
#[derive(Clone, Copy, Debug)]
pub(super) struct Generations {
    pub(super) current: u32,
    /// Whether entries of the previous generation remain.
    pub(super) is_mixed: bool,
}

impl Generations {
    pub(super) fn parity(self) -> u32 {
        self.current & 1
    }

    /// Returns the parities of the generations that may have entries.
    #[inline]
    pub(super) fn live(self) -> std::ops::Range<u32> {
        if self.is_mixed { 0..2 } else { self.parity()..self.parity() + 1 }
    }
}

impl EventState {
    /// Replaces the slot values with those of `event`. Dictionary lookups of short strings are only prefetched:
    /// [`EventState::read_words`] completes them. With `in_any_order`, reading starts where the previous event had its
    /// first indexed attribute.
    #[inline(always)]
    pub(super) fn read(
        &mut self,
        event: &Event,
        slots: &Slots,
        sets: &Sets,
        evaluator: &mut Evaluator,
        in_any_order: bool,
    ) {
        prefetch_all(&event.as_bytes()[..event.as_bytes().len().min(PREFETCH_BYTES)]);
        self.clear();
        evaluator.begin();
        let bound = slots.bound().max(1);
        if self.keys.len() < bound {
            self.keys.resize(bound, 0);
            // Vector code reads four bytes at a time, so it needs three bytes of padding.
            self.buckets.resize(2 * bound + 3, 0);
            self.positions.resize(2 * bound, 0);
            self.keys[0] = 1 << 32;
            self.buckets[..2].fill(1);
        }
        self.names.begin(slots);
        if slots.has_name_filter() && !self.names.resembles_previous(event) {
            self.read_filtered(event, slots, sets, evaluator);
        } else {
            self.read_attributes(event, if in_any_order { self.names.first } else { 0 }, slots, sets, evaluator);
        }
        if !self.arrays.is_empty() {
            self.read_elements(event, slots, evaluator);
        }
        if sets.formulas.has_slots() || sets.extremes.keys > 0 {
            self.read_formulas(event, slots, sets, evaluator);
        }
        while let Some(attribute) = self.quantified.pop() {
            Reader::new(sets, event, evaluator).read(attribute);
        }
    }

    /// Reads the attributes cyclically from `start`, and stops early once all indexed attributes are found.
    #[inline(always)]
    fn read_attributes(&mut self, event: &Event, start: usize, slots: &Slots, sets: &Sets, evaluator: &mut Evaluator) {
        let attributes = event.raw_attributes();
        let count = attributes.len();
        let mut missing = slots.attribute_count;
        let start = start.min(count);
        self.names.first = count;
        for step in start..start + count {
            let index = if step < count { step } else { step - count };
            if let Some(attribute) = attributes.get(index)
                && slots.may_know(attribute.name())
                && let Some(number) = self.names.attribute_number(index, attribute.name(), slots)
            {
                self.read_value(number, attribute.value(), slots, sets, evaluator);
                self.names.first = self.names.first.min(index);
                missing -= 1;
                if missing == 0 {
                    return;
                }
            }
        }
    }

    /// Reads an event with unpredictable names. The name filter rejects most unknown ones without a branch.
    #[inline(never)]
    fn read_filtered(&mut self, event: &Event, slots: &Slots, sets: &Sets, evaluator: &mut Evaluator) {
        let attributes = event.raw_attributes();
        for first in (0..attributes.len()).step_by(64) {
            let mut hit = [NameHit::NONE; 64];
            let mut known = 0_u64;
            for (at, attribute) in (first..first + 64).map_while(|index| attributes.get(index)).enumerate() {
                hit[at] = slots.filter_name(attribute.name());
                known |= u64::from(hit[at].is_any()) << at;
            }
            for at in set_bits(known) {
                if let Some(attribute) = attributes.get(first + at)
                    && let Some(number) = slots.resolve_hit(attribute.name(), hit[at])
                {
                    self.read_value(number, attribute.value(), slots, sets, evaluator);
                }
            }
        }
    }

    /// Looks up the elements of the arrays that have membership tests. Each array's slot gets the first known one.
    #[inline(never)]
    fn read_elements(&mut self, event: &Event, slots: &Slots, evaluator: &mut Evaluator) {
        while let Some(slot) = self.arrays.pop() {
            evaluator.arrays().for_each_scalar(event, &slots.attribute_of(slot).name, |value| {
                let mut buffer = TextBuffer::default();
                let code =
                    elements::text_of(value, &mut buffer).map_or(UNKNOWN, |text| slots.word(slot, Text::of(text)));
                if code != UNKNOWN {
                    self.elements.push(slot, code);
                    if self.keys[slot as usize] == 0 {
                        self.set(slot, u64::from(code) << 32);
                    }
                }
            });
        }
        self.elements.finish();
    }

    /// Returns the slot and the code of the element at `index`, unless it is the one that the slot holds.
    #[inline]
    pub(super) fn further_element(&self, index: usize) -> Option<(u32, u32)> {
        let (slot, code) = self.elements.get(index);
        (code != code_of(self.keys[slot as usize])).then_some((slot, code))
    }

    /// Fills in the slots of computed attributes.
    #[inline(never)]
    fn read_formulas(&mut self, event: &Event, slots: &Slots, sets: &Sets, evaluator: &mut Evaluator) {
        self.set(sets.formulas.universal_slot(), 1 << 32);
        for index in 0..=self.sources.len() {
            for (formula, cost, attribute) in sets.formulas.computed_from(self.sources.get(index).copied()) {
                if !evaluator.meter.allows(*cost, formula, event) {
                    continue;
                }
                let Some(value) = formula.evaluate_with(event, evaluator.arrays()) else { continue };
                self.read_value(*attribute, raw(&value), slots, sets, evaluator);
                self.computed_values.push((*attribute, value));
            }
        }
        if sets.extremes.keys > 0 {
            self.read_extremes(event, slots, sets, evaluator);
        }
        self.computed_values.order_by_key(|(attribute, _)| *attribute);
    }

    /// Fills in the slots of the extremes that have one.
    #[inline(never)]
    fn read_extremes(&mut self, event: &Event, slots: &Slots, sets: &Sets, evaluator: &mut Evaluator) {
        for index in 0..self.sources.len() {
            for &number in sets.extremes.of_array(self.sources[index]) {
                let attribute = sets.extremes.attribute(number);
                let slot = slots.attribute_at(attribute).slot(Aspect::Number);
                if slot != NO_SLOT {
                    let span = sets.extremes.keys_of(number);
                    let value = read_extreme(number, span, event, sets, evaluator).to_value().to_value();
                    self.set_key(slot, raw(&value));
                    self.computed_values.push((attribute, value));
                }
            }
        }
    }

    /// Fills in the slots of one attribute.
    #[inline(always)]
    fn read_value(&mut self, number: u32, value: RawValue<'_>, slots: &Slots, sets: &Sets, evaluator: &mut Evaluator) {
        let attribute = slots.attribute_at(number);
        if attribute.is_formula_input {
            evaluator.inputs.set(number, value);
        }
        if attribute.is_source {
            self.sources.push(number);
        }
        self.set(attribute.slot(Aspect::Present), 1 << 32);
        match value {
            RawValue::Bool(bool) => self.set(attribute.slot(Aspect::Bool), (1 + u64::from(bool)) << 32),
            RawValue::Int(_) | RawValue::Float(_) => {
                self.set_key(attribute.slot(Aspect::Number), value);
                self.set_numeral(attribute.slot(Aspect::Numeral), value, slots);
            }
            RawValue::Time(_) => self.set_key(attribute.slot(Aspect::Time), value),
            RawValue::String(string) => {
                self.set(attribute.slot(Aspect::Order), u64::from(head_code(string.head())) << 32);
                let word = attribute.slot(Aspect::Word);
                if word != NO_SLOT {
                    match Text::of_raw(string) {
                        Text::Short(text) => self.words.push((word, text, slots.prefetch_short_word(word, text))),
                        text @ Text::Long(_) => self.set(word, u64::from(slots.word(word, text)) << 32),
                    }
                }
                if attribute.slot(Aspect::Element) != NO_SLOT {
                    self.arrays.push(attribute.slot(Aspect::Element));
                }
                if attribute.has_searches {
                    sets.searches.read(number, string.to_str(), evaluator.text());
                    if !sets.quantifiers.is_empty() {
                        self.quantified.push(number);
                    }
                }
            }
        }
    }

    /// Returns the value of an attribute, which may be computed.
    pub(super) fn value<'a>(&'a self, attribute: u32, name: &str, event: &'a Event) -> Option<ValueRef<'a>> {
        match self.computed_values.binary_search_by_key(&attribute, |(number, _)| *number) {
            Ok(index) => Some(self.computed_values[index].1.as_ref()),
            Err(_) => event.get(name),
        }
    }

    /// Completes the pending dictionary lookups.
    #[inline(always)]
    pub(super) fn read_words(&mut self, slots: &Slots) {
        for index in 0..self.words.len() {
            let (slot, text, hash) = self.words[index];
            self.set(slot, u64::from(slots.short_word(slot, text, hash)) << 32);
        }
        self.words.clear();
    }

    /// Fills in the buckets and positions for a range of the present slots.
    #[inline(always)]
    pub(super) fn view(&mut self, indexes: std::ops::Range<usize>, slots: &Slots, generations: Generations) {
        // All likely cache misses are prefetched before any result is needed.
        for &number in &self.present[indexes.clone()] {
            prefetch(&slots[number].histograms[generations.parity() as usize]);
            prefetch(&slots[number].equalities);
        }
        for &number in &self.present[indexes.clone()] {
            slots[number].histograms[generations.parity() as usize].prefetch();
        }
        for &number in &self.present[indexes.clone()] {
            let slot = &slots[number];
            let key = self.keys[number as usize];
            for parity in generations.live() {
                let view = view(number, parity) as usize;
                let histogram = &slot.histograms[parity as usize];
                if histogram.generation == 0 {
                    continue;
                }
                if self.has_positions {
                    let position = histogram.position(slot.aspect.full_key(key));
                    self.positions[view] = position;
                    self.buckets[view] = (position >> 8) as u8;
                } else {
                    self.buckets[view] = histogram.bucket(code_of(key));
                }
                histogram.prefetch_posted(self.buckets[view]);
            }
        }
    }

    #[inline]
    fn set(&mut self, slot: u32, key: u64) {
        if slot != NO_SLOT {
            self.keys[slot as usize] = key;
            self.present.push(slot);
        }
    }

    #[inline(always)]
    fn set_key(&mut self, slot: u32, value: RawValue<'_>) {
        if slot != NO_SLOT
            && let Some(key) = Key::of_value(value)
        {
            self.has_inexact |= !key.is_exact;
            self.set(slot, key.bits);
        }
    }

    #[inline(always)]
    fn set_numeral(&mut self, slot: u32, value: RawValue<'_>, slots: &Slots) {
        if slot != NO_SLOT
            && let Some(key) = Key::of_value(value)
        {
            // A number with an inexact key is never in the dictionary.
            let code = if key.is_exact { slots.word(slot, Text::of(&key.bits.to_le_bytes())) } else { UNKNOWN };
            self.set(slot, u64::from(code) << 32);
        }
    }

    /// Records an entry that certainly matches.
    #[inline(always)]
    pub(super) fn add_match(&mut self, row: u32, tag: OwnerTag) {
        if !self.wants_ids {
            return self.candidates.push(row | CERTAIN);
        }
        self.tags.push(tag.0);
    }

    /// Moves the subscription ids in `tags` to `out`, and the rows to the candidates. The numbers of groups remain.
    #[inline(always)]
    pub(super) fn resolve_tags(&mut self, out: &mut Vec<SubscriptionId>) {
        take_ids(&mut self.tags, OwnerTag::GROUP, out);
        if self.tags.iter().fold(0, |all, tag| all | tag) & CERTAIN != 0 {
            self.candidates.extend(self.tags.extract_if(.., |tag| *tag & CERTAIN != 0));
        }
        for tag in &mut self.tags {
            *tag &= !OwnerTag::GROUP;
        }
    }

    /// Resets everything that the previous event set.
    #[inline]
    fn clear(&mut self) {
        for &slot in &self.present {
            self.keys[slot as usize] = 0;
            let first = view(slot, 0) as usize;
            self.buckets[first..first + 2].copy_from_slice(&[0; 2]);
            self.positions[first..first + 2].copy_from_slice(&[0; 2]);
        }
        self.present.clear();
        self.words.clear();
        self.candidates.clear();
        self.tags.clear();
        self.pending_keys.clear();
        self.lists.clear();
        self.ungrouped.clear();
        self.elements.clear();
        self.computed_values.clear();
        self.sources.clear();
        self.has_inexact = false;
    }

    /// Returns whether an equal code proves that the value equals an operand with the implied low.
    #[inline]
    pub(super) fn is_short(&self, aspect: Aspect, key: u64) -> bool {
        match aspect {
            Aspect::Number | Aspect::Time => !self.has_inexact && key as u32 == implied_low(code_of(key)),
            Aspect::Present | Aspect::Bool | Aspect::Order | Aspect::Word | Aspect::Numeral | Aspect::Element => true,
        }
    }

    /// Returns whether the event satisfies all predicates of a row.
    #[inline]
    pub(super) fn satisfies(
        &self,
        row: &[u32],
        event: &Event,
        slots: &Slots,
        sets: &Sets,
        evaluator: &mut Evaluator,
    ) -> bool {
        let mut rest = &row[HEADER..];
        while let [head, first, last, ref later @ ..] = *rest {
            let slot = head >> 4;
            let key = self.keys[head as usize >> 4];
            let code = code_of(key);
            // Most predicates are plain ranges with the value strictly inside.
            if (head & 15 <= Kind::Keys as u32) & (first < code) & (code < last) {
                rest = later;
                continue;
            }
            let kind = Kind::ALL[head as usize & 15];
            let is_within = first <= code && code <= last && key != 0;
            let holds = match kind {
                Kind::Codes => is_within,
                Kind::Keys => {
                    is_within && {
                        let keys = (implied_key(first), implied_key(last));
                        self.is_between(slot, key, keys, event, slots)
                    }
                }
                Kind::KeysWithLows => {
                    is_within && {
                        let keys = (with_low(first, rest[3]), with_low(last, rest[4]));
                        self.is_between(slot, key, keys, event, slots)
                    }
                }
                Kind::Outside => {
                    let (below, above) = (with_low(first, rest[3]), with_low(last, rest[4]));
                    key != 0
                        && (self.is_between(slot, key, (0, below), event, slots)
                            || self.is_between(slot, key, (above, u64::MAX), event, slots))
                }
                Kind::NotCodes => key != 0 && !is_within,
                Kind::Edges => is_within && ((code != first && code != last) || self.passes_test(rest[3], event, sets)),
                Kind::Test => is_within && self.passes_test(rest[3], event, sets),
                Kind::Formula => is_within && evaluator.passes(rest[3], sets.formulas.test(rest[3]), event),
                Kind::Element => self.elements.contains(slot, first),
                Kind::Search if let Some(number) = as_quantifier(rest[3]) => {
                    is_within && Reader::new(sets, event, evaluator).passes(number)
                }
                Kind::Search => {
                    let string = || self.value(slots[slot].attribute, &slots.attribute_of(slot).name, event)?.as_str();
                    is_within && sets.searches.passes(rest[3], string, evaluator.text())
                }
                // An outline is always last. In a shared row, the variants evaluate it.
                Kind::Outline => {
                    if !sets.extremes.is_empty() {
                        read_extremes_of_row(Header::of(row), rest[3], &rest[4..], event, sets, evaluator);
                    }
                    return is_within
                        && (Header::of(row).is_shared()
                            || sets.formulas.passes_outline(rest[3], &rest[4..], &evaluator.inputs));
                }
                Kind::Mask | Kind::WideMask => {
                    let words = &rest[1..kind.words()];
                    let index = code.wrapping_sub(1);
                    words.get(index as usize / 32).is_some_and(|word| word >> (index % 32) & 1 == 1)
                }
                Kind::Absent => key == 0,
            };
            if !holds {
                return false;
            }
            rest = &rest[kind.words()..];
        }
        true
    }

    /// Returns whether the slot's value lies between two keys. The keys decide, unless the value's key is inexact.
    #[inline]
    fn is_between(&self, slot: u32, key: u64, (first, last): (u64, u64), event: &Event, slots: &Slots) -> bool {
        if self.has_inexact && (key == first || key == last) {
            let value = self.value(slots[slot].attribute, &slots.attribute_of(slot).name, event);
            return is_between_exactly(value, (first, last));
        }
        first <= key && key <= last
    }

    #[cold]
    fn passes_test(&self, test: u32, event: &Event, sets: &Sets) -> bool {
        let constraint = &sets[test].constraint;
        constraint.matches(self.value(sets[test].attribute, constraint.attribute(), event))
    }
}

/// Computes the extremes in the outline of a row, as far as its constants or those of its variants need.
#[inline(never)]
fn read_extremes_of_row(
    header: Header<'_>,
    outline: u32,
    constants: &[u32],
    event: &Event,
    sets: &Sets,
    evaluator: &mut Evaluator,
) {
    for number in sets.formulas.extremes_of(outline) {
        let span = match header.is_shared() {
            true => sets.formulas.variants[header.subscriber()].span,
            false => rows::constants(constants).fold(Span::default(), Span::including),
        };
        let before = evaluator.meter.spent;
        read_extreme(number, span, event, sets, evaluator);
        if evaluator.meter.spent > before {
            evaluator.charges.push((evaluator.row, evaluator.meter.spent - before));
        }
    }
}

pub(super) fn raw(value: &Value) -> RawValue<'_> {
    match value {
        Value::Bool(bool) => RawValue::Bool(*bool),
        Value::Int(int) => RawValue::Int(*int),
        Value::Float(float) => RawValue::Float(*float),
        Value::String(string) => RawValue::String(RawText::from(&**string)),
        Value::Time(time) => RawValue::Time(*time),
    }
}

#[cold]
fn is_between_exactly(value: Option<ValueRef<'_>>, (first, last): (u64, u64)) -> bool {
    // The keys 0 and `u64::MAX` mean "unbounded".
    let number = match value {
        Some(ValueRef::Int(int)) => Number::from(int),
        Some(ValueRef::Float(float)) => match Number::from_f64(float) {
            Some(number) => number,
            None => return false,
        },
        Some(ValueRef::Time(time)) => {
            return (first == 0 || time_of(first) <= time) && (last == u64::MAX || time <= time_of(last));
        }
        Some(ValueRef::Bool(_) | ValueRef::String(_)) | None => return false,
    };
    (first == 0 || number_of(first) <= number) && (last == u64::MAX || number <= number_of(last))
}
