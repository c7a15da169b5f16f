//! Per-key order in groups with an ordering key, also while members join and leave.
//!
//! A share makes up to two kinds of hop: from the chooser to a broker, and from a broker to a client or a leaf broker.
//! Each sender keeps a [queue](super::queues) for each key and follows the same rules.
//!
//! 1. The recipient of a key's unconfirmed shares is its **holder**. The key moves to another recipient only after the
//!    holder has confirmed or returned all of them. Other keys are not held up.
//! 2. A returned share goes back to its old place in the queue, and the sender stops until the holder has drained.
//! 3. A broker that returns a share also returns the key's later shares, including those still on their way to it,
//!    until the sender starts a new [run](Run). A share that no member there wants is returned alone.
//! 4. A sender stops waiting for a holder that is unreachable or confirms nothing for [`DRAIN_TIMEOUT`].
//! 5. A share or its confirmation can be lost although the holder stays reachable. So while a key is held up, the
//!    chooser [probes](Probe) the holder, and stops waiting for the shares that the holder does not have.
//!
//! Brokers of release 0.1.1 confirm nothing. They get ordinary shares, and never hold a key.

use super::Taker;
use super::choice::TURNS;
use super::members::{LAST_WAIT, TICK};
use super::queues::{DRAIN_TIMEOUT, InFlight, KeyId, KeyQueues, Place};
use crate::broker::Broker;
use crate::context::Timer;
use crate::envelope::{MAX_UNWANTED, Probe, Run, Share, Ticket, Word};
use crate::{BrokerId, Time};
use smallvec::smallvec;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long the chooser tries to deliver a share before it counts it as lost.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// The state of all groups that have an ordering key.
#[derive(Debug, Default)]
pub(super) struct Keyed {
    /// Shares for which this broker is the chooser.
    pub(super) outbound: KeyQueues<BrokerId>,
    /// Shares for the members at and below this broker.
    pub(super) inbound: KeyQueues<Taker>,
    /// The keys whose shares go back to a sender (rule 3), and until when.
    fences: BTreeMap<(KeyId, BrokerId), Time>,
    /// A confirmation by this broker itself calls the dispatcher again. The flag turns that recursion into a loop.
    is_dispatching: bool,
}

/// The chooser's side.
impl Broker {
    /// Queues a share behind the earlier ones of its key.
    pub(super) fn enqueue_keyed(&mut self, key: u64, share: Share) {
        if self.exceeds_backlog(&self.groups.keyed.outbound, &share) {
            return self.lose(&share);
        }
        let key = (share.group.clone(), key);
        self.groups.keyed.outbound.push(&key, share, self.net.cx.now + MAX_WAIT);
        self.net.cx.timers.start(Timer::Shares, self.net.cx.now + TICK);
        self.dispatch_key(&key);
    }

    fn dispatch_key(&mut self, key: &KeyId) {
        if !std::mem::replace(&mut self.groups.keyed.is_dispatching, true) {
            while self.dispatch_head(key).is_some() {}
            self.groups.keyed.is_dispatching = false;
        }
    }

    /// Sends the oldest share of a key, or returns `None` if it has to wait.
    fn dispatch_head(&mut self, key: &KeyId) -> Option<()> {
        let head = self.groups.keyed.outbound.head(key)?.1.clone();
        let places = self.places_for(&head);
        let Some(broker) = self.choose(&head, &places) else {
            // A share that waits for a new member must not block later ones that a present member wants.
            let newest = self.groups.keyed.outbound.newest(key)?.clone();
            if self.places_for(&newest).is_empty() {
                return None;
            }
            let share = self.groups.keyed.outbound.pop(key)?;
            self.hold_share(share);
            return Some(());
        };
        let queues = &mut self.groups.keyed.outbound;
        if !queues.may_send(key, broker) {
            return None;
        }
        let share = if broker == self.net.cx.identity.id || places.confirms(broker) {
            let (share, run) = queues.send(key, broker, self.net.cx.now)?;
            // `MAX_WAIT` limits these attempts, because rule 3 returns shares that have not waited at all.
            Share { key: Some(key.1), run: Some(run), turns: share.turns.min(TURNS - 2), ..share }
        } else {
            queues.pop(key)?
        };
        self.send_to_chosen(broker, share);
        Some(())
    }

    /// Takes back a share that was in flight to another broker, or to this one.
    pub(super) fn requeue_outbound(&mut self, InFlight { key, mut place, .. }: InFlight, word: Word, share: Share) {
        if word == Word::Gone {
            // The time that it spent with a member that has left must not cost its chance with the next one.
            place.expires = place.expires.max(self.net.cx.now + LAST_WAIT);
        }
        if word != Word::Unwanted {
            self.groups.keyed.outbound.insert(&key, place, share);
            return self.groups.keyed.outbound.recall(&key);
        }
        if self.places_for(&share).is_empty() {
            self.end_share(&share);
        } else if share.unwanted_at.len() >= MAX_UNWANTED {
            self.lose(&share);
        } else {
            self.groups.keyed.outbound.insert(&key, place, share);
        }
        self.dispatch_key(&key);
    }

