//! Messages for a client, from the moment they leave their queue until the client acknowledges them.
//!
//! A resumed session must repeat each unacknowledged message with its original packet id, or QoS 2 would deliver it
//! twice. Three rules ensure that across restarts and takeovers:
//!
//! 1. The packet id of a message from the session's queue follows from its sequence number, so sending needs no write.
//! 2. Any other QoS 2 message is **pinned** first: it is stored as an entry of the session, with its packet id. So are
//!    retained messages, and those that the queue might not repeat because they expire or the subscriptions change.
//!    Pinned messages are repeated before the queue, so the earlier messages from the queue are pinned with them.
//! 3. PUBREL is sent only after the message has been replaced by a note that PUBREL is due.

use super::packet::{Packet, Publish, QoS, ack_2};
use super::session::Session;
use super::shared::Ticket;
use super::stored::{self, OutboundEntry};
use enroute_client_core::memory::IDLE_CAPACITY;
use enroute_client_core::{ClientError, SessionChange};
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, StreamExt};
use std::collections::{HashMap, VecDeque};
use std::num::NonZeroU16;
use std::sync::Arc;

/// The packet ids up to this one follow from sequence numbers. Those above it are assigned in turn.
const SEQUENCE_IDS: u16 = 1 << 15;
/// Maximum unacknowledged messages, whatever the settings say. It leaves most packet ids free.
const MAX_IN_FLIGHT: usize = 1 << 13;
/// Sending pauses once the unacknowledged messages reach this size.
const MAX_IN_FLIGHT_BYTES: usize = 4 << 20;
/// Limits on one pinned message and on all of them, which the broker's limits on entries impose.
const MAX_PIN_BYTES: usize = 128 << 10;
const MAX_PINNED_BYTES: usize = 2 << 20;

/// The place that keeps a message until it is acknowledged.
#[derive(Debug, Default)]
pub(super) enum Source {
    /// Only this connection has it.
    #[default]
    Memory,
    /// The session's queue has it under this sequence number, which all copies of the message share.
    Queue(Arc<u64>),
    Shared(Ticket),
    /// It is an entry of the session.
    Pinned,
}

/// The outbound state of one connection.
#[derive(Default)]
pub(super) struct Outgoing {
    /// The stored session, if it can be resumed.
    session: Option<Arc<Session>>,
    /// The QoS 1 and 2 messages, sent or not.
    messages: HashMap<NonZeroU16, Message>,
    unsent: VecDeque<Unsent>,
    /// The number of sent `messages`, and its limit, which is the client's receive maximum.
    in_flight: usize,
    limit: usize,
    bytes: usize,
    pinned_bytes: usize,
    last_id: u16,
    last_order: u64,
    /// Whether a message from the session's queue has been added since all of those were pinned.
    has_unpinned: bool,
    /// The writes that messages and PUBREL packets are waiting for.
    writes: FuturesOrdered<BoxFuture<'static, Result<Written, ClientError>>>,
    /// The acknowledgements that have not been passed to the broker yet.
    change: SessionChange,
    /// The last sequence number that any connection has sent, once that is known.
    last_sent: Option<u64>,
}

struct Message {
    /// `None` after PUBREC.
    publish: Option<Publish>,
    source: Source,
    order: u64,
    bytes: usize,
    is_sent: bool,
    /// Whether its next packet waits for a write.
    is_waiting: bool,
}

enum Unsent {
    AtMostOnce(Box<Publish>),
    Message(NonZeroU16),
}

/// A completed write about the message with this packet id.
pub(super) enum Written {
    Pinned(NonZeroU16),
    Received(NonZeroU16),
}

impl Outgoing {
    pub(super) fn new(session: Option<Arc<Session>>, limit: u16) -> Outgoing {
        Outgoing { session, limit: usize::from(limit).min(MAX_IN_FLIGHT), ..Outgoing::default() }
    }

