//! Finds the roots of a forest that may cover a conjunction, and those that it may cover.
//!
//! The index only returns candidates, which the caller verifies. It has three sorted lists for each attribute:
//!
//! - `posted` has the predicates of the roots that are *posted* here. Each root is posted under one of its attributes.
//! - [`keyed`] replaces `posted` for lists, patterns and narrow intervals, and also has them in a hash table.
//! - `others` has the predicates of all other roots that constrain the attribute.
//!
//! **Roots that cover g.** Such a root covers the predicate of g on each of its attributes, including the one that it
//! is posted under. So it is enough to search, for each attribute of g, the posted predicates that cover that of g.
//!
//! **Roots that f covers.** On each attribute of f, such a root has a predicate that f covers. The lookup scans the
//! attribute with the fewest of those. If f becomes a root it is posted under that attribute, because a predicate that
//! covers few others is rarely a candidate.
//!
//! Two cheap checks reject most candidates before `covers` runs. The first uses the signature stored in each posting,
//! which summarises the root's attributes and single values. The second uses the compact spans in the root's record.
//! Patterns are also checked by their [`PatternBits`]. Lists, and patterns with a common prefix, have no useful order,
//! so a lookup gives up after rejecting very many of them. See also [`allowance`].

mod allowance;
mod attribute;
mod keyed;
mod pattern_bits;
mod predicate_forest;
mod records;
pub(crate) mod span;

use crate::budget::WorkBudget;
use crate::forest::nodes::{NodeId, Nodes, RootId};
use crate::forest::summary::{PredicateShape, PredicateSummary};
use allowance::Allowance;
use attribute::{Attribute, FoundBlocks, Hints, OTHERS_BLOCK, POSTED_BLOCK};
use enroute_collections::{Order, prefetch, prefetch_all};
use enroute_filter::{Conjunction, Constraint, Event, Test};
use keyed::RootKeys;
use pattern_bits::PatternBits;
use predicate_forest::{Key, NO_HINT, Posting, Postings, SplitCredit};
use records::{Record, Records};
use smallvec::SmallVec;
use span::{CompactSpan, Span};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

/// The index of a forest's roots. See the [module documentation](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct RootIndex {
    /// The number of each attribute that a root constrains.
    names: HashMap<Arc<str>, u32, foldhash::fast::RandomState>,
    attributes: Vec<Attribute>,
    unused: Vec<u32>,
    credit: SplitCredit,
    records: Records,
    /// Roots that have no constraints or do not fit in the index. Every lookup scans them.
    unnumbered: BTreeSet<NodeId>,
    /// The queries that [`RootIndex::prefetch`] prepared. They are dropped when an attribute gains or loses its number.
    prefetched: VecDeque<(Conjunction, Query)>,
}

/// A query holds this many constraints without allocating, and keeps position hints for as many.
const INLINE_CONSTRAINTS: usize = 4;

/// The most roots that one lookup rejects by their pattern bits before it gives up.
const MAX_REJECTED: usize = 8_192;

/// The same limit for a query with patterns on an array. Those stand for memberships, which come in tens of thousands
/// and rarely cover each other.
const MAX_REJECTED_FOR_ARRAYS: usize = 256;

/// The same limit for roots with lists. It is small in tests, so that they reach it.
const MAX_REJECTED_LISTS: usize = if cfg!(test) { 200 } else { MAX_REJECTED };

/// If a list or a pattern on a crowded attribute spans this many roots, it is assumed to span all.
const MAX_COUNTED: usize = 1_024;

/// The most conjunctions that one call prefetches for.
const MAX_PREFETCHED: usize = 64;

/// The most blocks that are prefetched for one lookup.
const PREFETCH_BLOCKS: usize = 4;

/// A conjunction, prepared for lookups in the index.
#[derive(Clone, Debug)]
pub(crate) struct Query {
    /// One span per constraint.
    spans: SmallVec<Span, INLINE_CONSTRAINTS>,
    /// One digest per constraint.
    digests: SmallVec<Digest, INLINE_CONSTRAINTS>,
    /// Position hints for the first constraints.
    hint: [Hints; INLINE_CONSTRAINTS],
    signature: u32,
    pattern_bits: Option<PatternBits>,
    /// The most roots that a lookup rejects by their pattern bits.
    max_rejected: usize,
}

