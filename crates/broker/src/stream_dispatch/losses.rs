//! Reports the loss of the unread events of a source that is no longer expected.
//!
//! 1. The loss is a gap of its own, for the readers of that moment. Some of them are younger than its delay.
//! 2. The log records it, so that a restart does not repeat it.
//! 3. That record ends when the source has returned and has been read to its end. Stored tables are then complete again.

use super::{Streams, replays_in};
use crate::context::{Context, Waiter};
use crate::envelope::event_id;
use crate::envelope::{Origin, Stream};
use crate::journal::DelayChange;
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::base::base;
use crate::streams::gaps::{Cause, OutageSelection, report};
use crate::streams::shared::before;
use crate::{Gap, Position, Time};
use enroute_filter::Filter;
use std::sync::Arc;

impl Streams {
    /// Reports the loss of a stream's events after a position, except to the readers that overlap `reported`.
    pub(super) fn report_dismissal(
        &mut self,
        origin: Origin,
        after: Position,
        reported: Option<Arc<Filter>>,
        local: &Recipients,
        net: &mut Network,
    ) {
        let gap = Gap::dismissed(event_id(origin.0, after));
        let selection = OutageSelection::new(gap, reported, &self.journal);
        let latest = self.end_of_expectation(origin, &net.cx).filter(|_| !selection.is_empty());
        let wants = |filter: &Filter| selection.wants(filter);
        let has_others = replays_in!(self, origin.1).report_loss_to_feeds(origin.0, &base!(owned self), net);
        let cx = &mut net.cx;
        let mut audience = self.durables.audience(gap, |filter, _| wants(filter), &mut self.journal, cx);
        if let Some(latest) = latest {
            audience.add(local.clients.subscribed_by(latest, wants));
            audience.add(self.replays.begun_by(latest, |filter| origin.1 == Stream::Reliable && wants(filter)));
            audience.has_others = has_others;
            self.readers.note_gap(origin, gap);
            self.old_leaves.queue_gap(origin.1, gap, latest);
        }
        report(gap, Cause::Loss, audience, cx);
        // The answer to a leaf's inquiry must follow its gap, or the leaf would report a second one.
        self.old_leaves.send_gaps(&self.sources, &self.journal, net);
        if !selection.is_empty() {
            self.end_delays_of_subscriptions(origin, &mut net.cx);
        }
        self.end_shared_delays(origin, &mut net.cx);
        selection.record_loss(origin.1, &mut self.journal, &mut net.cx);
        self.store_cursors(&mut net.cx);
    }

    /// The time at which a core broker has stopped to expect a source, if that was in this run.
    fn end_of_expectation(&self, (source, _): Origin, cx: &Context) -> Option<Time> {
        let elapsed = self.journal.dismissed_for(source, cx);
        (!cx.config.leaf && elapsed <= cx.now.since(cx.started_at)).then(|| before(cx.now, elapsed))
    }

    /// Ends the delays of the durable subscriptions, which have been given the loss.
    pub(super) fn end_delays_of_subscriptions(&mut self, origin: Origin, cx: &mut Context) {
        for name in cx.delays.subscriptions_awaiting(origin).collect::<Vec<_>>() {
            self.end_delay_of_subscription(name, origin, cx);
        }
    }

    pub(super) fn end_shared_delays(&mut self, origin: Origin, cx: &mut Context) {
        for waiter in [Waiter::Later, Waiter::Stored, Waiter::Selected] {
            cx.delays.remove(&waiter, origin);
        }
        self.journal.record_delay(origin, DelayChange::Ended, cx);
    }

    /// Turns the delay of the durable subscriptions, and of the readers that have come since, into a loss.
    pub(super) fn lose_delayed_events(
        &mut self,
        origin: Origin,
        start: Position,
        local: &Recipients,
        net: &mut Network,
    ) {
        let after = self.readers.cursors().get(&origin).map_or(start, |cursor| cursor.offset());
        let reported = self.journal.partial_outage(origin).filter(|it| it.is_lost && it.after == after);
        self.report_dismissal(origin, after, reported.map(|it| it.filter.clone()), local, net);
    }
}
