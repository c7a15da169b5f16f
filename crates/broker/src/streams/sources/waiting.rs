//! The responses that wait for the [pacer](crate::streams::pacing) or for the log, and the events that continue them.

use super::Sources;
use super::outlets::Outlets;
use super::response::{Response, responds_to_proxy};
use super::source::ReaderState;
use crate::common::{INITIAL_RETRY_DELAY, PeerFilter};
use crate::context::Context;
use crate::envelope::{FetchStatus, Stream};
use crate::journal::{Deferral, Journal, OnCommit, ReadOwner, ReadResult};
use crate::overlay::interest::Network;
use crate::streams::pacing::{Destination, Flow, Outbox, Pacer, resume_soon};
use crate::{After, BrokerId};
use std::sync::Arc;

impl Sources {
    /// Starts afresh on a new route to a core broker. Without a route, the waiting messages are dropped too, and their
    /// receivers fetch them again.
    pub(crate) fn on_route_changed(&mut self, broker: BrokerId, outlets: &mut Outlets, net: &mut Network) {
        if !outlets.pacer.is_paced(broker) {
            return;
        }
        let has_route = net.router.topology().route(broker).is_some();
        if !has_route {
            // A reliable event is sent anyway, because a stop could precede the fetch.
            for origin in Vec::from_iter(self.streams.origins().filter(|it| it.1 == Stream::Durable)) {
                self.streams[origin].readers.entry(broker).and_modify(|reader| reader.was_cut_off = true);
            }
        }
        for stream in Stream::ALL {
            outlets.pacer.restart_window((broker, stream), has_route);
            if !has_route {
                self.paused.remove(&(broker, stream));
            }
            self.release((broker, stream), outlets, net);
        }
    }

    /// Makes a broker that is reachable again fetch. It may have further filters, and may not have noticed the outage.
    pub(crate) fn on_route_returned(&mut self, broker: BrokerId, pacer: &Pacer, net: &Network) {
        for origin in Vec::from_iter(self.streams.origins().filter(|_| pacer.is_paced(broker))) {
            if let Some(reader) = self.streams[origin].readers.get_mut(&broker) {
                reader.fall_behind();
                self.reminders.start((broker, origin), net.cx.now + net.retry_delay(broker, INITIAL_RETRY_DELAY));
            }
        }
    }

    /// Sends the reliable events that wait for a window, because only this broker's memory has them.
    pub(super) fn flush_reliable(&mut self, outlets: &mut Outlets, net: &mut Network) {
        let destinations = Vec::from_iter(outlets.pacer.paced_brokers().into_iter().map(|to| (to, Stream::Reliable)));
        for destination in &destinations {
            outlets.pacer.remove_limit(*destination);
        }
        for destination in destinations {
            self.release(destination, outlets, net);
            while self.has_postponed_events(destination, outlets.pacer) {
                self.on_resume_due(destination.0, destination.1, outlets, net);
            }
        }
    }

    /// Whether events for a cursor wait only for the end of the current input.
    fn has_postponed_events(&self, destination: Destination, pacer: &Pacer) -> bool {
        let is_paused = self.paused.get(&destination).is_some_and(|all| all.values().any(|it| it.filter.is_none()));
        pacer.outbox(destination).is_some_and(|outbox| outbox.has_room() && (outbox.is_busy() || is_paused))
    }

    /// Sends the waiting messages of an outbox while its window has room. At a leaf broker, they take turns with the
    /// new events of its own stream.
    pub(crate) fn release(&mut self, destination: Destination, outlets: &mut Outlets, net: &mut Network) {
        let is_leaf = net.interest.uplink.is_some();
        loop {
            let has_released = self.release_one(destination, outlets, net);
            let has_pushed = is_leaf && self.push_one(destination, outlets.pacer, net);
            if !has_released && !has_pushed {
                break;
            }
        }
        if is_leaf {
            self.answer_barriers(destination.1, outlets, net);
        }
    }

    /// Sends one waiting message, and returns whether further ones may follow during this input.
    fn release_one(&mut self, destination: Destination, outlets: &mut Outlets, net: &mut Network) -> bool {
        let Some(drained) = outlets.pacer.send_next(destination, net) else { return false };
        if net.interest.uplink.is_some() {
            self.extend_hold(destination.1, net);
        }
        let mut is_scanning = false;
        for (to, flow) in drained {
            is_scanning |= self.on_flow_drained((to, destination.1), flow, outlets, net);
        }
        // The responses of a convoy queue even what the window has room for, so nothing else ends a long scan.
        let must_yield = is_scanning && outlets.pacer.outbox(destination).is_some_and(Outbox::can_send);
        if must_yield {
            resume_soon(destination, net);
        }
        !must_yield
    }

