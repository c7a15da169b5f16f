//! Delivers an event at its destination, to the matching clients and leaves.

use super::{Clients, Subscription};
use crate::context::{Context, Received, Receiver};
use crate::envelope::{LOCAL_CHAIN, Stream, encode_copy_for_leaf, is_for_revocations, is_revocation_request};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::overlay::routing::SentCopies;
use crate::{ClientId, Delivery, EventFrame, EventId, LinkId, MatchedSubscriptions, Position, Time};
use enroute_filter::Event;
use smallvec::SmallVec;
use std::time::Duration;

/// The way by which an event has reached this broker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Passage<'a> {
    pub(crate) stream: Option<Stream>,
    /// The link to a leaf that has the event already.
    pub(crate) from: Option<LinkId>,
    /// The chain of pushed events that it belongs to, if it has only passed between leaves.
    pub(crate) chain: Option<Position>,
    /// The sorted links that need no copy, because they lead to one leaf whose feed brings the event.
    pub(crate) fed: &'a [LinkId],
}

impl Passage<'_> {
    pub(crate) fn of(stream: Stream) -> Self {
        Passage { stream: Some(stream), ..Passage::default() }
    }
}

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
    /// Whether any client or leaf has a matching subscription.
    pub(crate) fn has_recipient(&mut self, event: &Event, net: &mut Network) -> bool {
        self.index.has_match(event) || !net.interest.leaves.recipients(event).is_empty()
    }

    /// Delivers an event that was published no later than `latest`, and skips the subscriptions created after that.
    pub(crate) fn deliver_published_by(
        &mut self,
        id: EventId,
        event: &Event,
        passage: Passage,
        latest: Time,
        net: &mut Network,
    ) -> DeliveryCounts {
        net.interest.observe(event);
        let clients = if is_revocation_request(id, event) {
            self.deliver_if(id, event, |_, it| it.filter.conjunctions().iter().any(is_for_revocations), &mut net.cx)
        } else {
            let clients = self.deliver(id, event, latest, &mut net.cx);
            net.cx.counters.delivered += clients as u64;
            clients
        };
        let mut reached = DeliveryCounts { clients, ..DeliveryCounts::default() };
        let leaves = net.interest.leaves.recipients(event);
        // An earlier run may have passed it on, so long ago that no leaf would recognise the copy.
        if !leaves.is_empty() && latest > net.cx.started_at {
            send_to_leaves(leaves, id, event, passage, &mut reached, net);
        }
        reached
    }

    /// As [`Clients::deliver_published_by`], and states the age of a durable event. The outputs are rewritten
    /// afterwards, so that other events pay nothing for this.
    pub(crate) fn deliver_with_age(
        &mut self,
        id: EventId,
        event: &Event,
        passage: Passage,
        latest: Time,
        age: Duration,
        net: &mut Network,
    ) -> DeliveryCounts {
        let before = net.cx.out.len();
        let reached = self.deliver_published_by(id, event, passage, latest, net);
        if passage.stream == Some(Stream::Durable) {
            self.mark_durable(id, event, latest, age, before, &mut net.cx);
        }
        reached
    }

    /// Delivers the event of a feed, which the lower leaves get from their own. Returns the number of clients.
    pub(crate) fn deliver_to_clients(
        &mut self,
        id: EventId,
        event: &Event,
        stream: Stream,
        latest: Time,
        age: Duration,
        net: &mut Network,
    ) -> usize {
        net.interest.observe(event);
        let before = net.cx.out.len();
        let clients = self.deliver(id, event, latest, &mut net.cx);
        net.cx.counters.delivered += clients as u64;
        if stream == Stream::Durable {
            self.mark_durable(id, event, latest, age, before, &mut net.cx);
        }
        clients
    }

    /// Rewrites the deliveries from the output `first` on, and withholds the event from the clients that are behind.
    fn mark_durable(
        &mut self,
        id: EventId,
        event: &Event,
        latest: Time,
        age: Duration,
        first: usize,
        cx: &mut Context,
    ) {
        if !self.uses_fan_out {
            return;
        }
        let dated = latest.min(cx.now);
        for output in &mut cx.out[first..] {
            let mut recipients = match output {
                Output::FanOut { recipients, .. } => std::mem::take(recipients),
                Output::Deliver { client, delivery } => {
                    vec![(*client, MatchedSubscriptions::Names(delivery.subscriptions.clone()))]
                }
                Output::DeliverByHandles { client, handles, .. } => {
                    vec![(*client, MatchedSubscriptions::Handles(Box::new(std::mem::take(handles))))]
                }
                _ => continue,
            };
            if !self.postponed.is_empty() {
                cx.queues.abandoned_ranges.extend(self.withhold(id, dated, &mut recipients, cx.now));
            }
            *output = Output::FanOutWithAge { id, event: event.clone(), recipients, age, dated };
        }
    }

    /// Delivers an event to some of the matching subscriptions, and returns the number of their clients.
    pub(super) fn deliver_if(
        &mut self,
        id: EventId,
        event: &Event,
        is_chosen: impl Fn(ClientId, &Subscription) -> bool,
        cx: &mut Context,
    ) -> usize {
        let slots = self.index.matches(event);
        let mut chosen = self.subscriptions_at(&slots);
        let mut clients = 0;
        chosen.retain(|(client, subscription)| is_chosen(*client, subscription));
        for same in chosen.chunk_by(|a, b| a.0 == b.0) {
            let event = event.as_bytes().clone();
            match Receiver::of(same[0].0) {
                Receiver::Client(client) => {
                    let subscriptions = same.iter().map(|(_, it)| it.name.text().clone()).collect();
                    cx.out.push(Output::Deliver { client, delivery: Delivery { id, event, subscriptions } });
                }
                Receiver::Internal(subsystem) => cx.queues.push(subsystem, Received::Copy { id, event }),
            }
            clients += 1;
        }
        cx.counters.delivered += clients as u64;
        clients
    }

    /// Passes on a copy that this leaf does not deliver. The lower leaves recognise a duplicate.
    pub(crate) fn repeat_to_leaves(&mut self, id: EventId, event: &Event, passage: Passage, net: &mut Network) {
        let leaves = net.interest.leaves.recipients(event);
        send_to_leaves(leaves, id, event, passage, &mut DeliveryCounts::default(), net);
    }
}

