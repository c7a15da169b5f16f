//! The reader's side: a cursor in each stream of another broker, and the fetches that bring it up to date.

mod cursor;
mod trail;

pub(super) use cursor::Cursor;

use super::pacing::PACED_ACK_DELAY;
use super::signals::Incoming;
use super::{FOREVER, Streams, event_id, gap_of};
use crate::capabilities::Capability;
use crate::common::Backoff;
use crate::context::{Context, Timer};
use crate::envelope::{
    Age, FetchResponse, FetchStatus, LostRange, Origin, Request, Signal, Stream, StreamMessage, is_same_run,
};
use crate::interest::Network;
use crate::output::Output;
use crate::recipients::Recipients;
use crate::routing::ScopeView;
use crate::{BrokerId, EventId, Notice, Position, Time};
use bytes::Bytes;
use enroute_filter::Event;
use std::time::Duration;

/// An acknowledgement is delayed by this long, so that it covers all events that arrive meanwhile.
const ACK_DELAY: Duration = Duration::from_millis(200);
/// An acknowledgement is sent immediately when this many bytes have arrived.
const ACK_THRESHOLD_BYTES: usize = 1 << 20;
/// With fewer bytes than this, an acknowledgement waits longer while the source sends probes.
const MIN_PACED_ACK_BYTES: usize = 16 << 10;

impl Streams {
    /// Handles an invitation from a source or its proxy. A new invitation means that the sender has lost its state for
    /// this reader.
    pub(super) fn on_invitation(
        &mut self,
        origin: Origin,
        proxy: BrokerId,
        invitation: Position,
        local: &Recipients,
        net: &mut Network,
    ) {
        let present = net.router.topology().incarnation(origin.0);
        // The invitation can arrive before the link state that announces the new incarnation.
        self.end_reliable_stream(origin.0, invitation.incarnation, local, &mut net.cx);
        let has_lineage =
            net.cx.capabilities().supports(Capability::Lineage) && net.supports(proxy, Capability::Lineage);
        if let Some(cursor) =
            self.cursors.get_mut(&origin).filter(|it| origin.1 == Stream::Reliable && it.invitation.number == 0)
            && !has_lineage
        {
            // This source cannot tell whether the runs that never invited this broker had any events.
            cursor.offset = cursor.offset.max(cursor.invitation);
        }
        if !self.cursors.contains_key(&origin) && self.cursors.len() >= 2 * net.cx.config.brokers {
            return;
        }
        let is_new = !self.cursors.contains_key(&origin) || self.is_source_retired(origin.0, &net.cx);
        if origin.1 == Stream::Durable && origin.0 != net.cx.identity.id {
            self.storage.note_source(origin.0, &mut net.cx);
        }
        if origin.1 == Stream::Durable && is_new {
            self.add_replay_source(origin.0, net);
        }
        let cursor = self.cursors.entry(origin).or_insert_with(|| Cursor::after(Position::default()));
        cursor.given_up_at = net.cx.uptime();
        let before = cursor.invited_in;
        cursor.invited_in = before.max(invitation.incarnation);
        // A restored source may repeat its incarnation. A former proxy may repeat its invitation, which means nothing.
        let is_other_run = !is_same_run(invitation, cursor.invitation) && (proxy == origin.0 || cursor.proxy.is_none());
        let is_lower =
            invitation.incarnation < cursor.invitation.incarnation || invitation < cursor.invitation && is_other_run;
        if is_lower && present.is_none_or(|it| it == invitation.incarnation) {
            // No link state confirms the incarnation of a leaf broker.
            let timeout = if present.is_some() { net.cx.config.unreachable } else { net.cx.config.grace };
            cursor.note_lower_invitation(invitation, net.cx.now, timeout);
        }
        if invitation <= cursor.invitation {
            let ended = Position { incarnation: cursor.invitation.incarnation, number: 0 };
            if invitation == cursor.invitation {
                // The source repeats its invitation until it gets a fetch, so a fetch may have been lost.
                self.fetch(origin, net);
            } else if origin.1 == Stream::Reliable && before < invitation.incarnation && invitation < ended {
                // The first invitation of that incarnation has arrived after a later incarnation became known.
                self.report_gap(
                    origin,
                    [Position { number: 0, ..invitation }, ended],
                    None,
                    net.cx.now,
                    local,
                    &mut net.cx,
                );
            }
            return;
        }
        let known = std::mem::replace(&mut cursor.invitation, invitation);
        cursor.resync();
        if cursor.trail.is_empty()
            && origin.1 == Stream::Durable
            && (has_lineage || cursor.offset != Position::default())
        {
            cursor.trail = self.storage.positions(&net.cx).lineage.trails.get(&origin.0).cloned().unwrap_or_default();
        }
        let has_read = cursor.offset != Position::default() || !cursor.trail.is_empty();
        if !(has_lineage && has_read && origin.1 == Stream::Durable) {
            cursor.verified_in = invitation.incarnation;
        } else if !is_same_run(known, invitation) && proxy == origin.0 {
            // A restored source may have repeated its incarnation.
            cursor.verified_in = 0;
        }
        let (before, read) = (cursor.proxy.replace(proxy), cursor.offset);
        self.by_proxy.remove(&(before.unwrap_or(proxy), origin));
        if proxy != origin.0 {
            self.by_proxy.insert((proxy, origin));
            self.fetch_for_replays(origin.0, net);
        }
        if origin.1 == Stream::Durable && known.incarnation != invitation.incarnation {
            self.revalidate_replays(origin.0, read, known.number > 0, net);
        }
        if !self.is_source_reachable(origin, net) {
            // The route has vanished while the invitation was on its way.
            self.watch_source(origin, net);
        }
        match present.filter(|&present| invitation.incarnation < present) {
            Some(present) => self.end_reliable_stream(origin.0, present, local, &mut net.cx),
            None => self.fetch(origin, net),
        }
    }

