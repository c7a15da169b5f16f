//! Durable events and durable subscriptions, which survive a crash in one log.
//!
//! The core does no disk I/O. It asks the driver to append entries ([`Output::Append`]), learns how far they are stored
//! ([`Input::Stored`](crate::Input::Stored)), and asks it to read entries back ([`Output::Fetch`]). Neither a durable
//! event nor its receipt leaves the core before the event is stored.
//!
//! All records go into one log in the order in which they happened, so a crash never leaves two inconsistent files. A
//! [`Ledger`] summarises the log. After a restart, the core recovers from the last checkpoint of the ledger and the
//! entries after it.

mod acked;
mod admin;
mod backfill;
mod consumer;
mod counting;
mod delivery;
mod entry;
mod fencing;
mod history;
mod homes;
mod inspect;
mod keys;
mod ledger;
mod lineage;
mod lookup;
mod losses;
mod producers;
mod read_filter;
mod redelivery;
pub(super) mod retained;
mod retention;
mod scan;
mod sessions;
mod sources;
mod space;
mod status;
mod subscriptions;
mod summary;

pub use entry::LOG_FORMAT;
pub(crate) use entry::{Entry, LogRecord};
pub(crate) use history::History;
pub(crate) use lineage::{Loss, OPEN_END};
pub(crate) use sessions::{Session, Step};
pub use summary::{BlockFilter, SummaryBuilder};

use crate::common::FilterIndex;
use crate::context::{Context, Timer};
use crate::envelope::{LostRange, Origin, Stream, Verdict};
use crate::interest::{Network, Requester};
use crate::output::Output;
use crate::recipients::Recipients;
use crate::streams::{Response, Streams};
use crate::{
    After, BrokerId, ClientId, EventId, Fetched, Gap, Notice, Position, Recovered, Refusal, Reply, ReplyExt, RequestId,
    Time,
};
use backfill::Backfills;
use consumer::ConsumerSet;
use counting::Counting;
use enroute_filter::{Event, Filter};
use homes::Homes;
use ledger::Ledger;
use lookup::Lookups;
use producers::acknowledge_duplicate;
use redelivery::ScheduledTask;
use retention::Retention;
use scan::Scan;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The interval at which the cursors in other brokers' streams are stored. It matters for durable subscriptions that
/// match few events.
const CURSOR_STORE_INTERVAL: Duration = Duration::from_secs(60);

/// The size of one read from the log.
const READ_BYTES: usize = 1 << 20;

/// The core's view of the log.
#[derive(Debug, Default)]
pub(crate) struct Storage {
    /// Whether the broker has a log. Without one, the other fields are unused.
    has_log: bool,
    /// The format of new entries, or 0 until the driver reports it.
    log_format: u32,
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
    /// The pending reads, by number.
    reads: BTreeMap<u64, ReadPurpose>,
    last_read: u64,
    /// Whether this incarnation has appended an entry.
    has_begun: bool,
    /// The last incarnation whose run this process has recorded.
    recorded_run: u64,
    /// The entry that must be stored before a reliable event is acknowledged.
    awaited_marker: Position,
    /// Whether there are durable subscriptions from earlier incarnations.
    has_old_subscriptions: bool,
    /// The creation times of the subscriptions that this incarnation has created.
    created: BTreeMap<Arc<str>, Time>,
    subscriptions: FilterIndex<Arc<str>>,
    /// The consumers of each durable subscription.
    consumers: BTreeMap<Arc<str>, ConsumerSet>,
    /// The scheduled tasks, each with its time and subscription.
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
    space: space::Space,
    backfills: Backfills,
    sessions: sessions::SessionIndex,
    retained: retained::RetainedState,
    /// The client that currently holds each producer id.
    producers: BTreeMap<Arc<str>, ClientId>,
    /// The producer id and subscriptions of each client that uses the log.
    clients: BTreeMap<ClientId, ClientState>,
}

impl Storage {
    /// The position of the last entry, stored or not.
    fn appended(&self) -> Position {
        self.unstored.back().map_or(self.stored, |(at, _)| *at)
    }
}