    /// Queues the pinned messages of a resumed session again. Returns the PUBREL packets to repeat.
    pub(super) fn resume(&mut self, entries: Vec<OutboundEntry>) -> Vec<Packet> {
        let mut releases = Vec::new();
        for OutboundEntry { order, id, publish } in entries {
            let (bytes, is_sent) = (publish.as_ref().map_or(0, size), publish.is_none());
            if is_sent {
                self.in_flight += 1;
                releases.push(Packet::PublishRelease(ack_2(id)));
            } else {
                self.unsent.push_back(Unsent::Message(id));
            }
            self.bytes += bytes;
            self.pinned_bytes += bytes;
            self.last_order = order;
            let publish = publish.map(|publish| Publish { dup: true, ..publish });
            self.messages
                .insert(id, Message { publish, source: Source::Pinned, order, bytes, is_sent, is_waiting: false });
        }
        releases
    }

    /// Returns whether another message may be added.
    pub(super) fn has_room(&self) -> bool {
        self.in_flight + self.unsent.len() < self.limit && self.bytes < MAX_IN_FLIGHT_BYTES
    }

    /// Returns whether a stored queue would keep the messages that are not added.
    pub(super) fn can_leave_rest_queued(&self) -> bool {
        self.session.is_some()
    }

    /// Returns the memory of the messages that the client has not acknowledged.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.messages.len() * size_of::<Message>()
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Returns whether a QoS 0 message can be sent directly, without overtaking another.
    pub(super) fn is_drained(&self) -> bool {
        self.unsent.is_empty()
    }

    /// Notes that no earlier connection has sent the message with this sequence number, or any later one.
    pub(super) fn note_first_delivery(&mut self, sequence: u64) {
        self.last_sent.get_or_insert(sequence.saturating_sub(1));
    }

    /// Queues a message. `needs_pin` is set if the session's queue might not repeat it in the same form.
    pub(super) fn push(&mut self, mut publish: Publish, source: Source, needs_pin: bool) {
        if publish.qos == QoS::AtMostOnce {
            self.unsent.push_back(Unsent::AtMostOnce(Box::new(publish)));
            return self.settle(source);
        }
        let derived = match &source {
            Source::Queue(sequence) => NonZeroU16::new((sequence.wrapping_sub(1) % u64::from(SEQUENCE_IDS)) as u16 + 1),
            Source::Memory | Source::Shared(_) | Source::Pinned => None,
        };
        self.has_unpinned |= derived.is_some();
        let derived = derived.filter(|id| !self.messages.contains_key(id));
        let (id, bytes) = (derived.unwrap_or_else(|| self.free_id()), size(&publish));
        let is_exactly_once = publish.qos == QoS::ExactlyOnce;
        publish.packet_id = Some(id);
        (self.bytes, self.last_order) = (self.bytes + bytes, self.last_order + 1);
        let (publish, order) = (Some(publish), self.last_order);
        self.messages.insert(id, Message { publish, source, order, bytes, is_sent: false, is_waiting: false });
        self.unsent.push_back(Unsent::Message(id));
        if needs_pin || is_exactly_once && derived.is_none() {
            self.pin_queued();
            self.pin(id);
        }
        // No other member of a group may receive a QoS 2 message that this client may have (MQTT 5, section 4.8.2).
        if is_exactly_once
            && self.session.is_none()
            && let Some(message) = self.messages.get_mut(&id)
        {
            let source = std::mem::take(&mut message.source);
            self.settle(source);
        }
    }

    /// Returns the next message to send, if the receive maximum allows it and it waits for no write.
    pub(super) fn pop(&mut self) -> Option<Publish> {
        if let Unsent::Message(id) = self.unsent.front()?
            && (self.in_flight >= self.limit || self.messages.get(id).is_some_and(|message| message.is_waiting))
        {
            return None;
        }
        let message = match self.unsent.pop_front()? {
            Unsent::AtMostOnce(publish) => return Some(*publish),
            Unsent::Message(id) => self.messages.get_mut(&id)?,
        };
        if let (Source::Queue(sequence), Some(last)) = (&message.source, &mut self.last_sent) {
            *last = (*last).max(**sequence);
        }
        (message.is_sent, self.in_flight) = (true, self.in_flight + 1);
        message.publish.clone()
    }

