//! Chooses where entries are posted, and adapts that to the statistics.
//!
//! Histograms are built in generations. When a generation starts, entries stay where they are. Each insertion then
//! reposts a few of them, so that no operation stalls, and a slot gets its new histogram when an entry first needs it.
//! An entry that gains a subscription is reposted immediately, so all entries of a newer subscription belong to the
//! current generation. Until the last entry has been reposted, events are matched against the histograms of both
//! generations.

use super::event::EventState;
use super::postings::cells::{CellKey, is_coarse};
use super::postings::keys::{DENSE, Placement, RatedPredicate, UNKEYED, as_search, equality_slot, view};
use super::postings::shapes::{Form, Shape};
use super::predicates::codes;
use super::predicates::dictionary::UNKNOWN;
use super::predicates::slots::{Aspect, NO_SLOT, Slot, Slots};
use super::quantifiers::{BODIES_PER_POPULARITY, CANDIDATES_PER_BODY, as_quantifier};
use super::rows::{HEADER, HeaderMut, Kind, Predicate, constant_words, predicates};
use super::statistics::{Histogram, MIN_SAMPLE};
use super::subscribers::variants::Variants;
use super::text::NODES_PER_ROW;
use super::{Enindex, PerPredicate, is_same};
use enroute_collections::hash_number;
use enroute_filter::Conjunction;
use std::sync::PoisonError;

/// During a change of generation, an insertion reposts this many entries, plus the remaining entries of the last
/// subscription. It examines at most `SWEEP_PER_INSERT` subscriptions.
const REPOSTS_PER_INSERT: usize = 2;
const SWEEP_PER_INSERT: usize = 16;
/// A generation ends when the index has grown by this factor, or when more than one predicate in `DRIFT_RATIO` uses a
/// histogram that has drifted.
const GROWTH_FACTOR: usize = 4;
const DRIFT_RATIO: u64 = 16;
/// A generation that began with this many rows ends only because of drift. It is lower in unit tests.
const MAX_GROWTH_ROWS: usize = if cfg!(test) { 4_096 } else { 16_384 };
/// One round of drift detection takes at least one insertion per this many rows.
const ROWS_PER_DRIFT_STEP: usize = 32;
/// The first generation lasts until there are this many rows, and drift ends none before this many insertions.
const MIN_GENERATION_SIZE: usize = 256;
/// Bitmaps are faster than a key that a larger share of events has.
const DENSE_PROBABILITY: f32 = 0.1;
/// A key that a larger share of events has does not tell tenants apart.
const COMMON_PROBABILITY: f32 = 0.6;
/// Bitmaps rule out too few entries that have fewer predicates. Unit tests use shorter filters.
const MIN_DENSE_PREDICATES: usize = if cfg!(test) { 1 } else { 3 };
/// A bucket range is preferred to an equality only if it is this many times rarer. An event has one list for its value,
/// but up to nine short ones for its bucket.
const RANGE_KEY_PENALTY: f32 = 8.0;
/// From this length of a list on, further entries are posted under cells if they have any.
const CROWDED_LIST_ROWS: usize = 4;
/// Testing this many rows with an outline takes longer than computing an attribute and looking it up.
const CROWDED_OUTLINE_ROWS: usize = 32;
/// Under another predicate's key, the buckets of a predicate that is this rare rule out enough entries without cells.
const SELECTIVE_PROBABILITY: f32 = 0.02;
/// An event has one value for an attribute, but many literals in a text. So a search replaces a selective key only if
/// that key has this many times more entries.
const SEARCH_KEY_PENALTY: usize = 4;
/// The entries under one search are compared in columns, so this many cost as much as a further search.
const SHARERS_PER_SEARCH: usize = 8;
/// A smaller index uses no bitmaps.
const MIN_DENSE_ROWS: usize = 4096;
/// A shape counts as frequent if this many entries have it under one key.
const FREQUENT_SHAPE_ROWS: f32 = 128.0;
/// Events are checked for drift once this many have been sampled.
const MIN_DRIFT_EVENTS: f32 = 128.0;

/// The progress of one round of drift detection.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Drift {
    next: u32,
    /// The number of predicates on the slots examined so far. `drifted` counts those on slots that have drifted.
    examined: u64,
    drifted: u64,
}

