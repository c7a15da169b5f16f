//! The messages between a reader and a table, and their encoding as the payloads of events.
//!
//! Integers are big-endian, and a name has a length of one byte before it. A page id is an incarnation and a number of
//! 8 bytes each, and the number 0 means none.
//!
//! | message | payload |
//! | --- | --- |
//! | ask | version, reader (8), 2, length (4), label, cursor, pinned (1), page bytes (4), timeout and silence in ms (8 each), number of selected names (2), the names, the filter |
//! | close | version, reader (8), 1 |
//! | page | version, 0, cursor, id, flags (1), lost, evicted, ignored and outranked (8 each), key name, entries: kind (1), length (4), event or key. Without a key name, each row is followed by a length (4) and its key. |
//! | started | version, 1 |
//! | refused | version, 2, text |
//!
//! Every version must keep the reader's position in a request and the layout of a refusal, so that a table can refuse
//! a version that it does not know.

use crate::options::millis;
use crate::{Counters, Key, LeaveReason, Query};
use bytes::{Buf, BufMut, Bytes};
use enroute_filter::{Conjunction, Constraint, Event, EventError, Filter, Limits, Test, ValueRef};
use enroute_types::attribute::WHERE;
use enroute_types::rights::guard_read;
use enroute_types::{ASK_ATTRIBUTE, READER_ATTRIBUTE, TABLE_ATTRIBUTE, is_table_event};
use std::sync::Arc;
use std::time::Duration;

const VERSION: u8 = 1;

const CLOSE: u8 = 1;
const ASK: u8 = 2;

const PAGE: u8 = 0;
const STARTED: u8 = 1;
const REFUSED: u8 = 2;

const ROW: u8 = 0;
const SILENT_ROW: u8 = 1;
const UNMATCHED: u8 = 2;
const EVICTED: u8 = 3;
const DELETED: u8 = 4;
const EXPIRED: u8 = 5;

const IS_FIRST: u8 = 1;
const IS_LAST: u8 = 2;
const IS_UNORDERED: u8 = 4;
/// Every page has this flag, which announces the count of outranked events.
const HAS_OUTRANKED: u8 = 8;
const IS_PARTIAL: u8 = 16;
const WAS_INTERRUPTED: u8 = 32;
const HAS_FORGOTTEN: u8 = 64;

/// The refusal of a request that a table does not know, in every release.
pub(crate) const UNREADABLE: &str = "the table cannot read this query: it may run an older release";
/// A label has to fit into the attributes of a page.
const MAX_LABEL_BYTES: usize = 60 << 10;

/// The largest page size that a reader can ask for. A page ends with the entry that reaches its size.
pub(crate) const MAX_PAGE_BYTES: u32 = 256 << 10;

/// A reader's random id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReaderId(pub i64);

impl ReaderId {
    /// Addresses all readers of a table.
    pub const ALL: ReaderId = ReaderId(0);

    /// Returns the filter for a table's replies to this reader.
    pub fn filter(self, table: &str) -> Filter {
        let table = Constraint::new(TABLE_ATTRIBUTE, Test::one_of([table.into()]));
        let reader = Constraint::new(READER_ATTRIBUTE, Test::one_of([self.0.into(), ReaderId::ALL.0.into()]));
        Conjunction::new([table, reader]).map_or_else(Filter::never, Filter::from)
    }
}

/// The id of a page. A reader's cursor is the id of the last page that it has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageId {
    pub(crate) incarnation: u64,
    pub(crate) number: u64,
}

/// A message from a reader to a table.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// The reader wants the next page.
    Ask(Ask),
    /// The reader has ended.
    Close,
    /// The request has an unknown version or is malformed.
    Unreadable,
}

/// A request for the page after a cursor.
#[derive(Clone, Debug, PartialEq)]
pub struct Ask {
    pub(crate) query: Arc<Query>,
    pub(crate) cursor: Option<PageId>,
    /// Whether only the table that issued the cursor may answer.
    pub(crate) is_pinned: bool,
    /// The size at which the page ends.
    pub page_bytes: u32,
    pub(crate) label: Option<Label>,
}

