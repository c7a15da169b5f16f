//! Summaries of blocks of log entries, and the test of a filter against them.
//!
//! A summary has a **column** for each attribute: the number of events that have it, and for each type the least and
//! the greatest **key** of its values. A key is a number that never decreases as the value grows, but that different
//! values may share. One Bloom filter holds all pairs of a name and a value. Attributes beyond the limit on columns
//! are only in the Bloom filter, so the size of a summary is bounded.
//!
//! No payload is parsed. The Bloom filter has the markers of the values that filters read from there, and any test of
//! such a value may pass.
//!
//! The test is conservative: it may accept a block without a matching event, and never rejects one that has any.
//!
//! | bytes | content, little-endian |
//! | --- | --- |
//! | 1 | the flags [`IS_REQUIRED`], [`HAS_OVERFLOW`], [`HAS_SETS`] and [`HAS_MARKERS`] |
//! | 4 | the number of events |
//! | 4,096 | the Bloom filter |
//! | the rest | the columns: name length (1), types as bits (1), events (4), name, and two keys (32) for each type |

use super::read_filter::Content;
use bytes::{BufMut, Bytes};
use enroute_filter::{Constraint, Event, Number, PayloadFields, RawText, RawValue, Test, ValueSet};
use xxhash_rust::xxh3::xxh3_64;

const MAX_COLUMNS: usize = 128;
/// The most bytes of all column names together.
const MAX_NAME_BYTES: usize = 4 << 10;
const BLOOM_WORDS: usize = 512;
/// The key of a string is its first bytes.
const KEY_BYTES: usize = size_of::<u128>();

/// The block has an entry that no read may omit.
const IS_REQUIRED: u8 = 1;
/// The block has attributes without a column.
const HAS_OVERFLOW: u8 = 2;
/// The block has messages of filter sets, whose names are in the Bloom filter.
const HAS_SETS: u8 = 4;
/// The block has events whose payloads supply values.
const HAS_MARKERS: u8 = 8;

/// The types of values, as indices of a column's ranges.
const BOOL: usize = 0;
const NUMBER: usize = 1;
const TIME: usize = 2;
const STRING: usize = 3;
const TYPES: usize = 4;

/// The least and the greatest key.
type KeyRange = [u128; 2];

const NO_KEYS: KeyRange = [u128::MAX, 0];
const ALL_KEYS: KeyRange = [0, u128::MAX];

/// Orders floats as integers. Integers are rounded to floats first, so equal numbers of both kinds have one key.
#[inline]
fn number_key(number: f64) -> u128 {
    // Adding zero turns -0 into 0.
    let bits = (number + 0.0).to_bits();
    u128::from(bits ^ ((bits as i64 >> 63) as u64 | 1 << 63))
}

#[inline]
fn time_key(nanoseconds: i64) -> u128 {
    u128::from(nanoseconds as u64 ^ 1 << 63)
}

#[inline]
fn string_key(text: RawText<'_>) -> u128 {
    text.head().swap_bytes()
}

/// The number that stands for a string in the Bloom filter. Unlike its key, it depends on the whole string.
#[inline]
fn string_digest(text: RawText<'_>) -> u128 {
    if text.length() <= KEY_BYTES { string_key(text) } else { xxh3_64(text.as_bytes()).into() }
}

/// The bits of one value in the Bloom filter. They are in one word, so that setting them takes one memory access.
#[derive(Clone, Copy, Debug)]
struct BloomBits {
    word: usize,
    mask: u64,
}

impl BloomBits {
    #[inline]
    fn of_value(name_hash: u64, digest: u128) -> BloomBits {
        let (low, high) = (digest as u64 ^ name_hash, (digest >> 64) as u64 ^ 0x9E37_79B9_7F4A_7C15);
        let product = u128::from(low) * u128::from(high);
        let hash = product as u64 ^ (product >> 64) as u64;
        let mask = 1 << (hash >> 16 & 63) | 1 << (hash >> 24 & 63) | 1 << (hash >> 32 & 63);
        BloomBits { word: hash as usize % BLOOM_WORDS, mask }
    }

    /// The bits that record a message of a filter set.
    fn of_set(name: &str) -> BloomBits {
        BloomBits::of_value(xxh3_64(name.as_bytes()), u128::MAX - 1)
    }

    /// The bits that record one of the [markers](Event::unsettled_markers) of an event.
    fn of_marker(marker: &str) -> BloomBits {
        BloomBits::of_value(xxh3_64(marker.as_bytes()), u128::MAX - 2)
    }

