//! Settling an event at the broker.

use crate::consume::attached::{Attached, Kind, send_nack};
use crate::{ClientError, Delivery};
use enroute_types::{BrokerId, Nack, NameHash, Position, Retry};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The longest reason that a broker accepts.
const MAX_REASON_BYTES: usize = 255;

/// The part of a [`Message`](super::Message) that settles it, for Enroute's own front ends. Their released interfaces
/// acknowledge as the protocol does, which is cumulatively for the only consumer of a durable subscription.
///
/// Dropping it is like dropping its message.
#[doc(hidden)]
#[derive(Debug)]
pub struct AckHandle {
    pub(super) attached: Arc<Attached>,
    pub(super) broker: BrokerId,
    pub(super) at: Position,
    /// The place of the message among those of its consumer, from 1.
    pub(super) number: u64,
    pub(super) redeliveries: u8,
    pub(super) is_settled: bool,
}

impl AckHandle {
    /// The number of earlier deliveries, if the broker counts them.
    pub fn redeliveries(&self) -> Option<u8> {
        self.can_nack().then_some(self.redeliveries)
    }

    /// Whether the broker stores the event until it is acknowledged.
    pub fn is_durable(&self) -> bool {
        self.attached.kind.is_durable()
    }

    /// Whether an acknowledgement covers all earlier events too.
    pub fn is_cumulative(&self) -> bool {
        self.attached.kind == Kind::Exclusive
    }

    /// Whether the broker accepts a rejection.
    pub fn can_nack(&self) -> bool {
        self.attached.kind == Kind::Shared
    }

    /// Acknowledges now. If the broker has something to store, this returns a future for its confirmation, which
    /// repeats the acknowledgement after a reconnect while it is polled.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the only consumer of a durable subscription has been dropped.
    pub fn ack(mut self) -> Result<Option<impl Future<Output = Result<(), ClientError>> + Send + use<>>, ClientError> {
        if self.is_cumulative() && self.attached.is_detached() {
            return Err(consumer_closed());
        }
        if !self.is_durable() {
            self.ack_nowait();
            return Ok(None);
        }
        Ok(self.record_ack().then(|| {
            let confirmation = self.attached.acknowledge(self.broker, self.at);
            async move {
                let confirmed = confirmation.await;
                // Until now, a redelivery of this event had to be recognized as a duplicate.
                drop(self);
                confirmed
            }
        }))
    }

    /// Acknowledges without a confirmation.
    pub fn ack_nowait(mut self) {
        if self.record_ack() {
            self.attached.acknowledge_nowait(self.at);
        }
    }

    /// Rejects the event if that is [possible](AckHandle::can_nack), and otherwise only drops the handle.
    pub fn nack(mut self, reason: &str) {
        self.reject(reason, Retry::Backoff);
    }

    /// Like [`nack`](AckHandle::nack), with a retry that the caller has [checked](Retry::check).
    pub fn nack_with(mut self, reason: &str, retry: Retry) {
        self.reject(&reason[..reason.floor_char_boundary(MAX_REASON_BYTES)], retry);
    }

    /// Checks that names can be [failed](AckHandle::nack_names) in this handle's delivery.
    ///
    /// # Errors
    /// [`ClientError::Refused`] unless the consumer shares a filter set, and the delivery has all of the names.
    pub fn check_names(&self, delivery: &Delivery, names: &[impl AsRef<str>]) -> Result<(), ClientError> {
        let matched = delivery.subscriptions.get(1..).filter(|matched| self.can_nack() && !matched.is_empty());
        let matched = matched.ok_or_else(not_a_worker)?;
        match names.iter().map(AsRef::as_ref).find(|name| matched.binary_search_by(|it| (**it).cmp(name)).is_err()) {
            Some(name) => {
                Err(ClientError::invalid(format_args!("{name:?} is not among the matched names of the message")))
            }
            None => Ok(()),
        }
    }

