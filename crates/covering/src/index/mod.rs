//! Finds, among the roots of a forest, those that may cover a conjunction and those it may cover.
//!
//! The index only narrows down: whatever it names is verified by the caller. For each attribute it has two
//! [`PredicateForest`]s:
//!
//! - `posted`: the predicates of the roots that are *posted* here. Each root is posted under one of its attributes;
//! - `others`: those of all other roots that speak of the attribute.
//!
//! **Who covers g?** A root that covers g has, on each of its attributes, a predicate that covers g's, and so has it where it
//! is posted. So for each attribute of g those posted predicates are looked up that cover g's.
//!
//! **Whom does f cover?** A root that f covers has, on each attribute of f, a predicate that f's covers. The attribute with the
//! fewest of those is chosen, and its users are gone through. When f becomes a root, this is also where it is posted: a predicate
//! that covers few others is rarely looked up.
//!
//! Of the users so found, most are ruled out by two looks, before `covers` decides: at the signature, which is kept beside the
//! user's number and tells of the attributes and single values it asks for; and at the outlines of its predicates, which are
//! kept together. Patterns are ruled out by their [`Pieces`], too. Nothing orders lists, or patterns that begin alike. So a look-up
//! ends when it has ruled out very many of these.

mod pattern_bits;
mod predicate_forest;
mod records;
pub(crate) mod span;

use crate::budget::Effort;
use crate::forest::nodes::{NodeId, Nodes, RootId};
use crate::forest::summary::{PredicateShape, PredicateSummary};
use crate::index::pattern_bits::Pieces;
use crate::index::predicate_forest::{Credit, Found, Key, NOWHERE, Place, PredicateForest, User, Users};
use crate::index::span::{Outline, Span};
use enroute_filter::{Conjunction, Constraint, Test};
use enroute_tables::{Order, prefetch, prefetch_all};
use records::{Record, Records};
use smallvec::SmallVec;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

/// See the [module page](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct RootIndex {
    /// The numbers of the attributes that roots speak of.
    names: HashMap<Arc<str>, u32, foldhash::fast::RandomState>,
    attributes: Vec<Attribute>,
    unused: Vec<u32>,
    credit: Credit,
    records: Records,
    /// Roots that there is no room for; looked at one by one.
    unnumbered: BTreeSet<NodeId>,
    /// What is [expected](RootIndex::expect) next, as it was read. Forgotten when an attribute gets or loses a number.
    expected: VecDeque<(Conjunction, Reading)>,
}

/// What the roots say of one attribute.
#[derive(Clone, Debug, Default)]
struct Attribute {
    posted: PredicateForest<POSTED_BLOCK>,
    others: PredicateForest<OTHERS_BLOCK>,
}

impl Attribute {
    /// How many roots speak of it.
    fn len(&self) -> usize {
        self.posted.len() + self.others.len()
    }

    /// Where the predicates are that a span may cover.
    fn find_covered(&self, span: &Span, [posted, others]: Near) -> [Found; 2] {
        let keys = |group| span.keys_of_covered(group);
        [self.posted.find(keys, posted), self.others.find(keys, others)]
    }

    /// The users of these.
    fn users<'a>(&'a self, [posted, others]: &[Found; 2]) -> impl Iterator<Item = &'a Users> {
        self.posted.users(posted).chain(self.others.users(others))
    }
}

/// Small in tests, which otherwise would never see a second block.
const OTHERS_BLOCK: usize = if cfg!(test) { 4 } else { 256 };

/// Smaller, as most look-ups are of one block for each attribute.
const POSTED_BLOCK: usize = if cfg!(test) { 3 } else { 64 };

/// So many constraints are read without an allocation, and looked at [ahead](RootIndex::expect).
const FEW: usize = 4;

/// One look-up rules out so many roots by their pieces at most.
const MOST_RULED_OUT: usize = 8_192;

/// Likewise by their lists. Small in tests, which otherwise would never see it reached.
const MOST_LISTS: usize = if cfg!(test) { 200 } else { MOST_RULED_OUT };

/// So many conjunctions are expected at most.
const MOST_EXPECTED: usize = 64;

/// So many blocks of one look-up are asked for ahead.
const BLOCKS_AHEAD: usize = 4;

