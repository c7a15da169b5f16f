//! Replays at leaf brokers.
//!
//! A leaf replays its own log itself. For all other sources it asks the core broker at the end of its path to run the
//! replay and **relay** the result, in numbered messages as for a [feed](super::feed). After a change of path or a
//! missing message, the leaf requests a new relay that continues after the positions it has reached.
//!
//! If there is no path or no answer, the relay reports the sources as unreachable. The events of the leaf's own site
//! are then delivered **early**, as they pass, and a later relay skips them. Those from the core wait for that relay,
//! unless the core broker refuses it.

use super::{AsksLeaves, Key, Reach, Replay, Replays};
use crate::common::Charge;
use crate::common::FOREVER;
use crate::context::{Context, Waiter};
use crate::envelope::event_id;
use crate::envelope::{
    Absence, Age, FeedGap, FeedItem, FeedKind, FeedRequest, Inquiry, PositionKind, Request, Signal, Stream,
    StreamMessage, is_bookmark,
};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::streams::gaps::{Audience, Cause, report};
use crate::streams::numbered::{FlowProgress, NumberedReceiver};
use crate::streams::pacing::Pacer;
use crate::streams::readers::Readers;
use crate::streams::shared::core_of;
use crate::{BrokerId, EventId, Gap, Position, Time};
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// A relay that has not caught up is queried after this long without a message.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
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
    pub(super) keys: BTreeMap<u64, Key>,
    requests: u64,
    /// The latest cancellations with their times. A path that has failed unnoticed loses them.
    cancelled: VecDeque<(Time, u64)>,
}

/// A leaf broker's state for the relay of one replay.
#[derive(Debug, Default)]
pub(crate) struct Relay {
    state: RelayState,
    requested_at: Time,
    /// How much further than the window the request reaches back, because the core broker measures from its arrival.
    margin: Duration,
    /// The number of the current request, or 0 before the first.
    pub(super) number: u64,
    messages: NumberedReceiver,
    /// The time of the last request, message or acknowledgement.
    active_at: Time,
    /// Whether the relay has caught up, or has reported to the client that it cannot.
    pub(super) is_done: bool,
    offset: BTreeMap<BrokerId, Position>,
    /// The sources that have answered the current request since they were last reported as unreachable.
    answered: BTreeSet<BrokerId>,
    /// The sources that have been reported as unreachable in answer to that request.
    reported: BTreeSet<BrokerId>,
    /// The sources that the core broker has been asked about since that request, each with its answer.
    outcomes: BTreeMap<BrokerId, Option<Outcome>>,
    /// The sources that were absent at a pause. The client knows that, so the next report is not passed on.
    absent_at_pause: BTreeSet<BrokerId>,
    /// The sources whose events have reached the replay's time window, or that it reads from a position.
    in_window: BTreeSet<BrokerId>,
    /// New events that are delivered early if the request gets no answer.
    held: Held,
    delivered_early: BTreeSet<EventId>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RelayState {
    /// The leaf waits for a path, or for the first message.
    #[default]
    Requested,
    Running,
    CaughtUp,
    /// The leaf has cancelled the relay, and requests another when its client has room in memory again.
    Paused,
    /// There is no path, or the answer is late.
    Overdue,
    /// The core broker has no room for the relay.
    Refused,
}

/// The core broker's answer to an [`Inquiry`] about a source.
#[derive(Clone, Copy, Debug)]
struct Outcome {
    /// Whether the source is no longer expected. Otherwise the relay has all events that the core broker knows of.
    is_lost: bool,
    /// The answer holds from the message with this number on.
    number: u64,
}

#[derive(Debug, Default)]
struct Held {
    events: Vec<(EventId, Event, Arc<Charge>)>,
    bytes: usize,
    dropped: u64,
}

/// A message of a relay.
pub(crate) enum Relayed {
    Item(FeedItem),
    /// See [`StreamMessage::RelayStatus`].
    Status {
        is_caught_up: bool,
    },
}

impl Relay {
    /// A relay that continues after these positions.
    pub(super) fn after(offset: BTreeMap<BrokerId, Position>) -> Relay {
        Relay { in_window: offset.keys().copied().collect(), offset, ..Relay::default() }
    }

