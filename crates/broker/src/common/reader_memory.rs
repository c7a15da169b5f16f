//! The memory that readers hold ahead of their receivers, which has one total. The log holds the rest of each backlog.
//!
//! 1. A delivery counts from the moment it is made until its receiver has **taken** it. An acknowledgement would be the
//!    wrong measure, because a client may need thousands of events before it sends one.
//! 2. Readers that hold the same event share one copy, which counts once.
//! 3. A reader reads on while it holds less than its **portion**, an eighth of the free part of the share. An event that
//!    arrives without a read, such as a new one, is kept until the reader holds as much as is free.
//! 4. A portion has a minimum, so a reader with an empty queue can always read, whatever the others hold.
//! 5. A reader that has stopped continues when it holds half of its portion or less.
//!
//! Caches and pending reads add to the same total through a [`Charge`].

use crate::{ClientId, Delivery, EventId, Position};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

/// The smallest portion, unless the whole share is smaller.
const MIN_PORTION: usize = 16 << 10;
const PORTIONS: usize = 8;
/// The memory of a delivery without its event and names.
const DELIVERY_BYTES: usize = 320;

/// A reader whose events are counted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReaderId {
    /// A replay, a feed or a relay, by its namespace and name.
    Replay(u64, Arc<str>),
    /// A consumer of a durable subscription.
    Consumer(ClientId, Arc<str>),
    /// The holder of a stored session, by the number of its circuit.
    Session(Position),
    /// The responses to the replays of other brokers. Each has an allowance, which limits it instead of a [`Room`].
    Responses,
}

/// The events for which a reader has room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Room {
    #[default]
    Open,
    /// Only those that arrive without a read.
    ArrivalsOnly,
    Full,
}

/// Stands for a delivery until the driver returns it in [`Input::Taken`](crate::Input::Taken).
#[derive(Clone, Debug)]
pub struct DeliveryToken {
    reader: ReaderId,
    id: EventId,
    event_bytes: usize,
    /// The memory that the delivery shares with no other.
    own_bytes: usize,
}

impl DeliveryToken {
    /// A driver may collect tokens until their deliveries have this size, if the share is at least twice as large. A
    /// reader that has stopped holds more.
    pub const MAX_UNREPORTED_BYTES: usize = MIN_PORTION / 2;

    /// The size of the delivery.
    pub fn bytes(&self) -> usize {
        self.event_bytes + self.own_bytes
    }
}

/// The part of the state that [`Charge`] and [`HeldEvent`] need when they are dropped. Only one thread uses it.
#[derive(Debug)]
struct Totals {
    share: AtomicUsize,
    used: AtomicUsize,
    /// The tokens of the events that have left the core's own queues.
    released: Mutex<Vec<DeliveryToken>>,
    has_released: AtomicBool,
}

impl Default for Totals {
    fn default() -> Totals {
        Totals {
            share: AtomicUsize::new(usize::MAX),
            used: AtomicUsize::new(0),
            released: Mutex::default(),
            has_released: AtomicBool::new(false),
        }
    }
}

impl Totals {
    /// A part of the free memory, and at least the smallest portion.
    fn part_of_free(&self, divisor: usize) -> usize {
        let share = self.share.load(Relaxed);
        let free = share.saturating_sub(self.used.load(Relaxed));
        (free / divisor).max(share.clamp(1, MIN_PORTION))
    }
}

/// The memory of a cache or a read. Dropping it frees that part of the total.
#[derive(Debug, Default)]
pub(crate) struct Charge {
    totals: Arc<Totals>,
    bytes: usize,
}

impl Charge {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.totals.used.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn subtract(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.totals.used.fetch_sub(bytes, Relaxed);
    }

    /// See [`ReaderMemory::portion`].
    pub(crate) fn portion(&self) -> usize {
        self.totals.part_of_free(PORTIONS)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.subtract(self.bytes);
    }
}

/// An event that waits in a queue of the core. It counts as taken when it is dropped.
#[derive(Debug)]
pub(crate) struct HeldEvent {
    event: Bytes,
    token: Option<DeliveryToken>,
    totals: Arc<Totals>,
}

impl HeldEvent {
    pub(crate) fn id(&self) -> Option<EventId> {
        self.token.as_ref().map(|token| token.id)
    }

    /// Returns the event, which counts until the driver returns the token.
    pub(crate) fn pass_to_driver(mut self) -> (Bytes, Option<DeliveryToken>) {
        (std::mem::take(&mut self.event), self.token.take())
    }
}

impl AsRef<[u8]> for HeldEvent {
    fn as_ref(&self) -> &[u8] {
        &self.event
    }
}

impl Drop for HeldEvent {
    fn drop(&mut self) {
        if let Some(token) = self.token.take() {
            self.totals.released.lock().unwrap_or_else(PoisonError::into_inner).push(token);
            self.totals.has_released.store(true, Relaxed);
        }
    }
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct ReaderMemory {
    /// Whether the driver returns tokens.
    is_counting: bool,
    /// The memory of all deliveries.
    deliveries: Charge,
    /// The readers that hold any. They are listed only if there is a limit.
    readers: BTreeMap<ReaderId, Backlog>,
    copies: BTreeMap<EventId, SharedCopy>,
}

#[derive(Debug, Default)]
struct Backlog {
    bytes: usize,
    room: Room,
}

#[derive(Debug)]
struct SharedCopy {
    event: Bytes,
    holders: usize,
}

/// The sizes.
impl ReaderMemory {
    /// Applies [`Config::reader_bytes`](crate::Config::reader_bytes).
    pub(crate) fn configure(&mut self, share: Option<usize>) {
        self.is_counting = share.is_some();
        self.deliveries.totals.share.store(share.unwrap_or(usize::MAX), Relaxed);
    }

