//! The oracle for persistent MQTT sessions.
//!
//! 1. A claim resumes the session at its home. Only a broker that is cut off from that home, and has never heard of the
//!    session, may create a second one.
//! 2. A resumed session has its confirmed subscriptions. It records a publication exactly if the log has the event.
//! 3. A message has one sequence number, and a sequence number has one message. A repetition is flagged, and does not
//!    follow a confirmed acknowledgement. The messages of one publisher arrive in order.
//! 4. Every acknowledged message that is published after a subscription was confirmed arrives, unless a log has lost it.
//!
//! A session is **diverged** from the creation of a second one, the loss of a home's disk, or a restore that goes back
//! further than readers remember, until the network has converged again. Merges and restores may repeat and reorder
//! messages, so only rule 4 holds meanwhile.

use crate::oracle::reliable::ReliableEvent;
use crate::oracle::{Checked, require};
use std::collections::{BTreeMap, BTreeSet};

/// The oracle's model of one device's session.
#[derive(Debug, Default)]
pub(crate) struct SessionModel {
    pub(crate) home: Option<usize>,
    /// Every broker that may have stored a session of this name.
    pub(crate) homes: BTreeSet<usize>,
    /// The brokers whose logs name the home.
    pub(crate) known_at: BTreeSet<usize>,
    pub(crate) is_diverged: bool,
    /// The number of the first publication since it last diverged.
    pub(crate) first_publication: usize,
    /// The last moment at which one of the homes lost the tail of its log.
    rolled_back: u64,
    /// The moment at which the subscription to each topic was confirmed.
    subscribed: BTreeMap<String, u64>,
    received: BTreeSet<usize>,
    queue: Queue,
}

/// The deliveries since the session last diverged.
#[derive(Debug, Default)]
struct Queue {
    by_sequence: BTreeMap<u64, usize>,
    acknowledged: BTreeSet<u64>,
    /// The last publication of each publisher.
    last_of: BTreeMap<usize, usize>,
}

/// The outcome of a claim.
#[derive(Clone, Debug, Default)]
pub(crate) struct Opening {
    pub(crate) home: usize,
    pub(crate) is_present: bool,
    /// Whether the claim's broker could reach the previous home, or had heard of the session.
    pub(crate) must_resume: bool,
    pub(crate) topics: BTreeSet<String>,
    /// The device's last publication according to the session, and according to the home's log.
    pub(crate) last_recorded: Option<usize>,
    pub(crate) last_logged: Option<usize>,
    /// Whether the home's disk may have hung, so that the opening did not wait for it.
    pub(crate) may_precede_log: bool,
}

/// A message from a session's queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Queued {
    pub(crate) sequence: u64,
    pub(crate) number: usize,
    /// Its publisher, unless the message is exempt from the order.
    pub(crate) publisher: Option<usize>,
    pub(crate) is_redelivery: bool,
}