    /// A broker reports that a member has finished with a share.
    pub(super) fn on_confirmation(&mut self, from: BrokerId, ticket: &Ticket) {
        if let Some(settled) = self.groups.keyed.outbound.settle(ticket.id, &ticket.group, from, self.net.cx.now) {
            self.dispatch_key(&settled.key);
        }
    }

    /// Handles a probe at the holder, or its answer at the chooser (rule 5).
    pub(super) fn on_probe(&mut self, from: BrokerId, probe: Probe) {
        let (key, id) = ((probe.ticket.group.clone(), probe.key), probe.ticket.id);
        if probe.is_answer {
            // The answer is stale if the share was returned and sent again in the meantime.
            if self.groups.keyed.outbound.is_probed(&key, id) {
                self.on_confirmation(from, &probe.ticket);
            }
        } else if !self.groups.keyed.inbound.contains(&key, id) {
            self.net.router.send_control(
                smallvec![from],
                Probe { is_answer: true, ..probe }.to_bytes(),
                &mut self.net.cx,
            );
        }
    }

    fn exceeds_backlog<T: Copy + Eq>(&self, queues: &KeyQueues<T>, share: &Share) -> bool {
        queues.backlog(&share.group).bytes + share.event.as_bytes().len() > self.net.cx.config.waiting_bytes / 4
    }
}

/// The members' side.
impl Broker {
    /// Queues a share for the member that its key belongs to.
    pub(super) fn offer_keyed(&mut self, key: u64, share: Share) {
        let key = (share.group.clone(), key);
        self.net.cx.timers.start(Timer::Shares, self.net.cx.now + TICK);
        if share.run == Some(Run::Start) {
            let fence = self.fence_of(&key, &share);
            self.groups.keyed.fences.remove(&fence);
        }
        if self.is_fenced(&key, &share) || self.exceeds_backlog(&self.groups.keyed.inbound, &share) {
            return self.return_with_fence(&key, share, Word::Full);
        }
        self.groups.keyed.inbound.push(&key, share, self.net.cx.now + LAST_WAIT);
        self.serve_key(&key);
    }

    /// Gives out the waiting shares of a key, as far as its member has room.
    pub(super) fn serve_key(&mut self, key: &KeyId) {
        while let Some((place, head)) = self.groups.keyed.inbound.head(key).cloned() {
            let Some(&taker) = self.takers(&head).first() else {
                if self.reason_to_return(&head) != Word::Unwanted {
                    return self.return_key(key, Word::Gone);
                }
                self.groups.keyed.inbound.pop(key);
                self.return_share(head, Word::Unwanted);
                continue;
            };
            let Some(group) = self.groups.here.get_mut(&key.0) else { return };
            let queues = &mut self.groups.keyed.inbound;
            if !queues.may_send(key, taker) || !group.reserve(taker, place.sequence, key.1) {
                return;
            }
            let confirms = group.confirms(taker);
            let Some((share, run)) = queues.send(key, taker, self.net.cx.now) else { return };
            let ticket = share.ticket();
            self.give(taker, Share { run: confirms.then_some(run), ..share });
            if !confirms {
                self.settle_inbound(taker, &ticket);
            }
        }
    }

    /// The members of a group have changed, so its keys may belong to others.
    pub(super) fn rebalance(&mut self, group: &Arc<str>) {
        for key in self.groups.keyed.inbound.waiting_keys(group) {
            self.serve_key(&key);
        }
    }

    /// A member has finished with a share. Returns its key, if the share was awaited.
    pub(super) fn settle_inbound(&mut self, taker: Taker, ticket: &Ticket) -> Option<KeyId> {
        let settled = self.groups.keyed.inbound.settle(ticket.id, &ticket.group, taker, self.net.cx.now)?;
        if settled.run.is_some() {
            self.confirm(&settled.ticket);
        }
        Some(settled.key)
    }

