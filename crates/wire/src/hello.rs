//! The handshake. These layouts are frozen, because brokers of every version must understand them. A later version may
//! only append fields, which this version skips.

use crate::frame::put_fields;
use crate::layout::{Reader, put_text};
use crate::{BROKER_VERSIONS, Frame, Kind, ShortText, WireError};
use bytes::{BufMut, Bytes, BytesMut};
use enroute_types::{BrokerId, MAX_INVITATION, Role};
use std::fmt;

/// The maximum size in bytes of any hello, its response, or a goodbye.
pub const MAX_HELLO: usize = 4 * 1024;

/// An inclusive range of protocol versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRange {
    /// The lowest.
    pub min: u16,
    /// The highest.
    pub max: u16,
}

impl VersionRange {
    /// The highest version that both sides speak.
    ///
    /// # Errors
    /// [`WireError::NoCommonVersion`], with `self` as ours.
    pub fn highest_common(self, theirs: VersionRange) -> Result<u16, WireError> {
        let version = self.max.min(theirs.max);
        if version >= self.min.max(theirs.min) {
            Ok(version)
        } else {
            Err(WireError::NoCommonVersion { ours: self, theirs })
        }
    }

    pub(crate) fn put(self, out: &mut BytesMut) {
        out.put_u16_le(self.min);
        out.put_u16_le(self.max);
    }

    /// Reads a range, and fails unless it overlaps `ours`. The rest of a hello may be decoded only after this check.
    pub(crate) fn read(reader: &mut Reader, ours: VersionRange) -> Result<VersionRange, WireError> {
        let theirs = VersionRange { min: reader.u16("lowest version")?, max: reader.u16("highest version")? };
        if theirs.min > theirs.max {
            return Err(reader.malformed(format!("the versions {theirs} are upside down")));
        }
        ours.highest_common(theirs)?;
        Ok(theirs)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max { write!(f, "{}", self.min) } else { write!(f, "{} to {}", self.min, self.max) }
    }
}

/// A broker's first frame on a control stream.
///
/// Layout: lowest and highest version, two bytes each; broker id, incarnation, start nonce, dialling broker and dial
/// number, eight bytes each; software: length in two bytes, text; role, one byte: 0 core, 1 leaf, 2 parent; spare, one
/// byte: 0 or 1; heartbeat interval in milliseconds, four bytes; invitation: length in two bytes, bytes.
///
/// A hello may end before any of the last four fields. Their defaults are a core broker, not spare, no requested
/// interval and no invitation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The versions it speaks.
    pub versions: VersionRange,
    /// Its id.
    pub broker: BrokerId,
    /// Its incarnation.
    pub incarnation: u64,
    /// Its start nonce.
    pub start_nonce: u64,
    /// The broker that dialled this connection: the sender in a hello, and the receiver in the response.
    pub dialled_by: BrokerId,
    /// The dialler's sequence number for this attempt, which the response repeats. With `dialled_by`, it identifies the
    /// link.
    pub dial: u64,
    /// The name and release of the software, and the name of the broker.
    pub software: ShortText,
    /// The sender's role on this link. A leaf always dials, and the other end responds as its parent.
    pub role: Role,
    /// Whether the dialler has another route to the receiver, so that the receiver may refuse the link if it has
    /// enough. It has no meaning in a response.
    pub spare: bool,
    /// The interval in milliseconds at which the sender wants heartbeats, or 0 if it has no preference.
    pub keep_alive_ms: u32,
    /// The sender's invitation to a closed network, of at most [`MAX_INVITATION`] bytes. It is opaque to this crate.
    pub invitation: Option<Bytes>,
}

