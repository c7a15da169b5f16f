//! The oracle's rule for the gaps that retention explains.
//!
//! A reader that follows a source moves past the events that it does not want. A deletion therefore explains its gap
//! only if it has taken an event that the reader's broker wants, or if that broker was away at the time.

use crate::World;
use enroute_filter::Event;
use enroute_types::{Gap, Position, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// A connected broker has moved past a deleted segment within this time. It exceeds the longest keep-alive interval.
const PASSING_TIME: Duration = Duration::from_secs(90);

/// The attempt of retention to delete the start of a log. A gap is reported before its entries are deleted.
#[derive(Debug)]
pub(crate) struct Deletion {
    source: usize,
    upto: Position,
    time: Time,
    /// The brokers that had a subscription at that time.
    followers: BTreeSet<usize>,
}

impl World {
    /// Records that retention deletes a log up to a position, or asks its broker for that.
    pub(crate) fn note_deletion(&mut self, source: usize, upto: Position) {
        let previous = self.oracle.gap_causes.deletions.iter().rfind(|it| it.source == source);
        if previous.is_some_and(|it| it.upto == upto && self.now < it.time + PASSING_TIME / 2) {
            return;
        }
        let followers = self.subscribed_brokers();
        self.oracle.gap_causes.deletions.push(Deletion { source, upto, time: self.now, followers });
    }

    /// Whether the retention of a source explains a gap at a broker.
    pub(super) fn is_explained_by_retention(&self, host: usize, source: usize, gap: Gap) -> bool {
        let is_in_range = |it: &&Deletion| it.source == source && Position::from(gap.after) < it.upto;
        let deletions = self.oracle.gap_causes.deletions.iter().filter(is_in_range);
        let Some(upto) = deletions.clone().map(|it| it.upto).max() else { return false };
        let events = self.oracle.reliable.publications.values().filter(|it| it.host == source && it.is_durable);
        // An event without a receipt has no known position.
        let mut deleted = events.filter(|it| it.id.is_none_or(|id| it.is_in(&gap) && Position::from(id) <= upto));
        host == source
            || self.may_read_past(host)
            || deleted.any(|it| self.is_wanted_at(host, &it.event))
            || deletions.into_iter().any(|it| self.was_away_for(host, it))
    }

    fn was_away_for(&self, host: usize, deletion: &Deletion) -> bool {
        let from = Time(deletion.time.0.saturating_sub(PASSING_TIME.as_micros() as u64));
        let until = deletion.time + PASSING_TIME;
        let was_apart = |reader: usize| !self.net.paths.joined(reader, deletion.source, from, until);
        !deletion.followers.contains(&host)
            || from < self.net.stalled_until
            || self.upstream_of(host).into_iter().any(was_apart)
    }

    /// Whether a broker may have a reader that has started before a deletion, or whose filters the oracle does not follow.
    fn may_read_past(&self, host: usize) -> bool {
        self.oracle.replays.has_any_at(host)
            || self.oracle.durable.reads_past(host)
            || self.readers.reads_past(host)
            || self.mqtt.is_used()
            || self.filter_sets.is_used()
            || self.workers.is_used()
    }

    fn is_wanted_at(&self, host: usize, event: &Event) -> bool {
        let mut clients = (0..self.clients.len()).filter(|client| self.clients[*client].host == host);
        clients.any(|client| self.oracle.history.matching(client, event).next().is_some())
            || self.oracle.durable.has_wanted(host, event)
            || self.readers.wants(host, event)
    }
}
