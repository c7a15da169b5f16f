//! A table: the latest event of each key, and a view for each reader.

use crate::key::{self, Key};
use crate::options::millis;
use crate::rows::{Rows, Stamp, StoredRow};
use crate::view::{Contents, View};
use crate::{Counters, PageId, ReaderId, Reply, Request, TableOptions};
use enroute_filter::{Event, Filter, Limits, ValueRef};
use enroute_protocol::{EventId, is_table_event};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The views together may use a quarter of the limit for rows, or this much if that is more.
const MIN_VIEW_BYTES: usize = 256 << 20;
/// A full table forgets a reader that has not asked for this long. That costs the reader a snapshot.
const MIN_IDLE_TIME: Duration = Duration::from_secs(60);

/// The longest key that is read from a payload. Readers receive the key as an attribute.
const MAX_PAYLOAD_KEY_BYTES: usize = 32 << 10;

/// The number of events whose rows are loaded together.
const PREFETCHED_EVENTS: usize = 32;

/// The size of a table, and its totals since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TableStats {
    /// The number of rows.
    pub rows: usize,
    /// Their estimated memory.
    pub bytes: usize,
    /// The number of readers.
    pub readers: usize,
    /// The events that the table has received.
    pub events: u64,
    /// The events among them that lack the key or the order attribute.
    pub ignored: u64,
    /// The rows that were evicted because the table was full.
    pub evicted: u64,
    /// The known losses; see [`Change::Lost`](crate::Change::Lost).
    pub lost: u64,
}

/// The latest event of each key. The cost of an event does not depend on the number of readers.
///
/// Its driver reports the time with [`Table::advance`], passes on events and requests, and then calls [`Table::serve`].
#[derive(Debug)]
pub struct Table {
    options: TableOptions,
    contents: Contents,
    views: BTreeMap<ReaderId, View>,
    next_page: PageId,
    is_connected: bool,
    is_caught_up: bool,
    has_rival: bool,
    events: u64,
    /// The key of the current event. Reusing the buffer saves an allocation per event.
    key_buffer: Vec<u8>,
}

impl Table {
    /// Creates an empty, connected table at time zero. `incarnation` must differ between runs, so choose it at random.
    pub fn new(options: TableOptions, incarnation: u64) -> Table {
        Table {
            contents: Contents {
                rows: Rows::default(),
                key_attribute: options.key.as_str().into(),
                counters: Counters::default(),
                now: Duration::ZERO,
                connected: Duration::ZERO,
            },
            views: BTreeMap::new(),
            next_page: PageId { incarnation, number: 1 },
            is_connected: true,
            is_caught_up: options.since.is_none(),
            has_rival: false,
            events: 0,
            key_buffer: Vec::new(),
            options,
        }
    }

    /// Sets the time since the table's start, and whether it is connected. The time since the last call counts as
    /// connected only if the table was connected at both ends of it.
    pub fn advance(&mut self, now: Duration, is_connected: bool) {
        if self.is_connected && is_connected {
            self.contents.connected += now.saturating_sub(self.contents.now);
        }
        (self.contents.now, self.is_connected) = (now, is_connected);
    }

    /// Records that the table has received the history that [`TableOptions::since()`] asks for.
    pub fn set_caught_up(&mut self) {
        self.is_caught_up = true;
    }

    /// Sets the total of known losses.
    pub fn set_lost(&mut self, total: u64) {
        self.contents.counters.lost = total;
    }

    /// Takes in an event that was published `age` ago. It replaces its key's row unless that is later.
    pub fn put(&mut self, id: EventId, event: &Event, age: Duration) {
        if id.is_request() || is_table_event(event) || self.options.admit.as_ref().is_some_and(|admit| !admit(event)) {
            return;
        }
        self.events += 1;
        let has_key = self.read_key(event);
        let Contents { rows, counters, now, connected, .. } = &mut self.contents;
        let seen = event.expanded();
        let order_of = |name| seen.get(name).and_then(key::normalise);
        let order = self.options.order.as_deref().map(|name| (name, order_of(name)));
        if !has_key || matches!(order, Some((_, None))) {
            counters.ignored += 1;
            return;
        }
        let published = (millis(*now) as i64).saturating_sub_unsigned(millis(age));
        let found = rows.find(&self.key_buffer);
        let is_later = found.is_none_or(|(_, old)| match order {
            Some((name, Some(order))) => old
                .event
                .expanded()
                .get(name)
                .is_none_or(|old_order| key::compare(order, old_order).then(id.cmp(&old.id)).is_gt()),
            _ if id.origin == old.id.origin => id > old.id,
            _ => {
                counters.is_unordered = true;
                published >= old.published
            }
        });
        if !is_later {
            return;
        }
        // The copy also releases the read buffer that the event is a part of. It keeps the payload only if
        // filters read it. An empty payload exceeds no limit.
        let copy =
            if event.is_expandable() { Ok(event.unshared()) } else { event.with_payload(&[], &Limits::default()) };
        let Ok(event) = copy else { return };
        let slot = found.map(|(slot, _)| slot);
        rows.put(&self.key_buffer, slot, StoredRow { event, id, published, stamp: Stamp::at(millis(*connected)) });
        while self.is_overfull()
            && let Some(oldest) = self.contents.rows.oldest()
        {
            self.contents.counters.evicted += 1;
            self.evict(&oldest);
        }
    }

