//! A source's answers to the questions of its readers: from memory, or from the log when memory does not reach back so far. The log of a
//! leaf broker's stream is there.

use super::FOREVER;
use super::Streams;
use super::positions::Probe;
use super::source::{Kept, Standing};
use crate::common::{Backoff, INITIAL_RETRY_DELAY, MAX_RETRY_DELAY, is_over};
use crate::envelope::{Age, Origin, Parcel, Step, Stream, Then};
use crate::interest::Network;
use crate::streams::durable::{Entry, Found, Read, What};
use crate::{After, BrokerId, Position, Time};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use std::sync::Arc;
use std::time::Duration;

/// What one answer may look through and send; the reader asks on.
const ANSWER_EVENTS: usize = 4_096;
/// See [`ANSWER_EVENTS`].
const ANSWER_BYTES: usize = 1 << 20;
/// At first contact events are looked through that are so much older than asked for: the question took some time.
const ON_ITS_WAY: Duration = Duration::from_secs(60);

/// An answer under way.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(super) to: BrokerId,
    pub(super) origin: Origin,
    question: Position,
    /// What is asked for, if that is not all that the reader is interested in: the answer is for a [replay](super::replay).
    pub(super) filter: Option<Arc<Filter>>,
    /// The last position that the reader has been told.
    previous: Position,
    /// Up to where the stream has been looked through.
    pub(super) at: Position,
    /// Events that it has sent, and their bytes.
    events: usize,
    bytes: usize,
    /// The downtime that was last announced to the reader.
    downtime: Duration,
    pub(super) probe: Option<Probe>,
}

/// A part of a stream that was read from the log, or received from the leaf broker that has it.
#[derive(Debug, Default)]
pub(super) struct Page {
    /// The end of a lost range before the items, and the least age of its events.
    pub(super) lost: Option<(Position, Age)>,
    /// Positions, each with its event if it has one.
    pub(super) items: Vec<(Position, Option<(Event, Age)>)>,
    /// Whether the stream ends with these items.
    pub(super) is_end: bool,
}

impl Answer {
    fn new((to, origin): (BrokerId, Origin), question: Position, filter: Option<Arc<Filter>>, at: Position) -> Answer {
        let (events, bytes, downtime) = (0, 0, Duration::ZERO);
        Answer { to, origin, question, filter, previous: at, at, events, bytes, downtime, probe: None }
    }

    fn is_long(&self) -> bool {
        self.events >= ANSWER_EVENTS || self.bytes >= ANSWER_BYTES
    }

    /// One to a reader's question of that number, about all after a position.
    #[cfg(test)]
    pub(super) fn to_question(to: BrokerId, origin: Origin, number: u64, at: Position) -> Answer {
        Answer::new((to, origin), Position { incarnation: 1, number }, None, at)
    }

    /// Whether what is found for the other one is right for this one, too.
    pub(super) fn asks_the_same(&self, other: &Answer) -> bool {
        (self.to, self.origin, self.at) == (other.to, other.origin, other.at) && self.filter == other.filter
    }
}

impl Streams {
    /// A reader asks for what is for it after a position; at first contact for what was published since then.
    pub(super) fn on_question(
        &mut self,
        (from, origin): (BrokerId, Origin),
        invitation: Position,
        question: Position,
        (after, since): (Position, Duration),
        net: &mut Network,
    ) {
        let answered = from == net.cx.identity.id || net.interest.knows_interest_of(from, &net.router);
        let Some(reader) = self.sources[origin].readers.get_mut(&from) else { return };
        if reader.invitation != invitation || question <= reader.question || !answered {
            return;
        }
        reader.question = question;
        reader.again = Backoff::INITIAL;
        reader.take(after);
        reader.leave_behind();
        // The answer may have to wait for a leaf or the log. A reminder in that time would make the reader ask again, and
        // that question would meet the next reminder, without end. The late reminder covers an answer that is lost.
        self.reminders.set((from, origin), Some(net.cx.now + MAX_RETRY_DELAY));
        let answer = Answer::new((from, origin), question, None, after);
        self.begin_answer(answer, (after == Position::default()).then_some(since + ON_ITS_WAY), net);
    }

    /// Somebody asks for what matches a filter, after a position or, without one, since so long.
    pub(super) fn answer_replay(
        &mut self,
        (to, origin): (BrokerId, Origin),
        question: Position,
        (after, since): (Position, Duration),
        filter: Arc<Filter>,
        net: &mut Network,
    ) {
        let answer = Answer::new((to, origin), question, Some(filter), after);
        self.begin_answer(answer, (after == Position::default()).then_some(since), net);
    }

