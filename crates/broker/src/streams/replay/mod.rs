//! Replays, which are subscriptions that start in the past. A replay fetches the matching events from each source of
//! durable events, one response at a time and at the pace of its client. Later events arrive live.
//!
//! A source is **live** for a replay when its responses have caught up with this broker's cursor in its stream. Until
//! then the replay ignores the source's new events, because the responses will bring them.
//!
//! A replay is complete or says what it lacks. It has caught up when every reachable source is live, and each known
//! source that is unreachable at that moment is first reported as a gap, unless the replay asks for none of its past.
//! After a start or a failover, such a source first gets time to return. At a leaf broker, a [relay] brings
//! the events of other sources. For a replay of the past, a source that is a leaf broker must first answer a
//! [barrier](crate::envelope::barrier).

mod archived;
mod arrival;
mod begin;
mod catch_up;
mod feed;
mod fetch;
mod fetching_from_leaves;
mod gaps;
mod invariants;
mod key;
mod live;
mod options;
mod passing;
mod plain_copies;
mod read_ahead;
mod relay;
mod relaying;
mod reliable;
mod response;
mod resume;
mod roll_call;
mod room;
mod source_read;
mod standby;
mod starts;
mod status;
#[cfg(test)]
mod tests;

pub(crate) use key::{Key, Namespace};
pub(crate) use options::{AsksLeaves, ReplayOptions, ReplayRequest, Selection};
pub(crate) use relay::{Relay, RelayState, Relayed};
pub(crate) use resume::Reach;

use super::archive::Archive;
use super::base::Base;
use super::pacing::{Flow, Outgoing};
use super::readers::ReplayLag;
use super::roster::concerns;
use super::shared::unknown_age_mark;
use crate::common::{Batch, FilterIndex, PeerFilter, Room, Window};
use crate::context::{Context, Received, Receiver, Timer};
use crate::envelope::event_id;
use crate::envelope::{
    Age, ArchiveEntry, EntryKind, EventRange, FeedItem, FeedKind, PositionKind, Stream, StreamMessage, Trail,
};
use crate::journal::Journal;
use crate::output::Output;
use crate::overlay::interest::{Network, Subscribed};
use crate::{BrokerId, ClientId, Delivery, EventId, Gap, Position, Time};
use archived::Reading;
use enroute_filter::{Event, Filter};
use fetching_from_leaves::FetchingFromLeaves;
use read_ahead::ReadAhead;
use relay::Relays;
use source_read::SourceRead;
use standby::Standby;
use starts::Starts;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The interval at which waiting replays are checked and dropped events are reported.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The most messages that a feed may leave unacknowledged. The queue of a link holds as many events.
const FEED_WINDOW: usize = 65_536;

/// All replays of this broker in one kind of stream. Only feeds read the reliable ones.
#[derive(Debug, Default)]
pub(crate) struct Replays {
    /// The kind of stream that they read.
    stream: Stream,
    index: FilterIndex<Key>,
    replays: BTreeMap<Key, Replay>,
    /// The replays to check when [`Timer::CheckReplays`] fires.
    waiting: BTreeSet<Key>,
    /// The replays that have not caught up.
    behind: BTreeSet<Key>,
    /// The pending fetches, by number.
    fetches: BTreeMap<u64, (Key, BrokerId)>,
    fetching_from_leaves: FetchingFromLeaves,
    /// The messages of feeds and relays that go to their outboxes at the end of the current input.
    unsent: Vec<Outgoing>,
    read_ahead: ReadAhead,
    relays: Relays,
    standby: Standby,
    /// The start of the last roll call that was answered: by all sources, and by each leaf on its current path.
    roll_calls: BTreeMap<Option<BrokerId>, Time>,
    /// The leaves that have left a barrier unanswered, and are therefore awaited only briefly.
    overdue: BTreeSet<BrokerId>,
    pub(crate) archive: Archive,
    /// The replays that may ask a source although the archive covers it.
    askers: BTreeSet<Key>,
    /// The covered sources of which this broker may have read events that the archive has not stored yet.
    unarchived: BTreeSet<BrokerId>,
    /// The pending reads from the archive, each with its replay and the last entry at its start.
    scans: BTreeMap<u64, (Key, Position)>,
    /// The entries that are appended at the end of the current input.
    to_archive: Vec<(ArchiveEntry, Option<Event>)>,
    /// The number of feeds.
    feeds: usize,
    passing: passing::Passing,
    /// Whether this broker has published in its own stream in this run, so that all feeds know that.
    has_own_events: bool,
    /// The entry that the [reliable] feeds get in place of the start of that stream.
    own_mark: Option<EventId>,
}