    /// Handles PUBREC. Returns PUBREL if it need not wait for a write.
    pub(super) fn on_received(&mut self, id: NonZeroU16) -> Option<Packet> {
        let release = Packet::PublishRelease(ack_2(id));
        let Some(message) = self.messages.get_mut(&id).filter(|message| message.is_sent) else { return Some(release) };
        if message.publish.take().is_none() {
            return (!message.is_waiting).then_some(release);
        }
        let bytes = std::mem::take(&mut message.bytes);
        self.bytes -= bytes;
        if matches!(message.source, Source::Pinned) {
            self.pinned_bytes -= bytes;
        }
        if self.session.is_none() {
            return Some(release);
        }
        self.last_order += 1;
        message.order = self.last_order;
        self.write(id, Written::Received(id));
        None
    }

    /// Handles PUBACK, PUBCOMP or a refusing PUBREC.
    pub(super) fn on_acknowledged(&mut self, id: NonZeroU16) {
        if !self.messages.get(&id).is_some_and(|message| message.is_sent) {
            return;
        }
        let Some(Message { source, bytes, .. }) = self.messages.remove(&id) else { return };
        (self.in_flight, self.bytes) = (self.in_flight - 1, self.bytes - bytes);
        if matches!(source, Source::Pinned) {
            self.pinned_bytes -= bytes;
            self.change.remove.push(stored::key(stored::OUTBOUND, id));
        }
        self.settle(source);
        if self.messages.is_empty() && self.unsent.is_empty() {
            self.messages.shrink_to(IDLE_CAPACITY);
            self.unsent.shrink_to(IDLE_CAPACITY);
        }
    }

    /// Removes a message from its queue, unless another copy of it is unacknowledged.
    pub(super) fn settle(&mut self, source: Source) {
        match source {
            Source::Queue(sequence) => self.change.ack.extend(Arc::into_inner(sequence)),
            Source::Shared(ticket) => drop(ticket.acknowledge()),
            Source::Memory | Source::Pinned => {}
        }
    }

    /// Passes the acknowledgements to the broker. If they are lost, the messages are repeated.
    pub(super) fn flush(&mut self) {
        if let Some(session) = &self.session
            && !(self.change.ack.is_empty() && self.change.remove.is_empty())
        {
            drop(session.update(std::mem::take(&mut self.change)));
        }
    }

    /// Pins the messages from the session's queue.
    pub(super) fn pin_queued(&mut self) {
        if std::mem::take(&mut self.has_unpinned) {
            self.pin_all(|source| matches!(source, Source::Queue(_)));
        }
    }

    /// Pins the messages whose source passes a test, oldest first.
    fn pin_all(&mut self, test: impl Fn(&Source) -> bool) {
        let chosen = self.messages.iter().filter(|(_, message)| test(&message.source));
        let mut chosen: Vec<_> = chosen.map(|(id, message)| (message.order, *id)).collect();
        chosen.sort_unstable();
        for (_, id) in chosen {
            self.pin(id);
        }
    }

    /// Waits for the next write, and returns the PUBREL that it permits. Pends forever if there is none. Cancel safe.
    pub(super) async fn written(&mut self) -> Result<Option<Packet>, ClientError> {
        let Some(written) = self.writes.next().await else { return std::future::pending().await };
        let written = written?;
        let (Written::Pinned(id) | Written::Received(id)) = written;
        let is_received = matches!(written, Written::Received(_));
        if let Some(message) = self.messages.get_mut(&id).filter(|message| is_received == message.publish.is_none()) {
            message.is_waiting = false;
        }
        Ok(is_received.then(|| Packet::PublishRelease(ack_2(id))))
    }

