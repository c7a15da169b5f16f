//! The lock on a name, which orders its claims.
//!
//! A claimant's core broker takes the lock on its behalf, or the topmost leaf if there is no path to the core. Core
//! brokers exclude each other as in Ricart and Agrawala, An Optimal Algorithm for Mutual Exclusion in Computer Networks
//! (1981): a broker asks all others, and defers its answer while it holds the lock or has asked with a lower ticket.
//!
//! An answer follows the sender's announcements in the same channel. With all answers, the directory therefore has
//! every session of the name that an earlier claim has created.
//!
//! A replicated broker may have been deposed, and then lacks the sessions of its successor. It handles a query only
//! behind a fence, and its own lock waits for a fence as for one more answer.

use super::circuits::home_unreachable;
use super::site::stays_at_site;
use super::{Layers, PeerKind, SessionTimer, Sessions};
use crate::envelope::session::{CircuitId, Findings, Place, Response, SessionMessage};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::overlay::routing::FAILOVER_TIMEOUT;
use crate::{BrokerId, Position};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// A lock is granted after this time on fast links, even if a peer has not answered. Its findings say so.
const LOCK_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug, Default)]
pub(super) struct Locks {
    by_name: BTreeMap<Arc<str>, Lock>,
    names: BTreeMap<CircuitId, Arc<str>>,
    /// The locks whose first claimant has not started to ask.
    waiting: BTreeSet<Arc<str>>,
    /// The highest ticket so far.
    ticket: u64,
    /// The queries that wait for a fence at a position, each with its sender, which may be this broker.
    fenced: VecDeque<(Position, BrokerId, Arc<str>, u64)>,
}

impl Locks {
    pub(super) fn has_passed_fence(&self, journal: &Journal) -> bool {
        self.fenced.front().is_some_and(|(fence, ..)| *fence <= journal.last_stored())
    }

    /// Queues a query behind a fence. Returns false if the broker needs none.
    fn fence(&mut self, from: BrokerId, name: &Arc<str>, ticket: u64, lower: &mut Layers) -> bool {
        let journal = &mut lower.streams.journal;
        let Some(fence) = journal.fence(&mut lower.net.cx) else { return false };
        if journal.log_failure().is_none() {
            self.fenced.push_back((fence, from, name.clone(), ticket));
        }
        true
    }
}

#[derive(Debug, Default)]
struct Lock {
    /// The claimants in order. The state is that of the first.
    claimants: VecDeque<CircuitId>,
    state: State,
    /// The sessions that the answers have named.
    reported: Vec<Place>,
    /// The queries that are answered when the lock is released.
    deferred: Vec<(BrokerId, u64)>,
    /// Whether a replicated peer has failed over instead of answering.
    lacks_answer: bool,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Waiting,
    Asking {
        ticket: u64,
        pending: BTreeSet<BrokerId>,
    },
    Granted,
}

/// The time for which a lock waits for peers.
pub(super) fn lock_timeout(net: &Network) -> Duration {
    LOCK_TIMEOUT + 4 * net.longest_round_trip()
}

impl Sessions {
    pub(super) fn on_lock_request(&mut self, circuit: CircuitId, name: Arc<str>, lower: &mut Layers) {
        self.locks.names.insert(circuit, name.clone());
        let lock = self.locks.by_name.entry(name.clone()).or_default();
        lock.claimants.push_back(circuit);
        if lock.claimants.len() == 1 {
            self.begin_turn(circuit, name, lower.net);
        }
    }

    fn begin_turn(&mut self, circuit: CircuitId, name: Arc<str>, net: &Network) {
        let mut due = net.cx.now;
        // A site has nobody to ask about its own names.
        if !stays_at_site(&name, &net.cx) {
            self.locks.waiting.insert(name);
            due = due + lock_timeout(net);
        }
        self.timers.set(SessionTimer::Lock(circuit), Some(due));
        self.is_touched = true;
    }

    /// Asks the peers for the locks that wait, unless a peer is about to join.
    pub(super) fn start_waiting_locks(&mut self, lower: &mut Layers) {
        if !self.locks.waiting.is_empty() && !self.peers.is_joining(lower.net) {
            for name in std::mem::take(&mut self.locks.waiting) {
                self.ask_for_lock(&name, lower);
            }
        }
    }

