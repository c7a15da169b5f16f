//! A reader, which asks a table for pages and turns them into changes.

use crate::key_map::KeyMap;
use crate::message::{Label, MAX_PAGE_BYTES, digest};
use crate::{Ask, Change, Counters, Entry, LeaveReason, Page, PageId, Query, Row, Warning};
use std::sync::Arc;
use std::time::Duration;

const MIN_PAGE_BYTES: u32 = 4 << 10;
/// Pages double in size while they arrive within this time, and halve otherwise.
const TARGET_PAGE_TIME: Duration = Duration::from_secs(1);

/// The client side of a live query. It keeps a digest of each row, and leaves the rows themselves to the application.
///
/// Its driver calls [`Reader::poll`] only when the application has room for more changes. A slow application therefore
/// loses nothing but intermediate states.
#[derive(Debug)]
pub struct Reader {
    query: Arc<Query>,
    /// The digests of the result's rows, without those in `unconfirmed`.
    rows: KeyMap<u64>,
    /// The rows from before the current snapshot that it has not mentioned yet.
    unconfirmed: KeyMap<u64>,
    cursor: Option<PageId>,
    /// The cursor before that, and the incarnation before the cursor's. They reveal a second table.
    previous_cursor: Option<PageId>,
    previous_incarnation: Option<u64>,
    has_seen_two_tables: bool,
    counters: Counters,
    page_bytes: u32,
    /// The time of the next ask.
    due: Duration,
    /// The time of the first ask with the current cursor.
    asked: Option<Duration>,
    /// Whether a round has ended, so that the table may hold the next ask.
    is_between_rounds: bool,
    is_ready: bool,
    is_stale: bool,
    label: Option<Label>,
}

impl Reader {
    /// Creates a reader whose first ask is due immediately.
    pub fn new(query: Query) -> Reader {
        Reader {
            query: query.into(),
            rows: KeyMap::default(),
            unconfirmed: KeyMap::default(),
            cursor: None,
            previous_cursor: None,
            previous_incarnation: None,
            has_seen_two_tables: false,
            counters: Counters::default(),
            page_bytes: MIN_PAGE_BYTES,
            due: Duration::ZERO,
            asked: None,
            is_between_rounds: false,
            is_ready: false,
            is_stale: false,
            label: None,
        }
    }

    /// The time at which [`Reader::poll`] must be called.
    pub fn next_wake(&self) -> Duration {
        self.due.min(self.stale_at().unwrap_or(Duration::MAX))
    }

    fn stale_at(&self) -> Option<Duration> {
        self.asked.filter(|_| !self.is_stale).map(|asked| asked + self.query.timeout)
    }

    /// Returns the ask to send, if one is due, and reports a table that does not answer.
    pub fn poll(&mut self, now: Duration, changes: &mut Vec<Change>) -> Option<Ask> {
        if self.stale_at().is_some_and(|stale_at| stale_at <= now) {
            self.is_stale = true;
            self.is_ready = false;
            self.page_bytes = MIN_PAGE_BYTES;
            changes.push(Change::Stale);
        }
        if now < self.due {
            return None;
        }
        let is_retry = self.asked.is_some();
        self.asked.get_or_insert(now);
        self.due =
            now + if self.is_between_rounds && !is_retry { self.query.timeout } else { self.query.retry_delay() };
        // Two tables would answer each other's cursors with snapshots for ever. A retry lets the other one take over.
        let is_pinned = self.has_seen_two_tables && !is_retry;
        let (query, label) = (self.query.clone(), self.label.clone());
        Some(Ask { query, cursor: self.cursor, is_pinned, page_bytes: self.page_bytes, label })
    }

