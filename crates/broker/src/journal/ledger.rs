//! The state that results from the entries of the log. Each segment starts with a checkpoint of it.
//!
//! A checkpoint is the fields that serde writes, then the byte [`EXTENSION_FORMAT`], then the fields marked
//! `#[serde(skip)]` here. Optional sections follow, each after its tag.
//! Those of sets and states take their content from the [blocks](Checkpoint), in order.

use super::acked::before;
use super::archive::ArchiveIndex;
use super::bundles::Carried;
use super::delays::{is_recoverable, is_table};
use super::entry::{LogRecord, decode};
use super::filter_table::FilterTable;
use super::history::History;
use super::keys::KeyTable;
use super::lineage::Lineage;
use super::migrate;
use super::notes::{Note, Notes};
use super::pieces::Pieces;
use super::retained::RetainedMap;
use super::roster::RosterRecord;
use super::scope::{StoredScope, is_loss, is_publication};
use super::sets::{SetMessage, Stage};
use super::span::Span;
use super::states::States;
use super::subscription::{Details, MAX_PENDING_GAPS, Subscription};
use super::weights::{UploadWeights, entry_size};
use crate::common::Checkpoint;
use crate::envelope::{Origin, PositionKind, UnknownAges, is_same_run};
use crate::{BrokerId, Position, Time, chain_digest};
use enroute_filter::{Event, Filter};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(super) const EXTENSION_FORMAT: u8 = 1;
/// The tags of the optional sections.
const RETAINED_SECTION: u8 = 1;
const SESSIONS_SECTION: u8 = 2;
const KEYS_SECTION: u8 = 3;
const HOMES_SECTION: u8 = 4;
/// Only a log of format 2 has this section and the following ones.
const LINEAGE_SECTION: u8 = 5;
const ROSTER_SECTION: u8 = 6;
const SCOPE_SECTION: u8 = 7;
const ARCHIVE_SECTION: u8 = 8;
const DISPENSABLE_SECTION: u8 = 9;
const EXPIRY_SECTION: u8 = 10;
const SPANS_SECTION: u8 = 11;
/// There is one such section for each filter set.
const SET_SECTION: u8 = 12;
const SKIPPED_HISTORY_SECTION: u8 = 13;
const STATES_SECTION: u8 = 20;
const UNKNOWN_AGES_SECTION: u8 = 25;
const CARRIED_SECTION: u8 = 26;

