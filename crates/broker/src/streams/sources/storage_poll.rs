//! A proxy's answer to its leaf's question of how far the leaf's durable events are [stored](super::upload).
//!
//! 1. The proxy passes the question to all readers, including itself, and keeps the last answer of each. It asks a
//!    reader again when that has caught up, so that a brief connection gets an answer too.
//! 2. The leaf gets the lowest answer whenever that changes, and when it repeats its question. The uplink's traffic
//!    therefore does not grow with the number of readers.
//! 3. All reachable brokers must answer, and so must a home of durable subscriptions that is still a reader. For a leaf
//!    that refuses, every reader and every absent home must answer too.
//! 4. The proxy answers for an absent broker, up to the first event that the broker may [need](super::needs).
//! 5. A call gets a further answer if the proxy archives the leaf. It needs only the proxy, one other archive if a
//!    reachable hub can store, and the brokers without an archive. The other hubs copy the events from those.

use super::Sources;
use super::source::Reader;
use crate::envelope::{AskStored, Asker, Awaited, Origin, PositionKind, Signal, Stored, StreamMessage, call_name};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::streams::shared::is_archiving;
use crate::{BrokerId, Position};

/// A leaf's last question about its current offer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Poll {
    question: AskStored,
    /// The result of the last comparison of the answers.
    lowest: Answer,
    /// The same for rule 5.
    for_call: Option<Answer>,
}

impl Poll {
    /// Whether the leaf also waits for absent brokers.
    pub(super) fn refuses(&self) -> bool {
        self.question.asker != Asker::Evicting
    }

    fn positions(&self) -> [Option<Position>; 2] {
        [self.lowest.position, self.for_call.and_then(|it| it.position)]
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
        let poll = self.compare_answers(origin, question, journal, net);
        let before = self.streams[origin].poll.replace(poll);
        let is_repeated = before.is_some_and(|it| it.question.target == question.target);
        if is_repeated || before.map(|it| it.positions()).unwrap_or_default() != poll.positions() {
            self.answer_leaf(origin, poll, pacer, journal, net);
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
        Stored { offer, position, awaited }: Stored,
        pacer: &mut Pacer,
        journal: &Journal,
        net: &mut Network,
    ) {
        let Some(source) = self.streams.get_mut(origin) else { return };
        let reader = source.readers.get_mut(&broker).filter(|reader| reader.prompt == offer);
        let Some((reader, before)) = reader.zip(source.poll) else { return };
        reader.cannot_store = awaited.is_some();
        if position.is_some() {
            reader.stored = position;
            self.confirm_needs(broker, origin, position, before.question.target);
        }
        // Comparing all readers at each answer would take quadratic time.
        let is_call_waiting = before.for_call.is_some_and(|it| it.position < Some(before.question.target));
        if broker != before.lowest.broker && position >= before.lowest.position && !is_call_waiting {
            return;
        }
        let poll = self.compare_answers(origin, before.question, journal, net);
        self.streams[origin].poll = Some(poll);
        if poll.positions() != before.positions() {
            self.answer_leaf(origin, poll, pacer, journal, net);
        }
    }

    fn compare_answers(&self, origin: Origin, question: AskStored, journal: &Journal, net: &Network) -> Poll {
        let lowest = self.lowest_answer(origin, question.asker != Asker::Evicting, |_| true, journal, net);
        let is_archived = is_archiving(journal, net) && !self.streams[origin].is_partial;
        let for_call =
            (question.asker == Asker::Call && is_archived).then(|| self.answer_for_call(origin, journal, net));
        Poll { question, lowest, for_call }
    }

    /// Applies rule 5.
    fn answer_for_call(&self, origin: Origin, journal: &Journal, net: &Network) -> Answer {
        let topology = net.router.topology();
        let readers = &self.streams[origin].readers;
        let has_archive = |broker| {
            journal.roster_record(broker).is_some_and(|it| it.entry.has_archive())
                && !net.interest.is_restricted(broker)
        };
        let is_excused =
            |broker| topology.route(broker).is_some() && readers.get(&broker).is_some_and(|it| it.cannot_store);
        let needed =
            self.lowest_answer(origin, true, |broker| !has_archive(broker) && !is_excused(broker), journal, net);
        let others =
            topology.reachable().filter(|it| *it != net.cx.identity.id && has_archive(*it) && !is_excused(*it));
        let second = others.map(|broker| self.answer_of(broker, origin)).max();
        second.filter(|it| it.position < needed.position).unwrap_or(needed)
    }

    fn answer_of(&self, broker: BrokerId, origin: Origin) -> Answer {
        Answer { position: self.streams[origin].readers.get(&broker).and_then(|reader| reader.stored), broker }
    }

    /// Applies rules 3 and 4 to this broker and to the others that `counts` selects.
    fn lowest_answer(
        &self,
        origin: Origin,
        refuses: bool,
        counts: impl Fn(BrokerId) -> bool,
        journal: &Journal,
        net: &Network,
    ) -> Answer {
        let own = net.cx.identity.id;
        let readers = &self.streams[origin].readers;
        let answer_of = |broker| self.answer_of(broker, origin);
        // A broker that is starting does not know yet which others are reachable.
        if net.router.is_starting() {
            return Answer { position: None, broker: own };
        }
        let reachable = net.router.topology().reachable();
        let homes = journal.absent_homes(net).into_iter().filter(|it| refuses || readers.contains_key(it));
        let recent = readers.keys().copied().filter(|it| refuses && !journal.has_left_core(*it));
        let own_answer = answer_of(own);
        let answer_for = |broker| {
            let answer = answer_of(broker);
            let is_absent = broker != own && net.router.topology().route(broker).is_none();
            let Some(unneeded) = self.unneeded_by(broker, origin.0).filter(|_| is_absent) else { return Some(answer) };
            // An absent broker sends no answer that would renew the comparison, so it must not win a tie.
            let position = answer.position.max(Some(unneeded));
            (position < own_answer.position).then_some(Answer { position, broker })
        };
        let others = reachable.chain(homes).chain(recent).filter(|broker| counts(*broker));
        others.filter_map(answer_for).fold(own_answer, Answer::min)
    }

    fn answer_leaf(&self, origin: Origin, poll: Poll, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        let AskStored { offer, target, .. } = poll.question;
        let own = self.answer_of(net.cx.identity.id, origin);
        let for_call = poll.for_call.filter(|it| *it != poll.lowest).map(|it| (call_name(offer), it));
        for (offer, Answer { position, broker }) in [(offer, poll.lowest)].into_iter().chain(for_call) {
            let is_absent = broker != own.broker && net.router.topology().route(broker).is_none();
            // The other archives cannot be ahead of this one, so they are not at fault.
            let broker = if own.position < Some(target) && !is_absent { own.broker } else { broker };
            let name = || journal.roster_record(broker).map(|it| it.entry.name.clone()).unwrap_or_default();
            let awaited = (position < Some(target)).then(|| Awaited { broker, name: name(), is_absent });
            let answer = Signal::Stored(Box::new(Stored { offer, position, awaited }));
            pacer.send_message(origin.0, origin, &StreamMessage::Signal(answer), net);
        }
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
