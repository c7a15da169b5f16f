//! Events at their destination: handed to the clients here, and to the leaf brokers below, that want them.

use super::Clients;
use crate::envelope::{Stream, encode_durable_event};
use crate::interest::Network;
use crate::routing::SentCopies;

use crate::{EventFrame, EventId, LinkId, Output, Time};
use enroute_filter::Event;
use smallvec::smallvec;

/// Whom an event has reached here.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DeliveryCounts {
    /// Clients that it was delivered to.
    pub(crate) clients: usize,
    /// Leaf brokers that it was sent down to.
    pub(crate) leaves: SentCopies,
    /// Durable subscriptions that it is kept for.
    pub(crate) durable: usize,
}

impl DeliveryCounts {
    /// Who may answer, if it is a request.
    pub(crate) fn responders(&self) -> usize {
        self.clients + self.durable
    }

    /// The number of recipients of all kinds.
    pub(crate) fn total(&self) -> usize {
        self.responders() + self.leaves.copies
    }
}

impl Clients {
    /// As [`Streams::deliver`], but not to subscriptions that are newer than the event, which was published at `latest`. It may be of a
    /// stream.
    pub(crate) fn deliver_published_by(
        &mut self,
        (id, stream): (EventId, Option<Stream>),
        event: &Event,
        from: Option<LinkId>,
        latest: Time,
        net: &mut Network,
    ) -> DeliveryCounts {
        net.interest.observe(event);
        let from = from.or_else(|| net.interest.leaves.link_to_source(id.origin));
        let before = net.cx.out.len();
        let mut leaves = self.deliver(id, event, latest, &mut net.cx.out);
        let mut reached = DeliveryCounts { clients: net.cx.out.len() - before, ..DeliveryCounts::default() };
        net.cx.counters.delivered += reached.clients as u64;
        if leaves.is_empty() {
            return reached;
        }
        // What a leaf wanted that is gone may still be there.
        leaves.retain(|&link| Some(link) != from && net.interest.leaves.has_link(link));
        net.cx.counters.forwarded += leaves.len() as u64;
        for link in leaves {
            let Some(leaf) = net.interest.leaves.count_event_sent(link) else { continue };
            reached.leaves.add(leaf.0);
            let event = match stream {
                Some(Stream::Durable) if net.interest.leaves.control_capable_leaf(link).is_some() => {
                    encode_durable_event(event)
                }
                _ => event.as_bytes().clone(),
            };
            let frame = EventFrame { hop_limit: 0, destinations: smallvec![leaf], id, event };
            net.cx.out.push(Output::Forward { link, frame });
        }
        reached
    }
}
