//! Publishing: an event is matched once, here, against the own subscriptions and against what all others want, and then
//! only follows its destinations.
//!
//! While the [view](crate::interest) of what others want is not complete for the first of them, publications wait, in
//! order; one that has waited for [`Config::publish_wait`](crate::Config) goes out all the same and its receipt says
//! so. The brokers it waited for are not waited for again until they answer; a scope that is still to be told is, for
//! it soon will be.
//!
//! What a leaf broker cannot match against all that others want goes up, unless it has a lease that says that nobody
//! wants it.

use super::deliver::{Reached, Sent};
use crate::broker::Broker;
use crate::envelope::{MAX_UP, Stream, largest_event};
use crate::interest::uplink::Uplink;
use crate::io::put;
use crate::requests::Asker;
use crate::timers::Timer;
use crate::{BrokerId, ClientId, EventId, LinkId, Mode, Output, Purpose, Receipt, Refusal, Reply, RequestId, Time};
use enroute_filter::Event;
use smallvec::SmallVec;
use std::collections::VecDeque;

/// Who has published an event, as far as this broker knows.
#[derive(Clone, Copy, Debug)]
pub(super) enum Publisher {
    /// An own client, which waits for the receipt.
    Client(ClientId, RequestId),
    /// An own client that has drawn this token, and waits for answers too.
    Asker(ClientId, RequestId, u64),
    /// Somebody below a leaf broker.
    Leaf(FromBelow),
}

/// What comes with an event from a leaf broker below.
#[derive(Clone, Copy, Debug)]
pub(super) struct FromBelow {
    /// The link to the leaf.
    pub(super) link: LinkId,
    /// The id that it got where it was published.
    pub(super) id: EventId,
    /// How often it may go further up.
    pub(super) hop_limit: u16,
    /// Whether it has been here, but not beyond: who was below is above now, and kept it.
    pub(super) again: bool,
}

/// A publication that waits.
#[derive(Debug)]
struct Publication {
    publisher: Publisher,
    event: Event,
    deadline: Time,
}

/// All publications that wait for a complete view, in order.
#[derive(Debug, Default)]
pub(super) struct WaitingPublications {
    queue: VecDeque<Publication>,
    bytes: usize,
}

impl WaitingPublications {
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    fn push(&mut self, mut publication: Publication) {
        publication.event = publication.event.unshared();
        self.bytes += publication.event.as_bytes().len();
        self.queue.push_back(publication);
    }

    fn pop(&mut self) -> Option<Publication> {
        let publication = self.queue.pop_front()?;
        self.bytes -= publication.event.as_bytes().len();
        Some(publication)
    }
}

impl Broker {
    pub(crate) fn on_publish(&mut self, (client, request): (ClientId, RequestId), purpose: Purpose, event: Event) {
        if let Purpose::Answer(to) = purpose {
            let receipt = Receipt { id: to, destinations: self.answer_request(to, &event).into(), complete: true };
            return self.out.push(Output::Reply { client, request, reply: Reply::Published(receipt) });
        }
        if let Err(refusal) = self.admit_event(client, &event) {
            return self.refuse(client, request, refusal);
        }
        let publisher = Publisher::Client(client, request);
        let published = match purpose {
            Purpose::Event(Mode::Reliable) => self.publish_when_there_is_room(publisher, event),
            Purpose::Event(Mode::Durable) => self.publish_durably((client, request), None, &event),
            Purpose::Numbered(number) => self.publish_durably((client, request), Some(number), &event),
            Purpose::Request(token) => self.publish_when_complete(Publisher::Asker(client, request, token), event),
            Purpose::Event(_) | Purpose::Answer(_) => self.publish_when_complete(publisher, event),
        };
        if let Err(refusal) = published {
            self.refuse(client, request, refusal);
        }
    }

    fn publish_when_there_is_room(&mut self, publisher: Publisher, event: Event) -> Result<(), Refusal> {
        if event.as_bytes().len() > largest_event() {
            return Err(Refusal::Limit { what: "bytes of a reliable event".into(), limit: largest_event() as u64 });
        }
        if self.events.for_room.queue.is_empty() && self.make_room(&event) {
            self.publish_reliably(publisher, &event);
            return Ok(());
        }
        self.admit_waiting(&self.events.for_room, &event)?;
        let deadline = self.now + self.config.publish_wait;
        self.events.for_room.push(Publication { publisher, event, deadline });
        self.timers.start(Timer::Room, deadline);
        Ok(())
    }