    /// Continues the response of a flow whose queue is empty. Returns whether it has paused again before the head.
    fn on_flow_drained(
        &mut self,
        destination: Destination,
        flow: Flow,
        outlets: &mut Outlets,
        net: &mut Network,
    ) -> bool {
        let Some(response) = self.take_paused(destination, flow) else {
            if let Flow::Stream(source) = flow
                && let Some(reader) = self.streams[(source, destination.1)].readers.get(&destination.0)
                && reader.state == ReaderState::Live
            {
                outlets.pacer.leave_convoy(destination, flow);
            }
            return false;
        };
        self.on_response_drained(response, outlets, net);
        let paused = self.paused.get(&destination).and_then(|paused| paused.get(&flow));
        paused.is_some_and(|it| it.filter.is_none() && it.at < self.visible_head(it, net))
    }

    /// Continues the work for a destination that was put off until now.
    pub(crate) fn on_resume_due(&mut self, to: BrokerId, stream: Stream, outlets: &mut Outlets, net: &mut Network) {
        if let Some((outbox, paused)) = outlets.pacer.outbox((to, stream)).zip(self.paused.get_mut(&(to, stream))) {
            let drained: Vec<_> = paused.extract_if(.., |flow, _| !outbox.has_queued(*flow)).collect();
            for (_, response) in drained {
                self.on_response_drained(response, outlets, net);
            }
        }
        self.send_leaf_fetches((to, stream), outlets.pacer, net);
        self.release((to, stream), outlets, net);
    }

    /// Queues a response behind a fence if it has passed none, and the broker needs one. Returns whether it waits.
    pub(super) fn fence_response(&mut self, response: &Response, journal: &mut Journal, cx: &mut Context) -> bool {
        if response.is_past_fence {
            return false;
        }
        match journal.queue_after_fence(OnCommit::Respond, cx) {
            Deferral::Ready(_) => return false,
            Deferral::Queued => self.fenced.push_back(response.past_fence()),
            Deferral::Failed(_) => {}
        }
        true
    }

    pub(crate) fn on_fence_stored(&mut self, outlets: &mut Outlets, net: &mut Network) {
        match self.fenced.pop_front() {
            Some(barrier) if barrier.is_barrier() => self.end_response(&barrier, FetchStatus::CaughtUp, outlets, net),
            Some(response) => self.resume_response(response, outlets, net),
            None => {}
        }
    }

    pub(crate) fn on_probe_due(&mut self, to: BrokerId, stream: Stream, outlets: &mut Outlets, net: &mut Network) {
        if outlets.pacer.check_probe(to, stream, net) {
            self.paused.remove(&(to, stream));
        }
    }

    pub(super) fn take_paused(&mut self, destination: Destination, flow: Flow) -> Option<Response> {
        self.paused.get_mut(&destination)?.remove(&flow)
    }

    /// Discards the unsent part of a flow, and its paused response.
    pub(super) fn discard_flow(&mut self, destination: Destination, flow: Flow, pacer: &mut Pacer) {
        pacer.drop_flow(destination, flow);
        self.take_paused(destination, flow);
    }

    /// Discards the outboxes and the paused responses for a broker.
    pub(crate) fn forget_peer(&mut self, broker: BrokerId, pacer: &mut Pacer) {
        pacer.forget(broker);
        self.lower_readers.forget(broker);
        for stream in Stream::ALL {
            self.paused.remove(&(broker, stream));
        }
    }

    /// Lets a response wait for a read from the log.
    pub(super) fn read_for_response(
        &mut self,
        response: Response,
        after: After,
        bytes: usize,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if response.to != net.cx.identity.id {
            self.note_reader(response.origin, net);
        }
        let bytes = response.allowance.reduced_size().map_or(bytes, |size| size.min(bytes));
        let owner = if responds_to_proxy(&response, net) { ReadOwner::Upload } else { ReadOwner::Response };
        self.reads.insert(journal.start_read(owner, after, bytes, &mut net.cx), response);
    }

    /// Continues the response that waits for a read, unless it has been cancelled.
    pub(crate) fn on_read(&mut self, read: u64, found: &ReadResult, outlets: &mut Outlets, net: &mut Network) {
        if let Some(response) = self.reads.remove(&read) {
            self.on_read_for_response(response, found, outlets, net);
        }
    }

    /// The filter of the response that waits for a read, and whether the memory has its events too.
    pub(crate) fn filter_of_response(&self, read: u64) -> Option<(Arc<PeerFilter>, bool)> {
        let response = self.reads.get(&read)?;
        Some((response.filter.clone()?, self.continues_in_memory(response)))
    }
}
