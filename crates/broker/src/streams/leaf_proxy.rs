//! Streams of leaf brokers.
//!
//! A leaf keeps its events itself and stays their source, wherever it hangs. So what was published while it had no uplink comes later, and
//! nothing comes twice when it moves. The core broker at the end of its path **speaks for it**: it invites readers, matches, and passes
//! on the questions that the latest events do not answer. It keeps nothing that must not be lost.
//!
//! 1. A leaf offers its streams whenever it has a path anew and its parent has answered its scope. Its offers are numbered, and so are the
//!    invitations that follow from them: an old word of somebody who spoke for it is known. Nobody gets events that have not gone up.
//! 2. A live event says which one was before it. If that has not come, all readers are left behind, and ask.
//! 3. Who speaks for a leaf reads its streams like anybody else, and invites itself.
//! 4. On the way up a live event is handed to those who want it there, as any event is. All else passes unread.

use super::Answer;
use super::Streams;
use super::answer::Page;
use super::relay::{Relayed, is_relay};
use super::source::{Kept, Reader, Source};
use crate::common::{INITIAL_RETRY_DELAY, is_over};
use crate::envelope::reserved::BARRIER_INCARNATION;
use crate::envelope::{Age, MAX_UP, Origin, Parcel, Step, Stream, StreamEnvelope, Then};
use crate::interest::Network;
use crate::recipients::Recipients;

use crate::context::Timer;
use crate::{BrokerId, ClientId, EventFrame, EventId, LinkId, Position, Time};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Questions to leaf brokers that are remembered; readers ask again.
const QUESTIONS: usize = 4_096;
/// A question of whose answer nothing comes for so long is lost, and asked again. Before that readers who ask again wait for the same answer: else a slow
/// link would carry it for each time that they ask.
const LOST: Duration = Duration::from_secs(30);

/// The position that turns a replay's question into a **barrier**, which a leaf broker answers only when all its events
/// have gone up. Without it, the broker that speaks for the leaf would answer from memory and omit acknowledged events
/// that are in transit or wait for a lease.
///
/// No stream has this position, so the question is passed to the leaf. Release 0.1.1 answers it at once, without events.
/// The number keeps a barrier from sharing the answer to an earlier one.
pub(super) fn barrier(number: u64) -> Position {
    Position { incarnation: BARRIER_INCARNATION, number }
}

/// See the module's page.
#[derive(Debug, Default)]
pub(super) struct Below {
    /// Questions to leaf brokers, with what has come of their answers.
    questions: BTreeMap<u64, Question>,
    asked: u64,
    /// What this broker has sent to itself.
    pub(super) loopback: VecDeque<(EventId, Bytes)>,
    /// Counts the offers of a leaf broker.
    offers: u64,
    /// Whether its streams have been offered by the present way up.
    are_offered: [bool; 2],
}

/// A question to a leaf broker.
#[derive(Debug)]
struct Question {
    /// When it was asked, or something of its answer came.
    heard: Time,
    /// The answer to the reader that it is for.
    answer: Answer,
    /// What has come of it.
    page: Page,
    /// The downtime that the leaf has last announced in it.
    downtime: Duration,
}

/// The part of the leaf broker.
impl Streams {
    /// There is a way up, perhaps another one.
    pub(crate) fn begin_streams_up(&mut self, net: &mut Network) {
        self.below.are_offered = [false; 2];
        self.send_streams_up(net);
        self.restart_feed(net);
        self.request_relays(net);
    }

    pub(crate) fn send_streams_up(&mut self, net: &mut Network) {
        Stream::ALL.into_iter().for_each(|stream| _ = self.send_stream_up(stream, net));
    }