    /// Publishes the reliable events that wait, as far as there is room or they have waited for long enough.
    pub(crate) fn publish_waiting_for_room(&mut self) {
        while let Some(Publication { event, deadline, .. }) = self.events.for_room.queue.front() {
            let (event, due) = (event.clone(), *deadline <= self.now);
            if !self.make_room(&event) {
                if !due {
                    break;
                }
                self.stop_waiting_for_readers();
            }
            let Some(Publication { publisher, .. }) = self.events.for_room.pop() else { break };
            self.publish_reliably(publisher, &event);
        }
        let first = self.events.for_room.queue.front().map(|publication| publication.deadline);
        self.timers.set(Timer::Room, first);
    }

    fn publish_reliably(&mut self, publisher: Publisher, event: &Event) {
        let id = self.next_event_id();
        let here = self.deliver(id, event, None);
        let beyond = self.publish_in_stream(Stream::Reliable, id, event) + self.share_out(id, event).copies;
        self.acknowledge(publisher, id, here.leaves.copies + beyond, true);
    }

    /// Gives a client its receipt.
    fn acknowledge(&mut self, publisher: Publisher, id: EventId, destinations: usize, complete: bool) {
        if let Publisher::Client(client, request) | Publisher::Asker(client, request, _) = publisher {
            self.give_receipt((client, request), id, destinations, complete);
        }
    }

    pub(crate) fn give_receipt(
        &mut self,
        (client, request): (ClientId, RequestId),
        id: EventId,
        destinations: usize,
        complete: bool,
    ) {
        self.counters.published += 1;
        self.counters.published_incomplete += u64::from(!complete);
        let receipt = Receipt { id, destinations: destinations as u32, complete };
        put(&mut self.out, || Output::Reply { client, request, reply: Reply::Published(receipt) });
    }

    /// Publishes an event that has come up from a leaf.
    pub(super) fn publish_from_leaf(&mut self, from: FromBelow, event: Event) {
        if self.publish_when_complete(Publisher::Leaf(from), event).is_err() {
            self.counters.lost_overflow += 1;
        }
    }

    fn publish_when_complete(&mut self, publisher: Publisher, event: Event) -> Result<(), Refusal> {
        if self.events.waiting.queue.is_empty() && self.may_publish_now(&event) {
            self.publish(publisher, &event);
            return Ok(());
        }
        self.admit_waiting(&self.events.waiting, &event)?;
        let deadline = self.now + self.config.publish_wait;
        self.events.waiting.push(Publication { publisher, event, deadline });
        self.time_publications();
        Ok(())
    }

    /// Whether one more publication may wait.
    fn admit_waiting(&self, waiting: &WaitingPublications, event: &Event) -> Result<(), Refusal> {
        let bytes = waiting.bytes + event.as_bytes().len();
        let (what, limit) = if waiting.len() >= self.config.waiting_publications {
            ("publications waiting for other brokers", self.config.waiting_publications)
        } else if bytes > self.config.waiting_bytes {
            ("bytes of publications waiting for other brokers", self.config.waiting_bytes)
        } else {
            return Ok(());
        };
        Err(Refusal::Limit { what: what.into(), limit: limit as u64 })
    }

    pub(crate) fn time_publications(&mut self) {
        let waiting = self.events.waiting.queue.front().map(|publication| publication.deadline);
        let keeps = self.uplink.as_ref().is_some_and(|uplink| uplink.parent().is_some() && uplink.has_queued_events());
        let awaited = if waiting.is_some() || keeps { self.answers_awaited_until() } else { None };
        self.timers.set(Timer::Publish, waiting.into_iter().chain(awaited).min());
    }

