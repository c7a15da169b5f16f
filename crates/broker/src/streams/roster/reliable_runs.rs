//! The last run with reliable events of each broker, for the readers that have never heard of its stream.
//!
//! 1. An entry has the end of that run, or its start while the run has only declared its stream.
//! 2. A broker with a log stores its goodbye. The later entries of a core broker have it, and a leaf repeats it on each
//!    path. Its hub accepts that only for the run that was the last in its roster or a later one, whose end is news.
//! 3. An entry does not tell how long ago a broker that runs again has ended that run. The end is **news** only if this
//!    broker has had an entry without it.

use super::{Roster, is_kept, own_entry, revise, send_to_hub};
use crate::context::Context;
use crate::envelope::{Goodbye, PositionKind, RosterEntry, RosterMessage, RosterState, Stream, printable};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::streams::sources::Sources;
use crate::{BrokerId, Position};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct ReliableRuns {
    /// For each leaf that has returned here, the first of its earlier runs whose goodbye may be missing.
    unended: BTreeMap<BrokerId, u64>,
    /// The brokers whose ended runs have become news during the current input.
    news: BTreeSet<BrokerId>,
}

/// Introduces this leaf to its hub.
pub(crate) fn say_hello(sources: &Sources, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
    let own = journal.roster_record(net.cx.identity.id).map(|it| &it.entry);
    let goodbye = own.and_then(|it| it.goodbye.filter(|goodbye| goodbye.incarnation == it.reliable_end.incarnation));
    // The hub would take any other goodbye for that of this run.
    if let Some(goodbye) = goodbye.filter(|it| it.incarnation < net.cx.identity.incarnation) {
        send_to_hub(RosterMessage::Goodbye(goodbye), pacer, net);
    }
    let name = printable(&net.cx.config.name);
    let has_declared = sources.has_declared(&net.cx);
    send_to_hub(RosterMessage::Hello { name, has_log: journal.has_log(), has_declared }, pacer, net);
}

impl Roster {
    /// Enters the declaration of this run's reliable stream, or lets the hub do that.
    pub(crate) fn declare(&mut self, sources: &Sources, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        if is_kept(&net.cx) {
            let reliable_end = Position::start_of(net.cx.identity.incarnation);
            let entry = RosterEntry { reliable_end, ..own_entry(RosterState::Connected, journal, net) };
            self.put(entry, None, journal, net);
        } else {
            say_hello(sources, pacer, journal, net);
            self.backlog.on_hello(sources, pacer, net);
        }
    }

    /// Whether a neighbour has acknowledged the current entry of this core broker.
    pub(crate) fn is_own_entry_known(&self) -> bool {
        self.exchange.is_own_entry_known
    }

    /// Prepares for rule 2, before the entry of a leaf moves to a new incarnation.
    pub(super) fn note_missing_goodbye(&mut self, leaf: BrokerId, incarnation: u64, journal: &Journal) {
        let Some(entry) = journal.roster_record(leaf).map(|it| &it.entry) else { return };
        let unended = &mut self.reliable_runs.unended;
        if entry.incarnation < incarnation && !entry.is_transient {
            // The leaf may have had further runs at a hub that is cut off, whose entry will lose against the new one.
            unended.insert(leaf, entry.incarnation + u64::from(entry.final_goodbye().is_some()));
        }
        if unended.len() > journal.ledger().roster.len() {
            unended.retain(|leaf, _| journal.roster_record(*leaf).is_some());
        }
    }

    pub(super) fn on_repeated_goodbye(
        &mut self,
        leaf: BrokerId,
        goodbye: Goodbye,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if self.reliable_runs.unended.remove(&leaf).is_some_and(|first| first <= goodbye.incarnation) {
            let mut entry = revise(leaf, RosterState::Connected, None, journal, &net.cx);
            entry.note_goodbye(goodbye);
            self.put(entry, None, journal, net);
        }
    }

    /// Applies rule 3 to an entry that is about to be stored.
    pub(super) fn note_reliable_run(&mut self, entry: &RosterEntry, journal: &Journal, cx: &Context) {
        if entry.id == cx.identity.id {
            return;
        }
        let is_absent = entry.state == RosterState::Stopped;
        let span = journal.first_contact_span(Stream::Reliable, cx);
        let is_news = match journal.roster_record(entry.id) {
            None => is_absent && entry.age < journal.subscribed_since(cx),
            Some(before) if before.entry.ended_run() == entry.ended_run() => false,
            // A core broker keeps its marker for a reader that was down, so only a later end can be unreported.
            Some(before) => is_absent || entry.is_leaf() || before.known_for(cx) < span,
        };
        if is_news {
            self.reliable_runs.news.insert(entry.id);
        }
    }

    /// Whether the end of a broker's run has become news since the last call.
    pub(crate) fn take_ended_run(&mut self, broker: BrokerId) -> bool {
        self.reliable_runs.news.remove(&broker)
    }
}