/// A compact form of a predicate.
#[derive(Clone, Copy, Debug)]
struct Digest {
    /// The number of the attribute, or [`UNKNOWN`].
    attribute: u32,
    compact: CompactSpan,
}

/// A sort key for conjunctions: none covers a conjunction with a smaller key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Width {
    constraints: usize,
    /// For each constraint, its attribute, its low end and its reversed high end.
    ends: Vec<(u32, u32, Reverse<u32>)>,
}

/// The number of an attribute that no root constrains.
const UNKNOWN: u32 = MAX_ATTRIBUTES as u32;

/// Attribute numbers have 24 bits. The limit is small in tests, so that they reach it.
const MAX_ATTRIBUTES: usize = if cfg!(test) { 4 } else { (1 << 24) - 1 };

/// A root's constraints are scanned repeatedly, so roots with more are not indexed. It is small in tests, so that they
/// reach it.
const MAX_CONSTRAINTS: usize = if cfg!(test) { 3 } else { 256 };

/// The most attributes in a summary.
const MAX_SUMMARIES: usize = 32;

/// The most predicates that are sorted for a summary, where large ones count as several. It is small in tests, so that
/// they reach it.
const MAX_SORTED: usize = if cfg!(test) { 12 } else { 4_096 };

/// The id of every root that has no record.
const UNNUMBERED: RootId = RootId(u32::MAX);

/// The constraint of a conjunction that covers the fewest indexed predicates, and the blocks that hold them.
#[derive(Clone, Debug)]
pub(crate) struct Narrowest {
    constraint: usize,
    found: FoundBlocks,
    /// The estimated number of those predicates.
    postings: usize,
    /// Limits the search of the blocks.
    allowance: Allowance,
}

impl RootIndex {
    /// Prepares a conjunction for lookups.
    pub(crate) fn analyze(&self, conjunction: &Conjunction) -> Query {
        let constraints = conjunction.constraints();
        let spans: SmallVec<Span, INLINE_CONSTRAINTS> =
            constraints.iter().map(|constraint| Span::of(constraint.test())).collect();
        let digest = |(constraint, span): (&Constraint, &Span)| Digest {
            attribute: self.names.get(&**constraint.attribute()).copied().unwrap_or(UNKNOWN),
            compact: span.compact(constraint.test()),
        };
        let digests: SmallVec<Digest, INLINE_CONSTRAINTS> = constraints.iter().zip(&spans).map(digest).collect();
        let signature = signature(&digests);
        let hint = [[NO_HINT; 2]; INLINE_CONSTRAINTS];
        let pattern_bits = PatternBits::of(conjunction);
        let is_on_array = |it: &Constraint| it.attribute().ends_with(Event::ARRAY_SUFFIX) && it.test().has_patterns();
        let has_array = pattern_bits.is_some() && constraints.iter().any(is_on_array);
        let max_rejected = if has_array { MAX_REJECTED_FOR_ARRAYS } else { MAX_REJECTED };
        Query { spans, digests, hint, signature, pattern_bits, max_rejected }
    }

    /// Like [`RootIndex::analyze`], but reuses a prefetched query if there is one.
    pub(crate) fn analyze_next(&mut self, conjunction: &Conjunction) -> Query {
        let Some(place) = self.prefetched.iter().position(|(prefetched, _)| prefetched == conjunction) else {
            return self.analyze(conjunction);
        };
        self.prefetched.drain(..place);
        self.prefetched.pop_front().expect("it was just found").1
    }

    /// Returns the first root that may cover the query of `conjunction` and that `covers` confirms.
    pub(crate) fn find_coverer(
        &self,
        conjunction: &Conjunction,
        query: &Query,
        budget: &WorkBudget,
        covers: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let search =
            |block: &[Posting]| self.records.filter_by_signature(block, |theirs| theirs & !query.signature == 0);
        let posted = query.spans.iter().zip(&query.digests).enumerate().find_map(|(constraint, (span, digest))| {
            let Attribute { posted, keyed, .. } = self.attributes.get(digest.attribute as usize)?;
            let found = posted.find(|group| span.keys_of_covering(group), query.hint(constraint)[0]);
            let candidates = posted.postings(&found).flat_map(|block| search(block));
            self.first_coverer(candidates, query, budget, &covers).or_else(|| {
                let blocks = keyed.as_ref()?.coverers(conjunction.constraints()[constraint].test());
                self.first_coverer(blocks.flat_map(search), query, budget, &covers)
            })
        });
        posted.or_else(|| self.unnumbered.iter().copied().find(|&root| covers(root)))
    }

