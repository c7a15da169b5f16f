//! The messages between leaf brokers and their parents, and the changes of their paths.

use super::{Streams, outlets, replays_in};
use crate::context::Waiter;
use crate::envelope::{
    FeedGap, FeedItem, FeedKind, FeedRequest, JoinedFeeds, RosterMessage, Signal, Stream, StreamEnvelope,
    StreamMessage, bookmark_source, chain_of_copy, without_event,
};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::base::base;
use crate::streams::old_leaves::{OldLeaves, send_gap_down};
use crate::streams::replay::{Namespace, Relayed};
use crate::streams::roster::declare_to_hub;
use crate::streams::shared::core_of;
use crate::streams::sources::Response;
use crate::streams::statements::{on_statement_from_leaf, renew_path};
use crate::{BrokerId, EventFrame, EventId, LinkId, Position};
use enroute_filter::Event;
use std::collections::BTreeMap;

impl Streams {
    /// Handles a new path to the core. Lower leaves learn of it too, and repeat their requests.
    pub(crate) fn on_new_path(&mut self, local: &Recipients, net: &mut Network) {
        self.sources.forget_lower_readers();
        self.leaf_streams.drop_held_requests();
        self.begin_path(local, net);
    }

    /// Introduces this leaf to a core broker that has no state for it.
    fn begin_path(&mut self, local: &Recipients, net: &mut Network) {
        self.forget_own_requests(net);
        self.journal.forget_bounds_from_parent();
        self.journal.announce_lost_scope(net);
        self.statements.begin_path(net);
        self.send_own_requests(local, net);
    }

    pub(super) fn forget_own_requests(&mut self, net: &mut Network) {
        self.sources.forget_path(&mut self.pacer, &mut self.journal, &mut net.cx);
        self.leaf_streams.forget_feeds(&net.cx);
        self.leaf_streams.inquiries = Default::default();
    }

    /// Offers the streams, and requests the feeds and the relays.
    pub(super) fn send_own_requests(&mut self, local: &Recipients, net: &mut Network) {
        declare_to_hub(&self.sources, &mut self.pacer, &self.journal, net);
        self.sources.send_streams_upstream(outlets!(self), net);
        self.sources.announce_standby(&mut self.pacer, &self.journal, net);
        self.request_due_feeds(local, net);
        self.replays.request_relays(net);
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
            self.pacer.note_sender(frame.id);
        }
        let own = net.cx.own_stream(stream);
        match message {
            StreamMessage::Live { event, previous } if named.is_none() => {
                self.on_copy_from_parent(stream, frame.id, event, chain_of_copy(previous), local, net)
            }
            StreamMessage::FeedEvent { .. } => self.on_feed_event(stream, frame.id, message, local, net),
            StreamMessage::SharedFeedEvent { feed, number, age, event } => {
                self.on_copy_from_parent(stream, frame.id, event.clone(), None, local, net);
                self.on_feed_event(stream, frame.id, StreamMessage::FeedEvent { feed, number, age, event }, local, net)
            }
            StreamMessage::SharedReplay(shared) => {
                if shared.is_plain_copy() {
                    self.on_copy_from_parent(stream, frame.id, shared.event.clone(), None, local, net);
                }
                for message in shared.messages() {
                    self.on_feed_event(stream, frame.id, message, local, net);
                }
            }
            StreamMessage::JoinedFeeds(joined) => self.on_joined_feeds(stream, frame.id, &joined, local, net),
            StreamMessage::FeedGap { feed, number, after, age, lost, scope } => {
                self.sources.run_scopes.learn((from, stream), scope, &net.cx);
                let item = FeedItem::of_gap(FeedGap { after, until: frame.id, age, lost });
                self.on_feed_item(stream, (feed, number), item, local, net)
            }
            StreamMessage::RelayStatus { feed, number, is_caught_up } => {
                self.replays.on_relayed(feed, number, Relayed::Status { is_caught_up }, base!(self), net);
            }
            StreamMessage::ProxyEnded { prompt: None } if net.interest.has_path_to_core() => {
                self.begin_path(local, net)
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
            StreamMessage::Signal(signal) => {
                match &signal {
                    _ if named.is_some() => {}
                    Signal::Missed(missed, scope) => send_gap_down(stream, *missed, scope.as_ref(), &self.journal, net),
                    // A core broker of release 0.1.7 addresses its partitions and its goodbye to all leaves.
                    _ => {
                        for link in net.interest.leaves.attached() {
                            net.interest.leaves.send_to_child(link, frame.id, frame.event.clone(), &mut net.cx);
                        }
                        return;
                    }
                }
                self.on_signal(frame.id, [own; 2], signal, local, net)
            }
            _ => net.cx.counters.strays += 1,
        }
    }

    /// Takes this leaf's part of a message for several feeds, and passes the other parts down.
    fn on_joined_feeds(
        &mut self,
        stream: Stream,
        id: EventId,
        joined: &JoinedFeeds,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let mut by_link = BTreeMap::<LinkId, Vec<_>>::new();
        for &member in &joined.members {
            if member.leaf == net.cx.identity.id {
                self.on_feed_event(stream, id, joined.message_for(vec![member]).1, local, net);
            } else if let Some(link) = net.interest.leaves.link_to_source(member.leaf) {
                by_link.entry(link).or_default().push(member);
            }
        }
        for (link, members) in by_link {
            let (named, message) = joined.message_for(members);
            net.interest.leaves.send_to_child(link, id, message.encode(stream, named, true), &mut net.cx);
        }
    }