fn send_to_leaves(
    mut leaves: Vec<LinkId>,
    id: EventId,
    event: &Event,
    Passage { stream, from, chain, fed }: Passage,
    reached: &mut DeliveryCounts,
    net: &mut Network,
) {
    // The leaves on the way to a source lack the events that were fetched from it, or that took another path. Those
    // below it wait for the mark of a local event.
    let has_event = |link: &LinkId| net.interest.leaves.leaf_on(*link) == Some(id.origin) && chain != Some(LOCAL_CHAIN);
    let from = from.or_else(|| net.interest.leaves.link_to_source(id.origin).filter(has_event));
    leaves.retain(|&link| Some(link) != from);
    net.cx.counters.forwarded += leaves.len() as u64;
    let mut in_stream = None;
    for link in leaves {
        let Some(leaf) = net.interest.leaves.count_event_sent(link) else { continue };
        reached.leaves.add(leaf.0);
        if fed.binary_search(&link).is_ok() {
            continue;
        }
        // A stream can lag far behind its source's other events, so a leaf must be able to tell them apart.
        let event = match stream {
            Some(stream) => in_stream.get_or_insert_with(|| encode_copy_for_leaf(event, stream, chain)).clone(),
            None => event.as_bytes().clone(),
        };
        let frame = EventFrame { hop_limit: 0, destinations: SmallVec::from([leaf]), id, event };
        net.cx.out.push(Output::Forward { link, frame });
    }
}
