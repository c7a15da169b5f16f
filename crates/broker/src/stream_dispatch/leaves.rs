//! The messages between leaf brokers and their parents, and the changes of their paths.

use super::{Streams, lower, outlets};
use crate::context::{Receiver, Waiter};
use crate::envelope::event_id;
use crate::envelope::{
    FeedGap, FeedItem, FeedKind, Missed, RosterMessage, Signal, Stream, StreamEnvelope, StreamMessage, bookmark_source,
    chain_of_copy, is_control_id, without_event,
};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::auditor::{announce_partition, send_to_leaves};
use crate::streams::base::base;
use crate::streams::gaps::{Audience, Cause, report};
use crate::streams::leaf::Concerned;
use crate::streams::replay::{Namespace, Relayed};
use crate::streams::roster::send_goodbye_down;
use crate::streams::shared::core_of;
use crate::streams::sources::Response;
use crate::streams::statements::{on_statement_from_leaf, renew_path};
use crate::{BrokerId, EventFrame, EventId, LinkId, Position};
use enroute_filter::Event;

impl Streams {
    /// Handles a new path to the core. Lower leaves learn of it too, and repeat their requests.
    pub(crate) fn on_new_path(&mut self, net: &mut Network) {
        self.sources.forget_lower_readers();
        self.leaf_streams.drop_held_requests();
        self.begin_path(net);
    }

    /// Introduces this leaf to a core broker that has no state for it.
    fn begin_path(&mut self, net: &mut Network) {
        self.forget_own_requests(net);
        self.journal.forget_bounds_from_parent();
        self.journal.announce_lost_scope(net);
        self.statements.begin_path(net);
        self.send_own_requests(net);
    }

    pub(super) fn forget_own_requests(&mut self, net: &mut Network) {
        self.sources.forget_path(&mut self.pacer, &mut self.journal, &mut net.cx);
        self.leaf_streams.drop_feed_request(net);
        self.leaf_streams.inquiries = Default::default();
    }

    /// Offers the streams, and requests the feed and the relays.
    pub(super) fn send_own_requests(&mut self, net: &mut Network) {
        self.sources.send_streams_upstream(outlets!(self), net);
        self.sources.announce_standby(&mut self.pacer, &self.journal, net);
        self.durables.restart_feed(lower!(self), net);
        self.retrieval.on_new_path(self.leaf_streams.unaudited_since(net), &mut self.replays, base!(self), net);
        self.replays.request_relays(net);
        self.leaf_streams.schedule_audits(net);
    }

    /// Requests the audits whose interest the parent has acknowledged.
    pub(crate) fn request_audits(&mut self, local: &Recipients, net: &mut Network) {
        let durable_filter = || self.durables.wanted(&self.journal, |time| time).cover();
        self.leaf_streams.release_audits(&self.sources, net);
        self.leaf_streams.send_audit_requests(durable_filter, &mut self.pacer, local, net);
        self.report_uncleared(net);
    }

    /// Stores the gaps whose checks cannot be finished, so that no restart forgets them.
    pub(super) fn abandon_clearances(&mut self, net: &mut Network) {
        self.leaf_streams.abandon_clearances();
        self.report_uncleared(net);
    }

    /// Reports the missed reliable events to the stored subscriptions that their checks have not cleared.
    pub(super) fn report_uncleared(&mut self, net: &mut Network) {
        for it in self.leaf_streams.take_uncleared() {
            self.report_reliable_gap_to(it.gap, Cause::Loss, it.latest, None, |filter| !it.clears(filter), &mut net.cx);
        }
    }

