//! The shared state of a client.

use crate::queues::batches::BatchSizer;
use crate::queues::outbox::Outbox;
use enroute_client_core::{ClientStatus, SlowSubscriber};
use enroute_types::ClientId;
use enroute_wire::{Goodbye, ShortText};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Semaphore;

/// The state of a client that its connection shares with the event loop.
pub(crate) struct ClientEntry {
    pub(crate) id: ClientId,
    pub(crate) outbox: Outbox,
    pub(crate) peer_id: String,
    pub(crate) batch_sizer: BatchSizer,
    pub(crate) software: String,
    /// Allows one status reply at a time, because the reply is far larger than the request.
    pub(crate) status: Arc<Semaphore>,
    is_dismissed: AtomicBool,
}

impl ClientEntry {
    pub(crate) fn new(id: ClientId, outbox: Outbox, peer_id: String, software: String) -> ClientEntry {
        let status = Arc::new(Semaphore::new(1));
        let is_dismissed = AtomicBool::new(false);
        ClientEntry { id, outbox, peer_id, batch_sizer: BatchSizer::default(), software, status, is_dismissed }
    }

    pub(crate) fn span(&self) -> tracing::Span {
        tracing::info_span!("client", id = self.id.0)
    }

    pub(crate) fn log_connection(&self) {
        tracing::info!(peer_id = %self.peer_id, software = %self.software, "client connected");
    }

    /// Ends the connection because the client has lost a right. The events that it holds do not count as failed.
    pub(crate) fn dismiss(&self, reason: &str) {
        self.is_dismissed.store(true, Ordering::Release);
        self.outbox.finish(Goodbye::Other(ShortText::clip(reason)));
    }

    pub(crate) fn is_dismissed(&self) -> bool {
        self.is_dismissed.load(Ordering::Acquire)
    }

    pub(crate) fn status(&self) -> ClientStatus {
        let counts = self.outbox.counts();
        let slow_subscriber = match self.outbox.backlog().policy {
            SlowSubscriber::DropOldest => "drop_oldest",
            SlowSubscriber::DropNewest => "drop_newest",
            SlowSubscriber::Disconnect => "disconnect",
            SlowSubscriber::PushBack => "push_back",
        };
        ClientStatus {
            client: self.id.0,
            peer_id: self.peer_id.clone(),
            software: self.software.clone(),
            slow_subscriber: slow_subscriber.into(),
            delivered: counts.delivered,
            dropped: counts.dropped,
            waiting: counts.waiting as u64,
            waiting_bytes: counts.waiting_bytes as u64,
        }
    }
}
