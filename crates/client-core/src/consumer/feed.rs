//! The queues from which a consumer takes its messages. Each takes one lock for a message.

use super::history::ReplayCursor;
use super::{AckHandle, Message};
use crate::Client;
use crate::consume::attached::{Attached, Kind, Received};
use crate::consume::inbox::Arrival;
use crate::consume::losses::Loss;
use crate::consume::queue::SubscriptionQueue;
use futures::stream::{BoxStream, StreamExt};
use parking_lot::Mutex;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

/// The next message or loss, or `None` if there will be no more.
type Next = Poll<Option<Result<Message, Loss>>>;

pub(super) enum Feed {
    Session(SessionFeed),
    Plain(PlainFeed),
    Attached(AttachedFeed),
}

/// The events of all subscriptions of [`Client::subscribe`].
pub(super) struct SessionFeed {
    pub(super) client: Client,
    /// The mutex is never locked. It only makes the stream `Sync`.
    pub(super) events: Mutex<BoxStream<'static, Arrival>>,
}

/// The events of one plain subscription. Dropping it unsubscribes.
pub(super) struct PlainFeed {
    pub(super) client: Client,
    pub(super) queue: Arc<SubscriptionQueue>,
}

/// The events of a durable subscription, a queue group or a replay.
pub(super) struct AttachedFeed {
    pub(super) attached: Arc<Attached>,
    pub(super) reports_losses: bool,
    /// The number of messages so far.
    pub(super) count: u64,
    pub(super) replay: Option<ReplayCursor>,
}

impl Feed {
    /// Polls for the next item. Without a waker, this leaves a waiting task registered.
    #[inline]
    pub(super) fn poll(&mut self, waker: Option<&Waker>) -> Next {
        match self {
            Feed::Session(feed) => feed.poll(waker).map(|next| next.map(Message::plain).map(Ok)),
            Feed::Plain(feed) => feed.poll(waker),
            Feed::Attached(feed) => feed.poll(waker, false),
        }
    }
}

impl SessionFeed {
    #[inline]
    fn poll(&mut self, waker: Option<&Waker>) -> Poll<Option<Arrival>> {
        match waker {
            Some(waker) => self.events.get_mut().poll_next_unpin(&mut Context::from_waker(waker)),
            None => self.client.inbox().try_next().map_or(Poll::Pending, |delivery| Poll::Ready(Some(delivery))),
        }
    }
}

impl PlainFeed {
    #[inline]
    fn poll(&self, waker: Option<&Waker>) -> Next {
        let mut contents = self.queue.mailbox.lock();
        let has_events = !contents.items.is_empty();
        if self.queue.reports_losses
            && let Some(loss) = contents.state.losses.pop(has_events)
        {
            return Poll::Ready(Some(Err(loss)));
        }
        let next = ready!(contents.poll_recv(waker));
        let is_kept = next.as_ref().is_some_and(|arrival| self.queue.keeps(arrival));
        let is_holding = is_kept && self.queue.held(contents.state.kept) > 0;
        contents.state.kept -= usize::from(is_kept);
        drop(contents);
        if is_holding {
            self.client.inbox().release(1);
        }
        Poll::Ready(next.map(Message::plain).map(Ok))
    }
}

impl Drop for PlainFeed {
    fn drop(&mut self) {
        self.client.unsubscribe_stream(&self.queue);
    }
}

impl AttachedFeed {
    /// With `only_past`, the items end where the replay has caught up.
    pub(super) fn poll(&mut self, waker: Option<&Waker>, only_past: bool) -> Next {
        let mut contents = self.attached.queue.lock();
        let has_events = !contents.items.is_empty();
        if self.reports_losses
            && let Some(loss) = contents.state.losses.pop(has_events)
        {
            return Poll::Ready(Some(Err(loss)));
        }
        if let Some((cursor, past)) = self.replay.as_mut().zip(contents.state.past.as_mut())
            && let Some(bookmark) = past.bookmark.take_if(|_| !has_events)
        {
            cursor.apply(&bookmark);
        }
        if only_past && contents.items.front().map_or(contents.state.is_caught_up(), |next| !next.is_past) {
            return Poll::Ready(None);
        }
        let Some(received) = ready!(contents.poll_recv(waker)) else { return Poll::Ready(None) };
        if self.attached.kind.shares_events() {
            contents.state.held.insert((received.broker, received.at));
        }
        if received.untaken.is_some() && contents.items.is_empty() {
            contents.items.shrink_to(crate::memory::IDLE_CAPACITY);
        }
        drop(contents);
        Poll::Ready(Some(Ok(self.accept(received))))
    }

    fn accept(&mut self, received: Received) -> Message {
        self.count += 1;
        let handle = match &mut self.replay {
            Some(cursor) => {
                cursor.advance(&received, &self.attached);
                None
            }
            None => Some(AckHandle {
                attached: self.attached.clone(),
                broker: received.broker,
                at: received.at,
                number: self.count,
                redeliveries: received.tries,
                is_settled: false,
            }),
        };
        Message { delivery: received.delivery, handle, published: Some(received.published), has_age: received.has_age }
    }
}

impl Drop for AttachedFeed {
    /// A shared consumer stays attached until its messages are settled too.
    fn drop(&mut self) {
        if self.attached.kind != Kind::Shared {
            self.attached.detach();
        }
    }
}
