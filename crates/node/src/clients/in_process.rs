//! Lends a client's outbox to its session in this process, which takes the place of the writer.

use crate::endpoints::client::ClientEntry;
use bytes::BytesMut;
use enroute_client_core::in_process::{BrokerQueue, DirectInbox, SharedDelivery};
use enroute_wire::Goodbye;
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

/// Ends the session's connection even if the client's task is cancelled. The queued frames can still be read.
struct FinishOnDrop<'a>(&'a ClientEntry);

/// Lends the outbox. The future completes when the session has dropped it, which it does after the goodbye.
pub(super) fn lend_outbox(
    entry: &Arc<ClientEntry>,
    window: Arc<Semaphore>,
    session: QueueSender,
) -> impl Future<Output = ()> {
    let guard = FinishOnDrop(entry);
    let (_returned, returned) = oneshot::channel();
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
        self.entry.outbox.set_inbox(Some((inbox, Arc::clone(&self.window))));
    }
}

impl Drop for LentOutbox {
    fn drop(&mut self) {
        self.entry.outbox.set_inbox(None);
    }
}

impl Drop for FinishOnDrop<'_> {
    fn drop(&mut self) {
        self.0.outbox.finish(Goodbye::ShuttingDown);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queues::outbox::Outbox;
    use enroute_client_core::SlowSubscriber;
    use enroute_types::{ClientId, Reply, RequestId};
    use enroute_wire::ServerFrame;

    #[test]
    fn a_session_gets_its_queued_replies_after_the_task_is_cancelled() {
        let outbox = Outbox::new(SlowSubscriber::DropOldest, 1, 1);
        let entry = Arc::new(ClientEntry::new(ClientId(1), outbox, String::new(), String::new()));
        let reply = ServerFrame::Reply { request: RequestId(1), reply: Reply::Withdrawn };
        entry.outbox.send(reply.clone());
        let (sender, mut queue) = oneshot::channel();
        drop(lend_outbox(&entry, Arc::new(Semaphore::new(0)), sender));
        let (queue, context) = (queue.try_recv().unwrap(), Context::from_waker(std::task::Waker::noop()));
        for frame in [reply, ServerFrame::Goodbye(Goodbye::ShuttingDown)] {
            let mut expected = BytesMut::new();
            frame.encode(&mut expected).unwrap();
            assert!(matches!(queue.poll_take(&context), Poll::Ready(Some((bytes, _))) if bytes == expected));
        }
    }
}