    /// Ends a source's reliable stream, because the source has a new incarnation. Events that have not arrived are
    /// reported as a gap. The durable stream continues.
    pub(crate) fn end_reliable_stream(
        &mut self,
        source: BrokerId,
        incarnation: u64,
        local: &Recipients,
        cx: &mut Context,
    ) {
        let until = Position { incarnation, number: 0 };
        let cursor = self.cursors.get_mut(&(source, Stream::Reliable));
        if let Some(cursor) = cursor.filter(|it| it.invitation < until) {
            let had_stream = cursor.invitation.number > 0;
            let after = cursor.offset;
            cursor.invitation = until;
            cursor.needs_catch_up = true;
            // A position without an invitation comes from the log.
            if had_stream || after.number > 0 && after < until {
                cursor.offset = after.max(until);
                self.report_gap((source, Stream::Reliable), [after, until], None, cx.now, local, cx);
            }
        }
    }

    /// Handles the message that the sender of an invitation is no longer a leaf's proxy. The next proxy will invite
    /// again.
    pub(super) fn on_proxy_ended(&mut self, origin: Origin, invitation: Position, net: &mut Network) {
        let cursor = self.cursors.get_mut(&origin).filter(|cursor| cursor.invitation == invitation);
        if let Some((proxy, cursor)) = cursor.and_then(|cursor| Some((cursor.proxy.take()?, cursor))) {
            cursor.resync();
            self.by_proxy.remove(&(proxy, origin));
            net.cx.timers.set(Timer::RetryFetch(origin.0, origin.1), None);
            self.watch_source(origin, net);
            self.replays.check_replays_soon(&mut net.cx);
        }
    }

    /// The broker that serves a stream: its proxy if it has one, and otherwise its source.
    pub(crate) fn proxy_or_source(&self, origin: Origin) -> BrokerId {
        self.cursors.get(&origin).and_then(Cursor::proxy).unwrap_or(origin.0)
    }

    /// The streams that a broker serves: its own, and then those of the leaves whose proxy it is.
    fn streams_served_by(&self, proxy: BrokerId) -> Vec<Origin> {
        let first = (proxy, (BrokerId(0), Stream::Reliable));
        let leaves = self.by_proxy.range(first..).take_while(|(by, _)| *by == proxy);
        Stream::ALL.map(|stream| (proxy, stream)).into_iter().chain(leaves.map(|(_, origin)| *origin)).collect()
    }

    /// Resyncs all streams that a broker serves. Events may have been missed, because a subscription was confirmed
    /// without that broker or the path to it broke.
    pub(crate) fn resync_streams(&mut self, proxy: BrokerId, net: &mut Network) {
        for origin in self.streams_served_by(proxy) {
            self.resync(origin, net);
            self.watch_source(origin, net);
        }
        self.replays.check_replays_soon(&mut net.cx);
    }

