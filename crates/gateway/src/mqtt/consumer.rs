//! Subscriptions whose events are acknowledged at the broker: durable ones for persistent sessions, and shared ones.

use super::registry::Key;
use data_encoding::HEXLOWER;
use enroute_protocol::EventId;
use enroute_session::{Client, Delivery, DurableSubscription, Job, Member};
use sha2::{Digest, Sha256};
use std::collections::VecDeque;

/// Maximum length of a durable subscription's name.
const MAX_NAME_BYTES: usize = 256;

/// The name of the durable subscription or group at the broker.
#[derive(Clone, Debug)]
pub(super) enum ConsumerName {
    Durable(String),
    Group(String),
}

/// The handle from which a consumer receives events.
#[derive(Debug)]
pub(super) enum Attachment {
    Durable(DurableSubscription),
    /// A group member, with the events that the client has not acknowledged.
    Group(Member, Vec<Job>),
}

/// A durable or shared subscription, with its acknowledgement state.
#[derive(Debug)]
pub(super) struct Consumer {
    place: ConsumerName,
    /// `None` while the client is disconnected. Its unacknowledged events are then redelivered, or go to other members.
    pub(super) attachment: Option<Attachment>,
    /// The events passed to the client in order, each with whether it is acknowledged.
    delivered: VecDeque<(EventId, bool)>,
}

impl Consumer {
    /// Creates the durable consumer for one client and topic filter.
    pub(super) fn new((user, client): &Key, pattern: &str) -> Consumer {
        // Quoting keeps one client from forging the name of another.
        let mut name = format!("mqtt {:?} {client:?} {pattern:?}", user.as_deref().unwrap_or_default());
        if name.len() > MAX_NAME_BYTES {
            name = format!("mqtt {}", HEXLOWER.encode(&Sha256::digest(name.as_bytes())));
        }
        Consumer { place: ConsumerName::Durable(name), attachment: None, delivered: VecDeque::new() }
    }

    /// Creates the consumer for a shared subscription.
    pub(super) fn shared(group: String) -> Consumer {
        Consumer { place: ConsumerName::Group(group), attachment: None, delivered: VecDeque::new() }
    }

    pub(super) fn place(&self) -> &ConsumerName {
        &self.place
    }

    /// Deletes the durable subscription, if this is one.
    pub(super) async fn delete(&self, client: &Client) {
        if let ConsumerName::Durable(name) = &self.place
            && let Err(error) = client.forget_durable(name).await
        {
            tracing::debug!(name, %error, "cannot delete the durable subscription");
        }
    }

    /// Returns the next available event that the client has not received yet.
    pub(super) fn try_next(&mut self) -> Option<Delivery> {
        loop {
            let delivery = match self.attachment.as_mut()? {
                Attachment::Durable(durable) => durable.try_next()?,
                Attachment::Group(member, jobs) => return member.try_next().map(|job| keep(jobs, job)),
            };
            if let Some(delivery) = self.track(delivery) {
                return Some(delivery);
            }
        }
    }

    /// Waits for the next event. Pends forever if the consumer is detached or has ended.
    pub(super) async fn next(&mut self) -> Delivery {
        loop {
            let delivery = match &mut self.attachment {
                Some(Attachment::Durable(durable)) => durable.next().await,
                Some(Attachment::Group(member, jobs)) => match member.next().await {
                    Some(job) => return keep(jobs, job),
                    None => None,
                },
                None => None,
            };
            let Some(delivery) = delivery else { return std::future::pending().await };
            if let Some(delivery) = self.track(delivery) {
                return delivery;
            }
        }
    }

    fn track(&mut self, delivery: Delivery) -> Option<Delivery> {
        if self.delivered.iter().any(|(id, _)| *id == delivery.id) {
            self.acknowledge();
            return None;
        }
        self.delivered.push_back((delivery.id, false));
        Some(delivery)
    }

    /// Records that the client acknowledged an event, or that it was skipped.
    pub(super) fn acknowledged(&mut self, event: EventId) {
        if let Some(Attachment::Group(_, jobs)) = &mut self.attachment {
            return jobs.retain(|job| job.id != event);
        }
        if let Some((_, is_done)) = self.delivered.iter_mut().find(|(id, _)| *id == event) {
            *is_done = true;
        }
        self.acknowledge();
    }

    /// Acknowledges the longest fully acknowledged prefix at the broker.
    fn acknowledge(&mut self) {
        let done = self.delivered.iter().take_while(|(_, is_done)| *is_done).count();
        let Some((last, _)) = done.checked_sub(1).and_then(|last| self.delivered.get(last)) else { return };
        // After a reconnect, an event can be acknowledged only once the broker has redelivered it.
        let Some(Attachment::Durable(durable)) = &mut self.attachment else { return };
        if durable.acknowledge_nowait(*last) {
            self.delivered.drain(..done);
        }
    }
}

/// Holds a group event until the client acknowledges it, which frees the member's capacity for another.
fn keep(jobs: &mut Vec<Job>, job: Job) -> Delivery {
    let delivery = Delivery::clone(&job);
    jobs.push(job);
    delivery
}