    /// Moves to a position in a source, and returns whether an event there is to be delivered. An event that `is_recent`
    /// lies within the time window.
    fn advance(&mut self, id: EventId, is_recent: bool) -> bool {
        self.offset.insert(id.origin, id.into());
        self.answered.insert(id.origin);
        self.absent_at_pause.remove(&id.origin);
        if self.state == RelayState::CaughtUp || is_recent {
            self.in_window.insert(id.origin);
        }
        !self.delivered_early.remove(&id) && self.in_window.contains(&id.origin)
    }

    fn unreachable(&self, source: BrokerId) -> Gap {
        Gap::unreachable(event_id(source, self.position(source)))
    }

    pub(crate) fn state(&self) -> RelayState {
        self.state
    }

    /// Whether a backlog may be on its way.
    pub(crate) fn is_behind(&self) -> bool {
        matches!(self.state, RelayState::Requested | RelayState::Running | RelayState::Paused)
    }

    pub(crate) fn position(&self, source: BrokerId) -> Position {
        self.offset.get(&source).copied().unwrap_or_default()
    }

    pub(crate) fn positions(&self) -> impl Iterator<Item = (BrokerId, Position)> {
        self.offset.iter().map(|(source, at)| (*source, *at)).filter(|(_, at)| at.is_set() && !is_bookmark(*at))
    }

    pub(crate) fn has_reported(&self, source: BrokerId) -> bool {
        self.reported.contains(&source)
    }

    /// Whether a source is unreachable, as far as the relay knows.
    pub(crate) fn is_absent(&self, source: BrokerId) -> bool {
        self.has_reported(source) && !self.answered.contains(&source)
    }

    /// Whether the core broker has said nothing about a source, and so no longer expects it. A relay from an archive
    /// mentions only the sources with events or gaps.
    pub(crate) fn has_omitted(&self, source: BrokerId) -> bool {
        !self.has_reported(source) && !self.answered.contains(&source) && !self.reads_archive()
    }

    /// Whether only a new request can bring the rest, because the core broker has refused this one or knows no more.
    pub(crate) fn needs_new_request(&self) -> bool {
        self.state == RelayState::Refused || self.outcomes.values().flatten().any(|it| !it.is_lost)
    }

    fn reads_archive(&self) -> bool {
        self.offset.values().any(|at| is_bookmark(*at))
    }

    /// See [`Replays::reach`].
    pub(super) fn reach(&self, id: EventId, since: Time, readers: &Readers, net: &Network) -> Reach {
        let (source, at) = (id.origin, self.position(id.origin));
        let is_answered = self.state == RelayState::CaughtUp && since <= self.requested_at;
        if at >= id.into() && !readers.is_abandoned(source, at) {
            Reach::Reached
        } else if is_bookmark(id.into()) {
            let is_obsolete = is_answered && !self.reads_archive() && self.reported.is_empty();
            if is_obsolete { Reach::Reached } else { Reach::Absent(at) }
        } else if is_answered && !self.has_reported(source) {
            // The core broker also marks each named source that it has read.
            let is_short = self.offset.contains_key(&source);
            let outcome = self.outcomes.get(&source).copied().flatten();
            let is_retired = outcome.is_some_and(|it| it.is_lost && it.number <= self.messages.received());
            match is_short || self.has_omitted(source) {
                true if is_retired => Reach::Retired(at),
                // The core broker may not have heard of the rest yet.
                true => Reach::Absent(at),
                false => Reach::Reached,
            }
        } else if !net.interest.has_path_to_core() || !(self.is_behind() || self.state == RelayState::CaughtUp) {
            Reach::Unknown
        } else if self.is_absent(source) {
            Reach::Absent(at)
        } else {
            Reach::Behind
        }
    }
}

/// The time after which a request for a relay counts as unanswered. Other events may be queued before the answer.
fn request_timeout(net: &Network) -> Duration {
    net.cx.config.publish_wait + 4 * net.uplink_round_trip()
}

fn send_request(request: FeedRequest, net: &mut Network) {
    net.interest.send_stream_message_up(StreamMessage::Relay(request).to_bytes(Stream::Durable, None), &mut net.cx);
}

/// Whether an event comes from a lower leaf, or from a leaf on the path.
fn is_from_site(id: EventId, net: &Network) -> bool {
    let path = net.interest.uplink.as_ref().and_then(|uplink| uplink.last_path().split_last());
    net.interest.leaves.link_to_source(id.origin).is_some()
        || path.is_some_and(|(_, leaves)| leaves.contains(&id.origin))
}

fn send_cancellation(number: u64, net: &mut Network) {
    let (feed, filter) = (net.cx.own_position(number), Filter::never());
    send_request(FeedRequest { feed, since: Duration::ZERO, after: Vec::new(), filter, starts: Vec::new() }, net);
}

impl Replays {
    fn relay(&mut self, key: &Key) -> Option<&mut Relay> {
        self.replays.get_mut(key)?.relay.as_mut()
    }

