//! Tells a reader that its events keep waiting in its outbox. The reader cannot see that, because live events have no age.

use super::{Destination, Flow, Pacer};
use crate::Position;
use crate::envelope::{LagReport, Origin, Signal, StreamMessage};
use crate::overlay::interest::Network;
use enroute_collections::Order;
use std::time::Duration;

const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// An outbox that was last found busy this long ago has a new backlog, which needs no report yet.
const MAX_REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// The most streams that are reported at a time, because a hub serves one for each leaf.
const MAX_REPORTS: usize = 8;

impl Pacer {
    /// Sends the reports for an outbox if they are due. `head` gives the last position of a stream.
    pub(crate) fn report_lag(
        &mut self,
        (to, stream): Destination,
        head: impl Fn(Origin) -> Position,
        net: &mut Network,
    ) {
        let now = net.cx.now;
        let Some(outbox) = self.outbox_mut((to, stream)).filter(|outbox| outbox.is_busy()) else { return };
        let elapsed = outbox.lag_checked_at.map_or(Duration::MAX, |at| now.since(at));
        if elapsed < REPORT_INTERVAL {
            return;
        }
        outbox.lag_checked_at = Some(now);
        if elapsed > MAX_REPORT_INTERVAL || net.cx.config.leaf || !net.is_confirmed(to) {
            return;
        }
        let streams = outbox.queues.iter().filter(|(flow, _)| matches!(flow, Flow::Stream(_)));
        let mut longest: Vec<_> = streams.map(|(_, queue)| queue).collect();
        longest.order_by_key(|queue| std::cmp::Reverse(queue.len()));
        let mut reports = Vec::new();
        for next in longest.into_iter().take(MAX_REPORTS).filter_map(|queue| queue.front()) {
            let origin = next.outgoing.origin;
            let is_live = matches!(next.outgoing.message, StreamMessage::Live { .. });
            reports.push((origin, LagReport { head: head(origin), live_wait: is_live.then(|| now.since(next.since)) }));
        }
        for (origin, report) in reports {
            self.send_signal(to, origin, Signal::Lag(report), net);
        }
    }
}
