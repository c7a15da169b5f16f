//! The ways in which events enter this layer: reliable publications, and events that durable subscriptions and replays
//! receive besides the plain subscriptions.

use super::{Streams, lower, outlets};
use crate::common::Batch;
use crate::context::Timer;
use crate::durable::{Arrival, StoredEvent, announce_home};
use crate::envelope::session::Change;
use crate::envelope::{Age, SESSIONS_NAME, Stream};
use crate::journal::{Matched, SessionRecord, Step};
use crate::overlay::interest::Network;
use crate::overlay::subscribers::{ANY_TIME, DeliveryCounts, Passage};
use crate::recipients::Recipients;
use crate::streams::base::base;
use crate::{ClientId, EventId, LinkId, Position, Refusal, RequestId};
use bytes::Bytes;
use enroute_filter::Event;
use std::sync::Arc;
use std::time::Duration;

impl Streams {
    /// Publishes a reliable event, or queues it until the stream has room and its marker is stored.
    pub(crate) fn publish_reliable(
        &mut self,
        publisher: (ClientId, RequestId),
        event: &Event,
        local: &mut Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        if self.sources.admit(publisher, event, &mut self.journal, net)? {
            self.publish_now(publisher, event, local, net);
        }
        Ok(())
    }

    /// Publishes the queued reliable events for which there is room, or whose deadline has passed.
    pub(crate) fn publish_queued(&mut self, local: &mut Recipients, net: &mut Network) {
        while let Some((publisher, event)) = self.sources.admit_queued(&mut self.journal, net) {
            self.publish_now(publisher, &event, local, net);
        }
        net.cx.timers.set(Timer::StreamBufferDeadline, self.sources.admission_deadline());
    }

    fn publish_now(
        &mut self,
        publisher: (ClientId, RequestId),
        event: &Event,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let id = net.cx.next_event_id();
        let here = self.deliver_now(id, event, Passage::of(Stream::Reliable), local, net);
        let beyond = self.sources.publish_in_stream(Stream::Reliable, id, event, outlets!(self), net)
            + local.groups.assign(id, event, &mut local.requests, net).copies;
        net.cx.send_receipt(publisher, id, here.leaves.copies + beyond, true);
    }

    pub(crate) fn match_batch_for_replays(&mut self, batch: &mut Batch) {
        self.replays.match_batch(batch);
    }

    /// Offers the durable subscriptions and the replays an event that no cursor of this broker tracks. Returns the
    /// number of those that match it.
    #[inline]
    pub(crate) fn offer(&mut self, id: EventId, event: &Event, net: &mut Network) -> usize {
        self.durables.retained.retain_passing(id, event, &mut self.journal, &mut net.cx);
        if !self.durables.has_durable_subscriptions() && !self.replays.has_replays() {
            return 0;
        }
        let arrival =
            Arrival { id, stream: None, event, latest: ANY_TIME, least_age: Duration::ZERO, age: Duration::ZERO };
        self.durables.store_for_durable(arrival, &mut self.journal, &mut net.cx)
            + self.replays.deliver_to_replays(id, None, event, Age::default(), base!(self), net)
    }

    /// Delivers such an event to all matching subscriptions and leaves, except over the link that it came from.
    fn deliver_now(
        &mut self,
        id: EventId,
        event: &Event,
        passage: Passage,
        local: &mut Recipients,
        net: &mut Network,
    ) -> DeliveryCounts {
        let durable = self.offer(id, event, net);
        DeliveryCounts { durable, ..local.clients.deliver_published_by(id, event, passage, ANY_TIME, net) }
    }

    /// Delivers an event of another broker's stream at a leaf. Durable subscriptions get their copy of a durable event
    /// from the feed.
    fn deliver_at_leaf(
        &mut self,
        id: EventId,
        event: &Event,
        passage: Passage,
        local: &mut Recipients,
        net: &mut Network,
    ) -> DeliveryCounts {
        self.durables.retained.retain_passing(id, event, &mut self.journal, &mut net.cx);
        if passage.stream == Some(Stream::Reliable) {
            return self.deliver_now(id, event, passage, local, net);
        }
        let awaits_audit = self.leaf_streams.unaudited_since(net).is_some();
        let waiting = self.retrieval.on_live_event(id, event, passage, awaits_audit, &mut local.clients, net);
        let reached = local.clients.deliver_except(id, event, passage, &waiting, net);
        DeliveryCounts { durable: self.replays.offer_to_relays(id, event, net), ..reached }
    }

    /// Delivers a retained message that a leaf has missed to its plain subscriptions.
    pub(crate) fn deliver_repaired(&mut self, id: EventId, event: &Event, local: &mut Recipients, net: &mut Network) {
        let awaits_audit = self.leaf_streams.unaudited_since(net).is_some();
        let waiting = self.retrieval.on_repair(event, awaits_audit, &mut local.clients, &net.cx);
        local.clients.deliver_copy(id, event, |client, _| !waiting.contains(&client), &mut net.cx);
    }