    pub(crate) fn relay_of(&self, key: &Key) -> Option<&Relay> {
        self.replays.get(key)?.relay.as_ref()
    }

    /// Requests a replay's relay again, if it has one. The answer accounts for each of these sources.
    pub(crate) fn ask_relay_about(
        &mut self,
        key: &Key,
        sources: impl IntoIterator<Item = BrokerId>,
        net: &mut Network,
    ) {
        let Some(relay) = self.relay(key) else { return };
        for source in sources {
            // A core broker reports a named source even if it has never met it.
            relay.offset.entry(source).or_default();
        }
        self.request_relay(key, net);
    }

    /// Asks the core broker whether a source is retired, unless the relay has reported it as unreachable.
    pub(crate) fn inquire_about(&mut self, key: &Key, source: BrokerId, pacer: &mut Pacer, net: &mut Network) {
        let Some(relay) = self.relay(key).filter(|it| it.state == RelayState::CaughtUp) else { return };
        if relay.has_reported(source) || relay.outcomes.contains_key(&source) || !net.has_confirmed_path() {
            return;
        }
        relay.outcomes.insert(source, None);
        let inquiry = Inquiry { source, feed: Some(net.cx.own_position(relay.number)) };
        let question = StreamMessage::Signal(Signal::Inquiry(inquiry));
        pacer.send_message(core_of(net), net.cx.own_stream(Stream::Durable), &question, net);
    }

    /// Handles the answer to an inquiry, if that was about a current relay.
    pub(crate) fn on_relay_outcome(&mut self, inquiry: Inquiry, number: u64, is_lost: bool, cx: &Context) {
        let feed = inquiry.feed.filter(|it| it.incarnation == cx.identity.incarnation);
        let Some(key) = feed.and_then(|feed| self.relays.keys.get(&feed.number)).cloned() else { return };
        if let Some(outcome) = self.relay(&key).and_then(|relay| relay.outcomes.get_mut(&inquiry.source)) {
            *outcome = Some(Outcome { is_lost, number });
        }
    }