/// The durable subscriptions, producers and stream positions that the log records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// Whether this broker has published durable events.
    pub(crate) publishes: bool,
    /// The last sequence number of each producer id.
    pub(crate) publishers: BTreeMap<Arc<str>, u64>,
    pub(crate) subscriptions: BTreeMap<Arc<str>, Subscription>,
    /// The positions up to which the streams of other brokers have been read.
    pub(crate) offsets: BTreeMap<Origin, Position>,
    /// The broker's total downtime, by the wall clock.
    pub(crate) downtime: Duration,
    #[serde(skip)]
    pub(crate) history: History,
    #[serde(skip)]
    pub(crate) lineage: Lineage,
    /// The digest of each producer whose events are all known.
    #[serde(skip)]
    pub(crate) digests: BTreeMap<Arc<str>, u64>,
    /// The position of the last [`LogRecord::GapForAll`].
    #[serde(skip)]
    pub(crate) last_missing: Position,
    /// The position up to which retention is known to have deleted the log.
    #[serde(skip)]
    pub(crate) evicted_upto: Position,
    /// The other brokers that have durable subscriptions, each with the position up to which it needs nothing.
    #[serde(skip)]
    pub(crate) remote_homes: BTreeMap<BrokerId, Position>,
    /// The other brokers that have durable events, each with the running time of the last contact.
    #[serde(skip)]
    pub(crate) sources: BTreeMap<BrokerId, Time>,
    /// The same for the other brokers that have durable subscriptions.
    #[serde(skip)]
    pub(crate) homes: BTreeMap<BrokerId, Time>,
    #[serde(skip)]
    pub(crate) roster: BTreeMap<BrokerId, RosterRecord>,
    #[serde(skip)]
    pub(crate) notes: Notes,
    #[serde(skip)]
    pub(crate) carried: Carried,
    #[serde(skip)]
    pub(crate) weights: UploadWeights,
    /// See [`Note::Uploaded`].
    #[serde(skip)]
    pub(crate) uploaded: Position,
    #[serde(skip)]
    pub(super) archive: ArchiveIndex,
    #[serde(skip)]
    pub(crate) unknown_ages: UnknownAges,
    /// See [`LogRecord::Dispensable`].
    #[serde(skip)]
    pub(crate) dispensable: BTreeSet<BrokerId>,
    #[serde(skip)]
    pub(crate) retained: RetainedMap,
    #[serde(skip)]
    pub(crate) states: States,
    /// The size of the filters of all sets.
    #[serde(skip)]
    pub(crate) set_bytes: usize,
    #[serde(skip)]
    pub(super) keys: KeyTable,
    #[serde(skip)]
    pub(super) scope: StoredScope,
    /// The [scope](super::reliable_scope) of the marked reliable events, if it is known.
    #[serde(skip)]
    pub(super) reliable_scope: Option<super::reliable_scope::MarkedScope>,
    /// At a leaf, the running time plus downtime at which the last event with a time to live expires.
    #[serde(skip)]
    pub(super) last_expiry: Option<Duration>,
    /// The spans of the subscriptions in order, on their way to or from a checkpoint.
    #[serde(skip)]
    pub(super) spans: Vec<Span>,
    /// The session store applies their entries, because that needs the matcher.
    #[serde(skip)]
    pub(crate) sessions: super::sessions::SessionTable,
}

impl Ledger {
    /// Returns `None` if a newer release wrote the checkpoint. A new log has an empty one.
    pub(super) fn from_checkpoint(bytes: &[u8]) -> Option<Ledger> {
        if bytes.is_empty() {
            return Some(Ledger { history: History::of_new_log(), ..Ledger::default() });
        }
        let (bytes, blocks) = Checkpoint::split(bytes)?;
        let mut blocks = blocks.into_iter();
        let (mut ledger, rest) = decode::<Ledger>(bytes)?;
        ledger.scope.is_unknown = ledger.publishes;
        let extension = migrate::checkpoint_extension(rest);
        let rest = extension.strip_prefix(&[EXTENSION_FORMAT])?;
        let (fields, rest) = decode(rest)?;
        (ledger.history, ledger.digests, ledger.last_missing, ledger.evicted_upto, ledger.remote_homes) = fields;
        let ((sources, details), mut rest) = decode::<(_, Vec<Details>)>(rest)?;
        ledger.sources = sources;
        for (subscription, details) in ledger.subscriptions.values_mut().zip(details) {
            if !details.pending_gaps.is_empty() {
                subscription.last_gap_at = details.complete_after.unwrap_or_default();
            }
            subscription.details = details;
        }
        while let Some((&tag, section)) = rest.split_first() {
            match tag {
                RETAINED_SECTION => (ledger.retained, rest) = decode(section)?,
                SESSIONS_SECTION => (ledger.sessions, rest) = decode(section)?,
                KEYS_SECTION => (ledger.keys, rest) = KeyTable::decode(section)?,
                EXPIRY_SECTION => (ledger.last_expiry, rest) = decode(section)?,
                STATES_SECTION => {
                    let numbers;
                    (numbers, rest) = decode(section)?;
                    ledger.states = States::from_blocks(numbers, &mut blocks)?;
                }
                HOMES_SECTION => (ledger.homes, rest) = decode(section)?,
                LINEAGE_SECTION => (ledger.lineage, rest) = decode(section)?,
                SCOPE_SECTION => {
                    (ledger.scope.filters, rest) = decode(section)?;
                    ledger.scope.is_unknown = false;
                }
                ARCHIVE_SECTION => (ledger.archive, rest) = decode(section)?,
                DISPENSABLE_SECTION => (ledger.dispensable, rest) = decode(section)?,
                UNKNOWN_AGES_SECTION => (ledger.unknown_ages, rest) = decode(section)?,
                CARRIED_SECTION => (ledger.carried, rest) = decode(section)?,
                SPANS_SECTION => (ledger.spans, rest) = decode(section)?,
                SET_SECTION => {
                    let (name, pages);
                    ((name, pages), rest) = decode::<(Arc<str>, usize)>(section)?;
                    let table = FilterTable::from_pages(blocks.by_ref().take(pages));
                    ledger.set_bytes += table.bytes();
                    ledger.subscriptions.get_mut(&name)?.set = Some(Box::new(table));
                }
                SKIPPED_HISTORY_SECTION => {
                    let (name, sources);
                    ((name, sources), rest) = decode::<(Arc<str>, _)>(section)?;
                    ledger.subscriptions.get_mut(&name)?.details.skipped_sources = sources;
                }
                ROSTER_SECTION => (ledger.roster, rest) = decode(section)?,
                _ => return None,
            }
        }
        for block in blocks {
            ledger.read_note_block(block);
        }
        Some(ledger)
    }

