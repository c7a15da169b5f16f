//! The source's side of a [fetch](crate::streams::fetch): queries, credit and cancellation.

use super::Sources;
use super::outlets::Outlets;
use super::response::Response;
use crate::BrokerId;
use crate::envelope::{Origin, Request, Signal, StreamMessage};
use crate::overlay::interest::Network;
use crate::streams::fetch::size_of_part;
use crate::streams::pacing::{Flow, Outgoing, Pacer};

fn flow_of(origin: Origin, request: Request) -> Flow {
    match request {
        Request::Fetch(_) => Flow::Stream(origin.0),
        Request::Replay(id) => Flow::Replay(id),
        Request::Relay(id) => Flow::Feed(id),
    }
}

impl Sources {
    /// The response to a request, if it is paused or waits for the log or for a leaf broker.
    pub(super) fn find_response(&mut self, to: BrokerId, origin: Origin, request: Request) -> Option<&mut Response> {
        let paused = self.paused.get_mut(&(to, origin.1)).and_then(|paused| paused.get_mut(&flow_of(origin, request)));
        let mut all = paused
            .into_iter()
            .chain(self.reads.values_mut())
            .chain(&mut self.fenced)
            .chain(self.leaf_fetches.waiting(origin));
        all.find(|response| response.answers(to, origin, request))
    }

    /// Whether a request is still being answered. If the response waits for a leaf broker, that is asked in turn.
    pub(crate) fn is_answering(
        &mut self,
        to: BrokerId,
        origin: Origin,
        request: Request,
        outlets: &mut Outlets,
        net: &mut Network,
    ) -> bool {
        self.check_leaf_fetches(origin, outlets.pacer, net);
        self.report_barrier_progress(to, origin, request, outlets, net);
        self.find_response(to, origin, request).is_some() || self.upstreams[origin.1 as usize].has_barrier(request)
    }

    pub(crate) fn on_query(
        &mut self,
        to: BrokerId,
        origin: Origin,
        request: Request,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        outlets.pacer.introduce_again((to, origin.1), flow_of(origin, request));
        if !self.is_answering(to, origin, request, outlets, net) {
            let (flow, id) = (flow_of(origin, request), net.cx.next_control_id());
            let message = StreamMessage::Signal(Signal::Ended(request));
            outlets.pacer.send_in_order(Outgoing { to, origin, flow, id, message }, net);
        }
    }

    pub(crate) fn on_credit(
        &mut self,
        to: BrokerId,
        origin: Origin,
        request: Request,
        size: u64,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        let queued =
            outlets.pacer.outbox((to, origin.1)).into_iter().flat_map(|it| it.queued(flow_of(origin, request)));
        let sizes = queued.map(|message| match message {
            StreamMessage::FetchResponse(part) | StreamMessage::ReplayResponse(part) => size_of_part(part),
            _ => 0,
        });
        let unsent = sizes.sum();
        if self.find_response(to, origin, request).is_some_and(|response| response.allowance.grant(size, unsent))
            && let Some(response) = self.take_paused((to, origin.1), flow_of(origin, request))
        {
            self.resume_response(response, outlets, net);
        }
    }

    /// Ends the response to a replay's fetch, and discards what has not been sent of it.
    pub(crate) fn cancel_response(
        &mut self,
        to: BrokerId,
        origin: Origin,
        request: Request,
        pacer: &mut Pacer,
        net: &mut Network,
    ) {
        let Request::Replay(id) = request else { return };
        self.discard_flow((to, origin.1), Flow::Replay(id), pacer);
        self.reads.retain(|_, response| !response.answers(to, origin, request));
        self.stop_waiting_for_leaf(to, origin, request, pacer, net);
        self.upstreams[origin.1 as usize].drop_barrier(request);
    }
}
