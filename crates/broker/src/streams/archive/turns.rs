//! Decides when a follower answers a server that has a backlog for it, so that it does not get that backlog from many.
//!
//! 1. It copies from one hub at a time until it is settled. The last page of that hub moves it in the other archives.
//! 2. Later, only the hubs outside the tree wait for their turn. Those of other regions also wait while a neighbour in
//!    this region is catching up, because their pages would compete with that for the link between the regions.
//! 3. A server that stays silent loses its turn.

use super::Archive;
use super::follow::{position_in, signal};
use crate::envelope::{ArchiveMessage, Stream};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::{BrokerId, Position, Time};
use std::time::Duration;

/// The least time after which a silent server loses its turn.
pub(super) const SILENCE: Duration = Duration::from_secs(5);

/// The follower's place in the exchange with one server.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Turn {
    #[default]
    Idle,
    /// It has yet to answer a round. A comparison is followed by a page only if it is behind.
    Unanswered { round: Position, is_comparison: bool },
    /// A backlog is arriving, unless the server stays silent until this time.
    Copying { until: Time },
}

impl Turn {
    /// Begins or extends the turn of a server.
    pub(super) fn of(server: BrokerId, net: &Network) -> Turn {
        Turn::Copying { until: net.cx.now + net.retry_delay(server, SILENCE) }
    }
}

impl Archive {
    /// Whether a backlog of a hub is arriving.
    pub(super) fn is_copying_from(&self, hub: BrokerId, net: &Network) -> bool {
        matches!(self.hubs[&hub].following.turn, Turn::Copying { until } if net.cx.now < until)
            && self.reachable.contains(&hub)
    }

    /// Whether a hub is a neighbour, and has said that it is catching up.
    pub(super) fn is_neighbour_catching_up(&self, hub: BrokerId) -> bool {
        self.hubs[&hub].following.is_catching_up && self.neighbours.contains(&hub)
    }

    fn must_wait(&self, server: BrokerId, net: &Network) -> bool {
        let is_neighbour = self.neighbours.contains(&server);
        if is_neighbour && self.is_settled() {
            return false;
        }
        let is_apart = |hub| net.router.placement(hub, &net.cx).is_apart_from(&net.cx.config.placement);
        let may_compete = self.is_settled() && is_apart(server);
        self.hubs.keys().copied().filter(|hub| *hub != server).any(|hub| {
            self.is_copying_from(hub, net) || may_compete && self.is_neighbour_catching_up(hub) && !is_apart(hub)
        })
    }

    /// Answers the pages and prompts that need not wait.
    pub(crate) fn answer_servers(&mut self, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        let unanswered = self.hubs.iter().filter_map(|(id, hub)| match hub.following.turn {
            Turn::Unanswered { round, is_comparison } => Some((*id, round, is_comparison)),
            Turn::Idle | Turn::Copying { .. } => None,
        });
        for (server, round, is_comparison) in Vec::from_iter(unanswered) {
            let following = &self.hubs[&server].following;
            let awaits_first_page = !is_comparison && !following.has_caught_up && !self.is_settled();
            let expects_backlog = following.has_more || awaits_first_page;
            if expects_backlog && self.must_wait(server, net) {
                continue;
            }
            let following = &mut self.hubs.entry(server).or_default().following;
            following.turn = Turn::Idle;
            // Without room, the next prompt is the time to try again.
            if journal.is_disk_behind(&net.cx) {
                continue;
            }
            // The entries of the time that a slow page has taken are the next backlog.
            if expects_backlog || std::mem::take(&mut following.had_slow_page) {
                following.turn = Turn::of(server, net);
            }
            let run = net.cx.own_position(net.cx.ids.base);
            let fetch = ArchiveMessage::Fetch { round, after: position_in(server, journal), run };
            pacer.send_message(server, net.cx.own_stream(Stream::Durable), &signal(fetch), net);
        }
    }
}