    /// Sets the label that access rules require of this reader's pages. The table answers a new one with a snapshot.
    ///
    /// # Errors
    /// A message, if the label is invalid.
    #[doc(hidden)]
    pub fn set_label(&mut self, text: Option<&str>) -> Result<(), &'static str> {
        if self.label.as_ref().map(|label| &*label.text) != text {
            let invalid = "the access rule's condition on the table's rows is too long or invalid";
            self.label = text.map(|text| Label::parse(text).ok_or(invalid)).transpose()?;
            self.due = Duration::ZERO;
        }
        Ok(())
    }

    /// Makes an unanswered ask due again, because the table has just started or either side has reconnected.
    pub fn ask_again(&mut self) {
        if self.asked.is_some() && !self.has_seen_two_tables {
            self.due = Duration::ZERO;
        }
    }

    /// Appends the changes of a page. Returns false if the page is ignored, because it does not answer the cursor.
    pub fn on_page(&mut self, page: &Page, now: Duration, changes: &mut Vec<Change>) -> bool {
        let incarnation = self.cursor.map(|cursor| cursor.incarnation);
        let is_from_other = incarnation.is_some_and(|incarnation| incarnation != page.id.incarnation);
        if page.after != self.cursor {
            if is_from_other && page.after == self.previous_cursor {
                self.on_second_table(changes);
            }
            return false;
        }
        if is_from_other {
            if self.previous_incarnation == Some(page.id.incarnation) {
                self.on_second_table(changes);
            }
            (self.previous_incarnation, self.counters) = (incarnation, Counters::default());
        }
        if let Some(asked) = self.asked.take().filter(|_| !self.is_between_rounds) {
            let is_fast = now < asked + TARGET_PAGE_TIME;
            let page_bytes = if is_fast { self.page_bytes * 2 } else { self.page_bytes / 2 };
            self.page_bytes = page_bytes.clamp(MIN_PAGE_BYTES, MAX_PAGE_BYTES);
        }
        self.previous_cursor = self.cursor.replace(page.id);
        (self.is_between_rounds, self.is_stale) = (page.is_last, false);
        self.due = if page.is_last { now.saturating_add(self.query.every) } else { now };

        if page.is_first {
            // An unfinished snapshot may have left unconfirmed rows.
            let earlier = std::mem::replace(&mut self.unconfirmed, std::mem::take(&mut self.rows));
            for (key, digest) in earlier.iter() {
                self.unconfirmed.insert(key, *digest);
            }
            self.is_ready = false;
        }
        changes.extend(page.entries.iter().filter_map(|entry| self.apply(entry)));
        changes.extend(page.counters.changes_since(std::mem::replace(&mut self.counters, page.counters)));
        if page.is_last {
            self.sweep(changes);
            if !std::mem::replace(&mut self.is_ready, true) {
                changes.push(Change::Ready);
            }
        }
        true
    }

    fn apply(&mut self, entry: &Entry) -> Option<Change> {
        match entry {
            Entry::Row { key, attributes, is_silent } => {
                let digest = digest(attributes, *is_silent);
                let old = self.rows.insert(key, digest).or_else(|| self.unconfirmed.remove(key));
                let silent = self.query.silent.map(|_| *is_silent);
                let row = || Row { key: key.to_value(), attributes: attributes.clone(), silent };
                match old {
                    None => Some(Change::Enter(row())),
                    Some(old) => (old != digest).then(|| Change::Update(row())),
                }
            }
            Entry::Removal(key, why) => {
                self.rows.remove(key).or_else(|| self.unconfirmed.remove(key))?;
                Some(Change::Leave { key: key.to_value(), why: *why })
            }
        }
    }

    /// Removes the rows that the snapshot has not confirmed.
    fn sweep(&mut self, changes: &mut Vec<Change>) {
        let rows = std::mem::take(&mut self.unconfirmed);
        changes.extend(rows.iter().map(|(key, _)| Change::Leave { key: key.to_value(), why: LeaveReason::Reset }));
    }

    fn on_second_table(&mut self, changes: &mut Vec<Change>) {
        if !std::mem::replace(&mut self.has_seen_two_tables, true) {
            changes.push(Change::Warning(Warning::DuplicateName));
        }
    }
}
