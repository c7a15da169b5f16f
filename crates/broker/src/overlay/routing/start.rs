//! The start phase, which lasts until a broker has joined the topology. No view is complete while a reachable broker is
//! starting.

use super::Router;
use super::links::Link;
use crate::context::{Context, MAX_ROUND_TRIP, Timer};
use std::time::Duration;

impl Router {
    /// Enters the start phase, with only this broker in the topology.
    pub(crate) fn begin_start(&mut self, cx: &mut Context) {
        cx.timers.set(Timer::StartPhaseEnd, Some(cx.now + cx.config.starting));
        self.renew_link_state(cx);
        self.topology.update_routes(cx.now);
    }

    /// Extends the start phase for a slow link, whose handshake and sync take three round trips each.
    pub(super) fn extend_start(&self, round_trip: Duration, cx: &mut Context) {
        let needed = 3 * round_trip.min(MAX_ROUND_TRIP / 3);
        if self.starting && needed > cx.config.starting {
            cx.timers.set(Timer::StartPhaseEnd, Some(cx.started_at + cx.config.starting + 2 * needed));
        }
    }

    pub(crate) fn on_peers_tried(&mut self) {
        self.peers_tried = true;
    }

    pub(crate) fn has_tried_peers(&self) -> bool {
        self.peers_tried
    }

    /// Whether a configured peer has yet to be dialled, or a link is not yet in sync and in the topology. Until the
    /// neighbour lists a link too, publications would not wait for the brokers behind it.
    pub(crate) fn is_joining(&self) -> bool {
        let stands = |link: &Link| link.in_sync() && self.topology.route(link.neighbour.broker).is_some();
        !(self.peers_tried && self.links.iter().all(|(_, link)| stands(link)))
    }

    /// Whether the start phase can end.
    pub(crate) fn is_ready_to_start(&self) -> bool {
        self.starting && !self.is_joining()
    }

    /// Ends the start phase. Returns false if it had ended already.
    pub(crate) fn leave_start_phase(&mut self, cx: &mut Context) -> bool {
        let was_starting = std::mem::take(&mut self.starting);
        if was_starting {
            cx.timers.set(Timer::StartPhaseEnd, None);
            self.links_changed();
        }
        was_starting
    }
}