/// The rows to which a right confines a reader. Its replies repeat the text, by which brokers let them pass.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Label {
    pub(crate) text: Arc<str>,
    pub(crate) rows: Filter,
}

impl Label {
    pub(crate) fn parse(text: &str) -> Option<Label> {
        let rows = Filter::parse(text).ok().filter(|_| text.len() <= MAX_LABEL_BYTES)?;
        Some(Label { text: text.into(), rows: guard_read(&rows) })
    }
}

/// A reply, with its reader and that reader's label.
pub(crate) type Addressed = (ReaderId, Option<Arc<str>>, Reply);

/// A message from a table to a reader.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// The answer to an ask.
    Page(Arc<Page>),
    /// The table has just started or reconnected, so it may have missed asks.
    Started,
    /// The table does not serve this reader, for the given reason.
    Refused(String),
}

/// A part of a round.
#[derive(Clone, Debug, PartialEq)]
pub struct Page {
    /// The cursor that this page answers.
    pub(crate) after: Option<PageId>,
    pub(crate) id: PageId,
    /// Whether it starts a snapshot.
    pub is_first: bool,
    /// Whether it ends a round.
    pub is_last: bool,
    pub(crate) counters: Counters,
    /// Empty if the key consists of expressions.
    pub(crate) key_attribute: Arc<str>,
    /// The changed rows.
    pub entries: Vec<Entry>,
}

/// The new state of one key.
#[derive(Clone, Debug, PartialEq)]
pub enum Entry {
    /// The key has a matching row.
    Row {
        /// The key.
        key: Key,
        /// The selected attributes.
        attributes: Event,
        /// Whether the row is silent.
        is_silent: bool,
    },
    /// The key no longer has one.
    Removal(Key, LeaveReason),
}

impl Entry {
    fn parts(&self) -> (u8, &[u8]) {
        match self {
            Entry::Row { attributes, is_silent, .. } => {
                (if *is_silent { SILENT_ROW } else { ROW }, attributes.as_bytes())
            }
            Entry::Removal(key, LeaveReason::Evicted) => (EVICTED, key.as_bytes()),
            Entry::Removal(key, LeaveReason::Deleted) => (DELETED, key.as_bytes()),
            Entry::Removal(key, LeaveReason::Expired) => (EXPIRED, key.as_bytes()),
            Entry::Removal(key, _) => (UNMATCHED, key.as_bytes()),
        }
    }

    pub(crate) fn encoded_len(&self, key_attribute: &str) -> usize {
        let key = self.separate_key(key_attribute).map_or(0, |key| size_of::<u32>() + key.len());
        1 + size_of::<u32>() + self.parts().1.len() + key
    }

    /// The key of a row that does not have it as an attribute.
    fn separate_key(&self, key_attribute: &str) -> Option<&[u8]> {
        match self {
            Entry::Row { key, .. } if key_attribute.is_empty() => Some(key.as_bytes()),
            _ => None,
        }
    }
}

/// Returns the fingerprint by which both sides recognise an unchanged row.
pub(crate) fn digest(attributes: &Event, is_silent: bool) -> u64 {
    xxhash_rust::xxh3::xxh3_64(attributes.as_bytes()) ^ u64::from(is_silent)
}

impl Request {
    /// Encodes the request for the named table.
    ///
    /// # Errors
    /// The event exceeds a limit.
    pub fn to_event(&self, table: &str, reader: ReaderId) -> Result<Event, EventError> {
        let mut out = vec![VERSION];
        out.put_i64(reader.0);
        match self {
            Request::Ask(Ask { query, cursor, is_pinned, page_bytes, label }) => {
                out.put_u8(ASK);
                put_slice(&mut out, label.as_ref().map_or(&[], |label| label.text.as_bytes()));
                put_page_id(&mut out, *cursor);
                out.put_u8((*is_pinned).into());
                out.put_u32(*page_bytes);
                out.put_u64(millis(query.timeout));
                out.put_u64(query.silent.map_or(0, millis));
                out.put_u16(query.select.len() as u16);
                for name in &query.select {
                    put_name(&mut out, name);
                }
                out.extend(query.filter.to_bytes());
            }
            Request::Close => out.put_u8(CLOSE),
            Request::Unreadable => {}
        }
        Event::builder().attribute(ASK_ATTRIBUTE, table).payload(out).build()
    }

