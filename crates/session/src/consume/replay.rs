//! Replays: subscriptions that start in the past.

use super::consumer::{Consumer, Received, ReplayState, StartRequest};
use crate::{Client, ClientError, Delivery, ResumeToken, Subscribed};
use enroute_filter::Filter;
use enroute_protocol::{EventId, Gap, RejectionKind};
use futures::{Stream, StreamExt};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Instant;

/// The number of events, or of their bytes, after which the replay asks the broker for more.
const ACK_EVENTS: usize = 512;
const ACK_BYTES: usize = 4 << 20;

/// A subscription that starts in the past, returned by [`Client::replay`] and [`Client::resume`]. It implements
/// [`Stream`]. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Replay {
    consumer: Consumer,
    /// The position after the last event that the application has received.
    token: ResumeToken,
    /// The events since the last acknowledgement, and their bytes.
    unacked: usize,
    unacked_bytes: usize,
}

/// The error of [`Replay::try_newest_by`]: part of the history is missing, so newer values may exist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replay is incomplete, so newer values may be missing")]
#[non_exhaustive]
pub struct IncompleteReplay {
    /// The newest events among those that did arrive.
    pub newest: Vec<Delivery>,
    /// The ranges of events that are lost, or whose broker is unreachable.
    pub gaps: Vec<Gap>,
    /// The error that ended the replay before it had caught up.
    #[source]
    pub ended: Option<ClientError>,
}

impl Client {
    /// Replays the [durable](crate::Mode::Durable) events that were published within `since` before now, and then
    /// delivers new events. For each event in `after`, the replay of that event's broker starts just after it instead.
    ///
    /// No durable event is lost while the client is slow or reconnects. Events that a broker no longer retains, and
    /// brokers that are unreachable, are reported as [gaps](Replay::gaps).
    ///
    /// ```no_run
    /// # async fn example(client: enroute_session::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    ///
    /// let mut prices = client.replay("prices", "kind = 'price'".parse()?, Duration::from_secs(7_200), None).await?;
    /// for price in prices.try_newest_by("symbol").await? {
    ///     println!("so far: {:?}", price.event);
    /// }
    /// while let Some(price) = prices.next().await {
    ///     println!("{:?}", price.event);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::subscribe`].
    pub async fn replay(
        &self,
        name: &str,
        filter: Filter,
        since: Duration,
        after: impl IntoIterator<Item = EventId>,
    ) -> Result<Replay, ClientError> {
        let token = after.into_iter().fold(ResumeToken::ago(since), ResumeToken::after);
        Replay::begin(self, name, filter, since, token).await
    }

    /// Starts a replay at a position from [`Replay::resume_token`], or at a time given by [`ResumeToken::at`].
    ///
    /// # Errors
    /// As [`Client::subscribe`]. A position in the future is refused, because it means that the clock is wrong.
    pub async fn resume(&self, name: &str, filter: Filter, token: &ResumeToken) -> Result<Replay, ClientError> {
        let in_future = || RejectionKind::InvalidArgument.refusal("the replay starts in the future: check the clock");
        Replay::begin(self, name, filter, token.age().ok_or_else(in_future)?, token.clone()).await
    }
}

impl Replay {
    async fn begin(
        client: &Client,
        name: &str,
        filter: Filter,
        since: Duration,
        token: ResumeToken,
    ) -> Result<Replay, ClientError> {
        let (name, started) = (name.into(), Instant::now());
        let past = ReplayState { filter, since, started, last: token.last.clone(), is_caught_up: false };
        let request = StartRequest::Command(past.command(&name, started));
        let consumer = Consumer::start(client.clone(), name, request, |state| state.past = Some(past)).await?;
        Ok(Replay { consumer, token, unacked: 0, unacked_bytes: 0 })
    }

    /// Waits for the next event. Returns `None` when the replay has [ended](Replay::ended). This method is cancel safe.
    pub async fn next(&mut self) -> Option<Delivery> {
        StreamExt::next(self).await
    }

    /// Returns the next event if it has already arrived.
    pub fn try_next(&mut self) -> Option<Delivery> {
        let received = self.consumer.try_recv()?;
        Some(self.accept(received).delivery)
    }

    /// Waits for the next event of the history. Returns `None` when the application has read everything up to the
    /// point where the replay [caught up](Replay::is_caught_up), or when it has ended. This method is cancel safe.
    pub async fn next_past(&mut self) -> Option<Delivery> {
        let received = self.consumer.recv_past().await?;
        Some(self.accept(received).delivery)
    }