    /// Offers a stream if there is a new way up, and sends what has been published since the last one, as far as it is in memory. Waits until
    /// the parent has answered the present scope: else whoever speaks for this leaf would not know who wants it. Says to how many it went.
    pub(super) fn send_stream_up(&mut self, stream: Stream, net: &mut Network) -> usize {
        self.move_past_log_gaps(&net.cx);
        let (own, is_old) = (net.cx.own_stream(stream), net.interest.has_old_parent());
        let is_known = is_old
            || net.interest.has_path_to_core() && net.interest.is_leased(&net.cx) && !net.interest.scope().is_pending();
        let source = &mut self.sources[own];
        if source.gone.is_none() || !is_known {
            return 0;
        }
        let (mut previous, unsent) = source.unsent(net.cx.config.kept_events, net.cx.config.kept_bytes);
        if !std::mem::replace(&mut self.below.are_offered[stream as usize], true) {
            if source.sent_up < previous {
                source.note_backlog(source.sent_up, net.cx.now);
            }
            source.sent_up = previous;
            self.offer_stream(stream, previous, net);
        }
        let count = usize::from(!unsent.is_empty());
        let (running, mut announced) = (net.cx.uptime(), Position::default());
        let waited = |kept: &Kept| Duration::from_secs(running.since(kept.published).as_secs());
        for (index, kept) in unsent.iter().enumerate() {
            let (at, event, delay) = (kept.at, &kept.event, waited(kept));
            if at > announced && !delay.is_zero() {
                let same_delay = unsent[index..].iter().take_while(|next| waited(next) == delay);
                announced = same_delay.last().map_or(at, |last| last.at);
                let step = Step { at: announced, ..Step::of_downtime(Position::default(), delay) };
                net.interest.send_stream_message_up(Parcel::Step(step).to_bytes(stream, None), &mut net.cx);
            }
            let id = EventId { origin: net.cx.identity.id, incarnation: at.incarnation, sequence: at.number };
            if is_old {
                net.interest.send_event_up(id, MAX_UP, event, &mut net.cx);
            } else {
                let parcel = Parcel::Live { previous, event: event.as_bytes().clone() };
                net.interest.send_stream_frame_up(id, parcel.to_bytes(stream, None), &mut net.cx);
            }
            previous = at;
        }
        self.sources[own].sent_up = previous;
        count
    }

    fn offer_stream(&mut self, stream: Stream, head: Position, net: &mut Network) {
        self.below.offers += 1;
        let number = self.below.offers << 32;
        let invitation = Position { incarnation: net.cx.identity.incarnation, number };
        net.interest.send_stream_message_up(Parcel::Offer { invitation, head }.to_bytes(stream, None), &mut net.cx);
    }

    /// A word about a stream has come down: for this leaf broker, for one below, or an event for whoever wants it.
    pub(crate) fn on_parcel_from_parent(
        &mut self,
        frame: EventFrame,
        message: StreamEnvelope,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let from = frame.id.origin;
        let StreamEnvelope { stream, named, parcel } = message;
        if let Some(leaf) = named.filter(|leaf| *leaf != net.cx.identity.id) {
            return net.interest.leaves.send_down(leaf, frame.id, frame.event, &mut net.cx);
        }
        match parcel {
            Parcel::Live { event, .. } if named.is_none() => {
                self.on_durable_from_parent(stream, frame.id, event, local, net)
            }
            Parcel::Fed { feed, number, age, event } if is_relay(feed) => {
                self.on_relayed(feed, number, Relayed::Fed { id: frame.id, age, event }, net);
            }
            Parcel::Missing { feed, number, after } if is_relay(feed) => {
                self.on_relayed(feed, number, Relayed::Missing { after, until: frame.id }, net);
            }
            Parcel::RelayStatus { feed, number, is_caught_up } => {
                self.on_relayed(feed, number, Relayed::Status { is_caught_up }, net);
            }
            Parcel::Fed { feed, number, age, event } => {
                self.on_fed(frame.id, (feed, number), age, event, net);
            }
            Parcel::Missing { feed, number, after } => self.on_missing((feed, number), after, frame.id, net),
            Parcel::Replay { question, after, .. } if after == barrier(after.number) => {
                let own = net.cx.own_stream(stream);
                // The replay repeats a barrier that gets no answer.
                if self.sources[own].sent_up >= self.sources[own].head() {
                    let (age, event) = (Duration::ZERO, Bytes::new());
                    let step = Step { question, previous: after, at: after, age, then: Then::Live, event };
                    self.send_parcel(from, own, &Parcel::Replayed(step), net);
                }
            }
            Parcel::Replay { question, after, since, filter } => {
                let own = net.cx.own_stream(stream);
                self.sources[own].note_backlog(after, net.cx.now);
                self.answer_replay((from, own), question, (after, since), filter, net);
            }
            _ => net.cx.counters.strays += 1,
        }
    }
}

