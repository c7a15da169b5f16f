//! Connects the durable subscriptions of a leaf broker to its feed.

use super::intake::Arrival;
use super::sets::SetClock;
use super::{Durables, Lower};
use crate::envelope::is_bookmark;
use crate::envelope::reserved::DISPENSABLE;
use crate::envelope::{LostRange, Stream};
use crate::interest::Network;
use crate::streams::gaps::{Cause, report};
use crate::streams::journal::Journal;
use crate::streams::leaf::{FeedOrder, Wanted};
use crate::streams::shared::{event_id, gap_of};
use crate::{EventId, Gap, Position, Time};
use bytes::Bytes;
use enroute_covering::overlaps;
use enroute_filter::{Event, Filter};
use std::sync::Arc;
use std::time::Duration;

impl Durables {
    /// The filters of all durable subscriptions and stored sessions. `to_local` converts the times of sets.
    pub(crate) fn wanted<'a>(&'a self, journal: &'a Journal, to_local: impl Fn(Time) -> Time) -> Wanted<'a> {
        let mut wanted = Vec::new();
        for (name, subscription) in &journal.ledger().subscriptions {
            if subscription.set.is_some() {
                wanted.extend(self.sets.wanted(name).into_iter().map(|(since, it)| (to_local(since), it)));
                continue;
            }
            let created =
                self.created.get(name).filter(|_| !self.histories.contains_key(name)).copied().unwrap_or_default();
            let start = |new| match self.replaced_filters.get(name) {
                Some((changed, old)) if !old.conjunctions().iter().any(|old| overlaps(old, new)) => *changed,
                _ => created,
            };
            wanted.extend(subscription.filter.conjunctions().iter().map(|it| (start(it), it)));
        }
        let sessions = journal.ledger().sessions.sessions.values().filter(|session| session.subscriptions > 0);
        for keyed in sessions.flat_map(|session| &session.values) {
            let conjunctions = keyed.value.filter.iter().flat_map(|filter| filter.conjunctions());
            wanted.extend(conjunctions.map(|it| (keyed.subscribed_at, it)));
        }
        Wanted(wanted)
    }

    /// Remembers the filter of a subscription before it is replaced, so that only the new part gets a new start.
    pub(super) fn note_replaced_filter(&mut self, name: &Arc<str>, lower: &Lower, now: Time) {
        if let Some(old) = lower.journal.ledger().subscriptions.get(name)
            && self.replaced_filters.get(name).is_none_or(|(changed, _)| lower.leaf_streams.is_settled(*changed))
        {
            self.replaced_filters.insert(name.clone(), (now, old.filter.clone()));
        }
    }

    /// Adapts the feed to changed subscriptions.
    pub(crate) fn update_feed(&self, added: &[Arc<Filter>], lower: &mut Lower, net: &mut Network) {
        if lower.leaf_streams.adapt_feed(self.has_durable_subscriptions(), added, lower.readers, net) {
            self.restart_feed(lower, net);
        }
    }

    pub(crate) fn restart_feed(&self, lower: &mut Lower, net: &mut Network) {
        let wanted = self.wanted(lower.journal, |time| SetClock::read(&net.cx).to_local(time, &net.cx));
        lower.leaf_streams.request_feed(&wanted, lower.readers, lower.journal, net);
    }

    /// Whether a message is the next one of the current feed. If an earlier one is missing, a new feed is requested.
    fn is_next(&self, feed: Position, number: u64, lower: &mut Lower, net: &mut Network) -> bool {
        let order = lower.leaf_streams.accept_in_feed(feed, number, &net.cx);
        if order == FeedOrder::Broken {
            self.restart_feed(lower, net);
        }
        order == FeedOrder::Next
    }

    /// Handles a feed message with an event or a position.
    pub(crate) fn on_feed_event(
        &mut self,
        id: EventId,
        (feed, number): (Position, u64),
        age: Duration,
        event: Bytes,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        if !self.is_next(feed, number, lower, net) {
            return;
        }
        let (at, cursor) = (Position::from(id), lower.readers.cursors().get(&(id.origin, Stream::Durable)));
        let is_passed = cursor.is_some_and(|it| at < it.offset() || at == it.offset() && !event.is_empty());
        let needs_position = if at == Position::default() { age == DISPENSABLE } else { is_passed };
        if lower.leaf_streams.revoke_brief_request(id.origin, needs_position) {
            return self.restart_feed(lower, net);
        }
        if let Some(total_age) =
            lower.leaf_streams.apply_feed_event(id, age, event.len(), lower.readers, lower.journal, &mut net.cx)
        {
            let origin = (id.origin, Stream::Durable);
            // A message without an event carries only a position. A restored source can lead the feed back too far.
            if !lower.readers.cursors()[&origin].is_rereading()
                && let Ok(event) = Event::from_bytes(event, &net.cx.config.limits)
            {
                let latest = net.cx.latest_publish_time(age);
                let arrival = Arrival {
                    id,
                    stream: Some(Stream::Durable),
                    event: &event,
                    latest,
                    least_age: age,
                    age: total_age,
                };
                self.store_for_durable(arrival, lower.journal, &mut net.cx);
            }
            if self.has_durable_subscriptions() {
                lower.journal.store_new_stream(origin, id.into(), &mut net.cx);
            }
        }
        lower.leaf_streams.acknowledge_feed(lower.journal, net);
    }

    /// Handles a feed message that reports lost events or an unreachable source.
    pub(crate) fn on_feed_gap(
        &mut self,
        (feed, number): (Position, u64),
        (after, until): (Position, EventId),
        age: Duration,
        lost: Option<LostRange>,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        if !self.is_next(feed, number, lower, net) {
            return;
        }
        if lower.leaf_streams.revoke_brief_request(until.origin, true) {
            return self.restart_feed(lower, net);
        }
        let (origin, resume) = ((until.origin, Stream::Durable), Position::from(until));
        let gap = if resume == Position::default() {
            let offset = lower.readers.cursors().get(&origin).map(|cursor| cursor.offset());
            let gap = Gap::unreachable(event_id(origin.0, offset.unwrap_or_default()));
            // Every new feed repeats the report.
            Some(gap).filter(|gap| !lower.journal.log_history().was_unreachable(gap.after))
        } else if is_bookmark(resume) {
            Some(gap_of(origin.0, [after, resume], None))
        } else if resume < after {
            lower.readers.move_feed_cursor(origin, resume, lower.journal, &mut net.cx);
            let current_run = self.restored_runs.remove(&origin.0).unwrap_or(resume);
            self.note_rewind(origin.0, [after, resume], current_run, lower.journal, &mut net.cx);
            Some(gap_of(origin.0, [after, resume], lost))
        } else {
            let is_new = lower.readers.advance(origin, resume, lower.journal, &mut net.cx);
            is_new.then(|| gap_of(origin.0, [after, resume], lost))
        };
        if let Some(gap) = gap.filter(|_| self.has_durable_subscriptions()) {
            if after == Position::default() && lower.journal.is_only_history(net.cx.latest_publish_time(age), &net.cx) {
                report(gap, Cause::Loss, self.audience_of_history(lost.is_none(), lower.journal), &mut net.cx);
            } else {
                self.record_gap_for_all(gap, lower.journal, &mut net.cx);
            }
            lower.readers.store_cursors(lower.journal, &mut net.cx);
        }
        lower.leaf_streams.acknowledge_feed(lower.journal, net);
    }
}