    /// Watches the sources that the log knows from earlier runs, which may never be heard from again.
    pub(crate) fn watch_stored_sources(&self, net: &mut Network) {
        let stored = self.cursors.iter().filter(|(_, cursor)| cursor.proxy.is_none());
        let origins: Vec<Origin> = stored.map(|(origin, _)| *origin).collect();
        for origin in origins {
            self.watch_source(origin, net);
        }
    }

    /// How far to reach back in a source that has never been read. The wall clock cannot be trusted to have measured
    /// this broker's downtime, so durable subscriptions from earlier runs ask for everything.
    pub(super) fn first_contact_span(&self, cx: &Context) -> Duration {
        if self.has_subscriptions_from_earlier_runs(cx) { FOREVER } else { self.storage.interested_since(cx) }
    }

    /// Checks with a fetch that a leaf's proxy is still in place, unless a fetch is pending anyway.
    pub(super) fn confirm_proxy(&mut self, origin: Origin, net: &mut Network) {
        if self.cursors.get(&origin).is_some_and(|cursor| !cursor.needs_catch_up) {
            self.resync(origin, net);
        }
    }

    fn resync(&mut self, origin: Origin, net: &mut Network) {
        if let Some(cursor) = self.cursors.get_mut(&origin) {
            cursor.resync();
            self.fetch(origin, net);
        }
    }

    /// Sends the fetches that were waiting for a broker to acknowledge this broker's filters.
    pub(crate) fn fetch_pending_streams(&mut self, proxy: BrokerId, net: &mut Network) {
        for origin in self.streams_served_by(proxy) {
            self.fetch(origin, net);
            if origin.1 == Stream::Durable {
                self.fetch_for_replays(origin.0, net);
            }
        }
        self.expect_invitation(proxy, net);
        self.check_waiting_replays(net);
    }

    /// Sends a fetch if the cursor has to catch up. If the source has not acknowledged all local filters yet, the fetch
    /// follows when it does. While a fetch is pending, a source that knows signals is only asked about it.
    pub(crate) fn fetch(&mut self, origin: Origin, net: &mut Network) {
        let (source, stream) = origin;
        let proxy = self.cursors.get(&origin).filter(|it| it.needs_fetch(source, net)).and_then(Cursor::proxy);
        if let Some(proxy) = proxy.filter(|_| self.cursors[&origin].awaits_verdict()) {
            return self.present_trail(origin, proxy, net);
        }
        // A broker without publishers gets no filters, but its reliable stream may have a gap to report.
        let topology = net.router.topology();
        let needs_no_filters = |proxy| {
            stream == Stream::Reliable && topology.route(proxy).is_some() && *topology.scope(proxy) == ScopeView::Nobody
        };
        let proxy =
            proxy.filter(|proxy| net.interest.can_fetch_from(*proxy, &net.router, &net.cx) || needs_no_filters(*proxy));
        let since = self.first_contact_span(&net.cx);
        let (Some(proxy), Some(cursor)) = (proxy, self.cursors.get_mut(&origin)) else {
            return net.cx.timers.set(Timer::RetryFetch(source, stream), None);
        };
        let retry = net.retry_delay(proxy, cursor.retry.advance());
        net.cx.timers.set(Timer::RetryFetch(source, stream), Some(net.cx.now + retry));
        if cursor.incoming.is_some() && self.pacer.is_paced(proxy) {
            let request = Request::Fetch(net.cx.own_position(cursor.last_fetch));
            return self.send_signal(proxy, origin, Signal::Query(request), net);
        } else if !self.storage.may_store(&net.cx) {
            // The response would be discarded.
            return;
        }
        (cursor.last_fetch, cursor.incoming) = (cursor.last_fetch + 1, Some(Incoming::default()));
        let (invitation, fetch_id, after) = (cursor.invitation, net.cx.own_position(cursor.last_fetch), cursor.offset);
        let stated = net.cx.stated_capabilities();
        self.send_message(proxy, origin, &StreamMessage::Fetch { invitation, fetch_id, after, since, stated }, net);
    }

