//! The roster: the core brokers' shared list of all brokers, and of whether each is connected, stopped or retired.
//!
//! 1. A core broker writes the entries about itself and about the leaves whose **hub** it is. Any core broker may retire
//!    an absent one. Of two entries, the one with the higher revision wins.
//! 2. A core broker corrects an entry that contradicts its own links, so a broker that returns is online again.
//! 3. Neighbouring core brokers [exchange] their changes. Leaves get none.
//! 4. A clean stop sends a **goodbye** with the final positions. It is not acknowledged: without it, the broker is
//!    merely overdue.
//! 5. A leaf has a duplicate key if it still answers after another incarnation has used that key.
//! 6. The [profile](profiles) of a leaf travels with its entry.
//! 7. An entry remembers the last [run with reliable events](reliable_runs).
//!
//! The [readers](super::readers) decide from the entries whether an absence is a gap.

mod backlog;
mod bounds;
mod exchange;
mod forest;
mod invariants;
mod listing;
mod profiles;
mod regions;
mod reliable_runs;
mod reports;
mod retirement;
mod sites;
mod standing;

pub(crate) use bounds::{concerns, gap_filter_on, state_bound};
pub(crate) use listing::Listing;
pub(crate) use reliable_runs::{NewEnd, confirm_stream_of_hub, declare_to_hub, say_hello};

use super::pacing::Pacer;
use super::shared::{core_of, is_archiving};
use crate::context::Context;
use crate::envelope::{
    Goodbye, PositionKind, Profile, PublishBound, Revision, RosterEntry, RosterMessage, RosterState, Signal, Stream,
    StreamMessage, printable,
};
use crate::journal::Journal;
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::{BrokerId, LinkId, Position, Problem, Time};
use backlog::BacklogReport;
use exchange::Exchange;
use reliable_runs::ReliableRuns;
use reports::Reports;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A duplicate key is reported for this long after its last sign.
const DUPLICATE_KEY_TIME: Duration = Duration::from_secs(600);

/// See the [module documentation](self). The journal has the entries.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// The incarnation of each leaf whose hub this broker is.
    leaves: BTreeMap<BrokerId, u64>,
    /// The time at which each duplicate key was last confirmed.
    duplicates: BTreeMap<BrokerId, Time>,
    pub(crate) exchange: Exchange,
    /// The brokers whose entries have changed during the current input, each with its previous entry.
    changes: Vec<(BrokerId, Option<RosterEntry>)>,
    /// The bounds that brokers had before the current input changed their entries or profiles.
    earlier_bounds: BTreeMap<BrokerId, PublishBound>,
    /// The leaves whose profiles the neighbours get at the end of the current input.
    urgent: BTreeSet<BrokerId>,
    /// The time of each broker's latest revocation, in seconds since 1970. The driver stores revocations and renewals.
    revoked: BTreeMap<BrokerId, u64>,
    /// The renewed invitations that the driver has for each leaf.
    renewed: BTreeMap<BrokerId, Vec<crate::LeafInvitation>>,
    pub(crate) backlog: BacklogReport,
    pub(crate) reports: Reports,
    reliable_runs: ReliableRuns,
}

/// Whether this broker keeps a roster.
fn is_kept(cx: &Context) -> bool {
    !cx.config.leaf
}

fn signal(message: RosterMessage) -> StreamMessage {
    StreamMessage::Signal(Signal::Roster(Box::new(message)))
}

fn send(to: BrokerId, message: RosterMessage, pacer: &mut Pacer, net: &mut Network) {
    pacer.send_message(to, net.cx.own_stream(Stream::Durable), &signal(message), net);
}

fn send_to_hub(message: RosterMessage, pacer: &mut Pacer, net: &mut Network) {
    if net.has_confirmed_path() {
        send(core_of(net), message, pacer, net);
    }
}

/// Sends a message to a leaf at or below a link.
fn send_down(link: LinkId, leaf: BrokerId, message: RosterMessage, net: &mut Network) {
    let leaves = &net.interest.leaves;
    let is_child = leaves.link_to(leaf) == Some(link);
    let is_confirmed = if is_child { leaves.is_confirmed(link) } else { net.is_confirmed(leaf) };
    if is_confirmed {
        let body = signal(message).to_bytes(Stream::Durable, Some(leaf));
        leaves.send_to_child(link, net.cx.next_control_id(), body, &mut net.cx);
    }
}