    pub(crate) fn share(&self) -> usize {
        self.deliveries.totals.share.load(Relaxed)
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.share() != usize::MAX
    }

    pub(crate) fn used(&self) -> usize {
        self.deliveries.totals.used.load(Relaxed)
    }

    /// The bytes that one reader may read ahead now.
    pub(crate) fn portion(&self) -> usize {
        self.deliveries.portion()
    }

    /// The bytes that one reader may keep of the events that arrive without a read.
    fn arrival_limit(&self) -> usize {
        self.deliveries.totals.part_of_free(1)
    }

    /// Whether there is memory for events that no reader may ever ask for.
    pub(crate) fn has_spare(&self) -> bool {
        self.used() < self.share() / 2
    }

    pub(crate) fn charge(&self, bytes: usize) -> Charge {
        let mut charge = Charge { totals: self.deliveries.totals.clone(), bytes: 0 };
        charge.add(bytes);
        charge
    }
}

/// The deliveries.
impl ReaderMemory {
    /// Counts a delivery to a client, and replaces its event with the shared copy. Returns no token if the delivery is
    /// not counted.
    pub(crate) fn count(&mut self, reader: ReaderId, delivery: &mut Delivery) -> Option<(DeliveryToken, Room)> {
        // Without a limit, only replays gain from the shared copy, and counting slows a large catch-up.
        if !self.is_counting || !self.is_limited() && matches!(reader, ReaderId::Consumer(..)) {
            return None;
        }
        let own_bytes = DELIVERY_BYTES + size_of_val(&*delivery.subscriptions);
        let token = DeliveryToken { reader, id: delivery.id, event_bytes: delivery.event.len(), own_bytes };
        let room = self.add(&token, &mut delivery.event);
        Some((token, room))
    }

    /// Counts an event that may have to wait in the core, if there is a limit.
    pub(crate) fn hold(&mut self, reader: ReaderId, id: EventId, event: &Bytes) -> Option<(HeldEvent, Room)> {
        if !self.is_limited() {
            return None;
        }
        let token = DeliveryToken { reader, id, event_bytes: event.len(), own_bytes: DELIVERY_BYTES };
        let mut event = event.clone();
        let room = self.add(&token, &mut event);
        Some((HeldEvent { event, token: Some(token), totals: self.deliveries.totals.clone() }, room))
    }

    fn add(&mut self, token: &DeliveryToken, event: &mut Bytes) -> Room {
        let copy = self.copies.entry(token.id).or_insert_with(|| {
            self.deliveries.add(event.len());
            // The event may be a small part of a large read buffer, which it would keep alive.
            SharedCopy { event: Bytes::copy_from_slice(event), holders: 0 }
        });
        copy.holders += 1;
        // Nothing keeps another broker from using one id for two events.
        if copy.holders == 1 || copy.event == *event {
            *event = copy.event.clone();
        }
        self.deliveries.add(token.own_bytes);
        if !self.is_limited() {
            return Room::Open;
        }
        let portion = self.portion();
        let arrival_limit = self.arrival_limit();
        let backlog = self.readers.entry(token.reader.clone()).or_default();
        backlog.bytes += token.bytes();
        if backlog.bytes >= arrival_limit {
            backlog.room = Room::Full;
        } else if backlog.bytes >= portion {
            backlog.room = backlog.room.max(Room::ArrivalsOnly);
        }
        backlog.room
    }

    /// Frees the deliveries that have been taken, and returns the readers that may continue.
    pub(crate) fn free(&mut self, tokens: Vec<DeliveryToken>) -> Vec<ReaderId> {
        let mut reopened = Vec::new();
        for token in tokens {
            self.free_event(&token);
            let resumes_at = self.portion() / 2;
            let bytes = token.bytes();
            let Entry::Occupied(mut reader) = self.readers.entry(token.reader) else { continue };
            let backlog = reader.get_mut();
            backlog.bytes = backlog.bytes.saturating_sub(bytes);
            if backlog.room != Room::Open && backlog.bytes <= resumes_at {
                backlog.room = Room::Open;
                reopened.push(reader.key().clone());
            }
            if reader.get().bytes == 0 {
                reader.remove();
            }
        }
        reopened
    }

    fn free_event(&mut self, token: &DeliveryToken) {
        let Entry::Occupied(mut copy) = self.copies.entry(token.id) else { return };
        self.deliveries.subtract(token.own_bytes);
        copy.get_mut().holders -= 1;
        if copy.get().holders == 0 {
            self.deliveries.subtract(copy.remove().event.len());
        }
    }

    #[inline]
    pub(crate) fn has_released(&self) -> bool {
        self.deliveries.totals.has_released.load(Relaxed)
    }

    /// The tokens of the [held events](HeldEvent) that have been dropped.
    pub(crate) fn take_released(&mut self) -> Vec<DeliveryToken> {
        let totals = &self.deliveries.totals;
        totals.has_released.store(false, Relaxed);
        std::mem::take(&mut totals.released.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether [`ReaderMemory::free`] is still going to return this reader.
    pub(crate) fn will_reopen(&self, reader: &ReaderId) -> bool {
        self.readers.get(reader).is_some_and(|backlog| backlog.room != Room::Open)
    }
}

#[cfg(test)]
mod tests;
