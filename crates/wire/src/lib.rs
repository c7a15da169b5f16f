//! The wire format between brokers, and between a client and its broker. This crate encodes and decodes, and does no
//! I/O.
//!
//! # Streams
//!
//! A connection between two brokers has two long-lived streams, control ([`BROKER_PROTOCOL`]) and data
//! ([`EVENT_PROTOCOL`]), so that control messages never queue up after events. A client speaks [`CLIENT_PROTOCOL`] on
//! its own stream. Every stream is a sequence of frames:
//!
//! | bytes | field |
//! | --- | --- |
//! | 4 | length of the rest of the frame, little-endian |
//! | 1 | kind, see [`Kind`] |
//! | length - 1 | content |
//!
//! | stream | handshake | afterwards |
//! | --- | --- | --- |
//! | control | the dialling broker sends [`Hello`], and the other responds with [`HelloAck`] or [`HelloRefused`] | both send [`ControlFrame::Message`] and [`ControlFrame::KeepAlive`], and finally [`Goodbye`] |
//! | data | the broker that opens it sends [`DataHello`], which identifies the control stream, and the other repeats it | [`DataFrame::Event`] |
//! | client | the client sends [`ClientHello`], and the broker responds with [`ServerHello`] or [`HelloRefused`] | [`ClientFrame`]s one way, [`ServerFrame`]s the other |
//!
//! If both brokers announce the [`LinkFeatures`], their two streams also carry [`LinkFrame`]s.
//!
//! # Three kinds of content
//!
//! * The hellos must be understood before a version is negotiated. Their hand-written layouts never change, except for
//!   appended bytes, which are skipped.
//! * Frames with an event have hand-written layouts in which the event comes last. Encoding appends its bytes and
//!   decoding slices them out, without inspecting them.
//! * Everything else is bincode, with little-endian variable-length integers. Trailing bytes are an error.
//!
//! # Hostile input
//!
//! All input is untrusted. [`FrameReader`] checks a frame's length and kind before it buffers the content, so a stream
//! holds at most one frame of the maximum size. Counts are checked against a limit and against the remaining bytes
//! before anything is allocated. No transmitted type is recursive and filters travel as flat bytes, so a peer cannot
//! make a decoder recurse. Every decoder consumes its input in one pass.

mod age;
mod client;
mod codec;
mod control;
mod error;
mod event;
mod fast_path;
mod frame;
mod handles;
mod hello;
mod layout;
mod link;
mod mac;
mod names;
mod replicas;
mod requests;
pub mod session_name;
mod signed;
mod text;
mod too_old;
mod versions;

pub use age::{decode_age, encode_age, encode_unknown_age, mark_unknown_age, read_unknown_age};
pub use client::{
    ClientFrame, ClientHello, MAX_DELIVERY_NAMES, MAX_NAME_BYTES, MAX_STATUS, ServerFrame, ServerHello, SlowSubscriber,
    encode_delivery, encode_named_delivery, encode_publish, encode_publish_as,
};
pub use control::{ControlFrame, Goodbye, MAX_CONTROL, encode_message, message_size};
pub use error::WireError;
pub use event::{
    DataFrame, MAX_DESTINATIONS, MAX_EVENT, MAX_EXTENSION, encode_event_frame, encode_event_header, event_frame_size,
};
pub use frame::{Frame, FrameReader, Kind, Traffic, first_frame_size};
pub use handles::{HandleDelivery, encode_handle_delivery, handle_delivery_size, keep_definitions};
pub use hello::{DataHello, Hello, HelloAck, HelloRefused, MAX_HELLO, RefusalCode, VersionRange};
pub use link::{LinkFeatures, LinkFrame, MAX_BLOCK_BYTES};
pub use mac::{hash_of_part, mac_input, verify_mac};
pub use names::Names;
pub use replicas::ReplicaHello;
pub use requests::{NOTIFICATION, command_size, decode_reply, encode_command};
pub use signed::{Claim, SIGNATURE, VerifyError, check_record, seal_link_state, seal_scope};
pub use signed::{placement_of, seal_placed_link_state};
pub use text::{MAX_TEXT, ShortText};
pub use too_old::{explain_old_broker, refuse_old_client};
pub use versions::{BROKER_VERSIONS, CLIENT_VERSIONS};

/// The protocol name of control streams between brokers. Its number is the version of the framing; the hellos negotiate
/// the version of the messages.
pub const BROKER_PROTOCOL: &str = "/enroute/broker/1";
/// The protocol name of data streams between brokers.
pub const EVENT_PROTOCOL: &str = "/enroute/events/1";
/// The protocol name of client streams.
pub const CLIENT_PROTOCOL: &str = "/enroute/client/1";
