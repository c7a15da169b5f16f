//! The encoding of MQTT packets. Properties stay encoded, because few tests look at them.

use std::io;

/// A protocol version. The value is its protocol level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    /// MQTT 3.1.1, in which all properties are omitted.
    #[default]
    V3 = 4,
    /// MQTT 5.
    V5 = 5,
}

impl Version {
    pub(super) fn properties(self, properties: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        if self == Version::V5 {
            push_with_length(&mut bytes, &[properties]);
        }
        bytes
    }

    fn take_properties<'a>(self, bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
        if self == Version::V5 { take_with_length(bytes) } else { Some(&[]) }
    }
}

/// A packet type. The value is the packet's first byte, without the flags of PUBLISH.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the standard defines these names")]
pub enum Kind {
    #[default]
    Connect = 0x10,
    ConnAck = 0x20,
    Publish = 0x30,
    PubAck = 0x40,
    PubRec = 0x50,
    PubRel = 0x62,
    PubComp = 0x70,
    Subscribe = 0x82,
    SubAck = 0x90,
    Unsubscribe = 0xa2,
    UnsubAck = 0xb0,
    PingReq = 0xc0,
    PingResp = 0xd0,
    Disconnect = 0xe0,
}

impl Kind {
    /// Returns `None` unless a server may send this first byte.
    fn from_header(header: u8) -> Option<Kind> {
        use Kind::{ConnAck, Disconnect, PingResp, PubAck, PubComp, PubRec, PubRel, Publish, SubAck, UnsubAck};
        if header & 0xf0 == Publish as u8 {
            return Some(Publish);
        }
        let kinds = [PubAck, PubRec, PubRel, PubComp, ConnAck, SubAck, UnsubAck, PingResp, Disconnect];
        kinds.into_iter().find(|kind| *kind as u8 == header)
    }
}

/// The content of CONNECT.
#[derive(Clone, Copy, Debug, Default)]
pub struct Connect<'a> {
    /// The client id.
    pub client_id: &'a str,
    /// Clean Session, or Clean Start in MQTT 5.
    pub is_clean: bool,
    /// The keep-alive interval in seconds, or 0 for none.
    pub keep_alive: u16,
    /// The last will.
    pub will: Option<Message<'a>>,
    /// The user name and the password.
    pub login: Option<(&'a str, &'a str)>,
    /// The encoded properties.
    pub properties: &'a [u8],
}

impl Connect<'_> {
    /// An anonymous client with a clean session.
    pub fn new(client_id: &str) -> Connect<'_> {
        Connect { client_id, is_clean: true, ..Connect::default() }
    }

    pub(super) fn body(&self, version: Version) -> Vec<u8> {
        let (mut flags, mut payload) = (u8::from(self.is_clean) << 1, vec![text(self.client_id)]);
        if let Some(will) = &self.will {
            flags |= 0x04 | will.qos << 3 | u8::from(will.retain) << 5;
            payload.extend([version.properties(will.properties), text(will.topic), text(will.payload)]);
        }
        if let Some((user, password)) = self.login {
            flags |= 0xc0;
            payload.extend([text(user), text(password)]);
        }
        let (keep_alive, properties) = (self.keep_alive.to_be_bytes(), version.properties(self.properties));
        [&text("MQTT")[..], &[version as u8, flags], &keep_alive, &properties, &payload.concat()].concat()
    }
}

/// The content of PUBLISH, or a will.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Message<'a> {
    /// The topic name.
    pub topic: &'a str,
    /// The payload.
    pub payload: &'a [u8],
    /// The QoS level.
    pub qos: u8,
    /// The packet id, which QoS 0 omits.
    pub id: u16,
    /// The RETAIN flag.
    pub retain: bool,
    /// The DUP flag.
    pub dup: bool,
    /// The encoded properties.
    pub properties: &'a [u8],
}

impl<'a> Message<'a> {
    /// A message with QoS 0.
    pub fn new(topic: &'a str, payload: &'a (impl AsRef<[u8]> + ?Sized)) -> Message<'a> {
        Message { topic, payload: payload.as_ref(), ..Message::default() }
    }

    /// The payload as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(self.payload).into_owned()
    }

    /// Encodes a PUBLISH packet.
    pub fn encode(&self, version: Version) -> Vec<u8> {
        let header = Kind::Publish as u8 | u8::from(self.dup) << 3 | self.qos << 1 | u8::from(self.retain);
        let id: &[u8] = if self.qos > 0 { &self.id.to_be_bytes() } else { &[] };
        encode(header, &[&text(self.topic), id, &version.properties(self.properties), self.payload])
    }
}