    /// See [`Message::nack_names`](super::Message::nack_names). The caller has [checked](AckHandle::check_names) them.
    pub fn nack_names<N: AsRef<str>>(
        self,
        delivery: &Delivery,
        names: &[N],
        reason: &str,
    ) -> BoxFuture<'static, Result<(), ClientError>> {
        self.nack_names_with(delivery, names, reason, Retry::Backoff)
    }

    /// Like [`nack_names`](AckHandle::nack_names), with a retry that the caller has [checked](Retry::check).
    pub fn nack_names_with<N: AsRef<str>>(
        mut self,
        delivery: &Delivery,
        names: &[N],
        reason: &str,
        retry: Retry,
    ) -> BoxFuture<'static, Result<(), ClientError>> {
        let names: BTreeSet<_> = names.iter().map(|name| NameHash::of(name.as_ref())).collect();
        let reason = &reason[..reason.floor_char_boundary(MAX_REASON_BYTES)];
        if names.is_empty() {
            return super::message::acknowledge(Ok(Some(self))).boxed();
        }
        if names.len() + 1 == delivery.subscriptions.len() {
            self.reject(reason, retry);
            return std::future::ready(Ok(())).boxed();
        }
        self.is_settled = true;
        let attached = self.attached.clone();
        let broker = self.broker;
        let at = self.at;
        // A redelivery of a message that is still held would count as a duplicate.
        drop(self);
        attached.fail_names(broker, Nack::new(at, reason, retry), names.into_iter().collect()).boxed()
    }

    /// See [`Message::release`](super::Message::release).
    pub fn release(mut self) {
        self.is_settled = true;
    }

    /// The event's position, unless it refers to the log of another broker than the current one.
    pub(crate) fn position(&self) -> Option<Position> {
        (self.broker == self.attached.client.broker()).then_some(self.at)
    }

    /// Whether an acknowledgement would also cover a message that the application has not acknowledged.
    pub(super) fn covers_others(&self) -> bool {
        self.is_cumulative() && self.number > self.attached.acked.load(Relaxed) + 1
    }

    /// Fails if a cumulative acknowledgement can no longer reach the event's subscription.
    pub(super) fn check_attached(&self) -> Result<(), ClientError> {
        if self.is_cumulative() && (self.attached.is_detached() || self.position().is_none()) {
            return Err(self.attached.queue.close_reason().unwrap_or_else(consumer_closed));
        }
        Ok(())
    }

    /// Marks the event as acknowledged, and returns whether the broker still has to learn of that.
    fn record_ack(&mut self) -> bool {
        self.is_settled = true;
        match self.attached.kind {
            Kind::Exclusive => {
                self.position().is_some() && self.attached.acked.fetch_max(self.number, Relaxed) < self.number
            }
            Kind::Group { .. } => self.stop_holding(),
            Kind::Shared | Kind::Replay => true,
        }
    }

    fn reject(&mut self, reason: &str, retry: Retry) {
        if self.can_nack() && !std::mem::replace(&mut self.is_settled, true) {
            // With no backoff, the redelivery can arrive before this handle is dropped.
            self.stop_holding();
            let Attached { client, name, .. } = &*self.attached;
            send_nack(client, name.clone(), Nack::new(self.at, reason, retry));
        }
    }

    /// Returns false if the event was no longer held.
    fn stop_holding(&self) -> bool {
        self.attached.kind.shares_events() && self.attached.queue.lock().state.held.remove(&(self.broker, self.at))
    }
}

impl Drop for AckHandle {
    fn drop(&mut self) {
        self.reject("the consumer dropped the message", Retry::Backoff);
        if self.stop_holding() && !self.is_settled {
            self.attached.count_abandoned();
        }
    }
}

pub(super) fn not_a_worker() -> ClientError {
    ClientError::invalid("only a shared consumer of a filter set can fail single names")
}

fn consumer_closed() -> ClientError {
    ClientError::disconnected("the event's consumer is closed")
}
