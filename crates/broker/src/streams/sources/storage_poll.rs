//! A proxy's answer to its leaf's question of how far the leaf's durable events are [stored](super::upload).
//!
//! 1. The proxy passes the question to all readers, including itself, and keeps the last answer of each. It asks a
//!    reader again when that has caught up, so that a brief connection gets an answer too.
//! 2. The leaf gets the lowest answer whenever that changes, and when it repeats its question. The uplink's traffic
//!    therefore does not grow with the number of readers.
//! 3. All reachable brokers must answer, and so must a home of durable subscriptions that is still a reader. For a leaf
//!    that refuses, every reader and every absent home must answer too.
//! 4. The proxy answers for an absent broker, up to the first event that the broker may [need](super::needs).

use super::Sources;
use super::source::Reader;
use crate::envelope::{AskStored, Awaited, Origin, PositionKind, Signal, Stored, StreamMessage};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::{BrokerId, Position};

/// A leaf's last question about its current offer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Poll {
    question: AskStored,
    /// The result of the last comparison of the answers.
    lowest: Answer,
}

impl Poll {
    /// Whether the leaf has the policy `refuse`.
    pub(super) fn refuses(&self) -> bool {
        self.question.refuses
    }
}

/// The answer of one broker. A missing one is lower than all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Answer {
    position: Option<Position>,
    broker: BrokerId,
}

impl Sources {
    /// Handles the question of a leaf.
    pub(crate) fn on_leaf_question(
        &mut self,
        origin: Origin,
        question: AskStored,
        pacer: &mut Pacer,
        journal: &Journal,
        net: &mut Network,
    ) {
        if !self.serves(origin) || self.streams[origin].leaf_incarnation != Some(question.offer.incarnation) {
            return;
        }
        let poll = Poll { question, lowest: self.lowest_answer(origin, question.refuses, journal, net) };
        let before = self.streams[origin].poll.replace(poll);
        let is_repeated = before.is_some_and(|it| it.question.target == question.target);
        if is_repeated || before.and_then(|it| it.lowest.position) != poll.lowest.position {
            answer_leaf(origin, poll, pacer, journal, net);
        }
        self.advance_idle_readers(origin, pacer, net);
        for (broker, reader) in &self.streams[origin].readers {
            ask_reader(*broker, reader, origin, question, pacer, net);
        }
    }

    /// Asks a reader that has caught up, unless its last answer has reached the target.
    pub(super) fn ask_again(&mut self, broker: BrokerId, origin: Origin, pacer: &mut Pacer, net: &mut Network) {
        self.track_needs_of(broker, origin, net);
        let source = &self.streams[origin];
        if let Some((poll, reader)) = source.poll.zip(source.readers.get(&broker))
            && reader.stored < Some(poll.question.target)
        {
            ask_reader(broker, reader, origin, poll.question, pacer, net);
        }
    }

    /// Handles the answer of a reader.
    pub(crate) fn on_reader_stored(
        &mut self,
        broker: BrokerId,
        origin: Origin,
        Stored { offer, position, .. }: Stored,
        pacer: &mut Pacer,
        journal: &Journal,
        net: &mut Network,
    ) {
        let Some(source) = self.streams.get_mut(origin) else { return };
        let reader = source.readers.get_mut(&broker).filter(|reader| reader.prompt == offer);
        let Some((reader, before)) = reader.zip(source.poll) else { return };
        reader.stored = position;
        self.confirm_needs(broker, origin, position, before.question.target);
        // Comparing all readers at each answer would take quadratic time.
        if broker != before.lowest.broker && position >= before.lowest.position {
            return;
        }
        let poll = Poll { lowest: self.lowest_answer(origin, before.question.refuses, journal, net), ..before };
        self.streams[origin].poll = Some(poll);
        if poll.lowest.position != before.lowest.position {
            answer_leaf(origin, poll, pacer, journal, net);
        }
    }

    /// Applies rules 3 and 4.
    fn lowest_answer(&self, origin: Origin, refuses: bool, journal: &Journal, net: &Network) -> Answer {
        let own = net.cx.identity.id;
        let readers = &self.streams[origin].readers;
        let answer_of = |broker| {
            let position = readers.get(&broker).and_then(|reader| reader.stored);
            Answer { position, broker }
        };
        // A broker that is starting does not know yet which others are reachable.
        if net.router.is_starting() {
            return Answer { position: None, broker: own };
        }
        let reachable = net.router.topology().reachable();
        let homes = journal.absent_homes(net).into_iter().filter(|it| refuses || readers.contains_key(it));
        let recent = readers.keys().copied().filter(|it| refuses && !journal.is_retired(*it));
        let own_answer = answer_of(own);
        let answer_for = |broker| {
            let answer = answer_of(broker);
            let is_absent = broker != own && net.router.topology().route(broker).is_none();
            let Some(unneeded) = self.unneeded_by(broker, origin.0).filter(|_| is_absent) else { return Some(answer) };
            // An absent broker sends no answer that would renew the comparison, so it must not win a tie.
            let position = answer.position.max(Some(unneeded));
            (position < own_answer.position).then_some(Answer { position, broker })
        };
        reachable.chain(homes).chain(recent).filter_map(answer_for).fold(own_answer, Answer::min)
    }
}

fn ask_reader(
    broker: BrokerId,
    reader: &Reader,
    origin: Origin,
    question: AskStored,
    pacer: &mut Pacer,
    net: &mut Network,
) {
    if reader.fetch_id.is_set() {
        let question = Signal::AskStored(AskStored { offer: reader.prompt, ..question });
        pacer.send_message(broker, origin, &StreamMessage::Signal(question), net);
    }
}

fn answer_leaf(origin: Origin, poll: Poll, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
    let Answer { position, broker } = poll.lowest;
    let awaited = (position < Some(poll.question.target)).then(|| Awaited {
        broker,
        name: journal.roster_record(broker).map(|it| it.entry.name.clone()).unwrap_or_default(),
        is_absent: broker != net.cx.identity.id && net.router.topology().route(broker).is_none(),
    });
    let answer = Stored { offer: poll.question.offer, position, awaited };
    pacer.send_message(origin.0, origin, &StreamMessage::Signal(Signal::Stored(Box::new(answer))), net);
}