    /// Takes back a share from a member. Returns it if it has no key or its key is no longer known.
    pub(super) fn requeue_inbound(&mut self, taker: Taker, word: Word, share: Share) -> Option<Share> {
        let queues = &mut self.groups.keyed.inbound;
        let (key, mut place, run) = match (queues.settle(share.id, &share.group, taker, self.net.cx.now), share.key) {
            (Some(InFlight { key, place, run, .. }), _) => (key, place, run),
            // The member has held it beyond the drain timeout, so it is older than all that wait.
            (None, Some(key)) => ((share.group.clone(), key), Place { sequence: 0, expires: self.net.cx.now }, None),
            (None, None) => return Some(share),
        };
        let is_client = matches!(taker, Taker::Client(_));
        if is_client {
            place.expires = self.net.cx.now + LAST_WAIT;
        }
        let share = Share { key: Some(key.1), run, ..share };
        let is_fenced = self.is_fenced(&key, &share);
        self.groups.keyed.inbound.insert(&key, place, share);
        self.net.cx.timers.start(Timer::Shares, self.net.cx.now + TICK);
        if is_fenced {
            self.return_key(&key, Word::Gone);
        } else if word == Word::Unwanted {
            self.serve_key(&key);
        } else if !is_client {
            self.groups.keyed.inbound.recall(&key);
        }
        None
    }

    /// Tells the sender of a share that it no longer holds its key.
    pub(super) fn confirm(&mut self, ticket: &Ticket) {
        if self.net.interest.uplink.is_some() {
            self.net.interest.send_control_to_parent(ticket.to_bytes(), &mut self.net.cx);
        } else if ticket.chooser == self.net.cx.identity.id {
            self.on_confirmation(ticket.chooser, ticket);
        } else {
            self.net.router.send_control(smallvec![ticket.chooser], ticket.to_bytes(), &mut self.net.cx);
        }
    }

    /// Returns all waiting shares of a key to their senders.
    fn return_key(&mut self, key: &KeyId, word: Word) {
        let shares: Vec<Share> = std::iter::from_fn(|| self.groups.keyed.inbound.pop(key)).collect();
        for share in shares {
            self.return_with_fence(key, share, word);
        }
    }

    fn return_with_fence(&mut self, key: &KeyId, share: Share, word: Word) {
        if share.run.is_some() {
            let fence = self.fence_of(key, &share);
            self.groups.keyed.fences.insert(fence, self.net.cx.now + DRAIN_TIMEOUT);
        }
        self.return_share(share, word);
    }

    fn is_fenced(&self, key: &KeyId, share: &Share) -> bool {
        share.run.is_some() && self.groups.keyed.fences.contains_key(&self.fence_of(key, share))
    }

    /// A leaf broker gets the shares of all choosers from one sender, its parent.
    fn fence_of(&self, key: &KeyId, share: &Share) -> (KeyId, BrokerId) {
        (key.clone(), if self.net.interest.uplink.is_some() { self.net.cx.identity.id } else { share.chooser })
    }

    /// Applies all timeouts. Returns whether another tick is needed.
    pub(super) fn tick_keyed(&mut self) -> bool {
        self.tick_inbound();
        self.tick_outbound();
        let Keyed { outbound, inbound, fences, .. } = &self.groups.keyed;
        !(outbound.is_empty() && inbound.is_empty() && fences.is_empty())
    }

    fn tick_inbound(&mut self) {
        let now = self.net.cx.now;
        self.groups.keyed.fences.retain(|_, until| *until > now);
        let (abandoned, resumed) = self.groups.keyed.inbound.tick(now, |taker| match taker {
            Taker::Client(_) => true,
            Taker::Leaf(link) => self.net.interest.leaves.that_asks(link).is_some(),
        });
        for in_flight in abandoned.iter().filter(|in_flight| in_flight.run.is_some()) {
            self.confirm(&in_flight.ticket);
        }
        for key in self.groups.keyed.inbound.expired_keys(now) {
            self.return_key(&key, Word::Full);
        }
        for key in resumed {
            self.serve_key(&key);
        }
        for (name, group) in &mut self.groups.here {
            let inbound = &self.groups.keyed.inbound;
            group.retain_blocked(|sequence, key| {
                inbound.head(&(name.clone(), key)).is_some_and(|(place, _)| place.sequence == sequence)
            });
        }
    }

    fn tick_outbound(&mut self) {
        let (now, own, topology) = (self.net.cx.now, self.net.cx.identity.id, self.net.router.topology());
        self.groups.keyed.outbound.tick(now, |broker| broker == own || topology.route(broker).is_some());
        for key in self.groups.keyed.outbound.expired_keys(now) {
            while let Some(share) = self.groups.keyed.outbound.pop_expired(&key, now) {
                self.lose(&share);
            }
        }
        for (holder, probe) in self.groups.keyed.outbound.due_probes(now) {
            if holder != own {
                self.net.router.send_control(smallvec![holder], probe.to_bytes(), &mut self.net.cx);
            }
        }
        for key in self.groups.keyed.outbound.idle_keys() {
            self.dispatch_key(&key);
        }
    }
}
