//! Connects the readers of a leaf broker to its feeds.

use super::Streams;
use crate::context::{Context, Timer, Waiter};
use crate::durable::Arrival;
use crate::envelope::Age;
use crate::envelope::{Absence, FeedGap, FeedItem, Missed, Origin, PositionKind, Stream, event_id, is_bookmark};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::base::base;
use crate::streams::gaps::{Audience, Cause, OutageSelection, report, review_loss};
use crate::streams::leaf::FeedOrder;
use crate::streams::roster::confirm_stream_of_hub;
use crate::streams::shared::{core_of, gap_of};
use crate::{ClientId, EventId, Gap, Position, Time};
use enroute_filter::{Event, Filter};
use std::borrow::Cow;
use std::time::Duration;

impl Streams {
    /// Lets the feeds bring the events of a new plain subscription, if that is tracked.
    pub(crate) fn on_subscribed(&mut self, client: ClientId, name: &str, local: &mut Recipients, cx: &mut Context) {
        let [reliable, durable] = Stream::ALL.map(|stream| self.leaf_streams.settled_at(stream));
        local.clients.trim_replaced(client, name, reliable.min(durable));
        for stream in Stream::ALL {
            if let Some(filter) = local.clients.tracked_filter(client, name, stream) {
                self.leaf_streams.widen_feed(stream, &filter, &self.readers, cx);
            }
        }
    }

    /// Notes that a plain subscription or a replay may have ended.
    pub(crate) fn on_unsubscribed(&mut self, cx: &mut Context) {
        self.leaf_streams.narrow_feeds(cx);
    }

    /// Requests a feed that is due, or narrows one that runs.
    pub(super) fn request_feed(&mut self, stream: Stream, local: &Recipients, net: &mut Network) {
        net.cx.timers.set(Timer::RequestFeed(stream), None);
        if !net.interest.has_path_to_core() {
            return;
        }
        let replays = self.replays.filters_of_clients().filter(|_| stream == Stream::Reliable);
        let mut plain = local.clients.tracked_filters(stream, self.leaf_streams.settled_at(stream));
        plain.extend(replays.map(|(start, filter)| (start, Cow::Borrowed(filter))));
        if !self.durables.has_durable_subscriptions() {
            let earliest = plain.iter().map(|(start, _)| *start).min();
            self.leaf_streams.drop_outdated_positions(
                stream,
                earliest,
                &mut self.readers,
                &mut self.journal,
                &mut net.cx,
            );
        }
        let mut wanted = self.durables.wanted(&self.journal, &net.cx);
        wanted.0.extend(plain.iter().flat_map(|(start, filter)| filter.conjunctions().iter().map(|it| (*start, it))));
        if !self.leaf_streams.is_feed_narrow(stream, &wanted) {
            self.leaf_streams.request_feed(stream, &wanted, &self.readers, &self.journal, net);
        }
    }

    /// Requests the feeds that wait for the path or its confirmation.
    pub(super) fn request_due_feeds(&mut self, local: &Recipients, net: &mut Network) {
        for stream in [Stream::Durable, Stream::Reliable] {
            if self.leaf_streams.is_feed_due(stream) {
                self.request_feed(stream, local, net);
            }
        }
    }

    /// Handles a message of a feed. If it shows that an earlier one or a position is missing, a new feed is requested.
    pub(super) fn on_item_of_feed(
        &mut self,
        stream: Stream,
        (feed, number): (Position, u64),
        item: FeedItem,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        // The answer to the statement has the hub's time. If it was lost, the request is repeated after the next one.
        if !net.has_confirmed_path() {
            return;
        }
        match self.leaf_streams.accept_in_feed(stream, feed, number, &net.cx) {
            FeedOrder::Stale => return,
            FeedOrder::Next if !self.leaf_streams.revoke_brief_request(stream, &item, &self.readers) => {}
            FeedOrder::Next | FeedOrder::Broken => {
                self.leaf_streams.renew_feed(stream, &mut net.cx);
                return self.request_feed(stream, local, net);
            }
        }
        let is_stored = self.durables.has_durable_subscriptions();
        if let (Stream::Reliable, FeedItem::Position(id)) = (stream, &item)
            && id.origin == core_of(net)
            && self.readers.enters_run((id.origin, stream), Position::from(*id))
        {
            confirm_stream_of_hub(id.incarnation, &mut self.pacer, net);
        }
        let journal = is_stored.then_some(&mut self.journal);
        let has_moved = self.leaf_streams.apply_feed_item(stream, &item, &mut self.readers, journal, &mut net.cx);
        let moved_to = item.position().filter(|_| has_moved);
        match item {
            FeedItem::Event { id, age, event } if has_moved => {
                self.readers.lags.note((id.origin, stream), age, net.cx.now);
                // A restored source can lead the feed back too far.
                if !self.readers.cursors()[&(id.origin, stream)].is_rereading()
                    && let Ok(event) = Event::from_bytes(event, &net.cx.config.limits)
                {
                    self.deliver_from_feed(id, stream, &event, age, local, net);
                }
            }
            FeedItem::Gap(gap) => self.on_feed_gap(stream, gap, local, &mut net.cx),
            FeedItem::Unreachable(absence) => self.on_feed_absence(stream, absence, local, &mut net.cx),
            FeedItem::CaughtUp { .. } if stream == Stream::Durable => {
                self.leaf_streams.repairs.conclude(&mut local.clients, &self.journal, &mut net.cx)
            }
            _ => {}
        }
        if let Some(id) = moved_to.filter(|_| is_stored) {
            review_loss((id.origin, stream), &self.journal, &mut net.cx);
            self.journal.store_new_stream((id.origin, stream), id.into(), &mut net.cx);
        }
        self.acknowledge_feed(stream, net);
    }