    /// Like [`Table::put`] for each event. A large table is much faster this way, because its cache misses overlap.
    pub fn put_all(&mut self, events: &[(EventId, Event, Duration)]) {
        for events in events.chunks(PREFETCHED_EVENTS) {
            let mut hashes = [0; PREFETCHED_EVENTS];
            for ((_, event, _), hash) in events.iter().zip(&mut hashes) {
                // A large document would be parsed twice.
                if !event.is_expandable() && self.read_key(event) {
                    *hash = self.contents.rows.prefetch_key(&self.key_buffer);
                }
            }
            self.contents.rows.prefetch_rows(&hashes[..events.len()]);
            for (id, event, age) in events {
                self.put(*id, event, *age);
            }
        }
    }

    /// Encodes the event's key into the buffer. Returns false if it has none.
    fn read_key(&mut self, event: &Event) -> bool {
        let (name, seen) = (&self.options.key, event.expanded());
        let is_short = |key: &ValueRef<'_>| key.as_str().is_none_or(|text| text.len() <= MAX_PAYLOAD_KEY_BYTES);
        let key = event.get(name).or_else(|| seen.get(name).filter(is_short));
        key.and_then(|key| key::encode(key, &mut self.key_buffer)).is_some()
    }

    fn is_overfull(&self) -> bool {
        self.contents.rows.len() > self.options.max_rows || self.contents.rows.bytes() > self.options.max_bytes
    }

    fn evict(&mut self, key: &Key) {
        self.contents.rows.remove(key);
        for view in self.views.values_mut() {
            view.on_evicted(key);
        }
    }

    /// Evicts the rows outside a scope that access rules have narrowed.
    pub fn narrow(&mut self, scope: &Filter) {
        let outside = self.contents.rows.iter().filter(|(_, row)| !scope.matches(&row.event));
        for key in outside.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.evict(&key);
        }
    }

    /// Accepts a request, and returns the reply if it is a refusal or a repeated page. New pages come from
    /// [`Table::serve`].
    pub fn request(&mut self, reader: ReaderId, request: Request) -> Option<Reply> {
        let ask = match request {
            Request::Ask(ask) => ask,
            Request::Close => return self.views.remove(&reader).and(None),
            Request::Unreadable => {
                return Some(Reply::Refused("the table cannot read this query: it may run an older release".into()));
            }
        };
        if ask.cursor.is_some_and(|cursor| cursor.incarnation != self.next_page.incarnation) {
            self.has_rival |= self.views.get(&reader).is_some_and(|view| view.has_answered_other(ask.cursor));
            if ask.is_pinned {
                return None;
            }
        }
        let limit = self.options.max_readers;
        if !self.views.contains_key(&reader) && self.views.len() >= limit && !self.forget_idle_reader() {
            return Some(Reply::Refused(format!("the table has reached its limit of {limit} readers")));
        }
        let view = self.views.entry(reader).or_insert_with(|| View::new(ask.query.clone()));
        view.ask(ask, self.contents.now).map(Reply::Page)
    }

    /// Works on the pending asks, and returns the replies that are due.
    pub fn serve(&mut self) -> Vec<(ReaderId, Reply)> {
        let mut replies = Vec::new();
        if !self.can_serve() {
            return replies;
        }
        for (reader, view) in &mut self.views {
            if let Some(page) = view.serve(&self.contents, self.next_page) {
                self.next_page.number += 1;
                replies.push((*reader, Reply::Page(page)));
            }
        }
        // One view is always smaller than the rows, which have their own limit.
        let limit = MIN_VIEW_BYTES.max(self.options.max_bytes / 4);
        while self.views.len() > 1 && self.views.values().map(View::bytes).sum::<usize>() > limit {
            if !self.forget_idle_reader()
                && let Some((&largest, _)) = self.views.iter().max_by_key(|(_, view)| view.bytes())
            {
                self.views.remove(&largest);
                let reason =
                    format!("the table's readers have reached their limit of {} MiB: ask for fewer rows", limit >> 20);
                replies.push((largest, Reply::Refused(reason)));
            }
        }
        replies
    }

    fn can_serve(&self) -> bool {
        self.is_connected && self.is_caught_up
    }

    fn forget_idle_reader(&mut self) -> bool {
        let idle = self.views.iter().filter_map(|(reader, view)| Some((view.idle_since()?, *reader)));
        let longest = idle.min().filter(|(since, _)| *since + MIN_IDLE_TIME <= self.contents.now);
        longest.is_some_and(|(_, reader)| self.views.remove(&reader).is_some())
    }

    /// The time from the last [`Table::serve`] until it must be called again, even if nothing arrives.
    pub fn next_wake(&self) -> Option<Duration> {
        self.views.values().filter(|_| self.can_serve()).filter_map(|view| view.next_wake(&self.contents)).min()
    }

    /// Whether a reader has accepted another table's page instead of this one's, so that two tables have one name.
    pub fn has_rival(&self) -> bool {
        self.has_rival
    }

    /// The totals that pages report to readers.
    pub fn counters(&self) -> Counters {
        self.contents.counters
    }

    /// The table's size and totals.
    pub fn stats(&self) -> TableStats {
        let Contents { rows, counters: Counters { lost, evicted, ignored, .. }, .. } = &self.contents;
        let (readers, events) = (self.views.len(), self.events);
        TableStats {
            rows: rows.len(),
            bytes: rows.bytes(),
            readers,
            events,
            ignored: *ignored,
            evicted: *evicted,
            lost: *lost,
        }
    }
}