/// The next revision of a broker's entry.
fn revise(id: BrokerId, state: RosterState, incarnation: Option<u64>, journal: &Journal, cx: &Context) -> RosterEntry {
    let old = journal.roster_record(id).map_or_else(|| RosterEntry::new(id), |record| record.entry.clone());
    let incarnation = incarnation.unwrap_or(old.incarnation);
    let revision = Revision {
        incarnation: old.revision.incarnation.max(incarnation),
        number: old.revision.number.saturating_add(1),
        author: cx.identity.id.0,
    };
    // A restored broker may repeat the incarnation of its goodbye.
    let goodbye = old.goodbye.filter(|it| state != RosterState::Connected || it.incarnation < incarnation);
    RosterEntry { revision, state, incarnation, goodbye, age: Duration::ZERO, ..old }
}

fn own_entry(state: RosterState, journal: &Journal, net: &Network) -> RosterEntry {
    let cx = &net.cx;
    let entry = revise(cx.identity.id, state, Some(cx.identity.incarnation), journal, cx);
    RosterEntry {
        hub: entry.id,
        name: printable(&cx.config.name),
        is_transient: !journal.has_log(),
        is_archiving: is_archiving(journal, net),
        ..entry
    }
}

/// Tells an attached leaf that an earlier incarnation with its key tries to attach on another link.
pub(crate) fn check_key(link: LinkId, net: &mut Network) {
    let leaves = &net.interest.leaves;
    if let Some((leaf, other)) = leaves.incarnation_on(link)
        && let Some(held) = leaves.link_to(leaf)
        && let Some((_, incarnation)) = leaves.incarnation_on(held).filter(|(_, it)| *it > other)
    {
        send_down(held, leaf, RosterMessage::KeyUsed { incarnation }, net);
    }
}

/// Frees the names of a retired broker's sessions, here and at the leaves that it may have been below.
pub(crate) fn release_sessions(home: BrokerId, journal: &mut Journal, net: &mut Network) {
    journal.set_session_peer(home, None, &mut net.cx);
    if journal.forget_places_at(home, &mut net.cx) > 0 {
        for (link, leaf) in net.interest.leaves.interests().map(|(link, leaf, _)| (link, leaf)).collect::<Vec<_>>() {
            send_down(link, leaf, RosterMessage::Release(home), net);
        }
    }
}

impl Roster {
    /// Stores an entry, and passes it on to the neighbours but the one that it came from.
    fn put(&mut self, mut entry: RosterEntry, from: Option<BrokerId>, journal: &mut Journal, net: &mut Network) {
        let (id, before) = (entry.id, journal.roster_record(entry.id).map(|it| it.entry.clone()));
        if let Some(before) = &before {
            entry.inherit_reliable_end(before);
        }
        self.remember_bound(id, journal);
        self.note_reliable_run(&entry, journal, net);
        if journal.put_roster_entry(entry, &mut net.cx) {
            self.changes.push((id, before));
            self.reports.note_changed(id, &net.cx);
            self.exchange.queue(id, from, journal, net);
        }
    }

    #[inline]
    pub(crate) fn has_changes(&self) -> bool {
        !(self.changes.is_empty() && self.earlier_bounds.is_empty() && self.urgent.is_empty())
            || self.reliable_runs.has_ends()
    }

    pub(crate) fn send_urgent_profiles(&mut self, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        for leaf in std::mem::take(&mut self.urgent) {
            self.exchange.send_profile(leaf, pacer, journal, net);
        }
    }

    pub(crate) fn take_changes(&mut self) -> Vec<(BrokerId, Option<RosterEntry>)> {
        std::mem::take(&mut self.changes)
    }

    /// Announces this core broker, and ends the paths of its earlier run. One without a name needs no entry until it
    /// stops, because its link state shows that it is online.
    pub(crate) fn on_started(&mut self, journal: &mut Journal, net: &mut Network) {
        let own = net.cx.identity.id;
        if !is_kept(&net.cx) {
            return;
        }
        self.recall_unread_runs(journal, &net.cx);
        if !net.cx.config.name.is_empty() || journal.roster_record(own).is_some() {
            self.put(own_entry(RosterState::Connected, journal, net), None, journal, net);
        }
        let others = journal.ledger().roster.keys().filter(|it| **it != own && !self.leaves.contains_key(it));
        for leaf in others.copied().collect::<Vec<_>>() {
            self.disconnect(leaf, own, journal, net);
        }
    }

