//! The bounded queues from the event loop to links and clients, and the limits on what those pass to it.

pub(crate) mod backlog;
pub(crate) mod batches;
pub(crate) mod control_queue;
pub(crate) mod event_queue;
mod frame_queue;
mod leaf_overflow;
pub(crate) mod long_filters;
pub(crate) mod outbox;
pub(crate) mod shared_queue;
pub(crate) mod taken;