/// The receiver of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// A client or a subsystem of this broker.
    Local(Receiver),
    /// The readers of a leaf broker, through this [feed].
    Feed(BrokerId, Position),
    /// A client of a leaf broker, through this [relay].
    Relay(BrokerId, Position),
    /// This broker's archive.
    Archive,
    /// A [roll call](roll_call), of all sources or of one. It has no receiver, and never gives a reachable source up.
    RollCall(Option<BrokerId>),
}

impl Target {
    fn leaf(self) -> Option<(BrokerId, Position)> {
        match self {
            Target::Local(_) | Target::Archive | Target::RollCall(_) => None,
            Target::Feed(leaf, feed) | Target::Relay(leaf, feed) => Some((leaf, feed)),
        }
    }

    fn receiver(self) -> Option<Receiver> {
        match self {
            Target::Local(receiver) => Some(receiver),
            Target::Feed(..) | Target::Relay(..) | Target::Archive | Target::RollCall(_) => None,
        }
    }

    fn client(self) -> Option<ClientId> {
        self.receiver()?.client()
    }

    fn is_roll_call(self) -> bool {
        matches!(self, Target::RollCall(_))
    }

    fn is_brief(self) -> bool {
        matches!(self, Target::Feed(_, feed) if FeedKind::of(feed) == FeedKind::BriefFeed)
    }

    /// Whether the events go to subscribers, here or at a leaf. A fetch that begins too late would cost them events.
    fn has_subscribers(self) -> bool {
        matches!(self, Target::Local(_) | Target::Feed(..) | Target::Relay(..))
    }

    /// Whether no client waits for the replay, which then adds no interest and ignores wall clocks.
    fn is_feed(self) -> bool {
        !matches!(self, Target::Local(_) | Target::Relay(..))
    }
}

/// The state of one replay.
#[derive(Debug)]
pub(crate) struct Replay {
    target: Target,
    options: ReplayOptions,
    /// Set at a leaf broker.
    relay: Option<Relay>,
    /// Its part of this broker's interest. That of a relay is narrowed to the right of its leaf.
    interest: Option<Subscribed>,
    /// Set if it reads the archive.
    reading: Option<Box<Reading>>,
    filter: Arc<Filter>,
    /// The same filter, if it comes from a leaf broker.
    leaf_filter: Option<PeerFilter>,
    starts: Starts,
    /// The length of its time window before the moment of its creation.
    since: Duration,
    created: Time,
    /// The number of its question to the leaves on [standby], or 0 if it asks none.
    question: u64,
    /// The progress of delivery for each source.
    sources: BTreeMap<BrokerId, Progress>,
    /// The last event that the client has received from each run. A restored source can lead the replay back.
    trails: BTreeMap<BrokerId, Trail>,
    window: Window,
    /// Its room in the memory of all readers.
    room: Room,
    /// The number of messages delivered so far.
    delivered: u64,
    is_caught_up: bool,
    /// The downtime that was last announced to the leaf.
    downtime: Duration,
    /// The last range of unknown ages that was announced to it.
    unknown_ages: Option<EventRange>,
    /// Events that were dropped while a relay held them back, and have not been reported yet.
    dropped: u64,
    lag: ReplayLag,
}

impl Replay {
    /// Whether an event of a response is for this replay. The source may have applied a wider filter, because it has
    /// reached its limit of work.
    pub(crate) fn accepts(&self, event: &Event) -> bool {
        self.leaf_filter.as_ref().map_or_else(|| self.filter.matches(event), |filter| filter.may_match(event))
    }

    /// Whether the receiver could have received an event of a gap.
    fn is_concerned(&self, gap: Gap, journal: &Journal, net: &Network) -> bool {
        let leaf = match self.target {
            Target::Feed(leaf, _) | Target::Relay(leaf, _) => Some(leaf),
            Target::Local(_) => None,
            Target::Archive | Target::RollCall(_) => return true,
        };
        concerns(gap, leaf, &self.filter, journal, net)
    }

    /// Whether the receiver could want any event of a source.
    fn may_want_from(&self, source: BrokerId, base: &Base, net: &Network) -> bool {
        self.is_concerned(Gap::unreachable(event_id(source, Position::default())), base.journal, net)
    }

