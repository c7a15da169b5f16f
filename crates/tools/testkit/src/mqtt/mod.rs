//! A blocking client for MQTT 3.1.1 and 5. It shares no code with the gateway's codec.
//!
//! The client keeps no session state, so that a test can delay, repeat or omit any packet. Benchmarks encode their
//! messages in advance, and use [`Client::queue`] and [`Client::receive_and_acknowledge`], which batch their writes.

mod packet;
#[cfg(test)]
mod tests;

pub use packet::{Connect, Kind, Message, Packet, Version, take_text, text};

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::ops::Range;
use std::time::Duration;

/// The size of the read buffer, and so of the largest packet that can be received.
const READ_BYTES: usize = 256 << 10;
/// The most bytes that are queued for one write.
const WRITE_BYTES: usize = 64 << 10;
/// The packet id of every SUBSCRIBE and UNSUBSCRIBE. Messages must use another while one of these is in flight.
const REQUEST_ID: u16 = u16::MAX;

/// One connection. Its methods fail if the socket fails or times out, or if a packet is malformed or unexpected.
pub struct Client<S = TcpStream> {
    socket: S,
    version: Version,
    input: Vec<u8>,
    /// The part of `input` that has not been parsed.
    unread: Range<usize>,
    output: Vec<u8>,
}

impl Client {
    /// Opens a TCP connection for MQTT 3.1.1, with a timeout for each read and write. It sends nothing yet.
    pub fn open(address: impl ToSocketAddrs, timeout: impl Into<Option<Duration>>) -> io::Result<Client> {
        let (socket, timeout) = (TcpStream::connect(address)?, timeout.into());
        socket.set_nodelay(true)?;
        socket.set_read_timeout(timeout)?;
        socket.set_write_timeout(timeout)?;
        Ok(Client::new(socket, Version::V3))
    }
}

impl<S: Read + Write> Client<S> {
    /// Uses a connected socket. It sends nothing yet.
    pub fn new(socket: S, version: Version) -> Client<S> {
        Client { socket, version, input: vec![0; READ_BYTES], unread: 0..0, output: Vec::new() }
    }

    /// The underlying socket.
    pub fn socket(&self) -> &S {
        &self.socket
    }

    /// Sends CONNECT and waits until it is accepted. Returns whether the server had a session.
    pub fn connect(&mut self, connect: &Connect) -> io::Result<bool> {
        self.send_connect(connect)?;
        match self.expect(Kind::ConnAck)?.body[..] {
            [flags @ 0..=1, 0, ..] => Ok(flags == 1),
            ref refusal => Err(io::Error::other(format!("{} got CONNACK {refusal:?}", connect.client_id))),
        }
    }

    /// Sends SUBSCRIBE and waits until this QoS is granted.
    pub fn subscribe(&mut self, filter: &str, qos: u8) -> io::Result<()> {
        self.send_subscribe(filter, qos, &[])?;
        let answer = self.expect(Kind::SubAck)?;
        let is_granted = answer.id()? == REQUEST_ID && answer.reason_codes()? == [qos];
        if is_granted { Ok(()) } else { Err(io::Error::other(format!("{filter} got {answer:?}"))) }
    }

    /// Sends CONNECT.
    pub fn send_connect(&mut self, connect: &Connect) -> io::Result<()> {
        self.send(Kind::Connect, &connect.body(self.version))
    }

    /// Sends SUBSCRIBE. The lowest two bits of the options are the QoS.
    pub fn send_subscribe(&mut self, filter: &str, options: u8, properties: &[u8]) -> io::Result<()> {
        let properties = self.version.properties(properties);
        self.send(Kind::Subscribe, &[&REQUEST_ID.to_be_bytes()[..], &properties, &text(filter), &[options]].concat())
    }

    /// Sends UNSUBSCRIBE.
    pub fn send_unsubscribe(&mut self, filter: &str) -> io::Result<()> {
        let properties = self.version.properties(&[]);
        self.send(Kind::Unsubscribe, &[&REQUEST_ID.to_be_bytes()[..], &properties, &text(filter)].concat())
    }

    /// Sends PUBLISH.
    pub fn send_message(&mut self, message: &Message) -> io::Result<()> {
        self.send_encoded(&message.encode(self.version))
    }

    /// Sends PUBACK, PUBREC, PUBREL or PUBCOMP.
    pub fn send_ack(&mut self, kind: Kind, id: u16) -> io::Result<()> {
        self.send(kind, &id.to_be_bytes())
    }

    /// Sends a packet with this body.
    pub fn send(&mut self, kind: Kind, body: &[u8]) -> io::Result<()> {
        self.send_encoded(&packet::encode(kind as u8, &[body]))
    }

    /// Sends encoded packets, after those that are queued.
    pub fn send_encoded(&mut self, packets: &[u8]) -> io::Result<()> {
        self.flush()?;
        self.socket.write_all(packets)
    }

    /// Queues encoded packets. They are sent when the queue is full, and before any other use of the socket.
    pub fn queue(&mut self, packets: &[u8]) -> io::Result<()> {
        if self.output.len() + packets.len() > WRITE_BYTES {
            self.flush()?;
        }
        self.output.extend_from_slice(packets);
        Ok(())
    }

    /// Sends the queued packets.
    pub fn flush(&mut self) -> io::Result<()> {
        self.socket.write_all(&self.output).map(|()| self.output.clear())
    }

    /// Waits for the next packet.
    pub fn receive(&mut self) -> io::Result<Packet> {
        let mut packet = Packet::default();
        self.receive_into(&mut packet).map(|()| packet)
    }

    /// Waits for the next packet, which must be of this kind.
    pub fn expect(&mut self, kind: Kind) -> io::Result<Packet> {
        self.receive()?.require(kind)
    }

    /// Waits for the next packet, but returns `None` after the timeout. The connection remains usable.
    pub fn poll(&mut self) -> io::Result<Option<Packet>> {
        match self.receive() {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Overwrites `packet` with the next one, and queues the response that its QoS exchange requires.
    pub fn receive_and_acknowledge(&mut self, packet: &mut Packet) -> io::Result<()> {
        self.receive_into(packet)?;
        let Some(response) = packet.response() else { return Ok(()) };
        let [high, low] = packet.id()?.to_be_bytes();
        self.queue(&[response as u8, 2, high, low])
    }

    /// Returns whether a packet can be received without reading from the socket.
    pub fn has_packet(&self) -> bool {
        packet::take_packet(&mut &self.input[self.unread.clone()]).is_some()
    }

    /// Discards the input until the server closes the connection.
    pub fn wait_until_closed(&mut self) -> io::Result<()> {
        self.flush()?;
        match io::copy(&mut self.socket, &mut io::sink()) {
            Err(error) if error.kind() != ErrorKind::ConnectionReset => Err(error),
            _ => Ok(()),
        }
    }

    fn receive_into(&mut self, packet: &mut Packet) -> io::Result<()> {
        loop {
            let mut unread = &self.input[self.unread.clone()];
            if let Some((header, body)) = packet::take_packet(&mut unread) {
                self.unread.start = self.unread.end - unread.len();
                return packet.overwrite(self.version, header, body);
            }
            if self.unread.len() == READ_BYTES {
                return Err(io::Error::other(format!("a packet exceeds {READ_BYTES} bytes")));
            }
            self.flush()?;
            self.input.copy_within(self.unread.clone(), 0);
            self.unread = 0..self.unread.len();
            match self.socket.read(&mut self.input[self.unread.end..]) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.unread.end += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}
