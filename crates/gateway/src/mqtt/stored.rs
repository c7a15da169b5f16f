//! Subscriptions whose events are acknowledged to the broker: durable ones, for a client that comes back, and shared ones.

use super::sessions::Key;
use data_encoding::HEXLOWER;
use enroute_protocol::EventId;
use enroute_session::{Client, Delivery, DurableSubscription, Job, Member};
use sha2::{Digest, Sha256};
use std::collections::VecDeque;

/// Bytes that a name may have.
const LONGEST: usize = 256;

/// What the broker calls it.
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

/// Where its events come from.
#[derive(Debug)]
pub(super) enum Taking {
    Durable(DurableSubscription),
    /// With what the client has still to acknowledge.
    Group(Member, Vec<Job>),
}

/// Events that the client acknowledges, and how far it has.
#[derive(Debug)]
pub(super) struct Stored {
    place: Place,
    /// None while the client is away: what it has not acknowledged then comes again, or to others.
    pub(super) taking: Option<Taking>,
    /// Those that it has been given, in their order, and whether it has acknowledged them.
    given: VecDeque<(EventId, bool)>,
}

impl Stored {
    /// Of the client and the pattern that it has subscribed to.
    pub(super) fn new((user, client): &Key, pattern: &str) -> Stored {
        // Quoted, so that no client can have the name of another.
        let mut name = format!("mqtt {:?} {client:?} {pattern:?}", user.as_deref().unwrap_or_default());
        if name.len() > LONGEST {
            name = format!("mqtt {}", HEXLOWER.encode(&Sha256::digest(name.as_bytes())));
        }
        Stored { place: Place::Durable(name), taking: None, given: VecDeque::new() }
    }

    /// Of a member of a group.
    pub(super) fn shared(group: String) -> Stored {
        Stored { place: Place::Group(group), taking: None, given: VecDeque::new() }
    }

    pub(super) fn place(&self) -> &Place {
        &self.place
    }

    /// Ends it for good.
    pub(super) async fn forget(&self, client: &Client) {
        if let Place::Durable(name) = &self.place
            && let Err(error) = client.forget_durable(name).await
        {
            tracing::debug!(name, %error, "cannot delete the durable subscription");
        }
    }

    /// The next event that the client has not been given, if it is here.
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

    /// Waits for it; never ends.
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
            match delivery {
                None => std::future::pending().await,
                Some(delivery) => {
                    if let Some(delivery) = self.give(delivery) {
                        return delivery;
                    }
                }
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

    /// The client has acknowledged an event, or there was no need to give it.
    pub(super) fn done(&mut self, event: EventId) {
        if let Some(Taking::Group(_, jobs)) = &mut self.taking {
            return jobs.retain(|job| job.id != event);
        }
        if let Some((_, is_done)) = self.given.iter_mut().find(|(id, _)| *id == event) {
            *is_done = true;
        }
        self.acknowledge();
    }

    /// Tells the broker up to where all is done.
    fn acknowledge(&mut self) {
        let done = self.given.iter().take_while(|(_, is_done)| *is_done).count();
        let Some((last, _)) = done.checked_sub(1).and_then(|last| self.given.get(last)) else { return };
        // What has not come again yet is acknowledged when it has.
        let durable = match &mut self.taking {
            Some(Taking::Durable(durable)) => durable,
            _ => return,
        };
        if durable.acknowledge_nowait(*last) {
            self.given.drain(..done);
        }
    }
}

/// Holds an event until the client has acknowledged it: then its member of the group has room for another one.
fn keep(jobs: &mut Vec<Job>, job: Job) -> Delivery {
    let delivery = Delivery::clone(&job);
    jobs.push(job);
    delivery
}
