//! Data structures that several subsystems use. None of them knows a subsystem.

mod backoff;
mod batch_match;
mod bound;
mod checkpoint;
mod cleanup;
mod consumer;
mod cover;
mod expense;
pub(crate) mod invariants;
mod match_pool;
mod peer_filter;
mod publications;
mod reader_memory;

pub(crate) use backoff::{Backoff, INITIAL_RETRY_DELAY};
pub(crate) use batch_match::{Batch, MatchCache, Matcher, PREFETCH_BATCH};
pub use bound::{Bound, is_revocation};
pub use checkpoint::Checkpoint;
pub(crate) use checkpoint::{Deferred, Piece};
pub use cleanup::CleanupBudget;
pub use consumer::is_window_full;
pub(crate) use consumer::{FilterIndex, MAX_UNACKNOWLEDGED_EVENTS, Window, is_expired, time_to_live};
pub(crate) use cover::{MAX_COVER_BYTES, cover};
pub(crate) use expense::Expense;
pub(crate) use match_pool::MatchPool;
pub(crate) use peer_filter::{PeerFilter, PeerIndex, TestRestorer};
pub(crate) use publications::PublicationQueue;
pub use reader_memory::DeliveryToken;
pub(crate) use reader_memory::{Charge, HeldEvent, ReaderId, ReaderMemory, Room};

/// A time span that reaches back before every event. A broker can add to it without overflow.
pub(crate) const FOREVER: std::time::Duration = std::time::Duration::from_secs(1 << 32);