    /// Handles a stream message from the parent. It is addressed to this leaf or to one below it, or is a live event.
    pub(crate) fn on_message_from_parent(
        &mut self,
        frame: EventFrame,
        envelope: StreamEnvelope,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let from = frame.id.origin;
        net.cx.check_delays_soon();
        let StreamEnvelope { stream, named, message } = envelope;
        if let Some(leaf) = named.filter(|leaf| *leaf != net.cx.identity.id) {
            return net.interest.leaves.send_down(leaf, frame.id, frame.event, &mut net.cx);
        }
        if from == core_of(net) {
            if is_control_id(frame.id) && self.leaf_streams.note_core_run(frame.id.incarnation, net) {
                self.request_audits(local, net);
            }
            self.pacer.note_sender(frame.id);
            self.leaf_streams.release_audits(&self.sources, net);
        }
        let own = net.cx.own_stream(stream);
        match message {
            StreamMessage::Live { event, previous } if named.is_none() => {
                self.on_copy_from_parent(stream, frame.id, event, chain_of_copy(previous), local, net)
            }
            StreamMessage::FeedEvent { .. } => self.on_feed_event(frame.id, message, net),
            StreamMessage::SharedFeedEvent { feed, number, age, event } => {
                self.on_copy_from_parent(stream, frame.id, event.clone(), None, local, net);
                self.on_feed_event(frame.id, StreamMessage::FeedEvent { feed, number, age, event }, net)
            }
            StreamMessage::SharedReplay(shared) => {
                if shared.is_plain_copy() {
                    self.on_copy_from_parent(stream, frame.id, shared.event.clone(), None, local, net);
                }
                for message in shared.messages() {
                    self.on_feed_event(frame.id, message, net);
                }
            }
            StreamMessage::FeedGap { feed, number, after, age, lost } => {
                self.on_feed_item(feed, number, FeedItem::of_gap(FeedGap { after, until: frame.id, age, lost }), net)
            }
            StreamMessage::RelayStatus { feed, number, is_caught_up } => {
                self.replays.on_relayed(feed, number, Relayed::Status { is_caught_up }, base!(self), net);
            }
            StreamMessage::ProxyEnded { prompt: None } if net.interest.has_path_to_core() => {
                self.begin_path(net);
                self.request_audits(local, net);
            }
            StreamMessage::Fetch { .. } if stream == Stream::Durable => {
                self.sources.resume_own_stream(&mut self.pacer, &self.journal, net);
                self.sources.send_stream_upstream(stream, outlets!(self), net);
            }
            StreamMessage::ReplayFetch { fetch_id, after, since, filter } => {
                self.sources.on_fetch_from_proxy(
                    Response::new(from, own, fetch_id, Some(filter), after),
                    since,
                    outlets!(self),
                    net,
                );
            }
            StreamMessage::Signal(Signal::Missed(missed, scope)) if named.is_none() => {
                send_to_leaves(stream, missed, scope.as_ref(), &self.journal, net);
                self.sources.run_scopes.learn((missed.source, stream), scope, &net.cx);
                self.on_gap_from_parent(stream, missed, local, net);
            }
            StreamMessage::Signal(Signal::Partition(age)) if named.is_none() => {
                announce_partition(age, net);
                self.leaf_streams.note_partition(age, net);
            }
            StreamMessage::Signal(Signal::Roster(message)) if let RosterMessage::Goodbye(goodbye) = *message => {
                if from == core_of(net) {
                    send_goodbye_down(frame.id, goodbye, net);
                    self.leaf_streams.note_end_of_run(event_id(from, goodbye.heads[Stream::Reliable as usize]), net);
                }
            }
            StreamMessage::Signal(signal) => {
                self.on_signal(from, [own; 2], signal, local, net);
                // The end of a hold lets a partial stream skip its last events, which no echo follows.
                self.leaf_streams.release_audits(&self.sources, net)
            }
            _ => net.cx.counters.strays += 1,
        }
    }

    fn on_feed_event(&mut self, id: EventId, message: StreamMessage, net: &mut Network) {
        let StreamMessage::FeedEvent { feed, number, age, event } = message else {
            net.cx.counters.strays += 1;
            return;
        };
        let item = FeedItem::of_event(FeedKind::of(feed), net.cx.identity.id, id, age, event);
        self.on_feed_item(feed, number, item, net)
    }