    /// The events that wait here on their way up: those come up from leaves for the view to be complete, then those
    /// kept for an uplink. A crash now would lose them; what own clients have published and got no receipt for is not
    /// among them.
    pub fn waiting_to_go_up(&self) -> impl Iterator<Item = EventId> {
        let from_below = self.events.waiting.queue.iter().filter_map(|publication| match publication.publisher {
            Publisher::Client(..) | Publisher::Asker(..) => None,
            Publisher::Leaf(from) => Some(from.id),
        });
        from_below.chain(self.uplink.iter().flat_map(Uplink::queued_events))
    }

    /// Publishes what waits, as far as the view or the time it has waited allows.
    pub(crate) fn publish_waiting(&mut self) {
        if self.events.waiting.queue.is_empty() && self.uplink.is_none() {
            return;
        }
        // What is kept was let go before, so that a scope that holds it has been told.
        if !self.waits_for_answers() {
            self.send_queued();
        }
        while let Some(Publication { event, deadline, .. }) = self.events.waiting.queue.front() {
            let (event, due) = (event.clone(), *deadline <= self.now);
            if !due && !self.may_publish_now(&event) {
                break;
            }
            let Some(Publication { publisher, .. }) = self.events.waiting.pop() else { break };
            self.publish(publisher, &event);
        }
        self.time_publications();
    }

    fn publish(&mut self, publisher: Publisher, event: &Event) {
        let complete = self.view_is_complete_for(event);
        self.begin_request(publisher);
        let (id, hop_limit, here) = match publisher {
            Publisher::Client(..) => {
                let id = self.next_event_id();
                (id, MAX_UP, self.deliver(id, event, None))
            }
            Publisher::Asker(_, _, token) => {
                let id = self.request_id(token);
                self.note_own(id);
                (id, MAX_UP, self.deliver(id, event, None))
            }
            Publisher::Leaf(FromBelow { id, hop_limit, again: true, .. }) => (id, hop_limit, Reached::default()),
            Publisher::Leaf(FromBelow { link, id, hop_limit, again: false }) => {
                (id, hop_limit, self.deliver(id, event, Some(link)))
            }
        };
        let beyond = match &self.uplink {
            None => self.send_to_interested(id, event).and(self.share_out(id, event)),
            Some(_) => self.send_event_up(id, hop_limit, event),
        };
        let sent = here.leaves.and(beyond);
        self.acknowledge(publisher, id, sent.copies - sent.stuck, complete);
        if id.is_request() {
            self.await_answers(id, (here.hearers(), sent), complete);
        }
    }

    /// If it is a request, answers are for the client or leaf that it has come from. They may come before it has been sent to all.
    fn begin_request(&mut self, publisher: Publisher) {
        match publisher {
            Publisher::Asker(client, _, token) => {
                let id = self.request_id(token);
                self.requests.begin(id, Asker::Client(client));
            }
            Publisher::Leaf(from) if from.id.is_request() && !from.again => {
                self.requests.begin(from.id, Asker::Leaf(from.link));
            }
            Publisher::Client(..) | Publisher::Leaf(_) => {}
        }
    }

    pub(crate) fn next_event_id(&mut self) -> EventId {
        self.events.last_event += 1;
        let (origin, incarnation) = (self.identity.id, self.identity.incarnation);
        let id = EventId { origin, incarnation, sequence: self.events.last_event };
        self.note_own(id);
        id
    }

    /// What a leaf broker publishes may come back down when the uplink has changed.
    fn note_own(&mut self, id: EventId) {
        if self.uplink.is_some() {
            self.events.duplicates.is_new(id, self.now, self.config.seen);
        }
    }

    /// Sends an event to the core brokers that want it, and says to which.
    fn send_to_interested(&mut self, id: EventId, event: &Event) -> Sent {
        let (mut destinations, mut sent) = (SmallVec::new(), Sent::default());
        for owner in self.interests.interested(event) {
            destinations.push(BrokerId(owner.0));
            sent.add(owner.0);
        }
        if !destinations.is_empty() {
            sent.stuck = self.send_to(destinations, id, event.as_bytes().clone());
        }
        sent
    }

    /// No way is longer than there are brokers, whatever fails meanwhile; and some more for turns on the way.
    pub(crate) fn hop_limit(&self) -> u16 {
        u16::try_from(self.mesh.topology().len()).unwrap_or(u16::MAX).saturating_add(16)
    }
}