    pub(crate) fn relay_progress(&self, key: &Key, cx: &Context) -> Option<FlowProgress> {
        let relay = self.replays.get(key)?.relay.as_ref()?;
        Some(FlowProgress { feed: cx.own_position(relay.number), received: relay.messages.received() })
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
        let window = replay.window_length(&net.cx);
        let filter = Filter::clone(&replay.filter);
        let is_live = !replay.needs_barriers() && replay.options.asks_leaves != AsksLeaves::Always;
        let Some(relay) = &mut replay.relay else { return };
        // The events that the margin adds are skipped here.
        relay.margin = relay.margin.max(request_timeout(net));
        let since = window + relay.margin;
        let number = if is_live { FeedKind::LiveRelay } else { FeedKind::Relay }.number(self.relays.requests);
        self.relays.requests += 1;
        self.relays.keys.insert(number, key.clone());
        let previous = std::mem::replace(&mut relay.number, number);
        relay.state = RelayState::Requested;
        relay.requested_at = net.cx.now;
        relay.active_at = net.cx.now;
        relay.answered.clear();
        relay.reported.clear();
        relay.outcomes.clear();
        relay.messages = NumberedReceiver::default();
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
        // The answer to the statement has the hub's time. If it was lost, the request is repeated after the next one.
        let Some(key) = self.relays.keys.get(&feed.number).filter(|_| net.has_confirmed_path()).cloned() else {
            return;
        };
        let (now, is_own) = (net.cx.now, feed.incarnation == net.cx.identity.incarnation);
        let Some(window) = self.replays.get(&key).map(|replay| replay.window_length(&net.cx)) else {
            return;
        };
        let Some(relay) = self.relay(&key).filter(|it| is_own && it.state != RelayState::Paused) else { return };
        if !relay.messages.is_next(number) {
            return self.request_relay(&key, net);
        }
        let waited = now.since(relay.requested_at) + net.cx.pauses.missed_since(relay.requested_at);
        if number == 1 && window < FOREVER && waited > relay.margin {
            // The request may have arrived so late that the relay begins after the start of the window. Or it has left
            // out a pause that the core broker's time has shown since.
            relay.margin = 2 * waited;
            return self.request_relay(&key, net);
        }
        relay.messages.accept();
        relay.active_at = now;
        if relay.state != RelayState::CaughtUp {
            relay.state = RelayState::Running;
        }
        relay.held = Held::default();
        match message {
            Relayed::Item(item) => self.on_relayed_item(&key, item, window, base.journal, net),
            Relayed::Status { is_caught_up } => {
                if is_caught_up {
                    relay.state = RelayState::CaughtUp;
                    relay.is_done = true;
                    relay.margin = Duration::ZERO;
                }
                self.check_caught_up(&key, base, net);
            }
        }
        self.acknowledge_relay(&key, net);
        if self.is_full(&key) {
            self.pause_relay(&key, net);
        }
    }

    /// Withholding acknowledgements would stop the core broker only after a whole window.
    fn pause_relay(&mut self, key: &Key, net: &mut Network) {
        if let Some(relay) = self.relay(key) {
            relay.state = RelayState::Paused;
            relay.absent_at_pause.extend(relay.reported.difference(&relay.answered));
            send_cancellation(relay.number, net);
        }
    }

    pub(super) fn resume_relay(&mut self, key: &Key, net: &mut Network) {
        if self.relay(key).is_some_and(|relay| relay.state == RelayState::Paused) {
            self.request_relay(key, net);
        }
    }

    /// Handles the next item of a relay, whose replay has a time window of this length.
    fn on_relayed_item(&mut self, key: &Key, item: FeedItem, window: Duration, journal: &Journal, net: &mut Network) {
        let Some((options, target)) = self.replays.get(key).map(|it| (it.options, it.target)) else { return };
        let Some(relay) = self.relay(key) else { return };
        relay.messages.note(&item);
        match item {
            FeedItem::Event { id, age, event } => {
                let age = relay.messages.age(age);
                if relay.advance(id, options.counted(age) <= window)
                    && let Ok(event) = Event::from_bytes(event, &net.cx.config.limits)
                    && self.replays.get(key).is_some_and(|replay| replay.accepts(&event))
                {
                    self.deliver(key, id, &event, true, age, net);
                    self.note_lag(key, id.origin, age.running, true, net.cx.now);
                }
            }
            FeedItem::Position(id) => _ = relay.advance(id, false),
            FeedItem::Downtime { .. } => {}
            FeedItem::Unreachable(Absence { source, .. }) => {
                relay.answered.remove(&source);
                relay.reported.insert(source);
                // The source may have returned without an event since that pause, which has ended the client's delay.
                let waits = |client| net.cx.delays.is_open(&Waiter::Client(client), (source, Stream::Durable));
                if !(relay.absent_at_pause.remove(&source) && target.client().is_none_or(waits)) {
                    let gap = relay.unreachable(source);
                    self.report_absences(key, [gap], &mut net.cx);
                }
            }
            FeedItem::Gap(gap @ FeedGap { after, until, .. }) => {
                if !is_bookmark(after) {
                    relay.offset.insert(until.origin, until.into());
                }
                self.report_gap(key, gap, journal, net);
            }
            // Only a feed has these.
            FeedItem::Dispensable(_) | FeedItem::Required(_) | FeedItem::CaughtUp { .. } => {}
        }
    }

