//! Messages sent to a client and not yet acknowledged.

use super::packet::{Packet, Publish, QoS, ack_2};
use enroute_protocol::EventId;
use std::collections::VecDeque;
use std::num::NonZeroU16;

/// Maximum unacknowledged messages. The client may ask for fewer.
const MAX_IN_FLIGHT: usize = 512;
/// Sending pauses once the unacknowledged payloads reach this size.
const MAX_IN_FLIGHT_BYTES: usize = 4 << 20;

/// The unacknowledged messages, in the order they were sent.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    sent: VecDeque<Sent>,
    bytes: usize,
    last: u16,
    /// The effective receive maximum of the client.
    limit: usize,
}

/// An unacknowledged message.
#[derive(Debug)]
struct Sent {
    publish: Publish,
    /// Whether the client has sent PUBREC (QoS 2 only).
    is_received: bool,
    origin: Option<Origin>,
}

/// The subscription number and event id to acknowledge at the broker.
pub(super) type Origin = (u32, EventId);

impl Outgoing {
    /// Starts a connection with the client's receive maximum. Returns the packets to retransmit.
    pub(super) fn begin(&mut self, limit: Option<NonZeroU16>) -> Vec<Packet> {
        self.limit = limit.map_or(MAX_IN_FLIGHT, |limit| usize::from(limit.get()).min(MAX_IN_FLIGHT));
        let again = |sent: &Sent| match (sent.publish.packet_id, sent.is_received) {
            (Some(id), true) => Packet::PublishRelease(ack_2(id)),
            _ => Publish { dup: true, ..sent.publish.clone() }.into(),
        };
        self.sent.iter().map(again).collect()
    }

    /// Returns whether another message may be sent.
    pub(super) fn has_room(&self) -> bool {
        self.sent.len() < self.limit && self.bytes < MAX_IN_FLIGHT_BYTES
    }

    /// Assigns a packet id and keeps the message until it is acknowledged.
    pub(super) fn send(&mut self, publish: &mut Publish, origin: Option<Origin>) {
        if publish.qos == QoS::AtMostOnce {
            return;
        }
        publish.packet_id = Some(self.free_id());
        self.bytes += publish.payload.len();
        self.sent.push_back(Sent { publish: publish.clone(), is_received: false, origin });
    }

    /// Withdraws the last message, which could not be sent.
    pub(super) fn unsend(&mut self) -> Option<Origin> {
        self.remove(self.sent.len().checked_sub(1)?)
    }

    /// Records the PUBREC of a QoS 2 message.
    pub(super) fn received(&mut self, id: NonZeroU16) {
        if let Some(index) = self.index(id) {
            self.sent[index].is_received = true;
        }
    }

    /// Removes an acknowledged message.
    pub(super) fn acknowledged(&mut self, id: NonZeroU16) -> Option<Origin> {
        self.remove(self.index(id)?)
    }

    fn remove(&mut self, index: usize) -> Option<Origin> {
        let sent = self.sent.remove(index)?;
        self.bytes -= sent.publish.payload.len();
        sent.origin
    }

    fn index(&self, id: NonZeroU16) -> Option<usize> {
        self.sent.iter().position(|sent| sent.publish.packet_id == Some(id))
    }

    fn free_id(&mut self) -> NonZeroU16 {
        loop {
            self.last = self.last.wrapping_add(1);
            // This terminates, because there are far more ids than messages in flight.
            if let Some(id) = NonZeroU16::new(self.last).filter(|id| self.index(*id).is_none()) {
                return id;
            }
        }
    }
}