    /// Whether its fetches from leaves have to begin with a barrier.
    fn needs_barriers(&self) -> bool {
        self.options.asks_leaves != AsksLeaves::Never && !self.is_caught_up
    }

    /// The time from the start of the replay's window until now, including any pause of the machine.
    pub(crate) fn window_length(&self, cx: &Context) -> Duration {
        self.since + cx.longest_since(self.created)
    }

    /// Whether the replay wants nothing that a source has published before it left, this long ago.
    fn starts_after(&self, source: BrokerId, absence: Duration, cx: &Context) -> bool {
        self.window_length(cx) < absence && self.sources.get(&source).is_none_or(|it| it.offset.is_unset())
    }

    /// Numbers a delivery and adds it to the window of unacknowledged ones.
    fn track_delivery(&mut self, key: &Key, bytes: usize) -> Position {
        let at = self.number_delivery(key);
        self.window.push(at, bytes);
        at
    }

    fn number_delivery(&mut self, key: &Key) -> Position {
        self.delivered += 1;
        key.0.delivery(self.delivered)
    }
}

/// The progress of a replay in the stream of one source.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    offset: Position,
    /// The position after which it has begun.
    requested: Position,
    read: SourceRead,
    is_live: bool,
    /// This broker's cursor in the stream at the end of the last response.
    passed: Position,
    /// The end of the range that the previous feed has [passed](passing) without a match.
    unmatched_upto: Position,
    /// Whether the responses may still be before the window. The source starts early, and ignores its downtime.
    is_before_window: bool,
    /// Whether the source has been reported as unreachable since it was last live.
    is_reported: bool,
    /// The last gap, so that the source's record of the same loss is not reported again.
    last_gap: Option<Gap>,
    /// The position from which a restored source has last led the replay back.
    abandoned: Position,
    /// Whether a feed has skipped events, so that the leaf needs the position at the end of the response.
    needs_mark: bool,
    /// Whether the leaf of a feed has been told that it needs no position.
    is_dispensable: bool,
}

/// Reports the events that a replay has dropped. A subsystem needs no report, because those were only early deliveries.
fn report_drops(target: Target, events: u64, cx: &mut Context) {
    if let Some(client) = target.client().filter(|_| events > 0) {
        cx.out.push(Output::Dropped { client, events });
    }
}

impl Progress {
    /// The progress in a source whose events are selected by their time.
    fn by_time() -> Progress {
        Progress::after(Position::default())
    }

    fn after(offset: Position) -> Progress {
        Progress { offset, requested: offset, is_before_window: offset.is_unset(), ..Progress::default() }
    }
}

impl Replays {
    pub(crate) fn of(stream: Stream) -> Replays {
        Replays { stream, ..Replays::default() }
    }

    /// Whether some broker can serve the stream of a source now.
    fn can_reach(&self, source: BrokerId, base: &Base, net: &Network) -> bool {
        match self.stream {
            Stream::Durable => base.readers.is_reachable(source, base.sources, net),
            Stream::Reliable if source == net.cx.identity.id => base.sources.serves((source, self.stream)),
            Stream::Reliable => base.readers.is_source_reachable((source, self.stream), base.sources, net),
        }
    }

    pub(crate) fn match_batch(&mut self, batch: &mut Batch) {
        self.index.match_batch(batch);
    }

    fn check_replay_soon(&mut self, key: &Key, cx: &mut Context) {
        self.waiting.insert(key.clone());
        cx.timers.start(Timer::CheckReplays, cx.now + CHECK_INTERVAL);
    }

    /// Checks the replays that have not caught up, because a source may have become unreachable.
    pub(crate) fn check_replays_soon(&mut self, cx: &mut Context) {
        let keys = self.behind.clone();
        for key in keys {
            self.check_replay_soon(&key, cx);
        }
    }

    /// Counts events that a replay has no room for and cannot fetch later. The driver gets them together, and
    /// counts them for the client.
    fn count_dropped(&mut self, key: &Key, events: u64, cx: &mut Context) {
        let Some(replay) = self.replays.get_mut(key) else { return };
        replay.dropped += events;
        self.check_replay_soon(key, cx);
    }

    pub(crate) fn has_feeds(&self) -> bool {
        self.feeds > 0
    }

    pub(crate) fn has_replays(&self) -> bool {
        !self.index.is_empty()
    }