impl Hello {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        self.versions.put(out);
        for number in [self.broker.0, self.incarnation, self.start_nonce, self.dialled_by.0, self.dial] {
            out.put_u64_le(number);
        }
        put_text(out, &self.software);
        out.put_u8(match self.role {
            Role::Core => 0,
            Role::Leaf => 1,
            Role::Parent => 2,
        });
        out.put_u8(u8::from(self.spare));
        out.put_u32_le(self.keep_alive_ms);
        put_invitation(out, self.invitation.as_ref());
    }

    /// Fails with [`WireError::NoCommonVersion`] before it decodes any field that a later version might have changed.
    pub(crate) fn read(reader: &mut Reader) -> Result<Hello, WireError> {
        Ok(Hello {
            versions: VersionRange::read(reader, BROKER_VERSIONS)?,
            broker: BrokerId(reader.u64("broker id")?),
            incarnation: reader.u64("incarnation")?,
            start_nonce: reader.u64("start nonce")?,
            dialled_by: BrokerId(reader.u64("dialling broker")?),
            dial: reader.u64("dial")?,
            software: reader.text("software")?,
            role: read_role(reader)?,
            spare: read_spare(reader)?,
            keep_alive_ms: if reader.is_empty() { 0 } else { reader.u32("keep-alive")? },
            invitation: read_invitation(reader)?,
        })
    }
}

fn read_role(reader: &mut Reader) -> Result<Role, WireError> {
    if reader.is_empty() {
        return Ok(Role::Core);
    }
    match reader.u8("role")? {
        0 => Ok(Role::Core),
        1 => Ok(Role::Leaf),
        2 => Ok(Role::Parent),
        byte => Err(reader.malformed(format!("unknown role {byte}"))),
    }
}

fn read_spare(reader: &mut Reader) -> Result<bool, WireError> {
    if reader.is_empty() {
        return Ok(false);
    }
    match reader.u8("spare")? {
        0 => Ok(false),
        1 => Ok(true),
        byte => Err(reader.malformed(format!("{byte} is neither yes nor no"))),
    }
}

/// Appends an invitation, unless it is too long.
pub(crate) fn put_invitation(out: &mut BytesMut, invitation: Option<&Bytes>) {
    if let Some(invitation) = invitation.filter(|it| it.len() <= MAX_INVITATION) {
        out.put_u16_le(invitation.len() as u16);
        out.put_slice(invitation);
    }
}

pub(crate) fn read_invitation(reader: &mut Reader) -> Result<Option<Bytes>, WireError> {
    if reader.is_empty() {
        return Ok(None);
    }
    let length = usize::from(reader.u16("length of the invitation")?);
    Ok(Some(reader.bytes(length, "invitation")?).filter(|invitation| !invitation.is_empty()))
}

/// The response that accepts a [`Hello`]. Layout: the version, two bytes; a hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelloAck {
    /// The negotiated version: the highest that both sides speak.
    pub version: u16,
    /// The answering broker's own hello.
    pub hello: Hello,
}

impl HelloAck {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u16_le(self.version);
        self.hello.put(out);
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<HelloAck, WireError> {
        let version = reader.u16("version")?;
        let hello = Hello::read(reader)?;
        let expected = BROKER_VERSIONS.highest_common(hello.versions)?;
        if version != expected {
            return Err(reader.malformed(format!("version {version} was chosen instead of {expected}")));
        }
        Ok(HelloAck { version, hello })
    }
}

/// The machine-readable reason for refusing a hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalCode {
    /// The two sides have no version in common.
    Version,
    /// The peer is not authorized.
    NotAllowed,
    /// The broker has dialled itself.
    Oneself,
    /// The broker is shutting down.
    ShuttingDown,
    /// The hello could not be read.
    Unreadable,
    /// The broker has too many connections. A later attempt may succeed.
    Busy,
    /// A reason that this version does not know.
    Other(u8),
}

impl RefusalCode {
    fn to_byte(self) -> u8 {
        match self {
            RefusalCode::Version => 1,
            RefusalCode::NotAllowed => 2,
            RefusalCode::Oneself => 3,
            RefusalCode::ShuttingDown => 4,
            RefusalCode::Unreadable => 5,
            RefusalCode::Busy => 6,
            RefusalCode::Other(byte) => byte,
        }
    }

