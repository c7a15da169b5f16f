//! The messages that await their acknowledgement on one ordered connection.

use super::Ticket;
use crate::silence::upload_time;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// A message's timeout starts when all earlier ones have been answered, so a queue on a slow link does not expire.
pub(crate) struct Unconfirmed<K> {
    messages: BTreeMap<Ticket, Sent<K>>,
    /// The last time that the oldest message was answered.
    advanced: Instant,
}

struct Sent<K> {
    /// What the server's answer refers to.
    key: K,
    at: Instant,
    bytes: usize,
}

impl<K> Unconfirmed<K> {
    pub(crate) fn new() -> Unconfirmed<K> {
        Unconfirmed { messages: BTreeMap::new(), advanced: Instant::now() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns the message in flight, if there is exactly one.
    pub(crate) fn sole(&self) -> Option<Ticket> {
        self.messages.keys().next().copied().filter(|_| self.messages.len() == 1)
    }

    /// Lists the messages, oldest first.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (Ticket, &K)> {
        self.messages.iter().map(|(ticket, sent)| (*ticket, &sent.key))
    }

    pub(crate) fn insert(&mut self, ticket: Ticket, key: K, bytes: usize) {
        self.messages.insert(ticket, Sent { key, at: Instant::now(), bytes });
    }

    /// Removes a message that the server has answered.
    pub(crate) fn answer(&mut self, ticket: Ticket) -> Option<K> {
        if self.messages.keys().next() == Some(&ticket) {
            self.advanced = Instant::now();
        }
        self.messages.remove(&ticket).map(|sent| sent.key)
    }

    /// The time by which the oldest message should have reached the server.
    pub(crate) fn arrival(&self) -> Option<Instant> {
        self.messages.values().next().map(|sent| sent.at.max(self.advanced) + upload_time(sent.bytes))
    }

    /// Waits until the oldest message times out, and removes it. This method is cancel safe.
    pub(crate) async fn expired(&mut self, timeout: Duration) -> Ticket {
        let (Some(arrival), Some(oldest)) = (self.arrival(), self.messages.first_entry()) else {
            return std::future::pending().await;
        };
        sleep_until(arrival + timeout).await;
        oldest.remove_entry().0
    }
}
