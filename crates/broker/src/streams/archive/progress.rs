//! The [`Progress`] with which a page ends. It moves the follower in the archives of the hubs that send it no pages.
//!
//! 1. Pages are complete. After the last one, the follower has all that the server has copied from the other hubs.
//! 2. The server sends only the positions that have changed, at most once a second. It sends all again after a prompt,
//!    because a page may have been lost.
//! 3. A position in another run may skip a rewind. The follower records one, so that no reader skips an unread entry.

use super::Archive;
use super::follow::position_in;
use crate::envelope::{PositionKind, Progress, is_same_run};
use crate::journal::{Journal, LogRecord, OnCommit};
use crate::overlay::interest::Network;
use crate::{BrokerId, Position, Time};
use std::collections::BTreeMap;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// The progress that a follower knows.
#[derive(Debug, Default)]
pub(super) struct Told {
    positions: BTreeMap<BrokerId, Position>,
    pub(super) is_catching_up: Option<bool>,
    /// The earliest time for further positions, and for a page without entries.
    pub(super) next: Time,
}

impl Archive {
    fn untold_positions(&self, to: BrokerId, journal: &Journal, net: &Network) -> Vec<(BrokerId, Position)> {
        // A full archive has dropped the entries of further sources.
        if journal.archive().heads.len() >= net.cx.config.brokers {
            return Vec::new();
        }
        let told = &self.hubs[&to].follower.told.positions;
        self.foreign_positions().filter(|(hub, at)| *hub != to && told.get(hub) != Some(at)).collect()
    }

    /// Whether a backlog is arriving that a follower will get from here. A hub that has just started does not say so,
    /// because it may need long to reach the entries that the follower lacks.
    fn is_catching_up_for(&self, to: BrokerId, net: &Network) -> bool {
        let mut others = self.hubs.keys().filter(|id| **id != to);
        self.is_settled() && others.any(|id| self.is_copying_from(*id, net) || self.is_neighbour_catching_up(*id))
    }

    /// Whether the progress is worth a page without entries.
    pub(super) fn has_progress_for(&self, to: BrokerId, journal: &Journal, net: &Network) -> bool {
        let hub = &self.hubs[&to];
        let has_other_state = || hub.follower.told.is_catching_up != Some(self.is_catching_up_for(to, net));
        has_other_state() || !self.untold_positions(to, journal, net).is_empty()
    }

    /// The progress for a page that is being sent.
    pub(super) fn tell_progress(&mut self, to: BrokerId, is_end: bool, journal: &Journal, net: &Network) -> Progress {
        let is_due = is_end && self.hubs[&to].follower.told.next <= net.cx.now;
        let positions = if is_due { self.untold_positions(to, journal, net) } else { Vec::new() };
        let is_catching_up = self.is_catching_up_for(to, net);
        let told = &mut self.hubs.entry(to).or_default().follower.told;
        told.positions.extend(positions.iter().copied());
        told.is_catching_up = Some(is_catching_up);
        if is_due {
            told.next = net.cx.now + INTERVAL;
        }
        Progress { positions, is_catching_up }
    }

    /// Adopts the positions of a server whose last page has been copied.
    pub(super) fn adopt_positions(
        &mut self,
        server: BrokerId,
        positions: Vec<(BrokerId, Position)>,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        for (hub, at) in positions {
            self.hubs.entry(server).or_default().follower.told.positions.insert(hub, at);
            // A hub that was restored with a slow clock continues below the positions of its earlier run.
            let is_abandoned = net.router.topology().incarnation(hub).is_some_and(|running| running < at.incarnation);
            let Some(following) = self.hubs.get_mut(&hub).map(|it| &mut it.following).filter(|_| !is_abandoned) else {
                continue;
            };
            let known = position_in(hub, journal);
            if known < at {
                if known.is_set() && !is_same_run(known, at) {
                    journal.append(&LogRecord::Followed { hub, at: None }, None, OnCommit::Nothing, &mut net.cx);
                    following.next_store = net.cx.now;
                }
                following.advance(hub, at, journal, &mut net.cx);
                following.has_more = at < following.due;
            }
            self.note_end(hub, at, journal);
        }
    }

    /// Notes an end of another archive, whose entries have all been appended here.
    pub(super) fn note_end(&mut self, hub: BrokerId, end: Position, journal: &Journal) {
        let last = self.last();
        let following = &mut self.hubs.entry(hub).or_default().following;
        let is_first = !std::mem::replace(&mut following.has_caught_up, true);
        if following.ends.back().is_none_or(|[_, known]| *known < end) {
            following.ends.push_back([journal.archive().entries.last, end]);
        }
        while following.ends.get(1).is_some_and(|[own, _]| *own <= last) {
            following.ends.pop_front();
        }
        if is_first {
            // A hub that is starting waits for a position in each archive.
            self.hubs.values_mut().for_each(|hub| hub.follower.told.next = Time::default());
        }
    }
}