    /// Like [`RootIndex::find_coverer`], among the roots with these ids.
    fn first_coverer(
        &self,
        ids: impl Iterator<Item = u32>,
        query: &Query,
        budget: &WorkBudget,
        covers: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let records = ids.map(|id| self.records.get(id));
        let records = filter_by_spans(records, |record| may_cover(record.digests(), query.digests.iter().copied()));
        let fits = |theirs: PatternBits| query.pattern_bits.is_none_or(|mine| theirs.may_cover(mine));
        filter_by_patterns(records, query.max_rejected, budget, fits).find(|root| covers(*root))
    }

    /// Returns whether a constraint is a list or a pattern among very many.
    fn is_crowded(&self, span: &Span, digest: &Digest) -> bool {
        span.is_unordered() && self.attributes.get(digest.attribute as usize).is_some_and(Attribute::is_crowded)
    }

    /// Records whether a new root has covered others.
    pub(crate) fn note_search(&mut self, query: &Query, has_result: bool) {
        for (_, digest) in query.spans.iter().zip(&query.digests).filter(|(span, _)| span.is_unordered()) {
            if let Some(attribute) = self.attributes.get_mut(digest.attribute as usize) {
                attribute.full_searches.note(has_result);
            }
        }
    }

    /// Returns the constraint that covers the fewest indexed predicates, or `None` if the query has no constraints.
    pub(crate) fn narrowest(&self, query: &Query) -> Option<Narrowest> {
        let mut narrowest: Option<Narrowest> = None;
        let mut fewest = usize::MAX;
        let constraints = || query.spans.iter().zip(&query.digests).enumerate();
        let crowded = constraints().find(|(_, (span, digest))| self.is_crowded(span, digest));
        let crowded = crowded.map(|(_, (_, digest))| &self.attributes[digest.attribute as usize]);
        let allowance = Allowance::new(crowded.filter(|it| !it.full_searches.allow(it.len())).map(Attribute::len));
        // Single values are the fastest to look up, and a rare one makes further lookups unnecessary.
        let points = constraints().filter(|(_, (_, digest))| digest.compact.is_point());
        let others = constraints().filter(|(_, (_, digest))| !digest.compact.is_point());
        for (constraint, (span, digest)) in points.chain(others) {
            let Some(attribute) = self.attributes.get(digest.attribute as usize) else {
                return Some(Narrowest { constraint, found: Default::default(), postings: 0, allowance });
            };
            let found = attribute.find_covered(span, query.hint(constraint));
            // A single value usually shares its blocks with many unrelated postings.
            let unrelated = if digest.compact.is_point() { OTHERS_BLOCK + 2 * POSTED_BLOCK } else { 0 };
            let count_up_to = |most| count(attribute.postings(&found), most);
            let postings = match self.is_crowded(span, digest) && count_up_to(MAX_COUNTED) == MAX_COUNTED {
                true => attribute.len(),
                false => count_up_to(fewest.saturating_add(unrelated)).saturating_sub(unrelated),
            };
            if postings < fewest {
                fewest = postings;
                narrowest = Some(Narrowest { constraint, found, postings, allowance: allowance.clone() });
            }
            if fewest == 0 {
                break;
            }
        }
        narrowest
    }