    /// Handles the timeout of a fetch, which is postponed while its response progresses.
    pub(crate) fn on_fetch_due(&mut self, origin: Origin, net: &mut Network) {
        let incoming = self.cursors.get(&origin).and_then(|cursor| cursor.incoming);
        match incoming.and_then(|incoming| incoming.progresses_until(self.proxy_or_source(origin), net)) {
            Some(until) => net.cx.timers.set(Timer::RetryFetch(origin.0, origin.1), Some(until)),
            None => self.fetch(origin, net),
        }
    }

    /// Handles the source's answer that no further message belongs to a fetch.
    pub(super) fn on_fetch_ended(&mut self, origin: Origin, id: Position, net: &mut Network) {
        let cursor = self.cursors.get(&origin);
        if cursor.is_some_and(|cursor| cursor.incoming.is_some() && id == net.cx.own_position(cursor.last_fetch)) {
            self.fetch_more(origin, net);
        }
    }

    /// Handles a live event. It is accepted only if the cursor has caught up and no earlier event is missing.
    pub(super) fn on_live_event(
        &mut self,
        id: EventId,
        stream: Stream,
        previous: Position,
        event: Bytes,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let origin = (id.origin, stream);
        let may_store = self.storage.may_store(&net.cx);
        let Some(cursor) = self.cursors.get_mut(&origin).filter(|cursor| !cursor.needs_catch_up) else {
            return;
        };
        if previous > cursor.offset || !may_store {
            return self.resync(origin, net);
        }
        let at = Position::from(id);
        if at > cursor.offset {
            let has_left_run = cursor.move_to(at, net.cx.now);
            cursor.bytes += event.len();
            let much = cursor.bytes >= ACK_THRESHOLD_BYTES;
            let is_late = at.incarnation < cursor.invitation.incarnation;
            if has_left_run {
                self.store_trail(origin, &mut net.cx);
            }
            self.deliver_fetched(id, stream, event, None, local, net);
            if is_late {
                // The restarted source did not have this event for its response, so it must validate the new position.
                self.resync(origin, net);
            } else if much {
                self.send_ack(origin, net);
            } else {
                net.cx.timers.start(Timer::SendAck(id.origin, stream), net.cx.now + ACK_DELAY);
            }
        }
    }

    /// Handles one message of a response, or a reminder of the last position.
    pub(super) fn on_fetch_response(
        &mut self,
        origin: Origin,
        part: FetchResponse,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let (source, stream) = origin;
        let incarnation = net.cx.identity.incarnation;
        let may_store = self.storage.may_store(&net.cx);
        let Some(cursor) = self.cursors.get_mut(&origin) else { return };
        if part.fetch_id < (Position { incarnation, number: cursor.first_valid_fetch }) || !may_store {
            return;
        }
        if let Some(downtime) = part.downtime() {
            cursor.downtime = (part.fetch_id, downtime);
        }
        // The end of an earlier response is no reason to fetch while a later one is pending.
        let is_latest = cursor.incoming.is_none() || part.fetch_id.number == cursor.last_fetch;
        let credit = cursor.incoming.as_mut().filter(|_| is_latest).and_then(|incoming| {
            incoming.note(&part, net.cx.now);
            incoming.take_credit()
        });
        let before = cursor.offset;
        let is_next = part.follows(before);
        if is_next {
            let has_left_run = cursor.move_to(part.at, net.cx.now);
            let is_known_loss =
                part.lost.zip(cursor.last_gap).is_some_and(|(lost, gap)| before < part.at && lost.repeats(gap));
            cursor.retry = Backoff::INITIAL;
            let downtime = if cursor.downtime.0 == part.fetch_id { cursor.downtime.1 } else { Duration::ZERO };
            let (latest, age) = (net.cx.latest_publish_time(part.age), Age { running: part.age, downtime });
            if part.status == FetchStatus::Gap {
                if !is_known_loss {
                    self.report_gap(origin, [before, part.at], part.lost, latest, local, &mut net.cx);
                }
                if stream == Stream::Durable {
                    self.resume_live_replays(source, before, net);
                }
            }
            if has_left_run {
                self.store_trail(origin, &mut net.cx);
            }
            if !part.event.is_empty() {
                self.deliver_fetched(event_id(source, part.at), stream, part.event, Some(age), local, net);
            }
        }
        let is_here = is_next || part.at <= before;
        let reminds = part.previous == part.at;
        match part.status {
            FetchStatus::CaughtUp if is_here => self.on_caught_up(origin, net),
            FetchStatus::Continues if reminds && is_here => self.send_ack(origin, net),
            _ if !is_latest => {}
            FetchStatus::Continues | FetchStatus::Gap if is_here => {
                if let Some(size) = credit {
                    let credit = Signal::Credit(Request::Fetch(part.fetch_id), size);
                    self.send_signal(self.proxy_or_source(origin), origin, credit, net);
                    self.send_ack(origin, net);
                }
            }
            // The response has ended, or an earlier message is missing.
            _ => self.fetch_more(origin, net),
        }
    }

