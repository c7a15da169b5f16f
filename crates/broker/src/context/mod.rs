//! The state that every subsystem uses: identity, configuration, time, timers, counters, ids and outputs.

mod delays;
mod duplicates;
mod local_topics;
mod pauses;
mod receivers;
mod round_trips;
mod timers;
mod wall_clock;

use crate::common::{ReaderId, ReaderMemory, Room};
use crate::envelope::reserved::LAST_CONTROL_SEQUENCE;
use crate::envelope::{Origin, Statement, Stream, UnknownAges, random_base};
use crate::output::{Output, put};
use crate::{
    BrokerId, ClientId, CloseReason, Config, Counters, CountersExt, Delivery, EventId, Identity, LinkId, MemoryReserve,
    Notice, Position, Receipt, Refusal, Reply, RequestId, Time,
};
use duplicates::DuplicateWindow;
use enroute_filter::{Event, ValueRef};
use enroute_matcher::SubscriptionId;
use local_topics::LocalTopics;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use delays::{Delay, Delays, Waiter};
pub(crate) use pauses::{LEAD_TOLERANCE, Pauses, Sighting};
pub(crate) use receivers::{Crossing, Queues, Received, Receiver, Subsystem};
pub(crate) use round_trips::{MAX_ROUND_TRIP, RoundTrips, stretch};
pub(crate) use timers::{Restart, Timer, Timers};
pub(crate) use wall_clock::{Lag, MAX_CLOCK_SKEW, WallClock, dated};

/// A driver notices a dead link within this time and three keep-alive intervals.
const LINK_DETECTION_TIME: Duration = Duration::from_secs(30);

/// See the [module documentation](self).
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) identity: Identity,
    pub(crate) config: Config,
    pub(crate) now: Time,
    /// The time at which this process started the broker.
    pub(crate) started_at: Time,
    /// The incarnation at that time. It is lower than the current one if the broker has superseded an impersonator.
    pub(crate) first_incarnation: u64,
    /// The running time of all earlier incarnations that the log knows.
    pub(crate) earlier_uptime: Duration,
    pub(crate) wall_clock: WallClock,
    pub(crate) pauses: Pauses,
    /// The journal adds to these, and stores them if it can.
    pub(crate) unknown_ages: UnknownAges,
    /// The last period in which the broker could not run, apart from moments too short to notice a dead link.
    pub(crate) last_suspend: Option<Range<Time>>,
    /// The total length of this run's suspends.
    pub(crate) suspended: Duration,
    /// The driver's limit on memory, while it has none for new stored state.
    pub(crate) reached_memory_limit: Option<u64>,
    pub(crate) memory_reserve: MemoryReserve,
    /// Whether the driver sends [`Input::Idle`](crate::Input::Idle).
    pub(crate) is_offered_idle_time: bool,
    pub(crate) reader_memory: ReaderMemory,
    pub(crate) timers: Timers,
    pub(crate) round_trips: RoundTrips,
    /// The peers whose latest statements show a supported release. Between a leaf broker and its core broker, that
    /// holds for the whole path.
    pub(crate) confirmed: BTreeMap<BrokerId, Statement>,
    pub(crate) counters: Counters,
    pub(crate) counters_ext: CountersExt,
    pub(crate) local_topics: LocalTopics,
    pub(crate) delays: Delays,
    /// The outputs of the current input. It is empty between inputs.
    pub(crate) out: Vec<Output>,
    pub(crate) queues: Queues,
    pub(crate) ids: Ids,
    duplicates: DuplicateWindow,
    /// The same for the events in stream messages. Each kind of stream can lag far behind its source's other events.
    stream_duplicates: [DuplicateWindow; 2],
}

/// The counters from which the broker draws ids.
#[derive(Debug, Default)]
pub(crate) struct Ids {
    /// The sequence of the last event or log entry in this incarnation.
    pub(crate) last_event: u64,
    /// The number after which that sequence has begun.
    pub(crate) base: u64,
    /// The number of frames that carried no new event.
    control_frames: u64,
    /// The last id of a durable subscription, replay, advertisement or filter of a leaf broker.
    pub(crate) last_filter: u64,
}

impl Context {
    pub(crate) fn new(identity: Identity, config: Config, now: Time) -> Context {
        let mut context = Context {
            first_incarnation: identity.incarnation,
            identity,
            config,
            now,
            started_at: now,
            earlier_uptime: Duration::ZERO,
            wall_clock: WallClock::default(),
            pauses: Pauses::default(),
            unknown_ages: UnknownAges::default(),
            last_suspend: None,
            suspended: Duration::ZERO,
            reached_memory_limit: None,
            memory_reserve: MemoryReserve::default(),
            is_offered_idle_time: false,
            reader_memory: ReaderMemory::default(),
            timers: Timers::default(),
            round_trips: RoundTrips::default(),
            confirmed: BTreeMap::new(),
            counters: Counters::default(),
            counters_ext: CountersExt::default(),
            local_topics: LocalTopics::default(),
            delays: Delays::default(),
            out: Vec::new(),
            queues: Queues::default(),
            ids: Ids::default(),
            duplicates: DuplicateWindow::default(),
            stream_duplicates: Default::default(),
        };
        context.reader_memory.configure(context.config.reader_bytes);
        context.begin_sequence();
        context
    }