    /// Returns the roots that the query may cover and that `is_covered` confirms. A query without constraints has no
    /// `narrowest` one, and may cover any root.
    pub(crate) fn find_covered<'a>(
        &'a self,
        query: &'a Query,
        narrowest: Option<&'a Narrowest>,
        budget: &'a WorkBudget,
        is_covered: impl Fn(NodeId) -> bool + Copy + 'a,
    ) -> impl Iterator<Item = NodeId> + 'a {
        let indexed = narrowest.and_then(|Narrowest { constraint, found, allowance, .. }| {
            let blocks = self.attributes.get(query.digests[*constraint].attribute as usize)?.postings(found);
            let search =
                |block: &Postings| self.records.filter_by_signature(block, |theirs| query.signature & !theirs == 0);
            let ids = blocks.take_while(|block| allowance.take_block(block.len())).flat_map(search);
            let records = ids.take_while(|_| allowance.take_record()).map(|id| self.records.get(id));
            let records = filter_by_spans(records, |record| may_cover(query.digests.iter().copied(), record.digests()));
            let fits = |theirs| query.pattern_bits.is_none_or(|mine| mine.may_cover(theirs));
            let roots = filter_by_patterns(records, query.max_rejected, budget, fits);
            let is_screened = query.pattern_bits.is_some_and(PatternBits::needs_any);
            Some(roots.filter(move |&root| allowance.note_comparison(is_covered(root), is_screened)))
        });
        let scanned: &[Attribute] = if narrowest.is_none() { &self.attributes } else { &[] };
        let scanned =
            scanned.iter().flat_map(Attribute::own_postings).map(|posting| self.records.get(posting.id).node());
        let scanned = scanned.chain(self.unnumbered.iter().copied()).filter(move |&root| is_covered(root));
        indexed.into_iter().flatten().chain(scanned)
    }

    /// Prefetches the memory that inserting these conjunctions as roots will touch, and keeps their queries. Each stage
    /// runs for all conjunctions before the next, so that the cache misses overlap.
    pub(crate) fn prefetch(&mut self, conjunctions: &[&Conjunction]) {
        if self.names.is_empty() {
            return;
        }
        self.prefetched.clear();
        let room = INLINE_CONSTRAINTS * conjunctions.len();
        let mut searched = Vec::with_capacity(room);
        let mut joined = Vec::with_capacity(room);
        let small = conjunctions.iter().filter(|it| it.constraints().len() <= 2 * INLINE_CONSTRAINTS);
        for &conjunction in small.take(MAX_PREFETCHED) {
            let mut query = self.analyze(conjunction);
            for (constraint, (span, digest)) in query.spans.iter().zip(&query.digests).enumerate() {
                let Some(Attribute { posted, others, .. }) = self.attributes.get(digest.attribute as usize) else {
                    continue;
                };
                let found = posted.find(|group| span.keys_of_covering(group), NO_HINT);
                let blocks = posted.postings(&found).take(PREFETCH_BLOCKS).inspect(|postings| prefetch(*postings));
                searched.extend(blocks.map(|postings| (postings, query.signature)));
                let (place, postings) = others.neighbours(key(span)).unzip();
                joined.extend(postings.inspect(|postings| prefetch(*postings)));
                if let Some(hint) = query.hint.get_mut(constraint) {
                    *hint = [found.first(), place.unwrap_or(NO_HINT)];
                }
            }
            self.prefetched.push_back((conjunction.clone(), query));
        }
        for (postings, _) in &searched {
            prefetch_all(postings);
        }
        for posting in joined.iter().filter_map(|postings| postings.last()) {
            prefetch(posting);
        }
        for (postings, mine) in searched {
            self.records.filter_by_signature(postings, |theirs| (theirs & !mine == 0) | (mine & !theirs == 0));
        }
    }

    /// Adds a root, and posts it under its narrowest constraint or keys it.
    pub(crate) fn insert(
        &mut self,
        node: NodeId,
        query: &mut Query,
        posted: Option<&Narrowest>,
        nodes: &Nodes,
    ) -> RootId {
        let Some(posted) = posted.filter(|_| self.has_room(query)) else {
            self.unnumbered.insert(node);
            return UNNUMBERED;
        };
        let constraints = nodes.conjunction(node).constraints();
        let mut is_renumbered = false;
        for (digest, constraint) in query.digests.iter_mut().zip(constraints) {
            if digest.attribute == UNKNOWN {
                digest.attribute = self.number(constraint.attribute());
                is_renumbered = true;
            }
        }
        if is_renumbered {
            self.prefetched.clear();
            query.signature = signature(&query.digests);
        }
        let (own, keys) = self.choose(query, constraints, posted);
        let id = self.records.add(node, own, query);
        let posting = Posting { id, signature: query.signature };
        for (constraint, (span, digest)) in query.spans.iter().zip(&query.digests).enumerate() {
            let records = &self.records;
            let ranks_of = |postings: &[Posting]| records.ranks(postings, digest.attribute);
            let keys_of = |postings: &[Posting]| records.keys(postings, digest.attribute, nodes);
            let attribute = &mut self.attributes[digest.attribute as usize];
            let key = key(span);
            let hint = query.hint(constraint);
            if constraint != own {
                attribute.others.insert(posting, key, hint[1], &mut self.credit, ranks_of, keys_of);
            } else if let Some(keys) = &keys {
                let keyed = attribute.keyed.get_or_insert_default();
                keyed.insert(keys, posting);
                keyed.spans.insert(posting, key, NO_HINT, &mut self.credit, ranks_of, keys_of);
            } else {
                attribute.posted.insert(posting, key, hint[0], &mut self.credit, ranks_of, keys_of);
            }
        }
        RootId(id)
    }

    /// Returns the constraint that a new root is found by, with its keys if those serve better than its span.
    fn choose(&self, query: &Query, constraints: &[Constraint], narrowest: &Narrowest) -> (usize, Option<RootKeys>) {
        // Beside a selective constraint, the bits of a short list rule out enough.
        let is_needless =
            |at: usize| narrowest.postings == 0 && query.digests[at].compact.is_list() && at != narrowest.constraint;
        let coarse = query.spans.iter().enumerate().filter(|(_, span)| span.is_unordered() || span.is_narrow());
        let keyed = coarse.filter(|(at, _)| !is_needless(*at)).find_map(|(at, _)| {
            let attribute = &self.attributes[query.digests[at].attribute as usize];
            Some((at, Some(attribute.better_keys(constraints[at].test(), narrowest.postings)?)))
        });
        keyed.unwrap_or((narrowest.constraint, None))
    }

    /// Returns whether all attributes of the query can be numbered and its record fits.
    fn has_room(&self, query: &Query) -> bool {
        let new = query.digests.iter().filter(|digest| digest.attribute == UNKNOWN).count();
        query.digests.len() <= MAX_CONSTRAINTS
            && new <= self.unused.len() + (MAX_ATTRIBUTES - self.attributes.len())
            && self.records.has_room(query)
    }

    pub(crate) fn remove(&mut self, root: NodeId, nodes: &Nodes) {
        match nodes.root_id(root) {
            UNNUMBERED => {
                self.unnumbered.remove(&root);
            }
            RootId(id) => self.remove_record(id, nodes.conjunction(root)),
        }
        if self.names.is_empty() && self.unnumbered.is_empty() {
            // Frees the memory of an index that was once large.
            *self = RootIndex::default();
        }
    }

    /// Makes the index reject all further records.
    #[cfg(test)]
    pub(crate) fn fill(&mut self) {
        self.records.fill();
    }

    /// Returns the tests of all indexed roots on an attribute.
    fn tests<'a>(&'a self, attribute: &str, nodes: &'a Nodes) -> impl Iterator<Item = &'a Test> {
        let number = self.names.get(attribute).copied();
        number.into_iter().flat_map(move |number| {
            let attribute = &self.attributes[number as usize];
            let postings = attribute.own_postings().chain(attribute.others.all_postings());
            postings.map(move |posting| self.records.get(posting.id).test(number, nodes))
        })
    }

    fn remove_record(&mut self, id: u32, conjunction: &Conjunction) {
        let record = self.records.get(id);
        let posted = record.posted();
        let numbers: Vec<u32> = record.digests().map(|digest| digest.attribute).collect();
        for (index, (&number, constraint)) in numbers.iter().zip(conjunction.constraints()).enumerate() {
            let attribute = &mut self.attributes[number as usize];
            attribute.remove(id, constraint.test(), index == posted);
            if attribute.is_empty() {
                self.names.remove(&**constraint.attribute());
                self.unused.push(number);
                self.prefetched.clear();
            }
        }
        self.records.remove(id);
    }

    /// Returns the number of an attribute, and assigns one if needed. The caller has checked that one is free.
    fn number(&mut self, name: &Arc<str>) -> u32 {
        let (attributes, unused) = (&mut self.attributes, &mut self.unused);
        *self.names.entry(Arc::clone(name)).or_insert_with(|| {
            unused.pop().unwrap_or_else(|| {
                attributes.push(Attribute::default());
                attributes.len() as u32 - 1
            })
        })
    }
}

