//! A minimal MQTT 3.1.1 client. It writes packets that were encoded in advance and parses only packet headers, so that
//! it takes little CPU time from the broker under test.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

const CONNECT: u8 = 0x10;
const PUBLISH: u8 = 0x30;
const PUBACK: u8 = 0x40;
const SUBSCRIBE: u8 = 0x82;
const READ_BUFFER_BYTES: usize = 256 << 10;
/// The time without progress after which a message counts as lost.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// A connection with a clean session.
pub(super) struct Client {
    stream: TcpStream,
    buffer: Vec<u8>,
    /// The length of the incomplete packet at the start of `buffer`.
    filled: usize,
}

/// The packets of one read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Received {
    pub(super) packets: usize,
    /// The bytes of topics and payloads.
    pub(super) message_bytes: usize,
}

impl Client {
    pub(super) fn connect(address: &str, id: &str) -> io::Result<Client> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let mut client = Client { stream, buffer: vec![0; READ_BUFFER_BYTES], filled: 0 };
        // Protocol level 4, Clean Session, and a keep-alive interval that outlasts the run.
        client.write(&packet(CONNECT, &[&text("MQTT"), &[4, 2, 0xff, 0xff], &text(id)]))?;
        client.expect(&[0x20, 2, 0, 0])?;
        Ok(client)
    }

    pub(super) fn subscribe(&mut self, filter: &str, qos: u8) -> io::Result<()> {
        self.write(&packet(SUBSCRIBE, &[&[0, 1], &text(filter), &[qos]]))?;
        self.expect(&[0x90, 3, 0, 1, qos])
    }

    pub(super) fn write(&mut self, packets: &[u8]) -> io::Result<()> {
        self.stream.write_all(packets)
    }

    /// Reads once, and acknowledges the QoS 1 messages that have arrived.
    pub(super) fn receive(&mut self) -> io::Result<Received> {
        match self.stream.read(&mut self.buffer[self.filled..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => self.filled += count,
        }
        let (mut rest, mut received, mut acks) = (&self.buffer[..self.filled], Received::default(), Vec::new());
        while let Some((kind, body, after)) = split_packet(rest) {
            received.packets += 1;
            if kind == PUBLISH {
                received.message_bytes += body.len() - 2;
            } else if kind & 0xf0 == PUBLISH {
                let id = 2 + usize::from(u16::from_be_bytes([body[0], body[1]]));
                acks.extend([PUBACK, 2, body[id], body[id + 1]]);
                received.message_bytes += body.len() - 4;
            }
            rest = after;
        }
        let incomplete = self.filled - rest.len()..self.filled;
        self.filled = incomplete.len();
        self.buffer.copy_within(incomplete, 0);
        self.write(&acks)?;
        Ok(received)
    }

    /// Returns a handle that closes the connection when it is dropped, even while another thread reads.
    pub(super) fn closer(&self) -> io::Result<Closer> {
        self.stream.try_clone().map(Closer)
    }

    fn expect(&mut self, packet: &[u8]) -> io::Result<()> {
        let answer = &mut self.buffer[..packet.len()];
        self.stream.read_exact(answer)?;
        if answer == packet { Ok(()) } else { Err(io::Error::other(format!("the broker answered {answer:02x?}"))) }
    }
}

pub(super) struct Closer(TcpStream);

impl Drop for Closer {
    fn drop(&mut self) {
        // The broker may have closed the connection first.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

/// Encodes a PUBLISH packet. The packet id is used only with QoS 1.
pub(super) fn publish(topic: &str, payload: &[u8], qos: u8, id: u16) -> Vec<u8> {
    let id: &[u8] = if qos > 0 { &id.to_be_bytes() } else { &[] };
    packet(PUBLISH | qos << 1, &[&text(topic), id, payload])
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

/// Encodes a packet of less than 16 KiB.
fn packet(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let (low, high) = (body.len() as u8 & 0x7f, (body.len() >> 7) as u8);
    let header: &[u8] = if high == 0 { &[kind, low] } else { &[kind, low | 0x80, high] };
    [header, &body].concat()
}

/// Splits a complete packet of less than 16 KiB into its first byte and its body, and returns the following bytes too.
fn split_packet(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (kind, length, rest) = match *bytes {
        [kind, low @ ..0x80, ref rest @ ..] => (kind, usize::from(low), rest),
        [kind, low, high, ref rest @ ..] => (kind, usize::from(low & 0x7f) | usize::from(high) << 7, rest),
        _ => return None,
    };
    let (body, rest) = rest.split_at_checked(length)?;
    Some((kind, body, rest))
}