    fn on_feed_item(&mut self, feed: Position, number: u64, item: FeedItem, net: &mut Network) {
        match FeedKind::of(feed).is_relay() {
            true => self.replays.on_relayed(feed, number, Relayed::Item(item), base!(self), net),
            false => self.durables.on_feed_item(feed, number, item, lower!(self), net),
        }
    }

    /// Handles the finding of an audit.
    pub(super) fn on_missed(
        &mut self,
        stream: Stream,
        missed: Missed,
        concerned: Concerned,
        local: &Recipients,
        net: &mut Network,
    ) {
        let Some((mut gap, latest)) = self.leaf_streams.check_missed(stream, missed, concerned, &mut self.pacer, net)
        else {
            return;
        };
        // Even a finding without an end includes the events of this leaf's own outage, which only a retrieval brings.
        if stream == Stream::Reliable {
            self.leaf_streams.note_reported(stream, missed, net);
            let has_first = missed.first.is_some();
            self.report_reliable_gap_to(gap, Cause::Loss, latest, Some(local), |_| !has_first, &mut net.cx);
            if has_first {
                let wanted = self.durables.wanted(&self.journal, |time| time);
                self.leaf_streams.begin_clearance(gap, latest, &wanted, &mut self.pacer, net);
                self.report_uncleared(net);
            }
            return;
        }
        self.retrieval.on_missed(missed.source, missed.first, gap.is_unreachable(), &mut net.cx);
        let is_retrievable = missed.first.is_some() || gap.is_unreachable();
        let lost = self.journal.gap_filter(gap);
        let clients = local.clients.subscribed_by(latest, |it| lost.concerns(it)).into_iter();
        let (retrieving, mut others): (Vec<_>, Vec<_>) =
            clients.partition(|client| is_retrievable && local.clients.retrieves_all(*client));
        if concerned == Concerned::Any
            && missed.first.is_some()
            && self.leaf_streams.narrow_audit(gap.after, latest, &local.clients, &mut self.pacer, net)
        {
            others.retain(|client| Receiver::of(*client).client().is_none());
        } else {
            gap.after = self.leaf_streams.start_of_gap(gap.after, net);
            self.leaf_streams.note_reported(stream, missed, net);
        }
        let cause = if gap.is_unreachable() { Cause::Outage(stream) } else { Cause::Loss };
        report(gap, cause, Audience::of(others), &mut net.cx);
        if gap.is_unreachable() {
            report(gap, Cause::Outage(stream), Audience::of(retrieving), &mut net.cx);
        }
    }

    /// Handles a gap of the core broker. Feeds and relays have their own gaps for durable events.
    fn on_gap_from_parent(&mut self, stream: Stream, missed: Missed, local: &Recipients, net: &mut Network) {
        let Some((gap, latest)) = self.leaf_streams.check_missed(stream, missed, Concerned::Any, &mut self.pacer, net)
        else {
            return;
        };
        let cause = Cause::of(gap, stream);
        let lost = self.journal.gap_filter(gap);
        let cx = &mut net.cx;
        match stream {
            Stream::Reliable => {
                self.report_reliable_gap(gap, cause, latest, local, cx);
                if gap.is_dismissed() {
                    self.end_delays_of_subscriptions((missed.source, stream), cx);
                    self.end_shared_delays((missed.source, stream), cx);
                }
            }
            Stream::Durable => {
                report(gap, cause, Audience::of(local.clients.subscribed_by(latest, |it| lost.concerns(it))), cx)
            }
        }
    }