    /// Announces that this broker has begun or ceased to archive.
    pub(crate) fn on_archiving_changed(&mut self, journal: &mut Journal, net: &mut Network) {
        self.put(own_entry(RosterState::Connected, journal, net), None, journal, net);
    }

    /// Sends this broker's goodbye.
    pub(crate) fn say_goodbye(&self, goodbye: Goodbye, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        let mut entry = RosterEntry { goodbye: Some(goodbye), ..own_entry(RosterState::Stopped, journal, net) };
        // A marker reports the run itself, and spares the subscribers that its scope cannot concern.
        if !journal.has_marker() {
            entry.note_goodbye(goodbye);
        }
        if goodbye.heads[Stream::Reliable as usize].is_entry() {
            journal.store_own_goodbye(entry.clone(), &mut net.cx);
        }
        match is_kept(&net.cx) {
            true => self.exchange.send_last(entry, pacer, journal, net),
            false => send_to_hub(RosterMessage::Goodbye(goodbye), pacer, net),
        }
    }

    fn connect(&mut self, leaf: BrokerId, incarnation: u64, hub: BrokerId, journal: &mut Journal, net: &mut Network) {
        let entry = revise(leaf, RosterState::Connected, Some(incarnation), journal, &net.cx);
        self.put(RosterEntry { hub, ..entry }, None, journal, net);
    }

    /// Records that a leaf's path to a hub has ended, unless the leaf has stopped or has found another hub.
    fn disconnect(&mut self, leaf: BrokerId, hub: BrokerId, journal: &mut Journal, net: &mut Network) {
        if journal.roster_record(leaf).is_some_and(|it| (it.entry.state, it.entry.hub) == (RosterState::Connected, hub))
        {
            self.put(revise(leaf, RosterState::Disconnected, None, journal, &net.cx), None, journal, net);
        }
    }

    /// Handles a new path from a leaf to this broker. `earlier` is the link of its previous path, if that is still open.
    pub(crate) fn on_leaf_path(
        &mut self,
        (leaf, incarnation): (BrokerId, u64),
        earlier: Option<LinkId>,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if !is_kept(&net.cx) {
            return;
        }
        let known = self.leaves.insert(leaf, incarnation);
        if let Some((link, incarnation)) = earlier.zip(known.filter(|known| *known < incarnation)) {
            send_down(link, leaf, RosterMessage::KeyUsed { incarnation }, net);
        }
        if known != Some(incarnation) {
            self.note_missing_goodbye(leaf, incarnation, journal);
            self.connect(leaf, incarnation, net.cx.identity.id, journal, net);
        }
    }

    pub(crate) fn on_leaf_gone(&mut self, leaf: BrokerId, journal: &mut Journal, net: &mut Network) {
        if link_towards(leaf, net).is_none() && self.leaves.remove(&leaf).is_some() {
            self.disconnect(leaf, net.cx.identity.id, journal, net);
        }
    }

    /// Ends the retirement of a core broker that offers a stream. Its events can arrive long before its own entry.
    pub(crate) fn on_core_returned(
        &mut self,
        core: BrokerId,
        incarnation: u64,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if is_kept(&net.cx) && journal.is_retired(core) {
            // The revision stays in the earlier run, so that the broker's own entry wins.
            let revision = revise(core, RosterState::Connected, None, journal, &net.cx).revision;
            let entry = revise(core, RosterState::Connected, Some(incarnation), journal, &net.cx);
            self.put(RosterEntry { revision, ..entry }, None, journal, net);
        }
    }

    /// Retires a broker that has been absent for this long.
    pub(crate) fn retire(&mut self, broker: BrokerId, age: Duration, journal: &mut Journal, net: &mut Network) {
        if journal.is_retired(broker) {
            return;
        }
        let known = journal.roster_record(broker).map(|it| it.entry.incarnation);
        let incarnation = net.router.topology().incarnation(broker).max(known);
        let entry = revise(broker, RosterState::Retired, incarnation, journal, &net.cx);
        self.put(RosterEntry { age, ..entry }, None, journal, net);
    }

    /// Handles a message from above at a leaf broker.
    pub(crate) fn on_message_from_above(
        &mut self,
        message: RosterMessage,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        match message {
            RosterMessage::KeyUsed { incarnation } if incarnation == net.cx.identity.incarnation => {
                self.note_duplicate(net.cx.identity.id, &mut net.cx);
                send_to_hub(RosterMessage::DuplicateKey, pacer, net);
            }
            RosterMessage::Bound { source, bound } => journal.set_bound_from_parent(source, bound, &net.cx),
            RosterMessage::Release(home) if link_towards(home, net).is_none() => release_sessions(home, journal, net),
            _ => {}
        }
    }

