//! A blocking MQTT client that records what it receives. It shares no code with the gateway's codec.

use super::schedule::{Connect, Message, Stall, Subscribe};
use crate::support::DEADLINE;
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;

/// The topic of barriers. No topic filter of a schedule matches it.
pub(super) const BARRIER: &str = "barrier";

const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PUBREL: u8 = 0x62;
const PUBCOMP: u8 = 0x70;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;
const UNSUBSCRIBE: u8 = 0xa2;
const UNSUBACK: u8 = 0xb0;
const PINGREQ: u8 = 0xc0;
const PINGRESP: u8 = 0xd0;
const DISCONNECT: u8 = 0xe0;
const DUP: u8 = 0x08;

const MESSAGE_EXPIRY: u8 = 0x02;
const CONTENT_TYPE: u8 = 0x03;
const RESPONSE_TOPIC: u8 = 0x08;
const CORRELATION_DATA: u8 = 0x09;
const SUBSCRIPTION_ID: u8 = 0x0b;
const SESSION_EXPIRY: u8 = 0x11;
const USER_PROPERTY: u8 = 0x26;
/// Nothing with this lifetime in seconds expires during a test.
const LIFETIME: u32 = 86_400;

/// A connection to a server.
pub(super) trait Socket: Read + Write {
    fn close_output(&self) -> io::Result<()>;
}

impl Socket for TcpStream {
    fn close_output(&self) -> io::Result<()> {
        self.shutdown(Shutdown::Write)
    }
}

impl Socket for UnixStream {
    fn close_output(&self) -> io::Result<()> {
        self.shutdown(Shutdown::Write)
    }
}

/// A received PUBLISH.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Received {
    pub(super) topic: String,
    pub(super) payload: String,
    pub(super) qos: u8,
    pub(super) retain: bool,
    pub(super) dup: bool,
    pub(super) subscription_ids: BTreeSet<u8>,
    /// The other properties, ordered by their ids. User properties keep their order.
    pub(super) properties: Vec<(u8, String)>,
}

/// Everything that a client has seen since it was last asked.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    /// The results of its own requests.
    pub(super) answers: Vec<String>,
    pub(super) messages: Vec<Received>,
    /// Whether the server has continued a QoS 2 exchange of an earlier connection.
    pub(super) has_resumed_release: bool,
}

pub(super) struct Client {
    socket: Box<dyn Socket>,
    is_v5: bool,
    last_id: u16,
    /// The QoS 2 messages whose PUBREL has not arrived.
    unreleased: BTreeSet<[u8; 2]>,
    last_barrier: String,
    pub(super) stall: Option<Stall>,
    pub(super) seen: Seen,
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn take_text(bytes: &mut &[u8]) -> String {
    let (text, rest) = bytes[2..].split_at(u16::from_be_bytes([bytes[0], bytes[1]]).into());
    *bytes = rest;
    String::from_utf8_lossy(text).into_owned()
}

/// Prefixes bytes with their length as a variable byte integer.
fn with_length(bytes: &[u8]) -> Vec<u8> {
    match bytes.len() {
        length @ ..128 => [&[length as u8], bytes].concat(),
        length => [&[length as u8 | 0x80, (length >> 7) as u8], bytes].concat(),
    }
}

fn read_with_length(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let (mut length, mut byte) = (0, [0x80]);
    for shift in (0..28).step_by(7) {
        if byte[0] & 0x80 != 0 {
            input.read_exact(&mut byte)?;
            length |= usize::from(byte[0] & 0x7f) << shift;
        }
    }
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes).map(|()| bytes)
}

fn message_properties(message: &Message) -> Vec<u8> {
    if !message.has_properties {
        return Vec::new();
    }
    let user = |value| [vec![USER_PROPERTY], text("name"), text(value)].concat();
    let texts = [(CONTENT_TYPE, "text/plain"), (RESPONSE_TOPIC, "reply/here"), (CORRELATION_DATA, &message.payload)];
    let texts = texts.map(|(id, value)| [vec![id], text(value)].concat()).concat();
    [&texts[..], &user("z"), &user("a"), &[MESSAGE_EXPIRY], &LIFETIME.to_be_bytes()].concat()
}

