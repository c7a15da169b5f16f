//! What outlives a crash: durable events and durable subscriptions, in one log.
//!
//! The core does not touch the disk. It says what is to be appended ([`Output::Append`]), hears how far that is stored
//! ([`Input::Stored`](crate::Input::Stored)), and asks for what it needs again ([`Output::Fetch`]). Nothing that is durable leaves
//! the core, and no receipt for it, before it is stored.
//!
//! Everything stands in one log, in the order in which it happened, so that a crash never leaves two things that do not agree. A
//! [`Ledger`] sums up what the log says; the core starts again with the last one and the entries behind it.

mod acked;
mod admin;
mod backfill;
mod consumer;
mod counting;
mod delivery;
mod entry;
mod history;
mod homes;
mod inspect;
mod ledger;
mod lookup;
mod producers;
mod redelivery;
mod retention;
mod scan;
mod sources;
mod status;
mod subscriptions;

pub(crate) use entry::{Entry, LogRecord};
pub(crate) use history::History;

use crate::common::FilterIndex;
use crate::context::Context;
use crate::context::Timer;
use crate::envelope::{Origin, Stream};
use crate::interest::Network;
use crate::interest::Requester;
use crate::recipients::Recipients;
use crate::streams::Response;
use crate::streams::Streams;
use crate::{
    After, BrokerId, ClientId, EventId, Fetched, Gap, Notice, Output, Position, Recovered, Refusal, Reply, ReplyExt,
    RequestId, Time,
};
use backfill::Backfills;
use consumer::ConsumerSet;
use counting::Counting;
use enroute_filter::{Event, Filter};
use homes::Homes;
use ledger::Ledger;
use lookup::Lookups;
use redelivery::ScheduledTask;
use retention::Retention;
use scan::Scan;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// How far the streams of others have been read is stored as often, for durable subscriptions that want few of them.
const CURSOR_STORE_INTERVAL: Duration = Duration::from_secs(60);

/// So much is read of the log at a time.
const READ_BYTES: usize = 1 << 20;

/// The log, as the core sees it.
#[derive(Debug, Default)]
pub(crate) struct Storage {
    /// Whether there is a log; else nothing here is of use.
    has_log: bool,
    /// Why the log takes nothing more.
    failed: Option<Arc<str>>,
    ledger: Ledger,
    /// All up to here is stored.
    stored: Position,
    /// All up to here was stored in earlier lives.
    recovered: Position,
    /// What is appended and not stored, in order, and what follows when it is.
    unstored: VecDeque<(Position, OnCommit)>,
    /// Bytes of events among that.
    unstored_bytes: usize,
    /// What is being read from the log.
    reads: BTreeMap<u64, ReadPurpose>,
    last_read: u64,
    /// Whether something has been appended in this life.
    has_begun: bool,
    /// Whether there are durable subscriptions from earlier lives.
    has_old_subscriptions: bool,
    /// When those were placed that are of this life.
    created: BTreeMap<Arc<str>, Time>,
    subscriptions: FilterIndex<Arc<str>>,
    /// Who takes what durable subscriptions gather.
    consumers: BTreeMap<Arc<str>, ConsumerSet>,
    /// What is to be done for them, and when.
    due: BTreeSet<(Time, Arc<str>, ScheduledTask)>,
    /// Whether this incarnation has published a dead letter.
    has_dead_letters: bool,
    /// The events of each origin that were dropped for lack of room, and whose gap is not stored yet.
    dropped: BTreeMap<BrokerId, Gap>,
    lookups: Lookups,
    /// Sources that are recorded when the log has begun.
    unrecorded_sources: BTreeSet<BrokerId>,
    homes: Homes,
    counting: Counting,
    retention: Retention,
    backfills: Backfills,
    /// Who publishes under a name.
    producers: BTreeMap<Arc<str>, ClientId>,
    /// The same for each client that takes or publishes.
    clients: BTreeMap<ClientId, ClientState>,
}

