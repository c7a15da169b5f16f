//! Handles [signals](Signal), and with them the life of a request between brokers that know them.
//!
//! 1. A request is never repeated because of a timeout, since its response may only be slow. The requester sends a
//!    query instead. If no response is in progress, the source says so after all messages that it has sent for the
//!    request. Only then does the requester know that something was lost.
//! 2. A response may be [a limited size](MAX_RESPONSE_SIZE) ahead of the requester's credit, so it continues without a
//!    pause for as long as the requester keeps up.
//! 3. A requester cancels a response that it no longer needs.

use super::pacing::{Flow, Outgoing};
use super::{Response, Streams};
use crate::envelope::{FetchResponse, Origin, Request, Signal, StreamMessage};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::{BrokerId, Time};
use std::time::Duration;

/// The most that a response sends beyond its credit, as a sum of [`size_of_event`].
pub(super) const MAX_RESPONSE_SIZE: u64 = 1 << 20;
/// A requester grants credit in steps of this size.
const CREDIT_STEP: u64 = MAX_RESPONSE_SIZE / 4;
/// A response that has begun is queried after at least this long without a message.
pub(super) const RESPONSE_SILENCE: Duration = Duration::from_secs(2);

/// The credit that an event needs. The minimum limits a response to 4,096 events.
pub(super) fn size_of_event(bytes: usize) -> u64 {
    bytes.max(256) as u64
}

fn size_of_part(part: &FetchResponse) -> u64 {
    if part.event.is_empty() { 0 } else { size_of_event(part.event.len()) }
}

/// A requester's record of a response that has not ended.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Incoming {
    /// The time of its last message.
    pub(super) heard_at: Option<Time>,
    received: u64,
    credited: u64,
}

impl Incoming {
    pub(super) fn note(&mut self, part: &FetchResponse, now: Time) {
        self.heard_at = Some(now);
        self.received += size_of_part(part);
    }

    /// The credit to grant now, if any.
    pub(super) fn take_credit(&mut self) -> Option<u64> {
        (self.received >= self.credited + CREDIT_STEP).then(|| {
            self.credited = self.received;
            self.received
        })
    }

    /// The time until which the last message from a broker shows that the response is progressing, if that is to come.
    pub(super) fn progresses_until(&self, from: BrokerId, net: &Network) -> Option<Time> {
        self.heard_at.map(|at| at + net.retry_delay(from, RESPONSE_SILENCE)).filter(|until| *until > net.cx.now)
    }
}

fn flow_of(origin: Origin, request: Request) -> Flow {
    match request {
        Request::Fetch(_) => Flow::Stream(origin.0),
        Request::Replay(id) => Flow::Replay(id),
        Request::Relay(id) => Flow::Feed(id),
    }
}

impl Streams {
    /// Sends a signal, unless the receiver is too old to know it.
    pub(super) fn send_signal(&mut self, to: BrokerId, origin: Origin, signal: Signal, net: &mut Network) {
        if self.pacer.is_paced(to) {
            self.send_message(to, origin, &StreamMessage::Signal(signal), net);
        }
    }

    /// Handles a signal. One from a requester concerns the stream `requested`, and one from a source `theirs`.
    pub(super) fn on_signal(
        &mut self,
        from: BrokerId,
        [requested, theirs]: [Origin; 2],
        signal: Signal,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let (stream, is_leaf) = (requested.1, net.interest.uplink.is_some());
        let is_from_leaf = !is_leaf && net.interest.leaves.link_to_source(from).is_some();
        match signal {
            Signal::Probe(number) => self.on_probe((from, stream), number, net),
            Signal::Echo(number) => {
                self.on_echo((from, stream), number, net);
                if is_leaf {
                    self.publish_queued(local, net);
                }
            }
            Signal::Query(Request::Relay(feed)) if is_from_leaf => self.on_relay_query(from, feed, net),
            Signal::Query(request) => self.on_query(from, requested, request, net),
            Signal::Cancel(request) => self.cancel_response(from, requested, request, net),
            Signal::Credit(request, size) => self.on_credit(from, requested, request, size, net),
            Signal::Ended(Request::Fetch(id)) => self.on_fetch_ended(theirs, id, net),
            Signal::Ended(Request::Replay(id)) if is_from_leaf => self.on_leaf_fetch_ended(theirs, id, net),
            Signal::Ended(Request::Replay(id)) => self.on_replay_fetch_ended(id, net),
            Signal::Ended(Request::Relay(feed)) => self.on_relay_ended(feed, net),
            Signal::Hold(holds) if is_leaf => self.on_hold((from, stream), holds, net),
            Signal::Audit(request) if is_from_leaf => self.audit_for_leaf(from, stream, &request, net),
            Signal::ContinueAudit { id, source, after } if is_from_leaf => {
                self.continue_audit(from, (source, stream), id, after, net)
            }
            Signal::Missed(missed) if is_leaf => self.on_missed(stream, missed, local, net),
            Signal::Audited(id) if is_leaf => self.on_audited(stream, id, &net.cx),
            Signal::Standby(question) if is_leaf => self.on_standby_question(question, net),
            Signal::Standby(question) if is_from_leaf => self.on_standby(from, question, net),
            Signal::Capabilities { capabilities, .. } if is_leaf => {
                self.on_statement_from_core(from, capabilities, net)
            }
            Signal::Capabilities { capabilities, .. } => self.on_statement_from_peer(from, capabilities, net),
            Signal::Witness(witness) if !is_from_leaf => self.on_witness(from, requested, witness, local, net),
            Signal::Verdict(verdict) if is_from_leaf => self.send_verdict(verdict.reader, theirs, verdict, net),
            Signal::Verdict(verdict) => self.on_verdict(from, theirs, verdict, local, net),
            Signal::Hold(_)
            | Signal::Standby(_)
            | Signal::Audit(_)
            | Signal::ContinueAudit { .. }
            | Signal::Missed(_)
            | Signal::Audited(_)
            | Signal::Witness(_) => net.cx.counters.strays += 1,
        }
    }

