//! The messages between a reader and a table, and their encoding as the payloads of events.
//!
//! Integers are big-endian, and a name has a length of one byte before it. A page id is an incarnation and a number of
//! 8 bytes each, and the number 0 means none.
//!
//! | message | payload |
//! | --- | --- |
//! | ask | version, reader (8), 0, cursor, pinned (1), page bytes (4), timeout and silence in ms (8 each), number of selected names (2), the names, the filter |
//! | close | version, reader (8), 1 |
//! | page | version, 0, cursor, id, flags (1), lost, evicted and ignored (8 each), key name, entries: kind (1), length (4), event or key |
//! | started | version, 1 |
//! | refused | version, 2, text |
//!
//! Every version must keep the reader's position in a request and the layout of a refusal, so that a table can refuse
//! a version that it does not know.

use crate::options::millis;
use crate::{Counters, Key, LeaveReason, Query};
use bytes::{Buf, BufMut, Bytes};
use enroute_filter::{Conjunction, Constraint, Event, EventError, Filter, Limits, Test, ValueRef};
use enroute_protocol::{ASK_ATTRIBUTE, READER_ATTRIBUTE, TABLE_ATTRIBUTE, is_table_event};
use std::sync::Arc;
use std::time::Duration;

const VERSION: u8 = 1;

const ASK: u8 = 0;
const CLOSE: u8 = 1;

const PAGE: u8 = 0;
const STARTED: u8 = 1;
const REFUSED: u8 = 2;

const ROW: u8 = 0;
const SILENT_ROW: u8 = 1;
const UNMATCHED: u8 = 2;
const EVICTED: u8 = 3;

const IS_FIRST: u8 = 1;
const IS_LAST: u8 = 2;
const IS_UNORDERED: u8 = 4;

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
}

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
            Entry::Removal(key, _) => (UNMATCHED, key.as_bytes()),
        }
    }

    pub(crate) fn encoded_len(&self) -> usize {
        1 + size_of::<u32>() + self.parts().1.len()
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
            Request::Ask(Ask { query, cursor, is_pinned, page_bytes }) => {
                out.put_u8(ASK);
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
    let cursor = read_page_id(&mut bytes)?;
    let (is_pinned, page_bytes) = (bytes.try_get_u8().ok()? != 0, bytes.try_get_u32().ok()?);
    let timeout = Duration::from_millis(bytes.try_get_u64().ok()?);
    let silent = Some(Duration::from_millis(bytes.try_get_u64().ok()?)).filter(|silent| !silent.is_zero());
    let count = bytes.try_get_u16().ok()?;
    let select = (0..count).map(|_| read_name(&mut bytes).map(str::to_owned)).collect::<Option<_>>()?;
    let query = Query { select, silent, timeout, ..Query::new(Filter::from_bytes(bytes).ok()?) };
    query.check().ok()?;
    Some(Ask { query: query.into(), cursor, is_pinned, page_bytes })
}

impl Reply {
    /// Encodes the named table's reply to a reader.
    ///
    /// # Errors
    /// The event exceeds a limit.
    pub fn to_event(&self, table: &str, reader: ReaderId) -> Result<Event, EventError> {
        let mut out = vec![VERSION];
        match self {
            Reply::Page(page) => put_page(&mut out, page),
            Reply::Started => out.put_u8(STARTED),
            Reply::Refused(reason) => {
                out.put_u8(REFUSED);
                out.put_slice(reason.as_bytes());
            }
        }
        Event::builder().attribute(TABLE_ATTRIBUTE, table).attribute(READER_ATTRIBUTE, reader.0).payload(out).build()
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
    let Counters { lost, evicted, ignored, is_unordered } = page.counters;
    let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    out.put_u8(PAGE);
    put_page_id(out, page.after);
    put_page_id(out, Some(page.id));
    out.put_u8(flag(page.is_first, IS_FIRST) | flag(page.is_last, IS_LAST) | flag(is_unordered, IS_UNORDERED));
    for count in [lost, evicted, ignored] {
        out.put_u64(count);
    }
    put_name(out, &page.key_attribute);
    for (kind, bytes) in page.entries.iter().map(Entry::parts) {
        out.put_u8(kind);
        out.put_u32(bytes.len() as u32);
        out.put_slice(bytes);
    }
}

fn read_page(mut bytes: &[u8]) -> Option<Page> {
    let (after, id, flags) = (read_page_id(&mut bytes)?, read_page_id(&mut bytes)??, bytes.try_get_u8().ok()?);
    let mut count = || bytes.try_get_u64().ok();
    let (lost, evicted, ignored) = (count()?, count()?, count()?);
    let key_attribute = read_name(&mut bytes)?;
    let mut entries = Vec::new();
    while let Ok(kind) = bytes.try_get_u8() {
        let length = bytes.try_get_u32().ok()? as usize;
        let content = bytes.split_off(..length)?;
        entries.push(match kind {
            ROW | SILENT_ROW => {
                // A copy, so that a row that the application keeps does not keep its whole page.
                let attributes = Event::from_bytes(Bytes::copy_from_slice(content), &Limits::default()).ok()?;
                Entry::Row { key: Key::new(attributes.get(key_attribute)?)?, attributes, is_silent: kind == SILENT_ROW }
            }
            UNMATCHED => Entry::Removal(Key::from_bytes(content)?, LeaveReason::Unmatched),
            EVICTED => Entry::Removal(Key::from_bytes(content)?, LeaveReason::Evicted),
            _ => return None,
        });
    }
    let counters = Counters { lost, evicted, ignored, is_unordered: flags & IS_UNORDERED != 0 };
    let (is_first, is_last) = (flags & IS_FIRST != 0, flags & IS_LAST != 0);
    Some(Page { after, id, is_first, is_last, counters, key_attribute: key_attribute.into(), entries })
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
