//! Leaf brokers that have a log, but have not offered a durable stream on their current path.
//!
//! Such a leaf acknowledges its first durable event several round trips before its offer reaches the core. It therefore
//! tells its core broker that it is on **standby**. Each replay there asks those leaves, and catches up only when each
//! has offered its stream or has answered that it still has none.

use super::Streams;
use super::upstream::core_of;
use crate::capabilities::Capability;
use crate::envelope::{Signal, Stream, StreamMessage};
use crate::interest::Network;
use crate::{BrokerId, Time};
use std::collections::BTreeMap;

/// The number of a leaf's first announcement, which answers no question.
const UNASKED: u64 = 0;

/// The leaves on standby at this core broker.
#[derive(Debug, Default)]
pub(super) struct Standby {
    /// Each leaf, with the last question that it has answered or was not asked.
    answered: BTreeMap<BrokerId, u64>,
    last_question: u64,
}

impl Standby {
    pub(super) fn remove(&mut self, leaf: BrokerId) {
        self.answered.remove(&leaf);
    }

    /// The leaves that have not answered a question, each with the time until which it is awaited.
    pub(super) fn silent(
        &self,
        question: u64,
        asked_at: Time,
        net: &Network,
    ) -> impl Iterator<Item = (BrokerId, Time)> {
        let silent = self.answered.iter().filter(move |(_, answered)| **answered < question);
        silent.map(move |(&leaf, _)| (leaf, asked_at + net.cx.config.subscribe_wait + 5 * net.round_trip(leaf)))
    }
}

impl Streams {
    /// Tells the core broker at the end of a new path that this leaf may have durable events.
    pub(super) fn announce_standby(&mut self, net: &mut Network) {
        let is_offered = self.upstreams[Stream::Durable as usize].is_offered();
        if self.storage.has_log() && !is_offered && net.parent_supports(Capability::Signals) {
            self.send_standby(core_of(net), UNASKED, net);
        }
    }

    /// Asks the leaves on standby whether they still have no durable events. Returns the number of the question.
    pub(super) fn ask_standby_leaves(&mut self, net: &mut Network) -> u64 {
        self.standby.last_question += 1;
        for leaf in self.standby.answered.keys().copied().collect::<Vec<_>>() {
            self.send_standby(leaf, self.standby.last_question, net);
        }
        self.standby.last_question
    }

    /// Handles a question at a leaf. If the leaf has durable events, its offer is the answer.
    pub(super) fn on_standby_question(&mut self, question: u64, net: &mut Network) {
        if self.sources[net.cx.own_stream(Stream::Durable)].evicted.is_none() {
            self.send_standby(core_of(net), question, net);
        }
    }

    /// Handles a leaf's announcement or answer.
    pub(super) fn on_standby(&mut self, leaf: BrokerId, question: u64, net: &mut Network) {
        if question == UNASKED {
            self.standby.answered.insert(leaf, self.standby.last_question);
            if net.supports(leaf, Capability::Lineage) && self.knows_stream_of(leaf, &net.cx) {
                self.request_invitation(leaf, net);
            }
        } else if let Some(answered) = self.standby.answered.get_mut(&leaf) {
            *answered = question;
            self.check_waiting_replays(net);
        }
    }

    fn send_standby(&mut self, to: BrokerId, question: u64, net: &mut Network) {
        let message = StreamMessage::Signal(Signal::Standby(question));
        self.send_message(to, net.cx.own_stream(Stream::Durable), &message, net);
    }
}
