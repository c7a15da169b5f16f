//! A minimal MQTT 3.1.1 client for Mosquitto that writes 64 KiB at a time. QoS 0 is at most once, QoS 1 at least once
//! and QoS 2 exactly once.

use crate::Failure;
use crate::role::{Meter, STAMP, Sender, moment_of, serve_subscriber, tell_ready};
use std::io::{BufReader, BufWriter, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

const CHUNK: usize = 64 << 10;
const TOPIC: &[u8] = b"\x00\x07bench/x";
const PUBLISH: u8 = 0x30;
const SUBSCRIBE: u8 = 0x82;
const ACCEPTED: u8 = 0x20;
const SUBSCRIBED: u8 = 0x90;
const PONG: u8 = 0xd0;
/// PUBACK, the response at QoS 1.
const ACKNOWLEDGED: u8 = 0x40;
/// PUBREC, PUBREL and PUBCOMP, the handshake at QoS 2.
const RECEIVED: u8 = 0x50;
const RELEASED: u8 = 0x62;
const COMPLETED: u8 = 0x70;
/// Maximum unacknowledged messages, the same as in an Enroute session.
const WINDOW: usize = 4_096;

/// The QoS level for a system name.
fn quality(system: &str) -> u8 {
    match system {
        "mosquitto-1" => 1,
        "mosquitto-2" => 2,
        _ => 0,
    }
}

/// The type of the response that a packet requires, if any.
fn answer_to(kind: u8) -> Option<u8> {
    match kind & 0xf6 {
        0x32 => Some(ACKNOWLEDGED),
        0x34 => Some(RECEIVED),
        RECEIVED => Some(RELEASED),
        RELEASED => Some(COMPLETED),
        _ => None,
    }
}

fn packet(kind: u8, content: &[&[u8]]) -> Vec<u8> {
    let mut bytes = vec![kind];
    let mut length: usize = content.iter().map(|part| part.len()).sum();
    while length >= 0x80 {
        bytes.push(length as u8 | 0x80);
        length >>= 7;
    }
    bytes.push(length as u8);
    bytes.extend(content.iter().copied().flatten());
    bytes
}

/// Reads a packet's body into `content` and returns its type.
fn read(input: &mut impl Read, content: &mut Vec<u8>) -> std::io::Result<u8> {
    let mut byte = [0];
    input.read_exact(&mut byte)?;
    let kind = byte[0];
    let (mut length, mut shift) = (0, 0);
    loop {
        input.read_exact(&mut byte)?;
        length |= usize::from(byte[0] & 0x7f) << shift;
        shift += 7;
        if byte[0] & 0x80 == 0 || shift > 21 {
            break;
        }
    }
    content.resize(length, 0);
    input.read_exact(content)?;
    Ok(kind)
}

struct Connection {
    output: BufWriter<TcpStream>,
    input: BufReader<TcpStream>,
}

impl Connection {
    /// Reads a packet's body into `content`, sends any required response, and returns the packet's type.
    fn next(&mut self, content: &mut Vec<u8>) -> std::io::Result<u8> {
        if self.input.buffer().is_empty() {
            self.output.flush()?;
        }
        let kind = read(&mut self.input, content)?;
        if let Some(answer) = answer_to(kind) {
            let number = if kind & 0xf0 == PUBLISH { &content[TOPIC.len()..] } else { &content[..] };
            self.output.write_all(&[answer, 2, number[0], number[1]])?;
        }
        Ok(kind)
    }

    fn wait_for(&mut self, kind: u8) -> std::io::Result<()> {
        while self.next(&mut Vec::new())? != kind {}
        Ok(())
    }
}

fn connect(address: &str) -> Result<Connection, Failure> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let input = BufReader::with_capacity(CHUNK, stream.try_clone()?);
    let mut connection = Connection { output: BufWriter::with_capacity(CHUNK, stream), input };
    // CONNECT with a clean session, no keep-alive and an empty client id.
    connection.output.write_all(&packet(0x10, &[b"\x00\x04MQTT\x04\x02\x00\x00\x00\x00"]))?;
    connection.wait_for(ACCEPTED)?;
    Ok(connection)
}

pub(crate) struct Publisher {
    connection: Connection,
    quality: u8,
    message: Vec<u8>,
    stamp: usize,
    /// The last packet identifier used.
    number: u16,
    /// Number of unacknowledged messages.
    open: usize,
}

impl Publisher {
    pub(crate) fn connect(system: &str, address: &str, body: usize) -> Result<Publisher, Failure> {
        let (connection, quality) = (connect(address)?, quality(system));
        tell_ready("");
        let number: &[u8] = if quality > 0 { &[0; 2] } else { &[] };
        let message = packet(PUBLISH | quality << 1, &[TOPIC, number, &vec![0; body.max(STAMP)]]);
        let stamp = message.len() - body.max(STAMP);
        Ok(Publisher { connection, quality, message, stamp, number: 0, open: 0 })
    }

    fn write(&mut self, moments: &[u64]) -> std::io::Result<()> {
        for moment in moments {
            if self.quality > 0 {
                self.wait(WINDOW - 1)?;
                self.open += 1;
                self.number = self.number % u16::MAX + 1;
                self.message[self.stamp - 2..self.stamp].copy_from_slice(&self.number.to_be_bytes());
            }
            self.message[self.stamp..self.stamp + STAMP].copy_from_slice(&moment.to_le_bytes());
            self.connection.output.write_all(&self.message)?;
        }
        if moments.first().is_some_and(|&moment| moment != 0) {
            self.connection.output.flush()?;
        }
        // A QoS 2 message is delivered only after PUBREL. Mosquitto is slower when more of them are in flight.
        if self.quality == 2 {
            self.wait(0)?;
        }
        Ok(())
    }

    /// Waits until at most `open` messages are unacknowledged.
    fn wait(&mut self, open: usize) -> std::io::Result<()> {
        let last = if self.quality == 1 { ACKNOWLEDGED } else { COMPLETED };
        while self.open > open {
            self.connection.wait_for(last)?;
            self.open -= 1;
        }
        Ok(())
    }
}

impl Sender for Publisher {
    fn send(&mut self, moments: &[u64]) {
        self.write(moments).expect("the connection lives");
    }

    fn finish(&mut self) {
        let ping = self.wait(0).and_then(|()| self.connection.output.write_all(b"\xc0\x00"));
        ping.and_then(|()| self.connection.wait_for(PONG)).expect("the connection lives");
    }
}

pub(crate) fn subscribe(system: &str, address: &str, connections: usize) -> Result<(), Failure> {
    let meter = Arc::new(Meter::default());
    for _ in 0..connections {
        let (mut connection, quality) = (connect(address)?, quality(system));
        connection.output.write_all(&packet(SUBSCRIBE, &[b"\x00\x01", TOPIC, &[quality]]))?;
        connection.wait_for(SUBSCRIBED)?;
        let counting = Arc::clone(&meter);
        std::thread::spawn(move || {
            let head = TOPIC.len() + if quality > 0 { 2 } else { 0 };
            let mut content = Vec::new();
            while let Ok(kind) = connection.next(&mut content) {
                if kind & 0xf0 == PUBLISH {
                    counting.take(&[moment_of(content.get(head..).unwrap_or_default())]);
                }
            }
        });
    }
    tell_ready("");
    serve_subscriber(&meter);
    Ok(())
}