    /// Gives the subscriptions the spans of their checkpoint. Without one, a backlog may be anywhere up to `stored`,
    /// even if its count is zero: earlier releases could count too few events.
    pub(super) fn restore_spans(&mut self, stored: Position) {
        let mut spans = std::mem::take(&mut self.spans).into_iter();
        for subscription in self.subscriptions.values_mut() {
            subscription.span = spans.next().unwrap_or(Span::upto(stored));
        }
    }

    pub(super) fn to_checkpoint(&self) -> Checkpoint {
        let mut pieces = Pieces::default();
        pieces.encode(self);
        pieces.encode(&EXTENSION_FORMAT);
        let details: Vec<&Details> = self.subscriptions.values().map(|it| &it.details).collect();
        pieces.encode(&(&self.history, &self.digests, self.last_missing, self.evicted_upto, &self.remote_homes));
        pieces.encode(&(&self.sources, details));
        if !self.retained.is_unused() {
            pieces.encode(&RETAINED_SECTION);
            self.retained.encode(&mut pieces);
        }
        if !self.sessions.is_empty() {
            pieces.encode_sharing(&(SESSIONS_SECTION, &self.sessions), self.sessions.values());
        }
        if !self.keys.is_empty() {
            pieces.encode(&KEYS_SECTION);
            self.keys.encode(&mut pieces);
        }
        if self.last_expiry.is_some() {
            pieces.encode(&(EXPIRY_SECTION, self.last_expiry));
        }
        if !self.homes.is_empty() {
            pieces.encode(&(HOMES_SECTION, &self.homes));
        }
        if self.lineage != Lineage::default() {
            pieces.encode(&(LINEAGE_SECTION, &self.lineage));
        }
        if !self.scope.filters.is_empty() {
            pieces.encode(&(SCOPE_SECTION, &self.scope.filters));
        }
        if self.archive != ArchiveIndex::default() {
            pieces.encode(&(ARCHIVE_SECTION, &self.archive));
        }
        if !self.dispensable.is_empty() {
            pieces.encode(&(DISPENSABLE_SECTION, &self.dispensable));
        }
        if !self.roster.is_empty() {
            pieces.encode(&(ROSTER_SECTION, &self.roster));
        }
        if !self.unknown_ages.is_empty() {
            pieces.encode(&(UNKNOWN_AGES_SECTION, &self.unknown_ages));
        }
        if self.carried != Carried::default() {
            pieces.encode(&(CARRIED_SECTION, &self.carried));
        }
        if !self.spans.is_empty() {
            pieces.encode(&(SPANS_SECTION, &self.spans));
        }
        let mut blocks = Vec::new();
        for (name, subscription) in self.subscriptions.iter() {
            if !subscription.details.skipped_sources.is_empty() {
                pieces.encode(&(SKIPPED_HISTORY_SECTION, name, &subscription.details.skipped_sources));
            }
            if let Some(table) = &subscription.set {
                pieces.encode(&(SET_SECTION, name, table.pages().len()));
                blocks.extend(table.pages().cloned());
            }
        }
        if self.states.bytes() > 0 {
            pieces.encode(&(STATES_SECTION, self.states.numbers()));
            blocks.extend(self.states.blocks().cloned());
        }
        Checkpoint { ledger: pieces.finish(), blocks }
    }