    /// Delivers one replayed event. Only a durable one counts against the replay's window. The others cannot wait in a
    /// log, so the driver queues them for a slow client as it does for a plain subscription.
    fn deliver(&mut self, key: &Key, id: EventId, event: &Event, durable: bool, age: Age, net: &mut Network) {
        let Some(replay) = self.replays.get_mut(key) else { return };
        if replay.target.leaf().is_some_and(|(leaf, _)| net.interest.leaves.is_barred_from(leaf, event)) {
            replay.sources.entry(id.origin).and_modify(|it| it.needs_mark |= replay.target.is_feed());
            return;
        }
        let pruning = replay.options.pruned_by.zip(replay.target.leaf());
        if pruning.is_some_and(|(link, (leaf, _))| net.interest.leaves.is_unwanted_on(link, leaf, event))
            || replay.starts.excludes(event, age.running, net.cx.longest_since(replay.created))
        {
            replay.sources.entry(id.origin).or_default().needs_mark = true;
            return;
        }
        if replay.target == Target::Archive {
            replay.track_delivery(key, event.as_bytes().len());
            return self
                .to_archive
                .push((ArchiveEntry::new(id.origin, id.into(), EntryKind::Step, age), Some(event.clone())));
        }
        let event = event.as_bytes().clone();
        let Some(receiver) = replay.target.receiver() else {
            let event = replay.hold_for_leaf(key, id, event, &mut net.cx);
            if let Some((leaf, feed)) = replay.target.leaf()
                && let Some(message) = unknown_age_mark(leaf, id, &mut replay.unknown_ages, net)
            {
                let id = net.cx.next_control_id();
                self.unsent.push(Outgoing {
                    to: leaf,
                    origin: (leaf, self.stream),
                    flow: Flow::Feed(feed),
                    id,
                    message,
                });
            }
            if std::mem::replace(&mut replay.downtime, age.downtime) != age.downtime {
                self.send_item(key, FeedItem::Downtime { source: id.origin, downtime: age.downtime });
            }
            return self.send_item(key, FeedItem::Event { id, age: age.running, event });
        };
        if durable {
            let trail = replay.trails.entry(id.origin).or_default();
            if trail.has_passed(id.into()) {
                return;
            }
            trail.push(id.into());
            if let Some(reading) = &mut replay.reading {
                reading.named.insert(id.origin);
            }
        }
        let at = if durable { replay.track_delivery(key, event.len()) } else { replay.number_delivery(key) };
        net.cx.counters.delivered += 1;
        let age = replay.options.counted(age);
        match receiver {
            Receiver::Client(client) => {
                let mut delivery = Delivery { id, event, subscriptions: [key.1.clone()].into() };
                if durable {
                    replay.room = net.cx.count_delivery(key::reader_id(key), &mut delivery);
                }
                net.cx.out.push(Output::DeliverDurably { client, at, delivery, durable, age, tries: 0 });
            }
            Receiver::Internal(to) => {
                let event =
                    if replay.options.holds_events { replay.hold_copy(key, id, &event, &mut net.cx) } else { event };
                net.cx.queues.push(to, Received::Event { at, id, event, is_durable: durable, age })
            }
        }
    }

    /// Sends the next numbered message of a feed or relay, which `encode` makes from the leaf, the feed and that number.
    /// Does nothing for any other replay.
    fn send_numbered(
        &mut self,
        key: &Key,
        bytes: usize,
        encode: impl FnOnce(BrokerId, Position, u64) -> (EventId, StreamMessage),
    ) {
        let Some(replay) = self.replays.get_mut(key) else { return };
        let Some((leaf, feed)) = replay.target.leaf() else { return };
        let (id, message) = encode(leaf, feed, replay.track_delivery(key, bytes).number);
        self.unsent.push(Outgoing { to: leaf, origin: (leaf, self.stream), flow: Flow::Feed(feed), id, message });
    }

    fn send_item(&mut self, key: &Key, item: FeedItem) {
        self.send_numbered(key, item.bytes(), |leaf, feed, number| item.into_message(leaf, feed, number));
    }

    /// Gives a leaf or the archive a position to continue after.
    fn send_position(&mut self, key: &Key, id: EventId) {
        if self.replays.get(key).is_some_and(|replay| replay.target == Target::Archive) {
            self.to_archive.push((ArchiveEntry::new(id.origin, id.into(), EntryKind::Step, Age::default()), None));
        } else {
            let mark = self.own_mark.filter(|mark| id == EventId { sequence: 0, ..*mark });
            self.send_item(key, FeedItem::Position(mark.unwrap_or(id)));
        }
    }