    /// Lets the proxy send more. Only durable events can wait for the log, because only they are fetched again.
    pub(super) fn acknowledge_feed(&mut self, stream: Stream, net: &mut Network) {
        let is_stored = stream == Stream::Durable && self.durables.has_durable_subscriptions();
        if !(is_stored && self.journal.is_disk_behind(&net.cx)) {
            self.leaf_streams.acknowledge_feed(stream, net);
        }
    }

    /// Delivers an event to all readers that existed when it was published, `running` ago.
    fn deliver_from_feed(
        &mut self,
        id: EventId,
        stream: Stream,
        event: &Event,
        running: Duration,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let latest = self.readers.date_event((id.origin, stream), running, &net.cx);
        let age = self.leaf_streams.total_age(stream, running);
        self.durables.retained.note_late(event, latest, &self.journal, &net.cx);
        self.durables.retained.retain_passing(id, event, &mut self.journal, &mut net.cx);
        let mut reached = 0;
        // An untracked subscription may have had a copy, which only a recent event would still show.
        let is_for_plain = match self.leaf_streams.accept_from_parent(id, stream, &mut net.cx) {
            true => age < net.cx.config.seen / 2 || local.clients.tracks(event),
            false => !self.leaf_streams.has_delivered(id, stream, &net.cx) && local.clients.tracks(event),
        };
        if is_for_plain {
            reached += local.clients.deliver_to_clients(id, event, stream, latest, age, net);
            self.note_delivered(event);
        }
        // The margin of the request reaches into the last run, whose copies may be in the log.
        let may_be_stored =
            stream == Stream::Reliable && latest <= net.cx.started_at && self.readers.lacks_reliable_positions(&net.cx);
        if self.durables.has_durable_subscriptions() && !may_be_stored {
            let arrival = Arrival {
                id,
                stream: Some(stream),
                is_reliable: stream == Stream::Reliable,
                event,
                latest,
                least_age: running,
                age,
            };
            reached += self.durables.store_for_durable(arrival, &mut self.journal, &mut net.cx);
        }
        reached += match stream {
            Stream::Reliable => {
                self.replays.deliver_to_replays(id, Some(stream), event, Age::uptime(running), base!(self), net)
            }
            Stream::Durable => self.replays.offer_to_relays(id, event, net),
        };
        net.cx.count_arrival(reached);
    }

    /// Notes an event that the plain subscriptions have been given.
    pub(super) fn note_delivered(&mut self, event: &Event) {
        if !self.leaf_streams.has_caught_up() {
            self.leaf_streams.repairs.note_delivered(event, &self.journal);
        }
    }

    /// Delivers a retained message that a leaf has missed to its plain subscriptions.
    pub(crate) fn deliver_repaired(&mut self, id: EventId, event: &Event, local: &mut Recipients, net: &mut Network) {
        let may_be_fed =
            !self.leaf_streams.has_caught_up() && (local.clients.tracks(event) || self.durables.wants(event));
        let waits_until = may_be_fed.then(|| self.leaf_streams.repairs.postpone(event, &net.cx)).flatten();
        local.clients.deliver_copy(id, event, |_, it| waits_until < Some(it.created_at), &mut net.cx);
    }