    /// Sends a part of an answer.
    fn send_step(&mut self, answer: &Answer, step: Step, net: &mut Network) {
        match answer.filter {
            Some(_) if answer.to == net.cx.identity.id => self.on_replayed(step, net),
            Some(_) => self.send_parcel(answer.to, answer.origin, &Parcel::Replayed(step), net),
            None => self.send_parcel(answer.to, answer.origin, &Parcel::Step(step), net),
        }
    }

    /// Finds where the answer begins: at first contact so long ago, else behind a position. What memory has forgotten is
    /// in the log; of a stream that has none, it is lost, which is told.
    fn begin_answer(&mut self, mut answer: Answer, since: Option<Duration>, net: &mut Network) {
        let (origin, is_own) = (answer.origin, answer.origin.0 == net.cx.identity.id);
        self.move_past_log_gaps(&net.cx);
        if since.is_none() && is_own {
            self.skip_lost_positions(&mut answer, net);
        } else if since.is_none() && !self.sources[origin].knows_position(answer.at, origin.1) {
            return self.ask_leaf(answer, Duration::ZERO, net);
        }
        let begin = since.map(|since| Time(net.cx.uptime().0.saturating_sub(since.min(FOREVER).as_micros() as u64)));
        let source = &self.sources[answer.origin];
        let (gone, gone_at) = source.gone.unwrap_or_default();
        let is_gone = match begin {
            Some(begin) => gone.number > 0 && gone_at >= begin,
            None => answer.at < gone,
        };
        let start = match begin {
            Some(begin) => source.events.partition_point(|kept| kept.published < begin),
            None => source.events.partition_point(|kept| kept.at <= answer.at),
        };
        if is_gone && answer.origin.0 != net.cx.identity.id {
            return self.ask_leaf(answer, since.unwrap_or_default(), net);
        }
        if is_gone && answer.origin.1 == Stream::Durable {
            let after = begin.map_or(After::Position(answer.at), After::Ran);
            self.storage.fetch(Read::Answer(answer), after, &mut net.cx);
            return;
        }
        if is_gone {
            self.answer_lost(&mut answer, gone, Age::uptime(net.cx.uptime().since(gone_at)), net);
        }
        self.answer_from_memory(answer, start, net);
    }

    /// What was before a position is lost.
    pub(super) fn answer_lost(&mut self, answer: &mut Answer, at: Position, age: Age, net: &mut Network) {
        self.announce_downtime(answer, age.downtime, net);
        let (question, previous, age) = (answer.question, answer.previous, age.running);
        self.send_step(answer, Step { question, previous, at, age, then: Then::Lost, event: Bytes::new() }, net);
        (answer.previous, answer.at) = (at, at);
    }

    /// Announces the downtime separately from the age of a step. Readers use that age to skip subscriptions that are
    /// newer than an event, so a wrong clock must not add to it.
    fn announce_downtime(&mut self, answer: &mut Answer, downtime: Duration, net: &mut Network) {
        if std::mem::replace(&mut answer.downtime, downtime) != downtime {
            self.send_step(answer, Step::of_downtime(answer.question, downtime), net);
        }
    }

    /// Sends the reader an event if it is for it.
    fn answer_with(&mut self, answer: &mut Answer, at: Position, event: &Event, age: Age, net: &mut Network) {
        let (question, previous) = (answer.question, answer.previous);
        answer.at = at;
        let is_wanted = match &answer.filter {
            Some(filter) => filter.matches(event) && net.interest.bounds().may_get(answer.to, event),
            None if answer.to == net.cx.identity.id => true,
            None => net.interest.interested(event).iter().any(|owner| owner.0 == answer.to.0),
        };
        if is_wanted && !is_over(event, age.total()) {
            self.announce_downtime(answer, age.downtime, net);
            let event = event.as_bytes().clone();
            answer.events += 1;
            answer.bytes += event.len();
            answer.previous = at;
            self.send_step(answer, Step { question, previous, at, age: age.running, then: Then::On, event }, net);
        }
    }

    /// Whether a leaf broker answers the broker that speaks for it, and not a replay of its own.
    fn answers_upwards(&self, answer: &Answer, net: &Network) -> bool {
        net.interest.uplink.is_some() && answer.to != net.cx.identity.id
    }

    /// Sends a reader what is for it from an event in memory on, as far as one answer goes.
    fn answer_from_memory(&mut self, mut answer: Answer, start: usize, net: &mut Network) {
        let source = &self.sources[answer.origin];
        let shown = source.shown(self.answers_upwards(&answer, net));
        let last = source.events.partition_point(|kept| kept.at <= shown);
        let end = last.min(start + ANSWER_EVENTS);
        let mut next = start;
        while next < end && !answer.is_long() {
            let Kept { at, published, delay, event } = self.sources[answer.origin].events[next].clone();
            let age = Age { running: net.cx.uptime().since(published), downtime: delay };
            self.answer_with(&mut answer, at, &event, age, net);
            next += 1;
        }
        let is_all = next >= last;
        if is_all {
            answer.at = answer.at.max(shown);
        }
        self.end_answer(&answer, if is_all { Then::Live } else { Then::More }, net);
    }