    /// The context of a peer in its first incarnation, at time 0.
    #[cfg(test)]
    pub(crate) fn for_test(peer: &str, config: Config) -> Context {
        let identity = Identity {
            id: BrokerId::of_peer(peer),
            peer_id: peer.into(),
            incarnation: 1,
            start_nonce: crate::start_nonce(1),
            addresses: Vec::new(),
            invitation: None,
            letter_key: None,
        };
        Context::new(identity, config, Time(0))
    }

    /// This broker's own statement.
    pub(crate) fn statement(&self) -> Statement {
        Statement::own(self.identity.start_nonce)
    }

    /// Lets the window for duplicates outlast a leaf's outage. An event that it has passed up can wait in another leaf's
    /// buffer for that long, and then come down a new path.
    pub(crate) fn note_path(&mut self, has_path: bool) {
        let kept_until = if has_path { self.now + self.config.seen } else { Time(u64::MAX) };
        self.duplicates.kept_until = kept_until.max(self.duplicates.site_kept_until);
    }

    /// Notes that this leaf has lost a parent which is a leaf too. That one may still have to upload events that it has
    /// passed down, and they then arrive again on the new path.
    pub(crate) fn note_departure_from_site(&mut self) {
        self.duplicates.site_kept_until = self.now + duplicates::SITE_RETENTION;
    }

    /// Whether this is a leaf that copies only the retained messages that it wants.
    #[inline]
    pub(crate) fn retains_on_demand(&self) -> bool {
        self.config.retained.is_wanted_only && self.config.leaf
    }

    /// Whether that leaf also holds back those that no client wants.
    pub(crate) fn withholds_retained(&self) -> bool {
        self.retains_on_demand() && self.config.keep_unwanted_local
    }

    /// The random id of the current incarnation.
    pub(crate) fn run_id(&self) -> u64 {
        xxh3_64_with_seed(&self.identity.incarnation.to_le_bytes(), self.config.run.random)
    }

    /// Begins the sequence of the current incarnation. Its base is random if a lost run may have had the same
    /// incarnation, so that no id is used twice.
    pub(crate) fn begin_sequence(&mut self) {
        let has_jumped = self.identity.incarnation != self.first_incarnation;
        let may_repeat = self.config.run.is_clock_behind || self.config.run.is_restored || has_jumped;
        self.ids.base = if may_repeat { random_base(self.run_id()) } else { 0 };
        self.ids.last_event = self.ids.base;
    }

    /// Counts a delivery that has to be the next output, and returns the room that its reader has left.
    pub(crate) fn count_delivery(&mut self, reader: ReaderId, delivery: &mut Delivery) -> Room {
        let Some((token, room)) = self.reader_memory.count(reader, delivery) else { return Room::Open };
        self.out.push(Output::Token(token));
        room
    }

    /// Counts an event that this leaf's invitation keeps at its site. The broker's own topics, such as `$SYS`, always stay.
    pub(crate) fn note_local_event(&mut self, event: &Event) {
        let topic = event.get("topic").and_then(ValueRef::as_str);
        if topic.is_some_and(|topic| topic.starts_with('$')) {
            return;
        }
        self.counters_ext.kept_local += 1;
        if let Some(topic) = topic {
            self.local_topics.note(topic);
        }
    }

    /// Asks the driver to close a link.
    pub(crate) fn close_link(&mut self, link: LinkId, reason: CloseReason) {
        self.round_trips.remove_link(link);
        self.out.push(Output::CloseLink { link, reason });
    }

    /// Replies to a client's request.
    pub(crate) fn reply(&mut self, client: ClientId, request: RequestId, reply: Reply) {
        self.out.push(Output::Reply { client, request, reply });
    }

    /// Refuses a client's request.
    pub(crate) fn refuse(&mut self, client: ClientId, request: RequestId, refusal: Refusal) {
        self.reply(client, request, Reply::Refused(refusal));
    }

    /// Allocates an id for a filter that is not a client's plain subscription.
    pub(crate) fn new_subscription_id(&mut self) -> SubscriptionId {
        self.ids.last_filter += 1;
        SubscriptionId(self.ids.last_filter)
    }

    /// Acknowledges a publication.
    pub(crate) fn send_receipt(
        &mut self,
        (client, request): (ClientId, RequestId),
        id: EventId,
        destinations: usize,
        complete: bool,
    ) {
        let receipt = self.count_publication(id, destinations, complete);
        put(&mut self.out, || Output::Reply { client, request, reply: Reply::Published(receipt) });
    }

    /// Counts a publication, and returns its receipt.
    #[inline]
    pub(crate) fn count_publication(&mut self, id: EventId, destinations: usize, complete: bool) -> Receipt {
        self.counters.published += 1;
        self.counters.published_incomplete += u64::from(!complete);
        Receipt { id, destinations: destinations as u32, complete }
    }

