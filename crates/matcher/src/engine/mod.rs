//! The matching engine: the Enindex of the paper, with more selective keys and a cache-friendly layout.
//!
//! # How it works
//!
//! - **Entries.** Each conjunction of a filter is an entry, stored as a *row* of 32-bit words ([`rows`]). Equal
//!   conjunctions share one entry ([`subscribers`]). If several conjunctions of a filter match, the first reports the
//!   subscription and the others find it already marked.
//! - **Predicates.** A predicate applies to a *slot*, one aspect of an attribute ([`predicates::slots`]). It compares
//!   *codes*, which preserve the order of values in 32 bits ([`codes`]); lower bits break ties. String operands get
//!   dictionary codes ([`predicates::dictionary`]). A constraint that codes cannot express is stored once and evaluated
//!   in full ([`predicates::sets`]). Patterns, regular expressions and words are found by their literals ([`text`]).
//!   Membership in an array is an equality with any of its elements ([`predicates::elements`]).
//!   The bodies of `ANY` have indexes of their own, and their thresholds apply to an array's greatest or least value
//!   ([`quantifiers`]). [`predicates::translate`] lists the cases.
//! - **Statistics.** Each slot has a *histogram* that divides its codes into at most 253 *buckets* of about equal
//!   probability ([`statistics`]), based first on operands and later on events. A *position* refines a bucket to 16
//!   bits. Histograms are replaced in generations, and a *view* is one slot's histogram for the even or the odd
//!   generation.
//! - **Keys.** The paper lists an entry under an attribute that every match has. Here it is listed under its most
//!   selective predicate: under the code if it allows only one, and otherwise under a range of buckets ([`keys`]). An
//!   event looks up the lists for its own codes and buckets, and skips those whose *gate*, a summary of the list, it
//!   fails. If a list grows crowded with long numbers, prefixes, narrow ranges or `IN` lists, further entries are keyed
//!   by hashes of whole values ([`postings::cells`]). A search becomes the key only if no cheaper one will do.
//! - **Posting lists.** A list ([`postings`]) stores each entry's predicates as *bucket words*, which are ranges of
//!   buckets. Entries with a frequent *shape* (the same slots) are stored in columns and compared 32 at a time
//!   ([`simd`]). An event strictly inside all ranges certainly matches, and an [`OwnerTag`] identifies the subscriber
//!   without the row. Other candidates are rechecked against their rows ([`event`]), as are expressions
//!   ([`predicates::formulas`]). Entries that differ only in the constants of their expressions share a row and are
//!   tested together ([`Variants`]).
//! - **The dense case.** An entry with three or more predicates, none of them selective, goes into bitmaps instead of a
//!   list ([`dense`]).
//! - **The sparse case.** In a small index, an event that has the attributes of very few entries finds them without
//!   keys ([`sparse`]). If there are many attributes, a [name filter](event::name_filter) rejects the names that no
//!   entry uses.
//! - **No rebuilds.** Tables, arenas and lists grow incrementally ([`enroute_collections`]), and removal fills a gap with
//!   the last entry. When the histograms no longer fit the events, or a small index has grown fourfold, a new
//!   generation starts. Each insertion then reposts a few entries ([`placement`]).
//! - **Batches.** A caller with many filters or events can [`prefetch`](mod@prefetch) for them first, so that their
//!   cache misses overlap.
//!
//! Buckets and codes can yield too many candidates, but never too few. So statistics affect only speed, and results are
//! exact.

mod costs;
mod dense;
mod event;
mod placement;
mod postings;
mod predicates;
mod prefetch;
mod quantifiers;
mod rows;
mod simd;
mod sparse;
mod statistics;
mod subscribers;
#[cfg(test)]
mod tests;
mod text;

