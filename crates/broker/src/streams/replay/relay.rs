//! Replays at leaf brokers.
//!
//! A leaf replays its own log itself. For all other sources it asks the core broker at the end of its path to run the
//! replay and **relay** the result, in numbered messages as for a [feed](super::feed). After a change of path or a
//! missing message, the leaf requests a new relay that continues after the positions it has reached.
//!
//! If there is no path, or the core broker is too old to answer, the relay reports the sources as unreachable.
//! It then gets new durable events as they pass, and a later relay skips those.

use super::feed::{ACK_BATCH, ACK_BATCH_BYTES};
use super::{Key, Replays, Selection, Target};
use crate::capabilities::Capability;
use crate::context::Context;
use crate::envelope::is_bookmark;
use crate::envelope::reserved::{FIRST_RELAY_NUMBER, LIVE_RELAY_BIT};
use crate::envelope::{Age, FeedRequest, LostRange, Request, Signal, Stream, StreamMessage, has_reserved_constraint};
use crate::interest::Network;
use crate::streams::base::Base;
use crate::streams::gaps::{Audience, Cause, report};
use crate::streams::journal::Journal;
use crate::streams::pacing::Pacer;
use crate::streams::readers::Readers;
use crate::streams::shared::{core_of, event_id, gap_of};
use crate::streams::sources::Sources;
use crate::{BrokerId, ClientId, EventId, Gap, Position, Time};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// The most relays that a core broker runs for one leaf.
const MAX_RELAYS: usize = 1_024;
/// A relay that has not caught up is queried after this long without a message.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// A leaf's interest has followed its request for a relay after this long, or three round trips.
const INTEREST_DELAY: Duration = Duration::from_secs(2);
/// The most bytes of new events that are buffered while a request has no answer.
const MAX_HELD_BYTES: usize = 16 << 20;
/// The most ids of events that are remembered because a later relay must skip them.
const MAX_DELIVERED_EARLY: usize = 65_536;

/// A new path repeats the cancellations of this period. After it, the core broker has noticed the end of the old path.
const CANCELLATION_MEMORY: Duration = Duration::from_secs(300);
const MAX_CANCELLATIONS: usize = 64;

/// The replays of a leaf broker, by the numbers of their current relays.
#[derive(Debug, Default)]
pub(super) struct Relays {
    keys: BTreeMap<u64, Key>,
    requests: u64,
    /// The latest cancellations with their times. A path that has failed unnoticed loses them.
    cancelled: VecDeque<(Time, u64)>,
}

/// A leaf broker's state for the relay of one replay.
#[derive(Debug, Default)]
pub(super) struct Relay {
    state: State,
    /// The number of the current request, or 0 before the first.
    number: u64,
    received: u64,
    acknowledged: u64,
    /// The size of the events since that acknowledgement.
    bytes: usize,
    /// The time of the last request, message or acknowledgement.
    active_at: Time,
    /// The source's downtime for the following events.
    downtime: Duration,
    /// Whether the relay has caught up, or has reported to the client that it cannot.
    pub(super) is_done: bool,
    offset: BTreeMap<BrokerId, Position>,
    /// The sources that have answered since they were last reported as unreachable.
    answered: BTreeSet<BrokerId>,
    /// The sources whose events have reached the replay's time window, or that it reads from a position.
    in_window: BTreeSet<BrokerId>,
    /// New events that are delivered if the request gets no answer.
    held: Held,
    delivered_early: BTreeSet<EventId>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The leaf waits for a path, or for the first message.
    #[default]
    Requested,
    Running,
    Unavailable,
}

#[derive(Debug, Default)]
struct Held {
    events: Vec<(EventId, Event)>,
    bytes: usize,
    dropped: u64,
}

/// A message of a relay.
pub(crate) enum Relayed {
    /// See [`StreamMessage::FeedEvent`].
    FeedEvent { id: EventId, age: Duration, event: Bytes },
    /// See [`StreamMessage::FeedGap`].
    FeedGap { after: Position, until: EventId, age: Duration, lost: Option<LostRange> },
    /// See [`StreamMessage::RelayStatus`].
    Status { is_caught_up: bool },
}

impl Relay {
    /// A relay that continues after these positions.
    pub(super) fn after(offset: BTreeMap<BrokerId, Position>) -> Relay {
        Relay { in_window: offset.keys().copied().collect(), offset, ..Relay::default() }
    }