    /// The response to a request, if it is paused or waits for the log or for a leaf broker.
    pub(super) fn find_response(&mut self, to: BrokerId, origin: Origin, request: Request) -> Option<&mut Response> {
        let outbox = self.pacer.outbox_mut((to, origin.1));
        let paused = outbox.and_then(|outbox| outbox.paused.get_mut(&flow_of(origin, request)));
        let mut all = paused.into_iter().chain(self.storage.responses_mut()).chain(self.leaf_fetches.waiting(origin));
        all.find(|response| response.answers(to, origin, request))
    }

    /// Whether a request is still being answered. If the response waits for a leaf broker, that is asked in turn.
    pub(super) fn is_answering(&mut self, to: BrokerId, origin: Origin, request: Request, net: &mut Network) -> bool {
        self.check_leaf_fetches(origin, net);
        self.report_barrier_progress(to, origin, request, net);
        self.find_response(to, origin, request).is_some() || self.upstreams[origin.1 as usize].has_barrier(request)
    }

    fn on_query(&mut self, to: BrokerId, origin: Origin, request: Request, net: &mut Network) {
        if !self.is_answering(to, origin, request, net) {
            let (flow, id) = (flow_of(origin, request), net.cx.next_control_id());
            let message = StreamMessage::Signal(Signal::Ended(request));
            self.send_in_order(Outgoing { to, origin, flow, id, message }, net);
        }
    }

    fn on_credit(&mut self, to: BrokerId, origin: Origin, request: Request, size: u64, net: &mut Network) {
        let queued = self.pacer.outbox((to, origin.1)).into_iter().flat_map(|it| it.queued(flow_of(origin, request)));
        let sizes = queued.map(|message| match message {
            StreamMessage::FetchResponse(part) | StreamMessage::ReplayResponse(part) => size_of_part(part),
            _ => 0,
        });
        let unsent = sizes.sum();
        if self.find_response(to, origin, request).is_some_and(|response| response.grant(size, unsent))
            && let Some(outbox) = self.pacer.outbox_mut((to, origin.1))
            && let Some(response) = outbox.paused.remove(&flow_of(origin, request))
        {
            self.resume_response(response, net);
        }
    }

    /// Ends the response to a replay's fetch, and discards what has not been sent of it.
    fn cancel_response(&mut self, to: BrokerId, origin: Origin, request: Request, net: &mut Network) {
        let Request::Replay(id) = request else { return };
        self.pacer.drop_flow((to, origin.1), Flow::Replay(id));
        self.storage.cancel_responses(|response| response.answers(to, origin, request));
        self.stop_waiting_for_leaf(to, origin, request, net);
        self.upstreams[origin.1 as usize].drop_barrier(request);
    }

    /// Cancels a replay's fetch from a stream, wherever that is served.
    pub(super) fn cancel_fetch(&mut self, origin: Origin, number: u64, net: &mut Network) {
        let (proxy, request) = (self.proxy_or_source(origin), Request::Replay(net.cx.own_position(number)));
        if proxy == net.cx.identity.id {
            self.cancel_response(proxy, origin, request, net);
        } else if net.router.topology().route(proxy).is_some() {
            self.send_signal(proxy, origin, Signal::Cancel(request), net);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::Stream;
    use crate::{Config, Position};
    use enroute_filter::{Event, Filter};

    #[test]
    fn credit_without_echoes_does_not_fill_the_outbox() {
        let (mut streams, mut net) = (Streams::default(), Network::for_test("source", Config::default()));
        let (peer, origin, event) = (BrokerId(7), net.cx.own_stream(Stream::Reliable), Event::builder().build());
        let event = event.expect("an event");
        for _ in 0..20_000 {
            streams.publish_in_stream(Stream::Reliable, net.cx.next_event_id(), &event, &mut net);
        }
        streams.pacer.assume(peer, Time(u64::MAX));
        let (id, filter) = (Position { incarnation: 1, number: 1 }, Some(Filter::always().into()));
        streams.begin_response(Response::new(peer, origin, id, filter, id), Duration::ZERO, &mut net);
        for _ in 0..10 {
            streams.on_credit(peer, origin, Request::Replay(id), u64::MAX, &mut net);
        }
        let queued = streams.pacer.outbox((peer, origin.1)).expect("an outbox").queued(Flow::Replay(id)).count();
        assert_eq!(queued as u64, MAX_RESPONSE_SIZE / size_of_event(0));
    }
}