impl Client {
    pub(super) fn connect(socket: Box<dyn Socket>, id: &str, is_v5: bool, connect: &Connect) -> io::Result<Client> {
        let (unreleased, last_barrier, seen) = Default::default();
        let mut client = Client { socket, is_v5, last_id: 0, unreleased, last_barrier, stall: None, seen };
        let will_flags = |will: &Message| 0x04 | will.qos << 3 | u8::from(will.retain) << 5;
        let flags = u8::from(connect.is_clean) << 1 | connect.will.as_ref().map_or(0, will_flags);
        let expiry = [&[SESSION_EXPIRY][..], &(u32::from(connect.is_persistent) * LIFETIME).to_be_bytes()].concat();
        let version = if is_v5 { 5 } else { 4 };
        let mut body = [text("MQTT"), vec![version, flags, 0, 0], client.properties(&expiry), text(id)].concat();
        if let Some(will) = &connect.will {
            body.extend([client.properties(&message_properties(will)), text(will.topic), text(&will.payload)].concat());
        }
        client.send(CONNECT, &body)?;
        let answer = client.expect(CONNACK)?;
        client.seen.answers.push(format!("CONNACK {}, session present {}", answer[1], answer[0]));
        client.request(SUBSCRIBE, &[], &[text(BARRIER), vec![1]].concat(), SUBACK)?;
        Ok(client)
    }

    fn properties(&self, properties: &[u8]) -> Vec<u8> {
        if self.is_v5 { with_length(properties) } else { Vec::new() }
    }

    fn next_id(&mut self) -> [u8; 2] {
        self.last_id += 1;
        self.last_id.to_be_bytes()
    }

    fn send(&mut self, header: u8, body: &[u8]) -> io::Result<()> {
        self.socket.write_all(&[vec![header], with_length(body)].concat())
    }

    /// Sends a SUBSCRIBE or an UNSUBSCRIBE, and returns the reason codes of its acknowledgement.
    fn request(&mut self, header: u8, properties: &[u8], payload: &[u8], answer: u8) -> io::Result<Vec<u8>> {
        let body = [&self.next_id()[..], &self.properties(properties), payload].concat();
        self.send(header, &body)?;
        let answer = self.expect(answer)?;
        let mut codes = &answer[2..];
        if self.is_v5 {
            read_with_length(&mut codes)?;
        }
        Ok(codes.to_vec())
    }

    pub(super) fn subscribe(&mut self, subscribe: &Subscribe) -> io::Result<()> {
        let Subscribe { pattern, qos, no_local, retain_as_published, retain_handling, id } = *subscribe;
        let options = u8::from(no_local) << 2 | u8::from(retain_as_published) << 3 | retain_handling << 4;
        let properties = id.map(|id| vec![SUBSCRIPTION_ID, id]).unwrap_or_default();
        let codes = self.request(SUBSCRIBE, &properties, &[text(pattern), vec![qos | options]].concat(), SUBACK)?;
        self.seen.answers.push(format!("SUBACK {codes:?}"));
        Ok(())
    }

    pub(super) fn unsubscribe(&mut self, pattern: &str) -> io::Result<()> {
        let codes = self.request(UNSUBSCRIBE, &[], &text(pattern), UNSUBACK)?;
        self.seen.answers.push(format!("UNSUBACK {codes:?}"));
        Ok(())
    }

    /// Publishes a message and completes its exchange. With `repeats`, a QoS 2 message is sent again before PUBREL.
    pub(super) fn publish(&mut self, message: &Message, repeats: bool) -> io::Result<()> {
        let id = if message.qos > 0 { self.next_id().to_vec() } else { Vec::new() };
        let header = PUBLISH | message.qos << 1 | u8::from(message.retain);
        let properties = self.properties(&message_properties(message));
        let body = [&text(message.topic), &id, &properties, message.payload.as_bytes()].concat();
        self.send(header, &body)?;
        if message.qos == 0 {
            return Ok(());
        }
        let answer = self.expect(if message.qos == 1 { PUBACK } else { PUBREC })?;
        // A server may or may not say that there are no matching subscribers, which is code 0x10.
        if let Some(code @ 0x80..) = answer.get(2) {
            self.seen.answers.push(format!("refused with {code}"));
        } else if message.qos == 2 {
            if repeats {
                self.send(header | DUP, &body)?;
                self.expect(PUBREC)?;
            }
            self.send(PUBREL, &id)?;
            self.expect(PUBCOMP)?;
        }
        Ok(())
    }

    /// Sends DISCONNECT. An MQTT 5 client can ask for its will to be published.
    pub(super) fn disconnect(&mut self, with_will: bool) -> io::Result<()> {
        self.send(DISCONNECT, if with_will { &[0x04, 0] } else { &[] })?;
        self.drop_connection()
    }

