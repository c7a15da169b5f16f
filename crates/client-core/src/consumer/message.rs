//! The message of every kind of consumer.

use super::ack::not_a_worker;
use super::{AckHandle, PublishTime};
use crate::consume::inbox::Arrival;
use crate::{ClientError, Delivery};
use enroute_filter::Event;
use enroute_types::{EventId, Retry};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

/// An event that a [`Consumer`](super::Consumer) has received. Call [`ack`](Message::ack) when you have processed it.
/// Plain consumers and replays need no acknowledgement, and ignore one.
///
/// Dropping a message never acknowledges it:
///
/// | consumer | a dropped message |
/// | --- | --- |
/// | durable | is redelivered to the next consumer, unless [`ack_cumulative`](Message::ack_cumulative) covers it |
/// | durable and shared | is rejected, as by [`nack`](Message::nack) |
/// | group | stays in flight until the member leaves; once dropped ones fill `max_in_flight`, the consumer ends |
#[derive(Debug)]
pub struct Message {
    pub(super) delivery: Delivery,
    pub(super) handle: Option<AckHandle>,
    /// The latest time at which the event can have been published. A plain delivery without an age has none.
    pub(super) published: Option<PublishTime>,
    /// Whether that time comes from the broker. Otherwise it is that of the event's arrival.
    pub(super) has_age: bool,
}

impl Message {
    #[inline]
    pub(crate) fn plain(Arrival { delivery, published, .. }: Arrival) -> Message {
        Message { delivery, handle: None, published, has_age: published.is_some() }
    }

    /// The event.
    pub fn event(&self) -> &Event {
        &self.delivery.event
    }

    /// The event's MQTT topic, if it has one that [agrees with its levels](crate::topic::of).
    pub fn topic(&self) -> Option<&str> {
        crate::topic::of(self.event())
    }

    /// The event's id, which is the same in a redelivery.
    pub fn id(&self) -> EventId {
        self.delivery.id
    }

    /// The time since a durable event was published, including any wait at a broker that was offline or stopped. It
    /// keeps growing while you hold the message. Brokers measure it without comparing their clocks, so it omits the
    /// time in transit.
    ///
    /// Returns `None` if the broker does not know the age, as for an event that was never stored.
    pub fn age(&self) -> Option<Duration> {
        self.publish_time().map(PublishTime::age)
    }

    /// The time from which [`Message::age`] counts, for front ends that [split](Message::split) the message.
    #[doc(hidden)]
    #[inline]
    pub fn publish_time(&self) -> Option<PublishTime> {
        self.published.filter(|_| self.has_age)
    }

    /// The sorted names of the filters that matched, for a consumer of a [filter set](crate::filter_set). More than
    /// 64 KiB of names may be split over several messages with the same event. Other consumers see no names.
    pub fn matched(&self) -> &[Arc<str>] {
        let is_durable = self.handle.as_ref().is_some_and(AckHandle::is_durable);
        self.delivery.subscriptions.get(1..).filter(|_| is_durable).unwrap_or_default()
    }

    /// The number of earlier deliveries of this event to the consumers of a shared durable subscription. After a broker
    /// restart, it is 1 even if there was none. Other consumers always see 0.
    pub fn redeliveries(&self) -> u8 {
        self.handle.as_ref().and_then(AckHandle::redeliveries).unwrap_or(0)
    }

