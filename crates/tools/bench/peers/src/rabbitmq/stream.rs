//! A minimal publisher for RabbitMQ's stream protocol.

use super::{CREDENTIALS, STREAM, connect, read_frame, unexpected};
use crate::Failure;
use std::io::{BufReader, Write};
use std::net::TcpStream;

const DECLARE_PUBLISHER: u8 = 0x01;
const PUBLISH: u8 = 0x02;
const PUBLISH_CONFIRM: u8 = 0x03;
const CREATE: u8 = 0x0d;
const PEER_PROPERTIES: u8 = 0x11;
const SASL_HANDSHAKE: u8 = 0x12;
const SASL_AUTHENTICATE: u8 = 0x13;
const TUNE: u8 = 0x14;
const OPEN: u8 = 0x15;
/// The first byte of a response's key.
const RESPONSE: u8 = 0x80;
const OK: u8 = 1;
const PUBLISHER_ID: u8 = 0;
const MAX_FRAME_BYTES: u32 = 1 << 20;
/// Messages per frame.
const BATCH_SIZE: usize = 256;
/// The largest Bloom filter, which has the fewest false positives.
const FILTER_BYTES: &str = "255";

pub(super) struct Publisher {
    socket: BufReader<TcpStream>,
    frame: Vec<u8>,
    next_id: u64,
}

impl Publisher {
    /// Connects, and creates the stream.
    pub(super) fn connect(port: u16) -> Result<Publisher, Failure> {
        let mut publisher = Publisher { socket: connect(port)?, frame: Vec::new(), next_id: 0 };
        publisher.request(PEER_PROPERTIES, &[&0_u32.to_be_bytes()])?;
        publisher.request(SASL_HANDSHAKE, &[])?;
        publisher.request(SASL_AUTHENTICATE, &[&string("PLAIN"), &bytes(CREDENTIALS)])?;
        // The broker proposes limits, and the answer disables heartbeats.
        read_frame(&mut publisher.socket, 0, &mut publisher.frame)?;
        publisher.send(&[&[RESPONSE, TUNE, 0, 1][..], &MAX_FRAME_BYTES.to_be_bytes(), &[0; 4]].concat())?;
        publisher.request(OPEN, &[&string("/")])?;
        let argument = [string("stream-filter-size-bytes"), string(FILTER_BYTES)].concat();
        publisher.request(CREATE, &[&string(STREAM), &1_u32.to_be_bytes(), &argument])?;
        // Without a reference, the broker does not spend time on deduplication.
        publisher.request(DECLARE_PUBLISHER, &[&[PUBLISHER_ID], &string(""), &string(STREAM)])?;
        Ok(publisher)
    }

    /// Publishes `count` of the [entries](entry) in a cycle, with at most `window` unconfirmed, and waits for all.
    pub(super) fn publish(&mut self, entries: &[Vec<u8>], count: usize, window: usize) -> Result<(), Failure> {
        let (mut sent, mut confirmed, mut batch) = (0, 0, Vec::new());
        while confirmed < count {
            let size = BATCH_SIZE.min(window).min(count - sent);
            if size == 0 || sent + size > confirmed + window {
                confirmed += self.read_confirmations()?;
                continue;
            }
            batch.clear();
            // Version 2 of the command has filter values.
            batch.extend([0, PUBLISH, 0, 2, PUBLISHER_ID]);
            batch.extend((size as u32).to_be_bytes());
            for position in sent..sent + size {
                batch.extend(self.next_id.to_be_bytes());
                batch.extend_from_slice(&entries[position % entries.len()]);
                self.next_id += 1;
            }
            self.send(&batch)?;
            sent += size;
        }
        Ok(())
    }

    fn read_confirmations(&mut self) -> Result<usize, Failure> {
        read_frame(&mut self.socket, 0, &mut self.frame)?;
        match self.frame[..] {
            [0, PUBLISH_CONFIRM, _, _, PUBLISHER_ID, a, b, c, d, ..] => Ok(u32::from_be_bytes([a, b, c, d]) as usize),
            _ => Err(unexpected(&self.frame)),
        }
    }

    /// Sends a request with version 1 and correlation id 0, and waits for its success.
    fn request(&mut self, key: u8, fields: &[&[u8]]) -> Result<(), Failure> {
        self.send(&[&[0, key, 0, 1, 0, 0, 0, 0][..], &fields.concat()].concat())?;
        read_frame(&mut self.socket, 0, &mut self.frame)?;
        let is_ok = self.frame.starts_with(&[RESPONSE, key, 0, 1, 0, 0, 0, 0, 0, OK]);
        if is_ok { Ok(()) } else { Err(unexpected(&self.frame)) }
    }

    fn send(&mut self, frame: &[u8]) -> Result<(), Failure> {
        Ok(self.socket.get_mut().write_all(&bytes(frame))?)
    }
}

/// Encodes a message with its filter value, as a Publish command holds it.
pub(super) fn entry(filter_value: &str, message: &[u8]) -> Vec<u8> {
    [string(filter_value), bytes(message)].concat()
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn bytes(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}