/// A received packet.
#[derive(Clone, Debug, Default)]
pub struct Packet {
    /// The packet type.
    pub kind: Kind,
    /// The bytes after the fixed header.
    pub body: Vec<u8>,
    header: u8,
    version: Version,
}

impl Packet {
    pub(super) fn overwrite(&mut self, version: Version, header: u8, body: &[u8]) -> io::Result<()> {
        self.kind = Kind::from_header(header).ok_or_else(|| io::Error::other(format!("invalid header {header:#x}")))?;
        (self.header, self.version) = (header, version);
        body.clone_into(&mut self.body);
        Ok(())
    }

    /// Fails unless the packet is of this kind.
    pub fn require(self, kind: Kind) -> io::Result<Packet> {
        if self.kind == kind { Ok(self) } else { Err(self.instead_of(&format!("{kind:?}"))) }
    }

    /// The packet id of a message or an acknowledgement.
    pub fn id(&self) -> io::Result<u16> {
        match self.kind {
            Kind::Publish => self.message().map(|message| message.id),
            _ => take_u16(&mut &self.body[..]).ok_or_else(|| self.instead_of("a packet id")),
        }
    }

    /// The content of PUBLISH.
    pub fn message(&self) -> io::Result<Message<'_>> {
        let parse = || {
            let mut rest = (self.kind == Kind::Publish).then_some(&self.body[..])?;
            let (qos, retain, dup) = (self.qos(), self.header & 0x01 != 0, self.header & 0x08 != 0);
            let topic = take_text(&mut rest)?;
            let id = if qos > 0 { take_u16(&mut rest)? } else { 0 };
            let properties = self.version.take_properties(&mut rest)?;
            Some(Message { topic, payload: rest, qos, id, retain, dup, properties })
        };
        parse().ok_or_else(|| self.instead_of("a message"))
    }

    /// The reason codes of SUBACK or UNSUBACK.
    pub fn reason_codes(&self) -> io::Result<&[u8]> {
        let mut rest = &self.body[..];
        let properties = take_u16(&mut rest).and_then(|_| self.version.take_properties(&mut rest));
        properties.map(|_| rest).ok_or_else(|| self.instead_of("reason codes"))
    }

    /// The packet that continues this packet's QoS exchange, if any.
    pub fn response(&self) -> Option<Kind> {
        match (self.kind, self.qos()) {
            (Kind::Publish, 1) => Some(Kind::PubAck),
            (Kind::Publish, 2) => Some(Kind::PubRec),
            (Kind::PubRec, _) => Some(Kind::PubRel),
            (Kind::PubRel, _) => Some(Kind::PubComp),
            _ => None,
        }
    }

    fn qos(&self) -> u8 {
        self.header >> 1 & 3
    }

    fn instead_of(&self, expected: &str) -> io::Error {
        io::Error::other(format!("got {:?} {:02x?} instead of {expected}", self.kind, self.body))
    }
}

/// Encodes a string or binary data of less than 64 KiB.
pub fn text(text: impl AsRef<[u8]>) -> Vec<u8> {
    let length = u16::try_from(text.as_ref().len()).expect("the text is shorter than 64 KiB");
    [&length.to_be_bytes(), text.as_ref()].concat()
}

/// Removes an encoded string from the front of `bytes`.
pub fn take_text<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let length = take_u16(bytes)?;
    str::from_utf8(bytes.split_off(..usize::from(length))?).ok()
}

pub(super) fn encode(header: u8, body: &[&[u8]]) -> Vec<u8> {
    let mut bytes = vec![header];
    push_with_length(&mut bytes, body);
    bytes
}

/// Removes a complete packet from the front of `bytes`, and returns its first byte and its body.
pub(super) fn take_packet<'a>(bytes: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    Some((*bytes.split_off_first()?, take_with_length(bytes)?))
}

fn take_u16(bytes: &mut &[u8]) -> Option<u16> {
    bytes.split_off(..2)?.try_into().ok().map(u16::from_be_bytes)
}

/// Appends the total length of the parts as a variable byte integer, and then the parts.
fn push_with_length(bytes: &mut Vec<u8>, parts: &[&[u8]]) {
    let mut length: usize = parts.iter().map(|part| part.len()).sum();
    bytes.reserve(length + 4);
    while length >= 0x80 {
        bytes.push(length as u8 | 0x80);
        length >>= 7;
    }
    bytes.push(length as u8);
    for part in parts {
        bytes.extend_from_slice(part);
    }
}

fn take_with_length<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut length = 0;
    for shift in [0, 7, 14, 21] {
        let byte = bytes.split_off_first()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return bytes.split_off(..length);
        }
    }
    None
}
