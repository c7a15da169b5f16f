//! The connections between replicas.
//!
//! Both ends of a connection prove the broker's key in a TLS handshake ([`tcp`]). Everything above that works on any
//! byte stream, so tests use a network in memory. The dialler then sends a hello with its versions and the connection's
//! [`Purpose`], which decides what follows ([`protocol`]):
//!
//! 1. Raft requests are pipelined and answered in order ([`pipeline`]). Appends have one connection, and heartbeats and
//!    votes another, so that a backlog of entries cannot cause an election.
//! 2. A snapshot has a connection of its own ([`snapshot`]).
//! 3. A call is one opaque request and its response. Calls also reach a replica that has no Raft state.
//! 4. The proxy's connections are handed to the proxy.
//!
//! The hello of a Raft or snapshot connection names its target's id. A replica with another id refuses it, and a
//! replica closes these connections when its id ends. A machine that has lost its data therefore never answers for its
//! predecessor. That hello also has the dialler's lineage, so that Raft never joins logs that have diverged.

mod dialer;
mod excluded;
mod feeds;
#[cfg(test)]
mod memory;
mod messages;
mod network;
mod pipeline;
pub(crate) mod protocol;
mod server;
mod snapshot;
mod tcp;
#[cfg(test)]
mod tests;

pub(crate) use dialer::Dialer;
pub(crate) use feeds::Feeds;
#[cfg(test)]
pub(crate) use memory::MemoryNetwork;
pub(crate) use network::Network;
pub(crate) use protocol::Purpose;
pub(crate) use server::{ProxySlot, Server};
pub(crate) use tcp::{MAX_UNAUTHENTICATED, accept};

use futures::stream::BoxStream;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection over any transport.
pub trait Bytestream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Bytestream for S {}

/// An authenticated connection to another replica.
pub(crate) type Stream = Box<dyn Bytestream>;

/// A replica's place in a network.
pub(crate) struct Endpoint {
    dialer: Dialer,
    incoming: BoxStream<'static, Stream>,
}
