//! Where entries are posted, and how that follows the statistics.
//!
//! Lenses are made in generations. When one begins, entries stay where they are; each insert then places a few of them anew, so
//! that no operation stalls, and each slot gets its lens when an entry first needs it. An entry that gets a further subscription
//! is placed anew at once, so all entries of a subscription that came after the generation began are of that generation. Until
//! the last entry has been placed anew, events are seen through the lenses of both generations.

use super::event::EventState;
use super::postings::keys::{DENSE, Placement, RatedPredicate, UNKEYED, equality_slot, view};
use super::postings::shapes::{Form, Shape};
use super::predicates::codes;
use super::rows::{HEADER, Kind, PARITY, Predicate, VARIANTS, constant_words, predicates, set_key};
use super::statistics::{Histogram, MIN_SAMPLE};
use super::{Enindex, PerPredicate};
use enroute_tables::hash_number;
use std::sync::PoisonError;

/// How many entries an insert places anew while a generation takes over from the one before (and what else belongs to the last
/// one's subscription), and how many subscriptions it looks at for that.
const REPOSTS_PER_INSERT: usize = 2;
const SWEEP_PER_INSERT: usize = 16;
/// A generation is replaced when there are so many times the entries that it began with, or when the lenses have drifted through
/// which more than one in so many predicates is seen.
const GROWTH_FACTOR: usize = 4;
const DRIFT_RATIO: u64 = 16;
/// A generation that began with so many entries is replaced for drift only. Few in unit tests.
const MAX_GROWTH_ROWS: usize = if cfg!(test) { 4_096 } else { 16_384 };
/// A round of looking for drift takes at least one insert for so many entries.
const ROWS_PER_DRIFT_STEP: usize = 32;
/// The first is not replaced before there are so many entries, and none for drift before so many inserts.
const MIN_GENERATION_SIZE: usize = 256;
/// Keys that events have more often than this are worse than bitmaps.
const DENSE_PROBABILITY: f32 = 0.1;
/// Bitmaps rule out too few of the entries that have fewer predicates. Unit tests of bitmaps have short filters.
const MIN_DENSE_PREDICATES: usize = if cfg!(test) { 1 } else { 3 };
/// A key cell is chosen before an equality only if events have it so many times less often. An event has one list for a value, and up
/// to nine short ones for its cells.
const RANGE_KEY_PENALTY: f32 = 8.0;
/// Among fewer entries there are no bitmaps.
const MIN_DENSE_ROWS: usize = 4096;
/// Shapes of at least so many entries under one key are frequent.
const FREQUENT_SHAPE_ROWS: f32 = 128.0;
/// Drift is looked for once so many events were observed.
const MIN_DRIFT_EVENTS: f32 = 128.0;

/// How far the search for drift has come.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Drift {
    next: u32,
    /// Predicates on the slots that were looked at, and on those that have drifted.
    examined: u64,
    drifted: u64,
}

impl Enindex {
    /// Weighs the predicates of an entry that comes, but for an outline. The least likely is first.
    pub(super) fn rate_new(&mut self, predicates: &[Predicate]) -> PerPredicate<RatedPredicate> {
        let has_outline = predicates.last().is_some_and(|predicate| predicate.kind == Kind::Outline);
        let predicates = &predicates[..predicates.len() - usize::from(has_outline)];
        let mut rated = self.rate(predicates);
        let is_formula = |rated: &RatedPredicate| rated.predicate.kind == Kind::Formula;
        rated.sort_by(|a, b| {
            is_formula(a).cmp(&is_formula(b)).then_with(|| a.probability().total_cmp(&b.probability()))
        });
        rated
    }

    /// Stores a new entry and posts it. Its last predicate may be an outline, which has constants.
    pub(super) fn store(
        &mut self,
        subscription: u32,
        flags: u32,
        rated: &[RatedPredicate],
        last: Option<&Predicate>,
        constants: &[f64],
    ) -> u32 {
        let outline = last.filter(|predicate| predicate.kind == Kind::Outline);
        for rated in rated {
            self.sample_operands(&rated.predicate);
        }
        self.row_count += 1;
        let words = &mut self.new_row;
        words.clear();
        words.resize(HEADER, 0);
        words[0] = subscription;
        words[1] = self.subscribers.owner_of(subscription);
        words[5] = if outline.is_some() { flags | VARIANTS } else { flags };
        let id = self.subscribers.id(subscription).0;
        (words[6], words[7]) = ((id >> 32) as u32, id as u32);
        for rated in rated {
            rated.predicate.write(words);
        }
        if let Some(outline) = outline {
            outline.write(words);
        }
        words.extend(constants.iter().flat_map(|constant| constant_words(*constant)));
        let row = self.rows.insert(words);
        self.guards.insert(row, rated, self.row_count);
        self.post(row, rated);
        row
    }

