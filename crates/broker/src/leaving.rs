//! The first phase of an orderly stop, and its consequences in all layers.
//!
//! The driver disconnects the clients, closes the links to leaves, and sends [`InputExt::Leaving`](crate::InputExt).
//! That withdraws all subscriptions except the stored ones, and steers routes away. The broker keeps forwarding until
//! both have taken effect, or for [`MAX_LEAVING_TIME`]. The driver then sends `Stopping`, and closes the other links.

use crate::broker::Broker;
use crate::context::Timer;
use crate::output::Output;
use std::time::Duration;

/// A broker on the only path between others would otherwise wait for as long as they send events.
const MAX_LEAVING_TIME: Duration = Duration::from_secs(5);
/// A leaf's link may need longer to drain. Its subscriptions end after this time, so that they are still withdrawn.
const MAX_WAIT_FOR_LEAVES: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

impl Broker {
    /// Whether the broker has finished leaving, so that the driver can stop it. Only this project's drivers use it, and
    /// it may change.
    #[doc(hidden)]
    pub fn has_left(&self) -> bool {
        self.net.router.leaving_since().is_some() && !self.net.cx.timers.is_running(Timer::CheckDeparture)
    }

    pub(super) fn on_leaving(&mut self) {
        self.net.router.begin_departure(&self.net.cx);
        self.streams.on_leaving(&mut self.net);
        let is_alone = self.net.router.neighbours().next().is_none() && self.net.interest.leaves.is_empty();
        self.net.cx.timers.set(Timer::CheckDeparture, (!is_alone).then_some(self.net.cx.now + CHECK_INTERVAL));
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
        let net = &mut self.net;
        let has_no_subscribers = net.interest.leaves.is_empty() && !net.cx.timers.is_running(Timer::Cleanup);
        let is_done = has_no_subscribers
            && net.interest.finish_withdrawal(&mut net.router, &mut net.cx)
            && net.router.is_bypassed(&net.cx)
            && (self.waiting.is_empty() || net.cx.config.leaf);
        if !is_done && elapsed < MAX_LEAVING_TIME {
            net.cx.timers.set(Timer::CheckDeparture, Some(net.cx.now + CHECK_INTERVAL));
        }
    }

    pub(super) fn on_stopping(&mut self) {
        self.streams.on_stopping(&mut self.net);
        // The loss of a leaf's offline buffer is not counted.
        let from_leaves = if self.net.cx.config.leaf { 0 } else { self.waiting_to_go_up().count() };
        let [parked, without_route] = self.net.router.unrepeatable_parked_events(&self.net.cx);
        if without_route > 0 {
            let text = format!(
                "the broker is stopping, so {without_route} best-effort events for unreachable brokers are lost"
            );
            self.net.cx.out.push(Output::Warning(text));
        }
        if let events @ 1.. = (parked + from_leaves) as u64 {
            self.net.cx.out.push(Output::LostAtShutdown { events });
        }
    }
}