impl SessionModel {
    /// Checks rules 1 and 2.
    pub(crate) fn opened(&mut self, opening: &Opening) -> Checked {
        let is_new = self.homes.insert(opening.home) || !opening.is_present;
        let Some(previous) = self.home.replace(opening.home).filter(|_| !self.is_diverged) else { return Ok(()) };
        if is_new || previous != opening.home {
            self.is_diverged = true;
            return require(!is_new || !opening.must_resume, "got a new session instead of its stored one");
        }
        require(self.subscribed.keys().all(|it| opening.topics.contains(it)), "has lost a confirmed subscription")?;
        require(opening.last_recorded >= opening.last_logged, "has a logged publication that its session lacks")?;
        let is_logged = opening.last_logged.is_none() || opening.last_recorded == opening.last_logged;
        require(is_logged || opening.may_precede_log, "has a recorded publication that the log lacks")
    }

    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        self.subscribed.contains_key(topic)
    }

    /// Records the confirmation of a subscription, over a connection that began at the moment `connected`.
    pub(crate) fn subscribed(&mut self, topic: String, connected: u64, moment: u64) {
        if self.rolled_back < connected {
            self.subscribed.entry(topic).or_insert(moment);
        }
    }

    /// Checks rule 3.
    pub(crate) fn delivered(&mut self, Queued { sequence, number, publisher, is_redelivery }: Queued) -> Checked {
        let (is_first, queue) = (self.received.insert(number), &mut self.queue);
        if self.is_diverged {
            return Ok(());
        }
        if let Some(earlier) = queue.by_sequence.insert(sequence, number) {
            require(earlier == number, "received two messages with one sequence number")?;
            require(!queue.acknowledged.contains(&sequence), "received an acknowledged message again")?;
            return require(is_redelivery, "received a repetition without its flag");
        }
        require(is_first, "received one message with two sequence numbers")?;
        let last = publisher.and_then(|publisher| queue.last_of.insert(publisher, number));
        require(last < Some(number), "received messages out of their publisher's order")
    }

    pub(crate) fn acknowledged(&mut self, sequences: Vec<u64>) {
        self.queue.acknowledged.extend(sequences);
    }

    /// Whether rule 4 still requires a publication.
    pub(crate) fn lacks(&self, number: usize, event: &ReliableEvent) -> bool {
        let since = event.event.get("topic").and_then(|topic| self.subscribed.get(topic.as_str()?));
        since.is_some_and(|since| !event.is_older(*since)) && !self.received.contains(&number)
    }

    pub(crate) fn has_received(&self, number: usize) -> bool {
        self.received.contains(&number)
    }

    /// Notes that a broker's disk has failed, after which its state is in memory only.
    pub(crate) fn lose_disk(&mut self, host: usize) {
        self.known_at.remove(&host);
        self.is_diverged |= self.homes.contains(&host);
    }

    /// Notes that a broker has lost everything that it stored from the moment `since` on.
    pub(crate) fn roll_back(&mut self, host: usize, since: u64, moment: u64) {
        self.lose_disk(host);
        if self.homes.contains(&host) {
            // With several homes, the lost part may have held a merge.
            self.subscribed.retain(|_, confirmed| *confirmed < since && self.homes.len() == 1);
            self.rolled_back = moment;
        }
    }

    /// Notes that the network has one session, whose queue is empty, after this many publications.
    pub(crate) fn converge(&mut self, publications: usize) {
        if std::mem::take(&mut self.is_diverged) {
            (self.queue, self.known_at) = Default::default();
            self.first_publication = publications;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resumed() -> Opening {
        Opening { is_present: true, must_resume: true, topics: ["t".into()].into(), ..Opening::default() }
    }

    fn queued(sequence: u64, number: usize) -> Queued {
        Queued { sequence, number, publisher: Some(0), is_redelivery: true }
    }

    /// A session that has received the publications 10 and 20, and has acknowledged the first.
    fn session() -> SessionModel {
        let mut session = SessionModel::default();
        session.opened(&Opening::default()).unwrap();
        session.subscribed("t".into(), 1, 2);
        session.delivered(queued(1, 10)).and(session.delivered(queued(2, 20))).unwrap();
        session.acknowledged(vec![1]);
        session
    }

    #[test]
    fn a_session_that_has_lost_state_is_a_violation() {
        assert_eq!(session().opened(&resumed()), Ok(()));
        for (opening, expected) in [
            (Opening { is_present: false, ..resumed() }, "new session"),
            (Opening { home: 1, ..resumed() }, "new session"),
            (Opening { topics: BTreeSet::new(), ..resumed() }, "confirmed subscription"),
            (Opening { last_logged: Some(1), ..resumed() }, "its session lacks"),
            (Opening { last_logged: Some(1), last_recorded: Some(2), ..resumed() }, "the log lacks"),
        ] {
            assert!(session().opened(&opening).unwrap_err().contains(expected), "{opening:?}");
        }
    }

    #[test]
    fn a_wrong_delivery_is_a_violation_unless_the_session_has_diverged() {
        assert_eq!(session().delivered(queued(2, 20)), Ok(()));
        for (message, expected) in [
            (queued(2, 30), "one sequence number"),
            (queued(3, 20), "two sequence numbers"),
            (queued(1, 10), "acknowledged"),
            (queued(3, 15), "order"),
            (Queued { is_redelivery: false, ..queued(2, 20) }, "flag"),
        ] {
            assert!(session().delivered(message).unwrap_err().contains(expected), "{message:?}");
            let mut diverged = session();
            diverged.opened(&Opening { home: 1, ..Opening::default() }).unwrap();
            assert_eq!(diverged.delivered(message), Ok(()));
        }
    }
}