/// Keeps the records that satisfy `fits`. Stops after rejecting too many records with lists.
fn filter_by_spans<'a>(
    records: impl Iterator<Item = Record<'a>>,
    fits: impl Fn(&Record<'a>) -> bool,
) -> impl Iterator<Item = Record<'a>> {
    let mut ruled_out = 0;
    let judge = move |record: Record<'a>| {
        if fits(&record) {
            return Some(Some(record));
        }
        ruled_out += usize::from(record.digests().any(|digest| digest.compact.is_list()));
        (ruled_out < MAX_REJECTED_LISTS).then_some(None)
    };
    records.map_while(judge).flatten()
}

/// Keeps the roots that have no pattern bits, or bits that satisfy `fits`. Stops after rejecting too many.
fn filter_by_patterns<'a>(
    records: impl Iterator<Item = Record<'a>>,
    max_rejected: usize,
    budget: &WorkBudget,
    fits: impl Fn(PatternBits) -> bool,
) -> impl Iterator<Item = NodeId> {
    let mut ruled_out = 0;
    let judge = move |record: Record<'a>| {
        if record.char_bits().is_none_or(&fits) {
            return Some(Some(record.node()));
        }
        ruled_out += 1;
        (ruled_out < max_rejected && budget.take_steps(1)).then_some(None)
    };
    records.map_while(judge).flatten()
}

