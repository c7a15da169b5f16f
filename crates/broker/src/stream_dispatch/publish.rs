//! The ways in which events enter this layer: reliable publications, and events that durable subscriptions and replays
//! receive besides the plain subscriptions.

use super::{Streams, lower, outlets};
use crate::common::Batch;
use crate::context::Timer;
use crate::durable::{Arrival, StoredEvent, announce_home};
use crate::envelope::session::Change;
use crate::envelope::{Age, LOCAL_CHAIN, SESSIONS_NAME, Stream, is_revocation_request};
use crate::journal::{Matched, OnCommit, SessionRecord, Step};
use crate::overlay::interest::Network;
use crate::overlay::subscribers::{ANY_TIME, Passage};
use crate::recipients::Recipients;
use crate::streams::base::base;
use crate::{ClientId, EventId, LinkId, Position, Refusal, Reply, RequestId};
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
        // The gap would end with this process, and no cursor would notice the loss after a restart.
        if let Some(refusal) = self.journal.log_failure()
            && !self.durables.matching_durable_names(event).is_empty()
        {
            return Err(refusal);
        }
        self.declare_for(event, net);
        if self.sources.admit(publisher, event, &mut self.journal, net)? {
            self.publish_now(publisher, event, local, net);
        }
        Ok(())
    }

    /// Publishes the queued reliable events for which there is room, or whose deadline has passed.
    pub(crate) fn publish_queued(&mut self, local: &mut Recipients, net: &mut Network) {
        self.review_declaration(net);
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
        let appended = self.journal.last_appended();
        let copies = self.send_reliable(id, event, local, net);
        if self.journal.failure().is_some() {
            // A crash would lose a gap that waits for further drops, so the consumers get it before the receipt.
            self.durables.report_dropped(&mut self.journal, &mut net.cx);
        }
        if self.journal.last_appended() == appended {
            return net.cx.send_receipt(publisher, id, copies, true);
        }
        // The durable subscriptions of this broker have no cursor in its stream, so a crash would leave them no gap.
        let receipt = Reply::Published(net.cx.count_publication(id, copies, true));
        self.durables.when_stored(OnCommit::Reply(publisher.0, publisher.1, receipt), lower!(self), net);
    }

    /// Delivers and sends a reliable event of this broker. Returns the number of other brokers that get it.
    fn send_reliable(&mut self, id: EventId, event: &Event, local: &mut Recipients, net: &mut Network) -> usize {
        let (stream, age) = (Stream::Reliable, Age::default());
        self.offer_as(id, event, true, net);
        let feeds = self.reliable_feeds.takers(id, Some(stream), event, age, net);
        let here =
            local.clients.deliver_published_by(id, event, own_passage(stream, event, &feeds.fed, net), ANY_TIME, net);
        let beyond = self.sources.publish_in_stream(stream, id, event, outlets!(self), net)
            + local.groups.assign(id, event, &mut local.requests, net).copies;
        self.reliable_feeds.deliver_to(&feeds, id, event, age, base!(self), net);
        here.leaves.copies + beyond
    }

    pub(crate) fn match_batch_for_replays(&mut self, batch: &mut Batch) {
        self.replays.match_batch(batch);
        self.reliable_feeds.match_batch(batch);
    }

    /// Offers the durable subscriptions and the replays an event that no cursor of this broker tracks. Returns the
    /// number of those that match it.
    #[inline]
    pub(crate) fn offer(&mut self, id: EventId, event: &Event, net: &mut Network) -> usize {
        self.offer_as(id, event, false, net)
    }

    #[inline]
    fn offer_as(&mut self, id: EventId, event: &Event, is_reliable: bool, net: &mut Network) -> usize {
        self.durables.retained.retain_passing(id, event, &mut self.journal, &mut net.cx);
        if !self.durables.has_durable_subscriptions() && !self.replays.has_replays() || is_revocation_request(id, event)
        {
            return 0;
        }
        let arrival = Arrival {
            id,
            stream: None,
            is_reliable,
            event,
            latest: ANY_TIME,
            least_age: Duration::ZERO,
            age: Duration::ZERO,
        };
        self.durables.store_for_durable(arrival, &mut self.journal, &mut net.cx)
            + self.replays.deliver_to_replays(id, None, event, Age::default(), base!(self), net)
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
        let takers = self.replays.takers(id, Some(Stream::Durable), event, Age::default(), net);
        let passage = own_passage(Stream::Durable, event, &takers.fed, net);
        let here = local.clients.deliver_with_age(id, event, passage, ANY_TIME, Duration::ZERO, net);
        let beyond = self.sources.publish_in_stream(Stream::Durable, id, event, outlets!(self), net)
            + local.groups.assign_with_age(id, event, Some(Duration::ZERO), &mut local.requests, net).copies;
        let stored = StoredEvent { at, id, age: Duration::ZERO, event, matched: &Matched::default() };
        self.durables.deliver_stored(stored, names, &mut self.journal, net);
        self.replays.deliver_to(&takers, id, event, Age::default(), base!(self), net);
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
                    self.declare_for(&event, net);
                    self.send_reliable(net.cx.next_event_id(), &event, local, net);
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

/// The passage of an event that is published here.
fn own_passage<'a>(stream: Stream, event: &Event, fed: &'a [LinkId], net: &Network) -> Passage<'a> {
    Passage { chain: net.interest.is_local(event).then_some(LOCAL_CHAIN), fed, ..Passage::of(stream) }
}