impl Storage {
    /// The position of the last entry, stored or not.
    fn appended(&self) -> Position {
        self.unstored.back().map_or(self.stored, |(at, _)| *at)
    }
}

/// What a client uses of the log.
#[derive(Debug, Default)]
struct ClientState {
    producer_id: Option<Arc<str>>,
    allows_sequence_gaps: bool,
    /// Durable subscriptions that it takes, or took until another client did.
    consumes: BTreeSet<Arc<str>>,
}

/// What follows when something is stored.
#[derive(Debug)]
enum OnCommit {
    /// An event that was published here goes out, and its receipt.
    Publish(ClientId, RequestId, Event, Vec<Arc<str>>),
    /// A dead letter goes out.
    DeadLetter(Event, Vec<Arc<str>>),
    /// It had been published already, and only the receipt goes out.
    Receipt(ClientId, RequestId),
    /// An event with its id and age goes to the consumers of these subscriptions.
    Deliver(EventId, Duration, Event, Vec<Arc<str>>),
    /// A durable subscription is there, and is answered when it is in force.
    Confirm(ClientId, RequestId, Arc<Filter>),
    Reply(ClientId, RequestId, Reply),
    ReplyExt(ClientId, RequestId, ReplyExt),
    Gap(Gap),
    Scan(Box<Scan>),
    Nothing,
}

impl OnCommit {
    fn bytes(&self) -> usize {
        match self {
            OnCommit::Publish(_, _, event, _) | OnCommit::DeadLetter(event, _) | OnCommit::Deliver(_, _, event, _) => {
                event.as_bytes().len()
            }
            _ => 0,
        }
    }
}

/// For what something is read from the log.
#[derive(Debug)]
pub(crate) enum ReadPurpose {
    Response(Response),
    /// The next entries of a durable subscription, or its open event at this position.
    Subscription(Arc<str>, Option<Position>),
    Scan(Box<Scan>),
}

/// What has been read.
#[derive(Debug, Default)]
pub(crate) struct ReadResult {
    pub(crate) entries: Vec<Entry>,
    /// Whether nothing is behind them.
    pub(crate) is_end: bool,
    /// What the log has lost before them: up to where, and when the last of that was stored at the latest.
    pub(crate) lost: Option<(Position, Time)>,
}

impl Storage {
    fn recover_entry(
        &mut self,
        at: Position,
        stored: Time,
        record: &LogRecord,
        event: Option<&Event>,
        net: &mut Network,
    ) {
        match (record, event) {
            (LogRecord::Published { .. }, Some(event)) => {
                let names = self.subscriptions.matches(event);
                self.count_waiting(&names, Some(stored), &net.cx);
            }
            (LogRecord::Backfilled { name, .. } | LogRecord::Redelivered { name, .. }, Some(_)) => {
                self.count_waiting(std::slice::from_ref(name), Some(stored), &net.cx);
            }
            (LogRecord::InterestReceiver { excluded, .. } | LogRecord::ReceivedLate { excluded, .. }, Some(event)) => {
                let mut names = self.subscriptions.matches(event);
                names.retain(|name| !excluded.contains(name));
                self.count_waiting(&names, Some(stored), &net.cx);
            }
            (LogRecord::Subscribed { name, filter } | LogRecord::Defined { name, filter, .. }, _) => {
                self.register_durable(name, &Arc::new(filter.clone()), net)
            }
            (LogRecord::Deleted { name }, _) => self.remove_durable(name, net),
            _ => {}
        }
        self.ledger.apply(at, record, event);
    }

    fn report_unreadable_entry(&self, at: Position, cx: &mut Context) {
        let what = format!("entry {}.{} of its log", at.incarnation, at.number);
        cx.out.push(Output::Notice(Notice::Unreadable { broker: cx.identity.id, what }));
    }

