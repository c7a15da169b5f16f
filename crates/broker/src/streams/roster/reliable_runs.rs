//! The last run with reliable events of each broker, for the readers that have never heard of its stream.
//!
//! 1. An entry has the end of that run, or its start while the run has only declared its stream. The run before such
//!    a declaration stays in the entry as a goodbye.
//! 2. A broker with a log stores its goodbye. The later entries of a core broker have it, and a leaf repeats it on each
//!    path. Its hub accepts that only for the run that was the last in its roster or a later one, whose end is news.
//! 3. The journal keeps the time of that end, and neighbours exchange it with the entry. An end is **news** if this
//!    broker has had an entry without it, or if a subscription here can be older.
//! 4. An end is news again after a restart if the stored cursor has not entered that run. The gap may not have been due yet.

use super::{Roster, is_kept, own_entry, revise, send_to_hub, signal};
use crate::context::Context;
use crate::envelope::{EndedRun, Goodbye, PositionKind, RosterEntry, RosterMessage, RosterState, Stream, printable};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::streams::shared::core_of;
use crate::streams::sources::Sources;
use crate::{BrokerId, Position};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct ReliableRuns {
    /// For each leaf that has returned here, the first of its earlier runs whose goodbye may be missing.
    unended: BTreeMap<BrokerId, u64>,
    /// The run of this broker in whose reliable stream a leaf has a position.
    pub(super) known_to_leaf: Option<u64>,
    /// The ended runs that have become known during the current input.
    ends: Vec<NewEnd>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct NewEnd {
    pub(crate) source: BrokerId,
    pub(crate) run: EndedRun,
    /// Whether it is news for the subscriptions of this broker. Those of its leaves can be older.
    pub(crate) is_news: bool,
}

/// Introduces this leaf to its hub.
pub(crate) fn say_hello(sources: &Sources, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
    let own = journal.roster_record(net.cx.identity.id).map(|it| &it.entry);
    let goodbye = own.and_then(|it| it.goodbye.filter(|goodbye| goodbye.incarnation == it.reliable_end.incarnation));
    // The hub would take any other goodbye for that of this run.
    if let Some(goodbye) = goodbye.filter(|it| it.incarnation < net.cx.identity.incarnation) {
        send_to_hub(RosterMessage::Goodbye(goodbye), pacer, net);
    }
    send_to_hub(hello(sources, journal, &net.cx), pacer, net);
}

/// Sends the hub the declaration of this leaf, if it has made one. The offer follows in the same lane, so its echo shows
/// that the hub has both.
pub(crate) fn declare_to_hub(sources: &Sources, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
    if sources.has_declared(&net.cx) && net.interest.has_path_to_core() {
        let message = signal(hello(sources, journal, &net.cx));
        pacer.send_message(core_of(net), net.cx.own_stream(Stream::Reliable), &message, net);
    }
}

fn hello(sources: &Sources, journal: &Journal, cx: &Context) -> RosterMessage {
    let name = printable(&cx.config.name);
    RosterMessage::Hello { name, has_log: journal.has_log(), has_declared: sources.has_declared(cx) }
}

impl ReliableRuns {
    pub(super) fn has_ends(&self) -> bool {
        !self.ends.is_empty()
    }
}

impl Roster {
    /// Enters the declaration of this run's reliable stream, or lets the hub do that.
    pub(crate) fn declare(&mut self, sources: &Sources, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        if is_kept(&net.cx) {
            let reliable_end = Position::start_of(net.cx.identity.incarnation);
            let entry = RosterEntry { reliable_end, ..own_entry(RosterState::Connected, journal, net) };
            self.put(entry, None, journal, net);
        } else {
            declare_to_hub(sources, pacer, journal, net);
            self.backlog.on_hello(sources, pacer, net);
        }
    }

    /// Whether a leaf has a position in the reliable stream of this run.
    pub(crate) fn is_stream_known_to_leaf(&self, cx: &Context) -> bool {
        self.reliable_runs.known_to_leaf == Some(cx.identity.incarnation)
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

    /// Applies rule 3 to the ended run that a neighbour has sent.
    pub(super) fn merge_ended_run(
        &mut self,
        from: BrokerId,
        (source, run): (BrokerId, EndedRun),
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let cx = &net.cx;
        match journal.ended_run(source, cx).map(|it| it.incarnation().cmp(&run.incarnation())) {
            Some(Ordering::Greater) => {}
            Some(Ordering::Equal) => journal.note_ended_run(source, run, cx),
            Some(Ordering::Less) | None => {
                let was_unended =
                    journal.roster_record(source).is_some_and(|it| it.entry.incarnation <= run.incarnation());
                let is_news = was_unended || may_precede(run, journal, cx);
                self.add_end(NewEnd { source, run, is_news }, Some(from), journal, net);
            }
        }
    }

    /// Stores the ended run of an outdated entry, if the author of the current one was cut off from it.
    pub(super) fn keep_ended_run_of(&mut self, outdated: &RosterEntry, journal: &mut Journal, net: &mut Network) {
        let Some(record) = journal.roster_record(outdated.id) else { return };
        let mut entry = RosterEntry { age: record.age(&net.cx), ..record.entry.clone() };
        entry.inherit_reliable_end(outdated);
        if entry.ended_run().map(|[start, _]| start) > record.entry.ended_run().map(|[start, _]| start) {
            self.put(entry, None, journal, net);
        }
    }

    /// Applies rule 3 to an entry that is about to be stored, if it shows an end of which no neighbour has sent the time.
    pub(super) fn note_reliable_run(&mut self, entry: &RosterEntry, journal: &mut Journal, net: &mut Network) {
        let (source, cx) = (entry.id, &net.cx);
        let known = journal.ended_run(source, cx);
        if let Some(known) = known {
            // The next entry may no longer show it.
            journal.note_ended_run(source, known, cx);
        }
        let before = journal.roster_record(source);
        let is_new = |between: &[Position; 2]| {
            // A source that was reset can have gone back to lower incarnations.
            known.is_none_or(|it| {
                it.between[0] < between[0] || entry.incarnation < it.incarnation() && it.between != *between
            }) && before.is_none_or(|it| it.entry.ended_run() != Some(*between))
        };
        let Some(between) = entry.ended_run().filter(is_new) else { return };
        let is_absent = entry.state == RosterState::Stopped;
        // Without an earlier entry, nothing limits the age of a run that a later one has followed.
        let age = match before {
            _ if is_absent && entry.incarnation == between[0].incarnation => entry.age,
            None => cx.now.since(cx.started_at),
            Some(_) => Duration::ZERO,
        };
        let run = EndedRun { between, age };
        let is_news = match before {
            None => is_absent && may_precede(run, journal, cx),
            // A core broker keeps its marker for a reader that was down, so only a later end can be unreported.
            Some(before) => {
                is_absent || entry.is_leaf() || before.known_for(cx) < journal.first_contact_span(Stream::Reliable, cx)
            }
        };
        self.add_end(NewEnd { source, run, is_news }, None, journal, net);
    }

    /// Records an end for the readers, and for the neighbours but the one that it came from.
    fn add_end(&mut self, end: NewEnd, from: Option<BrokerId>, journal: &mut Journal, net: &mut Network) {
        let NewEnd { source, run, is_news } = end;
        if is_news && source != net.cx.identity.id && !journal.ledger().subscriptions.is_empty() {
            // A crash can keep the entry and lose the gap that follows it. See rule 4.
            journal.store_new_stream((source, Stream::Reliable), run.between[0], &mut net.cx);
        }
        journal.note_ended_run(source, run, &net.cx);
        self.reliable_runs.ends.push(end);
        self.exchange.queue(source, from, journal, net);
    }

    /// Handles a leaf's position in the reliable stream of this hub. It may be the only evidence of its run.
    pub(crate) fn on_witness_of_own_run(&mut self, at: Position, journal: &mut Journal, net: &mut Network) {
        let (source, cx) = (net.cx.identity.id, &net.cx);
        let is_unknown = journal.ended_run(source, cx).is_none_or(|it| it.incarnation() < at.incarnation);
        if at.is_entry() && at.incarnation == cx.identity.incarnation {
            self.reliable_runs.known_to_leaf = Some(at.incarnation);
        } else if at.is_entry() && at.incarnation < cx.first_incarnation && is_unknown {
            let between = [at.incarnation, at.incarnation + 1].map(Position::start_of);
            let run = EndedRun { between, age: cx.now.since(cx.started_at) };
            self.add_end(NewEnd { source, run, is_news: false }, None, journal, net);
        }
    }

    /// Applies rule 4 at the start of a core broker.
    pub(super) fn recall_unread_runs(&mut self, journal: &Journal, cx: &Context) {
        let stored = journal.ledger().offsets.iter().filter(|((_, stream), _)| *stream == Stream::Reliable);
        for (&(source, _), &at) in stored.filter(|(_, at)| !at.is_entry()) {
            let run = journal.ended_run(source, cx).filter(|run| at <= run.between[0]);
            self.reliable_runs.ends.extend(run.map(|run| NewEnd { source, run, is_news: true }));
        }
    }

    pub(crate) fn take_new_ends(&mut self) -> Vec<NewEnd> {
        std::mem::take(&mut self.reliable_runs.ends)
    }
}

/// Whether a subscription of this broker may be older than the end of a run.
fn may_precede(run: EndedRun, journal: &Journal, cx: &Context) -> bool {
    run.age < journal.subscribed_since(cx) + cx.pauses.paused_since(cx.started_at)
        || journal.has_subscriptions_from_earlier_runs(cx) && journal.has_unmeasured_downtime(cx)
}

/// Tells the hub that this leaf has a position in its reliable stream.
pub(crate) fn confirm_stream_of_hub(incarnation: u64, pacer: &mut Pacer, net: &mut Network) {
    send_to_hub(RosterMessage::KnowsStream { incarnation }, pacer, net);
}