    /// Ends the live phase of a source in all replays. Each has been offered the events that this broker has `read`.
    fn suspend_live_replays(&mut self, source: BrokerId, read: Position) {
        for replay in self.replays.values_mut() {
            if let Some(progress) = replay.sources.get_mut(&source).filter(|progress| progress.is_live) {
                progress.is_live = false;
                // A cursor that has not moved since the last response may be at a position that the source has lost.
                if read != progress.passed {
                    progress.offset = progress.offset.max(read);
                }
            }
        }
    }

    /// The clients with a replay that began by `latest`, and that `wants` selects. They are owed reliable events too.
    pub(crate) fn begun_by(&self, latest: Time, wants: impl Fn(&Filter) -> bool) -> Vec<ClientId> {
        let of_clients = self.replays.values().filter_map(|replay| Some((replay.target.client()?, replay)));
        of_clients.filter(|(_, it)| it.created <= latest && wants(&it.filter)).map(|(client, _)| client).collect()
    }

    pub(crate) fn replays_of(&self, namespace: Namespace) -> impl Iterator<Item = &Key> {
        let from_first = self.replays.range((namespace, "".into())..);
        from_first.map(|(key, _)| key).take_while(move |key| key.0 == namespace)
    }

    /// Handles the acknowledgement of a replay's deliveries up to a position. Returns false if there is no such replay.
    pub(crate) fn acknowledge_replay(&mut self, key: &Key, upto: Position, base: &mut Base, net: &mut Network) -> bool {
        let Some(replay) = self.replays.get_mut(key) else { return false };
        let mut upto = upto;
        if let Some((leaf, feed)) = replay.target.leaf() {
            // A leaf cannot have the messages that still wait in its outbox.
            let outbox = base.pacer.outbox((leaf, self.stream));
            let queued = outbox.map_or(0, |outbox| outbox.queue_length(Flow::Feed(feed)));
            upto.number = upto.number.min(replay.delivered.saturating_sub(queued as u64));
        }
        let was_held_up = !replay.has_room() || !replay.is_caught_up;
        replay.window.acknowledge(upto);
        self.acknowledge_relay(key, net);
        if was_held_up {
            self.resume_replay(key, base, net);
        }
        true
    }

    pub(crate) fn has_replay(&self, key: &Key) -> bool {
        self.replays.contains_key(key)
    }

    /// Ends a replay. Returns false if there is no such replay.
    pub(crate) fn end_replay(&mut self, key: &Key, base: &mut Base, net: &mut Network) -> bool {
        self.index.remove(key);
        let Some(replay) = self.replays.remove(key) else { return false };
        if replay.interest.is_some() {
            net.interest.replace_subscriptions(&[], replay.interest.as_slice(), &mut net.router, &mut net.cx);
        }
        self.discard_replay(replay, base, net);
        self.askers.remove(key);
        self.behind.remove(key);
        true
    }

    /// Cancels the requests of a replay that has ended or has been replaced.
    fn discard_replay(&mut self, replay: Replay, base: &mut Base, net: &mut Network) {
        report_drops(replay.target, replay.dropped, &mut net.cx);
        self.feeds -= usize::from(matches!(replay.target, Target::Feed(..)));
        if let Some(relay) = &replay.relay {
            self.end_relay(relay, net);
        }
        if let Some((leaf, feed)) = replay.target.leaf() {
            self.unsent.retain(|outgoing| (outgoing.to, outgoing.flow) != (leaf, Flow::Feed(feed)));
            base.pacer.drop_flow((leaf, self.stream), Flow::Feed(feed));
        }
        for (source, progress) in replay.sources {
            let Some(fetch_id) = progress.read.fetching.number() else { continue };
            self.fetches.remove(&fetch_id);
            net.cx.timers.set(Timer::RetryReplay(fetch_id), None);
            base.readers.cancel_fetch((source, self.stream), fetch_id, base.sources, base.pacer, net);
        }
    }

    pub(crate) fn end_replays(&mut self, namespace: Namespace, base: &mut Base, net: &mut Network) {
        let keys: Vec<Key> = self.replays_of(namespace).cloned().collect();
        for key in &keys {
            self.end_replay(key, base, net);
        }
    }
}
