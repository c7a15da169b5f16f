//! The state that a table keeps for one reader.

use crate::key_map::KeyMap;
use crate::latest::Latest;
use crate::message::{Label, MAX_PAGE_BYTES, digest};
use crate::options::span;
use crate::rows::{Stamp, StoredRow};
use crate::{Ask, Entry, Key, LeaveReason, Page, PageId, Query};
use enroute_collections::Order;
use enroute_filter::{Event, Filter, Limits, PayloadFields, ValueRef};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The most keys that a view visits before the table takes in events again.
const VISITS_PER_TURN: usize = 4_096;
/// The average memory for one sent row, including the free space of the index.
const BYTES_PER_ROW: usize = 48;
/// A view notes this many changes between two rounds, plus one for every `ROWS_PER_NOTE` rows of the table. Beyond that,
/// reading the log of updates is cheaper.
const MIN_NOTES: usize = 64;
const ROWS_PER_NOTE: usize = 16;

/// The parts of a table that its views read.
#[derive(Debug)]
pub(crate) struct Contents {
    pub(crate) latest: Latest,
    /// Empty if the key consists of expressions.
    pub(crate) key_attribute: Arc<str>,
    /// False for a table with only one reader, whose single snapshot would not repay an index.
    pub(crate) uses_indexes: bool,
    /// The time since the table's start.
    pub(crate) now: Duration,
    /// The part of that time for which it was connected.
    pub(crate) connected: Duration,
}

impl Contents {
    /// The connected time in milliseconds, by which silence is measured.
    pub(crate) fn clock(&self) -> i64 {
        span(self.connected)
    }

    /// The time until the clock reaches a value.
    pub(crate) fn until(&self, clock: i64) -> Duration {
        Duration::from_millis(clock.max(0) as u64).saturating_sub(self.connected)
    }

    /// The rows whose silence has reached a period since an earlier value of the clock.
    pub(crate) fn fallen_silent(&self, period: i64, since: i64) -> impl Iterator<Item = &(Key, StoredRow)> {
        let until = self.clock() - period;
        self.latest.rows.heard_after(since - period).take_while(move |(_, row)| row.heard <= until)
    }

    /// The time until [`Contents::fallen_silent`] has a row.
    pub(crate) fn until_silence(&self, period: i64, since: i64) -> Option<Duration> {
        let (_, next) = self.latest.rows.heard_after(since - period).next()?;
        Some(self.until(next.heard + period))
    }
}

/// How a view finds the keys for its next round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tracking {
    /// It reads all updates since its last round. This suits a table's only view, and one that many changes concern.
    Log,
    /// Its filter is in the matcher, and it notes the changes that match.
    Matcher,
}

/// An ask that has not been answered.
#[derive(Clone, Copy, Debug)]
struct PendingAsk {
    cursor: Option<PageId>,
    page_bytes: usize,
    /// The time at which even an empty page is due.
    deadline: Duration,
    /// Whether a round has found nothing to send.
    is_held: bool,
}

#[derive(Debug)]
pub(crate) struct View {
    query: Arc<Query>,
    /// The digest of each row that the reader has.
    sent: KeyMap<u64>,
    /// The keys among them whose rows have ended since their last visit.
    ended: BTreeMap<Key, LeaveReason>,
    tracking: Tracking,
    /// The keys that the matcher has reported since the last round began, with repeats.
    noted: Vec<Key>,
    label: Option<Label>,
    /// The table's next stamp and its clock when the last round began.
    round_stamp: Stamp,
    round_clock: i64,
    is_in_round: bool,
    /// The keys that the round has yet to visit.
    unvisited: VecDeque<Key>,
    /// The entries of the next page, and their size.
    entries: Vec<Entry>,
    entry_bytes: usize,
    pending: Option<PendingAsk>,
    last_page: Option<Arc<Page>>,
    /// The earliest time to repeat that page, and the delay after that. The delay doubles, so that copies do not pile
    /// up on a link that is merely slow.
    repeat_at: Duration,
    repeat_delay: Duration,
    last_asked: Duration,
}