    /// Marks a cursor as caught up.
    fn on_caught_up(&mut self, origin: Origin, net: &mut Network) {
        if let Some(cursor) = self.cursors.get_mut(&origin) {
            (cursor.needs_catch_up, cursor.is_given_up, cursor.is_outage_counted) = (false, false, false);
            cursor.incoming = None;
            let is_first = !std::mem::replace(&mut cursor.has_been_live, true);
            if !std::mem::replace(&mut cursor.has_caught_up, true) {
                self.audit_new_stream(origin, !is_first, net);
            }
            if is_first && self.storage.has_durable_subscriptions() {
                // Without a stored position, a crash would make this broker fetch all events of the source.
                self.store_cursors(&mut net.cx);
            }
            net.cx.timers.set(Timer::SourceUnreachable(origin), None);
            net.cx.timers.set(Timer::RetryFetch(origin.0, origin.1), None);
            self.send_ack(origin, net);
        }
    }

    /// Fetches the next part of a stream.
    fn fetch_more(&mut self, origin: Origin, net: &mut Network) {
        if let Some(cursor) = self.cursors.get_mut(&origin) {
            (cursor.needs_catch_up, cursor.incoming) = (true, None);
            self.fetch(origin, net);
        }
    }

    /// Sends a delayed acknowledgement, or delays it further if it would be a large share of a slow link's traffic.
    pub(crate) fn on_ack_due(&mut self, origin: Origin, net: &mut Network) {
        let is_probed = self.pacer.is_probed_by(self.proxy_or_source(origin), net.cx.now);
        let cursor = self.cursors.get(&origin).filter(|cursor| is_probed && cursor.bytes < MIN_PACED_ACK_BYTES);
        match cursor.map(|cursor| cursor.acked_at + PACED_ACK_DELAY).filter(|later| *later > net.cx.now) {
            Some(later) => net.cx.timers.set(Timer::SendAck(origin.0, origin.1), Some(later)),
            None => self.send_ack(origin, net),
        }
    }

    /// Acknowledges the cursor's position, so that the source need not retain earlier events for this broker.
    fn send_ack(&mut self, origin: Origin, net: &mut Network) {
        let (source, stream) = origin;
        net.cx.timers.set(Timer::SendAck(source, stream), None);
        if let Some(cursor) = self.cursors.get_mut(&origin) {
            (cursor.bytes, cursor.acked_at) = (0, net.cx.now);
            let (upto, proxy) = (cursor.offset, cursor.proxy);
            if let Some(proxy) = proxy {
                self.send_message(proxy, origin, &StreamMessage::Ack { upto }, net);
            }
        }
    }

    /// Whether a backlog of durable events is known to be on its way from a reachable broker.
    pub(crate) fn is_catching_up(&self, net: &Network) -> bool {
        if net.interest.uplink.is_some() {
            return self.is_feed_behind(net);
        }
        let is_behind = |(origin, cursor): (&Origin, &Cursor)| {
            let is_fetching = cursor.needs_fetch(origin.0, net) && self.is_source_reachable(*origin, net);
            origin.1 == Stream::Durable && (is_fetching || self.sources[*origin].expects_delayed_events(net.cx.now))
        };
        self.cursors.iter().any(is_behind)
    }

    /// The known sources whose durable events may not all have arrived. `None` while the sources are not known.
    pub(crate) fn unread_sources(&self, net: &Network) -> Option<std::collections::BTreeSet<BrokerId>> {
        if net.interest.uplink.is_some() {
            return (net.interest.has_path_to_core() && !self.is_feed_behind(net)).then(Default::default);
        }
        let is_unread = |source: &BrokerId| {
            let origin = (*source, Stream::Durable);
            !self.is_source_reachable(origin, net)
                || self.cursors.get(&origin).is_some_and(|cursor| cursor.needs_catch_up)
                || self.sources[origin].expects_delayed_events(net.cx.now)
        };
        let others = self.durable_sources(&net.cx).filter(|source| *source != net.cx.identity.id);
        (!net.interest.may_discover_sources(&net.router, &net.cx)).then(|| others.filter(is_unread).collect())
    }