    fn on_feed_gap(&mut self, stream: Stream, gap: FeedGap, local: &Recipients, cx: &mut Context) {
        let FeedGap { after, until, age, lost } = gap;
        let (origin, resume) = ((until.origin, stream), Position::from(until));
        let journal = self.durables.has_durable_subscriptions().then_some(&mut self.journal);
        let is_new = if is_bookmark(resume) {
            true
        } else if resume < after {
            self.readers.move_feed_cursor(origin, resume, journal, cx);
            if stream == Stream::Durable {
                self.durables.note_feed_rewind(gap, &mut self.journal, cx);
            }
            true
        } else {
            self.readers.advance(origin, resume, journal, cx)
        };
        let gap = gap_of(origin.0, [after, resume], lost);
        let latest = cx.latest_publish_time(age).max(self.readers.published_by(origin));
        if stream == Stream::Reliable {
            // The proxy can learn of a run after a later one has ended.
            return self.report_reliable_gap(gap, Cause::Loss, latest, local, cx);
        } else if !is_new {
            return;
        }
        cx.queues.durable_gaps.push(gap);
        let events = self.journal.gap_filter(gap);
        let clients = local.clients.subscribed_by(latest, |filter| events.concerns(filter));
        let mut audience = match after.is_unset() && self.journal.is_only_history(latest, cx) {
            true => self.durables.audience_of_history(gap, lost.is_none(), &mut self.journal),
            false => self.durables.audience(gap, |filter, _| events.concerns(filter), &mut self.journal, cx),
        };
        audience.add(clients);
        report(gap, Cause::of(gap, stream), audience, cx);
        self.store_cursors(cx);
    }

    /// Reports a source that the proxy has given up. Every new feed repeats that.
    fn on_feed_absence(&mut self, stream: Stream, absence: Absence, local: &Recipients, cx: &mut Context) {
        let Absence { source, age, is_lost } = absence;
        let (origin, latest) = ((source, stream), cx.latest_publish_time(age));
        let offset = self.readers.cursors().get(&origin).map(|cursor| cursor.offset()).unwrap_or_default();
        let gap = Gap::unreachable(event_id(source, offset));
        if !self.leaf_streams.has_lost(origin, offset) {
            let events = self.journal.gap_filter(gap);
            let mut clients = local.clients.subscribed_by(latest, |filter| events.concerns(filter));
            clients.extend(self.replays.begun_by(latest, |it| stream == Stream::Reliable && events.concerns(it)));
            if is_lost {
                self.leaf_streams.note_loss(origin, offset, cx);
            } else {
                clients.retain(|client| !cx.delays.is_open(&Waiter::Client(*client), origin));
            }
            report(gap, if is_lost { Cause::Loss } else { Cause::Outage(stream) }, Audience::of(clients), cx);
        }
        if self.durables.has_durable_subscriptions() && !self.journal.log_history().was_unreachable(gap.after) {
            let unmet_since = (is_lost && offset.is_unset()).then_some(latest);
            self.report_absence_to_stored(origin, gap, unmet_since, cx);
        }
    }

    /// Reports such a source to the durable subscriptions and stored sessions. One that this leaf has never met, and that
    /// was lost at some time, concerns only the older ones.
    fn report_absence_to_stored(&mut self, origin: Origin, gap: Gap, lost_at: Option<Time>, cx: &mut Context) {
        let stored = self.journal.partial_outage(origin).filter(|it| it.after == gap.after.into());
        // The subscriptions that an earlier bound has spared need no delay before a loss that is known.
        let is_lost = lost_at.is_some() || stored.is_some_and(|it| it.is_lost);
        let reported = stored.filter(|it| it.is_lost || !is_lost).map(|it| it.filter.clone());
        let (gap, cause) =
            if is_lost { (Gap::dismissed(gap.after), Cause::Loss) } else { (gap, Cause::Outage(origin.1)) };
        let selection = OutageSelection::new(gap, reported, &self.journal);
        let wants = |filter: &Filter, created| selection.wants(filter) && lost_at.is_none_or(|at| created <= Some(at));
        let audience = self.durables.audience(gap, wants, &mut self.journal, cx);
        let is_partial = !audience.has_all_subscriptions();
        report(gap, cause, audience, cx);
        if is_lost {
            selection.record_loss(origin.1, &mut self.journal, cx);
        } else if is_partial {
            selection.record(origin.1, &mut self.journal, cx);
        }
        self.readers.store_cursors(&mut self.journal, cx);
    }

    /// Handles a report of missed events, which only a path without a reliable feed needs.
    pub(super) fn on_missed(&mut self, stream: Stream, missed: Missed, local: &Recipients, cx: &mut Context) {
        if stream == Stream::Durable || !self.leaf_streams.has_old_path() || missed.source == cx.identity.id {
            return;
        }
        let gap = missed.to_gap();
        self.report_reliable_gap(gap, Cause::of(gap, stream), cx.latest_publish_time(missed.age), local, cx);
        if gap.is_dismissed() {
            self.end_delays_of_subscriptions((missed.source, stream), cx);
            self.end_shared_delays((missed.source, stream), cx);
        }
    }
}
