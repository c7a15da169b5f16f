//! Encryption and multiplexing over a byte stream, with few system calls and bounded memory.
//!
//! yamux cuts what is written into frames of 16 KiB and flushes after each, and noise reads 8 KiB at a time: over a bare socket
//! that is a system call for every 16 KiB written, with all that the receiver does each time, and one for every 8 KiB read.
//! [`Multiplexer`] makes larger frames, [`Noise`] puts a [`Gathering`] between noise and the socket, and TLS gathers by
//! itself. Others understand what travels as before.
//!
//! [`Security`] is what nodes and clients use: TLS 1.3 and noise, in the order that suits the processor. [`transport`] puts it all
//! together, and looks up names. [`parse_address`] reads addresses as people type them. A [`Bundle`] keeps the tasks of connections on one
//! thread with those that use them.

mod address;
mod bundle;
mod clock;
mod gathering;
mod multiplexer;
mod names;
mod noise;
#[cfg(feature = "tls")]
mod security;
#[cfg(feature = "tls")]
mod tls;
mod transport;

pub use address::{AddressError, check_address, parse_address, parse_peer_id};
pub use bundle::Bundle;
pub use clock::is_clock_set;
pub use gathering::Gathering;
/// Why a connection is not encrypted.
#[cfg(not(feature = "tls"))]
pub use libp2p::noise::Error as SecurityError;
pub use multiplexer::{Multiplexer, Stream, Streams};
pub use noise::Noise;
/// All that connections may be encrypted with: noise alone, without the feature `tls`.
#[cfg(not(feature = "tls"))]
pub use noise::Noise as Security;
#[cfg(feature = "tls")]
pub use security::{Security, SecurityError};
#[cfg(feature = "tls")]
pub use tls::{BadCertificate, NoCertificate, TlsError};
pub use transport::{dialling_transport, transport};