    /// Handles a stream message from a leaf broker.
    pub(crate) fn on_message_from_leaf(
        &mut self,
        link: LinkId,
        frame: EventFrame,
        envelope: StreamEnvelope,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let leaf = frame.id.origin;
        net.cx.check_delays_soon();
        let is_core =
            |id| id == net.cx.identity.id || net.interest.uplink.is_none() && net.router.topology().route(id).is_some();
        let of_core = is_core(leaf) || is_core(bookmark_source(leaf));
        let StreamEnvelope { stream, named, message } = envelope;
        // The limit keeps forged leaf ids from using up memory.
        let links = &net.interest.leaves.sources;
        let is_too_many = links.len() >= net.cx.config.brokers && links.link_to(leaf).is_none();
        if of_core || is_too_many || net.interest.leaves.leaf_on(link).is_none() {
            net.cx.counters.strays += 1;
            return;
        }
        match (&message, named) {
            (StreamMessage::ProxyEnded { .. }, Some(leaf))
                if net.interest.leaves.link_to_source(leaf) == Some(link) =>
            {
                self.stop_proxy(leaf, net)
            }
            (StreamMessage::ProxyEnded { .. }, Some(leaf)) => {
                // The messages of the old path have undone the leaf's offers and requests.
                if let Some(link) = net.interest.leaves.sources.end_displaced(leaf, link) {
                    renew_path(leaf, link, net);
                }
                return;
            }
            (StreamMessage::ProxyEnded { .. }, None) => return,
            // The answer of a second process with the same key must not take the path from the first.
            (StreamMessage::Signal(Signal::Roster(it)), _) if **it == RosterMessage::DuplicateKey => {}
            _ => {
                let earlier = net.interest.leaves.sources.insert(leaf, link);
                // A restarted leaf can return below the same link before its old path has ended.
                if earlier != Some(link) || matches!(message, StreamMessage::Signal(Signal::Statement { .. })) {
                    let earlier = earlier.filter(|earlier| *earlier != link);
                    self.roster.on_leaf_path((leaf, frame.id.incarnation), earlier, &mut self.journal, net);
                }
            }
        }
        if let StreamMessage::Signal(Signal::Statement { stated, .. }) = message {
            on_statement_from_leaf(link, &frame, stated, net);
            return self.auditor.repeat_partition(leaf, &mut self.pacer, net);
        }
        if net.interest.uplink.is_some() {
            return self.forward_upstream(link, frame, stream, &message, local, net);
        }
        if stream == Stream::Durable && !net.is_confirmed(leaf) && !matches!(message, StreamMessage::ProxyEnded { .. })
        {
            return self.statements.await_leaf(leaf, net);
        }
        if matches!(message, StreamMessage::Offer { .. } | StreamMessage::Signal(_)) {
            self.replays.end_earlier_relays(leaf, frame.id.incarnation, base!(self), net);
        }
        if matches!(message, StreamMessage::Feed(_) | StreamMessage::Relay(_) | StreamMessage::Signal(Signal::Audit(_)))
            && net.interest.leaves.leaf_on(link) != Some(leaf)
        {
            self.sources.expire_selections(link, net);
        }
        let origin = (leaf, stream);
        if !matches!(message, StreamMessage::ProxyEnded { .. }) {
            self.pacer.note_sender(frame.id);
        }
        if matches!(message, StreamMessage::Live { .. } | StreamMessage::ReplayResponse(_)) {
            self.sources.note_leaf_activity(origin, net.cx.now);
        }
        match message {
            StreamMessage::Offer { prompt, head, scope } => {
                self.sources.run_scopes.learn(origin, scope, &net.cx);
                if stream == Stream::Durable {
                    self.replays.end_standby(leaf);
                }
                self.sources.start_proxy(origin, prompt, head, outlets!(self), net);
            }
            StreamMessage::Live { previous, event } if event.is_empty() && self.sources.serves(origin) => {
                self.sources.on_leaf_position(origin, previous, frame.id.into(), &mut self.pacer, net)
            }
            StreamMessage::Live { previous, event } => {
                if let Some(event) = self.sources.on_leaf_event(origin, frame.id, previous, event, &mut self.pacer, net)
                {
                    let age = (origin.1 == Stream::Durable).then(|| self.sources.delay_of(origin, frame.id.into()));
                    local.groups.assign_with_age(frame.id, &event, age, &mut local.requests, net);
                }
            }
            StreamMessage::FetchResponse(part) => self.sources.on_leaf_delay(origin, part.at, part.age),
            StreamMessage::ReplayResponse(part) if named == Some(net.cx.identity.id) => {
                self.replays.note_answer(leaf);
                self.roster.on_leaf_response(leaf, &part, &mut self.journal, net);
                self.roster.send_urgent_profiles(&mut self.pacer, &self.journal, net);
                self.sources.on_leaf_response(origin, frame.id.incarnation, part, outlets!(self), net)
            }
            StreamMessage::Feed(request) => self.replays.feed_leaf(leaf, request, base!(self), net),
            StreamMessage::Relay(request) => self.replays.relay_to_leaf(leaf, request, base!(self), net),
            StreamMessage::RelayAck { feed, number } => self.replays.on_relay_ack(leaf, feed, number, base!(self), net),
            StreamMessage::Ack { upto } => self.replays.on_feed_ack(leaf, upto, base!(self), net),
            StreamMessage::Signal(signal) => self.on_signal(leaf, [origin; 2], signal, local, net),
            _ => {}
        }
    }

