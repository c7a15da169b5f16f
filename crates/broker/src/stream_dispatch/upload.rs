//! The question of how far a leaf's durable events are stored, and a reader's answer to it.
//!
//! 1. A reader is silent until the source has validated its position under the current prompt. A leaf that was reset
//!    would otherwise take its new events for stored.
//! 2. It answers with the lowest of its cursor, its archive's head, and the replays that are catching up.
//! 3. The answer leaves when everything up to there is committed. That includes the cursor, because a broker with durable
//!    subscriptions would otherwise fetch deleted events after a crash, and report a false gap.
//! 4. A hub is silent while its archive should cover the leaf, but does not.
//! 5. A broker that cannot store says so, and a call then does not wait for it. That excludes one whose durable
//!    subscriptions can read only the leaf itself.
//! 6. If the question of a call has overtaken the archive, the hub answers again when that has caught up.

use super::Streams;
use crate::envelope::{
    AskStored, Asker, Awaited, LookupMessage, Origin, PositionKind, Signal, Stored, Stream, StreamMessage, is_same_run,
};
use crate::journal::{Deferral, OnCommit, StoredAnswer};
use crate::overlay::interest::Network;
use crate::streams::base::base;
use crate::streams::sources::OwnRead;
use crate::{BrokerId, Position};
use bytes::Bytes;
use std::collections::btree_map::Entry;

impl Streams {
    /// Handles a question from a leaf, or from the proxy of a leaf.
    pub(super) fn on_ask_stored(&mut self, from: BrokerId, origin: Origin, question: AskStored, net: &mut Network) {
        if net.interest.uplink.is_some() || origin.1 != Stream::Durable {
            net.cx.counters.strays += 1;
        } else if from == origin.0 {
            self.sources.on_leaf_question(origin, question, &mut self.pacer, &self.journal, net);
        } else {
            self.answer_proxy(from, origin.0, question.offer, net);
            if question.asker == Asker::Call {
                self.await_archive(from, origin.0, question.offer);
                if self.is_excused(net) {
                    self.send_stored(from, origin.0, question.offer, None, net);
                }
            }
        }
    }

    /// Prepares the answer of rule 6, if the archive is behind the cursor.
    fn await_archive(&mut self, proxy: BrokerId, leaf: BrokerId, prompt: Position) {
        let cursor = self.readers.cursors().get(&(leaf, Stream::Durable)).filter(|_| self.replays.archive.covers(leaf));
        let read = cursor.and_then(|it| it.validated_offset(proxy, prompt));
        if let Some(position) = read.filter(|it| self.journal.archive().head(leaf).at < *it) {
            self.readers.unarchived_answers.insert(leaf, StoredAnswer { proxy, leaf, prompt, position });
        }
    }

    /// Applies rule 6 when the archive has stored a leaf's stream up to a position.
    pub(super) fn answer_call_again(&mut self, leaf: BrokerId, archived: Position, net: &mut Network) {
        if let Entry::Occupied(due) = self.readers.unarchived_answers.entry(leaf)
            && due.get().position <= archived
        {
            let StoredAnswer { proxy, prompt, .. } = due.remove();
            self.answer_proxy(proxy, leaf, prompt, net);
        }
    }

    /// Whether rule 5 applies.
    fn is_excused(&self, net: &Network) -> bool {
        let needs_device = net.cx.config.archive.is_none() && self.durables.has_durable_subscriptions();
        self.journal.cannot_store(&net.cx) && !needs_device
    }

    fn answer_proxy(&mut self, proxy: BrokerId, leaf: BrokerId, prompt: Position, net: &mut Network) {
        let has_subscriptions = self.durables.has_durable_subscriptions();
        let has_failed = self.journal.log_failure().is_some();
        // A failed log has no uncommitted entries, although it has not stored them.
        if has_failed && (has_subscriptions || net.cx.config.archive.is_some()) {
            return;
        }
        // The answers must not pile up behind a stalled disk.
        if !has_failed && self.readers.uncommitted_answers.contains(&leaf) {
            return;
        }
        let Some(position) = self.position_to_store(proxy, leaf, prompt, net) else { return };
        if has_subscriptions {
            self.readers.store_cursors_of(leaf, &mut self.journal, &mut net.cx);
        }
        let answer = StoredAnswer { proxy, leaf, prompt, position };
        match self.journal.queue_until_stored(OnCommit::StoredAnswer(Box::new(answer)), &mut net.cx) {
            Deferral::Queued => _ = self.readers.uncommitted_answers.insert(leaf),
            Deferral::Ready(_) | Deferral::Failed(_) => self.send_stored_answer(answer, net),
        }
    }

