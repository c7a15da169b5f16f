//! Idempotent producers.

use crate::Position;
use serde::{Deserialize, Serialize};

/// The events that a broker has stored under one producer id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ProducerInfo {
    /// The last sequence number.
    pub last: u64,
    /// The [`chain_digest`] of events 1 to `last`. It is `None` if the producer skipped a number, or if a release
    /// without digests stored some of the events.
    pub digest: Option<u64>,
}

/// A broker's answer to a claim on a producer id. Only this project's clients use it, and it may change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
#[doc(hidden)]
pub struct ProducerClaim {
    /// The fencing token. A later claim at the same broker gets a higher one.
    pub token: Option<Position>,
    /// The events that the broker has.
    pub stored: ProducerInfo,
    /// Some sequence numbers in ascending order, each with the [`chain_digest`] of the events up to it.
    pub prefixes: Vec<(u64, u64)>,
}

/// Extends the digest of a producer's events by one encoded event. The digest of no events is 0.
///
/// A producer that resumes computes it over the records that it skips, to detect a different input. The function is
/// part of the log format. It detects mistakes and is not a cryptographic hash.
pub fn chain_digest(previous: u64, event: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(event, previous)
}