    fn on_feed_event(
        &mut self,
        stream: Stream,
        id: EventId,
        message: StreamMessage,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let StreamMessage::FeedEvent { feed, number, age, event } = message else {
            net.cx.counters.strays += 1;
            return;
        };
        let item = FeedItem::of_event(FeedKind::of(feed), net.cx.identity.id, id, age, event);
        self.on_feed_item(stream, (feed, number), item, local, net)
    }

    fn on_feed_item(
        &mut self,
        stream: Stream,
        (feed, number): (Position, u64),
        item: FeedItem,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        match FeedKind::of(feed).is_relay() {
            true => self.replays.on_relayed(feed, number, Relayed::Item(item), base!(self), net),
            false => self.on_item_of_feed(stream, (feed, number), item, local, net),
        }
    }

    /// Starts the feed of a leaf. Its position may show that this broker's log has gone back in time, or a run with
    /// reliable events that no log has recorded.
    fn on_feed_request(&mut self, leaf: BrokerId, stream: Stream, request: FeedRequest, net: &mut Network) {
        let own = request.after.iter().rfind(|(source, _)| *source == net.cx.identity.id);
        match own.map(|(_, at)| *at) {
            Some(at) if stream == Stream::Durable => {
                for branch in self.sources.examine_feed(at, &self.journal, &net.cx) {
                    self.sources.resume_own_stream(&mut self.pacer, &self.journal, net);
                    self.durables.record_branch(branch, &mut self.journal, &mut net.cx);
                }
            }
            Some(at) if !self.sources.has_reported_run(at.incarnation) => {
                self.roster.on_witness_of_own_run(at, &mut self.journal, net)
            }
            Some(_) | None => {}
        }
        replays_in!(self, stream).feed_leaf(leaf, request, base!(self), net);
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
                if earlier != Some(link) || begins_path(&message, stream) {
                    let earlier = earlier.filter(|earlier| *earlier != link);
                    self.roster.on_leaf_path((leaf, frame.id.incarnation), earlier, &mut self.journal, net);
                }
            }
        }
        if let StreamMessage::Signal(Signal::Statement { stated, clocks, .. }) = message {
            if let Some(clocks) = clocks.filter(|_| net.interest.uplink.is_none()) {
                self.compare_clocks(frame.id, clocks, net);
                self.statements.note_answered(leaf);
            }
            on_statement_from_leaf(link, &frame, stated, clocks, net);
            if net.interest.uplink.is_none() && !stated.has_plain_feeds() {
                OldLeaves::on_statement(leaf, &mut self.pacer, net);
            }
            return;
        }
        if net.interest.uplink.is_some() {
            return self.forward_upstream(link, frame, stream, &message, local, net);
        }
        let needs_statement = stream == Stream::Durable || matches!(message, StreamMessage::Feed(_));
        if needs_statement && !net.is_confirmed(leaf) && !matches!(message, StreamMessage::ProxyEnded { .. }) {
            return self.statements.await_leaf(leaf, net);
        }
        if matches!(message, StreamMessage::Offer { .. } | StreamMessage::Signal(_)) {
            self.replays.end_earlier_relays(leaf, frame.id.incarnation, base!(self), net);
        }
        if matches!(message, StreamMessage::Feed(_) | StreamMessage::Relay(_))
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
            StreamMessage::Feed(request) => {
                self.on_feed_request(leaf, stream, request, net);
                self.publish_if_witnessed(local, net)
            }
            StreamMessage::Relay(request) => self.replays.relay_to_leaf(leaf, request, base!(self), net),
            StreamMessage::RelayAck { feed, number } => self.replays.on_relay_ack(leaf, feed, number, base!(self), net),
            StreamMessage::Ack { upto } => replays_in!(self, stream).on_feed_ack(leaf, upto, base!(self), net),
            StreamMessage::Signal(signal) => self.on_signal(frame.id, [origin; 2], signal, local, net),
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
        if let (Stream::Durable, StreamMessage::Feed(request) | StreamMessage::Relay(request)) = (stream, message) {
            self.sources.note_lower_reader(frame.id.origin, request, net);
        }
        if let StreamMessage::Feed(request) = message {
            return self.leaf_streams.hold_request(stream, frame.id, hop_limit, request.clone(), net);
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
        // The leaf may have become a core broker before its last path has ended.
        if net.router.topology().route(leaf).is_none() {
            net.cx.confirmed.remove(&leaf);
        }
        self.old_leaves.forget(leaf);
        self.replays.end_replays(Namespace::of_leaf(leaf), base!(self), net);
        self.reliable_feeds.end_replays(Namespace::of_leaf(leaf), base!(self), net);
        self.sources.forget_peer(leaf, &mut self.pacer);
        for stream in Stream::ALL {
            self.sources.stop_serving((leaf, stream), outlets!(self), net);
        }
    }
}

/// Whether a leaf sends a message first in its lane on a new path: its statement, or its declaration.
fn begins_path(message: &StreamMessage, stream: Stream) -> bool {
    match message {
        StreamMessage::Signal(Signal::Statement { .. }) => true,
        StreamMessage::Signal(Signal::Roster(_)) => stream == Stream::Reliable,
        _ => false,
    }
}