    /// Applies the next entry. The caller adds events to backlogs, because that needs the matcher.
    pub(super) fn apply(&mut self, at: Position, record: &LogRecord, event: Option<&Event>) {
        self.scope.apply(record, event);
        self.archive.apply(at, record);
        self.notes.forget_obsolete(at, record);
        self.reliable_scope.take_if(|_| is_loss(record));
        let concerns_readers = match self.lineage.runs.is_empty() {
            true => self.publishes && matches!(record, LogRecord::Run(_)),
            false => is_publication(record) && event.is_some(),
        };
        if concerns_readers && !self.lineage.runs.is_empty() {
            self.lineage.published.note_first(at);
        }
        self.lineage.published.note_entry(at, concerns_readers);
        match record {
            LogRecord::Published { publisher } => {
                self.publishes = true;
                if let Some((name, number)) = publisher {
                    self.note_produced(name, *number, event);
                }
            }
            LogRecord::Received { id, stream, .. } | LogRecord::ReceivedLate { id, stream, .. } => {
                if let Some(stream) = stream {
                    self.offsets.insert((id.origin, *stream), (*id).into());
                }
            }
            // The note of a later release has no effect.
            LogRecord::Cursors(_) if let Some(note) = event.and_then(Note::from_event) => self.apply_note(note),
            LogRecord::Cursors(positions) => self.offsets.extend(positions.iter().copied()),
            LogRecord::GapForAll(gap) => {
                self.history.note_missing(*gap);
                self.last_missing = at;
                let is_delay = self.history.is_delay(*gap);
                for (name, subscription) in &mut self.subscriptions {
                    subscription.details.gaps += u64::from(!(is_delay && is_table(name)));
                    if is_recoverable(name, *gap) && subscription.details.pending_gaps.len() < MAX_PENDING_GAPS {
                        subscription.details.pending_gaps.push(*gap);
                    }
                    subscription.extend_span(at);
                }
            }
            // `read_entry` has converted it.
            LogRecord::Subscribed(_) => {}
            LogRecord::Defined { name, filter, settings, seek } => {
                // A table fetches the history of other sources again, which reveals what is really lost.
                let inherits_gaps = !is_table(name) || !self.history.gaps.is_empty();
                let last_missing = self.last_missing;
                let subscription = self.define(name, filter, at);
                subscription.details.settings = settings.clone();
                if let Some(seek) = seek {
                    subscription.seek(seek, at);
                }
                // Its consumers will read a gap from the log that may be older than the subscription.
                if inherits_gaps && subscription.cursor() < last_missing {
                    subscription.details.gaps = subscription.details.gaps.max(1);
                }
            }
            LogRecord::Deleted { name } => {
                self.set_bytes -= self.subscriptions.remove(name).and_then(|it| it.set).map_or(0, |set| set.bytes());
                self.states.remove(name);
            }
            LogRecord::State(record) => self.states.apply(record),
            LogRecord::Acknowledged { name, upto, acked, events, next } => self.change(name, |subscription| {
                subscription.acknowledge(name, (Position::default(), *upto), *events, *next);
                for &at in acked {
                    subscription.acked.add((before(at), at));
                }
            }),
            LogRecord::AckedRange { name, range, events, next } => {
                self.change(name, |it| it.acknowledge(name, *range, *events, *next))
            }
            LogRecord::Counted { name, waiting, oldest } => self.change(name, |subscription| {
                (subscription.waiting, subscription.oldest) = (*waiting, *oldest);
                subscription.details.needs_count = false;
                subscription.weights.is_rough = true;
                subscription.shrink_weights();
            }),
            LogRecord::Evicted { upto, losses } => self.apply_eviction(*upto, losses, event),
            LogRecord::Carried(deletion) => self.apply_deletion(deletion),
            // It has no effect until a deletion lists it.
            LogRecord::Bundle(_) => {}
            LogRecord::UploadLost { is_reported: false } => self.carried.has_lost_upload = true,
            LogRecord::UploadLost { is_reported: true } => {
                (self.carried.has_lost_upload, self.carried.loss_reported_at) = (false, at)
            }
            LogRecord::GapForOne { name, gap } if name.is_empty() => self.apply_delay(*gap),
            LogRecord::GapForOne { name, gap } => self.change(name, |subscription| {
                subscription.add_gap(*gap);
                subscription.last_gap_at = at;
                // A later seek across this gap must ask the sources again, or it would omit the events silently.
                subscription.details.complete_after = Some(at);
            }),
            LogRecord::Backfilled { name, id, .. } => {
                self.change(name, |subscription| _ = subscription.details.backfilled.insert(id.origin, (*id).into()));
            }
            LogRecord::HistorySkipped { name, source, is_reported } => {
                self.change(name, |subscription| match is_reported {
                    true => _ = subscription.details.skipped_sources.remove(source),
                    false => _ = subscription.details.skipped_sources.insert(*source),
                })
            }
            LogRecord::BackfillEnded { name } => self.change(name, |subscription| subscription.details.backfill = None),
            LogRecord::SetCreated { name, within, settings } => {
                let subscription = self.define(name, within, at);
                (subscription.set, subscription.details.settings) = (Some(Box::default()), settings.clone());
            }
            LogRecord::SetEdited { name, edits } => {
                if let Some(table) = self.subscriptions.get_mut(name).and_then(|it| it.set.as_mut()) {
                    self.set_bytes -= table.bytes();
                    for (name, filter) in edits {
                        table.set(name.as_bytes(), filter.as_deref());
                    }
                    self.set_bytes += table.bytes();
                }
            }
            LogRecord::SetMessage(SetMessage { stage: Stage::New { .. }, .. }) | LogRecord::SetCutoff { .. } => {}
            LogRecord::DeadLettered { name, .. }
            | LogRecord::SetMessage(SetMessage { set: name, stage: Stage::DeadLettered, .. }) => {
                self.change(name, |subscription| subscription.add_dead_letter(at, entry_size(record, event)))
            }
            LogRecord::Redelivered { name, from, .. }
            | LogRecord::SetMessage(SetMessage { set: name, stage: Stage::Redelivered { from }, .. }) => {
                self.change(name, |subscription| {
                    subscription.details.redelivered_upto = *from;
                    subscription.remove_dead_letters(1);
                })
            }
            LogRecord::ProducerDeleted { name } => self.delete_producer(name),
            LogRecord::RemoteHome(broker) => _ = self.remote_homes.insert(*broker, at),
            LogRecord::Rewound { source, from, to } => {
                let backfilled = self.subscriptions.values_mut().filter_map(|it| it.details.backfilled.get_mut(source));
                // The run of `to` has survived, and a backfill may have read more of it than the cursor.
                let has_survived = |last: Position| to.is_entry() && is_same_run(last, *to);
                for last in
                    backfilled.filter(|it| *to < **it && it.incarnation <= from.incarnation && !has_survived(**it))
                {
                    *last = *to;
                }
            }
            LogRecord::Run(run) => self.lineage.note_run(at.incarnation, *run),
            LogRecord::Abandoned(branch) => {
                if branch.until.is_some() {
                    self.history.note_gap(before(at), at);
                }
                self.lineage.note_branch(at, branch.clone());
                self.publishes = true;
            }
            LogRecord::Trail { source, trail } => _ = self.lineage.trails.insert(*source, trail.clone()),
            LogRecord::ReliableEvents { are_confirmed } => {
                self.lineage.unconfirmed_reliable = (!are_confirmed).then_some(at.incarnation);
                self.reliable_scope = super::reliable_scope::decode(event);
            }
            LogRecord::Roster(record) => self.apply_roster(record),
            LogRecord::HomeSeen { home, at } => _ = self.homes.insert(*home, *at),
            LogRecord::SourceSeen { source, at } => _ = self.sources.insert(*source, *at),
            LogRecord::Retained(record) => self.retained.apply(record, event),
            LogRecord::PublishedOnce(key) => {
                self.publishes = true;
                self.keys.insert(*key, at);
            }
            LogRecord::Session(_) => self.publishes |= event.is_some(),
            LogRecord::Dispensable(sources) => self.dispensable = sources.clone(),
            LogRecord::Advertised(_) | LogRecord::Archived { .. } | LogRecord::Followed { .. } => {}
            LogRecord::UnknownAges(range) => self.unknown_ages.insert(*range),
            LogRecord::Started { downtime } => self.downtime = *downtime,
            LogRecord::Lost { after, until } => {
                self.history.note_gap(*after, *until);
                self.keys.forget_range(*after, *until);
                // A lost tail may have held the first durable events.
                self.publishes |= !until.is_entry();
                for subscription in self.subscriptions.values_mut() {
                    (subscription.details.needs_count, subscription.span) = (true, Span::upto(at));
                }
            }
        }
        self.history.note_entry(at, self.downtime);
    }

