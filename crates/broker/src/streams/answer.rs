//! A source's answers to the questions of its readers: from memory, or from the log when memory does not reach back so far. The log of a
//! leaf broker's stream is there.

use super::parcel::{Parcel, Step, Then};
use super::source::{Kept, Standing};
use super::{AGAIN, Origin, Stream};
use crate::broker::Broker;
use crate::storage::{Entry, Found, Read, What};
use crate::takers::is_over;
use crate::{After, BrokerId, Position, Time};
use bytes::Bytes;
use enroute_filter::Filter;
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
}

impl Answer {
    fn is_long(&self) -> bool {
        self.events >= ANSWER_EVENTS || self.bytes >= ANSWER_BYTES
    }

    /// One to a reader's question of that number, about all after a position.
    #[cfg(test)]
    pub(super) fn to_question(to: BrokerId, origin: Origin, number: u64, at: Position) -> Answer {
        let question = Position { incarnation: 1, number };
        Answer { to, origin, question, filter: None, previous: at, at, events: 0, bytes: 0 }
    }

    /// Whether what is found for the other one is right for this one, too.
    pub(super) fn asks_the_same(&self, other: &Answer) -> bool {
        (self.to, self.origin, self.at) == (other.to, other.origin, other.at) && self.filter == other.filter
    }
}

impl Broker {
    /// A reader asks for what is for it after a position; at first contact for what was published since then.
    pub(super) fn on_question(
        &mut self,
        (from, origin): (BrokerId, Origin),
        invitation: Position,
        question: Position,
        (after, since): (Position, Duration),
    ) {
        let answered = from == self.identity.id || self.is_known_what_wants(from);
        let Some(reader) = self.streams.sources[origin].readers.get_mut(&from) else { return };
        if reader.invitation != invitation || question <= reader.question || !answered {
            return;
        }
        reader.question = question;
        reader.again = AGAIN;
        reader.take(after);
        reader.leave_behind();
        let answer =
            Answer { to: from, origin, question, filter: None, previous: after, at: after, events: 0, bytes: 0 };
        self.begin_answer(answer, (after == Position::default()).then_some(since + ON_ITS_WAY));
    }

    /// Somebody asks for what matches a filter, after a position or, without one, since so long.
    pub(super) fn answer_replay(
        &mut self,
        (to, origin): (BrokerId, Origin),
        question: Position,
        (after, since): (Position, Duration),
        filter: Arc<Filter>,
    ) {
        let answer =
            Answer { to, origin, question, filter: Some(filter), previous: after, at: after, events: 0, bytes: 0 };
        self.begin_answer(answer, (after == Position::default()).then_some(since));
    }

    /// Sends a part of an answer.
    fn send_step(&mut self, answer: &Answer, step: Step) {
        match answer.filter {
            Some(_) if answer.to == self.identity.id => self.on_replayed(step),
            Some(_) => self.send_parcel(answer.to, answer.origin, &Parcel::Replayed(step)),
            None => self.send_parcel(answer.to, answer.origin, &Parcel::Step(step)),
        }
    }

    /// Finds where the answer begins: at first contact so long ago, else behind a position. What memory has forgotten is
    /// in the log; of a stream that has none, it is lost, which is told.
    fn begin_answer(&mut self, mut answer: Answer, since: Option<Duration>) {
        let begin = since.map(|since| Time(self.running().0.saturating_sub(since.as_micros() as u64)));
        let source = &self.streams.sources[answer.origin];
        let (gone, gone_at) = source.gone.unwrap_or_default();
        let is_gone = match begin {
            Some(begin) => gone.number > 0 && gone_at >= begin,
            None => answer.at < gone,
        };
        let start = match begin {
            Some(begin) => source.events.partition_point(|kept| kept.published < begin),
            None => source.events.partition_point(|kept| kept.at <= answer.at),
        };
        if is_gone && answer.origin.0 != self.identity.id {
            return self.ask_leaf(answer, since.unwrap_or_default());
        }
        if is_gone && answer.origin.1 == Stream::Durable {
            let after = begin.map_or(After::Position(answer.at), After::Ran);
            self.fetch(Read::Answer(answer), after);
            return;
        }
        if is_gone {
            self.answer_lost(&mut answer, gone, gone_at);
        }
        self.answer_from_memory(answer, start);
    }

    /// What was before a position is lost.
    fn answer_lost(&mut self, answer: &mut Answer, at: Position, published: Time) {
        let (question, previous, age) = (answer.question, answer.previous, self.running().since(published));
        self.send_step(answer, Step { question, previous, at, age, then: Then::Lost, event: Bytes::new() });
        (answer.previous, answer.at) = (at, at);
    }

