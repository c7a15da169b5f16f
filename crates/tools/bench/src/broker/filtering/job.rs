//! The work that the clients of both brokers do. The program in `peers` includes this file.

use serde::{Deserialize, Serialize};

/// The first argument of RabbitMQ's client.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Ports {
    pub(crate) amqp: u16,
    pub(crate) stream: u16,
}

/// One event: five attributes to filter on, and the whole record as an opaque payload.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Flight {
    pub(crate) carrier: String,
    pub(crate) origin: String,
    pub(crate) dest: String,
    /// `None` if the flight was cancelled.
    pub(crate) dep_delay: Option<i64>,
    pub(crate) distance: i64,
    #[serde(default)]
    pub(crate) record: String,
}

impl Flight {
    /// Returns the payload, which ends with the flight's number so that a consumer can identify it without parsing.
    pub(crate) fn payload(&self, number: usize) -> Vec<u8> {
        [self.record.as_bytes(), &(number as u32).to_le_bytes()].concat()
    }
}

/// One consumer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Query {
    /// The filter, in the SQL that both brokers accept.
    pub(crate) sql: String,
    /// The only `dest` that the filter accepts, with which RabbitMQ can skip chunks.
    pub(crate) dest: Option<String>,
    /// The number of events after which the consumer stops.
    pub(crate) matches: u64,
}

/// Connects the consumers, publishes, and waits for all acknowledgements and matches.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) queries: Vec<Query>,
    /// Whether the consumers start at the first stored event, instead of the next new one.
    pub(crate) is_replay: bool,
    /// The number of events to publish. The flights are repeated as often as necessary.
    pub(crate) events: usize,
}

/// The result of a [`Job`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// The time from the first subscription of a replay, or else from the first publication.
    pub(crate) seconds: f64,
    /// The events that each consumer has received.
    pub(crate) digests: Vec<Digest>,
}

/// A summary of a sequence of events, which depends on their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    pub(crate) count: u64,
    hash: u64,
}

impl Digest {
    /// Adds the event whose payload `bytes` ends with.
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        let number = bytes.last_chunk().map_or(u32::MAX, |number| u32::from_le_bytes(*number));
        self.count += 1;
        self.hash = self.hash.wrapping_mul(1_000_003).wrapping_add(number.into());
    }
}