    /// Appends to the log; in each life first for how long the broker has been away, which is known only until something is
    /// stored.
    fn append(&mut self, record: &LogRecord, event: Option<&Event>, action: OnCommit, cx: &mut Context) {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.append(&LogRecord::Started { downtime: self.ledger.downtime }, None, OnCommit::Nothing, cx);
        }
        let at = Position::from(cx.next_event_id());
        self.ledger.apply(at, record, event);
        // What is done to events is known at least while the broker lives.
        if self.failed.is_some() {
            return;
        }
        self.unstored_bytes += action.bytes();
        self.unstored.push_back((at, action));
        cx.out.push(Output::Append { at, entry: entry::to_bytes(record, event) });
    }

    /// Whether there is a log that has not failed.
    fn check_log(&self) -> Result<(), Refusal> {
        match &self.failed {
            Some(reason) => Err(Refusal::StorageFailed { reason: reason.to_string() }),
            None if self.has_log => Ok(()),
            None => Err(Refusal::NothingStored),
        }
    }

    /// Whether the log works and has room for `more` bytes of events.
    fn check_storage(&self, more: usize, cx: &Context) -> Result<(), Refusal> {
        self.check_log()?;
        let limit = cx.config.stream_bytes;
        if self.unstored_bytes + more > limit {
            Err(Refusal::Limit { what: "bytes of events that wait for the disk".into(), limit: limit as u64 })
        } else {
            Ok(())
        }
    }

    /// Whether what comes for durable subscriptions can be kept; what of it can be asked for again is not taken before.
    pub(crate) fn may_store(&self, cx: &Context) -> bool {
        self.unstored_bytes <= cx.config.stream_bytes && !self.retention.holds_back_sources() || self.failed.is_some()
    }

    /// The position of the last stored entry.
    pub(crate) fn last_stored(&self) -> Position {
        self.stored
    }

    /// What all durable subscriptions want together.
    pub(crate) fn durable_filter(&self, cx: &Context) -> Filter {
        let subscriptions = self.ledger.subscriptions.values();
        let wanted = subscriptions.flat_map(|it| it.filter.conjunctions().iter().cloned());
        Filter::any_of(wanted, &cx.config.limits).unwrap_or_else(|_| Filter::always())
    }

    /// Whether much waits for the disk.
    pub(crate) fn is_disk_behind(&self, cx: &Context) -> bool {
        4 * self.unstored_bytes > cx.config.stream_bytes || self.retention.holds_back_sources()
    }

    /// The log takes nothing more. What waits for it is refused.
    pub(crate) fn on_storage_failed(&mut self, reason: String, cx: &mut Context) {
        self.failed = Some(reason.as_str().into());
        self.unstored_bytes = 0;
        let unstored = std::mem::take(&mut self.unstored).into_iter().map(|(_, action)| action);
        for action in unstored.chain(self.counting.take_replies()) {
            match action {
                OnCommit::Confirm(client, ..) if !self.clients.contains_key(&client) => {}
                OnCommit::Publish(client, request, ..)
                | OnCommit::Receipt(client, request)
                | OnCommit::Confirm(client, request, _)
                | OnCommit::ReplyExt(client, request, _)
                | OnCommit::Reply(client, request, _) => {
                    cx.refuse(client, request, Refusal::StorageFailed { reason: reason.clone() });
                }
                OnCommit::Gap(gap) => self.store_gap(gap, cx),
                OnCommit::Deliver(id, ..) => self.note_dropped(id, cx),
                OnCommit::DeadLetter(..) | OnCommit::Scan(_) | OnCommit::Nothing => {}
            }
        }
    }

    /// Reads on in the log. Gives the number of the reading.
    pub(crate) fn fetch(&mut self, purpose: ReadPurpose, after: After, cx: &mut Context) -> u64 {
        self.fetch_bytes(purpose, after, READ_BYTES, cx)
    }

    fn fetch_bytes(&mut self, purpose: ReadPurpose, after: After, bytes: usize, cx: &mut Context) -> u64 {
        self.last_read += 1;
        let read = self.last_read;
        self.reads.insert(read, purpose);
        cx.out.push(Output::Fetch { read, after, bytes });
        read
    }

    /// A stream is read to its end. If the log does not know it yet, a crash would make all that has been in it come for durable
    /// subscriptions.
    pub(crate) fn store_new_stream(&mut self, origin: Origin, offset: Position, cx: &mut Context) {
        let is_new = !self.subscriptions.is_empty() && !self.ledger.offset.contains_key(&origin);
        if is_new && self.failed.is_none() {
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

    /// For how long somebody here has been interested in events, at the longest.
    pub(crate) fn interested_since(&self, cx: &Context) -> Duration {
        match self.has_old_subscriptions {
            true => cx.uptime().since(Time(0)) + self.ledger.downtime,
            false => cx.now.since(cx.started_at),
        }
    }

    /// The names of the durable subscriptions that want an event.
    pub(crate) fn matching_durable_names(&mut self, event: &Event) -> Vec<String> {
        self.subscriptions.matches(event).iter().map(ToString::to_string).collect()
    }

    pub(crate) fn has_durable_subscriptions(&self) -> bool {
        !self.subscriptions.is_empty()
    }

    /// An event has come; if a durable subscription wants it, it is stored. Says for how many.
    pub(crate) fn store_for_durable(
        &mut self,
        id: EventId,
        stream: Option<Stream>,
        event: &Event,
        cx: &mut Context,
    ) -> usize {
        self.store_late_for_durable(id, stream, event, Time(u64::MAX), Duration::ZERO, cx)
    }

    /// As [`Storage::store_for_durable`], but not for subscriptions that are newer than the event, which was published at `latest`.
    /// Its time to live counts from `age` ago.
    pub(crate) fn store_late_for_durable(
        &mut self,
        id: EventId,
        stream: Option<Stream>,
        event: &Event,
        latest: Time,
        age: Duration,
        cx: &mut Context,
    ) -> usize {
        let matching = self.subscriptions.matches(event);
        let is_excluded = |name: &Arc<str>| {
            let subscription = self.ledger.subscriptions.get(name);
            self.created.get(name).is_some_and(|created| *created > latest)
                || stream == Some(Stream::Durable) && subscription.is_some_and(|it| it.is_backfilled(id))
        };
        let (excluded, names): (Vec<_>, Vec<_>) = matching.into_iter().partition(is_excluded);
        if names.is_empty() {
            return 0;
        }
        // A durable event is fetched from its source again after a restart, and is not accepted before there is room.
        let has_room = self.check_storage(event.as_bytes().len(), cx).is_ok() && !self.retention.holds_back_sources();
        if !has_room && stream != Some(Stream::Durable) {
            cx.counters.lost_overflow += 1;
            self.note_dropped(id, cx);
            return 0;
        }
        if self.failed.is_some() {
            return 0;
        }
        self.report_dropped(cx);
        let record = match age {
            Duration::ZERO => LogRecord::InterestReceiver { id, stream, excluded },
            _ => LogRecord::ReceivedLate { id, stream, excluded, age },
        };
        let count = names.len();
        self.append_for(names, &record, id, age, event, cx);
        count
    }

    /// Appends an event to the backlogs of some subscriptions.
    fn append_for(
        &mut self,
        names: Vec<Arc<str>>,
        record: &LogRecord,
        id: EventId,
        age: Duration,
        event: &Event,
        cx: &mut Context,
    ) {
        self.count_waiting(&names, None, cx);
        self.append(record, Some(event), OnCommit::Deliver(id, age, event.unshared(), names), cx);
    }

    /// Reports the first event of an origin that is dropped for lack of room. Later ones are reported together.
    fn note_dropped(&mut self, id: EventId, cx: &mut Context) {
        if let Some(gap) = self.dropped.get_mut(&id.origin) {
            gap.until = id;
            return;
        }
        self.dropped.insert(id.origin, Gap { after: id, until: id });
        cx.counters.gaps += 1;
        self.store_gap(Gap { after: EventId { sequence: id.sequence.saturating_sub(1), ..id }, until: id }, cx);
        self.schedule(cx.now + redelivery::DISK_RETRY_DELAY, &"".into(), ScheduledTask::Dropped, cx);
    }

    /// Stores a gap for the events that were dropped after the first one.
    fn report_dropped(&mut self, cx: &mut Context) {
        for gap in std::mem::take(&mut self.dropped).into_values().filter(|gap| gap.after != gap.until) {
            cx.counters.gaps += 1;
            self.store_gap(gap, cx);
        }
    }
}

impl Streams {
    /// There is a log, and this is what stands in it.
    pub(crate) fn on_recovered(&mut self, recovered: Recovered, local: &mut Recipients, net: &mut Network) {
        let Recovered { checkpoint, entries, stored, ran, away: downtime } = recovered;
        let Some(ledger) = Ledger::from_checkpoint(&checkpoint) else {
            let reason = "the log's checkpoint is of a newer version".to_owned();
            return self.storage.on_storage_failed(reason, &mut net.cx);
        };
        net.cx.earlier_uptime = ran;
        self.storage = Storage { has_log: true, ledger, stored, recovered: stored, ..Storage::default() };
        self.storage.register_recovered(net);
        for entry in entries {
            match entry::read(&entry.bytes) {
                Some((record, event)) => {
                    self.storage.recover_entry(entry.at, Time(0) + entry.ran, &record, event.as_ref(), net)
                }
                None => self.storage.report_unreadable_entry(entry.at, &mut net.cx),
            }
        }
        self.storage.ledger.downtime += downtime;
        for (origin, offset) in self.storage.ledger.offset.clone() {
            self.set_cursor(origin, offset);
        }
        if !self.storage.subscriptions.is_empty() {
            self.storage.has_old_subscriptions = true;
            net.cx.timers.set(Timer::StoreOffsets, Some(net.cx.now + CURSOR_STORE_INTERVAL));
        }
        if self.storage.ledger.publishes {
            self.resume_after(stored, &net.cx);
            // Of what others want nothing is known but that it may be in the log.
            net.interest.widen_scope_to_anything(&mut net.router, &mut net.cx);
        }
        self.recount_all(local, net);
        let backfilling = self.storage.ledger.subscriptions.iter().filter(|(_, it)| it.details.backfill.is_some());
        for name in backfilling.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.storage.schedule(net.cx.now + backfill::RESUME_DELAY, &name, ScheduledTask::Backfill, &mut net.cx);
        }
    }

    /// All up to a position is stored. `is_full` asks for a checkpoint.
    pub(crate) fn on_stored(&mut self, upto: Position, is_full: bool, local: &mut Recipients, net: &mut Network) {
        self.commit_upto(upto, local, net);
        self.acknowledge_feed(1, net);
        self.acknowledge_backfills(net);
        self.storage.record_sources(&mut net.cx);
        if is_full {
            let offset: Vec<_> = self.offset().collect();
            self.storage.ledger.offset.extend(offset);
            self.update_remote_homes(net);
            self.refresh_sources(net);
            net.cx.out.push(Output::Checkpoint(self.storage.ledger.to_checkpoint()));
        }
    }

    /// Does something when all that has been appended is stored, perhaps at once.
    fn when_stored(&mut self, action: OnCommit, local: &mut Recipients, net: &mut Network) {
        match self.storage.unstored.back() {
            Some((at, _)) => self.storage.unstored.push_back((*at, action)),
            None => self.run_on_commit(self.storage.stored, action, local, net),
        }
    }

    /// Does what had to wait until all up to a position is stored.
    fn commit_upto(&mut self, upto: Position, local: &mut Recipients, net: &mut Network) {
        while let Some((at, action)) = self.storage.unstored.pop_front_if(|(at, _)| *at <= upto) {
            self.storage.stored = at;
            self.storage.unstored_bytes -= action.bytes();
            self.run_on_commit(at, action, local, net);
        }
    }

    fn run_on_commit(&mut self, at: Position, action: OnCommit, local: &mut Recipients, net: &mut Network) {
        match action {
            OnCommit::Publish(client, request, event, names) => {
                self.publish_stored(at, Some((client, request)), &event, &names, local, net);
            }
            OnCommit::DeadLetter(event, names) => self.publish_stored(at, None, &event, &names, local, net),
            OnCommit::Receipt(client, request) => self.storage.acknowledge_duplicate(client, request, &mut net.cx),
            OnCommit::Deliver(id, age, event, names) => self.storage.deliver_stored(at, id, age, &event, &names, net),
            // Nobody waits for the answer of a client that has gone meanwhile.
            OnCommit::Confirm(client, ..) if !self.storage.clients.contains_key(&client) => {}
            OnCommit::Confirm(client, request, filter) => {
                net.interest.await_propagation(Requester::Client(client, request), filter, &net.router, &mut net.cx)
            }
            OnCommit::Reply(client, request, reply) => net.cx.reply(client, request, reply),
            OnCommit::ReplyExt(client, request, reply) => net.cx.reply_ext(client, request, reply),
            OnCommit::Scan(scan) => self.continue_scan(scan, local, net),
            OnCommit::Gap(gap) => self.storage.deliver_stored_gap(at, gap, &mut net.cx),
            OnCommit::Nothing => {}
        }
    }

    /// Something has been read. What is stored, but not yet said to be, comes later.
    pub(crate) fn on_fetched(&mut self, read: u64, fetched: Fetched, local: &mut Recipients, net: &mut Network) {
        let Some(purpose) = self.storage.reads.remove(&read) else { return };
        let (mut entries, last) = (Vec::with_capacity(fetched.entries.len()), self.storage.stored);
        for entry in fetched.entries.into_iter().take_while(|entry| entry.at <= last) {
            let stored = Time(0) + entry.ran;
            match entry::read(&entry.bytes) {
                Some((record, event)) => entries.push(Entry { at: entry.at, stored, record, event }),
                None => {
                    self.storage.report_unreadable_entry(entry.at, &mut net.cx);
                    entries.push(Entry {
                        at: entry.at,
                        stored,
                        record: LogRecord::GapForAll(Gap {
                            after: net.cx.own_id(acked::before(entry.at)),
                            until: net.cx.own_id(entry.at),
                        }),
                        event: None,
                    });
                }
            }
        }
        let stored = entries.first().map_or(net.cx.uptime(), |entry| entry.stored);
        let found = ReadResult { entries, is_end: fetched.end, lost: fetched.lost.map(|lost| (lost, stored)) };
        match purpose {
            ReadPurpose::Response(response) => self.on_read_for_response(response, &found, net),
            ReadPurpose::Subscription(name, needed) => {
                self.storage.on_read_for_subscription(&name, read, needed, found, net)
            }
            ReadPurpose::Scan(scan) => self.on_read_for_scan(scan, found, local, net),
        }
    }

    /// Stores how far the streams of others have been read, since a durable subscription depends on it.
    pub(crate) fn store_cursors(&mut self, cx: &mut Context) {
        let stored = &self.storage.ledger.offset;
        let offset: Vec<_> = self.offset().filter(|(origin, at)| stored.get(origin) != Some(at)).collect();
        if !offset.is_empty() && self.storage.failed.is_none() {
            self.storage.append(&LogRecord::Cursors(offset), None, OnCommit::Nothing, cx);
        }
        cx.timers.set(Timer::StoreOffsets, Some(cx.now + CURSOR_STORE_INTERVAL));
    }

    pub(crate) fn on_store_cursors_due(&mut self, cx: &mut Context) {
        if !self.storage.subscriptions.is_empty() {
            self.store_cursors(cx);
        }
    }
}