    /// Handles a leaf's message at its hub.
    pub(crate) fn on_message_from_leaf(
        &mut self,
        leaf: BrokerId,
        message: RosterMessage,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let Some(&incarnation) = self.leaves.get(&leaf) else { return };
        let hub = net.cx.identity.id;
        match message {
            RosterMessage::Hello { name, has_log, has_declared } => {
                let entry = revise(leaf, RosterState::Connected, Some(incarnation), journal, &net.cx);
                let (name, is_transient) = (printable(&name), !has_log);
                let is_first = journal.roster_record(leaf).is_some_and(|it| it.entry.precedes_hello());
                let reliable_end = if has_declared { Position::start_of(incarnation) } else { entry.reliable_end };
                let has_changed = (&entry.name, entry.is_transient) != (&name, is_transient);
                if is_first || has_changed || reliable_end != entry.reliable_end {
                    self.put(RosterEntry { hub, name, is_transient, reliable_end, ..entry }, None, journal, net);
                }
                if journal.profile(leaf).is_some() {
                    self.set_backlog(leaf, 0, journal, net);
                }
            }
            RosterMessage::Backlog(events) => self.set_backlog(leaf, events, journal, net),
            RosterMessage::Goodbye(mut goodbye) if goodbye.incarnation >= incarnation => {
                self.leaves.remove(&leaf);
                self.confirm_bound(leaf, Position::start_of(goodbye.incarnation.saturating_add(1)), journal, net);
                let mut entry = revise(leaf, RosterState::Stopped, Some(goodbye.incarnation), journal, &net.cx);
                // An outdated copy of a hub's directory must not pass for the end of its hand-over.
                if let Some(earlier) = entry.goodbye.filter(|_| entry.is_archiving) {
                    let head = &mut goodbye.heads[Stream::Durable as usize];
                    *head = earlier.heads[Stream::Durable as usize].max(*head);
                }
                entry.note_goodbye(goodbye);
                self.put(RosterEntry { hub, ..entry }, None, journal, net);
            }
            RosterMessage::Goodbye(goodbye) => self.on_repeated_goodbye(leaf, goodbye, journal, net),
            RosterMessage::KnowsStream { incarnation } if incarnation == net.cx.identity.incarnation => {
                self.reliable_runs.known_to_leaf = Some(incarnation);
            }
            RosterMessage::DuplicateKey => {
                self.note_duplicate(leaf, &mut net.cx);
                if !journal.roster_record(leaf).is_some_and(|it| it.is_online(net)) {
                    self.connect(leaf, incarnation, hub, journal, net);
                }
            }
            _ => {}
        }
    }

    /// Handles a message from another core broker.
    pub(crate) fn on_message_from_core(
        &mut self,
        from: BrokerId,
        message: RosterMessage,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        match message {
            RosterMessage::Entries { batch, entries, mut profiles, mut ended_runs } if is_kept(&net.cx) => {
                if batch != exchange::UNNUMBERED {
                    send(from, RosterMessage::Ack { batch }, pacer, net);
                    journal.has_current_roster |= entries.len() < exchange::BATCH_SIZE;
                }
                // A restricted broker could narrow the bounds of others.
                profiles.retain(|_| !net.interest.is_restricted(from));
                for profile in &mut profiles {
                    profiles::sanitise(&mut profile.1);
                    self.merge_profile(from, profile, journal, net);
                }
                ended_runs.retain(|(id, run)| {
                    let entry = entries.iter().find(|it| it.id == *id && may_state(from, it, net));
                    entry.is_some_and(|it| run.incarnation() <= it.revision.incarnation)
                });
                for &ended in &ended_runs {
                    self.merge_ended_run(from, ended, journal, net);
                }
                for entry in entries {
                    let profile = profiles.iter().find(|(id, _)| *id == entry.id).map(|(_, profile)| profile);
                    let ended = ended_runs.iter().find(|(id, _)| *id == entry.id).map(|(_, run)| run.incarnation());
                    if ended == journal.ended_run(entry.id, &net.cx).map(|it| it.incarnation()) {
                        self.note_if_known(from, &entry, profile, journal);
                    }
                    self.merge(from, RosterEntry { name: printable(&entry.name), ..entry }, journal, net);
                }
            }
            RosterMessage::Ack { batch } => self.exchange.on_ack(from, batch, &mut net.cx),
            _ => net.cx.counters.strays += 1,
        }
    }

