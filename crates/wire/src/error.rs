//! Encoding and decoding errors.

use crate::{Kind, Traffic, VersionRange};

/// The reason why bytes cannot be decoded or a value cannot be encoded. A decoding error makes the stream unusable:
/// send this message to the peer and close the stream.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// A frame is too short to have a kind.
    #[error("an empty frame")]
    EmptyFrame,
    /// The broker's protocol version does not support a request. Version 7 supports all of them.
    #[error("the broker runs an older release, which does not support {what}")]
    Older {
        /// The unsupported feature.
        what: &'static str,
    },
    /// A kind of frame that this version does not know.
    #[error("unknown kind of frame {kind:#04x} on a {traffic} stream; if the peer speaks this protocol, it is newer")]
    UnknownKind {
        /// The kind byte.
        kind: u8,
        /// The stream on which it arrived.
        traffic: Traffic,
    },
    /// A kind of frame that the stream may not carry.
    #[error("a {kind} frame has no place on a {traffic} stream")]
    Misplaced {
        /// The kind.
        kind: Kind,
        /// The stream on which it arrived.
        traffic: Traffic,
    },
    /// A frame exceeds the size limit of its kind.
    #[error("a {kind} frame of {found} bytes: at most {limit} are allowed")]
    TooLong {
        /// The kind.
        kind: Kind,
        /// The announced or encoded size of the content, in bytes.
        found: usize,
        /// The maximum size of the content, in bytes.
        limit: usize,
    },
    /// A frame has too many items.
    #[error("a {kind} frame with {found} {what}: at most {limit} are allowed")]
    TooMany {
        /// The kind.
        kind: Kind,
        /// The name of the items, in the plural.
        what: &'static str,
        /// Their number.
        found: u64,
        /// The maximum number.
        limit: u64,
    },
    /// A text in a frame is too long.
    #[error("a {kind} frame with a {what} of {found} bytes: at most {limit} are allowed")]
    TextTooLong {
        /// The kind.
        kind: Kind,
        /// The name of the field.
        what: &'static str,
        /// Its length in bytes.
        found: usize,
        /// The maximum length in bytes.
        limit: usize,
    },
    /// The content ends in the middle of a field.
    #[error("a {kind} frame that ends within its {what}")]
    Truncated {
        /// The kind.
        kind: Kind,
        /// The name of the field.
        what: &'static str,
    },
    /// The content violates its layout.
    #[error("a malformed {kind} frame: {what}")]
    Malformed {
        /// The kind.
        kind: Kind,
        /// The violation.
        what: String,
    },
    /// The content has trailing bytes.
    #[error("a {kind} frame with {count} bytes left over")]
    LeftOver {
        /// The kind.
        kind: Kind,
        /// Their number.
        count: usize,
    },
    /// An event frame in a layout that this version does not know.
    #[error("an event frame of layout version {found}: only version {known} is known")]
    EventVersion {
        /// The version it has.
        found: u8,
        /// The version this crate reads.
        known: u8,
    },
    /// An event frame in a delivery mode that this version does not know.
    #[error("an event frame in delivery mode {found}: only mode {known} (best effort) is known")]
    EventMode {
        /// The mode it has.
        found: u8,
        /// The mode this crate knows.
        known: u8,
    },
    /// No version of the protocol is spoken by both sides.
    #[error("no common protocol version: this side speaks {ours}, the other {theirs}; upgrade the older of the two")]
    NoCommonVersion {
        /// The versions of this side.
        ours: VersionRange,
        /// The versions of the peer.
        theirs: VersionRange,
    },
}
