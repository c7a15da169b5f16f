//! The bytes between brokers, and between a client and its broker. No sockets: this crate turns values into bytes and back.
//!
//! # Streams
//!
//! A connection between two brokers has two long-lived streams: control ([`BROKER_PROTOCOL`]) and data ([`EVENT_PROTOCOL`]),
//! so that control never stands behind events. A client speaks [`CLIENT_PROTOCOL`] over a stream of its own. Every stream is
//! a sequence of frames:
//!
//! | bytes | what |
//! | --- | --- |
//! | 4 | length of all that follows in this frame, little-endian |
//! | 1 | kind, see [`Kind`] |
//! | length - 1 | content |
//!
//! | stream | first | then |
//! | --- | --- | --- |
//! | control | the dialling broker sends [`Hello`], the other answers with [`HelloAck`] or [`HelloRefused`] | both send [`ControlFrame::Message`], [`ControlFrame::KeepAlive`], at the end [`Goodbye`] |
//! | data | whoever opens it sends [`DataHello`], which says to which control stream it belongs; the other repeats it | [`DataFrame::Event`] |
//! | client | the client sends [`ClientHello`], the broker answers with [`ServerHello`] or [`HelloRefused`] | [`ClientFrame`]s one way, [`ServerFrame`]s the other |
//!
//! # Three kinds of content
//!
//! * What must be understood before a version is agreed upon (the hellos) is laid out by hand and will never change, but for
//!   more bytes at the end, which are skipped.
//! * What carries an event has a layout of its own, in which the event's bytes come last and untouched: encoding appends
//!   them as they are, decoding slices them out. They are not looked into here.
//! * All else is bincode: little-endian, variable-length integers. Bytes that
//!   are left over are an error.
//!
//! # Hostile input
//!
//! All bytes are hostile until checked. [`FrameReader`] refuses a frame by its length and kind before it keeps its content, so a
//! stream holds at most one largest frame. Counts are compared with a limit, and with the bytes that are there, before
//! anything is allocated for them. No type that travels contains itself, and filters travel as flat bytes: nothing a peer can
//! send makes a decoder recurse, so a depth bomb cannot be built. Every decoder consumes its input in one pass.

mod client;
mod codec;
mod control;
mod error;
mod event;
mod extension;
mod fast_path;
mod frame;
mod hello;
mod layout;
mod mac;
mod names;
mod signed;
mod text;
mod versions;

pub use client::{
    ClientFrame, ClientHello, MAX_DELIVERY_NAMES, MAX_NAME_BYTES, MAX_STATUS, ServerFrame, ServerHello, SlowSubscriber,
    encode_delivery, encode_publish, encode_publish_as,
};
pub use control::{ControlFrame, Goodbye, MAX_CONTROL, encode_message, encode_message_in, message_size};
pub use error::WireError;
pub use event::{
    DataFrame, MAX_DESTINATIONS, MAX_EVENT, MAX_EXTENSION, encode_event_frame, encode_event_header, event_frame_size,
};
pub use extension::{ClientFrameExt, NOTIFICATION, ServerFrameExt, decode_reply_ext, encode_command_ext};
pub use frame::{Frame, FrameReader, Kind, Traffic, first_frame_size};
pub use hello::{DataHello, Hello, HelloAck, HelloRefused, MAX_HELLO, RefusalCode, VersionRange};
pub use mac::{hash_of_part, mac_input, verify_mac};
pub use names::Names;
pub use signed::{Claim, SIGNATURE, VerifyError, check_record, seal_link_state, seal_scope};
pub use text::{MAX_TEXT, ShortText};
pub use versions::{
    BROKER_VERSIONS, CLIENT_VERSIONS, MAX_V1_ATTRIBUTES, can_encode, check_command, refusal_for, supports_extensions,
    supports_keepalive, supports_loss_reports, supports_narrowing, supports_reliable, supports_signatures,
    supports_traces,
};

/// Old name of [`mac_input`].
pub use mac::mac_input as letter_words;
/// Old name of [`verify_mac`].
pub use mac::verify_mac as is_letter_believed;
/// Old name of [`VerifyError`].
pub use signed::VerifyError as Doubt;
/// Old name of [`MAX_V1_ATTRIBUTES`].
pub use versions::MAX_V1_ATTRIBUTES as FEW_ATTRIBUTES;
/// Old name of [`can_encode`].
pub use versions::can_encode as carries;
/// Old name of [`supports_keepalive`].
pub use versions::supports_keepalive as keeps_alive;
/// Old name of [`supports_loss_reports`].
pub use versions::supports_loss_reports as tells_losses;
/// Old name of [`supports_narrowing`].
pub use versions::supports_narrowing as tells_judgements;
/// Old name of [`supports_reliable`].
pub use versions::supports_reliable as promises;
/// Old name of [`supports_signatures`].
pub use versions::supports_signatures as signs;
/// Old name of [`supports_traces`].
pub use versions::supports_traces as traces;

/// The name under which control streams between brokers are opened. The number is that of the framing, not of what is said:
/// that is agreed upon in the hello.
pub const BROKER_PROTOCOL: &str = "/enroute/broker/1";
/// The name under which data streams between brokers are opened.
pub const EVENT_PROTOCOL: &str = "/enroute/events/1";
/// The name under which clients open their stream.
pub const CLIENT_PROTOCOL: &str = "/enroute/client/1";
