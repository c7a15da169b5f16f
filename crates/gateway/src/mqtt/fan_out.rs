//! The fast path of delivery: a live QoS 0 message is encoded once for all clients that receive the same packet.

use super::connection::Connection;
use super::delivery::copy;
use super::feed::{Arrival, Cause};
use super::message;
use super::packet::QoS;
use super::stored::SubscriptionEntry;
use super::wire::SHARED_PAYLOAD_BYTES;
use crate::renderings::{Key, Renderings};
use std::cell::RefCell;

thread_local! {
    /// PUBLISH packets, each with the size of its payload.
    static PACKETS: RefCell<Renderings<usize>> = const { RefCell::new(Renderings::new()) };
}

impl Connection {
    /// Sends the same packet as the general path. Returns `None`, and does nothing, if that path has to decide.
    pub(super) fn send_common(&mut self, Arrival { event, cause }: &Arrival) -> Option<()> {
        let Cause::Live(id, names) = cause else { return None };
        let [name] = &names[..] else { return None };
        let subscription = self.subscriptions.named(name)?;
        let is_common = self.outgoing.is_drained()
            && event.as_bytes().len() < SHARED_PAYLOAD_BYTES
            && !self.aliases.are_allowed()
            && !subscription.selection.is_view
            && !subscription.options.no_local
            && (subscription.qos() == QoS::AtMostOnce || message::qos(event) == QoS::AtMostOnce)
            && !self.feed.overtaken.contains(&subscription.pattern, event)
            && self.caller.may_read(event);
        if !is_common {
            return None;
        }
        let key = Key { id: *id, event, format: format(&subscription.options, self.wire.codec.is_5()) };
        let payload_bytes = PACKETS.with_borrow_mut(|packets| {
            if let Some((packet, payload_bytes)) = packets.get(key) {
                return self.wire.put_encoded(packet).then_some(payload_bytes);
            }
            // Recipients in this process share an event's memory, so the packet of an unshared event is never reused.
            let is_shared = !event.as_bytes().is_unique();
            let publish = copy(event, cause, &[subscription], self.held_up_since)?;
            let (payload_bytes, expires) = (publish.payload.len(), message::expires(&publish));
            let packet = self.wire.put(publish.into()).ok()?;
            // The remaining lifetime changes from one delivery to the next.
            if is_shared && !expires {
                packets.insert(key, packet, payload_bytes);
            }
            Some(payload_bytes)
        })?;
        self.device.count_sent(payload_bytes);
        Some(())
    }
}

/// Encodes the options that change a QoS 0 packet.
fn format(options: &SubscriptionEntry, is_5: bool) -> u64 {
    let id = options.id.map_or(0, |id| u64::from(id.get()));
    id << 2 | u64::from(options.retain_as_published) << 1 | u64::from(is_5)
}