    /// Lets the core broker send more, if the client has room and a batch is complete.
    pub(super) fn acknowledge_relay(&mut self, key: &Key, net: &mut Network) {
        let replay = self.replays.get_mut(key).filter(|replay| replay.has_room());
        let Some(relay) = replay.and_then(|replay| replay.relay.as_mut()) else { return };
        if let Some(number) = relay.messages.take_ack() {
            relay.active_at = net.cx.now;
            let ack = StreamMessage::RelayAck { feed: net.cx.own_position(relay.number), number };
            net.interest.send_stream_message_up(ack.to_bytes(Stream::Durable, None), &mut net.cx);
        }
        if relay.is_behind() {
            self.check_replay_soon(key, &mut net.cx);
        }
    }

    /// Asks the core broker whether a silent relay still exists. A large event may only be taking long.
    fn query_relay(&mut self, key: &Key, pacer: &mut Pacer, net: &mut Network) {
        let Some(relay) = self.relay(key) else { return };
        relay.active_at = net.cx.now;
        let request = Request::Relay(net.cx.own_position(relay.number));
        let query = StreamMessage::Signal(Signal::Query(request));
        pacer.send_message(core_of(net), net.cx.own_stream(Stream::Durable), &query, net);
        self.check_replay_soon(key, &mut net.cx);
    }

    /// Handles the answer that there is no such relay.
    pub(crate) fn on_relay_ended(&mut self, feed: Position, net: &mut Network) {
        // A core broker drops the requests that precede the statement. The confirmation of the path repeats them.
        let Some(key) = self.relays.keys.get(&feed.number).filter(|_| net.has_confirmed_path()).cloned() else {
            return;
        };
        if self.relay(&key).is_some_and(|it| it.state == RelayState::Overdue && it.messages.received() == 0) {
            self.give_up_relay(&key, net);
        } else if self.relay(&key).is_none_or(|it| it.state != RelayState::Paused) {
            self.request_relay(&key, net);
        }
    }

    fn give_up_relay(&mut self, key: &Key, net: &mut Network) {
        if let Some(relay) = self.relay(key) {
            relay.state = RelayState::Refused;
            self.release_held(key, net);
        }
    }

    /// Applies the timeouts of a relay.
    pub(super) fn check_relay(&mut self, key: &Key, base: &mut Base, net: &mut Network) {
        let has_path = net.interest.has_path_to_core();
        let expects_path = net.interest.uplink.as_ref().is_some_and(|uplink| uplink.waits_for_path());
        let Some(replay) = self.replays.get(key) else { return };
        let Some(relay) = &replay.relay else { return };
        let silence = net.cx.now.since(relay.active_at);
        let is_unanswered = silence >= request_timeout(net);
        match relay.state {
            RelayState::CaughtUp | RelayState::Overdue | RelayState::Refused | RelayState::Paused => {}
            // A full window holds the relay up. The client's next acknowledgement resumes the checks.
            RelayState::Running if !replay.has_room() => {}
            _ if !has_path && !expects_path => self.on_relay_unavailable(key, base, net),
            RelayState::Requested if has_path && is_unanswered => {
                self.on_relay_unavailable(key, base, net);
                self.query_relay(key, base.pacer, net)
            }
            RelayState::Running if has_path && silence >= STALL_TIMEOUT => self.query_relay(key, base.pacer, net),
            RelayState::Requested | RelayState::Running => self.check_replay_soon(key, &mut net.cx),
        }
    }