    fn unreachable(&self, source: BrokerId) -> Gap {
        Gap::unreachable(event_id(source, self.offset.get(&source).copied().unwrap_or_default()))
    }
}

/// Whether a message belongs to a relay, and not to the feed.
pub(crate) fn is_relay(feed: Position) -> bool {
    feed.number >= FIRST_RELAY_NUMBER
}

/// The time after which a request for a relay counts as unanswered. Other events may be queued before the answer.
fn request_timeout(net: &Network) -> Duration {
    net.cx.config.publish_wait + 4 * net.uplink_round_trip()
}

/// Sends the request for a relay, unless the parent is too old for it and would log it as unreadable.
fn send_request(request: FeedRequest, net: &mut Network) {
    if net.parent_supports(Capability::ReplayRelay) {
        net.interest.send_stream_message_up(StreamMessage::Relay(request).to_bytes(Stream::Durable, None), &mut net.cx);
    }
}

fn send_cancellation(number: u64, net: &mut Network) {
    let (feed, filter) = (net.cx.own_position(number), Filter::never());
    send_request(FeedRequest { feed, since: Duration::ZERO, after: Vec::new(), filter, starts: Vec::new() }, net);
}

/// The key of a relay among the core broker's replays.
fn key_of(leaf: BrokerId, feed: Position) -> Key {
    (ClientId(leaf.0), format!("{}.{}", feed.incarnation, feed.number).into())
}

/// The leaf broker's side.
impl Replays {
    fn relay(&mut self, key: &Key) -> Option<&mut Relay> {
        self.replays.get_mut(key)?.relay.as_mut()
    }

    /// Whether a source has answered a replay's relay since it was last reported as unreachable.
    pub(crate) fn has_answered_relay(&self, key: &Key, source: BrokerId) -> bool {
        let relay = self.replays.get(key).and_then(|replay| replay.relay.as_ref());
        relay.is_some_and(|relay| relay.answered.contains(&source))
    }

    /// All such sources.
    pub(crate) fn relayed_sources(&self, key: &Key) -> impl Iterator<Item = BrokerId> {
        let relay = self.replays.get(key).and_then(|replay| replay.relay.as_ref());
        relay.into_iter().flat_map(|relay| &relay.answered).copied()
    }

    /// Whether a relay reads an archive, so that only the sources with events or gaps appear in it.
    pub(crate) fn relays_archive(&self, key: &Key) -> bool {
        let relay = self.replays.get(key).and_then(|replay| replay.relay.as_ref());
        relay.is_some_and(|relay| relay.offset.values().any(|at| is_bookmark(*at)))
    }

    /// The id of a replay's relay, and the number of messages that it has brought.
    pub(crate) fn relay_progress(&self, key: &Key, cx: &Context) -> Option<(Position, u64)> {
        let relay = self.replays.get(key)?.relay.as_ref()?;
        Some((cx.own_position(relay.number), relay.received))
    }

    /// Requests all relays again, because the path has changed.
    pub(crate) fn request_relays(&mut self, net: &mut Network) {
        for &(at, number) in &self.relays.cancelled {
            if net.cx.now.since(at) < CANCELLATION_MEMORY {
                send_cancellation(number, net);
            }
        }
        let keys: Vec<Key> = self.relays.keys.values().cloned().collect();
        for key in keys {
            self.request_relay(&key, net);
        }
    }

    /// Requests the relay for a replay, in place of the previous one.
    pub(super) fn request_relay(&mut self, key: &Key, net: &mut Network) {
        let Some(replay) = self.replays.get_mut(key) else { return };
        // The margin covers the request's way to the core. Events that it adds are skipped here.
        let since = replay.window_length(net.cx.now) + request_timeout(net);
        let filter = Filter::clone(&replay.filter);
        let Some(relay) = &mut replay.relay else { return };
        let flag = if replay.asks_leaves && !replay.is_caught_up { 0 } else { LIVE_RELAY_BIT };
        let number = FIRST_RELAY_NUMBER + flag + self.relays.requests;
        self.relays.requests += 1;
        self.relays.keys.insert(number, key.clone());
        let previous = std::mem::replace(&mut relay.number, number);
        (relay.state, relay.active_at) = (State::Requested, net.cx.now);
        (relay.received, relay.acknowledged, relay.bytes, relay.downtime) = (0, 0, 0, Duration::ZERO);
        let after = relay.offset.iter().map(|(source, at)| (*source, *at)).collect();
        self.cancel_relay(previous, net);
        let request = FeedRequest { feed: net.cx.own_position(number), since, after, filter, starts: Vec::new() };
        send_request(request, net);
        self.check_replay_soon(key, &mut net.cx);
    }

