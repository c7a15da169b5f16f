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
use super::answer::Page;
use super::relay::{Relayed, is_relay};
use super::source::{Kept, Reader, Source};
use crate::broker::Broker;
use crate::common::{INITIAL_RETRY_DELAY, is_over};
use crate::envelope::reserved::BARRIER_INCARNATION;
use crate::envelope::{Age, MAX_UP, Origin, Parcel, Step, Stream, StreamEnvelope, Then};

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
impl Broker {
    /// There is a way up, perhaps another one.
    pub(crate) fn begin_streams_up(&mut self) {
        self.streams.below.are_offered = [false; 2];
        self.send_streams_up();
        self.restart_feed();
        self.request_relays();
    }

    pub(crate) fn send_streams_up(&mut self) {
        Stream::ALL.into_iter().for_each(|stream| _ = self.send_stream_up(stream));
    }

    /// Offers a stream if there is a new way up, and sends what has been published since the last one, as far as it is in memory. Waits until
    /// the parent has answered the present scope: else whoever speaks for this leaf would not know who wants it. Says to how many it went.
    pub(super) fn send_stream_up(&mut self, stream: Stream) -> usize {
        self.move_past_log_gaps();
        let (own, is_old) = (self.net.cx.own(stream), self.net.interest.has_old_parent());
        let is_known = is_old
            || self.net.interest.has_way_up()
                && self.net.interest.is_leased(&self.net.cx)
                && !self.net.interest.scope().is_pending();
        let source = &mut self.streams.sources[own];
        if source.gone.is_none() || !is_known {
            return 0;
        }
        let (mut previous, unsent) = source.unsent(self.net.cx.config.kept_events, self.net.cx.config.kept_bytes);
        if !std::mem::replace(&mut self.streams.below.are_offered[stream as usize], true) {
            if source.sent_up < previous {
                source.note_backlog(source.sent_up, self.net.cx.now);
            }
            source.sent_up = previous;
            self.offer_stream(stream, previous);
        }
        let count = usize::from(!unsent.is_empty());
        let (running, mut announced) = (self.net.cx.running(), Position::default());
        let waited = |kept: &Kept| Duration::from_secs(running.since(kept.published).as_secs());
        for (index, kept) in unsent.iter().enumerate() {
            let (at, event, delay) = (kept.at, &kept.event, waited(kept));
            if at > announced && !delay.is_zero() {
                let same_delay = unsent[index..].iter().take_while(|next| waited(next) == delay);
                announced = same_delay.last().map_or(at, |last| last.at);
                let step = Step { at: announced, ..Step::of_downtime(Position::default(), delay) };
                self.net.interest.send_parcel_up(Parcel::Step(step).to_bytes(stream, None), &mut self.net.cx);
            }
            let id = EventId { origin: self.net.cx.identity.id, incarnation: at.incarnation, sequence: at.number };
            if is_old {
                self.net.interest.send_event_up(id, MAX_UP, event, &mut self.net.cx);
            } else {
                let parcel = Parcel::Live { previous, event: event.as_bytes().clone() };
                self.net.interest.send_stream_frame_up(id, parcel.to_bytes(stream, None), &mut self.net.cx);
            }
            previous = at;
        }
        self.streams.sources[own].sent_up = previous;
        count
    }

    fn offer_stream(&mut self, stream: Stream, head: Position) {
        self.streams.below.offers += 1;
        let number = self.streams.below.offers << 32;
        let invitation = Position { incarnation: self.net.cx.identity.incarnation, number };
        self.net.interest.send_parcel_up(Parcel::Offer { invitation, head }.to_bytes(stream, None), &mut self.net.cx);
    }

    /// A word about a stream has come down: for this leaf broker, for one below, or an event for whoever wants it.
    pub(crate) fn on_parcel_from_parent(&mut self, frame: EventFrame, message: StreamEnvelope) {
        let from = frame.id.origin;
        let StreamEnvelope { stream, named, parcel } = message;
        if let Some(leaf) = named.filter(|leaf| *leaf != self.net.cx.identity.id) {
            return self.net.interest.leaves.send_down(leaf, frame.id, frame.event, &mut self.net.cx);
        }
        match parcel {
            Parcel::Live { event, .. } if named.is_none() => self.on_durable_from_parent(stream, frame.id, event),
            Parcel::Fed { feed, number, age, event } if is_relay(feed) => {
                self.on_relayed(feed, number, Relayed::Fed { id: frame.id, age, event });
            }
            Parcel::Missing { feed, number, after } if is_relay(feed) => {
                self.on_relayed(feed, number, Relayed::Missing { after, until: frame.id });
            }
            Parcel::RelayStatus { feed, number, is_caught_up } => {
                self.on_relayed(feed, number, Relayed::Status { is_caught_up });
            }
            Parcel::Fed { feed, number, age, event } => {
                self.on_fed(frame.id, (feed, number), age, event);
            }
            Parcel::Missing { feed, number, after } => self.on_missing((feed, number), after, frame.id),
            Parcel::Replay { question, after, .. } if after == barrier(after.number) => {
                let own = self.net.cx.own(stream);
                // The replay repeats a barrier that gets no answer.
                if self.streams.sources[own].sent_up >= self.streams.sources[own].head() {
                    let (age, event) = (Duration::ZERO, Bytes::new());
                    let step = Step { question, previous: after, at: after, age, then: Then::Live, event };
                    self.send_parcel(from, own, &Parcel::Replayed(step));
                }
            }
            Parcel::Replay { question, after, since, filter } => {
                let own = self.net.cx.own(stream);
                self.streams.sources[own].note_backlog(after, self.net.cx.now);
                self.answer_replay((from, own), question, (after, since), filter);
            }
            _ => self.net.cx.counters.strays += 1,
        }
    }
}

