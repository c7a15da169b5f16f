//! Sends the changes of the roster to the neighbouring core brokers, one acknowledged batch at a time.
//!
//! A new neighbour gets all entries. It first gets a [statement](crate::streams::statements), which it
//! acknowledges. Nothing is sent while the roster is empty.
//!
//! A change about a leaf travels only on a [forest](super::forest). A quiet link holds its changes until it joins the
//! forest, so the brokers need not agree on that at any moment. The entries about core brokers use all links, because
//! they decide the members.

use super::forest::quiet_neighbours;
use super::{is_kept, send, signal};
use crate::common::Backoff;
use crate::context::{Context, Timer};
use crate::envelope::{PositionKind, Profile, RosterEntry, RosterMessage, Stream};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::streams::statements::state_to_peer;
use crate::{BrokerId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most entries in one message.
pub(super) const BATCH_SIZE: usize = 32;
/// Changes are collected for this long.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// The number of a batch that is not repeated.
pub(super) const UNNUMBERED: u64 = 0;

#[derive(Debug, Default)]
pub(crate) struct Exchange {
    neighbours: BTreeMap<BrokerId, Neighbour>,
    last_batch: u64,
    /// Whether a neighbour has acknowledged this broker's entry since its last change.
    pub(super) is_own_entry_known: bool,
    /// The neighbours behind quiet links, unless the forest has to be computed again.
    quiet: Option<BTreeSet<BrokerId>>,
}

#[derive(Debug, Default)]
struct Neighbour {
    /// Whether it has acknowledged a statement.
    has_answered: bool,
    /// Whether it waits for the first batch, which shows it that its own roster is current.
    awaits_first_batch: bool,
    /// The brokers whose entries it may lack, apart from those in flight.
    unsent: BTreeSet<BrokerId>,
    /// Further such brokers, whose entries wait while the link is quiet.
    held: BTreeSet<BrokerId>,
    /// The unacknowledged batch.
    in_flight: Batch,
    retry: Backoff,
    retry_at: Time,
}

#[derive(Debug, Default)]
struct Batch {
    number: u64,
    brokers: Vec<BrokerId>,
}

impl Neighbour {
    fn has_work(&self) -> bool {
        !(self.unsent.is_empty() && self.in_flight.brokers.is_empty())
    }

    fn schedule(&self, id: BrokerId, cx: &mut Context) {
        if self.has_work() {
            cx.timers.start(Timer::SendRoster(id), self.retry_at.max(cx.now + BATCH_DELAY));
        }
    }
}

fn current_entries(brokers: &[BrokerId], journal: &Journal, net: &Network) -> Vec<RosterEntry> {
    let records = brokers.iter().filter_map(|broker| journal.roster_record(*broker));
    let aged = records.map(|it| (it, if it.is_online(net) { Duration::ZERO } else { it.age(&net.cx) }));
    aged.map(|(record, age)| RosterEntry { age, ..record.entry.clone() }).collect()
}

/// The message with the current state of some brokers.
fn batch_of(batch: u64, brokers: &[BrokerId], to: BrokerId, journal: &Journal, net: &Network) -> RosterMessage {
    RosterMessage::Entries {
        batch,
        entries: current_entries(brokers, journal, net),
        profiles: profiles_for(to, brokers, journal, net),
        ended_runs: brokers.iter().filter_map(|id| Some((*id, journal.ended_run(*id, &net.cx)?))).collect(),
    }
}

/// The profiles for a neighbour. A restricted one does not learn the rights of others.
fn profiles_for(to: BrokerId, brokers: &[BrokerId], journal: &Journal, net: &Network) -> Vec<(BrokerId, Profile)> {
    let brokers = brokers.iter().filter(|_| !net.interest.is_restricted(to));
    brokers.filter_map(|id| Some((*id, journal.profile(*id)?.clone()))).collect()
}

impl Exchange {
    /// Starts afresh with the broker at the other end of a new link.
    pub(crate) fn on_link_up(&mut self, id: BrokerId, journal: &Journal, cx: &mut Context) {
        let ledger = journal.ledger();
        let unsent: BTreeSet<BrokerId> = ledger.roster.keys().chain(ledger.notes.profiles.keys()).copied().collect();
        if is_kept(cx) && !unsent.is_empty() {
            cx.timers.set(Timer::SendRoster(id), Some(cx.now + BATCH_DELAY));
            self.neighbours.insert(id, Neighbour { unsent, awaits_first_batch: true, ..Neighbour::default() });
        }
    }

    pub(super) fn queue(&mut self, broker: BrokerId, except: Option<BrokerId>, journal: &Journal, net: &mut Network) {
        let is_core = journal.roster_record(broker).is_some_and(|it| !it.entry.is_leaf());
        if is_core {
            self.on_forest_changed(&mut net.cx);
        }
        self.is_own_entry_known &= broker != net.cx.identity.id;
        let linked: BTreeSet<BrokerId> = net.router.neighbours().collect();
        self.neighbours.retain(|id, _| linked.contains(id));
        for id in linked.into_iter().filter(|id| Some(*id) != except) {
            let neighbour = self.neighbours.entry(id).or_default();
            if !is_core && self.quiet.get_or_insert_with(|| quiet_neighbours(journal, net)).contains(&id) {
                neighbour.held.insert(broker);
            } else {
                neighbour.unsent.insert(broker);
                neighbour.schedule(id, &mut net.cx);
            }
        }
    }

    /// Notes that a link or a member may have come or gone.
    pub(crate) fn on_forest_changed(&mut self, cx: &mut Context) {
        if self.quiet.take().is_some() {
            cx.timers.start(Timer::ReviewForest, cx.now + BATCH_DELAY);
        }
    }

    /// Sends the changes that were held for the links which have joined the forest.
    pub(crate) fn review_forest(&mut self, journal: &Journal, net: &mut Network) {
        let quiet = self.quiet.get_or_insert_with(|| quiet_neighbours(journal, net));
        for (&id, neighbour) in self.neighbours.iter_mut().filter(|(id, _)| !quiet.contains(id)) {
            neighbour.unsent.append(&mut neighbour.held);
            neighbour.schedule(id, &mut net.cx);
        }
    }

    /// Notes that a neighbour has a broker's current entry.
    pub(super) fn note_known(&mut self, by: BrokerId, broker: BrokerId) {
        if let Some(neighbour) = self.neighbours.get_mut(&by).filter(|it| !it.awaits_first_batch) {
            neighbour.unsent.remove(&broker);
            neighbour.held.remove(&broker);
        }
    }

    pub(crate) fn on_statement(&mut self, from: BrokerId, pacer: &mut Pacer, net: &mut Network) {
        if is_kept(&net.cx) && net.router.neighbours().any(|it| it == from) {
            send(from, RosterMessage::Ack { batch: UNNUMBERED }, pacer, net);
            self.on_ack(from, UNNUMBERED, &mut net.cx);
        }
    }

    pub(super) fn on_ack(&mut self, from: BrokerId, batch: u64, cx: &mut Context) {
        let Some(neighbour) = self.neighbours.get_mut(&from).filter(|it| it.in_flight.number == batch) else { return };
        let Neighbour { unsent, held, in_flight, awaits_first_batch, .. } = std::mem::take(neighbour);
        self.is_own_entry_known |= in_flight.brokers.contains(&cx.identity.id) && !unsent.contains(&cx.identity.id);
        *neighbour = Neighbour { has_answered: true, awaits_first_batch, unsent, held, ..Default::default() };
        cx.timers.set(Timer::SendRoster(from), None);
        neighbour.schedule(from, cx);
    }

    /// Sends or repeats a statement or a batch.
    pub(crate) fn on_send_due(&mut self, to: BrokerId, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        if !net.router.neighbours().any(|it| it == to) {
            self.neighbours.remove(&to);
        }
        let Some(neighbour) = self.neighbours.get_mut(&to).filter(|it| it.has_work()) else { return };
        if neighbour.has_answered {
            if neighbour.in_flight.brokers.is_empty() {
                self.last_batch += 1;
                neighbour.awaits_first_batch = false;
                let next = std::iter::from_fn(|| neighbour.unsent.pop_first()).take(BATCH_SIZE);
                neighbour.in_flight = Batch { number: self.last_batch, brokers: next.collect() };
            }
            let batch = batch_of(neighbour.in_flight.number, &neighbour.in_flight.brokers, to, journal, net);
            send(to, batch, pacer, net);
        } else {
            state_to_peer(to, pacer, net);
        }
        neighbour.retry_at = net.cx.now + net.retry_delay(to, neighbour.retry.advance());
        neighbour.schedule(to, &mut net.cx);
    }

    /// Sends the unsent entries, and this broker's last one. The readers of its streams get that directly, so that it
    /// precedes the end of their routes.
    pub(super) fn send_last(&self, own: RosterEntry, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        let has_answered =
            |it: &BrokerId| self.neighbours.get(it).is_some_and(|it| it.has_answered) || net.is_confirmed(*it);
        for to in net.router.topology().reachable().filter(has_answered).collect::<Vec<_>>() {
            let unsent: Vec<_> = self.neighbours.get(&to).into_iter().flat_map(|it| &it.unsent).copied().collect();
            for brokers in unsent.chunks(BATCH_SIZE) {
                send(to, batch_of(UNNUMBERED, brokers, to, journal, net), pacer, net);
            }
            let last = RosterMessage::Entries {
                batch: UNNUMBERED,
                entries: vec![own.clone()],
                profiles: Vec::new(),
                ended_runs: Vec::new(),
            };
            if own.goodbye.is_some_and(|it| it.heads[Stream::Reliable as usize].is_entry()) {
                // The prompt of the next run follows the reliable events, and must not overtake their goodbye.
                pacer.send_message(to, net.cx.own_stream(Stream::Reliable), &signal(last.clone()), net);
            }
            send(to, last, pacer, net);
        }
    }

    /// Sends a profile ahead of its batch, which repeats it.
    pub(super) fn send_profile(&self, leaf: BrokerId, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        for (&to, _) in self.neighbours.iter().filter(|(_, it)| it.has_answered) {
            let profiles = profiles_for(to, &[leaf], journal, net);
            send(
                to,
                RosterMessage::Entries { batch: UNNUMBERED, entries: Vec::new(), profiles, ended_runs: Vec::new() },
                pacer,
                net,
            );
        }
    }
}
