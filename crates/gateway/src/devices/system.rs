//! Passes the values of the `$SYS/broker` topics to the clients that subscribe to them.

use std::sync::Arc;
use tokio::sync::{Notify, watch};

/// Topics with their payloads, always in the same order.
pub(crate) type Values = Arc<[(String, String)]>;

/// The channel through which subscribers receive the values.
#[derive(Debug, Default)]
pub(crate) struct SystemTopics {
    pub(crate) values: watch::Sender<Values>,
    pub(crate) requested: Notify,
}

impl SystemTopics {
    /// Returns a receiver whose next change comes immediately, and holds current values.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Values> {
        let receiver = self.values.subscribe();
        self.requested.notify_one();
        receiver
    }
}
