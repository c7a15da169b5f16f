//! The state that the consumer of a durable subscription keeps in the broker's log, as a queue of opaque blocks. Stored
//! tables use it. Only clients in the broker's process may, so these types never pass between releases.

use bytes::Bytes;
use data_encoding::BASE64;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An operation on the state of a durable subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StateCommand {
    /// Returns some blocks from this number on as `Reply::State`, or none after the last.
    Read(u64),
    /// Buffers a part of the next block, at this offset. The reply is `Stored`.
    Write(usize, StateBytes),
    /// Stores the buffer as the block with the first number, and deletes the blocks before the second. The reply is
    /// `Reply::Count`, with the bytes by which the broker's states may still grow.
    Commit(u64, u64),
}

/// A block or a part of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateBytes(pub Bytes);

impl Serialize for StateBytes {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for StateBytes {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<StateBytes, D::Error> {
        let bytes = BASE64.decode(String::deserialize(from)?.as_bytes()).map_err(D::Error::custom)?;
        Ok(StateBytes(bytes.into()))
    }
}