    /// The label that the replies to this request need.
    #[doc(hidden)]
    pub fn label(&self) -> Option<Arc<str>> {
        if let Request::Ask(ask) = self { Some(ask.label.as_ref()?.text.clone()) } else { None }
    }

    /// Decodes a request and its sender. Returns `None` if the event is not from a reader.
    pub fn from_event(event: &Event) -> Option<(ReaderId, Request)> {
        event.get(ASK_ATTRIBUTE).filter(|_| is_table_event(event))?;
        let mut bytes = &event.payload()[..];
        let (version, reader) = (bytes.try_get_u8().ok()?, ReaderId(bytes.try_get_i64().ok()?));
        let request = match (version, bytes.split_first()) {
            (VERSION, Some((&ASK, rest))) => read_ask(rest).map_or(Request::Unreadable, Request::Ask),
            (VERSION, Some((&CLOSE, _))) => Request::Close,
            _ => Request::Unreadable,
        };
        // A refusal to this id would end every reader.
        (reader != ReaderId::ALL).then_some((reader, request))
    }
}

fn read_ask(mut bytes: &[u8]) -> Option<Ask> {
    let text = std::str::from_utf8(read_slice(&mut bytes)?).ok()?;
    let label = if text.is_empty() { None } else { Some(Label::parse(text)?) };
    let cursor = read_page_id(&mut bytes)?;
    let (is_pinned, page_bytes) = (bytes.try_get_u8().ok()? != 0, bytes.try_get_u32().ok()?);
    let timeout = Duration::from_millis(bytes.try_get_u64().ok()?);
    let silent = Some(Duration::from_millis(bytes.try_get_u64().ok()?)).filter(|silent| !silent.is_zero());
    let count = bytes.try_get_u16().ok()?;
    let select = (0..count).map(|_| read_name(&mut bytes).map(str::to_owned)).collect::<Option<_>>()?;
    let query = Query { select, silent, timeout, ..Query::new(Filter::from_bytes(bytes).ok()?) };
    query.check().ok()?;
    Some(Ask { query: query.into(), cursor, is_pinned, page_bytes, label })
}

impl Reply {
    /// Encodes the named table's reply to a reader.
    ///
    /// # Errors
    /// The event exceeds a limit.
    pub fn to_event(&self, table: &str, reader: ReaderId) -> Result<Event, EventError> {
        self.to_labelled_event(table, reader, None)
    }

    /// As [`Reply::to_event`], for a reader that may have a label.
    #[doc(hidden)]
    pub fn to_labelled_event(&self, table: &str, reader: ReaderId, label: Option<&str>) -> Result<Event, EventError> {
        let mut out = vec![VERSION];
        match self {
            Reply::Page(page) => put_page(&mut out, page),
            Reply::Started => out.put_u8(STARTED),
            Reply::Refused(reason) => {
                out.put_u8(REFUSED);
                out.put_slice(reason.as_bytes());
            }
        }
        let event = label.into_iter().fold(Event::builder(), |event, label| event.attribute(WHERE, label));
        event.attribute(TABLE_ATTRIBUTE, table).attribute(READER_ATTRIBUTE, reader.0).payload(out).build()
    }

    /// Decodes a reply. Returns `None` if the event is not one.
    pub fn from_event(event: &Event) -> Option<Reply> {
        event.get(READER_ATTRIBUTE).filter(|_| is_table_event(event)).and_then(ValueRef::as_i64)?;
        match &event.payload()[..] {
            [VERSION, PAGE, rest @ ..] => Some(Reply::Page(read_page(rest)?.into())),
            [VERSION, STARTED] => Some(Reply::Started),
            [_, REFUSED, reason @ ..] => Some(Reply::Refused(String::from_utf8_lossy(reason).into_owned())),
            _ => None,
        }
    }
}

