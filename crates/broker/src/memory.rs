//! The estimates of memory that the core and its driver exchange.

/// The estimated memory of a broker's stored state, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredMemory {
    /// Retained messages and their tombstones.
    pub retained: usize,
    /// The part of that which small messages take.
    pub small_retained: usize,
    /// Stored sessions, with their subscriptions and queues.
    pub sessions: usize,
    /// The filters of sets.
    pub filter_sets: usize,
    /// The stored form of tables.
    pub tables: usize,
    /// The events that wait for the holders of sessions. They are not stored, and are not part of the total.
    pub passing: usize,
    /// The cache of the latest durable events. The log has them too, and they are not part of the total.
    pub durable_cache: usize,
    /// The events that readers hold ahead of their receivers. A log has them too, and they are not part of the total.
    pub readers: usize,
    /// Idempotency keys. They have a share of their own, and are not part of the total.
    pub keys: usize,
}

impl StoredMemory {
    /// The memory of all stored state.
    pub fn total(&self) -> usize {
        self.retained + self.sessions + self.filter_sets + self.tables
    }
}

/// The stored state that a broker still accepts when it refuses any other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryReserve {
    /// Whether it accepts stored sessions, their subscriptions, and durable subscriptions.
    pub admits_subscribers: bool,
    /// Whether it accepts small retained messages.
    pub admits_small_retained: bool,
}