    /// Completes the writes. Only then is a pinned message of a group removed from the group's queue.
    pub(super) async fn drain(&mut self) {
        while let Some(Ok(_)) = self.writes.next().await {}
    }

    /// Stores what only this connection has, and returns the change with which to release the session.
    pub(super) fn suspend(mut self) -> SessionChange {
        self.pin_all(|source| matches!(source, Source::Memory));
        self.change.sent = self.last_sent;
        self.change
    }

    /// Pins a message. One that is too large stays where it is, and is delivered at least once.
    fn pin(&mut self, id: NonZeroU16) {
        let Some(message) = self.messages.get(&id).filter(|_| self.session.is_some()) else { return };
        let fits = message.bytes <= MAX_PIN_BYTES && self.pinned_bytes + message.bytes <= MAX_PINNED_BYTES;
        if fits && !matches!(message.source, Source::Pinned) {
            self.pinned_bytes += message.bytes;
            self.write(id, Written::Pinned(id));
        }
    }

    /// Stores a message as an entry, and removes it from its queue.
    fn write(&mut self, id: NonZeroU16, written: Written) {
        let (Some(session), Some(message)) = (&self.session, self.messages.get_mut(&id)) else { return };
        let (mut change, mut ticket) = (std::mem::take(&mut self.change), None);
        change.put.push(stored::outbound_entry(id, message.order, message.publish.as_ref()));
        match std::mem::replace(&mut message.source, Source::Pinned) {
            Source::Queue(sequence) => change.ack.extend(Arc::into_inner(sequence)),
            Source::Shared(shared) => ticket = Some(shared),
            Source::Memory | Source::Pinned => {}
        }
        message.is_waiting = true;
        let stored = session.update(change);
        self.writes.push_back(Box::pin(async move {
            stored.await?;
            if let Some(ticket) = ticket {
                // If the group's home has just been lost, another member receives the message too.
                let _ = ticket.acknowledge().await;
            }
            Ok(written)
        }));
    }

    fn free_id(&mut self) -> NonZeroU16 {
        let first = if self.session.is_some() { SEQUENCE_IDS + 1 } else { 1 };
        loop {
            self.last_id = self.last_id.wrapping_add(1).max(first);
            // This terminates, because there are far more ids than messages in flight.
            if let Some(id) = NonZeroU16::new(self.last_id).filter(|id| !self.messages.contains_key(id)) {
                return id;
            }
        }
    }
}

/// Returns the size of a message's variable parts.
fn size(publish: &Publish) -> usize {
    let properties = publish.properties.as_ref().map_or(0, |properties| {
        let user = properties.user_properties.iter().map(|(name, value)| name.len() + value.len() + 5);
        let texts = [&properties.content_type, &properties.response_topic].into_iter().flatten().map(|text| text.len());
        user.chain(texts).sum::<usize>() + properties.correlation_data.as_ref().map_or(0, |data| data.len())
    });
    publish.topic.len() + publish.payload.len() + properties
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledged_backlog_leaves_no_large_table_behind() {
        let mut outgoing = Outgoing::new(None, 512);
        let publish = Publish {
            dup: false,
            retain: false,
            qos: QoS::AtLeastOnce,
            topic: "jobs".into(),
            packet_id: None,
            payload: "1".into(),
            properties: None,
        };
        while outgoing.has_room() {
            outgoing.push(publish.clone(), Source::Memory, false);
        }
        assert!(outgoing.bytes() > 512 * size_of::<Publish>());
        while let Some(sent) = outgoing.pop() {
            outgoing.on_acknowledged(sent.packet_id.unwrap());
        }
        assert_eq!(outgoing.bytes(), 0);
        assert!(outgoing.messages.capacity() < 2 * IDLE_CAPACITY);
    }
}
