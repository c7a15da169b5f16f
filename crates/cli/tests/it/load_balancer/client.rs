//! The least of an MQTT 3.1.1 client that the trial needs.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// A read returns after this time without a packet, so that a device can look at its orders.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

pub(super) const CONNACK: u8 = 0x20;
pub(super) const PUBACK: u8 = 0x40;
pub(super) const PUBREC: u8 = 0x50;
pub(super) const PUBREL: u8 = 0x62;
pub(super) const PUBCOMP: u8 = 0x70;
pub(super) const SUBACK: u8 = 0x90;
pub(super) const DISCONNECT: u8 = 0xe0;

#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) topic: String,
    pub(super) payload: String,
    pub(super) qos: u8,
    pub(super) id: u16,
    pub(super) is_retained: bool,
}

#[derive(Debug)]
pub(super) enum Packet {
    Publish(Message),
    /// The first byte, and the next two after the length: a packet id, or the flags and the code of CONNACK.
    Other(u8, u16),
}

pub(super) struct Connection {
    stream: TcpStream,
    buffer: Vec<u8>,
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

impl Connection {
    /// Connects and sends CONNECT. The will is retained, and has QoS 1.
    pub(super) fn open(port: u16, id: &str, is_clean: bool, will: Option<(&str, &str)>) -> io::Result<Connection> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(POLL_INTERVAL))?;
        let mut connection = Connection { stream, buffer: Vec::new() };
        let flags = u8::from(is_clean) << 1 | if will.is_some() { 0x2c } else { 0 };
        let will = will.map(|(topic, payload)| [text(topic), text(payload)].concat()).unwrap_or_default();
        connection.send(0x10, &[text("MQTT"), vec![4, flags, 0, 0], text(id), will].concat())?;
        Ok(connection)
    }

    pub(super) fn send(&mut self, first: u8, content: &[u8]) -> io::Result<()> {
        assert!(content.len() < 128, "the length must fit into one byte");
        self.stream.write_all(&[&[first, content.len() as u8], content].concat())
    }

    pub(super) fn subscribe(&mut self, pattern: &str, qos: u8) -> io::Result<()> {
        self.send(0x82, &[vec![0xff, 0xff], text(pattern), vec![qos]].concat())
    }

    pub(super) fn publish(&mut self, message: &Message, is_duplicate: bool) -> io::Result<()> {
        let first = 0x30 | u8::from(is_duplicate) << 3 | message.qos << 1 | u8::from(message.is_retained);
        self.send(first, &[&text(&message.topic), &message.id.to_be_bytes()[..], message.payload.as_bytes()].concat())
    }

    /// The next packet, or `None` if there is none for the moment.
    pub(super) fn poll(&mut self) -> io::Result<Option<Packet>> {
        while self.buffer.get(1).is_none_or(|length| self.buffer.len() < 2 + usize::from(*length)) {
            let mut chunk = [0; 4096];
            match self.stream.read(&mut chunk) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.buffer.extend(&chunk[..count]),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    return Ok(None);
                }
                Err(error) => return Err(error),
            }
        }
        let bytes: Vec<u8> = self.buffer.drain(..2 + usize::from(self.buffer[1])).collect();
        let number = |at: usize| u16::from_be_bytes([bytes[at], bytes[at + 1]]);
        if bytes[0] >> 4 != 3 {
            return Ok(Some(Packet::Other(bytes[0], number(2))));
        }
        let (qos, end) = (bytes[0] >> 1 & 3, 4 + usize::from(number(2)));
        let (id, start) = if qos > 0 { (number(end), end + 2) } else { (0, end) };
        let [topic, payload] = [&bytes[4..end], &bytes[start..]].map(|it| String::from_utf8_lossy(it).into_owned());
        Ok(Some(Packet::Publish(Message { topic, payload, qos, id, is_retained: bytes[0] & 1 == 1 })))
    }
}
