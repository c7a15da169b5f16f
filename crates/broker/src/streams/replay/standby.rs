//! Leaf brokers that have a log, but have not offered a durable stream on their current path.
//!
//! Such a leaf acknowledges its first durable event several round trips before its offer reaches the core. It therefore
//! tells its core broker that it is on **standby**. Each replay of the past asks those leaves, and catches up only when each
//! has offered its stream or has answered that it still has none. That includes the leaves that are connecting meanwhile.

use super::{Replay, Replays};
use crate::envelope::Stream;
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::streams::readers::request_prompt;
use crate::streams::signals::send_standby;
use crate::{BrokerId, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// A leaf that has failed to answer an earlier replay is awaited only this long, besides the round trips.
const OVERDUE_WAIT: Duration = Duration::from_secs(1);

/// The time for which a replay awaits a leaf's answer to a question or a barrier.
pub(super) fn answer_timeout(leaf: BrokerId, is_overdue: bool, net: &Network) -> Duration {
    let wait = net.cx.config.subscribe_wait;
    5 * net.round_trip(leaf) + if is_overdue { wait.min(OVERDUE_WAIT) } else { wait }
}

/// The leaves on standby at this core broker.
#[derive(Debug, Default)]
pub(super) struct Standby {
    /// Each leaf, with the last question that it has answered or was not asked.
    answered: BTreeMap<BrokerId, u64>,
    /// The time of the first question since the last answer of each leaf.
    silent_since: BTreeMap<BrokerId, Time>,
    last_question: u64,
}

impl Standby {
    pub(super) fn is_silent(&self, leaf: BrokerId) -> bool {
        self.silent_since.contains_key(&leaf)
    }

    /// The leaves with a log that are no longer absent, but have neither announced their standby nor offered a stream.
    pub(super) fn connecting(&self, base: &Base, net: &Network) -> impl Iterator<Item = BrokerId> {
        let online = base.journal.ledger().roster.values().filter(|it| it.is_online(net)).map(|it| &it.entry);
        let here = online.filter(|it| it.is_leaf() && it.hub == net.cx.identity.id);
        let with_log = here.filter(|it| !it.is_transient && !it.precedes_hello()).map(|it| it.id);
        with_log.filter(|leaf| !self.answered.contains_key(leaf) && !base.sources.serves((*leaf, Stream::Durable)))
    }

    /// The leaves that have not answered a question, each with the time until which it is awaited.
    pub(super) fn silent(
        &self,
        question: u64,
        asked_at: Time,
        net: &Network,
    ) -> impl Iterator<Item = (BrokerId, Time)> {
        let silent = self.answered.iter().filter(move |(_, answered)| **answered < question);
        silent.map(move |(&leaf, _)| {
            let first = self.silent_since.get(&leaf).map_or(asked_at, |since| asked_at.min(*since));
            (leaf, (first + answer_timeout(leaf, false, net)).max(asked_at + answer_timeout(leaf, true, net)))
        })
    }
}

impl Replays {
    /// Asks the leaves on standby that may concern a replay whether they still have no durable events. Returns the
    /// number of the question.
    pub(super) fn ask_standby_leaves(&mut self, replay: &Replay, base: &mut Base, net: &mut Network) -> u64 {
        self.standby.last_question += 1;
        for leaf in
            Vec::from_iter(self.standby.answered.keys().copied().filter(|it| replay.may_want_from(*it, base, net)))
        {
            self.standby.silent_since.entry(leaf).or_insert(net.cx.now);
            send_standby(leaf, Some(self.standby.last_question), base.pacer, net);
        }
        self.standby.last_question
    }

    /// Handles a leaf's announcement or answer.
    pub(crate) fn on_standby(&mut self, leaf: BrokerId, question: Option<u64>, base: &mut Base, net: &mut Network) {
        self.standby.silent_since.remove(&leaf);
        if question.is_none() {
            // A leaf with durable events announces its standby too, because its offer waits for a lease.
            let is_awaited = self.behind.iter().any(|key| self.replays.get(key).is_some_and(|it| it.question > 0));
            self.standby.answered.insert(leaf, if is_awaited { 0 } else { self.standby.last_question });
            if is_awaited {
                send_standby(leaf, Some(self.standby.last_question), base.pacer, net);
            }
            if base.readers.knows_stream_of(leaf, base.journal, &net.cx) {
                request_prompt(leaf, leaf, base.pacer, net);
            }
        } else if let Some((question, answered)) = question.zip(self.standby.answered.get_mut(&leaf)) {
            *answered = question;
            self.check_waiting_replays(base, net);
        }
    }

    /// Stops asking a leaf that has offered its durable stream or has left.
    pub(crate) fn end_standby(&mut self, leaf: BrokerId) {
        self.standby.answered.remove(&leaf);
        self.standby.silent_since.remove(&leaf);
        self.overdue.remove(&leaf);
    }
}