impl View {
    pub(crate) fn new(query: Arc<Query>) -> View {
        View {
            query,
            sent: KeyMap::default(),
            ended: BTreeMap::new(),
            tracking: Tracking::Log,
            noted: Vec::new(),
            label: None,
            round_stamp: Stamp::default(),
            round_clock: 0,
            is_in_round: false,
            unvisited: VecDeque::new(),
            entries: Vec::new(),
            entry_bytes: 0,
            pending: None,
            last_page: None,
            repeat_at: Duration::ZERO,
            repeat_delay: Duration::ZERO,
            last_asked: Duration::ZERO,
        }
    }

    /// Accepts an ask, and returns the last page if the reader has missed it. Any other ask waits for [`View::serve`].
    pub(crate) fn ask(&mut self, ask: Ask, now: Duration) -> Option<Arc<Page>> {
        if self.label != ask.label {
            *self = View { label: ask.label.clone(), ..View::new(ask.query.clone()) };
        }
        self.last_asked = now;
        if self.pending.is_some_and(|pending| pending.cursor == ask.cursor) {
            return None;
        }
        match &self.last_page {
            Some(page) if ask.cursor == Some(page.id) => {}
            Some(page) if ask.cursor == page.after => {
                if now < self.repeat_at {
                    return None;
                }
                self.repeat_at = now + self.repeat_delay;
                self.repeat_delay = (self.repeat_delay * 2).min(self.query.timeout);
                return Some(page.clone());
            }
            _ => *self = View { last_asked: now, label: ask.label, ..View::new(ask.query) },
        }
        let page_bytes = ask.page_bytes.clamp(1, MAX_PAGE_BYTES) as usize;
        let deadline = now + self.query.hold_time();
        self.pending = Some(PendingAsk { cursor: ask.cursor, page_bytes, deadline, is_held: false });
        None
    }

    /// Works on the pending ask, and returns its page under the given id if that is due. A new round switches the
    /// view to `tracking`.
    pub(crate) fn serve(&mut self, table: &mut Contents, id: PageId, tracking: Tracking) -> Option<Arc<Page>> {
        let pending = self.pending?;
        if !self.is_in_round {
            self.begin_round(table);
            self.tracking = tracking;
        }
        for _ in 0..VISITS_PER_TURN {
            let Some(key) = self.unvisited.pop_front_if(|_| self.entry_bytes < pending.page_bytes) else { break };
            if let Some(entry) = self.visit(table, key) {
                self.entry_bytes += entry.encoded_len(&table.key_attribute);
                self.entries.push(entry);
            }
        }
        self.is_in_round = !self.unvisited.is_empty();
        if self.is_in_round && self.entry_bytes < pending.page_bytes {
            return None;
        }
        if !self.is_in_round {
            self.unvisited.shrink_to_fit();
        }
        let has_no_news =
            |last: &Arc<Page>| last.is_last && table.latest.counters.changes_since(last.counters).next().is_none();
        if self.entries.is_empty() && table.now < pending.deadline && self.last_page.as_ref().is_some_and(has_no_news) {
            // A long round may have been overtaken by updates.
            let is_held = self.round_stamp == table.latest.rows.next_stamp();
            self.pending = Some(PendingAsk { is_held, ..pending });
            return None;
        }
        let page = Arc::new(Page {
            after: pending.cursor,
            id,
            is_first: self.last_page.is_none(),
            is_last: !self.is_in_round,
            counters: table.latest.counters,
            key_attribute: table.key_attribute.clone(),
            entries: std::mem::take(&mut self.entries),
        });
        self.pending = None;
        self.entry_bytes = 0;
        self.last_page = Some(page.clone());
        self.repeat_delay = self.query.retry_delay();
        self.repeat_at = table.now + self.repeat_delay / 2;
        Some(page)
    }

    /// Lists each key that has changed, fallen silent or ended since the last round began, once.
    fn begin_round(&mut self, table: &mut Contents) {
        let (mut gone, mut slots) = (BTreeSet::new(), Vec::new());
        for key in std::mem::take(&mut self.noted).into_iter().chain(self.ended.keys().cloned()) {
            match table.latest.rows.find(key.as_bytes()) {
                Some((slot, _)) => slots.push(slot),
                None => _ = gone.insert(key),
            }
        }
        self.unvisited.extend(gone);
        match self.tracking {
            Tracking::Matcher => self.unvisited.extend(table.latest.rows.in_update_order(slots)),
            Tracking::Log => match self.first_candidates(table) {
                Some(keys) => self.unvisited.extend(keys),
                None => self.list_from_log(table),
            },
        }
        (self.round_stamp, self.round_clock) = (table.latest.rows.next_stamp(), table.clock());
    }