/// A conjunction in the terms of the index.
#[derive(Clone, Debug)]
pub(crate) struct Reading {
    /// Of each of its constraints.
    spans: SmallVec<[Span; FEW]>,
    /// Likewise.
    glances: SmallVec<[Glance; FEW]>,
    /// Of the first ones.
    near: [Near; FEW],
    signature: u32,
    pieces: Option<Pieces>,
}

/// Where a predicate stood among the posted ones and among the others a short while ago. It decides about time only.
type Near = [Place; 2];

/// A predicate in few bytes.
#[derive(Clone, Copy, Debug)]
struct Glance {
    /// The number of the attribute, or [`UNKNOWN`].
    attribute: u32,
    outline: Outline,
}

/// Orders conjunctions such that none covers one with a lesser width.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Width {
    constraints: usize,
    /// Of each the attribute, the place of the low end, and the place of the high end, the greatest first.
    ends: Vec<(u32, u32, Reverse<u32>)>,
}

/// In place of the number of an attribute that no root speaks of.
const UNKNOWN: u32 = MOST_ATTRIBUTES as u32;

/// Their numbers share a word with a byte. Small in tests, which otherwise would never see it reached.
const MOST_ATTRIBUTES: usize = if cfg!(test) { 4 } else { (1 << 24) - 1 };

/// What a root says of its attributes is gone through again and again, so one that speaks of more is not taken in. Small in
/// tests, as above.
const MOST_CONSTRAINTS: usize = if cfg!(test) { 3 } else { 256 };

/// Attributes that are told of.
const MOST_SUMMARIES: usize = 32;

/// Predicates that are sorted for that, of which long ones count as several. Small in tests, which otherwise would never see it
/// reached.
const MOST_SORTED: usize = if cfg!(test) { 12 } else { 4_096 };

/// Of the roots that have no record.
const UNNUMBERED: RootId = RootId(u32::MAX);

/// The constraint of a conjunction that covers the fewest predicates, and where these are.
#[derive(Clone, Debug)]
pub(crate) struct Narrowest {
    constraint: usize,
    found: [Found; 2],
}

impl RootIndex {
    /// Looks at a conjunction.
    pub(crate) fn read(&self, conjunction: &Conjunction) -> Reading {
        let constraints = conjunction.constraints();
        let spans: SmallVec<[Span; FEW]> = constraints.iter().map(|constraint| Span::of(constraint.test())).collect();
        let glance = |(constraint, span): (&Constraint, &Span)| Glance {
            attribute: self.names.get(&**constraint.attribute()).copied().unwrap_or(UNKNOWN),
            outline: span.outline(constraint.test()),
        };
        let glances: SmallVec<[Glance; FEW]> = constraints.iter().zip(&spans).map(glance).collect();
        let signature = signature(&glances);
        Reading { spans, glances, near: [[NOWHERE; 2]; FEW], signature, pieces: Pieces::of(conjunction) }
    }

    /// As [`RootIndex::read`], and sooner if it was expected.
    pub(crate) fn read_next(&mut self, conjunction: &Conjunction) -> Reading {
        let Some(place) = self.expected.iter().position(|(expected, _)| expected == conjunction) else {
            return self.read(conjunction);
        };
        self.expected.drain(..place);
        self.expected.pop_front().expect("it was just found").1
    }

    /// The first root found that `covers` confirms, asked about those that may cover what was read.
    pub(crate) fn find_coverer(
        &self,
        reading: &Reading,
        effort: &Effort,
        covers: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let posted = reading.spans.iter().zip(&reading.glances).enumerate().find_map(|(constraint, (span, glance))| {
            let posted = &self.attributes.get(glance.attribute as usize)?.posted;
            let found = posted.find(|group| span.keys_of_covering(group), reading.near(constraint)[0]);
            let sift = |users: &Users| self.records.sift(users, |signature| signature & !reading.signature == 0);
            let records = posted.users(&found).flat_map(sift).map(|id| self.records.get(id));
            let records = by_outlines(records, |record| may_cover(record.glances(), reading.glances.iter().copied()));
            let fits = |theirs: Pieces| reading.pieces.is_none_or(|mine| theirs.may_cover(mine));
            by_pieces(records, effort, fits).find(|root| covers(*root))
        });
        posted.or_else(|| self.unnumbered.iter().copied().find(|&root| covers(root)))
    }

