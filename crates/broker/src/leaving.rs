//! The first phase of an orderly stop, and its consequences in all layers.
//!
//! The driver disconnects the clients, closes the links to leaves, and sends [`Input::Leaving`](crate::Input).
//! That withdraws all subscriptions except the stored ones, and steers routes away. The broker keeps forwarding until
//! both have taken effect, or for [`MAX_LEAVING_TIME`]. It also stays until it has sent its reliable events and the
//! reachable brokers have acknowledged them, for as long as the driver allows. The driver then sends `Stopping`, and
//! closes the other links.
//!
//! Within [`MAX_LEAVING_TIME`], a broker also sends the reliable and durable events that it has accepted since its
//! start, and the driver finishes its first dial for that. Those events are all that a broker waits for if it had
//! neither a neighbour in the core nor a leaf.

use crate::broker::Broker;
use crate::context::Timer;
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::{EventFrame, Lane, event_of};
use std::time::Duration;

/// A broker on the only path between others would otherwise wait for as long as they send events.
const MAX_LEAVING_TIME: Duration = Duration::from_secs(5);
/// A leaf's link may need longer to drain. Its subscriptions end after this time, so that they are still withdrawn.
const MAX_WAIT_FOR_LEAVES: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

impl Broker {
    /// Whether the broker has finished leaving, so that the driver can stop it.
    pub fn has_left(&self) -> bool {
        self.net.router.leaving_since().is_some() && !self.net.cx.timers.is_running(Timer::CheckDeparture)
    }

    /// Whether reliable or durable events that the broker has accepted since its start can still be sent. A broker that
    /// has some must leave before it stops, even if no other relies on it.
    pub fn has_events_to_send(&self) -> bool {
        self.streams.has_events_to_send(&self.net)
    }

    /// Whether such events wait for [`Input::PeersTried`](crate::Input), so that a driver which stops has to go on
    /// dialling.
    pub fn needs_first_dial(&self) -> bool {
        !self.net.router.has_tried_peers() && self.has_events_to_send()
    }

    pub(super) fn on_leaving(&mut self) {
        self.net.router.begin_departure(!self.net.interest.leaves.is_empty(), &self.net.cx);
        self.streams.on_leaving(&mut self.net);
        let waits = !self.net.router.leaves_alone() || self.has_events_to_send();
        self.net.cx.timers.set(Timer::CheckDeparture, waits.then_some(self.net.cx.now + CHECK_INTERVAL));
    }

    pub(super) fn check_departure(&mut self) {
        let elapsed = self.net.router.leaving_since().map_or(Duration::MAX, |since| self.net.cx.now.since(since));
        if elapsed >= MAX_WAIT_FOR_LEAVES {
            for link in self.net.interest.leaves.links() {
                if self.net.interest.leaves.may_send(link) {
                    self.net.interest.leaves.note_moved(link);
                }
                self.on_leaf_gone(link);
            }
        }
        let is_alone = self.net.router.leaves_alone();
        let is_done = (is_alone || self.has_withdrawn()) && !self.has_events_to_send();
        // A change of route can make a reader fetch at any time, and only this process has the events.
        let has_unacknowledged_events = self.streams.unacknowledging_readers(&self.net).next().is_some();
        let waits = match elapsed < MAX_LEAVING_TIME {
            true => has_unacknowledged_events || !is_done,
            false => has_unacknowledged_events && !is_alone || self.streams.is_sending_reliable_events(&self.net),
        };
        if waits {
            self.net.cx.timers.set(Timer::CheckDeparture, Some(self.net.cx.now + CHECK_INTERVAL));
        }
    }

    /// Whether no other broker sends events to this one or through it any more.
    fn has_withdrawn(&mut self) -> bool {
        let net = &mut self.net;
        let has_no_subscribers = net.interest.leaves.is_empty() && !net.cx.timers.is_running(Timer::Cleanup);
        has_no_subscribers
            && net.interest.finish_withdrawal(&mut net.router, &mut net.cx)
            && net.router.is_bypassed(&net.cx)
            && (self.waiting.is_empty() || net.cx.config.leaf)
    }

    pub(super) fn on_stopping(&mut self) {
        self.warn_of_unacknowledged_events();
        self.streams.on_stopping(&mut self.net);
        if let parked @ 1.. = self.net.router.unrepeatable_parked_events(&self.net.cx) {
            let text = format!("the broker is stopping, so {parked} best-effort events that wait for a route are lost");
            self.net.cx.out.push(Output::Warning(text));
        }
    }

    fn warn_of_unacknowledged_events(&mut self) {
        let readers = Vec::from_iter(self.streams.unacknowledging_readers(&self.net));
        if let [first, others @ ..] = &readers[..]
            && self.net.router.leaving_since().is_some()
        {
            let who = match others.len() {
                0 => format!("broker {first} has"),
                others => format!("broker {first} and {others} more have"),
            };
            self.net.cx.out.push(Output::Warning(format!(
                "the broker is stopping although {who} not acknowledged all its reliable events, so subscribers there \
                 may miss some; raise `shutdown_timeout` or publish durable events"
            )));
        }
    }

    /// Reports the backlog of a link that has ended while the broker is leaving, as far as no other route takes it.
    pub(super) fn count_stranded(&mut self, unsent: &[EventFrame]) {
        let Network { router, cx, .. } = &mut self.net;
        if router.leaving_since().is_none() {
            return;
        }
        let is_stranded = |frame: &&EventFrame| {
            Lane::of(frame) != Lane::Durable
                && frame.destinations.iter().any(|to| router.topology().route(*to).is_none() && !router.has_left(*to))
                && event_of(&frame.event, &cx.config.limits).is_some()
        };
        if let events @ 1.. = unsent.iter().filter(is_stranded).count() as u64 {
            cx.out.push(Output::LostAtShutdown { events });
        }
    }
}