use crate::scratch::Counts;
use crate::{Owner, Scratch, SubscriptionId};
use dense::Dense;
use enroute_collections::{Directory, Order, hash_number, prefetch};
use enroute_filter::keys::{Search, entries};
use enroute_filter::{Conjunction, Event, Filter, Limits, PayloadFields, Read};
pub(crate) use event::EventState;
use event::Generations;
pub(crate) use event::evaluator::Evaluator;
use postings::cells::Cells;
use postings::keys::{self, keys_of, view};
use postings::{CERTAIN, Lists};
use predicates::codes;
use predicates::sets::Sets;
use predicates::slots::Slots;
use predicates::translate::{Need, Translator};
use rows::{Header, Predicate, Rows, predicates};
use sparse::Guards;
use statistics::{FrequencySketch, Observations};
use std::borrow::Cow;
use std::hash::BuildHasher;
use std::sync::{Mutex, PoisonError};
use subscribers::owner_tag::OwnerTag;
use subscribers::variants::{Member, Variants};
use subscribers::{Group, Location, PREFETCH_GROUPS, Subscribers};

/// One item per predicate of an entry. Nearly all entries fit without allocation.
type PerPredicate<T> = smallvec::SmallVec<T, 10>;

/// Testing up to this many rows is faster than looking up keys. It is lower in unit tests, so that they exercise the
/// lookup.
const MAX_SCANNED_ROWS: usize = if cfg!(test) { 1 } else { 16 };

/// From this many rows on, groups are usually not in the CPU cache. It is lower in unit tests.
const MEMORY_BOUND_ROWS: usize = if cfg!(test) { 1_024 } else { 262_144 };

/// The prefetch distance in the list of candidates.
const PREFETCH_ROWS: usize = 12;

/// The matching index that brokers use. It files each subscription under a predicate that few events satisfy, in a
/// cache-friendly layout. Statistics about events affect its speed but never its results.
///
/// Insertion and removal take time roughly proportional to the subscription's predicates, plus a bounded amount of work
/// to adapt to the statistics. The index is never rebuilt.
#[derive(Debug)]
pub struct Enindex {
    slots: Slots,
    sets: Sets,
    rows: Rows,
    row_count: usize,
    /// A reusable buffer for building a row.
    new_row: Vec<u32>,
    /// Finds a row by the hash of its predicates.
    by_predicates: Directory,
    lists: Lists,
    cells: Cells,
    unkeyed: usize,
    guards: Guards,
    /// Indexed by generation parity.
    dense: [Dense; 2],
    /// Estimates how frequent each pair of key and shape is.
    frequencies: FrequencySketch,
    subscribers: Subscribers,
    generations: Generations,
    /// The subscriptions whose entries have yet to be reposted in this generation.
    sweep: std::ops::Range<u32>,
    drift: placement::Drift,
    /// The number of insertions since the generation began.
    updates: usize,
    /// The number of rows when the generation began.
    generation_rows: usize,
    observations: Mutex<Observations>,
    costs: Mutex<costs::Costs>,
    secret: u64,
}

impl Default for Enindex {
    fn default() -> Self {
        let [secret, _] = random_secrets();
        Enindex {
            slots: Slots::default(),
            sets: Sets::default(),
            rows: Rows::default(),
            row_count: 0,
            new_row: Vec::new(),
            by_predicates: Directory::default(),
            lists: Lists::new(secret),
            cells: Cells::default(),
            unkeyed: 0,
            guards: Guards::default(),
            dense: Default::default(),
            frequencies: FrequencySketch::default(),
            subscribers: Subscribers::default(),
            generations: Generations { current: 1, is_mixed: false },
            sweep: 0..0,
            drift: placement::Drift::default(),
            updates: 0,
            generation_rows: 0,
            observations: Mutex::default(),
            costs: Mutex::default(),
            secret,
        }
    }
}

impl Enindex {
    /// Creates an empty index.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a subscription. Returns `false` and changes nothing if the id is already in use.
    pub fn insert(&mut self, id: SubscriptionId, owner: Owner, filter: &Filter) -> bool {
        self.insert_with_searches(id, owner, filter, &[])
    }

