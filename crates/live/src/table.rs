//! A table: the latest event of each key, and a view for each reader.

use crate::blocks::{Block, Blocks, Epochs};
use crate::definition::{self, UnconfirmedChange};
use crate::key;
use crate::latest::Latest;
use crate::message::{Addressed, UNREADABLE};
use crate::options::{DEFAULT_MAX_BYTES, millis, span};
use crate::retained::{FROM_MAP, stated_time};
use crate::rows::StoredRow;
use crate::view::Contents;
use crate::views::Views;
use crate::{Counters, PageId, ReaderId, Reply, Request, TableOptions};
use enroute_filter::{Event, Filter};
use enroute_types::{BrokerId, EventId, is_table_event};
use serde::Serialize;
use std::time::Duration;

/// The views and their indexes together may use a quarter of the limit for rows, or this much if that is more.
const MIN_VIEW_BYTES: usize = 256 << 20;
/// A deletion is kept until the table has all events of this period after it, in which a publisher may repeat older ones.
const DELETION_HORIZON: Duration = Duration::from_secs(7 * 86_400);

/// The number of events whose rows are loaded together.
const PREFETCHED_EVENTS: usize = 32;

/// The size of a table, and its totals since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TableStats {
    /// The number of rows.
    pub rows: usize,
    /// Their estimated memory, including that of deleted keys.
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
    /// The events that were discarded because an earlier event has a greater order value.
    pub outranked: u64,
}

/// The latest event of each key. The cost of an event depends only on the readers whose filters match its row.
///
/// Its driver reports the time with [`Table::advance`], passes on events and requests, and then calls [`Table::serve`].
#[derive(Debug)]
pub struct Table {
    options: TableOptions,
    contents: Contents,
    views: Views,
    next_page: PageId,
    is_connected: bool,
    is_caught_up: bool,
    has_rival: bool,
    events: u64,
    /// The key of the current event. Reusing the buffer saves an allocation per event.
    key_buffer: Vec<u8>,
    /// The blocks of a stored table, and its broker's age at the table's start.
    stored: Option<(Blocks, i64)>,
    /// The time before which all published events have arrived, if that is known.
    complete_until: Option<i64>,
    /// The limit on the views and their indexes, if the broker's `memory_limit` has set it.
    reader_share: Option<usize>,
}