    /// Acknowledges this event and no other. The acknowledgement is sent immediately. For a durable subscription, the
    /// future resolves when the broker has stored it, and repeats it after a reconnect. You can keep reading meanwhile.
    ///
    /// # Errors
    /// The consumer or its client has ended, so the event may be redelivered. A durable consumer that is not shared
    /// must acknowledge in order, and gets [`ClientError::Refused`] if it has skipped a message.
    pub fn ack(self) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        acknowledge(self.into_single())
    }

    /// Like [`ack`](Message::ack), without the confirmation, which costs a round trip and a write to disk. The event is
    /// redelivered if the connection or the broker fails at that moment.
    ///
    /// # Errors
    /// A durable consumer that is not shared has skipped a message, or has been dropped.
    pub fn ack_nowait(self) -> Result<(), ClientError> {
        if let Some(handle) = self.into_single()? {
            handle.check_attached()?;
            handle.ack_nowait();
        }
        Ok(())
    }

    /// Like [`ack`](Message::ack), for this event and all earlier ones of its consumer, including dropped ones.
    ///
    /// # Errors
    /// The consumer or its client has ended. Shared consumers and members of groups get [`ClientError::Refused`].
    pub fn ack_cumulative(self) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        acknowledge(match self.handle {
            Some(handle) if !handle.is_cumulative() => Err(ClientError::invalid(
                "ack_cumulative() cannot be used with shared() or group(): call ack() for each message",
            )),
            handle => Ok(handle),
        })
    }

    /// Rejects the event. The broker redelivers it after a backoff. After the subscription's maximum number of
    /// attempts, 16 by default, the event becomes a dead letter that carries the last reason.
    ///
    /// # Errors
    /// [`ClientError::Refused`] unless the consumer is [shared](super::ConsumerBuilder::shared).
    pub fn nack(self, reason: &str) -> Result<(), ClientError> {
        self.into_rejectable()?.nack(reason);
        Ok(())
    }

    /// Like [`nack`](Message::nack), but [`Retry::After`] replaces the backoff with a delay, and [`Retry::Never`] makes
    /// the event a dead letter immediately.
    ///
    /// # Errors
    /// As `nack`. Also [`ClientError::Refused`] if the delay exceeds [`Retry::MAX_DELAY`]. The event is then rejected
    /// with the usual backoff.
    pub fn nack_with(self, reason: &str, retry: Retry) -> Result<(), ClientError> {
        check_retry_or_nack(self.into_rejectable()?, reason, retry)?.nack_with(reason, retry);
        Ok(())
    }

    /// Rejects the message of a filter set for some of its [names](Message::matched), and acknowledges it for the
    /// others. Only the `failed` names are retried, and finally become a dead letter. Without any, this is
    /// [`ack`](Message::ack). Await the future, which resolves when the broker has stored the outcome.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if the message lacks one of the names. After any error, all names may be retried.
    pub fn nack_names<N: AsRef<str>>(
        self,
        failed: &[N],
        reason: &str,
    ) -> impl Future<Output = Result<(), ClientError>> + Send + use<N> {
        self.nack_names_with(failed, reason, Retry::Backoff)
    }

    /// Like [`nack_names`](Message::nack_names), with the choice of [`nack_with`](Message::nack_with) for those names.
    ///
    /// # Errors
    /// As both of them.
    pub fn nack_names_with<N: AsRef<str>>(
        self,
        failed: &[N],
        reason: &str,
        retry: Retry,
    ) -> impl Future<Output = Result<(), ClientError>> + Send + use<N> {
        let sent = self.handle.ok_or_else(not_a_worker).and_then(|handle| {
            handle.check_names(&self.delivery, failed)?;
            let handle = check_retry_or_nack(handle, reason, retry)?;
            Ok(handle.nack_names_with(&self.delivery, failed, reason, retry))
        });
        async move { sent?.await }
    }

    /// Leaves the event unprocessed without using up a delivery attempt, for a consumer that is about to stop. The
    /// event stays in flight until the consumer is dropped, and then goes to another one.
    pub fn release(self) {
        if let Some(handle) = self.handle {
            handle.release();
        }
    }

    /// Separates the event from the means to settle it, which exist only if it needs an acknowledgement.
    #[doc(hidden)]
    #[inline]
    pub fn split(self) -> (Delivery, Option<AckHandle>) {
        (self.delivery, self.handle)
    }

    /// The age of a replayed event, or else the time since its arrival.
    pub(crate) fn least_age(&self) -> Duration {
        self.published.map_or(Duration::MAX, PublishTime::age)
    }

    fn into_rejectable(self) -> Result<AckHandle, ClientError> {
        let refusal = || ClientError::invalid("nack() needs a consumer with durable() and shared()");
        self.handle.filter(AckHandle::can_nack).ok_or_else(refusal)
    }

    /// Returns the handle, if it acknowledges only this event.
    fn into_single(self) -> Result<Option<AckHandle>, ClientError> {
        if self.handle.as_ref().is_some_and(AckHandle::covers_others) {
            return Err(ClientError::invalid(
                "an earlier message is not acknowledged: acknowledge in order, call ack_cumulative(), or use shared()",
            ));
        }
        Ok(self.handle)
    }
}

/// Returns the handle if the retry is possible. Otherwise dropping it would reject the event without the caller's reason.
fn check_retry_or_nack(handle: AckHandle, reason: &str, retry: Retry) -> Result<AckHandle, ClientError> {
    if let Err(refusal) = retry.check() {
        handle.nack(reason);
        return Err(refusal.into());
    }
    Ok(handle)
}

/// Acknowledges now, and returns a future for the result.
pub(super) fn acknowledge(
    handle: Result<Option<AckHandle>, ClientError>,
) -> impl Future<Output = Result<(), ClientError>> + Send {
    let sent = handle.and_then(|handle| {
        let Some(handle) = handle else { return Ok(None) };
        handle.check_attached()?;
        handle.ack()
    });
    async move {
        let Some(confirmation) = sent? else { return Ok(()) };
        confirmation.await
    }
}

impl Deref for Message {
    type Target = Delivery;

    fn deref(&self) -> &Delivery {
        &self.delivery
    }
}