    /// The constraint that covers the fewest predicates of the roots; none if what was read has no constraint.
    pub(crate) fn narrowest(&self, reading: &Reading) -> Option<Narrowest> {
        let mut narrowest: Option<Narrowest> = None;
        let mut fewest = usize::MAX;
        let constraints = || reading.spans.iter().zip(&reading.glances).enumerate();
        // Single values are looked up fastest, and when they are rare nothing else need be.
        let points = constraints().filter(|(_, (_, glance))| glance.outline.is_point());
        let others = constraints().filter(|(_, (_, glance))| !glance.outline.is_point());
        for (constraint, (span, glance)) in points.chain(others) {
            let Some(attribute) = self.attributes.get(glance.attribute as usize) else {
                return Some(Narrowest { constraint, found: Default::default() });
            };
            let found = attribute.find_covered(span, reading.near(constraint));
            // Single values mostly share their blocks with many others.
            let strangers = if glance.outline.is_point() { OTHERS_BLOCK + 2 * POSTED_BLOCK } else { 0 };
            let users = count(attribute.users(&found), fewest.saturating_add(strangers)).saturating_sub(strangers);
            if users < fewest {
                fewest = users;
                narrowest = Some(Narrowest { constraint, found });
            }
            if fewest == 0 {
                break;
            }
        }
        narrowest
    }