fn put_page(out: &mut Vec<u8>, page: &Page) {
    let Counters { lost, evicted, ignored, is_unordered, outranked, is_partial, was_interrupted, has_forgotten } =
        page.counters;
    let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    out.put_u8(PAGE);
    put_page_id(out, page.after);
    put_page_id(out, Some(page.id));
    let layout = flag(page.is_first, IS_FIRST) | flag(page.is_last, IS_LAST) | HAS_OUTRANKED;
    let warnings = flag(is_unordered, IS_UNORDERED)
        | flag(is_partial, IS_PARTIAL)
        | flag(was_interrupted, WAS_INTERRUPTED)
        | flag(has_forgotten, HAS_FORGOTTEN);
    out.put_u8(layout | warnings);
    for count in [lost, evicted, ignored, outranked] {
        out.put_u64(count);
    }
    put_name(out, &page.key_attribute);
    for entry in &page.entries {
        let (kind, bytes) = entry.parts();
        out.put_u8(kind);
        put_slice(out, bytes);
        if let Some(key) = entry.separate_key(&page.key_attribute) {
            put_slice(out, key);
        }
    }
}

fn read_page(mut bytes: &[u8]) -> Option<Page> {
    let after = read_page_id(&mut bytes)?;
    let id = read_page_id(&mut bytes)??;
    let flags = bytes.try_get_u8().ok().filter(|flags| flags & HAS_OUTRANKED != 0)?;
    let mut count = || bytes.try_get_u64().ok();
    let lost = count()?;
    let evicted = count()?;
    let ignored = count()?;
    let outranked = count()?;
    let is_set = |bit: u8| flags & bit != 0;
    let key_attribute = read_name(&mut bytes)?;
    let mut entries = Vec::new();
    while let Ok(kind) = bytes.try_get_u8() {
        let content = read_slice(&mut bytes)?;
        entries.push(match kind {
            ROW | SILENT_ROW => {
                // A copy, so that a row that the application keeps does not keep its whole page.
                let attributes = Event::from_bytes(Bytes::copy_from_slice(content), &Limits::default()).ok()?;
                let key = match key_attribute {
                    "" => Key::from_bytes(read_slice(&mut bytes)?)?,
                    name => Key::new(attributes.get(name)?)?,
                };
                Entry::Row { key, attributes, is_silent: kind == SILENT_ROW }
            }
            UNMATCHED => Entry::Removal(Key::from_bytes(content)?, LeaveReason::Unmatched),
            EVICTED => Entry::Removal(Key::from_bytes(content)?, LeaveReason::Evicted),
            DELETED => Entry::Removal(Key::from_bytes(content)?, LeaveReason::Deleted),
            EXPIRED => Entry::Removal(Key::from_bytes(content)?, LeaveReason::Expired),
            _ => return None,
        });
    }
    let counters = Counters {
        lost,
        evicted,
        ignored,
        outranked,
        is_unordered: is_set(IS_UNORDERED),
        is_partial: is_set(IS_PARTIAL),
        was_interrupted: is_set(WAS_INTERRUPTED),
        has_forgotten: is_set(HAS_FORGOTTEN),
    };
    Some(Page {
        after,
        id,
        is_first: is_set(IS_FIRST),
        is_last: is_set(IS_LAST),
        counters,
        key_attribute: key_attribute.into(),
        entries,
    })
}

pub(crate) fn put_slice(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

pub(crate) fn read_slice<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = bytes.try_get_u32().ok()? as usize;
    bytes.split_off(..length)
}

fn put_page_id(out: &mut Vec<u8>, id: Option<PageId>) {
    out.put_u64(id.map_or(0, |id| id.incarnation));
    out.put_u64(id.map_or(0, |id| id.number));
}

fn read_page_id(bytes: &mut &[u8]) -> Option<Option<PageId>> {
    let (incarnation, number) = (bytes.try_get_u64().ok()?, bytes.try_get_u64().ok()?);
    Some((number != 0).then_some(PageId { incarnation, number }))
}

/// The `check` methods of queries and tables limit names to 255 bytes.
fn put_name(out: &mut Vec<u8>, name: &str) {
    out.put_u8(name.len() as u8);
    out.put_slice(name.as_bytes());
}

fn read_name<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::from(bytes.try_get_u8().ok()?);
    std::str::from_utf8(bytes.split_off(..length)?).ok()
}