    fn from_byte(byte: u8) -> RefusalCode {
        match byte {
            1 => RefusalCode::Version,
            2 => RefusalCode::NotAllowed,
            3 => RefusalCode::Oneself,
            4 => RefusalCode::ShuttingDown,
            5 => RefusalCode::Unreadable,
            6 => RefusalCode::Busy,
            _ => RefusalCode::Other(byte),
        }
    }
}

/// The response that refuses a hello and ends the stream. Layout: the code, one byte; the length of the text, two
/// bytes; the text. To a leaf broker, a renewal of its invitation may follow, in the layout of a [`Hello`]'s. To a
/// revoked broker, an empty renewal and then its signed revocation may follow, in the same layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelloRefused {
    /// The reason, for programs.
    pub code: RefusalCode,
    /// The reason, for people.
    pub text: ShortText,
}

impl HelloRefused {
    /// A refusal with its reason.
    pub fn new(code: RefusalCode, text: impl Into<String>) -> HelloRefused {
        HelloRefused { code, text: ShortText::clip(text) }
    }

    /// Appends the frame, with a renewal.
    ///
    /// # Errors
    /// None at present, because the frame is below its size limit.
    pub fn encode_with_renewal(&self, renewal: Option<&Bytes>, out: &mut BytesMut) -> Result<(), WireError> {
        put_fields(out, Kind::HelloRefused, |out| {
            self.put(out);
            put_invitation(out, renewal);
        })
    }

    /// The renewal in the frame of a refusal.
    pub fn renewal_in(frame: &Frame) -> Option<Bytes> {
        let mut reader = Reader::new(frame.kind, frame.content.clone());
        HelloRefused::read(&mut reader).and_then(|_| read_invitation(&mut reader)).ok()?
    }

    /// As [`HelloRefused::encode_with_renewal`], with the revocation of the refused broker.
    pub fn encode_with_revocation(&self, revocation: &Bytes, out: &mut BytesMut) -> Result<(), WireError> {
        put_fields(out, Kind::HelloRefused, |out| {
            self.put(out);
            put_invitation(out, Some(&Bytes::new()));
            put_invitation(out, Some(revocation));
        })
    }

    /// The revocation in the frame of a refusal.
    pub fn revocation_in(frame: &Frame) -> Option<Bytes> {
        let mut reader = Reader::new(frame.kind, frame.content.clone());
        HelloRefused::read(&mut reader).ok()?;
        let _renewal = read_invitation(&mut reader).ok()?;
        read_invitation(&mut reader).ok()?
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u8(self.code.to_byte());
        put_text(out, &self.text);
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<HelloRefused, WireError> {
        Ok(HelloRefused { code: RefusalCode::from_byte(reader.u8("code")?), text: reader.text("text")? })
    }
}

impl From<&WireError> for HelloRefused {
    /// Refuses a hello that could not be decoded. The message is for the peer, so it calls the peer "this side".
    fn from(error: &WireError) -> HelloRefused {
        match error {
            WireError::NoCommonVersion { ours, theirs } => {
                let seen_from_there = WireError::NoCommonVersion { ours: *theirs, theirs: *ours };
                HelloRefused::new(RefusalCode::Version, seen_from_there.to_string())
            }
            _ => HelloRefused::new(RefusalCode::Unreadable, error.to_string()),
        }
    }
}

/// The first frame of a data stream, which identifies its link. Layout: eight bytes for each field, and optionally
/// one byte of [`LinkFeatures`](crate::LinkFeatures).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataHello {
    /// As in the link's [`Hello`].
    pub dialled_by: BrokerId,
    /// As in the link's [`Hello`].
    pub dial: u64,
}

impl DataHello {
    pub(crate) fn put_frame(&self, out: &mut BytesMut) -> Result<(), WireError> {
        put_fields(out, Kind::DataHello, |out| self.put(out))
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.dialled_by.0);
        out.put_u64_le(self.dial);
    }

    pub(crate) fn read(frame: &Frame) -> Result<DataHello, WireError> {
        let mut reader = Reader::new(frame.kind, frame.content.clone());
        Ok(DataHello { dialled_by: BrokerId(reader.u64("dialling broker")?), dial: reader.u64("dial")? })
    }
}