/// The part of who speaks for it, and of leaf brokers in between.
impl Streams {
    /// A word about a stream has come up.
    pub(crate) fn on_parcel_from_leaf(
        &mut self,
        link: LinkId,
        frame: EventFrame,
        message: StreamEnvelope,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let leaf = frame.id.origin;
        let of_core =
            leaf == net.cx.identity.id || net.interest.uplink.is_none() && net.router.topology().route(leaf).is_some();
        let StreamEnvelope { stream, named, parcel } = message;
        // Whoever invents leaf brokers takes no memory by it.
        let links = &net.interest.leaves.sources;
        let is_too_many = links.len() >= net.cx.config.brokers && !links.contains_key(&leaf);
        if of_core || is_too_many || net.interest.leaves.control_capable_leaf(link).is_none() {
            net.cx.counters.strays += 1;
            return;
        }
        match (&parcel, named) {
            (Parcel::Away { .. }, Some(leaf)) if net.interest.leaves.link_to_source(leaf) == Some(link) => {
                self.stop_speaking(leaf, net)
            }
            (Parcel::Away { .. }, _) => return,
            _ => _ = net.interest.leaves.sources.insert(leaf, link),
        }
        if net.interest.uplink.is_some() {
            return self.pass_up(link, frame, (stream, &parcel), local, net);
        }
        let origin = (leaf, stream);
        match parcel {
            Parcel::Offer { invitation, head } => self.begin_speaking(origin, invitation, head, net),
            Parcel::Live { previous, event } => self.speak(origin, frame.id, previous, event, local, net),
            Parcel::Step(step) => self.sources[origin].delay = (step.at, step.age),
            Parcel::Replayed(step) if named == Some(net.cx.identity.id) => self.on_answer_of_leaf(leaf, step, net),
            Parcel::Feed(request) => self.feed_leaf(leaf, request, net),
            Parcel::Relay(request) => self.relay_to_leaf(leaf, request, net),
            Parcel::RelayTaken { feed, number } => self.on_relay_taken(leaf, feed, number, net),
            Parcel::Taken { upto } => self.on_feed_taken(leaf, upto, net),
            _ => {}
        }
    }

    fn pass_up(
        &mut self,
        link: LinkId,
        frame: EventFrame,
        (stream, parcel): (Stream, &Parcel),
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let Some(hop_limit) = frame.hop_limit.checked_sub(1) else { return net.cx.counters.strays += 1 };
        if let Parcel::Live { event, .. } = parcel
            && let Ok(event) = Event::from_bytes(event.clone(), &net.cx.config.limits)
        {
            self.deliver_in_passing(link, frame.id, stream, &event, local, net);
            if net.interest.has_old_parent() {
                net.interest.send_event_up(frame.id, hop_limit, &event, &mut net.cx);
            }
        }
        net.interest.forward_up(EventFrame { hop_limit, ..frame }, &mut net.cx);
    }

    /// A leaf broker has a stream, and this one speaks for it from now on.
    fn begin_speaking(&mut self, origin: Origin, invitation: Position, head: Position, net: &mut Network) {
        self.forget_readers_of(origin);
        let head = (head, net.cx.uptime());
        self.sources[origin] = Source::of_leaf(invitation, head);
        self.invite_to(origin, net.cx.identity.id, net);
        self.invite_all(origin, net);
    }

    /// A leaf broker has published an event.
    fn speak(
        &mut self,
        origin: Origin,
        id: EventId,
        previous: Position,
        event: Bytes,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let (running, source) = (net.cx.uptime(), &mut self.sources[origin]);
        let event = Event::from_bytes(event, &net.cx.config.limits).ok();
        let Some(event) = event.filter(|_| source.gone.is_some()) else { return net.cx.counters.strays += 1 };
        let (delay, is_missing) = (source.delay_of(id.into()), previous != source.head());
        if is_missing {
            source.miss(previous, running);
        }
        // A live event has no age, so readers must ask for a delayed one that can expire.
        if is_missing || (!delay.is_zero() && is_over(&event, Duration::MAX)) {
            source.readers.values_mut().for_each(Reader::leave_behind);
            let readers: Vec<BrokerId> = source.readers.keys().copied().collect();
            readers.into_iter().for_each(|it| _ = self.reminders.start((it, origin), net.cx.now + INITIAL_RETRY_DELAY));
        }
        self.keep(origin, id, &event, net);
        self.send_live(origin, id, &event, net);
        if !is_over(&event, delay) || delay.is_zero() {
            local.groups.share_out(id, &event, &mut local.requests, net);
        }
    }