    /// The bits that record the presence of an attribute without a column.
    fn of_name(name_hash: u64) -> BloomBits {
        BloomBits::of_value(name_hash, u128::MAX)
    }
}

#[derive(Debug)]
struct Column {
    name: Box<[u8]>,
    /// The start of the name, which identifies a short one without a call of `memcmp`.
    head: u128,
    name_hash: u64,
    events: u32,
    ranges: [KeyRange; TYPES],
}

impl Column {
    #[inline]
    fn has_name(&self, name: RawText<'_>) -> bool {
        self.head == name.head()
            && self.name.len() == name.length()
            && (name.length() <= KEY_BYTES || *self.name == *name.as_bytes())
    }
}

/// Builds the summaries of blocks of log entries, which a [`BlockFilter`] can test.
#[derive(Debug)]
pub struct SummaryBuilder {
    flags: u8,
    events: u32,
    bloom: Box<[u64; BLOOM_WORDS]>,
    /// Sorted by name, as the attributes of an event are.
    columns: Vec<Column>,
    name_bytes: usize,
}

impl Default for SummaryBuilder {
    fn default() -> SummaryBuilder {
        SummaryBuilder { flags: 0, events: 0, bloom: Box::new([0; BLOOM_WORDS]), columns: Vec::new(), name_bytes: 0 }
    }
}

impl SummaryBuilder {
    /// The version of the summaries. A driver must discard stored summaries of any other version.
    pub const VERSION: u32 = 4;

    /// Adds an entry of [`Output::Append`](crate::output::Output::Append) to the current block.
    pub fn add(&mut self, entry: &Bytes) {
        let event = match Content::of(entry) {
            Content::Event(event, None) => event,
            Content::Event(event, Some(set)) => {
                self.flags |= HAS_SETS;
                self.set(BloomBits::of_set(&set));
                event
            }
            Content::Required => {
                self.flags |= IS_REQUIRED;
                return;
            }
            Content::Other => return,
        };
        self.events += 1;
        if event.may_have_expansion() {
            for marker in event.unsettled_markers() {
                self.flags |= HAS_MARKERS;
                self.set(BloomBits::of_marker(marker));
            }
        }
        let mut next = 0;
        for (name, value) in event.raw_attributes() {
            let same = |kind, key| Some((kind, key, key));
            let keyed = match value {
                RawValue::Int(number) => same(NUMBER, number_key(number as f64)),
                RawValue::String(text) => Some((STRING, string_key(text), string_digest(text))),
                // NaN is present, but in no set of values.
                RawValue::Float(number) => same(NUMBER, number_key(number)).filter(|_| !number.is_nan()),
                RawValue::Time(time) => same(TIME, time_key(time.0)),
                RawValue::Bool(bool) => same(BOOL, bool.into()),
            };
            // Events of one stream mostly have the same attributes, so the next column is usually the right one.
            let is_next = self.columns.get(next).is_some_and(|column| column.has_name(name));
            let name_hash = match if is_next { Some(next) } else { self.find_column(name) } {
                Some(index) => {
                    let column = &mut self.columns[index];
                    column.events += 1;
                    if let Some((kind, key, _)) = keyed {
                        let [least, greatest] = &mut column.ranges[kind];
                        if key < *least || key > *greatest {
                            std::hint::cold_path();
                            (*least, *greatest) = (key.min(*least), key.max(*greatest));
                        }
                    }
                    next = index + 1;
                    column.name_hash
                }
                None => self.add_without_column(name),
            };
            if let Some((_, _, digest)) = keyed {
                self.set(BloomBits::of_value(name_hash, digest));
            }
        }
    }

    /// Returns the summary of the current block, and starts the next block.
    pub fn finish(&mut self) -> Vec<u8> {
        let SummaryBuilder { flags, events, bloom, columns, name_bytes } = std::mem::take(self);
        let mut bytes = Vec::with_capacity(5 + size_of_val(&*bloom) + name_bytes + columns.len() * (6 + 2 * KEY_BYTES));
        bytes.put_u8(flags);
        bytes.put_u32_le(events);
        bytes.extend(bloom.iter().flat_map(|word| word.to_le_bytes()));
        for column in columns {
            let kinds = (0..TYPES).filter(|kind| column.ranges[*kind] != NO_KEYS);
            bytes.put_slice(&[column.name.len() as u8, kinds.clone().map(|kind| 1 << kind).sum()]);
            bytes.put_u32_le(column.events);
            bytes.put_slice(&column.name);
            for key in kinds.flat_map(|kind| column.ranges[kind]) {
                bytes.put_u128_le(key);
            }
        }
        bytes
    }