    /// Ends the relay of a replay that has ended.
    pub(super) fn end_relay(&mut self, relay: &Relay, net: &mut Network) {
        self.cancel_relay(relay.number, net);
    }

    fn cancel_relay(&mut self, number: u64, net: &mut Network) {
        if self.relays.keys.remove(&number).is_some() {
            if self.relays.cancelled.len() == MAX_CANCELLATIONS {
                self.relays.cancelled.pop_front();
            }
            self.relays.cancelled.push_back((net.cx.now, number));
            send_cancellation(number, net);
        }
    }

    /// Handles a message of a relay.
    pub(crate) fn on_relayed(
        &mut self,
        feed: Position,
        number: u64,
        message: Relayed,
        base: &mut Base,
        net: &mut Network,
    ) {
        let Some(key) = self.relays.keys.get(&feed.number).cloned() else { return };
        let (now, is_own) = (net.cx.now, feed.incarnation == net.cx.identity.incarnation);
        let Some(window) = self.replays.get(&key).map(|replay| replay.window_length(now)) else {
            return;
        };
        let Some(relay) = self.relay(&key).filter(|_| is_own) else { return };
        if number != relay.received + 1 {
            return self.request_relay(&key, net);
        }
        (relay.state, relay.received, relay.active_at) = (State::Running, number, now);
        relay.held = Held::default();
        match message {
            Relayed::FeedEvent { id, age, .. } if Position::from(id) == Position::default() => relay.downtime = age,
            Relayed::FeedEvent { id, age, event } => {
                relay.bytes += event.len();
                relay.offset.insert(id.origin, id.into());
                relay.answered.insert(id.origin);
                let age = Age { running: age, downtime: relay.downtime };
                if relay.is_done || (!event.is_empty() && age.total() <= window) {
                    relay.in_window.insert(id.origin);
                }
                if !relay.delivered_early.remove(&id)
                    && relay.in_window.contains(&id.origin)
                    && let Ok(event) = Event::from_bytes(event, &net.cx.config.limits)
                    && self.replays.get(&key).is_some_and(|replay| replay.accepts(&event))
                {
                    self.deliver(&key, id, &event, true, age, net);
                }
            }
            // A hub of an earlier release takes a bookmark for a source.
            Relayed::FeedGap { until, .. }
                if Position::from(until) == Position::default()
                    && relay.offset.get(&until.origin).is_some_and(|at| is_bookmark(*at)) => {}
            Relayed::FeedGap { until, .. } if Position::from(until) == Position::default() => {
                relay.answered.remove(&until.origin);
                let gap = relay.unreachable(until.origin);
                report(gap, Cause::Absence, Audience::of([key.0]), &mut net.cx);
            }
            Relayed::FeedGap { after, until, age, lost } => {
                if !is_bookmark(after) {
                    relay.offset.insert(until.origin, until.into());
                }
                let gap = gap_of(until.origin, [after, until.into()], lost);
                self.note_backfill_gap(key.0, until, lost.map(|_| gap), age, &net.cx);
                report(gap, Cause::Loss, Audience::of([key.0]), &mut net.cx);
            }
            Relayed::Status { is_caught_up } => {
                relay.is_done |= is_caught_up;
                self.check_caught_up(&key, base, net);
            }
        }
        self.acknowledge_relay(&key, net);
    }

    /// Lets the core broker send more, if the client has room and a batch is complete.
    pub(super) fn acknowledge_relay(&mut self, key: &Key, net: &mut Network) {
        let replay = self.replays.get_mut(key).filter(|replay| replay.window.has_room());
        let Some(relay) = replay.and_then(|replay| replay.relay.as_mut()) else { return };
        if relay.received >= relay.acknowledged + ACK_BATCH || relay.bytes >= ACK_BATCH_BYTES {
            (relay.acknowledged, relay.bytes, relay.active_at) = (relay.received, 0, net.cx.now);
            let (feed, number) = (relay.number, relay.received);
            let ack = StreamMessage::RelayAck { feed: net.cx.own_position(feed), number };
            net.interest.send_stream_message_up(ack.to_bytes(Stream::Durable, None), &mut net.cx);
        }
        if !relay.is_done {
            self.check_replay_soon(key, &mut net.cx);
        }
    }

