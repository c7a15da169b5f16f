//! The stored claims on producer ids, and the digests of the producers' first events.
//!
//! Each record is a block of one [state](super::states) that belongs to no subscription.

use super::entry::{LogRecord, decode, encode};
use super::{Journal, Ledger, OnCommit, StateRecord};
use crate::Position;
use crate::context::Context;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The details of a producer id that has events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProducerRecord {
    pub(crate) claim: Claim,
    /// See [`ProducerClaim::prefixes`](crate::ProducerClaim::prefixes).
    pub(crate) prefixes: Vec<(u64, u64)>,
}

/// A claim on a producer id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) token: Position,
    pub(crate) claimant: Claimant,
}

/// The kind of client that has made a claim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Claimant {
    /// It presents its token when it reconnects.
    #[default]
    Fenced,
    /// It knows no tokens, so it may be a replaced producer that has reconnected. It cannot be repeating the events up
    /// to `foreign_upto`, because a fenced client has held the id since they were stored.
    Unfenced { foreign_upto: u64 },
}

/// The name of the state, which is longer than the 256 bytes that a client can send.
fn state_name() -> String {
    format!("{:257}", "producers")
}

fn block_number(producer: &str) -> u64 {
    xxh3_64(producer.as_bytes())
}

impl Ledger {
    pub(crate) fn producer_record(&self, producer: &str) -> Option<ProducerRecord> {
        let block = self.states.of(&state_name())?.get(&block_number(producer))?;
        let ((name, record), _) = decode::<(String, ProducerRecord)>(block)?;
        // In a migrated log, a record may have outlived its id.
        (name == producer && self.publishers.contains_key(producer)).then_some(record)
    }

    pub(super) fn delete_producer(&mut self, producer: &str) {
        self.publishers.remove(producer);
        self.digests.remove(producer);
        self.states.remove_block(&state_name(), block_number(producer));
    }
}

impl Journal {
    /// Appends a record that has changed. An id without events gets none, so that it takes no space.
    pub(crate) fn store_producer(&mut self, producer: &str, record: &ProducerRecord, cx: &mut Context) {
        let is_storable = self.has_newest_format() && self.ledger.publishers.contains_key(producer);
        if is_storable && self.ledger.producer_record(producer).as_ref() != Some(record) {
            let mut block = Vec::new();
            encode(&(producer, record), &mut block);
            let (name, number) = (state_name().into(), block_number(producer));
            let state = StateRecord { name, number, keep_from: 0, block: block.into() };
            self.append(&LogRecord::State(state), None, OnCommit::Nothing, cx);
        }
    }
}