    /// Finds or adds the column of an attribute. A name that has found no room never finds any later in the block, so
    /// a column covers all values of its attribute.
    #[cold]
    fn find_column(&mut self, name: RawText<'_>) -> Option<usize> {
        let index = match self.columns.binary_search_by(|column| (*column.name).cmp(name.as_bytes())) {
            Ok(index) => return Some(index),
            Err(index) => index,
        };
        if self.columns.len() == MAX_COLUMNS || self.name_bytes + name.length() > MAX_NAME_BYTES {
            return None;
        }
        self.name_bytes += name.length();
        let (head, name) = (name.head(), name.as_bytes());
        let column = Column { name: name.into(), head, name_hash: xxh3_64(name), events: 0, ranges: [NO_KEYS; TYPES] };
        self.columns.insert(index, column);
        Some(index)
    }

    /// Records the presence of an attribute, and returns the hash of its name.
    #[cold]
    fn add_without_column(&mut self, name: RawText<'_>) -> u64 {
        let name_hash = xxh3_64(name.as_bytes());
        self.flags |= HAS_OVERFLOW;
        self.set(BloomBits::of_name(name_hash));
        name_hash
    }

    #[inline]
    fn set(&mut self, bits: BloomBits) {
        self.bloom[bits.word] |= bits.mask;
    }
}

/// A decoded summary.
struct Summary<'a> {
    flags: u8,
    events: u32,
    bloom: &'a [[u8; 8]],
    columns: Vec<StoredColumn<'a>>,
}

struct StoredColumn<'a> {
    name: &'a [u8],
    events: u32,
    kinds: u8,
    keys: &'a [[u8; KEY_BYTES]],
}

impl StoredColumn<'_> {
    fn range(&self, kind: usize) -> Option<KeyRange> {
        let index = 2 * (self.kinds & ((1 << kind) - 1)).count_ones() as usize;
        (self.kinds & 1 << kind != 0).then(|| [index, index + 1].map(|index| u128::from_le_bytes(self.keys[index])))
    }
}

