//! Keeps the handle definitions of deliveries that were dropped instead of queued.
//!
//! The core defines a handle only once, so a later delivery has to carry the definition. Sending it immediately would
//! be wrong, because the queued deliveries may use the same handle for an earlier subscription.

use enroute_types::Handles;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A delivery carries at most this many definitions that it does not need, so that it stays within the frame limit.
const MAX_EXTRA_DEFINITIONS: usize = 1_024;

/// The latest definition of each handle that is in no queued delivery.
#[derive(Default)]
pub(super) struct PendingDefinitions(BTreeMap<u32, Arc<str>>);

impl PendingDefinitions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Keeps the definitions of a dropped delivery.
    pub(super) fn keep(&mut self, handles: Handles) {
        self.0.extend(handles.definitions);
    }

    /// Keeps definitions that are older than these.
    pub(super) fn keep_earlier(&mut self, mut earlier: PendingDefinitions) {
        earlier.0.append(&mut self.0);
        *self = earlier;
    }

    /// Moves the definitions that a delivery needs into it, and some of the others.
    pub(super) fn add_to(&mut self, handles: &mut Handles) {
        if self.0.is_empty() {
            return;
        }
        // A new definition replaces a pending one for the same handle.
        self.0.extend(handles.definitions.drain(..));
        handles.definitions.extend(handles.matching.iter().filter_map(|handle| self.0.remove_entry(handle)));
        handles.definitions.extend(std::iter::from_fn(|| self.0.pop_first()).take(MAX_EXTRA_DEFINITIONS));
    }
}