    /// Sends the reader an event if it is for it.
    fn answer_with(&mut self, answer: &mut Answer, kept: &Kept) {
        let (question, previous) = (answer.question, answer.previous);
        answer.at = kept.at;
        let is_wanted = match &answer.filter {
            Some(filter) => filter.matches(&kept.event) && self.interests.bounds().may_get(answer.to, &kept.event),
            None if answer.to == self.identity.id => true,
            None => self.interests.interested(&kept.event).iter().any(|owner| owner.0 == answer.to.0),
        };
        let age = self.running().since(kept.published);
        if is_wanted && !is_over(&kept.event, age) {
            let event = kept.event.as_bytes().clone();
            answer.events += 1;
            answer.bytes += event.len();
            answer.previous = kept.at;
            self.send_step(answer, Step { question, previous, at: kept.at, age, then: Then::On, event });
        }
    }

    /// Sends a reader what is for it from an event in memory on, as far as one answer goes.
    fn answer_from_memory(&mut self, mut answer: Answer, start: usize) {
        let source = &self.streams.sources[answer.origin];
        let shown = source.shown(self.uplink.is_some());
        let last = source.events.partition_point(|kept| kept.at <= shown);
        let end = last.min(start + ANSWER_EVENTS);
        let mut next = start;
        while next < end && !answer.is_long() {
            let kept = self.streams.sources[answer.origin].events[next].clone();
            self.answer_with(&mut answer, &kept);
            next += 1;
        }
        let is_all = next >= last;
        if is_all {
            answer.at = answer.at.max(shown);
        }
        self.end_answer(&answer, if is_all { Then::Live } else { Then::More });
    }

    fn end_answer(&mut self, answer: &Answer, then: Then) {
        let Answer { to, origin, question, previous, at, bytes, .. } = *answer;
        self.send_step(answer, Step { question, previous, at, age: Duration::ZERO, then, event: Bytes::new() });
        if answer.filter.is_some() {
            return;
        }
        if let Some(reader) = self.streams.sources[origin].readers.get_mut(&to) {
            let standing = if then == Then::Live { Standing::Live } else { Standing::Behind };
            reader.answered(at, bytes, standing);
        }
        self.streams.reminders.set((to, origin), Some(self.now + AGAIN));
    }

    /// A piece of the log has been read for an answer, which goes on in memory if that reaches back so far.
    pub(crate) fn on_found_for_reader(&mut self, mut answer: Answer, found: &Found) {
        let reader = self.streams.sources[answer.origin].readers.get(&answer.to);
        if answer.filter.is_none() && reader.is_none_or(|reader| reader.question != answer.question) {
            return;
        }
        if let Some((lost, published)) = found.lost {
            self.answer_lost(&mut answer, lost, published);
        }
        // What else stands in the log is behind no event. Events of a leaf broker that have not gone up are not shown.
        let (source, is_on_leaf) = (&self.streams.sources[answer.origin], self.uplink.is_some());
        let (head, shown) = (source.head(), source.shown(is_on_leaf));
        for Entry { at, stored, what, event } in found.entries.iter().filter(|it| !is_on_leaf || it.at <= shown) {
            match (what, event) {
                (What::Published { .. }, Some(event)) => {
                    self.answer_with(&mut answer, &Kept { at: *at, published: *stored, event: event.clone() });
                }
                _ => answer.at = answer.at.max((*at).min(head)),
            }
        }
        let source = &self.streams.sources[answer.origin];
        let is_all = found.is_end && found.entries.is_empty();
        if is_all || source.gone.is_none_or(|(gone, _)| answer.at >= gone) {
            let start = source.events.partition_point(|kept| kept.at <= answer.at);
            self.answer_from_memory(answer, start);
        } else if !answer.is_long() {
            self.answer_further(answer);
        } else {
            self.end_answer(&answer, Then::More);
        }
    }

    /// Reads on for an answer. The reader is told how far it is, so that it need not ask for the same again.
    fn answer_further(&mut self, mut answer: Answer) {
        let (question, previous, at) = (answer.question, answer.previous, answer.at);
        if previous < at {
            let age = Duration::ZERO;
            self.send_step(&answer, Step { question, previous, at, age, then: Then::On, event: Bytes::new() });
            answer.previous = at;
        }
        if answer.origin.0 == self.identity.id {
            self.fetch(Read::Answer(answer), After::Position(at));
        } else {
            self.ask_leaf(answer, Duration::ZERO);
        }
    }
}