    fn ask_for_lock(&mut self, name: &Arc<str>, lower: &mut Layers) {
        if !self.locks.by_name.contains_key(name) {
            return;
        }
        if self.peers.responsive(PeerKind::Parent).next().is_some() {
            // This leaf has gained a parent since the requests arrived. Their claimants ask again.
            for circuit in self.locks.by_name.remove(name).unwrap_or_default().claimants {
                self.locks.names.remove(&circuit);
                self.close(circuit, home_unreachable(), lower.net);
            }
            return;
        }
        self.locks.ticket = self.locks.ticket.saturating_add(1);
        let ticket = self.locks.ticket;
        let mut pending = self.peers.responsive(PeerKind::Core).collect::<BTreeSet<_>>();
        for peer in &pending {
            self.peers.send(*peer, &SessionMessage::Query { name: name.clone(), ticket });
        }
        let own = lower.net.cx.identity.id;
        if self.locks.fence(own, name, ticket, lower) {
            pending.insert(own);
        }
        let is_alone = pending.is_empty();
        if let Some(lock) = self.locks.by_name.get_mut(name) {
            lock.state = State::Asking { ticket, pending };
        }
        if is_alone {
            self.grant(name, lower);
        }
    }

    pub(super) fn on_query_received(&mut self, from: BrokerId, name: Arc<str>, ticket: u64, lower: &mut Layers) {
        if !self.locks.fence(from, &name, ticket, lower) {
            self.on_query(from, name, ticket, lower);
        }
    }

    /// Handles the queries whose fences are stored.
    pub(super) fn pass_fences(&mut self, lower: &mut Layers) {
        let stored = lower.streams.journal.last_stored();
        while let Some((_, from, name, ticket)) = self.locks.fenced.pop_front_if(|(fence, ..)| *fence <= stored) {
            match from == lower.net.cx.identity.id {
                true => self.on_answer(from, &name, ticket, Vec::new(), lower),
                false => self.on_query(from, name, ticket, lower),
            }
        }
    }

    fn on_query(&mut self, from: BrokerId, name: Arc<str>, ticket: u64, lower: &mut Layers) {
        self.locks.ticket = self.locks.ticket.max(ticket);
        let goes_first = |lock: &&mut Lock| match lock.state {
            State::Waiting => false,
            State::Asking { ticket: own, .. } => (own, lower.net.cx.identity.id) < (ticket, from),
            State::Granted => true,
        };
        match self.locks.by_name.get_mut(&name).filter(goes_first) {
            Some(lock) => lock.deferred.push((from, ticket)),
            None => self.answer(from, name, ticket, lower),
        }
    }

    fn answer(&mut self, peer: BrokerId, name: Arc<str>, ticket: u64, lower: &Layers) {
        let places = lower.streams.journal.directory().places(&name);
        // The home of a superseded session must learn of the winner, even if it has not met the winner's home yet.
        let has_conflict = places.iter().any(Place::is_superseded);
        let places = places.iter().copied().filter(|it| has_conflict || self.route_to(it.home).is_none()).collect();
        self.peers.send(peer, &SessionMessage::Answer { name, ticket, places });
    }

    pub(super) fn on_answer(
        &mut self,
        from: BrokerId,
        name: &Arc<str>,
        ticket: u64,
        places: Vec<Place>,
        lower: &mut Layers,
    ) {
        let Some(Lock { state: State::Asking { ticket: own, pending }, reported, .. }) =
            self.locks.by_name.get_mut(name)
        else {
            return;
        };
        if *own == ticket && pending.remove(&from) {
            reported.extend(places);
            if pending.is_empty() {
                self.grant(name, lower);
            }
        }
    }