    /// Only those of new entries count. Else one filter that very many have would take all cells of its slots.
    fn sample_operands(&mut self, predicate: &Predicate) {
        let (first, last) = (predicate.first(), predicate.last());
        let operands = &mut self.slots[predicate.slot].operands;
        match predicate.kind {
            Kind::Absent => {}
            Kind::Mask | Kind::WideMask => {
                for code in predicate.codes() {
                    operands.add(code);
                }
            }
            _ if first == last => operands.add(first),
            _ => {
                // The ends of the line are no operands.
                for code in [first, last].into_iter().filter(|&code| !is_end(code)) {
                    operands.add(code);
                }
            }
        }
    }

    /// Looks at predicates through the lenses of the current generation, which are made where they are missing.
    fn rate(&mut self, predicates: &[Predicate]) -> PerPredicate<RatedPredicate> {
        let (current, parity) = (self.generations.current, self.generations.parity());
        let observations = self.observations.get_mut().unwrap_or_else(PoisonError::into_inner);
        let rows = self.row_count.max(1) as f32;
        predicates
            .iter()
            .map(|&predicate| {
                let slot = &mut self.slots[predicate.slot];
                let seen = observations.slots.get(predicate.slot as usize);
                let prior = slot.users as f32 / rows;
                let present = observations.present(predicate.slot, prior).clamp(0.0001, 1.0);
                if slot.histograms[parity as usize].generation != current {
                    let mut codes = seen.map_or_else(Vec::new, |seen| seen.sample.codes().to_vec());
                    if codes.len() < MIN_SAMPLE {
                        codes.extend_from_slice(slot.operands.codes());
                    }
                    slot.histograms[parity as usize] = Histogram::new(current, present, codes);
                }
                let histogram = &slot.histograms[parity as usize];
                RatedPredicate::new(predicate, slot.aspect, view(predicate.slot, parity), histogram, present)
            })
            .collect()
    }

    /// Chooses the key of a stored entry, and posts it there.
    fn post(&mut self, row: u32, rated: &[RatedPredicate]) {
        let parity = self.generations.parity();
        let histogram = |rated: &RatedPredicate| &self.slots[rated.predicate.slot].histograms[parity as usize];
        let keys = rated.iter().enumerate().filter_map(|(index, rated)| {
            rated.key(histogram(rated)).map(|(placement, probability)| (index, placement, probability))
        });
        let cost = |&(_, placement, probability): &(usize, Placement, f32)| match placement {
            Placement::Range(..) => RANGE_KEY_PENALTY * probability,
            Placement::Equality(..) | Placement::Unkeyed | Placement::Dense(_) => probability,
        };
        let mut least_probability = 1.0_f32;
        let keys = keys.inspect(|(.., probability)| least_probability = least_probability.min(*probability));
        let (key_index, placement, key_probability) =
            keys.min_by(|a, b| cost(a).total_cmp(&cost(b))).unwrap_or((usize::MAX, Placement::Unkeyed, 1.0));
        // What is left to test, with the probability of each, given the key.
        let rest = rated.iter().enumerate().filter_map(|(index, rated)| match placement {
            Placement::Equality(..) if index == key_index => None,
            _ if index == key_index => Some((*rated, rated.probability() / key_probability)),
            _ => Some((*rated, rated.probability())),
        });
        let mut shape = Shape::new(rest);
        if let Placement::Equality(..) = placement
            && !matches!(rated[key_index].predicate.kind, Kind::Codes | Kind::Keys)
        {
            shape.is_complete = false;
        }
        if self.rows.row(row)[5] & VARIANTS != 0 {
            shape.is_complete = false;
        }
        let share = self.frequencies.share(hash_number(placement.key(), shape.hash(Form::Tight).into()) as u32);
        let placement =
            if self.is_dense(rated, least_probability, share) { Placement::Dense(parity) } else { placement };
        let key = placement.key();
        let header = self.rows.header_mut(row);
        set_key(header, key);
        header[5] = header[5] & !PARITY | if parity == 1 { PARITY } else { 0 };
        match placement {
            Placement::Unkeyed => self.unkeyed += 1,
            Placement::Equality(slot, _) => self.slots[slot].equalities += 1,
            Placement::Range(_, bucket_range) => {
                bucket_range.post(&mut self.slots[rated[key_index].predicate.slot].histograms[parity as usize]);
            }
            Placement::Dense(_) => return self.dense[parity as usize].insert(row, rated, &mut self.rows),
        }
        for row in self.lists.insert(key, row, &shape, &mut self.rows, self.row_count) {
            self.unpost(row);
            self.repost(row);
        }
    }

    /// Posts an entry once more that was displaced.
    fn repost(&mut self, row: u32) {
        let is_rated = |predicate: &Predicate| predicate.kind != Kind::Outline;
        let predicates: PerPredicate<Predicate> = predicates(self.rows.row(row)).filter(is_rated).collect();
        let rated = self.rate(&predicates);
        self.post(row, &rated);
    }

