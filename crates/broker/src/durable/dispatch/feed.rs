//! Connects the durable subscriptions of a leaf broker to its feed.

use super::{Arrival, Durables};
use crate::context::Context;
use crate::durable::lower::{Lower, decode_position};
use crate::envelope::event_id;
use crate::envelope::{FeedGap, FeedItem, Stream, is_bookmark};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::gaps::{Cause, OutageSelection, report, review_loss};
use crate::streams::leaf::{FeedOrder, Wanted};
use crate::streams::shared::gap_of;
use crate::{BrokerId, EventId, Gap, Position, Time};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use std::sync::Arc;
use std::time::Duration;

impl Durables {
    /// The filters of all durable subscriptions and stored sessions. `to_local` converts the times of sets.
    pub(crate) fn wanted<'a>(&'a self, journal: &'a Journal, to_local: impl Fn(Time) -> Time) -> Wanted<'a> {
        self.subscriptions.wanted(&self.sets, journal, to_local)
    }

    pub(crate) fn restart_feed(&self, lower: &mut Lower, net: &mut Network) {
        self.subscriptions.restart_feed(&self.sets, lower, net);
    }

    /// Adapts the feed to changed subscriptions.
    pub(crate) fn update_feed(&self, added: &[Arc<Filter>], lower: &mut Lower, net: &mut Network) {
        if lower.leaf_streams.adapt_feed(self.has_durable_subscriptions(), added, lower.readers, net) {
            self.restart_feed(lower, net);
        }
    }

    /// Handles a message of the feed. If it shows that an earlier one or a position is missing, a new feed is requested.
    pub(crate) fn on_feed_item(
        &mut self,
        feed: Position,
        number: u64,
        item: FeedItem,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        match lower.leaf_streams.accept_in_feed(feed, number, &net.cx) {
            FeedOrder::Stale => return,
            FeedOrder::Next if !lower.leaf_streams.revoke_brief_request(&item, lower.readers) => {}
            FeedOrder::Next | FeedOrder::Broken => return self.restart_feed(lower, net),
        }
        let cx = &mut net.cx;
        let has_moved = lower.leaf_streams.apply_feed_item(&item, lower.readers, lower.journal, cx);
        if let FeedItem::Event { id, .. } | FeedItem::Position(id) | FeedItem::Dispensable(id) = item
            && has_moved
        {
            review_loss((id.origin, Stream::Durable), lower.journal, cx);
        }
        match item {
            FeedItem::Event { id, age, event } if has_moved => {
                lower.readers.lags.note((id.origin, Stream::Durable), age, cx.now);
                self.store_feed_event(id, age, event, lower, cx);
                self.store_first_position(id, lower.journal, cx);
            }
            FeedItem::Position(id) | FeedItem::Dispensable(id) if has_moved => {
                self.store_first_position(id, lower.journal, cx)
            }
            FeedItem::Gap(gap) => self.on_feed_gap(gap, lower, cx),
            FeedItem::Unreachable(source) => self.on_feed_absence(source, lower, cx),
            FeedItem::Event { .. }
            | FeedItem::Position(_)
            | FeedItem::Dispensable(_)
            | FeedItem::Required(_)
            | FeedItem::Downtime { .. }
            | FeedItem::CaughtUp => {}
        }
        lower.leaf_streams.acknowledge_feed(lower.journal, net);
    }

    fn store_feed_event(&mut self, id: EventId, age: Duration, event: Bytes, lower: &mut Lower, cx: &mut Context) {
        // A restored source can lead the feed back too far.
        if !lower.readers.cursors()[&(id.origin, Stream::Durable)].is_rereading()
            && let Ok(event) = Event::from_bytes(event, &cx.config.limits)
        {
            let arrival = Arrival {
                id,
                stream: Some(Stream::Durable),
                event: &event,
                latest: cx.latest_publish_time(age),
                least_age: age,
                age: lower.leaf_streams.total_age(age),
            };
            self.store_for_durable(arrival, lower.journal, cx);
        }
    }

    fn store_first_position(&self, id: EventId, journal: &mut Journal, cx: &mut Context) {
        if self.has_durable_subscriptions() {
            journal.store_new_stream((id.origin, Stream::Durable), id.into(), cx);
        }
    }

    fn on_feed_absence(&mut self, source: BrokerId, lower: &mut Lower, cx: &mut Context) {
        let offset = lower.readers.cursors().get(&(source, Stream::Durable)).map(|cursor| cursor.offset());
        let gap = Gap::unreachable(event_id(source, offset.unwrap_or_default()));
        // Every new feed repeats the report.
        if self.has_durable_subscriptions() && !lower.journal.log_history().was_unreachable(gap.after) {
            let stored =
                lower.journal.partial_outage((source, Stream::Durable)).filter(|it| it.after == gap.after.into());
            // The subscriptions that an earlier bound has spared need no delay before a loss that is known.
            let is_lost = stored.is_some_and(|it| it.is_lost);
            let (gap, cause) =
                if is_lost { (Gap::dismissed(gap.after), Cause::Loss) } else { (gap, Cause::Outage(Stream::Durable)) };
            let selection = OutageSelection::new(gap, stored.map(|it| it.filter.clone()), lower.journal);
            let audience = self.audience(gap, |filter, _| selection.wants(filter), lower.journal, cx);
            let is_partial = !audience.has_all_subscriptions();
            report(gap, cause, audience, cx);
            if is_lost {
                selection.record_loss(Stream::Durable, lower.journal, cx);
            } else if is_partial {
                selection.record(Stream::Durable, lower.journal, cx);
            }
            lower.readers.store_cursors(lower.journal, cx);
        }
    }

    fn on_feed_gap(&mut self, FeedGap { after, until, age, lost }: FeedGap, lower: &mut Lower, cx: &mut Context) {
        let (source, resume) = (until.origin, Position::from(until));
        let is_new = if is_bookmark(resume) {
            true
        } else if resume < after {
            lower.readers.move_feed_cursor((source, Stream::Durable), resume, lower.journal, cx);
            let current_run = self.backfills.take_restored_run(source).unwrap_or(resume);
            // A backfill may have read later runs of the lost branch than the feed has.
            let end = lost.filter(|it| it.is_open()).map_or(after, |it| it.until);
            self.note_rewind(source, [end, resume], current_run, lower.journal, cx);
            true
        } else {
            lower.readers.advance((source, Stream::Durable), resume, lower.journal, cx)
        };
        if is_new && self.has_durable_subscriptions() {
            let gap = gap_of(source, [after, resume], lost);
            if decode_position(after).is_none() && lower.journal.is_only_history(cx.latest_publish_time(age), cx) {
                report(gap, Cause::Loss, self.audience_of_history(gap, lost.is_none(), lower.journal), cx);
            } else {
                let events = lower.journal.gap_filter(gap);
                let audience = self.audience(gap, |filter, _| events.concerns(filter), lower.journal, cx);
                report(gap, Cause::of(gap, Stream::Durable), audience, cx);
            }
            lower.readers.store_cursors(lower.journal, cx);
        }
    }
}