/// The part of who speaks for it, and of leaf brokers in between.
impl Broker {
    /// A word about a stream has come up.
    pub(crate) fn on_parcel_from_leaf(&mut self, link: LinkId, frame: EventFrame, message: StreamEnvelope) {
        let leaf = frame.id.origin;
        let of_core = leaf == self.net.cx.identity.id
            || self.net.interest.uplink.is_none() && self.net.router.topology().route(leaf).is_some();
        let StreamEnvelope { stream, named, parcel } = message;
        // Whoever invents leaf brokers takes no memory by it.
        let links = &self.net.interest.leaves.sources;
        let is_too_many = links.len() >= self.net.cx.config.brokers && !links.contains_key(&leaf);
        if of_core || is_too_many || self.net.interest.leaves.that_asks(link).is_none() {
            self.net.cx.counters.strays += 1;
            return;
        }
        match (&parcel, named) {
            (Parcel::Away { .. }, Some(leaf)) if self.net.interest.leaves.link_to_source(leaf) == Some(link) => {
                self.stop_speaking(leaf)
            }
            (Parcel::Away { .. }, _) => return,
            _ => _ = self.net.interest.leaves.sources.insert(leaf, link),
        }
        if self.net.interest.uplink.is_some() {
            return self.pass_up(link, frame, (stream, &parcel));
        }
        let origin = (leaf, stream);
        match parcel {
            Parcel::Offer { invitation, head } => self.begin_speaking(origin, invitation, head),
            Parcel::Live { previous, event } => self.speak(origin, frame.id, previous, event),
            Parcel::Step(step) => self.streams.sources[origin].delay = (step.at, step.age),
            Parcel::Replayed(step) if named == Some(self.net.cx.identity.id) => self.on_answer_of_leaf(leaf, step),
            Parcel::Feed(request) => self.feed_leaf(leaf, request),
            Parcel::Relay(request) => self.relay_to_leaf(leaf, request),
            Parcel::RelayTaken { feed, number } => self.on_relay_taken(leaf, feed, number),
            Parcel::Taken { upto } => self.on_feed_taken(leaf, upto),
            _ => {}
        }
    }

    fn pass_up(&mut self, link: LinkId, frame: EventFrame, (stream, parcel): (Stream, &Parcel)) {
        let Some(hop_limit) = frame.hop_limit.checked_sub(1) else { return self.net.cx.counters.strays += 1 };
        if let Parcel::Live { event, .. } = parcel
            && let Ok(event) = Event::from_bytes(event.clone(), &self.net.cx.config.limits)
        {
            self.deliver_in_passing(link, frame.id, stream, &event);
            if self.net.interest.has_old_parent() {
                self.net.interest.send_event_up(frame.id, hop_limit, &event, &mut self.net.cx);
            }
        }
        self.net.interest.forward_up(EventFrame { hop_limit, ..frame }, &mut self.net.cx);
    }

    /// A leaf broker has a stream, and this one speaks for it from now on.
    fn begin_speaking(&mut self, origin: Origin, invitation: Position, head: Position) {
        self.forget_readers_of(origin);
        let head = (head, self.net.cx.running());
        self.streams.sources[origin] = Source::of_leaf(invitation, head);
        self.invite_to(origin, self.net.cx.identity.id);
        self.invite_all(origin);
    }

    /// A leaf broker has published an event.
    fn speak(&mut self, origin: Origin, id: EventId, previous: Position, event: Bytes) {
        let (running, source) = (self.net.cx.running(), &mut self.streams.sources[origin]);
        let event = Event::from_bytes(event, &self.net.cx.config.limits).ok();
        let Some(event) = event.filter(|_| source.gone.is_some()) else { return self.net.cx.counters.strays += 1 };
        let (delay, is_missing) = (source.delay_of(id.into()), previous != source.head());
        if is_missing {
            source.miss(previous, running);
        }
        // A live event has no age, so readers must ask for a delayed one that can expire.
        if is_missing || (!delay.is_zero() && is_over(&event, Duration::MAX)) {
            source.readers.values_mut().for_each(Reader::leave_behind);
            let readers: Vec<BrokerId> = source.readers.keys().copied().collect();
            readers
                .into_iter()
                .for_each(|it| _ = self.streams.reminders.start((it, origin), self.net.cx.now + INITIAL_RETRY_DELAY));
        }
        self.keep(origin, id, &event);
        self.send_live(origin, id, &event);
        if !is_over(&event, delay) || delay.is_zero() {
            self.groups.share_out(id, &event, &mut self.requests, &mut self.net);
        }
    }