    /// Spares a neighbour an entry and a profile that it has sent itself.
    fn note_if_known(&mut self, by: BrokerId, entry: &RosterEntry, profile: Option<&Profile>, journal: &Journal) {
        let revision = journal.roster_record(entry.id).map(|it| it.entry.revision);
        if revision == Some(entry.revision) && journal.profile(entry.id) == profile {
            self.exchange.note_known(by, entry.id);
        }
    }

    fn merge(&mut self, from: BrokerId, mut entry: RosterEntry, journal: &mut Journal, net: &mut Network) {
        let RosterEntry { id, state, incarnation, revision, is_archiving: has_archive, .. } = entry;
        let (own, topology) = (net.cx.identity.id, net.router.topology());
        let known = journal.roster_record(id).map(|it| it.entry.revision);
        if !may_state(from, &entry, net) {
            return;
        } else if known >= Some(revision) {
            return self.keep_ended_run_of(&entry, journal, net);
        }
        // The entry must not release the names of a core broker that has returned.
        let running = topology.route(id).and(topology.incarnation(id));
        if let Some(running) = running.filter(|it| *it > incarnation || state == RosterState::Retired)
            && state != RosterState::Connected
        {
            (entry.state, entry.incarnation) = (RosterState::Connected, running);
            entry.goodbye.take_if(|it| it.incarnation >= running);
            entry.revision.number = revision.number.saturating_add(1);
        }
        let is_running = state == RosterState::Connected && incarnation == net.cx.identity.incarnation;
        let is_corrected = entry.revision != revision;
        self.put(entry, (!is_corrected).then_some(from), journal, net);
        match self.leaves.get(&id).copied() {
            _ if id == own && is_running && has_archive == is_archiving(journal, net) => {}
            _ if id == own => self.put(own_entry(RosterState::Connected, journal, net), None, journal, net),
            None => self.disconnect(id, own, journal, net),
            Some(attached) if matches!(state, RosterState::Disconnected | RosterState::Retired) => {
                self.connect(id, attached, own, journal, net);
            }
            // Either the link here is dead, or there are two leaves.
            Some(attached) => {
                if let Some(link) = link_towards(id, net).filter(|_| attached != incarnation) {
                    send_down(link, id, RosterMessage::KeyUsed { incarnation: attached }, net);
                }
            }
        }
    }

    fn note_duplicate(&mut self, leaf: BrokerId, cx: &mut Context) {
        let Roster { duplicates, leaves, .. } = self;
        duplicates.retain(|it, at| leaves.contains_key(it) || cx.now.since(*at) < DUPLICATE_KEY_TIME);
        if duplicates.insert(leaf, cx.now).is_none_or(|at| cx.now.since(at) >= DUPLICATE_KEY_TIME) {
            cx.out.push(Output::Warning(format!("two running leaves have the key of broker {leaf}")));
        }
    }

    fn has_duplicate_key(&self, leaf: BrokerId, journal: &Journal, net: &Network) -> bool {
        let is_also_elsewhere = || {
            let both = self.leaves.get(&leaf).zip(journal.roster_record(leaf));
            both.is_some_and(|(here, record)| record.entry.incarnation != *here && record.is_online(net))
        };
        self.duplicates.get(&leaf).is_some_and(|at| net.cx.now.since(*at) < DUPLICATE_KEY_TIME || is_also_elsewhere())
    }

    pub(crate) fn duplicate_key_problem(&self, journal: &Journal, net: &Network) -> Option<Problem> {
        let leaf = self.duplicates.keys().find(|leaf| self.has_duplicate_key(**leaf, journal, net))?;
        Some(Problem::new(
            "duplicate_key",
            format!("two running leaves have the key of broker {leaf}, so the events of one may not arrive"),
            "stop the copy, and start it with an empty data directory and a key of its own",
        ))
    }
}

/// Whether a neighbour may send an entry. A restricted broker speaks only for itself and its leaves.
fn may_state(from: BrokerId, entry: &RosterEntry, net: &Network) -> bool {
    let is_own_or_leaf = entry.id == from || net.router.topology().link_state(entry.id).is_none();
    !net.interest.is_restricted(from) || entry.hub == from && entry.state != RosterState::Retired && is_own_or_leaf
}

fn link_towards(leaf: BrokerId, net: &Network) -> Option<LinkId> {
    net.interest.leaves.link_to(leaf).or_else(|| net.interest.leaves.link_to_source(leaf))
}