impl Table {
    /// Creates an empty, connected table at time zero. `incarnation` must differ between runs, so choose it at random.
    pub fn new(options: TableOptions, incarnation: u64) -> Table {
        Table {
            contents: Contents {
                latest: Latest::default(),
                key_attribute: if options.key_expressions.is_empty() { options.key.as_str() } else { "" }.into(),
                uses_indexes: options.max_readers > 1,
                now: Duration::ZERO,
                connected: Duration::ZERO,
            },
            views: Views::default(),
            next_page: PageId { incarnation, number: 1 },
            is_connected: true,
            is_caught_up: options.since.is_none(),
            has_rival: false,
            events: 0,
            key_buffer: Vec::new(),
            stored: None,
            complete_until: None,
            reader_share: None,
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
        self.contents.latest.counters.lost = total;
    }

    /// Takes in an event that was published `age` ago. It replaces its key's row unless that is later.
    pub fn put(&mut self, id: EventId, event: &Event, age: Duration) {
        if id.is_request() || is_table_event(event) || self.options.admit.as_ref().is_some_and(|admit| !admit(event)) {
            return;
        }
        self.events += 1;
        let key = self.read_key(event).then_some(&self.key_buffer[..]);
        let (published, heard) = (span(self.contents.now) - span(age), self.contents.clock() - span(age));
        // A new source or a wider scope brings old events, whose predecessors may still follow.
        self.complete_until.take_if(|time| published < time.saturating_sub(span(DELETION_HORIZON)));
        let row = StoredRow { event: event.clone(), id, published, heard, stamp: 0, block: 0 };
        self.contents.latest.put(key, row, &self.options);
        self.make_room();
    }

    /// Like [`Table::put`] for each event. A large table is much faster this way, because its cache misses overlap.
    pub fn put_all(&mut self, events: &[(EventId, Event, Duration)]) {
        for events in events.chunks(PREFETCHED_EVENTS) {
            let mut hashes = [0; PREFETCHED_EVENTS];
            for ((_, event, _), hash) in events.iter().zip(&mut hashes) {
                // A large document would be parsed twice, and an expression evaluated twice.
                if !event.is_expandable() && self.options.key_expressions.is_empty() && self.read_key(event) {
                    *hash = self.contents.latest.rows.prefetch_key(&self.key_buffer);
                }
            }
            self.contents.latest.rows.prefetch_rows(&hashes[..events.len()]);
            for (id, event, age) in events {
                self.put(*id, event, *age);
            }
        }
    }

    /// Encodes the event's key into the buffer. Returns false if it has none.
    fn read_key(&mut self, event: &Event) -> bool {
        key::read(event, &self.options.key, &self.options.key_expressions, &mut self.key_buffer).is_some()
    }

    fn make_room(&mut self) {
        if let Some(time) = self.complete_until {
            self.contents.latest.forget_deletions(time.saturating_sub(span(DELETION_HORIZON)), &self.options);
        }
        if self.contents.latest.is_overfull(&self.options) {
            self.expire();
            self.contents.latest.evict(&self.options);
        }
        self.views.notify(&mut self.contents);
    }

    fn expire(&mut self) {
        if let Some(duration) = self.options.expire_after {
            self.contents.latest.expire(self.contents.clock() - span(duration));
            self.views.notify(&mut self.contents);
        }
    }

    /// Evicts the rows outside a scope that access rules have narrowed.
    pub fn narrow(&mut self, scope: &Filter) {
        self.contents.latest.remove_where(|event| !scope.matches(event));
        self.views.notify(&mut self.contents);
    }

    /// Accepts a request, and returns the reply if it is a refusal or a repeated page. New pages come from
    /// [`Table::serve`].
    pub fn request(&mut self, reader: ReaderId, request: Request) -> Option<Reply> {
        let ask = match request {
            Request::Ask(ask) => ask,
            Request::Close => return self.views.remove(reader).and(None),
            Request::Unreadable => return Some(Reply::Refused(UNREADABLE.into())),
        };
        if ask.cursor.is_some_and(|cursor| cursor.incarnation != self.next_page.incarnation) {
            self.has_rival |= self.views.get(reader).is_some_and(|view| view.has_answered_other(ask.cursor));
            if ask.is_pinned {
                return None;
            }
        }
        if ask.query.silent.is_some() {
            self.contents.latest.rows.index_times();
        }
        self.views.ask(reader, ask, self.contents.now, self.options.max_readers)
    }

    /// Works on the pending asks, and returns the replies that are due.
    pub fn serve(&mut self) -> Vec<(ReaderId, Reply)> {
        self.serve_labelled().into_iter().map(|(reader, _, reply)| (reader, reply)).collect()
    }

    /// As [`Table::serve`], with the label of each reader.
    #[doc(hidden)]
    pub fn serve_labelled(&mut self) -> Vec<Addressed> {
        if !self.can_serve() {
            return Vec::new();
        }
        self.expire();
        self.limit_indexes();
        let mut replies = self.views.serve(&mut self.contents, &mut self.next_page);
        replies.extend(self.views.shrink_to(self.max_reader_bytes(), self.contents.now));
        self.limit_indexes();
        replies
    }

    fn max_reader_bytes(&self) -> usize {
        self.reader_share.unwrap_or(MIN_VIEW_BYTES.max(self.options.max_bytes / 4))
    }

    /// An index only saves time, so it displaces neither a row nor a reader.
    fn limit_indexes(&mut self) {
        let room = self.max_reader_bytes().saturating_sub(self.views.bytes());
        self.contents.latest.rows.by_value.limit_to(room.min(self.options.max_bytes / 4));
    }

    fn can_serve(&self) -> bool {
        self.is_connected && self.is_caught_up
    }

    /// The time from the last [`Table::serve`] until it must be called again, even if nothing arrives.
    pub fn next_wake(&self) -> Option<Duration> {
        let expiry = self.options.expire_after.and_then(|duration| {
            let (_, oldest) = self.contents.latest.rows.heard_after(i64::MIN).next()?;
            Some(self.contents.until(oldest.heard + span(duration)))
        });
        self.views.next_wake(&self.contents).into_iter().chain(expiry).min().filter(|_| self.can_serve())
    }

    /// Whether a reader has accepted another table's page instead of this one's, so that two tables have one name.
    pub fn has_rival(&self) -> bool {
        self.has_rival
    }

    /// The totals that pages report to readers.
    pub fn counters(&self) -> Counters {
        self.contents.latest.counters
    }

    /// The table's size and totals.
    pub fn stats(&self) -> TableStats {
        let Counters { lost, evicted, ignored, outranked, .. } = self.counters();
        TableStats {
            rows: self.contents.latest.rows.len(),
            bytes: self.contents.latest.bytes(),
            readers: self.views.len(),
            events: self.events,
            ignored,
            evicted,
            lost,
            outranked,
        }
    }
}

/// These methods are for the driver in `enroute-client-core`, and may change.
#[doc(hidden)]
impl Table {
    /// Records that the table lacks the events of this age and older, which matters unless their rows have expired.
    pub fn set_horizon(&mut self, age: Duration) {
        self.contents.latest.counters.is_partial |= self.options.expire_after.is_none_or(|expiry| age < expiry);
    }

