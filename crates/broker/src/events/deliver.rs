//! Events at their destination: handed to the clients here, and to the leaf brokers below, that want them.

use crate::broker::Broker;
use crate::envelope::{Stream, as_durable};
use crate::subscribers::ANY_TIME;
use crate::{EventFrame, EventId, LinkId, Output, Time};
use enroute_filter::Event;
use smallvec::smallvec;

/// Where copies of an event have gone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sent {
    /// How many there are.
    pub(crate) copies: usize,
    /// How many of them have no way to go at the moment.
    pub(crate) stuck: usize,
    /// The numbers of their receivers, summed up: if each of these is taken away once, 0 is left.
    pub(crate) sum: u64,
}

impl Sent {
    /// A copy goes to a broker or a group of this number.
    pub(crate) fn add(&mut self, receiver: u64) {
        self.copies += 1;
        self.sum = self.sum.wrapping_add(receiver);
    }

    pub(crate) fn and(self, other: Sent) -> Sent {
        Sent {
            copies: self.copies + other.copies,
            stuck: self.stuck + other.stuck,
            sum: self.sum.wrapping_add(other.sum),
        }
    }
}

/// Whom an event has reached here.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reached {
    /// Clients that it was delivered to.
    pub(crate) clients: usize,
    /// Leaf brokers that it was sent down to.
    pub(crate) leaves: Sent,
    /// Durable subscriptions that it is kept for.
    pub(crate) durable: usize,
}

impl Reached {
    /// Who may answer, if it is a request.
    pub(crate) fn hearers(&self) -> usize {
        self.clients + self.durable
    }
}

impl Broker {
    /// Hands an event to the clients and the leaves that want it, but not back to where it came from.
    pub(super) fn deliver(&mut self, id: EventId, event: &Event, from: Option<LinkId>) -> Reached {
        let durable = match self.is_gathering() {
            true => self.keep_for_durable(id, None, event) + self.hand_to_replays(id, None, event),
            false => 0,
        };
        Reached { durable, ..self.deliver_late((id, None), event, from, ANY_TIME) }
    }

    /// Whether anybody here takes events that must not be missed.
    fn is_gathering(&self) -> bool {
        self.has_durable_subscriptions() || self.has_replays()
    }

    /// As [`Broker::deliver`], but not to subscriptions that are newer than the event, which was published at `latest`. It may be of a
    /// stream.
    pub(crate) fn deliver_late(
        &mut self,
        (id, stream): (EventId, Option<Stream>),
        event: &Event,
        from: Option<LinkId>,
        latest: Time,
    ) -> Reached {
        self.interests.observe(event);
        let from = from.or_else(|| self.link_to_source(id.origin));
        let before = self.out.len();
        let mut leaves = self.clients.deliver(id, event, latest, &mut self.out);
        let mut reached = Reached { clients: self.out.len() - before, ..Reached::default() };
        self.counters.delivered += reached.clients as u64;
        if leaves.is_empty() {
            return reached;
        }
        // What a leaf wanted that is gone may still be there.
        leaves.retain(|&link| Some(link) != from && self.leaves.has_link(link));
        self.counters.forwarded += leaves.len() as u64;
        for link in leaves {
            let Some(leaf) = self.leaves.count_event_sent(link) else { continue };
            reached.leaves.add(leaf.0);
            let event = match stream {
                Some(Stream::Durable) if self.leaves.that_asks(link).is_some() => as_durable(event),
                _ => event.as_bytes().clone(),
            };
            let frame = EventFrame { hop_limit: 0, destinations: smallvec![leaf], id, event };
            self.out.push(Output::Forward { link, frame });
        }
        reached
    }

    pub(crate) fn count_arrival(&mut self, reached: Reached) {
        self.counters.arrived += 1;
        self.counters.unwanted += u64::from(reached.clients + reached.leaves.copies + reached.durable == 0);
    }
}
