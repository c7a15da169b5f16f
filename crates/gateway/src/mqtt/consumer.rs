//! Subscriptions whose events are acknowledged at the broker: durable ones for persistent sessions, and shared ones.

use super::registry::Key;
use data_encoding::HEXLOWER;
use enroute_protocol::EventId;
use enroute_session::{Client, Delivery, DurableSubscription, Job, Member};
use sha2::{Digest, Sha256};
use std::collections::VecDeque;

/// Maximum length of a durable subscription's name.
const LONGEST: usize = 256;

/// The name of the durable subscription or group at the broker.
#[derive(Clone, Debug)]
pub(super) enum Place {
    Durable(String),
    Group(String),
}

impl Place {
    pub(super) fn name(&self) -> &str {
        let (Place::Durable(name) | Place::Group(name)) = self;
        name
    }
}

/// The handle from which a consumer receives events.
#[derive(Debug)]
pub(super) enum Taking {
    Durable(DurableSubscription),
    /// A group member, with the events that the client has not acknowledged.
    Group(Member, Vec<Job>),
}

/// A durable or shared subscription, with its acknowledgement state.
#[derive(Debug)]
pub(super) struct Stored {
    place: Place,
    /// `None` while the client is disconnected. Its unacknowledged events are then redelivered, or go to other members.
    pub(super) taking: Option<Taking>,
    /// The events passed to the client in order, each with whether it is acknowledged.
    given: VecDeque<(EventId, bool)>,
}

impl Stored {
    /// Creates the durable consumer for one client and topic filter.
    pub(super) fn new((user, client): &Key, pattern: &str) -> Stored {
        // Quoting keeps one client from forging the name of another.
        let mut name = format!("mqtt {:?} {client:?} {pattern:?}", user.as_deref().unwrap_or_default());
        if name.len() > LONGEST {
            name = format!("mqtt {}", HEXLOWER.encode(&Sha256::digest(name.as_bytes())));
        }
        Stored { place: Place::Durable(name), taking: None, given: VecDeque::new() }
    }

    /// Creates the consumer for a shared subscription.
    pub(super) fn shared(group: String) -> Stored {
        Stored { place: Place::Group(group), taking: None, given: VecDeque::new() }
    }

    pub(super) fn place(&self) -> &Place {
        &self.place
    }

    /// Deletes the durable subscription, if this is one.
    pub(super) async fn forget(&self, client: &Client) {
        if let Place::Durable(name) = &self.place
            && let Err(error) = client.forget_durable(name).await
        {
            tracing::debug!(name, %error, "cannot delete the durable subscription");
        }
    }

    /// Returns the next available event that the client has not received yet.
    pub(super) fn try_next(&mut self) -> Option<Delivery> {
        loop {
            let delivery = match self.taking.as_mut()? {
                Taking::Durable(durable) => durable.try_next()?,
                Taking::Group(member, jobs) => return member.try_next().map(|job| keep(jobs, job)),
            };
            if let Some(delivery) = self.give(delivery) {
                return Some(delivery);
            }
        }
    }

    /// Waits for the next event. Pends forever if the consumer is detached or has ended.
    pub(super) async fn next(&mut self) -> Delivery {
        loop {
            let delivery = match &mut self.taking {
                Some(Taking::Durable(durable)) => durable.next().await,
                Some(Taking::Group(member, jobs)) => match member.next().await {
                    Some(job) => return keep(jobs, job),
                    None => None,
                },
                None => None,
            };
            let Some(delivery) = delivery else { return std::future::pending().await };
            if let Some(delivery) = self.give(delivery) {
                return delivery;
            }
        }
    }

    fn give(&mut self, delivery: Delivery) -> Option<Delivery> {
        if self.given.iter().any(|(id, _)| *id == delivery.id) {
            self.acknowledge();
            return None;
        }
        self.given.push_back((delivery.id, false));
        Some(delivery)
    }

    /// Records that the client acknowledged an event, or that it was skipped.
    pub(super) fn done(&mut self, event: EventId) {
        if let Some(Taking::Group(_, jobs)) = &mut self.taking {
            return jobs.retain(|job| job.id != event);
        }
        if let Some((_, is_done)) = self.given.iter_mut().find(|(id, _)| *id == event) {
            *is_done = true;
        }
        self.acknowledge();
    }

    /// Acknowledges the longest fully acknowledged prefix at the broker.
    fn acknowledge(&mut self) {
        let done = self.given.iter().take_while(|(_, is_done)| *is_done).count();
        let Some((last, _)) = done.checked_sub(1).and_then(|last| self.given.get(last)) else { return };
        // After a reconnect, an event can be acknowledged only once the broker has redelivered it.
        let Some(Taking::Durable(durable)) = &mut self.taking else { return };
        if durable.acknowledge_nowait(*last) {
            self.given.drain(..done);
        }
    }
}

/// Holds a group event until the client acknowledges it, which frees the member's capacity for another.
fn keep(jobs: &mut Vec<Job>, job: Job) -> Delivery {
    let delivery = Delivery::clone(&job);
    jobs.push(job);
    delivery
}
