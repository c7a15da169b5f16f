//! Publishing with an idempotency key.

use enroute_filter::Event;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A durable event that the broker stores only if it does not remember the key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct KeyedEvent {
    /// The idempotency key, of 1 to 255 bytes.
    pub key: Arc<str>,
    /// A digest of the content. The broker refuses a known key with another fingerprint.
    pub fingerprint: u64,
    /// The event. It travels in a frame of its own.
    #[serde(skip)]
    pub event: Option<Event>,
    /// The party whose keys are kept apart from those of others. The broker's driver sets it, and a client cannot.
    #[serde(skip)]
    pub owner: String,
    /// The client's own owner, if `owner` is an import that the key names. Imports share the empty owner's part of the
    /// memory, and the key is looked up under both. Only this project's driver sets it, and it may change.
    #[doc(hidden)]
    #[serde(skip)]
    pub former_owner: Option<Arc<str>>,
}

impl KeyedEvent {
    /// Describes a publication.
    pub fn new(key: &str, fingerprint: u64, event: Event) -> KeyedEvent {
        KeyedEvent { key: key.into(), fingerprint, event: Some(event), owner: String::new(), former_owner: None }
    }
}
