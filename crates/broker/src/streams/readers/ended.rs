//! What a core broker knows of the reliable runs that have ended. Their events can no longer be fetched, so the feed of
//! a leaf that was behind gets a gap from this broker instead.

use super::Readers;
use crate::envelope::{PositionKind, RosterEntry, RosterState, Stream, is_same_run};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::sources::Sources;
use crate::{BrokerId, Position, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// The ends that this run of the broker has seen.
#[derive(Debug, Default)]
pub(super) struct Ends {
    /// For each source, the position after its last run with events, and the time of that end.
    latest: BTreeMap<BrokerId, (Position, Time)>,
    /// The sources with an end of which the feeds have yet to learn.
    unannounced: Vec<BrokerId>,
}

impl Ends {
    pub(super) fn forget(&mut self, source: BrokerId) {
        self.latest.remove(&source);
    }
}

/// The end of one or several runs that have had events.
#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    /// The start of a later run.
    pub(crate) next: Position,
    /// The least time since their last event.
    pub(crate) age: Duration,
}

fn after_run(at: Position) -> Position {
    Position::start_of(at.incarnation.saturating_add(1))
}

impl Readers {
    /// Records that a run of a source has ended. If it has had events, `end` has the start of a later run and the time.
    pub(super) fn note_end(&mut self, source: BrokerId, end: Option<(Position, Time)>) {
        self.ends.latest.extend(end.map(|end| (source, end)));
        self.ends.unannounced.push(source);
    }

    /// Records the end that a gap in reliable events shows, unless the source still serves that run.
    pub(crate) fn note_end_of_gap(&mut self, source: BrokerId, [after, until]: [Position; 2], latest: Time) {
        let prompt = self.cursors.get(&(source, Stream::Reliable)).map(|it| it.prompt).unwrap_or_default();
        if !until.is_entry() && after < until {
            self.note_end(source, Some((until, latest)));
        } else if until.is_entry() && !(prompt.is_entry() && prompt.incarnation == until.incarnation) {
            self.note_end(source, Some((after_run(until), latest)));
        }
    }

    #[inline]
    pub(crate) fn has_new_ends(&self) -> bool {
        !self.ends.unannounced.is_empty()
    }

    pub(crate) fn take_new_ends(&mut self) -> Vec<BrokerId> {
        std::mem::take(&mut self.ends.unannounced)
    }

    /// The sources that have or have had reliable events.
    pub(crate) fn reliable_sources(&self, sources: &Sources, journal: &Journal, net: &Network) -> Vec<BrokerId> {
        let own = sources.serves(net.cx.own_stream(Stream::Reliable)).then_some(net.cx.identity.id);
        let entries = journal.ledger().roster.values().map(|it| &it.entry);
        let listed = entries.filter(|it| listed_run(it).is_some() || it.declared_run().is_some()).map(|it| it.id);
        own.into_iter()
            .chain(self.reliable.iter().copied())
            .chain(listed)
            .chain(journal.sources_of_ended_runs())
            .collect()
    }

    /// The run of a source's reliable stream that has been offered to this broker, and has not ended here.
    pub(crate) fn open_run(&self, source: BrokerId, sources: &Sources, net: &Network) -> Option<u64> {
        let origin = (source, Stream::Reliable);
        if source == net.cx.identity.id {
            return sources.serves(origin).then_some(net.cx.identity.incarnation);
        }
        self.cursors.get(&origin).map(|it| it.prompt).filter(Position::is_entry).map(|it| it.incarnation)
    }

    /// The start of the next run, if a reader at this position has reached the goodbye of its own.
    pub(crate) fn after_goodbye(&self, source: BrokerId, at: Position, journal: &Journal) -> Option<Position> {
        let read = self.cursors.get(&(source, Stream::Reliable)).and_then(|it| it.ending).map(|it| it.last);
        let listed = journal.roster_record(source).and_then(|it| listed_run(&it.entry)).map(|[_, end]| end);
        let mut heads = read.into_iter().chain(listed).filter(Position::is_entry);
        heads.find(|head| at.is_entry() && is_same_run(at, *head) && at >= *head).map(after_run)
    }

    /// The last end of a source's runs with events.
    pub(crate) fn last_end(&self, source: BrokerId, journal: &Journal, net: &Network) -> Option<End> {
        let cx = &net.cx;
        let seen = self.ends.latest.get(&source).map(|&(next, at)| End { next, age: cx.now.since(at) });
        let ended = journal.ended_run(source, cx).map(|run| End { next: run.next(), age: run.age });
        // A goodbye does not end a run for the roster if a marker reports that.
        let listed = journal.roster_record(source).and_then(|record| {
            let head = last_head(&record.entry)?;
            // A later run may be the first sign of that end.
            let is_last_run = record.entry.incarnation == head.incarnation;
            let age = if is_last_run { record.age(cx) } else { record.known_for(cx) };
            Some(End { next: after_run(head), age })
        });
        // Of two equal ones, this takes the last.
        listed.into_iter().chain(ended).chain(seen).max_by_key(|it| it.next)
    }

    /// Whether an absent source has declared a stream, and a reader at this position has not passed that run.
    pub(crate) fn lacks_declared_run(&self, source: BrokerId, at: Position, journal: &Journal, net: &Network) -> bool {
        let record =
            journal.roster_record(source).filter(|it| !it.is_online(net) && it.entry.final_goodbye().is_none());
        record.is_some_and(|it| {
            it.entry.declared_run() == Some(it.entry.incarnation) && at.incarnation <= it.entry.incarnation
        })
    }

    /// The end of the run that includes an entry, if it is known to be over although no later one has been offered.
    pub(crate) fn end_of_run(&self, source: BrokerId, at: Position, journal: &Journal, net: &Network) -> Option<End> {
        let cx = &net.cx;
        if let Some(end) = self.last_end(source, journal, net).filter(|end| at < end.next) {
            return Some(end);
        }
        let record = journal.roster_record(source);
        let has_ended = match record {
            _ if source == cx.identity.id => true,
            // A restarted source may be about to offer a stream, with the scope of its gap.
            Some(it) if at.incarnation < it.entry.incarnation => it.known_for(cx) >= cx.config.grace,
            // An earlier run shows a reset only while it lasts. Otherwise the entry may be older than the position.
            Some(it) if it.entry.incarnation < at.incarnation => {
                let routed = net.router.topology().incarnation(source).unwrap_or(it.entry.incarnation);
                it.is_online(net) && routed != at.incarnation && it.known_for(cx) >= cx.config.grace
            }
            Some(it) => it.entry.state == RosterState::Stopped,
            None => false,
        };
        has_ended.then_some(End { next: after_run(at), age: Duration::ZERO })
    }
}

/// The positions that enclose the latest run that the roster shows to have ended with reliable events.
fn listed_run(entry: &RosterEntry) -> Option<[Position; 2]> {
    last_head(entry).map(|head| [Position::start_of(head.incarnation), head]).into_iter().chain(entry.ended_run()).max()
}

/// The last reliable event before a goodbye.
fn last_head(entry: &RosterEntry) -> Option<Position> {
    entry.goodbye.map(|it| it.heads[Stream::Reliable as usize]).filter(Position::is_entry)
}