    pub(super) fn end_answer(&mut self, answer: &Answer, then: Then, net: &mut Network) {
        let Answer { to, origin, question, previous, at, bytes, .. } = *answer;
        self.send_step(answer, Step { question, previous, at, age: Duration::ZERO, then, event: Bytes::new() }, net);
        if answer.filter.is_some() {
            return;
        }
        if let Some(reader) = self.sources[origin].readers.get_mut(&to) {
            let standing = if then == Then::Live { Standing::Live } else { Standing::Behind };
            reader.answered(at, bytes, standing);
        }
        self.reminders.set((to, origin), Some(net.cx.now + INITIAL_RETRY_DELAY));
    }

    fn is_superseded(&self, answer: &Answer) -> bool {
        let reader = self.sources[answer.origin].readers.get(&answer.to);
        answer.filter.is_none() && reader.is_none_or(|reader| reader.question != answer.question)
    }

    /// Continues an answer with entries that were read from the log.
    pub(crate) fn on_found_for_reader(&mut self, answer: Answer, found: &Found, net: &mut Network) {
        if self.is_superseded(&answer) {
            return;
        }
        let Some(answer) = self.check_window_start(answer, found, net) else { return };
        let age_of = |at: Position, stored: Time| {
            let running = net.cx.uptime().since(stored);
            Age { running, downtime: self.storage.age_with_downtime(at, stored, &net.cx).saturating_sub(running) }
        };
        let item = |Entry { at, stored, what, event }: &Entry| {
            let event = event.as_ref().filter(|_| matches!(what, What::Published { .. }));
            (*at, event.map(|event| (event.clone(), age_of(*at, *stored))))
        };
        // Lost events are at least as old as the first entry after them.
        let least_age = found.entries.first().map_or(Age::default(), |entry| age_of(entry.at, entry.stored));
        let lost = found.lost.map(|(until, _)| (until, least_age));
        let page = Page { lost, items: found.entries.iter().map(item).collect(), is_end: found.is_end };
        self.continue_answer(answer, &page, net);
    }

    /// Continues an answer with a page, and then from memory if that reaches back far enough.
    pub(super) fn continue_answer(&mut self, mut answer: Answer, page: &Page, net: &mut Network) {
        if self.is_superseded(&answer) {
            return;
        }
        if let Some((until, age)) = page.lost {
            // The broker that speaks for this leaf would put the loss before the events, and so skip them.
            if self.answers_upwards(&answer, net) && answer.events > 0 {
                return self.end_answer(&answer, Then::More, net);
            }
            self.answer_lost(&mut answer, until, age, net);
        }
        // What else stands in the log is behind no event. Events of a leaf broker that have not gone up are not shown.
        let (source, is_upwards) = (&self.sources[answer.origin], self.answers_upwards(&answer, net));
        let (head, shown) = (source.head(), source.shown(is_upwards));
        for (at, event) in page.items.iter().filter(|(at, _)| !is_upwards || *at <= shown) {
            if self.stops_at_log_gap(&mut answer, *at, net) {
                return;
            }
            match event {
                Some((event, age)) => self.answer_with(&mut answer, *at, event, *age, net),
                None => answer.at = answer.at.max((*at).min(head)),
            }
        }
        let is_all = page.is_end && page.items.is_empty();
        if is_all && self.stops_at_log_gap(&mut answer, head, net) {
            return;
        }
        let source = &self.sources[answer.origin];
        if is_all || source.gone.is_none_or(|(gone, _)| answer.at >= gone) {
            let start = source.events.partition_point(|kept| kept.at <= answer.at);
            self.answer_from_memory(answer, start, net);
        } else if !answer.is_long() {
            self.answer_further(answer, net);
        } else {
            self.end_answer(&answer, Then::More, net);
        }
    }

    /// Reads on for an answer. The reader is told how far it is, so that it need not ask for the same again.
    fn answer_further(&mut self, mut answer: Answer, net: &mut Network) {
        let (question, previous, at) = (answer.question, answer.previous, answer.at);
        if previous < at {
            let age = Duration::ZERO;
            self.send_step(&answer, Step { question, previous, at, age, then: Then::On, event: Bytes::new() }, net);
            answer.previous = at;
        }
        if answer.origin.0 == net.cx.identity.id {
            self.storage.fetch(Read::Answer(answer), After::Position(at), &mut net.cx);
        } else {
            self.ask_leaf(answer, Duration::ZERO, net);
        }
    }
}