/// A client's use of the log.
#[derive(Debug, Default)]
struct ClientState {
    producer_id: Option<Arc<str>>,
    allows_sequence_gaps: bool,
    /// The durable subscriptions that it consumes, or consumed until another client took over.
    consumes: BTreeSet<Arc<str>>,
}

/// The action that follows when an entry is stored.
#[derive(Debug)]
enum OnCommit {
    /// Publishes a local event and sends its receipt.
    Publish(ClientId, RequestId, Event, Vec<Arc<str>>),
    /// Publishes a dead letter, or the event of a stored session, which have no receipts.
    DeadLetter(Event, Vec<Arc<str>>),
    /// Sends the receipt for a duplicate of an event that was published before.
    Receipt(ClientId, RequestId),
    /// Delivers an event, with its id and age, to the consumers of these subscriptions.
    Deliver(EventId, Duration, Event, Vec<Arc<str>>),
    /// Confirms a durable subscription once its filter has propagated.
    Confirm(ClientId, RequestId, Arc<Filter>),
    Reply(ClientId, RequestId, Reply),
    ReplyExt(ClientId, RequestId, ReplyExt),
    Gap(Gap),
    Scan(Box<Scan>),
    /// Starts the deliveries to a consumer of a subscription.
    Admit(ClientId, Arc<str>),
    /// Answers another broker's lookup with this number and name.
    Lookup(BrokerId, u64, String),
    /// Begins the response to a fetch.
    Respond(Box<Response>),
    /// Sends the verdict on a trail to its reader, or to this leaf's proxy.
    Verdict(BrokerId, Box<Verdict>),
    /// Moves the durable stream to the record of a run or a branch, which may report a loss.
    Milestone(Option<LostRange>),
    /// Publishes the reliable events that wait for their marker.
    Marker,
    Nothing,
}

impl OnCommit {
    fn bytes(&self) -> usize {
        match self {
            OnCommit::Publish(_, _, event, _) | OnCommit::DeadLetter(event, _) | OnCommit::Deliver(_, _, event, _) => {
                event.as_bytes().len()
            }
            OnCommit::ReplyExt(.., reply) => fencing::reply_size(reply),
            _ => 0,
        }
    }
}