/// A key that an entry could be posted under.
#[derive(Clone, Copy)]
struct Choice {
    /// The index of the predicate that offers the key.
    index: usize,
    placement: Placement,
    /// The probability that an event has the key.
    probability: f32,
}

impl Choice {
    fn cost(&self) -> f32 {
        match self.placement {
            Placement::Range(..) => RANGE_KEY_PENALTY * self.probability,
            Placement::Equality(..)
            | Placement::Search(_)
            | Placement::Cells(_)
            | Placement::Unkeyed
            | Placement::Dense(_) => self.probability,
        }
    }
}

impl Enindex {
    /// Rates the predicates of a new entry, except an outline. They are sorted least likely first, with searches and
    /// then formulas last.
    pub(super) fn rate_new(&mut self, predicates: &[Predicate]) -> PerPredicate<RatedPredicate> {
        let has_outline = predicates.last().is_some_and(|predicate| predicate.kind == Kind::Outline);
        let predicates = &predicates[..predicates.len() - usize::from(has_outline)];
        let mut rated = self.rate(predicates);
        // Positive floats have the order of their bits.
        rated.sort_by_key(|it| {
            let rank = 2 * u64::from(it.predicate.kind == Kind::Formula) + u64::from(it.predicate.kind == Kind::Search);
            rank << 32 | u64::from(it.probability().to_bits())
        });
        rated
    }

    /// Returns whether an event would meet too many outlines beside that of a new entry, which computed attributes could
    /// replace. The last of its predicates is the outline.
    pub(super) fn is_crowded(&mut self, conjunction: &Conjunction, predicates: &[Predicate]) -> bool {
        let Some(outline) = predicates.last().map(|predicate| predicate.words[2]) else { return false };
        let has_formula = conjunction.formulas().iter().any(|test| test.formula().is_without_constants());
        if !has_formula && self.sets.formulas.extremes_of(outline).next().is_none() {
            return false;
        }
        let hash = self.hash_predicates(predicates.iter().copied());
        if let Some(row) = self.by_predicates.find(hash, |row| is_same(self.rows.row(row), predicates)) {
            let is_full = self.variants(row).is_some_and(Variants::is_full);
            return is_full && (has_formula || self.is_often_met(predicates, true));
        }
        if !has_formula {
            return self.is_often_met(predicates, false);
        }
        // A computed attribute costs all events with its source, so it must replace many rows.
        if self.sets.formulas.users_of_outline(outline) < CROWDED_OUTLINE_ROWS {
            return false;
        }
        let rated = self.rate_new(predicates);
        let (key, _) = self.choose_key(&rated);
        // The entries of a frequent key may be under cells, under searches or in bitmaps instead.
        let is_frequent = key.probability > DENSE_PROBABILITY && self.row_count >= MIN_GENERATION_SIZE;
        is_frequent || self.load_of(&rated, key) >= CROWDED_OUTLINE_ROWS
    }

    /// Returns whether so many events would meet the rows under an entry's key that every event may as well parse its
    /// array. That costs far more than a formula does. `is_full` says that the entry's own row has many variants.
    fn is_often_met(&mut self, predicates: &[Predicate], is_full: bool) -> bool {
        let rated = self.rate_new(predicates);
        let (key, _) = self.choose_key(&rated);
        let is_exact = rated.get(key.index).is_some_and(|it| self.has_exact_key(it));
        let rows = if is_exact && key.probability > COMMON_PROBABILITY { 1 } else { CROWDED_OUTLINE_ROWS };
        key.probability > DENSE_PROBABILITY
            && (is_full || self.load_of(&rated, key) >= rows || self.is_dense(&rated, key.probability, 0.0))
    }