    fn define(&mut self, name: &Arc<str>, filter: &Filter, at: Position) -> &mut Subscription {
        let new = || Subscription::new(Arc::new(filter.clone()), at);
        let subscription = self.subscriptions.entry(name.clone()).or_insert_with(new);
        subscription.set_filter(filter, at);
        subscription
    }

    pub(super) fn change(&mut self, name: &str, change: impl FnOnce(&mut Subscription)) {
        if let Some(subscription) = self.subscriptions.get_mut(name) {
            change(subscription);
        }
    }

    fn note_produced(&mut self, name: &Arc<str>, number: u64, event: Option<&Event>) {
        let last = self.publishers.insert(name.clone(), number).unwrap_or(0);
        let previous = if last == 0 { Some(0) } else { self.digests.get(name).copied() };
        match previous.zip(event).filter(|_| last.checked_add(1) == Some(number)) {
            Some((previous, event)) => self.digests.insert(name.clone(), chain_digest(previous, event.as_bytes())),
            None => self.digests.remove(name),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::Settings;

    fn at(number: u64) -> Position {
        Position { incarnation: 1, number }
    }

    #[test]
    fn a_checkpoint_keeps_the_scope_until_an_event_is_outside_it() {
        let mut ledger = Ledger::default();
        ledger.apply(at(1), &LogRecord::Advertised(Filter::parse("n = 2").unwrap()), None);
        for (n, is_unknown) in [(2, false), (3, true)] {
            let event = crate::fixtures::event(n);
            ledger.apply(at(n as u64), &LogRecord::Published { publisher: None }, Some(&event));
            let opened = Ledger::from_checkpoint(&ledger.to_checkpoint().to_bytes()).unwrap();
            assert_eq!((opened.scope.is_unknown, &opened.scope), (is_unknown, &ledger.scope));
        }
    }

    #[test]
    fn a_checkpoint_keeps_details_and_digests() {
        let (mut ledger, event) = (Ledger::default(), Event::builder().build().unwrap());
        let settings = Settings { max_attempts: 3, ..Settings::default() };
        let defined = LogRecord::Defined { name: "all".into(), filter: Filter::always(), settings, seek: None };
        ledger.apply(at(1), &defined, None);
        ledger.apply(at(2), &LogRecord::Published { publisher: Some(("meter".into(), 1)) }, Some(&event));
        let opened = Ledger::from_checkpoint(&ledger.to_checkpoint().to_bytes()).unwrap();
        assert_eq!(opened.subscriptions["all"].details.settings.max_attempts, 3);
        assert_eq!((opened.digests["meter"], opened.history), (chain_digest(0, event.as_bytes()), ledger.history));
    }
}
