//! Receiving events.
//!
//! Events of plain subscriptions are limited by credit, and pass through the [`inbox`]. Durable subscriptions, queue
//! groups and replays are limited by acknowledgements instead, and are [`attached`]. [`crate::consumer`] reads both.

pub(crate) mod attached;
pub(crate) mod gaps;
pub(crate) mod handle;
pub(crate) mod home;
pub(crate) mod inbox;
pub(crate) mod listing;
pub(crate) mod losses;
pub(crate) mod queue;
pub(crate) mod resume;
mod retained;
pub(crate) mod stored;
