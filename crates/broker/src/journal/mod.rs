//! The core's view of the log: it appends, commits and reads entries, and writes checkpoints.
//!
//! The core does no disk I/O. It asks the driver to append entries ([`Output::Append`]), learns how far they are stored
//! ([`Input::Stored`](crate::Input::Stored)), and asks it to read entries back ([`Output::Fetch`]). Neither a durable
//! event nor its receipt leaves the core before the event is stored.
//!
//! All records go into one log in the order in which they happened, so a crash never leaves two inconsistent files. A
//! [`Ledger`] summarises the log. After a restart, the core recovers from the last checkpoint of the ledger and the
//! entries after it.

mod acked;
mod archive;
mod bookkeeping;
mod bundles;
mod commit;
mod contacts;
mod delays;
mod directory;
mod effects;
mod ended_runs;
mod entry;
mod failed_names;
mod fencing;
mod filter_table;
mod history;
mod invariants;
mod keys;
mod ledger;
mod lineage;
mod migrate;
mod notes;
mod pieces;
mod producers;
mod profiles;
mod read_filter;
mod reads;
mod reliable_scope;
mod retained;
mod roster;
mod running_time;
mod runs;
mod scope;
mod segments;
mod sessions;
mod set_bundles;
mod sets;
mod space;
mod span;
mod stall;
mod states;
mod subscription;
mod summary;
#[cfg(test)]
mod tests;
mod unknown_ages;
mod unlogged;
mod weights;

pub(crate) use acked::before;
pub(crate) use bundles::{Bundle, Deletion, Draft};
pub(crate) use commit::{Deferral, OnCommit, StoredAnswer};
pub(crate) use contacts::{CONTACT_INTERVAL, RETIREMENT_TIME, expected_time, is_retired};
pub(crate) use delays::{DelayChange, is_table};
pub use effects::Effect;
pub use entry::LOG_FORMAT;
pub(crate) use entry::{BackfillRange, Entry, Eviction, LogRecord, Seek, Settings, read_entry};
pub(crate) use failed_names::MAX_MESSAGE_NAMES;
pub(crate) use filter_table::{FilterTable, row_size};
pub(crate) use keys::KeyRecord;
pub(crate) use ledger::Ledger;
pub(crate) use lineage::{Branch, Loss};
pub(crate) use notes::PartialOutage;
pub(crate) use producers::{Claim, Claimant, ProducerRecord};
pub(crate) use profiles::GapFilter;
pub(crate) use read_filter::MAX_TESTED_FILTERS;
pub(crate) use reads::ReadOwner;
pub(crate) use retained::{
    Checked, Dependent, ExpiryKey, Note, ParentMap, RetainedMap, RetainedRecord, SourcePositions, expiry, fingerprint,
    hidden_from_maps, is_deletion, retained_filter, retained_topic, stated_time, without_payload,
};
pub(crate) use roster::RosterRecord;
pub(crate) use running_time::{IDLE_RECORD_INTERVAL, has_lenient_sessions};
pub(crate) use sessions::{Session, SessionRecord, Step, value_size};
pub(crate) use sets::{Matched, SetMessage, Stage, size_of_names};
pub(crate) use states::StateRecord;
pub(crate) use subscription::{MAX_PENDING_GAPS, Subscription};
pub use summary::{BlockFilter, SummaryBuilder};
pub(crate) use weights::{Weight, entry_size, event_size, fair_level, message_size};

use crate::common::FOREVER;
use crate::context::{Context, Timer};
use crate::envelope::Stream;
use crate::envelope::{Origin, PublishBound};
use crate::output::Output;
use crate::{BrokerId, Fetched, Gap, Notice, Position, Refusal, Time};
use enroute_filter::Event;
use history::History;
use space::Space;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The size of one read from the log.
pub(crate) const READ_BYTES: usize = 1 << 20;

/// The interval at which the cursors in other brokers' streams are stored. It matters for durable subscriptions that
/// match few events.
pub(crate) const CURSOR_STORE_INTERVAL: Duration = Duration::from_secs(60);