    /// Tells the client which sources it lacks.
    fn on_relay_unavailable(&mut self, key: &Key, base: &Base, net: &mut Network) {
        let own = net.cx.identity.id;
        let path = net.interest.uplink.as_ref().map_or(&[][..], |uplink| uplink.last_path());
        // The core broker stands for the sources that are not known here. A leaf that has never had a path names
        // itself.
        let stand_in = path.last().copied().unwrap_or(own);
        let mut missing: BTreeSet<BrokerId> =
            base.readers.durable_sources(base.sources, base.journal, &net.cx).filter(|it| *it != own).collect();
        missing.insert(stand_in);
        let has_path = net.interest.has_path_to_core();
        let Some(relay) = self.relay(key) else { return };
        relay.state = RelayState::Overdue;
        // An outage after the replay has caught up loses nothing, unless the next path brings no answer.
        if !std::mem::replace(&mut relay.is_done, true) || has_path {
            missing.extend(relay.offset.iter().filter(|(_, at)| !is_bookmark(**at)).map(|(source, _)| source));
            let gaps: Vec<Gap> = missing.into_iter().map(|source| relay.unreachable(source)).collect();
            self.report_absences(key, gaps, &mut net.cx);
        }
        self.release_held(key, net);
    }

    fn report_absences(&self, key: &Key, gaps: impl IntoIterator<Item = Gap>, cx: &mut Context) {
        let Some(receiver) = self.replays.get(key).and_then(|replay| replay.target.receiver()) else { return };
        for gap in gaps {
            report(gap, Cause::Absence, Audience::only(receiver), cx);
        }
    }

    /// Delivers those held events early that no longer wait for the relay.
    fn release_held(&mut self, key: &Key, net: &mut Network) {
        let Some(Relay { state, held, .. }) = self.relay(key) else { return };
        let released = if *state == RelayState::Overdue {
            held.events.extract_if(.., |(id, ..)| is_from_site(*id, net)).collect()
        } else {
            let Held { events, dropped, .. } = std::mem::take(held);
            self.count_dropped(key, dropped, &mut net.cx);
            events
        };
        for (id, event, _) in &released {
            self.deliver_early(key, *id, event, net);
        }
    }

    /// Offers the replays at a leaf broker a durable event that passes outside of their relays. Returns the number of
    /// replays that match it.
    pub(crate) fn offer_to_relays(&mut self, id: EventId, event: &Event, net: &mut Network) -> usize {
        let (keys, has_path) = (self.index.matches(event), net.interest.has_path_to_core());
        let bytes = event.as_bytes().len() + size_of::<(EventId, Event)>();
        let mut shared_copy = None;
        for key in &keys {
            let Some(Replay { relay: Some(relay), lag, .. }) = self.replays.get_mut(key) else { continue };
            lag.note_new_event();
            match relay.state {
                RelayState::Refused => self.deliver_early(key, id, event, net),
                RelayState::Running | RelayState::CaughtUp | RelayState::Paused => {
                    if !has_path && is_from_site(id, net) {
                        self.deliver_early(key, id, event, net);
                    }
                }
                RelayState::Overdue if is_from_site(id, net) => self.deliver_early(key, id, event, net),
                RelayState::Requested | RelayState::Overdue if relay.held.bytes >= MAX_HELD_BYTES => {
                    relay.held.dropped += 1
                }
                RelayState::Requested | RelayState::Overdue => {
                    let copy = || (id, event.unshared(), Arc::new(net.cx.reader_memory.charge(bytes)));
                    relay.held.bytes += bytes;
                    relay.held.events.push(shared_copy.get_or_insert_with(copy).clone());
                }
            }
        }
        keys.len()
    }

    /// Delivers an event ahead of its source's order. It is not marked as durable, because a client that resumed after
    /// it would miss older events.
    fn deliver_early(&mut self, key: &Key, id: EventId, event: &Event, net: &mut Network) {
        let Some(replay) = self.replays.get_mut(key).filter(|it| it.options.delivers_early) else { return };
        let Some(relay) = &mut replay.relay else { return };
        // An event can pass twice, as a copy and in the feed.
        if relay.offset.get(&id.origin).is_some_and(|it| Position::from(id) <= *it)
            || relay.delivered_early.contains(&id)
        {
            return;
        }
        if relay.delivered_early.len() >= MAX_DELIVERED_EARLY {
            relay.delivered_early.pop_first();
        }
        relay.delivered_early.insert(id);
        self.deliver(key, id, event, false, Age::default(), net);
    }
}