    /// Records a copy for the audits and the retrieval. Returns whether its position has passed before.
    fn note_arrival(&mut self, id: EventId, stream: Stream, passage: Passage, net: &Network) -> bool {
        let has_passed = self.leaf_streams.has_passed(id, stream, net);
        if self.leaf_streams.note_arrival(id, stream, passage, net) && stream == Stream::Durable {
            self.retrieval.on_hole(id, &net.cx);
        }
        has_passed
    }

    /// Handles an event that a lower leaf pushes to the core, and that follows the position `previous`.
    pub(super) fn on_event_in_transit(
        &mut self,
        link: LinkId,
        (id, stream): (EventId, Stream),
        previous: Position,
        event: &Event,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let chain = self.leaf_streams.chain_after((id.origin, stream), previous);
        let passage = Passage { from: Some(link), chain: Some(chain), ..Passage::of(stream) };
        self.note_arrival(id, stream, passage, net);
        if self.leaf_streams.accept_in_transit(id, stream, previous, net) {
            self.deliver_at_leaf(id, event, passage, local, net);
        } else {
            local.clients.repeat_to_leaves(id, event, passage, net);
        }
    }

    /// Handles a reliable or durable event from the parent.
    pub(super) fn on_copy_from_parent(
        &mut self,
        stream: Stream,
        id: EventId,
        event: Bytes,
        chain: Option<Position>,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let event = Event::from_bytes(event, &net.cx.config.limits).ok();
        let passage = Passage { chain, ..Passage::of(stream) };
        let has_passed = self.note_arrival(id, stream, passage, net);
        let is_new = self.leaf_streams.accept_from_parent(id, stream, event.is_some() && !has_passed, &mut net.cx);
        let is_allowed =
            |event: &Event| stream == Stream::Durable || net.interest.is_authorized(id.origin, event, &mut net.cx);
        match event.filter(is_allowed) {
            Some(event) if is_new => {
                let reached = self.deliver_at_leaf(id, &event, passage, local, net);
                net.cx.count_arrival(reached.total());
            }
            Some(event) => local.clients.repeat_to_leaves(id, &event, passage, net),
            None => {}
        }
    }

    /// Sends a local event that has been stored, and the receipt if a client published it.
    pub(super) fn publish_stored(
        &mut self,
        at: Position,
        publisher: Option<(ClientId, RequestId)>,
        event: &Event,
        names: &[Arc<str>],
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let id = net.cx.own_id(at);
        let here =
            local.clients.deliver_with_age(id, event, Passage::of(Stream::Durable), ANY_TIME, Duration::ZERO, net);
        let beyond = self.sources.publish_in_stream(Stream::Durable, id, event, outlets!(self), net)
            + local.groups.assign_with_age(id, event, Some(Duration::ZERO), &mut local.requests, net).copies;
        let stored = StoredEvent { at, id, age: Duration::ZERO, event, matched: &Matched::default() };
        self.durables.deliver_stored(stored, names, &mut self.journal, net);
        self.replays.deliver_to_replays(id, Some(Stream::Durable), event, Age::default(), base!(self), net);
        if let Some(publisher) = publisher {
            net.cx.send_receipt(publisher, id, here.leaves.copies + beyond, true);
        }
    }

    /// Changes a session and publishes an event, atomically. The caller has checked both.
    pub(crate) fn change_session(
        &mut self,
        name: &Arc<str>,
        step: Step,
        change: Change,
        event: Option<Event>,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let had_filters = self.durables.sessions.has_filters();
        let added: Vec<_> = change.put.iter().filter_map(|(_, value)| value.filter.clone()).collect();
        let record = SessionRecord::Changed { name: name.clone(), step, change };
        let has_new_filters = self.durables.apply_edit(&record, &mut self.journal, net);
        if has_new_filters {
            // Otherwise a crash would bring the new filters events that are older than they are.
            self.readers.store_cursors(&mut self.journal, &mut net.cx);
        }
        match event {
            Some(event) => {
                if let Some(event) = self.durables.publish_for_session(record, event.unshared(), &mut self.journal, net)
                {
                    let id = net.cx.next_event_id();
                    self.deliver_now(id, &event, Passage::of(Stream::Reliable), local, net);
                    self.sources.publish_in_stream(Stream::Reliable, id, &event, outlets!(self), net);
                    local.groups.assign(id, &event, &mut local.requests, net);
                }
            }
            None => self.journal.append_session(record, &mut net.cx),
        }
        if has_new_filters {
            self.durables.update_feed(&added, lower!(self), net);
        }
        if had_filters != self.durables.sessions.has_filters() {
            announce_home(SESSIONS_NAME, !had_filters, net);
        }
    }
}
