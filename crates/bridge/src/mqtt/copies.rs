//! Recognises the copies of a message that a server sends for overlapping subscriptions.
//!
//! They follow each other, and differ in their subscription identifiers. A message that is published twice repeats an
//! identifier instead.

use ring::digest::{SHA256, digest};
use rmqtt_codec::types::Publish;
use std::num::NonZeroU32;

/// The identifier for a topic filter, which is the same in every configuration. A shared subscription has none, because
/// it does not get every message.
pub(super) fn subscription_id(filter: &str) -> Option<NonZeroU32> {
    let hash = u32::from_be_bytes(*digest(&SHA256, filter.as_bytes()).as_ref().first_chunk()?);
    // An identifier has 28 bits.
    NonZeroU32::new(hash >> 4).filter(|_| !filter.starts_with("$share/") && !filter.starts_with("$queue/"))
}

#[derive(Default)]
pub(super) struct Copies {
    topic: String,
    payload: bytes::Bytes,
    /// The identifiers with which the last message has arrived.
    ids: Vec<NonZeroU32>,
}

impl Copies {
    pub(super) fn is_copy(&mut self, message: &Publish) -> bool {
        let ids = message.properties.as_ref().map_or(&[][..], |properties| &properties.subscription_ids);
        let has_other_ids = !ids.is_empty() && !self.ids.is_empty() && !ids.iter().any(|id| self.ids.contains(id));
        let is_copy = has_other_ids && *self.topic == *message.topic && self.payload == message.payload;
        if !is_copy {
            *self = Copies { topic: message.topic.to_string(), payload: message.payload.clone(), ids: Vec::new() };
        }
        self.ids.extend(ids);
        is_copy
    }
}