    /// Ends the connection without DISCONNECT, and waits until the server has noticed.
    pub(super) fn drop_connection(&mut self) -> io::Result<()> {
        // The server may have closed it already.
        let _ = self.socket.close_output();
        self.wait_until_closed()
    }

    /// Discards the input until the server closes the connection.
    pub(super) fn wait_until_closed(&mut self) -> io::Result<()> {
        match io::copy(&mut self.socket, &mut io::sink()) {
            Err(error) if error.kind() != io::ErrorKind::ConnectionReset => Err(error),
            _ => Ok(()),
        }
    }

    pub(super) fn wait_for_message(&mut self, payload: &str) -> io::Result<()> {
        self.receive_until(|client| client.seen.messages.iter().any(|message| message.payload == payload))
    }

    /// Waits for a barrier, completes the open exchanges, and waits until the server has read the acknowledgements.
    pub(super) fn pass_barrier(&mut self, barrier: &str) -> io::Result<()> {
        self.receive_until(|client| client.last_barrier == barrier && client.unreleased.is_empty())?;
        self.send(PINGREQ, &[])?;
        self.expect(PINGRESP).map(drop)
    }

    fn receive_until(&mut self, is_done: impl Fn(&Client) -> bool) -> io::Result<()> {
        while !is_done(self) {
            if let Some(packet) = self.receive()? {
                return Err(io::Error::other(format!("unexpected packet {packet:x?}")));
            }
        }
        Ok(())
    }

    fn expect(&mut self, expected: u8) -> io::Result<Vec<u8>> {
        loop {
            match self.receive()? {
                Some((header, body)) if header == expected => return Ok(body),
                Some(packet) => return Err(io::Error::other(format!("got {packet:x?} instead of {expected:#x}"))),
                None => {}
            }
        }
    }

    /// Reads one packet. Returns it unless it belongs to the delivery of a message.
    fn receive(&mut self) -> io::Result<Option<(u8, Vec<u8>)>> {
        let mut header = [0];
        self.socket.read_exact(&mut header).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::Error::other(format!("no packet for {DEADLINE:?}; seen {:?}", self.seen)),
            _ => error,
        })?;
        let body = read_with_length(&mut self.socket)?;
        match header[0] {
            header if header & 0xf0 == PUBLISH => self.on_publish(header, &body)?,
            PUBREL => {
                self.seen.has_resumed_release |= !self.unreleased.remove(&body[..2]);
                if self.stall.is_none() {
                    self.send(PUBCOMP, &body[..2])?;
                }
            }
            header => return Ok(Some((header, body))),
        }
        Ok(None)
    }

    fn on_publish(&mut self, header: u8, mut body: &[u8]) -> io::Result<()> {
        let (qos, retain, dup) = (header >> 1 & 3, header & 1 != 0, header & DUP != 0);
        let mut message = Received { topic: take_text(&mut body), qos, retain, dup, ..Received::default() };
        let mut id = [0; 2];
        if qos > 0 {
            body.read_exact(&mut id)?;
        }
        if self.is_v5 {
            message.read_properties(&read_with_length(&mut body)?)?;
        }
        message.payload = String::from_utf8_lossy(body).into_owned();
        let is_acknowledged = message.topic == BARRIER || self.stall != Some(Stall::Acknowledgements);
        if is_acknowledged && qos == 1 {
            self.send(PUBACK, &id)?;
        } else if is_acknowledged && qos == 2 {
            self.unreleased.insert(id);
            self.send(PUBREC, &id)?;
        }
        match message.topic == BARRIER {
            true => self.last_barrier = message.payload,
            false => self.seen.messages.push(message),
        }
        Ok(())
    }
}

impl Received {
    fn read_properties(&mut self, mut properties: &[u8]) -> io::Result<()> {
        while let Some(&id) = properties.split_off_first() {
            let value = match id {
                SUBSCRIPTION_ID => {
                    self.subscription_ids.extend(properties.split_off_first());
                    continue;
                }
                // The remaining lifetime depends on the time.
                MESSAGE_EXPIRY => properties.read_exact(&mut [0; 4]).map(|()| "expires".to_owned())?,
                USER_PROPERTY => format!("{}={}", take_text(&mut properties), take_text(&mut properties)),
                CONTENT_TYPE | RESPONSE_TOPIC | CORRELATION_DATA => take_text(&mut properties),
                _ => return Err(io::Error::other(format!("unexpected property {id:#x}"))),
            };
            self.properties.push((id, value));
        }
        self.properties.sort_by_key(|(id, _)| *id);
        Ok(())
    }
}