    pub(crate) fn next_event_id(&mut self) -> EventId {
        self.ids.last_event += 1;
        let id =
            EventId { origin: self.identity.id, incarnation: self.identity.incarnation, sequence: self.ids.last_event };
        self.record_own_event(id);
        id
    }

    /// Records the id of a locally published event at a leaf, because it can come back down after a change of uplink.
    pub(crate) fn record_own_event(&mut self, id: EventId) {
        if self.config.leaf {
            self.is_new_event(id);
        }
    }

    /// Records the id of an event that came from a leaf or a parent. Returns false if it is a duplicate.
    pub(crate) fn is_new_event(&mut self, id: EventId) -> bool {
        self.duplicates.is_new(id, self.now, self.config.seen) && !self.has_seen_in_stream(id)
    }

    /// As [`Context::is_new_event`], for an event in a stream message.
    pub(crate) fn is_new_stream_event(&mut self, id: EventId, stream: Stream) -> bool {
        if id.origin == self.identity.id {
            return self.is_new_event(id);
        }
        self.stream_duplicates[stream as usize].is_new(id, self.now, self.config.seen) && !self.duplicates.contains(id)
    }

    fn has_seen_in_stream(&self, id: EventId) -> bool {
        self.stream_duplicates.iter().any(|window| window.contains(id))
    }

    /// Whether the id of an event has recently been recorded.
    pub(crate) fn has_seen_event(&self, id: EventId) -> bool {
        self.duplicates.contains(id) || self.has_seen_in_stream(id)
    }

    /// Allocates an id that no event has, for a frame without a new event.
    pub(crate) fn next_control_id(&mut self) -> EventId {
        self.ids.control_frames += 1;
        let sequence = LAST_CONTROL_SEQUENCE - self.ids.base - self.ids.control_frames;
        EventId { origin: self.identity.id, incarnation: self.identity.incarnation, sequence }
    }

    /// Records a suspend that has just ended.
    pub(crate) fn note_suspend(&mut self, length: Duration) {
        let start = Time(self.now.0.saturating_sub(length.as_micros() as u64)).max(self.started_at);
        let detection_time = LINK_DETECTION_TIME + 3 * self.config.keep_alive;
        let continued = self.last_suspend.take().filter(|last| start <= last.end + detection_time);
        self.last_suspend = Some(continued.map_or(start, |last| last.start.min(start))..self.now);
        self.suspended += length;
        self.timers.set(Timer::PostponeKeys, Some(self.now));
    }

    /// The time for which this run has been awake. The windows that only limit memory do not count a suspend.
    pub(crate) fn time_awake(&self) -> Duration {
        self.now.since(self.started_at).saturating_sub(self.suspended)
    }

    /// The total running time of all incarnations that the log knows.
    pub(crate) fn uptime(&self) -> Time {
        Time(0) + self.earlier_uptime + self.now.since(self.started_at)
    }

    /// Notes a link that has been added. It may have replaced the last one before its end was noticed.
    pub(crate) fn note_link(&mut self) {
        self.wall_clock.note_link();
        if self.round_trips.count_links() <= 1 {
            self.pauses.note_isolation();
        }
    }

    pub(crate) fn set_wall_clock(&mut self, unix_time: Duration, now: Time) {
        let offset = self.wall_clock.set(unix_time, now);
        self.pauses.on_own_clock(offset, now);
    }

    /// The wall clock, in microseconds since 1970.
    pub(crate) fn unix_micros(&self) -> u64 {
        self.wall_clock.read(self.now)
    }

    pub(crate) fn own_stream(&self, stream: Stream) -> Origin {
        (self.identity.id, stream)
    }

    pub(crate) fn report_unknown_message(&mut self, broker: BrokerId) {
        let what = "an unknown stream message, which a newer release may have sent".into();
        self.out.push(Output::Notice(Notice::Unreadable { broker, what }));
    }

    /// The id of this broker's durable event at a position.
    pub(crate) fn own_id(&self, at: Position) -> EventId {
        EventId { origin: self.identity.id, incarnation: at.incarnation, sequence: at.number }
    }

    /// A position in the current incarnation.
    pub(crate) fn own_position(&self, number: u64) -> Position {
        Position { incarnation: self.identity.incarnation, number }
    }

    /// The latest time at which an event of this age can have been published. Transit only adds to the age.
    pub(crate) fn latest_publish_time(&self, age: Duration) -> Time {
        Time(self.now.0.saturating_sub(self.pauses.least_elapsed(age, self.now).as_micros() as u64))
    }

    /// The longest time that can have passed since a moment, if the machine was paused.
    pub(crate) fn longest_since(&self, time: Time) -> Duration {
        self.now.since(time) + self.pauses.paused_since(time)
    }

    /// Schedules the next cleanup step. The delay of one microsecond ends the current input, which runs all due timers.
    pub(crate) fn schedule_cleanup(&mut self) {
        self.timers.start(Timer::Cleanup, self.now + Duration::from_micros(1));
    }

    /// Counts an event that has arrived from another broker.
    pub(crate) fn count_arrival(&mut self, recipients: usize) {
        self.counters.arrived += 1;
        self.counters.unwanted += u64::from(recipients == 0);
    }
}