    /// All roots that `is_covered` confirms, asked about those that what was read may cover.
    pub(crate) fn find_covered<'a>(
        &'a self,
        reading: &'a Reading,
        narrowest: &'a Narrowest,
        effort: &'a Effort,
        is_covered: impl Fn(NodeId) -> bool + Copy + 'a,
    ) -> impl Iterator<Item = NodeId> + 'a {
        let attribute = self.attributes.get(reading.glances[narrowest.constraint].attribute as usize);
        let sift = |users: &Users| self.records.sift(users, |signature| reading.signature & !signature == 0);
        let users = attribute.into_iter().flat_map(|attribute| attribute.users(&narrowest.found));
        let records = users.flat_map(sift).map(|id| self.records.get(id));
        let records = by_outlines(records, |record| may_cover(reading.glances.iter().copied(), record.glances()));
        let fits = |theirs| reading.pieces.is_none_or(|mine| mine.may_cover(theirs));
        by_pieces(records, effort, fits).chain(self.unnumbered.iter().copied()).filter(move |&root| is_covered(root))
    }

    /// Asks the processor for what placing some conjunctions as roots will need, and keeps what it finds out. Each step is taken for
    /// all before the next one.
    pub(crate) fn expect(&mut self, conjunctions: &[&Conjunction]) {
        if self.names.is_empty() {
            return;
        }
        self.expected.clear();
        let room = FEW * conjunctions.len();
        let (mut searched, mut joined) = (Vec::with_capacity(room), Vec::with_capacity(room));
        for &conjunction in conjunctions.iter().filter(|it| it.constraints().len() <= 2 * FEW).take(MOST_EXPECTED) {
            let mut reading = self.read(conjunction);
            for (constraint, (span, glance)) in reading.spans.iter().zip(&reading.glances).enumerate() {
                let Some(Attribute { posted, others }) = self.attributes.get(glance.attribute as usize) else {
                    continue;
                };
                let found = posted.find(|group| span.keys_of_covering(group), NOWHERE);
                let blocks = posted.users(&found).take(BLOCKS_AHEAD).inspect(|users| prefetch(*users));
                searched.extend(blocks.map(|users| (users, reading.signature)));
                let (place, users) = others.neighbours(key(span)).unzip();
                joined.extend(users.inspect(|users| prefetch(*users)));
                if let Some(near) = reading.near.get_mut(constraint) {
                    *near = [found.first(), place.unwrap_or(NOWHERE)];
                }
            }
            self.expected.push_back((conjunction.clone(), reading));
        }
        for (users, _) in &searched {
            prefetch_all(users);
        }
        for user in joined.iter().filter_map(|users| users.last()) {
            prefetch(user);
        }
        for (users, mine) in searched {
            self.records.sift(users, |theirs| (theirs & !mine == 0) | (mine & !theirs == 0));
        }
    }

    /// Takes in a root, posted under its narrowest constraint.
    pub(crate) fn insert(&mut self, node: NodeId, reading: &mut Reading, posted: &Narrowest, nodes: &Nodes) -> RootId {
        if !self.has_room(reading) {
            self.unnumbered.insert(node);
            return UNNUMBERED;
        }
        let (constraints, mut is_renumbered) = (nodes.conjunction(node).constraints(), false);
        for (glance, constraint) in reading.glances.iter_mut().zip(constraints) {
            if glance.attribute == UNKNOWN {
                glance.attribute = self.number(constraint.attribute());
                is_renumbered = true;
            }
        }
        if is_renumbered {
            self.expected.clear();
            reading.signature = signature(&reading.glances);
        }
        let id = self.records.add(node, posted.constraint, reading);
        let user = User { id, signature: reading.signature };
        for (constraint, (span, glance)) in reading.spans.iter().zip(&reading.glances).enumerate() {
            let records = &self.records;
            let ranks_of = |users: &[User]| records.ranks(users, glance.attribute);
            let keys_of = |users: &[User]| records.keys(users, glance.attribute, nodes);
            let attribute = &mut self.attributes[glance.attribute as usize];
            let (key, near) = (key(span), reading.near(constraint));
            match constraint == posted.constraint {
                true => attribute.posted.insert(user, key, near[0], &mut self.credit, ranks_of, keys_of),
                false => attribute.others.insert(user, key, near[1], &mut self.credit, ranks_of, keys_of),
            }
        }
        RootId(id)
    }

    /// Whether there are numbers for all its attributes, and a place for its record.
    fn has_room(&self, reading: &Reading) -> bool {
        let new = reading.glances.iter().filter(|glance| glance.attribute == UNKNOWN).count();
        reading.glances.len() <= MOST_CONSTRAINTS
            && new <= self.unused.len() + (MOST_ATTRIBUTES - self.attributes.len())
            && self.records.has_room(reading)
    }

    /// Forgets a root.
    pub(crate) fn remove(&mut self, root: NodeId, nodes: &Nodes) {
        match nodes.root_id(root) {
            UNNUMBERED => {
                self.unnumbered.remove(&root);
            }
            RootId(id) => self.remove_record(id, nodes.conjunction(root)),
        }
        if self.names.is_empty() && self.unnumbered.is_empty() {
            // Nothing is kept of an index that was once large.
            *self = RootIndex::default();
        }
    }

    /// Leaves room for no record.
    #[cfg(test)]
    pub(crate) fn fill(&mut self) {
        self.records.fill();
    }

    /// What the roots say of an attribute. Those that there was no room for do not count.
    fn tests<'a>(&'a self, attribute: &str, nodes: &'a Nodes) -> impl Iterator<Item = &'a Test> {
        let number = self.names.get(attribute).copied();
        number.into_iter().flat_map(move |number| {
            let Attribute { posted, others } = &self.attributes[number as usize];
            let users = posted.all_users().chain(others.all_users());
            users.map(move |user| self.records.get(user.id).test(number, nodes))
        })
    }

    fn remove_record(&mut self, id: u32, conjunction: &Conjunction) {
        let record = self.records.get(id);
        let posted = record.posted();
        let numbers: Vec<u32> = record.glances().map(|glance| glance.attribute).collect();
        for (index, (&number, constraint)) in numbers.iter().zip(conjunction.constraints()).enumerate() {
            let key = key(&Span::of(constraint.test()));
            let attribute = &mut self.attributes[number as usize];
            match index == posted {
                true => attribute.posted.remove(id, key),
                false => attribute.others.remove(id, key),
            }
            if attribute.posted.is_empty() && attribute.others.is_empty() {
                self.names.remove(&**constraint.attribute());
                self.unused.push(number);
                self.expected.clear();
            }
        }
        self.records.remove(id);
    }

    /// The number of an attribute, new if need be and then to be had.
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

/// The records whose outlines fit. It ends when too many with lists did not fit.
fn by_outlines<'a>(
    records: impl Iterator<Item = Record<'a>>,
    fits: impl Fn(&Record<'a>) -> bool,
) -> impl Iterator<Item = Record<'a>> {
    let mut ruled_out = 0;
    let judge = move |record: Record<'a>| {
        if fits(&record) {
            return Some(Some(record));
        }
        ruled_out += usize::from(record.glances().any(|glance| glance.outline.is_list()));
        (ruled_out < MOST_LISTS).then_some(None)
    };
    records.map_while(judge).flatten()
}

