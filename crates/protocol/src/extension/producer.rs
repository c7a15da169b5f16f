//! Idempotent producers.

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

/// Extends the digest of a producer's events by one encoded event. The digest of no events is 0.
///
/// A producer that resumes computes it over the records that it skips, to detect a different input. The function is
/// part of the log format. It detects mistakes and is not a cryptographic hash.
pub fn chain_digest(previous: u64, event: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(event, previous)
}