    /// Asks the core broker whether a silent relay still exists. A large event may only be taking long.
    fn query_relay(&mut self, key: &Key, pacer: &mut Pacer, net: &mut Network) {
        let Some(relay) = self.relay(key) else { return };
        relay.active_at = net.cx.now;
        let request = Request::Relay(net.cx.own_position(relay.number));
        pacer.send_signal(core_of(net), net.cx.own_stream(Stream::Durable), Signal::Query(request), net);
        self.check_replay_soon(key, &mut net.cx);
    }

    pub(crate) fn on_relay_ended(&mut self, feed: Position, net: &mut Network) {
        if let Some(key) = self.relays.keys.get(&feed.number).cloned() {
            self.request_relay(&key, net);
        }
    }

    /// Applies the timeouts of a relay.
    pub(super) fn check_relay(&mut self, key: &Key, base: &mut Base, net: &mut Network) {
        let has_path = net.interest.has_path_to_core();
        let expects_path = net.interest.uplink.as_ref().is_some_and(|uplink| uplink.waits_for_path());
        let Some(replay) = self.replays.get(key) else { return };
        let Some(relay) = &replay.relay else { return };
        let silence = net.cx.now.since(relay.active_at);
        let is_unanswered = silence >= request_timeout(net) || !net.parent_supports(Capability::ReplayRelay);
        match relay.state {
            State::Unavailable => {}
            // A full window holds the relay up. The client's next acknowledgement resumes the checks.
            State::Running if relay.is_done || !replay.window.has_room() => {}
            _ if !has_path && !expects_path => {
                self.on_relay_unavailable(key, base.readers, base.sources, base.journal, net)
            }
            State::Requested if has_path && is_unanswered => {
                self.on_relay_unavailable(key, base.readers, base.sources, base.journal, net)
            }
            State::Running if has_path && silence >= STALL_TIMEOUT => self.query_relay(key, base.pacer, net),
            State::Requested | State::Running => self.check_replay_soon(key, &mut net.cx),
        }
    }

    /// Tells the client which sources it lacks, and delivers the new events that were held back.
    fn on_relay_unavailable(
        &mut self,
        key: &Key,
        readers: &Readers,
        sources: &Sources,
        journal: &Journal,
        net: &mut Network,
    ) {
        let own = net.cx.identity.id;
        let path = net.interest.uplink.as_ref().map_or(&[][..], |uplink| uplink.last_path());
        // The core broker stands for the sources that are not known here. A leaf that has never had a path names
        // itself.
        let stand_in = path.last().copied().unwrap_or(own);
        let mut missing: BTreeSet<BrokerId> =
            readers.durable_sources(sources, journal, &net.cx).filter(|it| *it != own).collect();
        missing.insert(stand_in);
        let has_parent = net.interest.has_path_to_core() || net.interest.has_old_parent();
        let Some(relay) = self.relay(key) else { return };
        relay.state = State::Unavailable;
        relay.answered.clear();
        let held = std::mem::take(&mut relay.held);
        // An outage after the replay has caught up loses nothing, unless the next parent cannot relay.
        if !std::mem::replace(&mut relay.is_done, true) || has_parent {
            missing.extend(relay.offset.iter().filter(|(_, at)| !is_bookmark(**at)).map(|(source, _)| source));
            for source in missing {
                report(relay.unreachable(source), Cause::Absence, Audience::of([key.0]), &mut net.cx);
            }
        }
        self.count_dropped(key, held.dropped, &mut net.cx);
        for (id, event) in &held.events {
            self.deliver_early(key, *id, event, net);
        }
    }

    /// Offers the replays at a leaf broker a durable event that passes outside of their relays. Returns the number of
    /// replays that match it.
    pub(crate) fn offer_to_relays(&mut self, id: EventId, event: &Event, net: &mut Network) -> usize {
        let (keys, has_path) = (self.index.matches(event), net.interest.has_path_to_core());
        for key in &keys {
            let Some(relay) = self.relay(key) else { continue };
            match relay.state {
                State::Running if has_path => {}
                State::Requested if relay.held.bytes >= MAX_HELD_BYTES => relay.held.dropped += 1,
                State::Requested => {
                    relay.held.bytes += event.as_bytes().len() + size_of::<(EventId, Event)>();
                    relay.held.events.push((id, event.unshared()));
                }
                State::Running | State::Unavailable => self.deliver_early(key, id, event, net),
            }
        }
        keys.len()
    }

