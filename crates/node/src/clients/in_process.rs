//! Lends a client's outbox to its session in this process, which takes the place of the writer.

use crate::endpoints::client::ClientEntry;
use bytes::BytesMut;
use enroute_session::in_process::{BrokerQueue, DirectInbox, SharedDelivery};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::sync::{Semaphore, oneshot};

/// Passes the outbox to the session.
pub(crate) type QueueSender = oneshot::Sender<Box<dyn BrokerQueue>>;

/// The session's end.
struct LentOutbox {
    entry: Arc<ClientEntry>,
    /// The window for the client's unanswered requests.
    window: Arc<Semaphore>,
    _returned: oneshot::Sender<()>,
}

/// Ends the session's connection even if the client's task is cancelled.
struct CloseOnDrop<'a>(&'a ClientEntry);

/// Lends the outbox. The future completes when the session has dropped it, which it does after the goodbye.
pub(super) fn lend_outbox(
    entry: &Arc<ClientEntry>,
    window: Arc<Semaphore>,
    session: QueueSender,
) -> impl Future<Output = ()> {
    let (guard, (_returned, returned)) = (CloseOnDrop(entry), oneshot::channel());
    // If the session is gone, this returns the outbox immediately.
    let _ = session.send(Box::new(LentOutbox { entry: Arc::clone(entry), window, _returned }));
    async move {
        let _ = returned.await;
        drop(guard);
    }
}

impl BrokerQueue for LentOutbox {
    fn poll_take(&self, context: &Context<'_>) -> Poll<Option<(BytesMut, Vec<SharedDelivery>)>> {
        let taken = ready!(self.entry.outbox.poll_take(context));
        let taken = taken.inspect_err(|error| tracing::error!(%error, "cannot encode a frame for this client"));
        Poll::Ready(taken.ok().flatten().map(|batch| {
            debug_assert!(batch.deliveries.is_empty(), "the session attaches its inbox before it subscribes");
            self.window.add_permits(batch.answered);
            (batch.replies, batch.shared)
        }))
    }

    fn attach(&self, inbox: DirectInbox) {
        self.entry.outbox.set_inbox(Some(inbox));
    }
}

impl Drop for LentOutbox {
    fn drop(&mut self) {
        self.entry.outbox.set_inbox(None);
    }
}

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.outbox.close();
    }
}