    /// See [`Warning::Interrupted`](crate::Warning::Interrupted).
    pub fn set_interrupted(&mut self) {
        self.contents.latest.counters.was_interrupted = true;
    }

    /// Returns a new filter for the table's subscription, if it needs one to see retained topics being cleared.
    pub fn take_wider_scope(&mut self) -> Option<Filter> {
        self.contents.latest.watched.take_wider(&self.options.scope)
    }

    /// Resets the counts of events, because the same events are about to be replayed again.
    pub fn reset_counts(&mut self) {
        self.events = 0;
        let counters = &mut self.contents.latest.counters;
        counters.ignored = 0;
        counters.outranked = 0;
    }

    /// Creates a stored table at a broker of this age. Load its blocks, and then call [`Table::finish_loading`].
    pub fn stored(options: TableOptions, incarnation: u64, broker_age: Duration) -> Table {
        let stored = Some((Blocks::new(&options), span(broker_age)));
        let mut table = Table { stored, is_caught_up: false, ..Table::new(options, incarnation) };
        table.contents.latest.unsaved = Some(Vec::new());
        table
    }

    /// Applies the next stored block.
    ///
    /// # Errors
    /// The block is unreadable, or its table had another key.
    pub fn load(&mut self, number: u64, block: &[u8]) -> Result<(), String> {
        let (blocks, epoch) = self.stored.as_mut().ok_or("the table is not stored")?;
        blocks.load(number, block, *epoch, &mut self.contents.latest)
    }

    /// Returns to the stored definition if the new one would delete loaded rows, unless `confirmed` is its code. Call
    /// this before [`Table::finish_loading`].
    ///
    /// # Errors
    /// The change needs a confirmation, and the earlier definition is not stored.
    pub fn protect_rows(&mut self, confirmed: Option<&str>) -> Result<Option<UnconfirmedChange>, UnconfirmedChange> {
        let Some((blocks, _)) = &self.stored else { return Ok(None) };
        let earlier = blocks.stored_options(&self.options);
        let lifetime = |options: &TableOptions| options.expire_after.map_or(u64::MAX, millis);
        let rows = match &earlier {
            Some(earlier) if definition::encode(earlier) == definition::encode(&self.options) => 0,
            // A shorter expiry may take its rows only after the start.
            Some(earlier) if lifetime(&self.options) < lifetime(earlier) => self.contents.latest.rows.len(),
            Some(earlier) => self.rows_at_risk(|row| self.keeps(earlier, row)).max(self.excess_rows(earlier)),
            None if blocks.has_other_options(&self.options) => self.rows_at_risk(|_| true),
            None => 0,
        };
        let change = UnconfirmedChange { rows, code: definition::code(&self.options) };
        if rows == 0 || confirmed == Some(&change.code) {
            return Ok(None);
        }
        let Some(earlier) = earlier else { return Err(change) };
        self.options = earlier;
        Ok(Some(change))
    }

    fn keeps(&self, options: &TableOptions, row: &StoredRow) -> bool {
        let has_expired = options.expire_after.is_some_and(|after| row.heard <= self.contents.clock() - span(after));
        options.scope.matches(&row.event) && !options.deletes(&row.event) && !has_expired
    }

    /// The number of rows that the options would delete, among those that would otherwise stay.
    fn rows_at_risk(&self, would_stay: impl Fn(&StoredRow) -> bool) -> usize {
        self.contents.latest.rows.iter().filter(|(_, row)| !self.keeps(&self.options, row) && would_stay(row)).count()
    }

    /// The number of rows that fit the earlier limits, but not the present ones.
    fn excess_rows(&self, earlier: &TableOptions) -> usize {
        let latest = &self.contents.latest;
        let row_bytes = latest.bytes() / (latest.rows.len() + latest.tombstones.len()).max(1);
        let room = |options: &TableOptions| options.max_rows.min(options.max_bytes / row_bytes.max(1));
        latest.rows.len().min(room(earlier)).saturating_sub(room(&self.options))
    }