    /// Stops waiting for the answers of a peer whose channel has ended.
    pub(super) fn stop_asking(&mut self, peer: BrokerId, lower: &mut Layers) {
        let mut asking = Vec::new();
        self.locks.fenced.retain(|(_, from, ..)| *from != peer);
        for (name, lock) in &mut self.locks.by_name {
            lock.deferred.retain(|(from, _)| *from != peer);
            if let State::Asking { ticket, pending } = &lock.state {
                lock.lacks_answer |= pending.contains(&peer) && lower.net.router.is_replicated(peer);
                asking.push((name.clone(), *ticket));
            }
        }
        for (name, ticket) in asking {
            self.on_answer(peer, &name, ticket, Vec::new(), lower);
        }
    }

    pub(super) fn on_lock_due(&mut self, circuit: CircuitId, lower: &mut Layers) {
        if let Some(name) = self.locks.names.get(&circuit).cloned() {
            self.locks.waiting.remove(&name);
            self.grant(&name, lower);
        }
    }

    /// The sessions of a name, each with whether its home is reachable. `reported` is the knowledge of other brokers.
    pub(super) fn find_places(&self, name: &str, reported: &[Place], lower: &Layers) -> Vec<(Place, bool)> {
        let is_reachable = |home: BrokerId| home == lower.net.cx.identity.id || self.route_to(home).is_some();
        let mut places = Sessions::known_places(name, lower);
        for other in reported {
            match places.iter_mut().find(|place| place.home == other.home) {
                Some(place) => {
                    // Each broker knows an unreachable home as of their last contact.
                    if !is_reachable(other.home) && place.standing.stamp < other.standing.stamp {
                        place.standing = other.standing;
                    }
                    place.floor = place.floor.max(other.floor);
                }
                // A reachable home has told this broker itself which sessions it has.
                None if is_reachable(other.home) => {}
                None => places.push(*other),
            }
        }
        places.into_iter().map(|place| (place, is_reachable(place.home))).collect()
    }

    fn grant(&mut self, name: &Arc<str>, lower: &mut Layers) {
        let Some(lock) = self.locks.by_name.get_mut(name) else { return };
        let Some(&circuit) = lock.claimants.front() else { return };
        let state = std::mem::replace(&mut lock.state, State::Granted);
        let has_all_answers =
            matches!(state, State::Asking { pending, .. } if pending.is_empty()) && !lock.lacks_answer;
        let reported = std::mem::take(&mut lock.reported);
        self.timers.set(SessionTimer::Lock(circuit), None);
        let places = self.find_places(name, &reported, lower);
        let is_complete = stays_at_site(name, &lower.net.cx)
            || has_all_answers && self.peers.are_all_heard() && !self.awaits_failover(lower);
        self.respond(circuit, Response::Granted(Findings { places, is_complete }), lower.net);
    }

    /// Whether a failover may hide a session: that of another core broker, of the parent, or this broker's own, after
    /// which its former peers have yet to return.
    fn awaits_failover(&self, lower: &Layers) -> bool {
        let Layers { streams, net, .. } = lower;
        let is_successor = streams.journal.is_fenced(&net.cx) && net.cx.now < net.cx.started_at + FAILOVER_TIMEOUT;
        net.router.failing_over(&net.cx).next().is_some()
            || self.peers.awaits_parent(net.cx.now)
            || is_successor && self.former_peers.next().is_some()
    }

    /// Releases the lock of a circuit that has ended, or withdraws its request.
    pub(super) fn unlock(&mut self, circuit: CircuitId, lower: &mut Layers) {
        let Some(name) = self.locks.names.remove(&circuit) else { return };
        let Some(lock) = self.locks.by_name.get_mut(&name) else { return };
        let was_first = lock.claimants.front() == Some(&circuit);
        lock.claimants.retain(|claimant| *claimant != circuit);
        if !was_first {
            return;
        }
        self.timers.set(SessionTimer::Lock(circuit), None);
        let Lock { claimants, deferred, .. } = std::mem::take(lock);
        if let Some(&next) = claimants.front() {
            lock.claimants = claimants;
            self.begin_turn(next, name.clone(), lower.net);
        } else {
            self.locks.by_name.remove(&name);
            self.locks.waiting.remove(&name);
        }
        for (peer, ticket) in deferred {
            self.answer(peer, name.clone(), ticket, lower);
        }
    }
}