    /// The keys that may match, if no round has seen a row yet and an index finds them.
    fn first_candidates(&self, table: &mut Contents) -> Option<Vec<Key>> {
        let is_first = self.round_stamp == Stamp::default();
        (is_first && table.uses_indexes).then(|| table.latest.rows.candidates(&self.filter(), &table.key_attribute))?
    }

    fn list_from_log(&mut self, table: &Contents) {
        if let Some(period) = self.silence() {
            let silent = table.fallen_silent(period, self.round_clock);
            self.unvisited.extend(silent.filter(|(_, row)| row.stamp < self.round_stamp).map(|(key, _)| key.clone()));
        }
        self.unvisited.extend(table.latest.rows.updated_from(self.round_stamp).cloned());
    }

    /// The milliseconds after which a row is silent, if the query reports silence.
    pub(crate) fn silence(&self) -> Option<i64> {
        self.query.silent.map(span)
    }

    pub(crate) fn tracking(&self) -> Tracking {
        self.tracking
    }

    /// A filter that matches at least the reader's rows.
    pub(crate) fn filter(&self) -> Filter {
        let Some(Label { rows, .. }) = &self.label else { return self.query.filter.clone() };
        rows.and(&self.query.filter, &Limits::default()).unwrap_or_else(|_| rows.clone())
    }

    /// Lists a key in the next round.
    pub(crate) fn note(&mut self, key: &Key, table: &Contents) {
        self.noted.push(key.clone());
        if self.noted.len() > MIN_NOTES + table.latest.rows.len() / ROWS_PER_NOTE {
            self.tracking = Tracking::Log;
        }
    }

    fn matches(&self, row: &Event) -> bool {
        self.query.filter.matches(row) && self.label.as_ref().is_none_or(|label| label.rows.matches(row))
    }

    pub(crate) fn label(&self) -> Option<Arc<str>> {
        Some(self.label.as_ref()?.text.clone())
    }

    /// Returns the entry that brings the reader up to date on a key, if it needs one.
    fn visit(&mut self, table: &Contents, key: Key) -> Option<Entry> {
        let stored = table.latest.rows.find(key.as_bytes()).map(|(_, row)| row);
        let ended = self.ended.remove(&key).filter(|_| stored.is_none());
        let Some(row) = stored.filter(|row| self.matches(&row.event)) else {
            self.sent.remove(&key)?;
            return Some(Entry::Removal(key, ended.unwrap_or(LeaveReason::Unmatched)));
        };
        let is_silent = self.silence().is_some_and(|period| row.heard <= table.clock() - period);
        let attributes = project(&row.event, &table.key_attribute, &self.query.select);
        let digest = digest(&attributes, is_silent);
        if self.sent.insert(&key, digest) == Some(digest) {
            return None;
        }
        Some(Entry::Row { key, attributes, is_silent })
    }

    /// Whether the last page was the answer to another cursor.
    pub(crate) fn has_answered_other(&self, cursor: Option<PageId>) -> bool {
        self.last_page.as_ref().is_some_and(|page| page.after != cursor)
    }

    pub(crate) fn on_ended(&mut self, key: &Key, why: LeaveReason) {
        if self.sent.find(key.as_bytes()).is_some() {
            self.ended.insert(key.clone(), why);
        }
    }

    /// The time from which [`View::serve`] has work that the view knows of, if an ask is pending.
    pub(crate) fn due(&self) -> Option<Duration> {
        let pending = self.pending?;
        let waits = pending.is_held && !self.is_in_round && self.noted.is_empty() && self.ended.is_empty();
        Some(if waits { pending.deadline } else { Duration::ZERO })
    }

    /// The time until any row of the table falls silent for this view, if an ask is pending.
    pub(crate) fn until_silence(&self, table: &Contents) -> Option<Duration> {
        table.until_silence(self.pending.and(self.silence())?, self.round_clock)
    }

    /// The time of the last ask, unless the reader is waiting for its answer.
    pub(crate) fn idle_since(&self) -> Option<Duration> {
        self.pending.is_none().then_some(self.last_asked)
    }