/// The bytes that the log adds to each entry.
const ENTRY_HEADER_BYTES: u64 = 20;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// Whether the broker has a log. Without one, the other fields are unused.
    has_log: bool,
    /// The format of new entries, or 0 until the driver reports it.
    log_format: u32,
    /// Whether this run has found that the downtime before it is unknown.
    has_marked_earlier_runs: bool,
    /// The reason why the log accepts no more entries.
    failed: Option<Arc<str>>,
    ledger: Ledger,
    /// The position up to which the log is on disk.
    stored: Position,
    /// The position up to which earlier incarnations wrote the log.
    recovered: Position,
    /// The entries that are appended but not yet stored, in order, each with the action that follows its commit.
    unstored: VecDeque<(Position, OnCommit)>,
    /// The total size of the events in those entries.
    unstored_bytes: usize,
    /// The part of it that the messages of sets take.
    unstored_match_bytes: usize,
    /// The part of it that this broker's own durable events take.
    unstored_published_bytes: usize,
    appended_bytes: u64,
    reads: reads::Reads,
    /// Whether this incarnation has appended an entry.
    has_begun: bool,
    /// The last incarnation whose run this process has recorded.
    recorded_run: u64,
    /// The entry that must be stored before a reliable event is acknowledged.
    awaited_marker: Position,
    /// Whether there are durable subscriptions from earlier incarnations.
    has_old_subscriptions: bool,
    /// The longest history that a subscription has been given in this incarnation.
    longest_history: Duration,
    /// Sources that are recorded when the log has begun.
    unrecorded_sources: BTreeSet<BrokerId>,
    /// The brokers whose entries in the roster are not in the log yet.
    unrecorded_roster: BTreeSet<BrokerId>,
    /// The same for their profiles.
    unrecorded_profiles: BTreeSet<BrokerId>,
    ended_runs: BTreeMap<BrokerId, ended_runs::Noted>,
    /// Whether a neighbour has sent all its entries in this run.
    pub(crate) has_current_roster: bool,
    /// At a leaf, the bounds that its parent has stated on the current path. They are not stored.
    bounds_from_parent: BTreeMap<BrokerId, PublishBound>,
    space: Space,
    commits: stall::Commits,
    /// Whether a loss has been appended since the scope was last announced.
    has_new_loss: bool,
    /// The part of this run's suspends by which the idempotency keys have been postponed.
    suspended: Duration,
}

/// The decoded result of a read.
#[derive(Debug, Default)]
pub(crate) struct ReadResult {
    pub(crate) entries: Vec<Entry>,
    /// Whether the log ends with these entries.
    pub(crate) is_end: bool,
    /// The end of a lost range before the entries, and the latest time at which its last entry can have been stored.
    pub(crate) lost: Option<(Position, Time)>,
}

impl ReadResult {
    /// The position up to which the log has been read, unless the read has failed. `known` was stored before it began.
    pub(crate) fn end(&self, known: Position) -> Option<Position> {
        let last = self.entries.last().map(|entry| entry.at);
        last.max(self.lost.map(|(until, _)| until)).max(self.is_end.then_some(known))
    }
}

impl Journal {
    /// Opens a log that is stored up to a position. Returns `None` if a newer release wrote its checkpoint.
    pub(crate) fn open(checkpoint: &[u8], stored: Position) -> Option<Journal> {
        let mut ledger = Ledger::from_checkpoint(checkpoint)?;
        ledger.restore_spans(stored);
        Some(Journal { has_log: true, ledger, stored, recovered: stored, ..Journal::default() })
    }

    /// Applies an entry that follows the checkpoint.
    pub(crate) fn apply_recovered(&mut self, at: Position, record: &LogRecord, event: Option<&Event>) {
        self.ledger.apply(at, record, event);
    }

    pub(crate) fn add_downtime(&mut self, downtime: Duration) {
        self.ledger.downtime += downtime;
    }

    /// Records that recovery has found durable subscriptions, for which the cursors have to be stored regularly.
    pub(crate) fn note_old_subscriptions(&mut self, cx: &mut Context) {
        self.has_old_subscriptions = true;
        cx.timers.set(Timer::StoreOffsets, Some(cx.now + CURSOR_STORE_INTERVAL));
    }

