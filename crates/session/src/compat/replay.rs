//! Replays: subscriptions that start in the past.

use super::delivery;
use crate::consumer::Consumer;
use crate::{Client, ClientError, Delivery, IncompleteReplay, ResumeToken, Subscribed};
use enroute_filter::Filter;
use enroute_protocol::{EventId, Gap};
use futures::{Stream, StreamExt};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// A subscription that starts in the past, returned by [`Client::replay`] and [`Client::resume`]. It implements
/// [`Stream`]. Dropping it unsubscribes.
#[derive(Debug)]
#[doc(hidden)]
pub struct Replay {
    consumer: Consumer,
}

impl Client {
    /// Replays the [durable](crate::Mode::Durable) events that were published within `since` before now, and then
    /// delivers new events. For each event in `after`, the replay of that event's broker starts just after it instead.
    ///
    /// No durable event is lost while the client is slow or reconnects. Events that a broker no longer retains, and
    /// brokers that are unreachable, are reported as [gaps](Replay::gaps).
    ///
    /// # Errors
    /// As [`Client::subscribe`].
    #[doc(hidden)]
    pub async fn replay(
        &self,
        name: &str,
        filter: Filter,
        since: Duration,
        after: impl IntoIterator<Item = EventId>,
    ) -> Result<Replay, ClientError> {
        Ok(Replay { consumer: self.consumer(filter).name(name).since(since).after(after).ignore_losses().await? })
    }

    /// Starts a replay at a position from [`Replay::resume_token`], or at a time given by [`ResumeToken::at`].
    ///
    /// # Errors
    /// As [`Client::subscribe`]. A position in the future is refused, because it means that the clock is wrong.
    #[doc(hidden)]
    pub async fn resume(&self, name: &str, filter: Filter, token: &ResumeToken) -> Result<Replay, ClientError> {
        Ok(Replay { consumer: self.consumer(filter).name(name).resume(token.clone()).ignore_losses().await? })
    }
}

impl Replay {
    /// Waits for the next event. Returns `None` when the replay has [ended](Replay::ended). This method is cancel safe.
    pub async fn next(&mut self) -> Option<Delivery> {
        StreamExt::next(self).await
    }

    /// Returns the next event if it has already arrived.
    pub fn try_next(&mut self) -> Option<Delivery> {
        delivery(self.consumer.try_next())
    }

    /// Waits for the next event of the history. Returns `None` when the application has read everything up to the
    /// point where the replay [caught up](Replay::is_caught_up), or when it has ended. This method is cancel safe.
    pub async fn next_past(&mut self) -> Option<Delivery> {
        delivery(self.consumer.next_past().await)
    }

    /// Reads the whole history, and returns the newest event for each value of an attribute, in order of arrival.
    /// Events without the attribute are skipped.
    ///
    /// # Errors
    /// [`IncompleteReplay`] if part of the history is missing. The replay continues after a gap.
    pub async fn try_newest_by(&mut self, attribute: &str) -> Result<Vec<Delivery>, IncompleteReplay> {
        self.consumer.newest_by(attribute).await
    }

    /// Like [`Replay::try_newest_by`], but for an incomplete history it logs a warning and returns what did arrive.
    pub async fn newest_by(&mut self, attribute: &str) -> Vec<Delivery> {
        self.try_newest_by(attribute).await.unwrap_or_else(|incomplete| {
            tracing::warn!(replay = self.consumer.name(), gaps = incomplete.gaps.len(), "{incomplete}");
            incomplete.newest
        })
    }

    /// The position after the last event that this replay has returned. Save it once you have processed that event.
    pub fn resume_token(&self) -> &ResumeToken {
        self.consumer.resume_token().expect("a replay has a resume token")
    }

    /// All gaps since the replay started: ranges of events that are lost, or whose broker is
    /// [unreachable](Gap::is_unreachable). Brokers report gaps per session, so some may concern another subscription.
    pub fn gaps(&self) -> Vec<Gap> {
        self.consumer.unreported_gaps()
    }

    /// Whether the whole history has arrived, apart from the [gaps](Replay::gaps). Some of it may still be buffered.
    pub fn is_caught_up(&self) -> bool {
        self.consumer.is_caught_up()
    }

    /// How far the subscription had propagated when the replay started.
    pub fn subscribed(&self) -> &Subscribed {
        self.consumer.subscribed()
    }

    /// The reason why the replay has ended, if it has. Buffered events can still be read.
    pub fn ended(&self) -> Option<ClientError> {
        self.consumer.ended()
    }
}

impl Stream for Replay {
    type Item = Delivery;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Delivery>> {
        self.consumer.poll_next_unpin(context).map(delivery)
    }
}