    /// The options that apply.
    pub fn options(&self) -> &TableOptions {
        &self.options
    }

    /// Applies the options, which may have changed, to the loaded rows. Losses up to a time are no longer reported.
    pub fn finish_loading(&mut self, accepted_until: Option<Duration>) {
        let (latest, options) = (&mut self.contents.latest, &self.options);
        let Some((blocks, _)) = &mut self.stored else { return };
        blocks.define(options);
        latest.counters.is_partial = blocks.accept_losses(accepted_until.map(millis));
        latest.remove_where(|event| !options.scope.matches(event));
        for (key, row) in latest.rows.iter().filter(|(_, row)| options.deletes(&row.event)).cloned().collect::<Vec<_>>()
        {
            latest.rows.remove(key.as_bytes());
            latest.store(key.as_bytes(), None, StoredRow { block: 0, ..row }, true);
        }
        latest.rows.order_by_time();
        latest.tombstones.order_by_time();
        latest.find_unrelated();
        self.make_room();
    }

    /// Takes in a message from the broker's map of retained messages, before any event. `now` is the time since 1970.
    /// A message that states no time counts as being as old as the broker.
    pub fn put_retained(&mut self, event: &Event, now: Duration) {
        let broker_age = Duration::from_millis(self.stored.as_ref().map_or(0, |(_, age)| age.unsigned_abs()));
        let time = stated_time(event).map_or(now.saturating_sub(broker_age), Duration::from_micros).min(now);
        let id = EventId { origin: FROM_MAP, incarnation: 0, sequence: time.as_micros() as u64 };
        self.put(id, event, now.saturating_sub(time));
    }

    /// Sets the number of gaps of a stored table's subscription. `now` is the time since 1970.
    pub fn set_gaps(&mut self, gaps: u64, now: Duration) {
        if let Some((blocks, _)) = &mut self.stored {
            self.contents.latest.counters.lost = blocks.count_losses(gaps, self.contents.latest.counters, millis(now));
        }
    }

    /// Sets the number of sources whose events a stored table waits for. The next [`Table::set_gaps`] reports them with
    /// the losses, but they are not stored.
    #[doc(hidden)]
    pub fn set_delays(&mut self, sources: u64, now: Duration) {
        if let Some((blocks, _)) = &mut self.stored {
            blocks.set_delays(sources, millis(now));
        }
    }

    /// Records that the table has taken in all events of this age and older, so that it may forget old deletions.
    pub fn set_lag(&mut self, lag: Duration) {
        self.complete_until = Some(span(self.contents.now) - span(lag));
        self.make_room();
    }

    /// Whether some row has come from another broker than this one.
    pub fn has_rows_of_others(&self, broker: BrokerId) -> bool {
        self.contents.latest.rows.iter().any(|(_, row)| ![broker, FROM_MAP].contains(&row.id.origin))
    }

    /// Whether [`Table::take_blocks`] has anything to return.
    pub fn has_blocks(&self) -> bool {
        self.stored.as_ref().is_some_and(|(blocks, _)| blocks.has_work(&self.contents.latest))
    }

    /// Returns the blocks that the driver has to store, in order, before it acknowledges the events so far.
    pub fn take_blocks(&mut self) -> Vec<Block> {
        let Some((blocks, epoch)) = &mut self.stored else { return Vec::new() };
        let epochs = Epochs { published: *epoch, heard: *epoch + span(self.contents.now) - self.contents.clock() };
        blocks.take(&mut self.contents.latest, epochs)
    }

    /// An estimate of the memory of the rows, the readers and their indexes.
    pub fn memory(&self) -> usize {
        self.contents.latest.bytes() + self.views.bytes() + self.contents.latest.rows.by_value.bytes()
    }

    /// Lowers the limit on the readers and their indexes. They keep their quarter of a size that the user has chosen.
    pub fn set_reader_share(&mut self, bytes: usize) {
        let chosen = if self.options.max_bytes == DEFAULT_MAX_BYTES { 0 } else { self.options.max_bytes };
        self.reader_share = Some(bytes.min(MIN_VIEW_BYTES).max(chosen / 4));
    }

    /// Changes the limit on memory.
    pub fn set_max_bytes(&mut self, max_bytes: usize) {
        self.options.max_bytes = max_bytes;
    }
}