/// Counts the postings in the blocks, up to `most`.
fn count<'a>(mut blocks: impl Iterator<Item = &'a Postings>, most: usize) -> usize {
    blocks.try_fold(0, |count, postings| Some(count + postings.len()).filter(|count| *count < most)).unwrap_or(most)
}

/// Implements [`Forest::predicates`](crate::Forest::predicates) for the roots of several forests.
pub(crate) fn predicates(forests: &[(&RootIndex, &Nodes)]) -> Vec<PredicateSummary> {
    let mut postings: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
    for (index, _) in forests {
        for (name, &number) in &index.names {
            *postings.entry(name).or_default() += index.attributes[number as usize].len();
        }
    }
    let mut attributes: Vec<(Reverse<usize>, &Arc<str>)> =
        postings.into_iter().map(|(name, postings)| (Reverse(postings), name)).collect();
    if attributes.len() > MAX_SUMMARIES {
        attributes.select_nth_unstable(MAX_SUMMARIES);
        attributes.truncate(MAX_SUMMARIES);
    }
    attributes.order();
    let mut left = MAX_SORTED;
    let summary = |(Reverse(postings), name): (Reverse<usize>, &Arc<str>)| {
        let tests = forests.iter().flat_map(|(index, nodes)| index.tests(name, nodes));
        let shape = if postings <= left { PredicateShape::within(&mut left, tests) } else { None };
        PredicateSummary { attribute: Arc::clone(name), users: postings, shape }
    };
    attributes.into_iter().map(summary).collect()
}

impl Query {
    fn hint(&self, constraint: usize) -> Hints {
        self.hint.get(constraint).copied().unwrap_or([NO_HINT; 2])
    }

    /// Returns the [`Width`]. It is only comparable with those of queries against the same state of the index.
    pub(crate) fn width(&self) -> Width {
        let ends = self.digests.iter().zip(&self.spans).map(|(digest, span)| {
            let (low, high) = span.places(digest.compact);
            (digest.attribute, low, Reverse(high))
        });
        Width { constraints: self.digests.len(), ends: ends.collect() }
    }
}

/// Returns whether one conjunction may cover another, judging by their digests, which are sorted by attribute name.
fn may_cover(mut outer: impl Iterator<Item = Digest>, mut inner: impl Iterator<Item = Digest>) -> bool {
    outer.all(|outer| {
        let inner = inner.find(|inner| inner.attribute == outer.attribute);
        inner.is_some_and(|inner| outer.compact.may_contain(inner.compact))
    })
}

/// Returns bits that a conjunction shares with everything that it covers: for its attributes, its single values, and
/// the cells that contain its spans. The first attributes, usually the common ones, have dedicated bits. The other bits
/// are shared by hashing.
fn signature(digests: &[Digest]) -> u32 {
    const OWN: u32 = 6;
    let shared = |number: u32| 1 << (OWN + number % (u32::BITS - OWN));
    let bits = |digest: &Digest| {
        let Digest { attribute, compact } = *digest;
        let value = if compact.is_point() { shared(compact.high.wrapping_add(attribute)) } else { 0 };
        let cell = |cell: u32| shared(cell.wrapping_add(attribute).wrapping_mul(0x9E37_79B1) >> 8);
        let cells = compact.cells().fold(0, |all, one| all | cell(one));
        value | cells | if attribute < OWN { 1 << attribute } else { shared(attribute) }
    };
    digests.iter().fold(0, |all, digest| all | bits(digest))
}

fn key(span: &Span) -> Key {
    (span.group, span.key())
}