/// The purpose of a read from the log.
#[derive(Debug)]
pub(crate) enum ReadPurpose {
    Response(Response),
    /// The next entries of a durable subscription, or its open event at this position.
    Subscription(Arc<str>, Option<Position>),
    /// The queued event at this position, for a stored session.
    Session(Arc<str>, Position),
    Scan(Box<Scan>),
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

impl Storage {
    fn recover_entry(
        &mut self,
        at: Position,
        stored: Time,
        record: &LogRecord,
        event: Option<&Event>,
        net: &mut Network,
    ) {
        if let LogRecord::Session(record) = record {
            self.apply_session(record, Time(0), net);
        }
        if let Some(event) = event {
            self.recover_queued(at, record, event);
        }
        match (record, event) {
            (LogRecord::Published { .. } | LogRecord::PublishedOnce(_) | LogRecord::Session(_), Some(event)) => {
                let names = self.subscriptions.matches(event);
                self.count_waiting(&names, Some(stored), &net.cx);
            }
            (LogRecord::Backfilled { name, .. } | LogRecord::Redelivered { name, .. }, Some(_)) => {
                self.count_waiting(std::slice::from_ref(name), Some(stored), &net.cx);
            }
            (LogRecord::Received { excluded, .. } | LogRecord::ReceivedLate { excluded, .. }, Some(event)) => {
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

    /// Appends an entry. The first entry of an incarnation records the broker's downtime, which can be measured only
    /// until the log is next written.
    fn append(&mut self, record: &LogRecord, event: Option<&Event>, action: OnCommit, cx: &mut Context) {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.append(&LogRecord::Started { downtime: self.ledger.downtime }, None, OnCommit::Nothing, cx);
        }
        self.record_run(cx);
        // The map's entry goes first, so that no crash can leave an acknowledged message without it.
        let published = event.filter(|_| {
            matches!(record, LogRecord::Published { .. } | LogRecord::PublishedOnce(_) | LogRecord::Session(_))
        });
        if let Some(event) = published {
            self.retain_local(event, cx);
        }
        let at = Position::from(cx.next_event_id());
        self.ledger.apply(at, record, event);
        // The ledger still tracks acknowledgements in memory until the broker stops.
        if self.failed.is_some() {
            return;
        }
        self.unstored_bytes += action.bytes();
        self.collect_appended(at, &action);
        self.unstored.push_back((at, action));
        cx.out.push(Output::Append { at, entry: entry::to_bytes(record, event) });
        if let Some(event) = published {
            self.offer_published(at, event, cx);
        }
    }

    pub(crate) fn has_log(&self) -> bool {
        self.has_log
    }

    fn is_logging(&self) -> bool {
        self.has_log && self.failed.is_none()
    }

    /// Checks that there is a log and that it has not failed.
    fn check_log(&self) -> Result<(), Refusal> {
        match &self.failed {
            Some(reason) => Err(Refusal::StorageFailed { reason: reason.to_string() }),
            None if self.has_log => Ok(()),
            None => Err(Refusal::NothingStored),
        }
    }

    /// Checks that the log works and has room for `more` bytes of events.
    fn check_storage(&self, more: usize, cx: &Context) -> Result<(), Refusal> {
        self.check_log()?;
        let limit = cx.config.stream_bytes;
        if self.unstored_bytes + more > limit {
            Err(Refusal::Limit { what: "bytes of events that wait for the disk".into(), limit: limit as u64 })
        } else {
            Ok(())
        }
    }

    /// Whether there is room for more events for durable subscriptions. Events that can be fetched again are not
    /// accepted until there is.
    pub(crate) fn may_store(&self, cx: &Context) -> bool {
        self.unstored_bytes <= cx.config.stream_bytes && !self.holds_back_sources() || self.failed.is_some()
    }

    /// The position of the last stored entry.
    pub(crate) fn last_stored(&self) -> Position {
        self.stored
    }

    /// The union of the filters of all durable subscriptions and stored sessions.
    pub(crate) fn durable_filter(&self, cx: &Context) -> Filter {
        let Some(of_sessions) = self.session_filters() else { return Filter::always() };
        let filters = self.ledger.subscriptions.values().map(|it| &it.filter).chain(of_sessions);
        let wanted = filters.flat_map(|filter| filter.conjunctions().iter().cloned());
        Filter::any_of(wanted, &cx.config.limits).unwrap_or_else(|_| Filter::always())
    }

    /// Whether the disk is falling behind, so that feeds and backfills should pause.
    pub(crate) fn is_disk_behind(&self, cx: &Context) -> bool {
        4 * self.unstored_bytes > cx.config.stream_bytes || self.holds_back_sources()
    }

    /// Marks the log as failed, and refuses all requests that wait for it.
    pub(crate) fn on_storage_failed(&mut self, reason: String, cx: &mut Context) {
        self.failed = Some(reason.as_str().into());
        self.unstored_bytes = 0;
        self.wake_unstored_sessions();
        let unstored = std::mem::take(&mut self.unstored).into_iter().map(|(_, action)| action);
        for action in unstored.chain(self.counting.take_replies()) {
            self.abandon(action, cx);
        }
    }

    /// Ends an action whose entry will never be stored, because the log has failed.
    fn abandon(&mut self, action: OnCommit, cx: &mut Context) {
        let reason = self.failed.as_deref().unwrap_or_default().to_owned();
        match action {
            OnCommit::Confirm(client, ..) if !self.clients.contains_key(&client) => {}
            OnCommit::Publish(client, request, ..)
            | OnCommit::Receipt(client, request)
            | OnCommit::Confirm(client, request, _)
            | OnCommit::ReplyExt(client, request, _)
            | OnCommit::Reply(client, request, _) => {
                cx.refuse(client, request, Refusal::StorageFailed { reason });
            }
            OnCommit::Gap(gap) => self.store_gap(gap, cx),
            OnCommit::Deliver(id, ..) => self.note_dropped(id, cx),
            OnCommit::Scan(scan) => scan.refuse(Refusal::StorageFailed { reason }, cx),
            OnCommit::DeadLetter(..)
            | OnCommit::Admit(..)
            | OnCommit::Lookup(..)
            | OnCommit::Respond(_)
            | OnCommit::Verdict(..)
            | OnCommit::Milestone(_)
            | OnCommit::Marker
            | OnCommit::Nothing => {}
        }
    }

    /// Starts a read from the log, and returns its number.
    pub(crate) fn fetch(&mut self, purpose: ReadPurpose, after: After, cx: &mut Context) -> u64 {
        self.fetch_bytes(purpose, after, READ_BYTES, cx)
    }

    /// The responses that wait for a read.
    pub(crate) fn responses_mut(&mut self) -> impl Iterator<Item = &mut Response> {
        self.reads.values_mut().filter_map(|purpose| match purpose {
            ReadPurpose::Response(response) => Some(response),
            _ => None,
        })
    }

    pub(crate) fn cancel_responses(&mut self, is_cancelled: impl Fn(&Response) -> bool) {
        self.reads.retain(|_, purpose| !matches!(purpose, ReadPurpose::Response(response) if is_cancelled(response)));
    }

    pub(crate) fn fetch_bytes(&mut self, purpose: ReadPurpose, after: After, bytes: usize, cx: &mut Context) -> u64 {
        self.last_read += 1;
        let read = self.last_read;
        self.reads.insert(read, purpose);
        cx.out.push(Output::Fetch { read, after, bytes, filter: None });
        read
    }

    /// Stores the first position in a stream that the log does not know yet. Without it, a crash would make the durable
    /// subscriptions receive that stream's whole history.
    pub(crate) fn store_new_stream(&mut self, origin: Origin, offset: Position, cx: &mut Context) {
        let is_new = self.has_durable_subscriptions() && !self.ledger.offsets.contains_key(&origin);
        if is_new && self.is_logging() {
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

    /// The time since the oldest local subscription can have been created.
    pub(crate) fn interested_since(&self, cx: &Context) -> Duration {
        match self.has_old_subscriptions {
            true => cx.uptime().since(Time(0)) + self.ledger.downtime,
            false => cx.now.since(cx.started_at),
        }
    }

    /// The names of the durable subscriptions that match an event.
    pub(crate) fn matching_durable_names(&mut self, event: &Event) -> Vec<String> {
        self.subscriptions.matches(event).iter().map(ToString::to_string).collect()
    }

    /// Whether a durable subscription or a stored session wants any events.
    pub(crate) fn has_durable_subscriptions(&self) -> bool {
        !self.subscriptions.is_empty() || self.sessions.has_filters()
    }

    /// Stores an incoming event for the matching durable subscriptions and sessions, and returns their number.
    /// Subscriptions created after `latest`, the latest possible time of publication, do not get it. `age` counts
    /// towards its time to live.
    pub(crate) fn store_for_durable(
        &mut self,
        id: EventId,
        stream: Option<Stream>,
        event: &Event,
        latest: Time,
        age: Duration,
        cx: &mut Context,
    ) -> usize {
        let is_durable = stream == Some(Stream::Durable);
        let mut sessions = self.audience(event, is_durable, latest);
        let body = sessions::Body { id, event: event.clone(), stored: cx.uptime(), age, is_durable };
        self.pass(&sessions.passing, Position::default(), &body, cx);
        let mut in_memory = sessions.passing.len();
        if !self.is_logging() {
            in_memory += sessions.queued.len();
            self.enqueue(&std::mem::take(&mut sessions.queued), None, &body, cx);
        }
        let matching = self.subscriptions.matches(event);
        let is_excluded = |name: &Arc<str>| {
            let subscription = self.ledger.subscriptions.get(name);
            self.created.get(name).is_some_and(|created| *created > latest)
                || stream == Some(Stream::Durable) && subscription.is_some_and(|it| it.is_backfilled(id))
        };
        let (mut excluded, names): (Vec<_>, Vec<_>) = matching.into_iter().partition(is_excluded);
        if names.is_empty() && sessions.queued.is_empty() {
            return in_memory;
        }
        if is_durable {
            self.exclude_backfills(&mut excluded);
        }
        excluded.append(&mut sessions.excluded);
        // A durable event is fetched from its source again after a restart, and is not accepted before there is room.
        let has_room = self.check_storage(event.as_bytes().len(), cx).is_ok() && !self.holds_back_sources();
        if !has_room && stream != Some(Stream::Durable) {
            cx.counters.lost_overflow += 1;
            self.note_dropped(id, cx);
            if let Some(name) = sessions.queued.first() {
                self.note_session_loss(name, sessions.queued.len() as u64, "the log has no room", cx);
            }
            return in_memory;
        }
        if self.failed.is_some() {
            return in_memory;
        }
        self.report_dropped(cx);
        let record = match age {
            Duration::ZERO => LogRecord::Received { id, stream, excluded },
            _ => LogRecord::ReceivedLate { id, stream, excluded, age },
        };
        let count = in_memory + names.len() + sessions.queued.len();
        self.append_for(names, &record, id, age, event, cx);
        self.enqueue(&sessions.queued, Some(self.appended()), &body, cx);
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
    /// Restores the state from the log's last checkpoint and the entries after it.
    pub(crate) fn on_recovered(&mut self, recovered: Recovered, local: &mut Recipients, net: &mut Network) {
        let Recovered { checkpoint, entries, stored, ran, away: downtime } = recovered;
        let Some(ledger) = Ledger::from_checkpoint(&checkpoint) else {
            let reason = "the log's checkpoint is of a newer version".to_owned();
            return self.storage.on_storage_failed(reason, &mut net.cx);
        };
        net.cx.earlier_uptime = ran;
        self.storage = Storage { has_log: true, ledger, stored, recovered: stored, ..Storage::default() };
        self.storage.register_recovered(net);
        self.storage.index_sessions(net);
        for entry in entries {
            match entry::read(&entry.bytes) {
                Some((record, event)) => {
                    self.storage.recover_entry(entry.at, Time(0) + entry.ran, &record, event.as_ref(), net)
                }
                None => {
                    report_unreadable_entry(entry.at, &mut net.cx);
                    self.storage.on_storage_failed("the log has an entry of a newer version".to_owned(), &mut net.cx);
                }
            }
        }
        self.storage.ledger.downtime += downtime;
        self.storage.orphan_sessions(downtime, net);
        for (origin, offset) in self.storage.ledger.offsets.clone() {
            self.set_cursor(origin, offset);
        }
        if self.storage.has_durable_subscriptions() {
            self.storage.has_old_subscriptions = true;
            net.cx.timers.set(Timer::StoreOffsets, Some(net.cx.now + CURSOR_STORE_INTERVAL));
        }
        if self.storage.ledger.publishes {
            self.resume_after(stored, &net.cx);
            // The scope of the stored events is unknown, so other brokers must announce all their filters.
            net.interest.widen_scope_to_anything(&mut net.router, &mut net.cx);
        }
        self.report_lost_reliable_events(net);
        self.recount_all(local, net);
        let backfilling = self.storage.ledger.subscriptions.iter().filter(|(_, it)| it.details.backfill.is_some());
        for name in backfilling.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.storage.schedule(net.cx.now + backfill::RESUME_DELAY, &name, ScheduledTask::Backfill, &mut net.cx);
        }
    }

    /// Handles the report that the log is stored up to a position. `is_full` asks for a checkpoint.
    pub(crate) fn on_stored(&mut self, upto: Position, is_full: bool, local: &mut Recipients, net: &mut Network) {
        self.commit_upto(upto, local, net);
        self.storage.wake_unstored_sessions();
        self.acknowledge_feed(net);
        self.acknowledge_backfills(net);
        self.storage.record_sources(&mut net.cx);
        self.storage.ledger.keys.expire(net.cx.uptime());
        if is_full {
            let offsets: Vec<_> = self.offsets().collect();
            self.storage.ledger.offsets.extend(offsets);
            self.update_remote_homes(net);
            self.drop_retired(&net.cx);
            net.cx.out.push(Output::Checkpoint(self.storage.ledger.to_checkpoint()));
        }
    }

    /// Runs the actions that waited for the log to be stored up to a position.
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
            OnCommit::Receipt(client, request) => acknowledge_duplicate(client, request, &mut net.cx),
            OnCommit::Deliver(id, age, event, names) => self.storage.deliver_stored(at, id, age, &event, &names, net),
            // The client has disconnected meanwhile, so no reply is needed.
            OnCommit::Confirm(client, ..) if !self.storage.clients.contains_key(&client) => {}
            OnCommit::Confirm(client, request, filter) => {
                net.interest.await_propagation(Requester::Client(client, request), filter, &net.router, &mut net.cx)
            }
            OnCommit::Reply(client, request, reply) => net.cx.reply(client, request, reply),
            OnCommit::ReplyExt(client, request, reply) => net.cx.reply_ext(client, request, reply),
            OnCommit::Scan(scan) => self.continue_scan(scan, local, net),
            OnCommit::Gap(gap) => self.storage.deliver_stored_gap(at, gap, &mut net.cx),
            OnCommit::Admit(client, name) => self.storage.admit_consumer(client, &name, net),
            OnCommit::Lookup(asker, number, name) => self.storage.answer_lookup(asker, number, &name, net),
            OnCommit::Respond(response) => self.resume_response(*response, net),
            OnCommit::Verdict(to, verdict) => self.send_verdict(to, net.cx.own_stream(Stream::Durable), *verdict, net),
            OnCommit::Milestone(loss) => self.on_milestone(at, loss, net),
            OnCommit::Marker => self.publish_queued(local, net),
            OnCommit::Nothing => {}
        }
    }

    /// Handles the result of a read. Entries that have not been reported as stored yet are left for a later read.
    pub(crate) fn on_fetched(&mut self, read: u64, fetched: Fetched, local: &mut Recipients, net: &mut Network) {
        let Some(purpose) = self.storage.reads.remove(&read) else { return };
        let (mut entries, last) = (Vec::with_capacity(fetched.entries.len()), self.storage.stored);
        for entry in fetched.entries.into_iter().take_while(|entry| entry.at <= last) {
            let stored = Time(0) + entry.ran;
            match entry::read(&entry.bytes) {
                Some((LogRecord::PublishedOnce(_) | LogRecord::Session(_), event @ Some(_))) => entries.push(Entry {
                    at: entry.at,
                    stored,
                    record: LogRecord::Published { publisher: None },
                    event,
                }),
                Some((record, event)) => entries.push(Entry { at: entry.at, stored, record, event }),
                None => {
                    report_unreadable_entry(entry.at, &mut net.cx);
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
            ReadPurpose::Session(name, needed) => self.storage.on_read_for_session(&name, needed, found, &mut net.cx),
            ReadPurpose::Scan(scan) => self.on_read_for_scan(scan, found, local, net),
        }
    }

    /// Stores the cursors in other brokers' streams, from which durable subscriptions resume after a restart.
    pub(crate) fn store_cursors(&mut self, cx: &mut Context) {
        let stored = &self.storage.ledger.offsets;
        let offsets: Vec<_> = self.offsets().filter(|(origin, at)| stored.get(origin) != Some(at)).collect();
        if !offsets.is_empty() && self.storage.is_logging() {
            self.storage.append(&LogRecord::Cursors(offsets), None, OnCommit::Nothing, cx);
        }
        cx.timers.set(Timer::StoreOffsets, Some(cx.now + CURSOR_STORE_INTERVAL));
    }

    pub(crate) fn on_store_cursors_due(&mut self, cx: &mut Context) {
        if self.storage.has_durable_subscriptions() {
            self.store_cursors(cx);
        }
    }
}

fn report_unreadable_entry(at: Position, cx: &mut Context) {
    let what = format!("entry {}.{} of its log", at.incarnation, at.number);
    cx.out.push(Output::Notice(Notice::Unreadable { broker: cx.identity.id, what }));
}