    /// Like [`Enindex::insert`], but an event must also pass these searches. This method is internal to Enroute.
    #[doc(hidden)]
    pub fn insert_with_searches(
        &mut self,
        id: SubscriptionId,
        owner: Owner,
        filter: &Filter,
        searches: &[Search],
    ) -> bool {
        if self.contains(id) {
            return false;
        }
        self.adapt();
        let (number, owner) = self.subscribers.insert(id, owner);
        match &*entries(filter.conjunctions()) {
            [conjunction] => {
                let row = self.insert_entry(number, owner, conjunction, searches, true);
                let is_exclusive = !self.rows.header(row).is_shared();
                self.subscribers.set_rows(number, &[row], is_exclusive);
            }
            conjunctions => {
                let rows: Vec<u32> = conjunctions
                    .iter()
                    .map(|conjunction| self.insert_entry(number, owner, conjunction, searches, false))
                    .collect();
                self.subscribers.set_rows(number, &rows, false);
            }
        }
        true
    }

    /// Adds a subscription to the entry of a conjunction, creating the entry if needed. Returns its row.
    /// `is_alone` says that the subscription has no other entry.
    fn insert_entry(
        &mut self,
        subscription: u32,
        owner: u32,
        conjunction: &Conjunction,
        searches: &[Search],
        is_alone: bool,
    ) -> u32 {
        let (predicates, constants) = self.translate(conjunction, searches);
        let hash = self.hash_predicates(predicates.iter().copied());
        // Usually no equal entry exists, so the predicates are rated while the prefetch completes.
        self.by_predicates.prefetch(hash);
        let rated = self.rate_new(&predicates);
        if let Some(row) = self.by_predicates.find(hash, |row| is_same(self.rows.row(row), &predicates)) {
            self.release(&predicates);
            if constants.is_empty() {
                self.share(row, subscription, owner, is_alone);
            } else {
                self.share_as_variant(row, subscription, is_alone, &constants);
            }
            return row;
        }
        let row = self.store(subscription, is_alone, &rated, predicates.last(), &constants);
        self.by_predicates.insert(hash, row);
        row
    }

    /// Returns the predicates of a conjunction, and the constants of its outline. An outline takes less time and memory
    /// than a computed attribute, unless an event meets very many of them.
    fn translate(&mut self, conjunction: &Conjunction, searches: &[Search]) -> (PerPredicate<Predicate>, Vec<f64>) {
        let need = if self.row_count < MAX_SCANNED_ROWS { Need::Little } else { Need::Usual };
        let (predicates, constants) = self.translator().acquire_all(conjunction, searches, need);
        if constants.is_empty() || !self.is_crowded(conjunction, &predicates) {
            return (predicates, constants);
        }
        let with_keys = self.translator().acquire_all(conjunction, searches, Need::Crowded);
        // This comes last, so that the slots and codes that both need stay in place.
        self.release(&predicates);
        with_keys
    }