    fn forward_upstream(
        &mut self,
        link: LinkId,
        frame: EventFrame,
        stream: Stream,
        message: &StreamMessage,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let Some(hop_limit) = frame.hop_limit.checked_sub(1) else {
            net.cx.counters.strays += 1;
            return;
        };
        if let StreamMessage::Feed(request) | StreamMessage::Relay(request) = message {
            self.sources.note_lower_reader(frame.id.origin, request, net);
        }
        if let StreamMessage::Feed(request) = message {
            return self.leaf_streams.send_feed_request(frame.id, hop_limit, request.clone(), net);
        } else if let StreamMessage::Signal(Signal::Audit(request)) = message {
            return self.leaf_streams.forward_audit(
                EventFrame { hop_limit, ..frame },
                stream,
                request.clone(),
                &self.sources,
                net,
            );
        }
        if let StreamMessage::Live { event, previous } = message
            && let Ok(event) = Event::from_bytes(event.clone(), &net.cx.config.limits)
        {
            self.on_event_in_transit(link, (frame.id, stream), *previous, &event, local, net);
        }
        // The proxy of the lower leaf still needs the position of a local event.
        let is_local = net.interest.has_local_event(&frame.event, &net.cx);
        if let Some(event) = if is_local { without_event(&frame.event) } else { Some(frame.event) } {
            net.interest.forward_up(EventFrame { hop_limit, event, ..frame }, &mut net.cx);
        }
    }

    /// Ends the streams of all leaf brokers that were reached over a link that has closed.
    pub(crate) fn end_leaf_streams(&mut self, link: LinkId, net: &mut Network) {
        for leaf in net.interest.leaves.sources.leaves_on(link) {
            self.stop_proxy(leaf, net);
            let away = StreamMessage::ProxyEnded { prompt: None };
            net.interest.send_stream_message_up(away.to_bytes(Stream::Durable, Some(leaf)), &mut net.cx);
        }
    }

    fn stop_proxy(&mut self, leaf: BrokerId, net: &mut Network) {
        if let Some(link) = net.interest.leaves.sources.remove(leaf) {
            renew_path(leaf, link, net);
        }
        self.statements.stop_awaiting(leaf, net);
        self.roster.on_leaf_gone(leaf, &mut self.journal, net);
        self.leaf_streams.forget_leaf(leaf);
        net.cx.delays.open.remove(&Waiter::Leaf(leaf, None));
        self.replays.end_standby(leaf);
        net.cx.confirmed.remove(&leaf);
        self.replays.end_replays(Namespace::of_leaf(leaf), base!(self), net);
        self.sources.forget_peer(leaf, &mut self.pacer);
        for stream in Stream::ALL {
            self.auditor.end_audit(leaf, stream, base!(self), net);
            self.sources.stop_serving((leaf, stream), outlets!(self), net);
        }
    }
}