    /// The position up to which this broker needs none of a leaf's events, once its log is committed.
    fn position_to_store(
        &mut self,
        proxy: BrokerId,
        leaf: BrokerId,
        prompt: Position,
        net: &mut Network,
    ) -> Option<Position> {
        // A backfill that a restart has interrupted has no replay yet that would show its position.
        if self.durables.has_interrupted_backfills(&self.journal) {
            return None;
        }
        let mut position = self.readers.cursors().get(&(leaf, Stream::Durable))?.validated_offset(proxy, prompt)?;
        if self.replays.archive.lacks(leaf) {
            // Retention may have made room.
            self.replays.reclassify(leaf, base!(self), net);
            return None;
        } else if self.replays.archive.covers(leaf) {
            self.replays.archive_last_position(leaf, &base!(owned self));
            self.replays.append_to_archive(base!(self), net);
            let head = self.journal.archive().head(leaf);
            // The head may be in a run that the leaf has lost, and then says nothing about lower positions.
            if head.has_diverged || position < head.at && !is_same_run(position, head.at) {
                return None;
            }
            position = position.min(head.at);
        }
        let catch_up = self.replays.lowest_catch_up(leaf, net.cx.now);
        Some(catch_up.map_or(position, |it| it.min(position))).filter(Position::is_set)
    }

    pub(super) fn send_stored_answer(&mut self, answer: StoredAnswer, net: &mut Network) {
        let StoredAnswer { proxy, leaf, prompt, position } = answer;
        self.readers.uncommitted_answers.remove(&leaf);
        self.send_stored(proxy, leaf, prompt, Some(position), net);
    }

    fn send_stored(
        &mut self,
        proxy: BrokerId,
        leaf: BrokerId,
        offer: Position,
        position: Option<Position>,
        net: &mut Network,
    ) {
        let own = Awaited { broker: net.cx.identity.id, name: String::new(), is_absent: false };
        let stored = Stored { offer, position, awaited: self.is_excused(net).then_some(own) };
        let message = StreamMessage::Signal(Signal::Stored(Box::new(stored)));
        self.pacer.send_message(proxy, (leaf, Stream::Durable), &message, net);
    }

    /// Handles the answer of a reader at the proxy, or of the proxy at its leaf.
    pub(super) fn on_stored_answer(&mut self, from: BrokerId, origin: Origin, answer: Stored, net: &mut Network) {
        if net.interest.uplink.is_some() {
            return self.sources.on_stored_above(answer, &mut self.journal, net);
        } else if answer.awaited.is_some() {
            self.replays.archive.bypass(from, &mut net.cx);
        }
        self.sources.on_reader_stored(from, origin, answer, &mut self.pacer, &self.journal, net);
    }

    /// The position of this broker's cursor, if the stream is the durable one of a leaf whose proxy it is.
    pub(super) fn offset_as_proxy(&self, origin: Origin, net: &Network) -> Option<Position> {
        if origin.1 != Stream::Durable || !self.sources.serves(origin) {
            return None;
        }
        let is_own = self.readers.proxy_or_source(origin) == net.cx.identity.id;
        Some(self.readers.cursors().get(&origin).filter(|_| is_own)?.offset())
    }

    /// Accounts for a message that such a cursor has accepted at the position `from`.
    pub(super) fn note_own_read(
        &mut self,
        origin: Origin,
        from: Option<Position>,
        event: &Bytes,
        is_gap: bool,
        net: &mut Network,
    ) {
        let Some(from) = from else { return };
        let Some(to) = self.offset_as_proxy(origin, net).filter(Position::is_set) else { return };
        // A message that has not moved the cursor only repeats what it has read.
        let event = if from == to { &Bytes::new() } else { event };
        self.sources.on_own_read(origin, OwnRead { from, to, event, is_gap: is_gap && from != to }, net);
    }

    /// Handles a query, an announcement or an answer of another core broker.
    pub(crate) fn on_lookup(&mut self, from: BrokerId, message: LookupMessage, net: &mut Network) {
        if self.durables.lookups.announces_new_name(from, &message) {
            self.sources.note_new_subscription(from);
        }
        self.durables.lookups.on_lookup(from, message, &self.durables.sessions, &mut self.journal, net);
    }

    /// Handles a core broker that has become unreachable.
    pub(crate) fn note_absence(&mut self, broker: BrokerId, net: &mut Network) {
        net.cx.pauses.note_absence(broker);
        self.sources.note_absence(broker, net);
    }

    /// Forgets the needs of the brokers, and for the leaves, that are no longer expected.
    pub(super) fn prune_needs(&mut self, net: &mut Network) {
        let has_cursor = |leaf| self.readers.cursors().contains_key(&(leaf, Stream::Durable));
        self.sources.prune_needs(has_cursor, &self.journal, net);
    }
}
