//! Receiving events.
//!
//! Events of plain subscriptions are limited by credit, and pass through the [`inbox`]. Durable subscriptions, queue
//! groups and replays are limited by acknowledgements instead. Their public types wrap one [`consumer::Consumer`].

pub(crate) mod consumer;
pub(crate) mod durable;
pub(crate) mod gaps;
pub(crate) mod group;
pub(crate) mod handle;
pub(crate) mod home;
pub(crate) mod inbox;
pub(crate) mod listing;
pub(crate) mod queue;
pub(crate) mod replay;
pub(crate) mod resume;
mod retained;
pub(crate) mod shared;
pub(crate) mod stored;
pub(crate) mod subscription;
