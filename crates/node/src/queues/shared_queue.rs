//! A queue of deliveries that share their events with other queues. A client's writer encodes them, and a client in this
//! process takes them as they are.

use bytes::BytesMut;
use enroute_client_core::in_process::{SharedDelivery, SharedEvent};
use enroute_filter::Event;
use enroute_types::{EventId, MatchedSubscriptions};
use enroute_wire::{
    MAX_DELIVERY_NAMES, WireError, encode_handle_delivery, encode_named_delivery, handle_delivery_size,
};
use std::collections::VecDeque;
use std::sync::Arc;

/// The size of a delivery frame without its event and subscription names.
const DELIVERY_HEADER_BYTES: usize = 30;
/// The number of deliveries from which a queue estimates its savings.
const SAMPLES: usize = 16;

/// The deliveries and their total size. An empty queue holds no memory.
#[derive(Default)]
pub(crate) struct SharedQueue {
    deliveries: VecDeque<SharedDelivery>,
    bytes: usize,
    may_have_durable: bool,
}

impl SharedQueue {
    pub(crate) fn with_capacity(capacity: usize) -> SharedQueue {
        SharedQueue { deliveries: VecDeque::with_capacity(capacity), ..SharedQueue::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.deliveries.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.deliveries.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn may_have_durable(&self) -> bool {
        self.may_have_durable
    }

    /// Estimates the part of [`SharedQueue::bytes`] that takes no memory, because other queues hold the same events.
    pub(super) fn saved_bytes(&self) -> usize {
        let mut count = 0;
        let mut bytes = 0;
        let mut saved = 0;
        for SharedDelivery { event, size, .. } in self.deliveries.iter().step_by(self.len() / SAMPLES + 1) {
            let length = event.1.as_bytes().len();
            let memory = length / Arc::strong_count(event) + size_of::<SharedDelivery>();
            count += 1;
            bytes += size;
            saved += length.saturating_sub(memory);
        }
        // A few large events can distort either ratio, so the lower one counts.
        let scale = |whole: usize, sample: usize| saved as u64 * whole as u64 / sample.max(1) as u64;
        scale(self.len(), count).min(scale(self.bytes, bytes)) as usize
    }

    /// Releases the space of dropped deliveries, once that is most of it.
    pub(super) fn shrink(&mut self) {
        if self.deliveries.capacity() > 3 * self.len() {
            self.deliveries.shrink_to_fit();
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &SharedDelivery> {
        self.deliveries.iter()
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, delivery: SharedDelivery) {
        self.bytes += delivery.size;
        self.may_have_durable |= delivery.event.2.is_some();
        self.deliveries.push_back(delivery);
    }

    pub(super) fn append(&mut self, mut newer: SharedQueue) {
        if self.is_empty() {
            *self = newer;
        } else {
            self.bytes += newer.bytes;
            self.may_have_durable |= newer.may_have_durable;
            self.deliveries.append(&mut newer.deliveries);
        }
    }

    pub(super) fn pop(&mut self) -> Option<SharedDelivery> {
        self.deliveries.pop_front().inspect(|oldest| self.bytes -= oldest.size)
    }

    /// Takes the oldest deliveries within both limits. The first one may exceed `max_bytes`.
    pub(super) fn take(&mut self, limit: usize, max_bytes: usize) -> Vec<SharedDelivery> {
        if self.len() <= limit && (self.bytes <= max_bytes || self.len() == 1) {
            return std::mem::take(self).deliveries.into();
        }
        let mut count = 0;
        let mut bytes = 0;
        for delivery in self.deliveries.iter().take(limit) {
            if count > 0 && bytes + delivery.size > max_bytes {
                break;
            }
            count += 1;
            bytes += delivery.size;
        }
        self.bytes -= bytes;
        self.deliveries.drain(..count).collect()
    }
}

/// Copies an event for its recipients, because it may be a small part of a large read buffer.
pub(crate) fn share(id: EventId, event: &Event) -> SharedEvent {
    Arc::new((id, event.unshared(), None))
}

#[inline(always)]
pub(crate) fn shared_delivery(event: SharedEvent, subscriptions: MatchedSubscriptions) -> SharedDelivery {
    let size = match &subscriptions {
        MatchedSubscriptions::Names(names) => named_delivery_size(event.1.as_bytes(), names),
        MatchedSubscriptions::Handles(handles) => handle_delivery_size(event.1.as_bytes(), handles),
    };
    SharedDelivery { event, subscriptions, size }
}

/// The size of a delivery's frame. The real frame has a few more bytes if the names are many or long.
#[inline(always)]
pub(super) fn named_delivery_size(event: &[u8], names: &[Arc<str>]) -> usize {
    DELIVERY_HEADER_BYTES + names.iter().map(|name| 1 + name.len()).sum::<usize>() + event.len()
}

/// Whether a delivery's names fit into a frame. The writer could no longer drop it.
pub(super) fn is_encodable(delivery: &SharedDelivery) -> bool {
    delivery.size <= MAX_DELIVERY_NAMES / 2 || encode_shared(delivery, &mut BytesMut::new()).is_ok()
}

/// Appends a delivery's frame.
pub(super) fn encode_shared(delivery: &SharedDelivery, out: &mut BytesMut) -> Result<(), WireError> {
    let (id, event, _) = &*delivery.event;
    match &delivery.subscriptions {
        MatchedSubscriptions::Names(names) => encode_named_delivery(*id, event.as_bytes(), names, out),
        MatchedSubscriptions::Handles(handles) => encode_handle_delivery(*id, event.as_bytes(), handles, out),
    }
}