    /// Delivers an event ahead of its source's order. It is not marked as durable, because a client that resumed after
    /// it would miss older events.
    fn deliver_early(&mut self, key: &Key, id: EventId, event: &Event, net: &mut Network) {
        // A backfill stores only the events that come in order.
        if self.is_backfill(key.0) {
            return;
        }
        let Some(replay) = self.replays.get_mut(key) else { return };
        let Some(relay) = &mut replay.relay else { return };
        if relay.offset.get(&id.origin).is_some_and(|offset| Position::from(id) <= *offset) {
            return;
        }
        if relay.delivered_early.len() >= MAX_DELIVERED_EARLY {
            relay.delivered_early.pop_first();
        }
        relay.delivered_early.insert(id);
        self.deliver(key, id, event, false, Age::default(), net);
    }
}

/// The core broker's side.
impl Replays {
    /// Starts a relay for a leaf, or ends it if the filter matches nothing.
    pub(crate) fn relay_to_leaf(&mut self, leaf: BrokerId, request: FeedRequest, base: &mut Base, net: &mut Network) {
        let FeedRequest { feed, since, after, filter, .. } = request;
        let key = key_of(leaf, feed);
        self.end_replay(&key, base, net);
        // The leaf reports a request without an answer to its client.
        if filter.conjunctions().is_empty()
            || filter.conjunctions().iter().any(has_reserved_constraint)
            || self.replays_of(key.0).count() > MAX_RELAYS
        {
            return;
        }
        self.begin_replay(&key, Target::Relay(leaf, feed), Selection { filter, since, after }, base, net);
        self.send_relay_status(&key, false, net);
        self.check_replay_soon(&key, &mut net.cx);
        self.resume_replay(&key, base, net);
    }

    /// Ends the relays of a leaf's earlier incarnations. Its new path can replace the old one before that has ended.
    pub(crate) fn end_earlier_relays(&mut self, leaf: BrokerId, incarnation: u64, base: &mut Base, net: &mut Network) {
        let is_earlier = |key: &&Key| matches!(self.replays[*key].target, Target::Relay(_, relay) if relay.incarnation < incarnation);
        for key in self.replays_of(ClientId(leaf.0)).filter(is_earlier).cloned().collect::<Vec<_>>() {
            self.end_replay(&key, base, net);
        }
    }

    /// Withdraws a relay's filter once the leaf's own interest covers it. It would draw that leaf's events up the link.
    pub(super) fn withdraw_relay_interest(&mut self, key: &Key, net: &mut Network) {
        let Some(replay) = self.replays.get_mut(key) else { return };
        let (Target::Relay(leaf, _), Some(id)) = (replay.target, replay.interest) else { return };
        if net.cx.now < replay.created + net.retry_delay(leaf, INTEREST_DELAY) {
            return self.check_replay_soon(key, &mut net.cx);
        }
        if net.interest.leaves.is_wanted_below(leaf, &replay.filter) {
            replay.interest = None;
            net.interest.replace_subscriptions(&[], &[(id, replay.filter.clone())], &mut net.router, &mut net.cx);
        }
    }

    pub(super) fn send_relay_status(&mut self, key: &Key, is_caught_up: bool, net: &mut Network) {
        let id = net.cx.next_control_id();
        self.send_to_feed(key, id, 0, |feed, number| StreamMessage::RelayStatus { feed, number, is_caught_up });
    }

    /// Answers a query with a numbered message, which shows the leaf whether it has missed any.
    pub(crate) fn on_relay_query(&mut self, leaf: BrokerId, feed: Position, pacer: &mut Pacer, net: &mut Network) {
        let key = key_of(leaf, feed);
        match self.replays.get(&key) {
            Some(replay) => self.send_relay_status(&key, replay.is_caught_up, net),
            None => pacer.send_signal(leaf, (leaf, Stream::Durable), Signal::Ended(Request::Relay(feed)), net),
        }
    }

    pub(crate) fn on_relay_ack(
        &mut self,
        leaf: BrokerId,
        feed: Position,
        number: u64,
        base: &mut Base,
        net: &mut Network,
    ) {
        let key = key_of(leaf, feed);
        self.acknowledge_replay(&key, Position { incarnation: key.0.0, number }, base, net);
    }
}