    fn translator(&mut self) -> Translator<'_> {
        Translator { slots: &mut self.slots, sets: &mut self.sets }
    }

    /// Adds a subscription to an existing entry that differs only in its constants.
    fn share_as_variant(&mut self, row: u32, subscription: u32, is_alone: bool, constants: &[f64]) {
        self.repost_if_stale(row);
        let words = self.rows.row(row);
        let header = Header::of(words);
        if !header.is_shared() {
            let first = header.subscriber();
            self.subscribers.share_row(first);
            let constants: Vec<f64> = rows::constants(&words[words.len() - 2 * constants.len()..]).collect();
            let outline = predicates(words).last().map_or(0, |predicate| predicate.words[2]);
            let variants = Variants::new(outline, self.sets.formulas.ordering(outline));
            let variants = self.sets.formulas.variants.insert(variants);
            self.add_variant(variants, first, header.is_alone(), &constants);
            self.rows.header_mut(row).share(variants);
        }
        self.add_variant(self.rows.header(row).subscriber(), subscription, is_alone, constants);
    }

    fn add_variant(&mut self, variants: u32, subscription: u32, is_alone: bool, constants: &[f64]) {
        let id = self.subscribers.id(subscription);
        let member = Member { number: subscription, owner: self.subscribers.owner_of(subscription) };
        self.sets.formulas.variants[variants].add(id, member, constants, is_alone);
    }

    /// Returns a hash that does not depend on the order of the predicates.
    fn hash_predicates(&self, predicates: impl Iterator<Item = Predicate>) -> u32 {
        let hash = |predicate: Predicate| {
            let [a, b, c, d] = predicate.words.map(u64::from);
            let head = hash_number(u64::from(predicate.slot) << 4 | predicate.kind as u64, self.secret);
            hash_number(hash_number(a << 32 | b, head) ^ (c << 32 | d), self.secret)
        };
        let sum = predicates.map(hash).fold(0_u64, u64::wrapping_add);
        (sum >> 32) as u32 ^ sum as u32
    }

    fn release(&mut self, predicates: &[Predicate]) {
        for predicate in predicates {
            if let Some(slot) = self.translator().release(predicate) {
                self.observations.get_mut().unwrap_or_else(PoisonError::into_inner).forget(slot);
            }
        }
    }

    /// Adds a subscription to an existing entry.
    fn share(&mut self, row: u32, subscription: u32, owner: u32, is_alone: bool) {
        self.repost_if_stale(row);
        let header = self.rows.header(row);
        if !header.is_shared() {
            self.subscribers.share_row(header.subscriber());
            let mut group = Group::default();
            group.add(header.subscriber(), header.is_alone().then(|| header.id()), header.owner());
            self.rows.header_mut(row).share(self.subscribers.groups.insert(group));
            let header = self.rows.header(row);
            let key = self.lists.key(header);
            if key >> 32 == keys::DENSE >> 32 {
                self.dense[(key & 1) as usize].set_tag(header.index() as usize, OwnerTag::of(row, header));
            } else {
                self.lists.set_tag(header, OwnerTag::of(row, header));
            }
        }
        let number = self.rows.header(row).subscriber();
        let only = is_alone.then(|| self.subscribers.id(subscription));
        self.subscribers.change_group(number, |group| group.add(subscription, only, owner));
    }

    /// Removes a subscription. Returns `false` if the id is unknown.
    pub fn remove(&mut self, id: SubscriptionId) -> bool {
        let number = match self.subscribers.find(id, &self.rows) {
            None => return false,
            Some(Location::Row(row)) => {
                let header = self.rows.header(row);
                let number = header.subscriber();
                self.subscribers.prefetch_subscription(number);
                self.remove_entry(row, number, header.owner());
                number
            }
            Some(Location::Subscription(number)) => {
                let owner = self.subscribers.owner_of(number);
                for index in 0..self.subscribers.rows(number).len() {
                    let row = self.subscribers.rows(number)[index];
                    self.remove_entry(row, number, owner);
                }
                number
            }
        };
        self.subscribers.remove(number);
        if self.is_empty() {
            *self = Enindex::default();
        }
        true
    }

    /// Removes a subscription from an entry, and removes the entry if that was its last.
    fn remove_entry(&mut self, row: u32, subscription: u32, owner: u32) {
        let header = self.rows.header(row);
        let number = header.subscriber();
        if header.has_variants() {
            let variants = &mut self.sets.formulas.variants;
            if !variants[number].remove(subscription) {
                return;
            }
            variants[number] = Variants::default();
            variants.vacate(number);
        } else if header.is_shared() {
            let is_alone = self.subscribers.rows(subscription).len() == 1;
            let only = is_alone.then(|| self.subscribers.id(subscription));
            if !self.subscribers.change_group(number, |group| group.remove(subscription, only, owner)) {
                return;
            }
            self.subscribers.groups[number] = Group::default();
            self.subscribers.groups.vacate(number);
        }
        let words = self.rows.row(row);
        // Each of these is likely a cache miss, so all are prefetched before any is used.
        self.lists.prefetch(header);
        let hash = self.hash_predicates(predicates(words));
        self.by_predicates.prefetch(hash);
        self.lists.prefetch_entry(header);
        self.guards.remove(row, predicates(words));
        self.by_predicates.remove(hash, row);
        self.unpost(row);
        self.release(&predicates(self.rows.row(row)).collect::<PerPredicate<_>>());
        self.costs.get_mut().unwrap_or_else(PoisonError::into_inner).forget(row);
        self.rows.remove(row);
        self.row_count -= 1;
    }

    /// Replaces the contents of `out` with the subscriptions that match the event, each once and in arbitrary order.
    pub fn matches(&self, event: &Event, scratch: &mut Scratch, out: &mut Vec<SubscriptionId>) {
        out.clear();
        let event = &*self.expand(event);
        let Scratch { marks, state, evaluator, counts, room } = scratch;
        marks.begin(self.subscribers.bound());
        state.wants_ids = true;
        self.collect_candidates(event, state, evaluator, counts);
        if !state.tags.is_empty() {
            state.resolve_tags(out);
            state.tags.iter().take(PREFETCH_GROUPS).for_each(|&group| self.subscribers.prefetch_group(group));
        }
        let has_variants = self.sets.formulas.variants.bound() > 0;
        let first = &state.candidates[..state.candidates.len().min(PREFETCH_ROWS)];
        for candidate in first {
            self.rows.prefetch(candidate & !CERTAIN);
        }
        if has_variants {
            self.prefetch_first(first);
        }
        for (index, &candidate) in state.candidates.iter().enumerate() {
            if let Some(later) = state.candidates.get(index + PREFETCH_ROWS) {
                self.rows.prefetch(later & !CERTAIN);
            }
            if has_variants
                && let Some(later) = state.candidates.get(index + PREFETCH_ROWS / 2)
                && let Some(variants) = self.variants(later & !CERTAIN)
            {
                variants.prefetch();
            }
            let row = self.rows.row(candidate & !CERTAIN);
            evaluator.row = candidate;
            if candidate & CERTAIN == 0 && !state.satisfies(row, event, &self.slots, &self.sets, evaluator) {
                continue;
            }
            let header = Header::of(row);
            if header.has_variants() {
                let variants = &self.sets.formulas.variants[header.subscriber()];
                variants.matches(&self.sets.formulas, &evaluator.inputs, room, marks, out);
            } else if header.is_shared() {
                state.tags.push(header.subscriber());
            } else if header.is_alone() || marks.report(header.subscriber()) {
                out.push(header.id());
            }
        }
        if !evaluator.charges.is_empty() {
            self.charge(&evaluator.charges);
        }
        if !state.tags.is_empty() {
            simd::vectorised(
                #[inline(always)]
                || self.subscribers.report(state, marks, out),
            );
        }
    }

    /// Returns the variants of a row, if it has any.
    #[inline]
    fn variants(&self, row: u32) -> Option<&Variants> {
        let header = self.rows.header(row);
        header.has_variants().then(|| &self.sets.formulas.variants[header.subscriber()])
    }

    /// Prefetches the variants of the first candidates, in two passes because the first load yields the next address.
    fn prefetch_first(&self, candidates: &[u32]) {
        let rows = || candidates.iter().map(|candidate| candidate & !CERTAIN);
        rows().filter_map(|row| self.variants(row)).for_each(prefetch);
        rows().filter_map(|row| self.variants(row)).for_each(Variants::prefetch);
    }

    /// Replaces the contents of `out` with the sorted owners that have a matching subscription.
    ///
    /// After an owner's first match, its other subscriptions are not tested.
    pub fn interested(&self, event: &Event, scratch: &mut Scratch, out: &mut Vec<Owner>) {
        out.clear();
        let event = &*self.expand(event);
        let Scratch { marks, state, evaluator, counts, room } = scratch;
        marks.begin(self.subscribers.owner_bound());
        state.wants_ids = false;
        self.collect_candidates(event, state, evaluator, counts);
        for &candidate in &state.candidates {
            if out.len() == self.subscribers.owner_count() {
                break;
            }
            let row = self.rows.row(candidate & !CERTAIN);
            let mut satisfies =
                || candidate & CERTAIN != 0 || state.satisfies(row, event, &self.slots, &self.sets, evaluator);
            let header = Header::of(row);
            if !header.is_shared() {
                if !marks.is_reported(header.owner()) && satisfies() {
                    marks.report(header.owner());
                    out.push(self.subscribers.owner(header.owner()));
                }
                continue;
            }
            if header.has_variants() {
                if satisfies() {
                    let variants = &self.sets.formulas.variants[header.subscriber()];
                    variants.interested(&self.sets.formulas, &evaluator.inputs, room, |owner| {
                        if marks.report(owner) {
                            out.push(self.subscribers.owner(owner));
                        }
                    });
                }
                continue;
            }
            let owners = || self.subscribers.groups[header.subscriber()].owners.keys().copied();
            if owners().any(|owner| !marks.is_reported(owner)) && satisfies() {
                out.extend(owners().filter(|&owner| marks.report(owner)).map(|owner| self.subscribers.owner(owner)));
            }
        }
        out.order();
    }

    /// Returns the event as the filters of this index see it.
    #[inline]
    fn expand<'e>(&self, event: &'e Event) -> Cow<'e, Event> {
        if event.may_have_expansion() { self.expand_long(event) } else { Cow::Borrowed(event) }
    }

    #[inline(never)]
    fn expand_long<'e>(&self, event: &'e Event) -> Cow<'e, Event> {
        let reads = &self.sets.formulas.reads;
        if !event.is_expandable() {
            let text = PayloadFields::VALUE;
            let reads_text = self.slots.attribute_number(text.into()).is_some() || reads.has_attribute(text);
            return if reads_text { event.expanded() } else { Cow::Borrowed(event) };
        }
        match event.expanded_for(self.slots.names().map(Read::Attribute).chain(reads.iter())) {
            // Each formula would otherwise search the payload again.
            Cow::Borrowed(_) if !reads.is_empty() => {
                event.with_payload(&[], &Limits::default()).map_or(Cow::Borrowed(event), Cow::Owned)
            }
            expanded => expanded,
        }
    }

    /// Reads the event, and collects the rows that it may match.
    fn collect_candidates(
        &self,
        event: &Event,
        state: &mut EventState,
        evaluator: &mut Evaluator,
        counts: &mut Counts,
    ) {
        simd::vectorised(
            #[inline(always)]
            || self.collect_inlined(event, state, evaluator, counts),
        );
    }

    #[inline(always)]
    fn collect_inlined(&self, event: &Event, state: &mut EventState, evaluator: &mut Evaluator, counts: &mut Counts) {
        let few = self.by_predicates.all_if_few(MAX_SCANNED_ROWS);
        state.read(event, &self.slots, &self.sets, evaluator, few.is_some());
        match few {
            Some(rows) => {
                state.read_words(&self.slots);
                state.candidates.extend(rows);
                // Hash order differs between runs, but the order of results must not.
                state.candidates.order();
            }
            None if self.find_by_guards(state) => {}
            None => self.look_up(event, &evaluator.text.passed, state),
        }
        counts.add_event(state.candidates.len(), state.tags.len());
        if Observations::wants(counts.events) {
            self.observe(state);
        }
    }

    /// Collects candidates from the attributes that the event has. Returns `false` if there would be too many.
    #[inline(always)]
    fn find_by_guards(&self, state: &mut EventState) -> bool {
        if self.guards.len() < self.row_count {
            return false;
        }
        state.read_words(&self.slots);
        self.guards.find_few(MAX_SCANNED_ROWS, state)
    }

    /// Collects candidates by looking up the event's keys, which include the posted searches that it has passed.
    #[inline(always)]
    fn look_up(&self, event: &Event, searches: &[u32], state: &mut EventState) {
        if self.unkeyed > 0 {
            self.lists.queue_key(keys::UNKEYED, true, state);
        }
        for &search in searches {
            self.lists.queue_key(keys::search(search), true, state);
        }
        // Dictionary lookups were only prefetched so far. The other slots are processed while those loads complete.
        let words = state.present.len();
        state.has_positions = self.lists.has_groups;
        state.is_memory_bound = self.row_count >= MEMORY_BOUND_ROWS;
        state.view(0..words, &self.slots, self.generations);
        state.read_words(&self.slots);
        let all = state.present.len();
        state.view(words..all, &self.slots, self.generations);
        for index in (words..all).chain(0..words) {
            self.queue_keys(index, state);
        }
        for index in 0..state.elements.len() {
            if let Some((slot, code)) = state.further_element(index) {
                self.lists.queue_key(keys::equality(slot, code), true, state);
            }
        }
        if self.cells.is_used {
            self.queue_cell_keys(event, state);
        }
        for dense in self.dense.iter().filter(|dense| !dense.is_empty()) {
            dense.candidates(state, &self.slots);
        }
        self.lists.scan(state);
        if self.lists.has_groups {
            // The first rows load while the groups are scanned.
            state.candidates.iter().take(PREFETCH_ROWS).for_each(|candidate| self.rows.prefetch(candidate & !CERTAIN));
            self.lists.scan_groups(state);
        }
    }

    /// Queues the event's keys for the slot at `index` in its list of present slots.
    #[inline(always)]
    fn queue_keys(&self, index: usize, state: &mut EventState) {
        let number = state.present[index];
        let slot = &self.slots[number];
        if slot.equalities > 0 {
            let key = state.keys[number as usize];
            let code = codes::code_of(key);
            self.lists.queue_key(keys::equality(number, code), state.is_short(slot.aspect, key), state);
        }
        for parity in self.generations.live() {
            let view = view(number, parity);
            for key in keys_of(&slot.histograms[parity as usize], view, state.buckets[view as usize]) {
                self.lists.queue_key(key, true, state);
            }
        }
    }

    /// Queues the keys that the cells of the event's values lead to.
    #[inline(never)]
    fn queue_cell_keys(&self, event: &Event, state: &mut EventState) {
        let mut keys = std::mem::take(&mut state.cell_keys);
        for &number in &state.present {
            let slot = &self.slots[number];
            for grids in self.generations.live().map(|parity| &slot.histograms[parity as usize].grids) {
                if !grids.is_empty()
                    && let Some(value) = state.value(slot.attribute, &self.slots.attribute_of(number).name, event)
                {
                    self.cells.add_keys(number, grids, value, &mut keys);
                }
            }
        }
        // A repeated key would report its subscriptions twice.
        keys.order();
        keys.dedup();
        for key in keys.drain(..) {
            self.lists.queue_key(key, true, state);
        }
        state.cell_keys = keys;
    }

    /// Returns the number of subscriptions.
    pub fn len(&self) -> usize {
        self.subscribers.len()
    }

    /// Returns whether there are no subscriptions.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether a subscription has this id.
    pub fn contains(&self, id: SubscriptionId) -> bool {
        self.subscribers.find(id, &self.rows).is_some()
    }

    /// Estimates the memory in use, in bytes. The cost is linear in the number of subscriptions.
    pub fn memory_usage(&self) -> usize {
        let observations = self.observations.lock().unwrap_or_else(PoisonError::into_inner).memory_usage();
        self.slots.memory_usage()
            + self.sets.memory_usage()
            + self.rows.memory_usage()
            + self.by_predicates.memory_usage()
            + self.guards.memory_usage()
            + self.lists.memory_usage()
            + self.cells.memory_usage()
            + self.subscribers.memory_usage()
            + self.dense.iter().map(Dense::memory_usage).sum::<usize>()
            + self.frequencies.memory_usage()
            + observations
    }
}

/// Returns two unpredictable numbers to key hashes with, so that clients cannot provoke collisions.
fn random_secrets() -> [u64; 2] {
    let hasher = foldhash::fast::RandomState::default();
    [hasher.hash_one(0), hasher.hash_one(1)]
}

/// Returns whether a row has exactly these predicates, in any order. None occurs twice, because each is on a different
/// attribute, element, search or formula.
fn is_same(row: &[u32], others: &[Predicate]) -> bool {
    const MAX_UNSORTED: usize = 32;
    let mut mine: PerPredicate<Predicate> = predicates(row).collect();
    if mine.len() != others.len() || others.len() <= MAX_UNSORTED {
        return mine.len() == others.len() && mine.iter().all(|predicate| others.contains(predicate));
    }
    let mut others = others.to_vec();
    mine.order_by_key(|predicate| (predicate.slot, predicate.words));
    others.order_by_key(|predicate| (predicate.slot, predicate.words));
    *mine == *others
}