    /// Whether an entry is better off among the bitmaps than under a key that this part of all events has. Where this part of all
    /// entries has its key and shape, and these are many, they are compared so fast that it never is.
    fn is_dense(&self, rated: &[RatedPredicate], key_probability: f32, share: f32) -> bool {
        key_probability > DENSE_PROBABILITY
            && self.row_count >= MIN_DENSE_ROWS
            && share * (self.row_count as f32) < FREQUENT_SHAPE_ROWS
            && rated.iter().all(|rated| rated.present > DENSE_PROBABILITY)
            && rated.len() >= MIN_DENSE_PREDICATES
    }

    /// Takes an entry from where it is posted.
    pub(super) fn unpost(&mut self, row: u32) {
        let header = self.rows.header_mut(row);
        let key = self.lists.key(header);
        if key >> 32 == DENSE >> 32 {
            let index = header[4] as usize;
            return self.dense[(key & 1) as usize].remove(index, &mut self.rows);
        }
        if key == UNKEYED {
            self.unkeyed -= 1;
        } else if let Some(slot) = equality_slot(key) {
            self.slots[slot].equalities -= 1;
        }
        self.lists.remove(row, &mut self.rows);
    }

    /// Does the share of one update in following the statistics.
    pub(super) fn adapt(&mut self) {
        self.updates += 1;
        if self.generations.is_mixed {
            self.repost_some();
        } else if self.has_grown() && self.generation_rows < MAX_GROWTH_ROWS || self.has_drifted() {
            self.updates = 0;
            self.generation_rows = self.row_count;
            self.sweep = 0..self.subscribers.bound() as u32;
            self.generations.current += 1;
            self.generations.is_mixed = true;
        }
    }

    fn has_grown(&self) -> bool {
        self.row_count >= MIN_GENERATION_SIZE.max(GROWTH_FACTOR * self.generation_rows)
    }

    /// Looks at one slot; at the end of a round through all, says whether those of many predicates have drifted. Until enough
    /// events were seen, an engine that has grown judges by its operands.
    fn has_drifted(&mut self) -> bool {
        let has_grown = self.has_grown();
        let observations = self.observations.get_mut().unwrap_or_else(PoisonError::into_inner);
        let knows_events = observations.events >= MIN_DRIFT_EVENTS;
        if !(knows_events || has_grown) || self.updates < MIN_GENERATION_SIZE {
            return false;
        }
        self.drift.next += 1;
        let number = self.drift.next;
        if number as usize >= self.slots.bound() {
            if (number as usize) < self.row_count / ROWS_PER_DRIFT_STEP {
                return false;
            }
            let drift = std::mem::take(&mut self.drift);
            return drift.drifted * DRIFT_RATIO > drift.examined;
        }
        let slot = &self.slots[number];
        let histogram = &slot.histograms[self.generations.parity() as usize];
        if slot.users > 0 && histogram.generation == self.generations.current {
            let present = observations.present(number, slot.users as f32 / self.row_count as f32);
            let users = u64::from(slot.users);
            self.drift.examined += users;
            let seen = observations.slots.get(number as usize).map(|seen| &seen.sample);
            let sample = if knows_events { seen } else { Some(&slot.operands) };
            if sample.is_some_and(|sample| histogram.has_drifted(present, sample)) {
                self.drift.drifted += users;
            }
        }
        false
    }

    /// Places the entries of a few subscriptions anew that were placed in the generation before.
    fn repost_some(&mut self) {
        let (mut examined, mut placed) = (0, 0);
        while examined < SWEEP_PER_INSERT && placed < REPOSTS_PER_INSERT {
            let Some(subscription) = self.sweep.next() else {
                self.generations.is_mixed = false;
                return;
            };
            examined += 1;
            for index in 0..self.subscribers.rows(subscription).len() {
                let row = self.subscribers.rows(subscription)[index];
                placed += usize::from(self.repost_if_stale(row));
            }
        }
    }

    /// Places an entry anew if that was last done in the generation before; says whether it was.
    ///
    /// Besides the sweep, whoever adds a subscription to an entry has to do this: the sweep may be past the new one's number, and
    /// the old ones may be removed before it comes to theirs.
    pub(super) fn repost_if_stale(&mut self, row: u32) -> bool {
        let parity = if self.generations.parity() == 1 { PARITY } else { 0 };
        if self.rows.row(row)[5] & PARITY == parity {
            return false;
        }
        self.unpost(row);
        self.repost(row);
        true
    }

    /// Adds an event to the statistics, unless another thread is just doing that.
    pub(super) fn observe(&self, state: &EventState) {
        let Ok(mut observations) = self.observations.try_lock() else { return };
        if observations.is_full() {
            observations.decay();
        }
        observations.begin();
        for &slot in &state.present {
            observations.add(slot, codes::code_of(state.keys[slot as usize]));
        }
    }
}

/// Whether a code is where every range of its kind that has no bound ends.
fn is_end(code: u32) -> bool {
    // Infinity and its negative, and the ends of all codes.
    matches!(code, 0 | 1 | u32::MAX | 0xFFF0_0000 | 0x000F_FFFF)
}
