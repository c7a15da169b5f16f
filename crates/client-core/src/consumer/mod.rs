//! Receiving events. [`Client::consumer`] returns a [`ConsumerBuilder`], whose options select the kind of subscription.
//! Every kind is a [`Consumer`] of [`Message`]s.

mod ack;
mod builder;
mod error;
mod feed;
mod history;
mod message;
mod publish_time;
mod start;

pub use crate::client::{Delivery, Subscribed};
pub use crate::consume::queue::WhenFull;
pub use crate::consume::resume::{InvalidResumeToken, ResumeToken};
pub use ack::AckHandle;
pub use builder::ConsumerBuilder;
pub use enroute_types::{Gap, Retry};
pub use error::ConsumerError;
pub use history::IncompleteReplay;
pub use message::Message;
#[doc(hidden)]
pub use publish_time::PublishTime;

use crate::connection::request_queue::session_ended;
use crate::consume::attached::{Attached, Kind};
use crate::{Client, ClientError};
use feed::Feed;
use futures::Stream;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

/// The receiving end of a subscription of any kind, from [`Client::consumer`]. It implements [`Stream`], keeps its
/// client's session alive, and continues when the client reconnects.
///
/// Dropping it unsubscribes. A durable subscription remains, and redelivers its unacknowledged events. The messages
/// that you still hold are affected as follows:
///
/// - A durable consumer's can no longer be acknowledged.
/// - A shared consumer stays attached until they are settled.
/// - A group leaves them to you, and does not give them to another member.
#[must_use = "dropping it unsubscribes"]
pub struct Consumer {
    feed: Feed,
    subscribed: Subscribed,
    has_reported_end: bool,
}

impl Consumer {
    /// Waits for the next message. This method is cancel safe.
    ///
    /// A loss of events is an error, after which the consumer continues. It may overtake buffered messages. The last
    /// item is always [`ConsumerError::Ended`], and `None` follows.
    pub async fn next(&mut self) -> Option<Result<Message, ConsumerError>> {
        poll_fn(|context| self.poll(Some(context.waker()))).await
    }

    /// Like [`next`](Consumer::next), but returns `None` instead of waiting.
    #[inline]
    pub fn try_next(&mut self) -> Option<Result<Message, ConsumerError>> {
        if let Poll::Ready(next) = self.poll(None) { next } else { None }
    }

    /// The name of the subscription or the group.
    pub fn name(&self) -> &str {
        match &self.feed {
            Feed::Session(_) => "",
            Feed::Plain(feed) => &feed.queue.name,
            Feed::Attached(feed) => &feed.attached.name,
        }
    }

    /// The consumer's client. A durable consumer may have its own, which is connected to the subscription's home.
    pub fn client(&self) -> &Client {
        match &self.feed {
            Feed::Session(feed) => &feed.client,
            Feed::Plain(feed) => &feed.client,
            Feed::Attached(feed) => &feed.attached.client,
        }
    }

    /// How far the subscription had propagated when the consumer started.
    pub fn subscribed(&self) -> &Subscribed {
        &self.subscribed
    }

    /// The reason why the consumer has ended, if it has. Buffered messages can still be read.
    pub fn ended(&self) -> Option<ClientError> {
        match &self.feed {
            Feed::Session(feed) => feed.client.connection().borrow().last_error().cloned(),
            Feed::Plain(feed) => feed.queue.mailbox.close_reason(),
            Feed::Attached(feed) => feed.attached.queue.close_reason(),
        }
    }

    /// The number of messages that have arrived and that you have not read yet.
    pub fn buffered_len(&self) -> usize {
        match &self.feed {
            Feed::Session(feed) => feed.client.inbox().mailbox.lock().items.len(),
            Feed::Plain(feed) => feed.queue.mailbox.lock().items.len(),
            Feed::Attached(feed) => feed.attached.queue.lock().items.len(),
        }
    }

    /// The total number of events that this consumer's full buffer has dropped. Only a plain consumer drops any.
    pub fn dropped(&self) -> u64 {
        if let Feed::Plain(feed) = &self.feed { feed.queue.mailbox.lock().state.dropped } else { 0 }
    }

    /// Whether the broker stores the events until they are acknowledged.
    #[doc(hidden)]
    pub fn is_durable(&self) -> bool {
        self.attached().is_some_and(|attached| attached.kind.is_durable())
    }

    /// Whether the messages can be rejected.
    #[doc(hidden)]
    pub fn can_nack(&self) -> bool {
        self.attached().is_some_and(|attached| attached.kind == Kind::Shared)
    }

    /// The gaps of a replay or a durable subscription that the consumer has not returned.
    #[doc(hidden)]
    pub fn unreported_gaps(&self) -> Vec<Gap> {
        self.attached().map(|attached| attached.queue.lock().state.losses.gaps.clone().into()).unwrap_or_default()
    }

    fn attached(&self) -> Option<&Attached> {
        if let Feed::Attached(feed) = &self.feed { Some(&feed.attached) } else { None }
    }

    #[inline]
    fn poll(&mut self, waker: Option<&Waker>) -> Poll<Option<Result<Message, ConsumerError>>> {
        if self.has_reported_end {
            return Poll::Ready(None);
        }
        Poll::Ready(match ready!(self.feed.poll(waker)) {
            Some(next) => Some(next.map_err(ConsumerError::from)),
            None => self.report_end(self.ended()).map(Err),
        })
    }

    /// Returns the consumer's last item, unless that has been returned before.
    #[cold]
    fn report_end(&mut self, reason: Option<ClientError>) -> Option<ConsumerError> {
        let is_new = !std::mem::replace(&mut self.has_reported_end, true);
        is_new.then(|| ConsumerError::Ended(reason.unwrap_or_else(session_ended)))
    }
}

impl Stream for Consumer {
    type Item = Result<Message, ConsumerError>;

    #[inline]
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll(Some(context.waker()))
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer").field("name", &self.name()).field("ended", &self.ended()).finish_non_exhaustive()
    }
}