    /// Stores and posts a new entry. If its `last` predicate is an outline, `constants` belong to it.
    pub(super) fn store(
        &mut self,
        subscription: u32,
        is_alone: bool,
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
        let id = self.subscribers.id(subscription);
        let mut header = HeaderMut::of(words);
        header.set_subscription(subscription, id, self.subscribers.owner_of(subscription), is_alone);
        header.set_has_outline(outline.is_some());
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

    /// Samples the operands of a new entry. Shared entries count once, or a very popular filter would take all buckets
    /// of its slots.
    fn sample_operands(&mut self, predicate: &Predicate) {
        let operands = &mut self.slots[predicate.slot].operands;
        for_each_operand(predicate, |code| operands.add(code));
    }

    /// Rates predicates with the histograms of the current generation, and builds any that are missing.
    fn rate(&mut self, predicates: &[Predicate]) -> PerPredicate<RatedPredicate> {
        let current = self.generations.current;
        let parity = self.generations.parity();
        let observations = self.observations.get_mut().unwrap_or_else(PoisonError::into_inner);
        let rows = self.row_count.max(1) as f32;
        predicates
            .iter()
            .map(|&predicate| {
                let prior = users_of_attribute(&self.slots, &predicate) as f32 / rows;
                let slot = &mut self.slots[predicate.slot];
                let seen = observations.slots.get(predicate.slot as usize);
                let present = observations.present(predicate.slot, prior).clamp(0.0001, 1.0);
                if slot.histograms[parity as usize].generation != current {
                    let present = observations.present(predicate.slot, slot.users as f32 / rows).clamp(0.0001, 1.0);
                    let seen = seen.map_or(&[][..], |seen| seen.sample.codes());
                    slot.histograms[parity as usize] = new_histogram(slot, &predicate, seen, current, present);
                }
                let histogram = &slot.histograms[parity as usize];
                let mut rated =
                    RatedPredicate::new(predicate, slot.aspect, view(predicate.slot, parity), histogram, present);
                // The slot may have gained many operands since its histogram was built.
                if histogram.is_early && rated.is_equality() {
                    rated.truth = slot.operands.share_of(predicate.first());
                }
                rated
            })
            .collect()
    }

    /// Returns the best key among the codes and buckets of an entry, and the least probability of any of them.
    fn choose_key(&self, rated: &[RatedPredicate]) -> (Choice, f32) {
        let parity = self.generations.parity() as usize;
        let mut best = None::<Choice>;
        let mut least_probability = 1.0_f32;
        for (index, rated) in rated.iter().enumerate() {
            // The key of a range is at least as probable as the range, and looking it up is a cache miss.
            let is_hopeless = |best: Choice| rated.is_range() && rated.probability() > best.cost();
            if !best.is_some_and(is_hopeless)
                && let Some((placement, probability)) = rated.key(&self.slots[rated.predicate.slot].histograms[parity])
            {
                let choice = Choice { index, placement, probability };
                least_probability = least_probability.min(probability);
                best = best.filter(|best| best.cost() <= choice.cost()).or(Some(choice));
            }
        }
        let unkeyed = Choice { index: usize::MAX, placement: Placement::Unkeyed, probability: 1.0 };
        (best.unwrap_or(unkeyed), least_probability)
    }

    /// Returns a key from cells, if the `usual` key is crowded and that key is better.
    ///
    /// Histograms cannot tell how probable a cell is, so the share of the slot's entries that it already has serves as
    /// the estimate. A cell that every event has therefore takes only as many entries as an event would meet under
    /// their usual keys.
    fn choose_cells(&self, rated: &[RatedPredicate], usual: Choice) -> Option<(Choice, CellKey)> {
        let parity = self.generations.parity() as usize;
        let needs_cells = |&(index, rated): &(usize, &RatedPredicate)| {
            (index == usual.index || rated.truth > SELECTIVE_PROBABILITY)
                && is_coarse(rated, &self.slots[rated.predicate.slot].histograms[parity])
        };
        let mut coarse = rated.iter().enumerate().filter(needs_cells).peekable();
        coarse.peek()?;
        // Frequent keys count as crowded because their entries may be in bitmaps instead.
        let is_frequent = usual.probability > DENSE_PROBABILITY && self.row_count >= MIN_DENSE_ROWS;
        // Entries that go under their searches would never make the list crowded.
        let has_search = rated.iter().any(|it| it.predicate.kind == Kind::Search);
        if !is_frequent && !has_search && self.lists.len_of(usual.placement.key()) < CROWDED_LIST_ROWS {
            return None;
        }
        // The length of a list says nothing if its entries go under cells, into bitmaps or under their searches.
        let has_list = || {
            rated.get(usual.index).is_some_and(|it| self.has_exact_key(it))
                && !self.is_dense(rated, usual.probability, 0.0)
                && self.choose_search(rated, usual, None).is_none()
        };
        let usual_load = || self.load_of(rated, usual);
        let choices = coarse.filter_map(|(index, rated)| {
            let slot = &self.slots[rated.predicate.slot];
            let key = CellKey::of(&rated.predicate, slot.aspect, &self.sets)?;
            let load = self.cells.load(&key, &self.lists);
            let share = (load.entries + load.sets.max(1)) as f32 / slot.users as f32;
            let probability = rated.present * share.min(1.0);
            // A sample overrates each of very many values, which the length of its list reveals.
            let is_shorter = || load.further_rows() <= usual_load() || !has_list();
            let is_better = index == usual.index || probability < usual.cost() && is_shorter();
            let cost = rated.present * (load.rows() + 1) as f32 / slot.users as f32;
            is_better.then_some((cost, (Choice { index, placement: Placement::Cells(key.key), probability }, key)))
        });
        choices.min_by(|(a, _), (b, _)| a.total_cmp(b)).map(|(_, best)| best)
    }

    /// Returns whether few events have the usual key of a predicate without satisfying it.
    fn has_exact_key(&self, rated: &RatedPredicate) -> bool {
        let histogram = &self.slots[rated.predicate.slot].histograms[self.generations.parity() as usize];
        rated.names_values() && rated.predicate.kind != Kind::Formula && !is_coarse(rated, histogram)
    }

    /// Estimates the entries that an event meets under a key.
    fn load_of(&self, rated: &[RatedPredicate], choice: Choice) -> usize {
        let length = self.lists.len_of(choice.placement.key());
        match rated.get(choice.index).filter(|it| !it.is_equality()) {
            None => length,
            // Masks that are newer than their histogram share one list, whose columns rule out those with other values.
            Some(it) if it.names_values() => {
                length.min((it.truth * self.slots[it.predicate.slot].users as f32) as usize)
            }
            Some(_) => RANGE_KEY_PENALTY as usize * length,
        }
    }

    /// Returns the key of another predicate that has a shorter list, if other sets share these cells.
    fn avoid_cells(&self, rated: &[RatedPredicate], cells: &CellKey) -> Option<Choice> {
        let parity = self.generations.parity() as usize;
        let lengths = rated.iter().enumerate().filter_map(|(index, it)| {
            let histogram = &self.slots[it.predicate.slot].histograms[parity];
            let (placement, probability) = self.has_exact_key(it).then(|| it.key(histogram))??;
            // The entries of a frequent key may be in bitmaps instead.
            let choice = Choice { index, placement, probability };
            (!self.is_dense(rated, probability, 0.0)).then(|| (self.load_of(rated, choice), choice))
        });
        let (length, choice) = lengths.min_by_key(|(length, _)| *length)?;
        let load = self.cells.load(cells, &self.lists);
        (load.sets > 1 && length < load.further_rows()).then_some(choice)
    }

    /// Returns the best search of an entry, if it is a better key than the `other`.
    fn choose_search(&self, rated: &[RatedPredicate], other: Choice, cells: Option<&CellKey>) -> Option<Choice> {
        let searches = rated.iter().enumerate().filter(|(_, it)| it.predicate.kind == Kind::Search);
        let ratings = searches.map(|(index, it)| (index, self.sets.rate_search(it.predicate.words[2])));
        let (index, mut rating) = ratings.min_by_key(|(_, it)| it.cost * (SHARERS_PER_SEARCH + it.sharers) as u64)?;
        if as_quantifier(rated[index].predicate.words[2]).is_some()
            && let Some(key) = rated.get(other.index)
        {
            let candidates = key.truth * self.slots[rated[index].predicate.slot].users as f32;
            if (CANDIDATES_PER_BODY * (rating.popularity - 1)) as f32 > candidates {
                return None;
            }
            // Siblings may have thresholds that few events reach. So may ranges, over which they have no advantage.
            rating.popularity += rating.siblings / if key.names_values() { BODIES_PER_POPULARITY } else { 1 };
        }
        let met = rating.popularity + rating.sharers / SHARERS_PER_SEARCH;
        let probability = (met as f32 / self.row_count as f32).min(1.0);
        let is_better = rated.get(other.index).is_none_or(|key| {
            // That few filters name an attribute does not show that few events have it, so shares are per attribute.
            let share =
                (rating.popularity + rating.sharers) as f32 / self.slots[rated[index].predicate.slot].users as f32;
            let other_share = if key.names_values() { key.truth } else { other.cost() / key.present };
            let is_frequent = cells.is_none() && other_share >= share.clamp(DENSE_PROBABILITY, 1.0);
            let load = cells.map_or_else(|| self.load_of(rated, other), |it| self.cells.load(it, &self.lists).rows());
            is_frequent || load * rating.nodes.div_ceil(NODES_PER_ROW) > SEARCH_KEY_PENALTY * met
        });
        is_better.then_some(Choice {
            index,
            placement: Placement::Search(rated[index].predicate.words[2]),
            probability,
        })
    }

    /// Chooses the key of a stored entry, and posts the entry there.
    fn post(&mut self, row: u32, rated: &[RatedPredicate]) {
        let parity = self.generations.parity();
        let (usual, least_probability) = self.choose_key(rated);
        let (finer, cell_key) = self.choose_cells(rated, usual).unzip();
        let choice = finer.unwrap_or(usual);
        let Choice { index: key_index, placement, probability: key_probability } = self
            .choose_search(rated, choice, cell_key.as_ref())
            .or_else(|| self.avoid_cells(rated, cell_key.as_ref()?))
            .unwrap_or(choice);
        let least_probability = least_probability.min(key_probability);
        // These predicates remain to be tested, each with its probability given the key.
        let rest = rated.iter().enumerate().filter_map(|(index, rated)| match placement {
            Placement::Equality(..) | Placement::Search(_) if index == key_index => None,
            _ if index == key_index => Some((*rated, rated.probability() / key_probability)),
            _ => Some((*rated, rated.probability())),
        });
        let mut shape = Shape::new(rest);
        if let Placement::Equality(..) = placement
            && !matches!(rated[key_index].predicate.kind, Kind::Codes | Kind::Keys | Kind::Element)
        {
            shape.is_complete = false;
        }
        if self.rows.header(row).has_outline() {
            shape.is_complete = false;
        }
        let share = self.frequencies.share(hash_number(placement.key(), shape.hash(Form::Tight).into()) as u32);
        let placement =
            if self.is_dense(rated, least_probability, share) { Placement::Dense(parity) } else { placement };
        let key = placement.key();
        let mut header = self.rows.header_mut(row);
        header.set_key(key);
        header.set_parity(parity);
        for search in rated.iter().filter(|it| it.predicate.kind == Kind::Search).map(|it| it.predicate.words[2]) {
            self.sets.post_search(search, row, as_search(key) == Some(search), self.generations.current);
        }
        match placement {
            Placement::Search(_) => {}
            Placement::Unkeyed => self.unkeyed += 1,
            Placement::Equality(slot, _) => self.slots[slot].equalities += 1,
            Placement::Range(_, bucket_range) => {
                bucket_range.post(&mut self.slots[rated[key_index].predicate.slot].histograms[parity as usize]);
            }
            Placement::Cells(_) => {
                let grids = &mut self.slots[rated[key_index].predicate.slot].histograms[parity as usize].grids;
                self.cells.insert(&cell_key.expect("the placement came with its cells"), grids, &self.lists);
            }
            Placement::Dense(_) => return self.dense[parity as usize].insert(row, rated, &mut self.rows),
        }
        for row in self.lists.insert(key, row, &shape, &mut self.rows, self.row_count) {
            self.unpost(row);
            self.repost(row);
        }
    }

    /// Posts an entry again after [`Enindex::unpost`].
    fn repost(&mut self, row: u32) {
        let is_rated = |predicate: &Predicate| predicate.kind != Kind::Outline;
        let predicates: PerPredicate<Predicate> = predicates(self.rows.row(row)).filter(is_rated).collect();
        let rated = self.rate(&predicates);
        self.post(row, &rated);
    }

    /// Returns whether an entry is better stored in bitmaps than under its key. `share` is the share of entries with
    /// the same key and shape. If there are many, their columns are always faster.
    fn is_dense(&self, rated: &[RatedPredicate], key_probability: f32, share: f32) -> bool {
        key_probability > DENSE_PROBABILITY
            && self.row_count >= MIN_DENSE_ROWS
            && share * (self.row_count as f32) < FREQUENT_SHAPE_ROWS
            && rated.iter().all(|rated| rated.present > DENSE_PROBABILITY)
            && rated.iter().all(|rated| rated.predicate.kind != Kind::Search)
            && rated.len() >= MIN_DENSE_PREDICATES
    }

    /// Removes an entry from its list or bitmaps.
    pub(super) fn unpost(&mut self, row: u32) {
        let header = self.rows.header(row);
        let key = self.lists.key(header);
        if key >> 32 == DENSE >> 32 {
            let index = header.index() as usize;
            return self.dense[(key & 1) as usize].remove(index, &mut self.rows);
        }
        if key == UNKEYED {
            self.unkeyed -= 1;
        } else if let Some(search) = as_search(key) {
            self.sets.unpost_search(search, row, self.lists.len_of(key) == 1);
        } else if let Some(slot) = equality_slot(key) {
            self.slots[slot].equalities -= 1;
        }
        self.lists.remove(row, &mut self.rows);
        self.cells.remove(key, &self.sets, &self.lists);
    }

    /// Does one insertion's share of adapting to the statistics.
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

    /// Examines one slot. At the end of a round over all slots, returns whether those of many predicates have drifted.
    /// Until enough events have been sampled, an index that has grown judges by its operands.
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

    /// Reposts the stale entries of the next few subscriptions.
    fn repost_some(&mut self) {
        let mut examined = 0;
        let mut placed = 0;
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

    /// Reposts an entry if it was posted in the previous generation, and returns whether it was.
    ///
    /// This must also be called when a subscription joins an entry. The sweep may already have passed the new
    /// subscription's number, and the older subscriptions may be removed before it reaches them.
    pub(super) fn repost_if_stale(&mut self, row: u32) -> bool {
        if self.rows.header(row).parity() == self.generations.parity() {
            return false;
        }
        self.unpost(row);
        self.repost(row);
        true
    }

    /// Adds an event to the statistics, unless another thread holds the lock.
    pub(super) fn observe(&self, state: &EventState) {
        let Ok(mut observations) = self.observations.try_lock() else { return };
        if observations.is_full() {
            observations.decay();
        }
        observations.begin();
        for &slot in &state.present {
            observations.add(slot, codes::code_of(state.keys[slot as usize]));
        }
        for (slot, code) in (0..state.elements.len()).filter_map(|index| state.further_element(index)) {
            observations.add_further(slot, code);
        }
    }
}

/// Builds the histogram that a predicate needs for its slot, from the codes that were `seen` in events.
fn new_histogram(slot: &Slot, predicate: &Predicate, seen: &[u32], generation: u32, present: f32) -> Histogram {
    let mut codes = seen.to_vec();
    if codes.len() < MIN_SAMPLE {
        codes.extend_from_slice(slot.operands.codes());
        // Values that no filter names need their own bucket, or they would share that of all later operands. The last
        // bucket takes two codes of a full sample.
        if matches!(slot.aspect, Aspect::Word | Aspect::Numeral) {
            codes.extend([1, UNKNOWN, UNKNOWN]);
        }
    }
    let mut operands = Vec::new();
    if matches!(slot.aspect, Aspect::Number | Aspect::Time) {
        operands.extend_from_slice(slot.operands.codes());
        // A new slot has no other operands, and in a large index its first histogram may stay for long.
        for_each_operand(predicate, |code| operands.push(code));
    }
    Histogram::new(generation, present, codes, &operands)
}

/// Calls `found` with the code of each operand of a predicate.
fn for_each_operand(predicate: &Predicate, mut found: impl FnMut(u32)) {
    let (first, last) = (predicate.first(), predicate.last());
    match predicate.kind {
        Kind::Absent => {}
        Kind::Mask | Kind::WideMask => predicate.codes().for_each(found),
        _ if first == last => found(first),
        // An unbounded end is not an operand.
        _ => [first, last].into_iter().filter(|&code| !is_end(code)).for_each(found),
    }
}

/// Counts the predicates that are like this one. Only an attribute's first lists become masks, so their slot alone would
/// make the attribute seem rare.
#[inline]
fn users_of_attribute(slots: &Slots, predicate: &Predicate) -> u32 {
    let slot = &slots[predicate.slot];
    if !matches!(predicate.kind, Kind::Mask | Kind::WideMask) {
        return slot.users;
    }
    let aspect = if slot.aspect == Aspect::Word { Aspect::Order } else { Aspect::Number };
    let later = slots.attribute_at(slot.attribute).slot(aspect);
    slot.users + if later == NO_SLOT { 0 } else { slots[later].users }
}

/// Returns whether a code is the end of an unbounded range.
fn is_end(code: u32) -> bool {
    // These are the extreme codes, and those of positive and negative infinity.
    matches!(code, 0 | 1 | u32::MAX | 0xFFF0_0000 | 0x000F_FFFF)
}