    /// An estimate of the memory that grows with the table.
    pub(crate) fn bytes(&self) -> usize {
        let listed = self.unvisited.capacity() + self.noted.capacity();
        (self.sent.len() + self.ended.len()) * BYTES_PER_ROW + listed * size_of::<Key>()
    }
}

/// Returns the key and the selected attributes of a row, or all attributes if none is selected.
fn project(row: &Event, key: &str, select: &[String]) -> Event {
    if !row.payload().is_empty() {
        // An expansion may exceed the limits of an event. The reader then gets only the attributes.
        let digits = row.rounded_numbers();
        if select.is_empty()
            && let Some(document) = small_document(row, key, &digits)
        {
            return document;
        }
        let whole = if select.is_empty() { None } else { selection(&row.expanded(), key, select, &digits) };
        return whole.unwrap_or_else(|| project(&attributes_with_key(row, key, &digits), key, select));
    }
    if select.is_empty() {
        // Sharing the buffer would add a reference count to every stored row.
        return row.unshared();
    }
    // A part of a valid event is valid, so the fallback is unreachable.
    selection(row, key, select, &Digits::new()).unwrap_or_else(|| row.clone())
}

/// Returns a row whose attributes are all those of its payload, which has further digits.
fn small_document(row: &Event, key: &str, digits: &Digits) -> Option<Event> {
    let text = Some(row.payload()).filter(|text| !row.is_expandable() && text.len() <= MAX_PAGE_BYTES as usize)?;
    let document = Event::from_document(str::from_utf8(&text).ok()?).ok()?;
    let attributes = row.attributes().map(|it| if it.0 == key { exact(it, digits) } else { it });
    let event = || Event::from_attributes(&mut Vec::from_iter(attributes), &text, &Limits::default()).ok();
    (document.attribute_count() == row.attribute_count()).then(event)?
}

/// The digits of rounded numbers, by name. A reader gets these as strings if they are a key, or it gets no payload.
type Digits = BTreeMap<String, String>;

fn exact<'a>((name, value): (&'a str, ValueRef<'a>), digits: &'a Digits) -> (&'a str, ValueRef<'a>) {
    (name, digits.get(name).map_or(value, |digits| ValueRef::String(digits)))
}

/// Returns a row without its payload. Readers find the key among the attributes, so a key from the payload
/// displaces the longest ones if necessary.
fn attributes_with_key(row: &Event, key: &str, digits: &Digits) -> Event {
    let seen = row.expanded_at(if row.is_expandable() { key } else { PayloadFields::VALUE });
    let own = if row.is_expandable() { row } else { &*seen };
    let mut others: Vec<_> = own.attributes().filter(|(name, _)| *name != key).map(|it| exact(it, digits)).collect();
    others.order_by_key(|&(name, value)| (name.len() + value.as_str().map_or(0, str::len), name));
    let without_longest = |count: usize| {
        let key = row.get(key).or_else(|| seen.get(key)).map(|value| exact((key, value), digits));
        let kept = others.iter().copied().take(others.len().saturating_sub(count)).chain(key);
        kept.fold(Event::builder(), |all, (name, value)| all.attribute(name, value.to_value())).build().ok()
    };
    let mut counts = (0..usize::BITS).map(|power| (1_usize << power) - 1);
    counts.find_map(without_longest).expect("a table accepts only keys that fit in an event")
}

/// Returns the key and the selected attributes, or `None` if they exceed the limits of an event.
fn selection(row: &Event, key: &str, select: &[String], digits: &Digits) -> Option<Event> {
    let is_part = |part: &str, whole: &str| {
        part.strip_prefix(whole).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    };
    // An array is one attribute, so selecting a part of it selects all of it.
    let is_within = |name: &str, selected: &str| {
        is_part(name, selected) || name.strip_suffix(Event::ARRAY_SUFFIX).is_some_and(|array| is_part(selected, array))
    };
    let mut projection = Event::builder();
    for (name, value) in row.attributes().map(|it| exact(it, digits)) {
        if name == key || name != Event::SHAPE && select.iter().any(|selected| is_within(name, selected)) {
            projection = projection.attribute(name, value.to_value());
        }
    }
    projection.build().ok()
}