    /// This broker's position in each stream of another broker.
    pub(crate) fn offsets(&self) -> impl Iterator<Item = (Origin, Position)> {
        self.cursors.iter().map(|(&origin, cursor)| (origin, cursor.offset))
    }

    /// Delivers an event to the local subscriptions that existed when it was published. An event from before this
    /// broker's start goes only to durable subscriptions, unless it is very recent: leaf brokers may have received it
    /// before, and their duplicate detection is short. A live event has no `age`.
    fn deliver_fetched(
        &mut self,
        id: EventId,
        stream: Stream,
        event: Bytes,
        age: Option<Age>,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let latest = age.map_or(Time(u64::MAX), |age| net.cx.latest_publish_time(age.running));
        let age = age.unwrap_or_default();
        let is_old = latest < net.cx.started_at && net.cx.now.since(latest) >= net.cx.config.seen;
        match Event::from_bytes(event, &net.cx.config.limits) {
            // The cursor has moved past it, so it is not fetched again.
            Ok(event)
                if !net.interest.is_authorized(self.proxy_or_source((id.origin, stream)), &event, &mut net.cx) => {}
            Ok(event) => {
                let origin = (id.origin, stream);
                let was_pushed = |_: &_| {
                    self.proxy_or_source(origin) == net.cx.identity.id
                        && self.sources[origin].pushed_after.is_some_and(|it| it < id.into())
                };
                let from = net.interest.leaves.link_to_source(id.origin).filter(was_pushed);
                let counts =
                    (!is_old).then(|| local.clients.deliver_published_by(id, Some(stream), &event, from, latest, net));
                let mut durable =
                    self.storage.store_for_durable(id, Some(stream), &event, latest, age.total(), &mut net.cx);
                durable += self.deliver_to_replays(id, Some(stream), &event, age, net);
                if let Some(mut counts) = counts {
                    counts.durable = durable;
                    net.cx.count_arrival(counts.total());
                }
            }
            Err(error) => {
                let what = format!("event {id}: {error}");
                net.cx.out.push(Output::Notice(Notice::Unreadable { broker: id.origin, what }));
            }
        }
    }

    /// Reports lost events to the subscribers that may have wanted them. The last one was published no later than
    /// `latest`.
    fn report_gap(
        &mut self,
        (origin, stream): Origin,
        between: [Position; 2],
        lost: Option<LostRange>,
        latest: Time,
        local: &Recipients,
        cx: &mut Context,
    ) {
        let gap = gap_of(origin, between, lost);
        if let Some(cursor) = self.cursors.get_mut(&(origin, stream)) {
            cursor.last_gap = Some(gap);
            cursor.lost = Some((cx.now, cursor.lost.unwrap_or_default().1.max(gap.until.into())));
        }
        cx.counters.gaps += 1;
        let concerned = local.clients.subscribed_by(latest);
        cx.out.extend(concerned.into_iter().map(|client| Output::Gap { client, gap }));
        if stream == Stream::Reliable {
            self.replays.report_reliable_gap(gap, latest, cx);
        } else {
            self.storage.note_rewind(origin, between, cx);
        }
        self.audits.gaps.push((stream, gap, latest));
        self.store_gap_and_cursors(gap, cx);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    #[test]
    fn a_late_invitation_to_an_ended_reliable_stream_is_reported_once() {
        let (mut streams, mut net) = (Streams::default(), Network::for_test("reader", Config::default()));
        let (source, local) = (BrokerId(7), Recipients::default());
        let origin = (source, Stream::Reliable);
        streams.on_invitation(origin, source, Position { incarnation: 1, number: 1 }, &local, &mut net);
        // The link state of incarnation 3 overtakes the invitation of incarnation 2.
        streams.end_reliable_stream(source, 3, &local, &mut net.cx);
        assert_eq!(net.cx.counters.gaps, 1);
        for _ in 0..2 {
            streams.on_invitation(origin, source, Position { incarnation: 2, number: 1 }, &local, &mut net);
            assert_eq!(net.cx.counters.gaps, 2);
        }
    }
}
