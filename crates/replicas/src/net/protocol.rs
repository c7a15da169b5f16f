//! Frames, and the hello that starts each connection.
//!
//! A frame is its length in four little-endian bytes, followed by that many bytes. The hello and its answer are JSON,
//! so that a later version can add fields and purposes. Raft's [messages](super::messages) are bincode.
//!
//! The hello names the oldest entry format that the dialler can write, and the answer has those that the replica reads.
//! A leader writes a newer format only when all members have stated it in their reports. A replica that is downgraded
//! after that refuses the batches and snapshots that it cannot read.

use super::Stream;
use crate::lineage::Lineage;
use crate::machine::{ENTRY_FORMAT, FIRST_FORMAT};
use crate::types::ReplicaId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

const PROTOCOL_VERSIONS: RangeInclusive<u32> = 1..=1;
const READABLE_FORMATS: RangeInclusive<u32> = FIRST_FORMAT..=ENTRY_FORMAT;
/// The largest frame. In format 1 a checkpoint is one entry, which grows with the broker's durable state.
const MAX_FRAME_BYTES: usize = 1 << 30;
/// The most memory that a frame gets before its bytes have arrived.
const INITIAL_FRAME_CAPACITY: usize = 4 << 20;
/// The time limit for a hello or its answer.
pub(crate) const HELLO_TIMEOUT: Duration = Duration::from_secs(3);
/// A connection that has carried nothing for this long is closed, because its peer may have vanished.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The purpose of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Purpose {
    Raft {
        target: ReplicaId,
    },
    Snapshot {
        target: ReplicaId,
    },
    Calls,
    #[serde(rename = "relay")]
    Proxy,
}

impl Purpose {
    /// The replica for which the connection carries entries.
    pub(super) fn target(&self) -> Option<ReplicaId> {
        match self {
            Purpose::Raft { target } | Purpose::Snapshot { target } => Some(*target),
            Purpose::Calls | Purpose::Proxy => None,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Hello {
    protocols: RangeInclusive<u32>,
    entry_format: u32,
    pub(super) purpose: Purpose,
    #[serde(default)]
    pub(super) lineage: Lineage,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Answer {
    Accepted { protocol: u32, entry_formats: RangeInclusive<u32> },
    Refused(String),
}

impl Hello {
    /// Returns the highest protocol version that both sides speak, or the reason for refusing the hello.
    fn negotiate(&self) -> Result<u32, String> {
        let version = *self.protocols.end().min(PROTOCOL_VERSIONS.end());
        if !self.protocols.contains(&version) || !PROTOCOL_VERSIONS.contains(&version) {
            return Err(format!(
                "it speaks the replication protocols {PROTOCOL_VERSIONS:?}, not {:?}; upgrade the older replica",
                self.protocols
            ));
        }
        if self.purpose.target().is_some() && !READABLE_FORMATS.contains(&self.entry_format) {
            return Err(format!("it cannot read entries of format {}; upgrade it", self.entry_format));
        }
        Ok(version)
    }
}

/// Sends a hello, and waits until it is accepted.
pub(super) async fn send_hello(stream: &mut Stream, purpose: Purpose, lineage: Lineage) -> io::Result<()> {
    write_json(stream, &Hello { protocols: PROTOCOL_VERSIONS, entry_format: FIRST_FORMAT, purpose, lineage }).await?;
    match read_json(stream, HELLO_TIMEOUT).await? {
        Answer::Accepted { .. } => Ok(()),
        Answer::Refused(reason) => Err(io::Error::other(format!("the replica refused the connection: {reason}"))),
    }
}

/// Reads a hello and answers it. `admit` decides on its purpose, once the versions are known to agree.
pub(super) async fn answer_hello<T>(
    stream: &mut Stream,
    admit: impl FnOnce(Hello) -> Result<T, String>,
) -> io::Result<T> {
    let hello = serde_json::from_slice::<Hello>(&read_frame(stream, HELLO_TIMEOUT).await?);
    let hello = hello.map_err(|error| format!("it cannot read the hello ({error}); upgrade it"));
    let agreed = hello.and_then(|hello| Ok((hello.negotiate()?, hello)));
    match agreed.and_then(|(protocol, hello)| Ok((protocol, admit(hello)?))) {
        Ok((protocol, admitted)) => {
            write_json(stream, &Answer::Accepted { protocol, entry_formats: READABLE_FORMATS }).await?;
            Ok(admitted)
        }
        Err(reason) => {
            write_json(stream, &Answer::Refused(reason.clone())).await?;
            Err(io::Error::other(reason))
        }
    }
}

/// Reads one frame and nothing beyond it. Fails if no byte arrives for the time `idle`.
pub(super) async fn read_frame(stream: &mut (impl AsyncRead + Unpin), idle: Duration) -> io::Result<Vec<u8>> {
    let length = check_length(timeout(idle, stream.read_u32_le()).await?? as usize)?;
    let mut frame = Vec::with_capacity(length.min(INITIAL_FRAME_CAPACITY));
    let mut rest = stream.take(length as u64);
    while frame.len() < length {
        if timeout(idle, rest.read_buf(&mut frame)).await?? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(frame)
}

/// The bytes that precede a frame's body.
pub(super) fn frame_header(body: &[u8]) -> io::Result<[u8; 4]> {
    Ok((check_length(body.len())? as u32).to_le_bytes())
}

pub(super) async fn write_frame(stream: &mut (impl AsyncWrite + Unpin), body: &[u8]) -> io::Result<()> {
    stream.write_all(&frame_header(body)?).await?;
    stream.write_all(body).await?;
    stream.flush().await
}

fn check_length(length: usize) -> io::Result<usize> {
    if length > MAX_FRAME_BYTES {
        return Err(io::Error::other(format!("a message of {length} bytes exceeds the limit of {MAX_FRAME_BYTES}")));
    }
    Ok(length)
}

pub(crate) async fn read_json<T: DeserializeOwned>(stream: &mut Stream, idle: Duration) -> io::Result<T> {
    Ok(serde_json::from_slice(&read_frame(stream, idle).await?)?)
}

pub(crate) async fn write_json(stream: &mut Stream, message: &impl Serialize) -> io::Result<()> {
    write_frame(stream, &serde_json::to_vec(message)?).await
}

pub(super) fn encode(message: &impl Serialize) -> io::Result<Vec<u8>> {
    bincode::serde::encode_to_vec(message, bincode::config::standard()).map_err(io::Error::other)
}

pub(super) fn decode<T: DeserializeOwned>(frame: &[u8]) -> io::Result<T> {
    let config = bincode::config::standard().with_limit::<MAX_FRAME_BYTES>();
    Ok(bincode::serde::decode_from_slice(frame, config).map_err(io::Error::other)?.0)
}
