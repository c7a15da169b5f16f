//! Delivers an event at its destination, to the matching clients and leaves.

use super::Clients;
use crate::capabilities::Capability;
use crate::envelope::{Stream, encode_copy_for_leaf};
use crate::interest::Network;
use crate::output::Output;
use crate::routing::SentCopies;
use crate::{EventFrame, EventId, LinkId, Time};
use enroute_filter::Event;
use smallvec::smallvec;

/// The recipients of an event at this broker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DeliveryCounts {
    /// The number of clients that received it.
    pub(crate) clients: usize,
    /// The copies that were sent to leaves.
    pub(crate) leaves: SentCopies,
    /// The number of durable subscriptions and replays that matched it.
    pub(crate) durable: usize,
}

impl DeliveryCounts {
    /// The number of local recipients that may reply to a request.
    pub(crate) fn responders(&self) -> usize {
        self.clients + self.durable
    }

    /// The number of recipients of all kinds.
    pub(crate) fn total(&self) -> usize {
        self.responders() + self.leaves.copies
    }
}

impl Clients {
    /// Delivers an event that was published no later than `latest`, and skips the subscriptions created after that. The
    /// event is not sent back on the link `from`.
    pub(crate) fn deliver_published_by(
        &mut self,
        id: EventId,
        stream: Option<Stream>,
        event: &Event,
        from: Option<LinkId>,
        latest: Time,
        net: &mut Network,
    ) -> DeliveryCounts {
        net.interest.observe(event);
        let before = net.cx.out.len();
        let leaves = self.deliver(id, event, latest, &mut net.cx.out);
        let mut reached = DeliveryCounts { clients: net.cx.out.len() - before, ..DeliveryCounts::default() };
        net.cx.counters.delivered += reached.clients as u64;
        if !leaves.is_empty() {
            send_to_leaves(leaves, id, stream, event, from, &mut reached, net);
        }
        reached
    }

    /// Passes on an event that this leaf has delivered before. A lower leaf may have attached since, and the others
    /// recognise the duplicate.
    pub(crate) fn repeat_to_leaves(&mut self, id: EventId, stream: Stream, event: &Event, net: &mut Network) {
        let mut leaves: Vec<LinkId> = self.index.matches(event).1.into_iter().collect();
        leaves.retain(|link| net.interest.leaves.capabilities(*link).supports(Capability::Signals));
        send_to_leaves(leaves, id, Some(stream), event, None, &mut DeliveryCounts::default(), net);
    }
}

fn send_to_leaves(
    mut leaves: Vec<LinkId>,
    id: EventId,
    stream: Option<Stream>,
    event: &Event,
    from: Option<LinkId>,
    reached: &mut DeliveryCounts,
    net: &mut Network,
) {
    // The leaves on the way to a source lack the events that were fetched from it, or that took another path.
    let has_event = |link: &LinkId| net.interest.leaves.control_capable_leaf(*link) == Some(id.origin);
    let from = from.or_else(|| net.interest.leaves.link_to_source(id.origin).filter(has_event));
    // The filters of a departed leaf may still be in the matcher.
    leaves.retain(|&link| Some(link) != from && net.interest.leaves.has_link(link));
    net.cx.counters.forwarded += leaves.len() as u64;
    let mut in_stream = None;
    for link in leaves {
        let Some(leaf) = net.interest.leaves.count_event_sent(link) else { continue };
        reached.leaves.add(leaf.0);
        // A stream can lag far behind its source's other events, so a leaf must be able to tell them apart.
        let is_understood = |stream: &Stream| match stream {
            Stream::Reliable => net.interest.leaves.capabilities(link).supports(Capability::Signals),
            Stream::Durable => net.interest.leaves.control_capable_leaf(link).is_some(),
        };
        let event = match stream.filter(is_understood) {
            Some(stream) => in_stream.get_or_insert_with(|| encode_copy_for_leaf(event, stream)).clone(),
            None => event.as_bytes().clone(),
        };
        let frame = EventFrame { hop_limit: 0, destinations: smallvec![leaf], id, event };
        net.cx.out.push(Output::Forward { link, frame });
    }
}
