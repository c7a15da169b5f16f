//! Encryption and multiplexing over a byte stream, with few system calls and bounded memory.
//!
//! By default, yamux splits data into 16 KiB frames and flushes after each, and Noise reads 8 KiB at a time. On a bare
//! socket, each of these is a system call, and each write wakes the receiver. [`Multiplexer`] uses larger frames, and
//! TLS and [`Noise`] put a [`CoalescingStream`] on the socket. All remain compatible with standard libp2p peers.
//!
//! [`Security`] offers TLS 1.3 and Noise, in the order that suits the CPU. [`transport`] combines these layers with DNS
//! resolution for nodes and clients. [`parse_address`] parses addresses from user input.

mod address;
mod clock;
mod coalescing;
mod dns;
mod failed_peers;
mod handover;
mod listen;
mod meter;
mod multiplexer;
mod noise;
#[cfg(feature = "tls")]
mod security;
#[cfg(test)]
mod test_socket;
#[cfg(feature = "tls")]
mod tls;
mod transport;
#[cfg(feature = "websocket")]
mod websocket;

pub use address::{AddressError, check_address, is_websocket, parse_address, parse_peer_id};
pub use clock::is_clock_set;
pub use coalescing::CoalescingStream;
pub use failed_peers::FailedPeers;
pub use handover::Handover;
/// A failure to set up encryption.
#[cfg(not(feature = "tls"))]
pub use libp2p::noise::Error as SecurityError;
pub use listen::describe_listen_error;
pub use listen::{bind_tcp, check_port_is_free, lacks_interface};
pub use meter::ConnectionMeter;
pub use multiplexer::{Multiplexer, Stream, Streams};
pub use noise::Noise;
/// The supported encryption, which is only Noise without the feature `tls`.
#[cfg(not(feature = "tls"))]
pub use noise::Noise as Security;
#[cfg(feature = "tls")]
pub use security::{Security, SecurityError};
#[cfg(feature = "tls")]
pub use tls::{BadCertificate, NoCertificate, SameKeyTls, TlsError};
pub use transport::{TransportOptions, dialling_transport, transport};