/// The roots of those records whose pieces fit, or that have none. It ends when too many did not fit.
fn by_pieces<'a>(
    records: impl Iterator<Item = Record<'a>>,
    effort: &Effort,
    fits: impl Fn(Pieces) -> bool,
) -> impl Iterator<Item = NodeId> {
    let mut ruled_out = 0;
    let judge = move |record: Record<'a>| {
        if record.pieces().is_none_or(&fits) {
            return Some(Some(record.node()));
        }
        ruled_out += 1;
        (ruled_out < MOST_RULED_OUT && effort.take_steps(1)).then_some(None)
    };
    records.map_while(judge).flatten()
}

/// How many users some blocks hold. No more than `most` are counted.
fn count<'a>(mut blocks: impl Iterator<Item = &'a Users>, most: usize) -> usize {
    blocks.try_fold(0, |count, users| Some(count + users.len()).filter(|count| *count < most)).unwrap_or(most)
}

/// See [`Forest::predicates`](crate::Forest::predicates), of the roots of several forests.
pub(crate) fn predicates(forests: &[(&RootIndex, &Nodes)]) -> Vec<PredicateSummary> {
    let mut users: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
    for (index, _) in forests {
        for (name, &number) in &index.names {
            *users.entry(name).or_default() += index.attributes[number as usize].len();
        }
    }
    let mut attributes: Vec<(Reverse<usize>, &Arc<str>)> =
        users.into_iter().map(|(name, users)| (Reverse(users), name)).collect();
    if attributes.len() > MOST_SUMMARIES {
        attributes.select_nth_unstable(MOST_SUMMARIES);
        attributes.truncate(MOST_SUMMARIES);
    }
    attributes.order();
    let mut left = MOST_SORTED;
    let summary = |(Reverse(users), name): (Reverse<usize>, &Arc<str>)| {
        let tests = forests.iter().flat_map(|(index, nodes)| index.tests(name, nodes));
        let shape = if users <= left { PredicateShape::within(&mut left, tests) } else { None };
        PredicateSummary { attribute: Arc::clone(name), users, shape }
    };
    attributes.into_iter().map(summary).collect()
}

impl Reading {
    fn near(&self, constraint: usize) -> Near {
        self.near.get(constraint).copied().unwrap_or([NOWHERE; 2])
    }

    /// See [`Width`]; to be compared with that of others read from the index as it is now.
    pub(crate) fn width(&self) -> Width {
        let ends = self.glances.iter().zip(&self.spans).map(|(glance, span)| {
            let (low, high) = span.places(glance.outline);
            (glance.attribute, low, Reverse(high))
        });
        Width { constraints: self.glances.len(), ends: ends.collect() }
    }
}

/// Whether a conjunction may cover another one, by the glances of both, which are in the order of the attributes' names.
fn may_cover(mut outer: impl Iterator<Item = Glance>, mut inner: impl Iterator<Item = Glance>) -> bool {
    outer.all(|outer| {
        let inner = inner.find(|inner| inner.attribute == outer.attribute);
        inner.is_some_and(|inner| outer.outline.may_contain(inner.outline))
    })
}

/// What all that is covered has in common with what covers it, as bits: the attributes, the values that are asked for, and the
/// cells of their lines that they do not leave. The attributes numbered first, mostly the common ones, have a bit of their own; the
/// other bits stand for several things.
fn signature(glances: &[Glance]) -> u32 {
    const OWN: u32 = 6;
    let shared = |number: u32| 1 << (OWN + number % (u32::BITS - OWN));
    let bits = |glance: &Glance| {
        let Glance { attribute, outline } = *glance;
        let value = if outline.is_point() { shared(outline.high.wrapping_add(attribute)) } else { 0 };
        let cell = |cell: u32| shared(cell.wrapping_add(attribute).wrapping_mul(0x9E37_79B1) >> 8);
        let cells = outline.cells().fold(0, |all, one| all | cell(one));
        value | cells | if attribute < OWN { 1 << attribute } else { shared(attribute) }
    };
    glances.iter().fold(0, |all, glance| all | bits(glance))
}

fn key(span: &Span) -> Key {
    (span.group, span.key())
}
