//! Publishing: plain events, advertisements, idempotent producers and request-reply.

pub(crate) mod advertising;
pub(crate) mod batch;
pub(crate) mod offline_buffer;
pub(crate) mod producer;
pub(crate) mod receipts;
pub(crate) mod request_reply;