impl<'a> Summary<'a> {
    fn decode(bytes: &'a [u8]) -> Option<Summary<'a>> {
        let (&[flags, events @ ..], rest) = bytes.split_first_chunk::<5>()?;
        let (bloom, mut rest) = rest.split_at_checked(8 * BLOOM_WORDS)?;
        let mut columns = Vec::with_capacity(32);
        while !rest.is_empty() {
            let (&[length, kinds, events @ ..], after) = rest.split_first_chunk::<6>()?;
            let (name, after) = after.split_at_checked(length.into())?;
            let (keys, after) = after.split_at_checked(2 * KEY_BYTES * kinds.count_ones() as usize)?;
            columns.push(StoredColumn { name, events: u32::from_le_bytes(events), kinds, keys: keys.as_chunks().0 });
            rest = after;
        }
        Some(Summary { flags, events: u32::from_le_bytes(events), bloom: bloom.as_chunks().0, columns })
    }

    fn has(&self, bits: BloomBits) -> bool {
        u64::from_le_bytes(self.bloom[bits.word]) & bits.mask == bits.mask
    }

    /// Returns false if no event of the block passes.
    fn may_pass(&self, condition: &Condition) -> bool {
        let found = self.columns.binary_search_by(|column| column.name.cmp(condition.name.as_bytes()));
        let column = found.ok().map(|index| &self.columns[index]);
        if self.flags & HAS_MARKERS != 0 && self.payload_may_decide(&condition.name, column) {
            return true;
        }
        let may_be_present = column.is_some() || self.flags & HAS_OVERFLOW != 0 && self.has(condition.presence);
        match &condition.wanted {
            Wanted::Absent => column.is_none_or(|column| column.events < self.events),
            Wanted::Present => may_be_present,
            Wanted::Values(by_kind) => {
                let may_have = |(kind, intervals): (usize, &Vec<KeyInterval>)| {
                    let range = column.map_or(Some(ALL_KEYS), |column| column.range(kind));
                    range.is_some_and(|range| intervals.iter().any(|interval| self.may_have(range, interval)))
                };
                may_be_present && by_kind.iter().enumerate().any(may_have)
            }
        }
    }

    /// Returns whether filters may see another value than the attributes have.
    fn payload_may_decide(&self, name: &str, column: Option<&StoredColumn<'_>>) -> bool {
        let is_settled = Event::is_metadata(name) || column.is_some_and(|column| column.events == self.events);
        let fields = [name, name.strip_prefix(PayloadFields::RENAMED).unwrap_or(name)];
        let mut markers = fields.into_iter().map(Event::hidden_marker).chain([Event::HIDDEN.to_owned()]);
        name.contains(Event::HIDDEN) || !is_settled && markers.any(|marker| self.has(BloomBits::of_marker(&marker)))
    }

    fn may_have(&self, [least, greatest]: KeyRange, interval: &KeyInterval) -> bool {
        interval.first <= greatest && least <= interval.last && interval.only.is_none_or(|bits| self.has(bits))
    }
}

/// An interval of values, as the keys of its bounds.
#[derive(Debug)]
struct KeyInterval {
    first: u128,
    last: u128,
    /// Set if the interval has a single value.
    only: Option<BloomBits>,
}

#[derive(Debug)]
enum Wanted {
    Absent,
    Present,
    Values([Vec<KeyInterval>; TYPES]),
}

/// A constraint in the terms of a summary.
#[derive(Debug)]
struct Condition {
    name: std::sync::Arc<str>,
    presence: BloomBits,
    wanted: Wanted,
}

impl Condition {
    fn new(constraint: &Constraint) -> Condition {
        let name = constraint.attribute().clone();
        let name_hash = xxh3_64(name.as_bytes());
        let wanted = match constraint.test() {
            Test::Absent => Wanted::Absent,
            Test::Present => Wanted::Present,
            Test::In(set) => Wanted::Values(key_intervals(set, name_hash)),
        };
        Condition { name, presence: BloomBits::of_name(name_hash), wanted }
    }
}

/// Intervals for each type that contain the keys of all values of a set.
fn key_intervals(set: &ValueSet, name_hash: u64) -> [Vec<KeyInterval>; TYPES] {
    let closed =
        |first, last| KeyInterval { first, last, only: (first == last).then(|| BloomBits::of_value(name_hash, first)) };
    let mut by_kind: [Vec<KeyInterval>; TYPES] = Default::default();
    for bool in [false, true].into_iter().filter(|bool| set.bools().contains(*bool)) {
        by_kind[BOOL].push(closed(bool.into(), bool.into()));
    }
    for (first, last) in set.numbers().intervals() {
        let key = |number: Number| number_key(number.to_f64_rounded());
        by_kind[NUMBER].push(closed(key(first), key(last)));
    }
    for (first, last) in set.times().intervals() {
        by_kind[TIME].push(closed(time_key(first.0), time_key(last.0)));
    }
    // A summary cannot decide a pattern, so all strings count that the pattern's term may contain.
    let strings = set.strings();
    for (start, end) in strings.intervals().chain(strings.terms().iter().flat_map(|term| term.within())) {
        let is_single = end.and_then(|end| end.strip_prefix(start)) == Some("\0");
        by_kind[STRING].push(KeyInterval {
            first: string_key(start.into()),
            last: end.map_or(u128::MAX, |end| string_key(end.into())),
            only: is_single.then(|| BloomBits::of_value(name_hash, string_digest(start.into()))),
        });
    }
    by_kind
}

/// Tests the summaries of a [`SummaryBuilder`] for one read. See [`ReadFilter::for_blocks`](crate::ReadFilter).
#[derive(Debug, Default)]
pub struct BlockFilter {
    conjunctions: Vec<Vec<Condition>>,
    sets: Vec<BloomBits>,
}

impl BlockFilter {
    pub(super) fn of_sets(names: &[std::sync::Arc<str>]) -> BlockFilter {
        BlockFilter { conjunctions: Vec::new(), sets: names.iter().map(|name| BloomBits::of_set(name)).collect() }
    }

    pub(super) fn add_conjunction(&mut self, constraints: &[Constraint]) {
        self.conjunctions.push(constraints.iter().map(Condition::new).collect());
    }

    /// Returns false if the read may omit all entries of the block with this summary.
    pub fn may_need(&self, summary: &[u8]) -> bool {
        let Some(summary) = Summary::decode(summary) else { return true };
        let may_match = |conditions: &Vec<Condition>| conditions.iter().all(|condition| summary.may_pass(condition));
        summary.flags & IS_REQUIRED != 0
            || summary.flags & HAS_SETS != 0 && self.sets.iter().any(|bits| summary.has(*bits))
            || summary.events > 0 && self.conjunctions.iter().any(may_match)
    }
}
