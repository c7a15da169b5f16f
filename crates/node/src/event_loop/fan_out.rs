//! Collects the deliveries of events that have several recipients, and hands them to each client's writer in batches.
//!
//! For each delivery, the event loop only appends a reference to a list of its own. A list never exceeds the room that
//! the client's queue has reported, so the queue's policy applies to the same events as without batching.

use crate::endpoints::client::ClientEntry;
use crate::queues::backlog::{Queued, Room};
use crate::queues::shared_queue::SharedQueue;
use enroute_client_core::in_process::SharedDelivery;
use enroute_types::ClientId;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// While input is waiting, deliveries are collected for this long per recipient, which is about the cost of a write.
const AGE_PER_RECIPIENT: Duration = Duration::from_micros(20);
/// The bounds of that time for all recipients together.
const MIN_AGE: Duration = Duration::from_millis(1);
pub(super) const MAX_AGE: Duration = Duration::from_millis(10);

/// The collected deliveries of all clients.
#[derive(Default)]
pub(super) struct FanOut {
    recipients: HashMap<ClientId, Recipient, BuildHasherDefault<IdHasher>>,
    /// The clients that have had deliveries collected since the last flush.
    listed: Vec<ClientId>,
    /// The time of the first of those deliveries.
    since: Option<Instant>,
}

struct Recipient {
    entry: Arc<ClientEntry>,
    collected: SharedQueue,
    /// The limit on `collected`.
    room: Room,
    /// The length of the previous batch, as an estimate for the next one.
    last_length: usize,
    is_listed: bool,
}

impl Recipient {
    #[inline(always)]
    fn has_room_for(&self, delivery: &SharedDelivery) -> bool {
        self.collected.len() < self.room.events && self.collected.bytes() + delivery.size <= self.room.bytes
    }

    /// Moves the collected deliveries to the outbox.
    #[inline]
    fn hand_over(&mut self, wakes: bool) {
        if !self.collected.is_empty() {
            self.last_length = self.collected.len();
            self.room = self.entry.outbox.append(std::mem::take(&mut self.collected), wakes);
        }
    }
}

impl FanOut {
    pub(super) fn add(&mut self, entry: Arc<ClientEntry>) {
        let recipient = Recipient {
            entry,
            collected: SharedQueue::default(),
            room: Room::default(),
            last_length: 0,
            is_listed: false,
        };
        self.recipients.insert(recipient.entry.id, recipient);
    }

    pub(super) fn remove(&mut self, client: ClientId) {
        self.recipients.remove(&client);
    }

    /// Collects a delivery, or else queues it and returns the result.
    #[inline(always)]
    pub(super) fn deliver(&mut self, client: ClientId, delivery: SharedDelivery) -> Option<Queued> {
        let recipient = self.recipients.get_mut(&client)?;
        if !recipient.has_room_for(&delivery) {
            recipient.hand_over(true);
            if !recipient.has_room_for(&delivery) {
                let (queued, room) = recipient.entry.outbox.deliver_shared(delivery);
                recipient.room = room;
                return Some(queued);
            }
        }
        if recipient.collected.is_empty() {
            recipient.collected = SharedQueue::with_capacity(recipient.last_length.next_power_of_two());
            if !std::mem::replace(&mut recipient.is_listed, true) {
                self.listed.push(client);
                self.since.get_or_insert_with(Instant::now);
            }
        }
        recipient.collected.push(delivery);
        None
    }

    /// Returns a client for any other output, which must follow its collected deliveries and may use up its room. Also
    /// returns whether its writer has to be woken for those.
    #[inline(always)]
    pub(super) fn settle(&mut self, client: ClientId) -> Option<(&ClientEntry, bool)> {
        let recipient = self.recipients.get_mut(&client)?;
        let needs_wake_up = !recipient.collected.is_empty();
        recipient.hand_over(false);
        recipient.room = Room::default();
        Some((&recipient.entry, needs_wake_up))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.since.is_none()
    }

    /// Hands over all collected deliveries, and wakes their writers.
    pub(super) fn flush(&mut self) {
        self.since = None;
        for client in self.listed.drain(..) {
            if let Some(recipient) = self.recipients.get_mut(&client) {
                recipient.is_listed = false;
                recipient.hand_over(true);
            }
        }
    }

    /// Flushes if the oldest delivery has waited long enough.
    pub(super) fn flush_if_due(&mut self, now: Instant) {
        let max_age = || (AGE_PER_RECIPIENT * self.listed.len() as u32).clamp(MIN_AGE, MAX_AGE);
        if self.since.is_some_and(|since| now >= since + max_age()) {
            self.flush();
        }
    }
}

/// Hashes client ids. The node assigns them, so the hash needs no secret.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u64(byte.into());
        }
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = enroute_collections::hash_number(number, self.0);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