    /// Like [`Replay::next_past`] or [`Replay::next`], with the event's age.
    pub(crate) async fn next_with_age(&mut self, only_past: bool) -> Option<(Delivery, Duration)> {
        let received = match only_past {
            true => self.consumer.recv_past().await?,
            false => std::future::poll_fn(|context| self.consumer.poll_recv(context)).await?,
        };
        Some(self.accept(received).with_age())
    }

    /// Like [`Replay::try_next`], with the event's age.
    pub(crate) fn try_next_with_age(&mut self) -> Option<(Delivery, Duration)> {
        let received = self.consumer.try_recv()?;
        Some(self.accept(received).with_age())
    }

    /// Advances the resume token, and periodically makes room at the broker.
    fn accept(&mut self, received: Received) -> Received {
        if received.is_durable {
            self.token.last.insert(received.delivery.id.origin, received.delivery.id);
        }
        self.unacked += 1;
        self.unacked_bytes += received.delivery.event.as_bytes().len();
        if self.unacked >= ACK_EVENTS || self.unacked_bytes >= ACK_BYTES {
            (self.unacked, self.unacked_bytes) = (0, 0);
            self.consumer.acknowledge_nowait(received.at);
        }
        received
    }

    /// Reads the whole history, and returns the newest event for each value of an attribute, in order of arrival.
    /// Events without the attribute are skipped.
    ///
    /// # Errors
    /// [`IncompleteReplay`] if part of the history is missing. The replay continues after a gap.
    pub async fn try_newest_by(&mut self, attribute: &str) -> Result<Vec<Delivery>, IncompleteReplay> {
        let mut newest = BTreeMap::<String, (u64, Received)>::new();
        for number in 0.. {
            let Some(received) = self.consumer.recv_past().await else { break };
            let received = self.accept(received);
            let Some(value) = received.delivery.event.expanded().get(attribute).map(|value| format!("{value:?}"))
            else {
                continue;
            };
            if newest.get(&value).is_none_or(|(_, earlier)| received.is_newer_than(earlier)) {
                newest.insert(value, (number, received));
            }
        }
        let mut newest: Vec<_> = newest.into_values().collect();
        newest.sort_by_key(|(number, _)| *number);
        let newest = newest.into_iter().map(|(_, received)| received.delivery).collect();
        let (gaps, ended) = (self.gaps(), self.ended().filter(|_| !self.is_caught_up()));
        if gaps.is_empty() && ended.is_none() { Ok(newest) } else { Err(IncompleteReplay { newest, gaps, ended }) }
    }

    /// Like [`Replay::try_newest_by`], but for an incomplete history it logs a warning and returns what did arrive.
    pub async fn newest_by(&mut self, attribute: &str) -> Vec<Delivery> {
        self.try_newest_by(attribute).await.unwrap_or_else(|incomplete| {
            tracing::warn!(replay = &*self.consumer.name, gaps = incomplete.gaps.len(), "{incomplete}");
            incomplete.newest
        })
    }

    /// The position after the last event that this replay has returned. Save it once you have processed that event.
    pub fn resume_token(&self) -> &ResumeToken {
        &self.token
    }

    /// All gaps since the replay started: ranges of events that are lost, or whose broker is
    /// [unreachable](Gap::is_unreachable). Brokers report gaps per session, so some may concern another subscription.
    pub fn gaps(&self) -> Vec<Gap> {
        self.consumer.queue.lock().state.gaps.iter().copied().collect()
    }

    /// Whether the whole history has arrived, apart from the [gaps](Replay::gaps). Some of it may still be buffered.
    pub fn is_caught_up(&self) -> bool {
        self.consumer.queue.lock().state.is_caught_up()
    }

    /// How far the subscription had propagated when the replay started.
    pub fn subscribed(&self) -> &Subscribed {
        &self.consumer.subscribed
    }

    /// The reason why the replay has ended, if it has. Buffered events can still be read.
    pub fn ended(&self) -> Option<ClientError> {
        self.consumer.queue.close_reason()
    }
}

impl Stream for Replay {
    type Item = Delivery;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Delivery>> {
        self.consumer.poll_recv(context).map(|received| Some(self.accept(received?).delivery))
    }
}