    /// Asks a leaf broker for what follows in an answer; at first contact for what was published since so long.
    pub(super) fn ask_leaf(&mut self, answer: Answer, since: Duration) {
        let ((leaf, stream), after) = (answer.origin, answer.at);
        let filter = answer.filter.clone().unwrap_or_else(|| Arc::new(Filter::always()));
        let (now, below) = (self.net.cx.now, &mut self.streams.below);
        below.questions.retain(|_, question| now < question.heard + LOST);
        if let Some(same) = below.questions.values_mut().find(|question| question.answer.asks_the_same(&answer)) {
            same.answer = answer;
            return;
        }
        below.asked += 1;
        let question = Position { incarnation: self.net.cx.identity.incarnation, number: below.asked };
        below
            .questions
            .insert(below.asked, Question { heard: now, answer, page: Page::default(), downtime: Duration::ZERO });
        if below.questions.len() > QUESTIONS {
            below.questions.pop_first();
        }
        let parcel = Parcel::Replay { question, after, since, filter };
        let id = self.net.cx.frame_id();
        self.net.interest.leaves.send_down(leaf, id, parcel.to_bytes(stream, Some(leaf)), &mut self.net.cx);
    }

    /// A part of a leaf broker's answer has come. When it is whole, the reader gets what is for it.
    fn on_answer_of_leaf(&mut self, leaf: BrokerId, step: Step) {
        let Position { incarnation, number } = step.question;
        let questions = &mut self.streams.below.questions;
        let asked = questions.get_mut(&number).filter(|question| question.answer.origin.0 == leaf);
        let Some(Question { heard, page, downtime, .. }) =
            asked.filter(|_| incarnation == self.net.cx.identity.incarnation)
        else {
            return;
        };
        *heard = self.net.cx.now;
        if let Some(announced) = step.downtime() {
            *downtime = announced;
            return;
        }
        let age = Age { running: step.age, downtime: *downtime };
        if step.then == Then::Lost {
            page.lost = Some((step.at, age));
        }
        let event = Event::from_bytes(step.event, &self.net.cx.config.limits).ok();
        page.items.push((step.at, event.map(|event| (event, age))));
        page.is_end = step.then == Then::Live;
        if matches!(step.then, Then::More | Then::Live)
            && let Some(Question { answer, page, .. }) = questions.remove(&number)
        {
            self.continue_answer(answer, &page);
        }
    }

    /// A link to a leaf broker is gone, and with it all leaf brokers behind it.
    pub(crate) fn end_streams_below(&mut self, link: LinkId) {
        let links = self.net.interest.leaves.sources.iter();
        let gone: Vec<BrokerId> = links.filter(|(_, by)| **by == link).map(|(leaf, _)| *leaf).collect();
        for leaf in gone {
            self.stop_speaking(leaf);
            let away = Parcel::Away { invitation: Position::default() };
            self.net.interest.send_parcel_up(away.to_bytes(Stream::Durable, Some(leaf)), &mut self.net.cx);
        }
    }

    fn stop_speaking(&mut self, leaf: BrokerId) {
        self.net.interest.leaves.sources.remove(&leaf);
        self.end_replays(ClientId(leaf.0));
        self.streams.below.questions.retain(|_, question| question.answer.origin.0 != leaf);
        for origin in Stream::ALL.map(|stream| (leaf, stream)) {
            // Readers must learn that the leaf is gone, so that they can report it if it never returns.
            let readers = self.streams.sources[origin].readers.iter();
            let readers: Vec<_> = readers.map(|(broker, reader)| (*broker, reader.invitation)).collect();
            for (broker, invitation) in readers {
                self.send_parcel(broker, origin, &Parcel::Away { invitation });
            }
            self.forget_readers_of(origin);
            self.net.cx.timers.set(Timer::Keep(origin), None);
            self.streams.sources.forget(origin);
        }
    }

    /// Whether this broker has sent something to itself.
    #[inline]
    pub(crate) fn has_loopback(&self) -> bool {
        !self.streams.below.loopback.is_empty()
    }

    /// Takes in what this broker has sent to itself; says whether that was anything.
    pub(crate) fn take_loopback(&mut self) -> bool {
        if !self.has_loopback() {
            return false;
        }
        for (id, body) in std::mem::take(&mut self.streams.below.loopback) {
            if let Some(message) = Parcel::read(&body) {
                self.on_parcel(id, message);
            }
        }
        true
    }
}