    /// Asks a leaf broker for what follows in an answer; at first contact for what was published since so long.
    pub(super) fn ask_leaf(&mut self, answer: Answer, since: Duration, net: &mut Network) {
        let ((leaf, stream), after) = (answer.origin, answer.at);
        let filter = answer.filter.clone().unwrap_or_else(|| Arc::new(Filter::always()));
        let (now, below) = (net.cx.now, &mut self.below);
        below.questions.retain(|_, question| now < question.heard + LOST);
        if let Some(same) = below.questions.values_mut().find(|question| question.answer.asks_the_same(&answer)) {
            same.answer = answer;
            return;
        }
        below.asked += 1;
        let question = Position { incarnation: net.cx.identity.incarnation, number: below.asked };
        below
            .questions
            .insert(below.asked, Question { heard: now, answer, page: Page::default(), downtime: Duration::ZERO });
        if below.questions.len() > QUESTIONS {
            below.questions.pop_first();
        }
        let parcel = Parcel::Replay { question, after, since, filter };
        let id = net.cx.next_control_id();
        net.interest.leaves.send_down(leaf, id, parcel.to_bytes(stream, Some(leaf)), &mut net.cx);
    }

    /// A part of a leaf broker's answer has come. When it is whole, the reader gets what is for it.
    fn on_answer_of_leaf(&mut self, leaf: BrokerId, step: Step, net: &mut Network) {
        let Position { incarnation, number } = step.question;
        let questions = &mut self.below.questions;
        let asked = questions.get_mut(&number).filter(|question| question.answer.origin.0 == leaf);
        let Some(Question { heard, page, downtime, .. }) = asked.filter(|_| incarnation == net.cx.identity.incarnation)
        else {
            return;
        };
        *heard = net.cx.now;
        if let Some(announced) = step.downtime() {
            *downtime = announced;
            return;
        }
        let age = Age { running: step.age, downtime: *downtime };
        if step.then == Then::Lost {
            page.lost = Some((step.at, age));
        }
        let event = Event::from_bytes(step.event, &net.cx.config.limits).ok();
        page.items.push((step.at, event.map(|event| (event, age))));
        page.is_end = step.then == Then::Live;
        if matches!(step.then, Then::More | Then::Live)
            && let Some(Question { answer, page, .. }) = questions.remove(&number)
        {
            self.continue_answer(answer, &page, net);
        }
    }

    /// A link to a leaf broker is gone, and with it all leaf brokers behind it.
    pub(crate) fn end_streams_below(&mut self, link: LinkId, net: &mut Network) {
        let links = net.interest.leaves.sources.iter();
        let gone: Vec<BrokerId> = links.filter(|(_, by)| **by == link).map(|(leaf, _)| *leaf).collect();
        for leaf in gone {
            self.stop_speaking(leaf, net);
            let away = Parcel::Away { invitation: Position::default() };
            net.interest.send_stream_message_up(away.to_bytes(Stream::Durable, Some(leaf)), &mut net.cx);
        }
    }

    fn stop_speaking(&mut self, leaf: BrokerId, net: &mut Network) {
        net.interest.leaves.sources.remove(&leaf);
        self.end_replays(ClientId(leaf.0), net);
        self.below.questions.retain(|_, question| question.answer.origin.0 != leaf);
        for origin in Stream::ALL.map(|stream| (leaf, stream)) {
            // Readers must learn that the leaf is gone, so that they can report it if it never returns.
            let readers = self.sources[origin].readers.iter();
            let readers: Vec<_> = readers.map(|(broker, reader)| (*broker, reader.invitation)).collect();
            for (broker, invitation) in readers {
                self.send_parcel(broker, origin, &Parcel::Away { invitation }, net);
            }
            self.forget_readers_of(origin);
            net.cx.timers.set(Timer::EvictEvents(origin), None);
            self.sources.forget(origin);
        }
    }

    /// Whether this broker has sent something to itself.
    #[inline]
    pub(crate) fn has_loopback(&self) -> bool {
        !self.below.loopback.is_empty()
    }

    /// Takes in what this broker has sent to itself; says whether that was anything.
    pub(crate) fn take_loopback(&mut self, local: &mut Recipients, net: &mut Network) -> bool {
        if !self.has_loopback() {
            return false;
        }
        for (id, body) in std::mem::take(&mut self.below.loopback) {
            if let Some(message) = Parcel::read(&body) {
                self.on_parcel(id, message, local, net);
            }
        }
        true
    }
}