    /// Appends the first entries of an incarnation, unless it has them. They record its run, and the broker's downtime,
    /// which can be measured only until the log is next written.
    pub(crate) fn begin_incarnation(&mut self, cx: &mut Context) {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.append(&LogRecord::Started { downtime: self.ledger.downtime }, None, OnCommit::Nothing, cx);
        }
        self.record_run(cx);
    }

    /// Appends an entry, and applies it to the ledger.
    pub(crate) fn append(&mut self, record: &LogRecord, event: Option<&Event>, action: OnCommit, cx: &mut Context) {
        self.begin_incarnation(cx);
        let at = Position::from(cx.next_event_id());
        self.ledger.apply(at, record, event);
        self.has_new_loss |= scope::is_loss(record);
        // The ledger still tracks acknowledgements in memory until the broker stops.
        if self.failed.is_some() {
            return;
        }
        self.note_expiry(cx.uptime(), event, cx);
        if self.unstored.is_empty() {
            self.commits.awaited_since = cx.time_awake();
        }
        self.unstored_bytes += action.bytes();
        self.unstored_match_bytes += action.match_bytes();
        self.unstored_published_bytes += action.published_bytes();
        self.unstored.push_back((at, action));
        let entry = entry::to_bytes(record, event);
        self.appended_bytes += entry.len() as u64 + ENTRY_HEADER_BYTES;
        cx.out.push(Output::Append { at, entry });
    }

    /// Decodes the result of a read. Entries that have not been reported as stored yet are left for a later read.
    pub(crate) fn decode_read(&self, fetched: Fetched, cx: &mut Context) -> ReadResult {
        let (mut entries, last) = (Vec::with_capacity(fetched.entries.len()), self.stored);
        for entry in fetched.entries.into_iter().take_while(|entry| entry.at <= last) {
            let stored = Time(0) + entry.ran;
            match read_entry(&entry.bytes) {
                Some((LogRecord::PublishedOnce(_) | LogRecord::Session(_), event @ Some(_))) => entries.push(Entry {
                    at: entry.at,
                    stored,
                    record: LogRecord::Published { publisher: None },
                    event,
                }),
                Some((record, event)) => entries.push(Entry { at: entry.at, stored, record, event }),
                None => {
                    report_unreadable_entry(entry.at, cx);
                    entries.push(Entry {
                        at: entry.at,
                        stored,
                        record: LogRecord::GapForAll(Gap {
                            after: cx.own_id(acked::before(entry.at)),
                            until: cx.own_id(entry.at),
                        }),
                        event: None,
                    });
                }
            }
        }
        let stored = entries.first().map_or(cx.uptime(), |entry| entry.stored);
        ReadResult { entries, is_end: fetched.end, lost: fetched.lost.map(|lost| (lost, stored)) }
    }

    /// Writes a checkpoint with this broker's current positions in the streams of others.
    pub(crate) fn write_checkpoint(&mut self, offsets: BTreeMap<Origin, Position>, cx: &mut Context) {
        self.drop_retired(&offsets, cx);
        self.ledger.offsets.extend(offsets);
        self.ledger.archive.entries.note_checkpoint(self.ledger.evicted_upto);
        self.ledger.lineage.published.note_checkpoint(self.ledger.evicted_upto);
        self.ledger.seal_weights();
        // A checkpoint of format 1 must not have the spans, the roster or the notes.
        self.ledger.spans = if self.log_format < LOG_FORMAT { Vec::new() } else { self.spans_with_unstored() };
        let withheld = (self.log_format < LOG_FORMAT).then(|| std::mem::take(&mut self.ledger.roster));
        let mut checkpoint = self.ledger.to_checkpoint();
        checkpoint.blocks.extend(self.ledger.note_blocks().filter(|_| self.has_newest_format()));
        // A replica set sends a checkpoint of format 1 as one piece.
        let is_whole = !self.has_newest_format() && checkpoint.blocks.is_empty();
        cx.out.push(Output::Checkpoint(if is_whole { checkpoint.to_bytes().into() } else { checkpoint }));
        self.ledger.roster.extend(withheld.into_iter().flatten());
        self.repeat_marker(cx);
    }

    pub(crate) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// The reason why the log accepts no more entries.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failed.as_deref()
    }

    pub(crate) fn unstored_bytes(&self) -> usize {
        self.unstored_bytes
    }

    /// An estimate of the space in the log that this run has used.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// Whether the log takes the entries of the newest format. That of a replica set waits for its last old replica.
    pub(crate) fn has_newest_format(&self) -> bool {
        self.log_format >= LOG_FORMAT
    }

    pub(crate) fn has_log(&self) -> bool {
        self.has_log
    }

    pub(crate) fn is_logging(&self) -> bool {
        self.has_log && self.failed.is_none()
    }

    /// Checks that there is a log and that it has not failed.
    pub(crate) fn check_log(&self) -> Result<(), Refusal> {
        match &self.failed {
            Some(reason) => Err(Refusal::StorageFailed { reason: reason.to_string() }),
            None if self.has_log => Ok(()),
            None => Err(Refusal::NothingStored),
        }
    }

    /// The refusal for requests that wait for the log, if it has failed.
    pub(crate) fn log_failure(&self) -> Option<Refusal> {
        self.check_log().err().filter(|_| self.has_log)
    }

    /// Checks that the log works and has room for `more` bytes of events.
    pub(crate) fn check_storage(&self, more: usize, cx: &Context) -> Result<(), Refusal> {
        self.check_log()?;
        let limit = cx.config.stream_bytes;
        if self.limited_bytes(cx) + more > limit {
            Err(Refusal::Limit { what: "bytes of events that wait for the disk".into(), limit: limit as u64 })
        } else {
            Ok(())
        }
    }

    /// The unstored bytes that count towards that limit.
    fn limited_bytes(&self, cx: &Context) -> usize {
        // Matches have room of their own, which fills only if the driver cannot hold their publishers back.
        self.unstored_bytes - self.unstored_match_bytes.min(cx.config.stream_bytes.saturating_mul(2))
    }

    /// The position of the last entry, stored or not.
    pub(crate) fn last_appended(&self) -> Position {
        self.unstored.back().map_or(self.stored, |(at, _)| *at)
    }

    /// The position of the last stored entry.
    pub(crate) fn last_stored(&self) -> Position {
        self.stored
    }

    /// The position up to which earlier incarnations wrote the log.
    pub(crate) fn recovered_upto(&self) -> Position {
        self.recovered
    }

    /// Stores the first position in a stream that the log does not know yet. Without it, a crash would make the durable
    /// subscriptions receive that stream's whole history.
    pub(crate) fn store_new_stream(&mut self, origin: Origin, offset: Position, cx: &mut Context) {
        if !self.ledger.offsets.contains_key(&origin) && self.is_logging() {
            self.append(&LogRecord::Cursors(vec![(origin, offset)]), None, OnCommit::Nothing, cx);
        }
    }

    /// The incarnations that wrote the log, and its lost ranges.
    pub(crate) fn log_history(&self) -> &History {
        &self.ledger.history
    }

    /// The time since an entry was stored, including the downtime that the wall clock has measured since then.
    pub(crate) fn age_with_downtime(&self, at: Position, stored: Time, cx: &Context) -> Duration {
        let Ledger { downtime, history, .. } = &self.ledger;
        cx.uptime().since(stored) + downtime.saturating_sub(history.downtime_before(at).unwrap_or(*downtime))
    }

    /// Makes the first contact with a source reach back by the history of a subscription.
    pub(crate) fn note_history(&mut self, since: Option<Duration>) {
        self.longest_history = self.longest_history.max(since.unwrap_or(FOREVER).min(FOREVER));
    }

    /// Whether only the history of a subscription reaches back to a time.
    pub(crate) fn is_only_history(&self, time: Time, cx: &Context) -> bool {
        !self.longest_history.is_zero() && !self.has_old_subscriptions && time <= cx.started_at
    }

    /// The age of the oldest event that a local subscription can want.
    pub(crate) fn interested_since(&self, cx: &Context) -> Duration {
        self.subscribed_since(cx) + cx.pauses.paused_since(cx.started_at) + self.longest_history
    }

    /// The time since this log's first run began.
    pub(crate) fn lifetime(&self, cx: &Context) -> Duration {
        cx.uptime().since(Time(0)) + self.ledger.downtime
    }

    /// The time since the oldest local subscription can have been created.
    pub(crate) fn subscribed_since(&self, cx: &Context) -> Duration {
        match self.has_old_subscriptions {
            true => self.lifetime(cx),
            false => cx.now.since(cx.started_at),
        }
    }

    /// Whether some durable subscriptions are older than this run of the broker.
    pub(crate) fn has_subscriptions_from_earlier_runs(&self, cx: &Context) -> bool {
        self.subscribed_since(cx) > cx.now.since(cx.started_at)
    }

    /// How far to reach back in a source that has never been read. The wall clock cannot be trusted to have measured
    /// this broker's downtime, so durable subscriptions from earlier runs ask for everything.
    pub(crate) fn first_contact_span(&self, stream: Stream, cx: &Context) -> Duration {
        match stream {
            _ if self.has_subscriptions_from_earlier_runs(cx) => FOREVER,
            Stream::Durable => self.interested_since(cx),
            Stream::Reliable => self.subscribed_since(cx) + cx.pauses.paused_since(cx.started_at),
        }
    }

    pub(crate) fn retained(&self) -> &RetainedMap {
        &self.ledger.retained
    }

    /// The position up to which retention has deleted the log.
    pub(crate) fn evicted_upto(&self) -> Position {
        self.ledger.evicted_upto
    }

    /// Whether the log has a trace of any other broker, even of a retired one, or is of a format without a roster.
    pub(crate) fn may_know_other_brokers(&self, cx: &Context) -> bool {
        let Ledger { roster, sources, offsets, retained, .. } = &self.ledger;
        let mut known = roster.keys().chain(sources.keys()).chain(offsets.keys().map(|(source, _)| source));
        !self.has_newest_format() || retained.progress.has_had_peers() || known.any(|broker| *broker != cx.identity.id)
    }

    /// The subscription of this name, if the log works.
    pub(crate) fn check_durable(&self, name: &Arc<str>) -> Result<&Subscription, Refusal> {
        self.check_log()?;
        self.ledger.subscriptions.get(name).ok_or_else(|| Refusal::UnknownName { name: name.clone() })
    }
}

pub(crate) fn report_unreadable_entry(at: Position, cx: &mut Context) {
    let what = format!("entry {}.{} of its log", at.incarnation, at.number);
    cx.out.push(Output::Notice(Notice::Unreadable { broker: cx.identity.id, what }));
}
