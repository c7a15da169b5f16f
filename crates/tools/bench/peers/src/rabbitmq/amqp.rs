//! A minimal AMQP 1.0 consumer. It takes settled messages with unlimited credit and does not decode them, so the broker
//! never waits for it.

use super::job::{Digest, Flight, Query};
use super::{CREDENTIALS, STREAM, connect, read_frame, unexpected};
use crate::Failure;
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

// The descriptors of performatives, termini and message sections.
const OPEN: u8 = 0x10;
const BEGIN: u8 = 0x11;
const ATTACH: u8 = 0x12;
const FLOW: u8 = 0x13;
const TRANSFER: u8 = 0x14;
const CLOSE: u8 = 0x18;
const SOURCE: u8 = 0x28;
const TARGET: u8 = 0x29;
const SASL_MECHANISMS: u8 = 0x40;
const SASL_INIT: u8 = 0x41;
const SASL_OUTCOME: u8 = 0x44;
const APPLICATION_PROPERTIES: u8 = 0x74;
const DATA: u8 = 0x75;

// The constructors of values. A string, symbol or binary of more than 255 bytes adds 0x10.
const NULL: u8 = 0x40;
const TRUE: u8 = 0x41;
const UBYTE: u8 = 0x50;
const SMALL_ULONG: u8 = 0x53;
const UINT: u8 = 0x70;
const LONG: u8 = 0x81;
const BINARY: u8 = 0xa0;
const STRING: u8 = 0xa1;
const SYMBOL: u8 = 0xa3;
const LIST: u8 = 0xd0;
const MAP: u8 = 0xd1;

const UNLIMITED: u32 = i32::MAX as u32;

pub(super) struct Consumer {
    socket: BufReader<TcpStream>,
    frame: Vec<u8>,
}

impl Consumer {
    /// Opens a connection and a session.
    pub(super) fn connect(port: u16) -> Result<Consumer, Failure> {
        let mut consumer = Consumer { socket: connect(port)?, frame: Vec::new() };
        consumer.exchange_header(*b"AMQP\x03\x01\x00\x00")?;
        consumer.expect(SASL_MECHANISMS)?;
        consumer.send(SASL_INIT, &[symbol("PLAIN"), variable(BINARY, CREDENTIALS)])?;
        consumer.expect(SASL_OUTCOME)?;
        consumer.exchange_header(*b"AMQP\x00\x01\x00\x00")?;
        consumer.send(OPEN, &[string("enroute-bench")])?;
        consumer.expect(OPEN)?;
        consumer.send(BEGIN, &[vec![NULL], uint(0), uint(UNLIMITED), uint(UNLIMITED)])?;
        consumer.expect(BEGIN)?;
        Ok(consumer)
    }

    /// Subscribes to the stream.
    pub(super) fn attach(&mut self, query: &Query, is_replay: bool) -> Result<(), Failure> {
        let filter = |name, descriptor, value| [symbol(name), [vec![0], symbol(descriptor), string(value)].concat()];
        let (offset, bloom) = ("rabbitmq:stream-offset-spec", "rabbitmq:stream-filter");
        let mut filters = filter(offset, offset, if is_replay { "first" } else { "next" }).to_vec();
        filters.extend(filter("sql-filter", "amqp:sql-filter", &query.sql));
        filters.extend(query.dest.iter().flat_map(|dest| filter(bloom, bloom, dest)));
        let mut source = vec![vec![NULL]; 8];
        (source[0], source[7]) = (string(&format!("/queues/{STREAM}")), compound(MAP, &filters));
        let (source, target) = (described(SOURCE, &compound(LIST, &source)), described(TARGET, &compound(LIST, &[])));
        // The fields after the name and the handle make this a receiver of settled messages.
        self.send(ATTACH, &[string(STREAM), uint(0), vec![TRUE], vec![UBYTE, 1], vec![UBYTE, 0], source, target])?;
        self.expect(ATTACH)?;
        // The broker repeats the filters that it applies.
        let is_repeated = |name: &Vec<u8>| self.frame.windows(name.len()).any(|part| part == name);
        if !filters.iter().step_by(2).all(is_repeated) {
            return Err(format!("RabbitMQ ignores a filter of `{}`; SQL needs version 4.2", query.sql).into());
        }
        self.send(FLOW, &[vec![NULL], uint(UNLIMITED), uint(0), uint(UNLIMITED), uint(0), vec![NULL], uint(UNLIMITED)])
    }

    pub(super) fn receive(&mut self, count: u64) -> Result<Digest, Failure> {
        let mut digest = Digest::default();
        while digest.count < count {
            self.expect(TRANSFER)?;
            digest.add(&self.frame);
        }
        Ok(digest)
    }

    /// Closes the connection and waits for the broker, so that no work is left for the next run.
    pub(super) fn close(mut self) -> Result<(), Failure> {
        self.send(CLOSE, &[])?;
        self.expect(CLOSE)
    }

    fn exchange_header(&mut self, mut header: [u8; 8]) -> Result<(), Failure> {
        self.socket.get_mut().write_all(&header)?;
        Ok(self.socket.read_exact(&mut header)?)
    }

    fn send(&mut self, performative: u8, fields: &[Vec<u8>]) -> Result<(), Failure> {
        let body = described(performative, &compound(LIST, fields));
        let (size, is_sasl) = (body.len() as u32 + 8, performative == SASL_INIT);
        Ok(self.socket.get_mut().write_all(&[&size.to_be_bytes()[..], &[2, is_sasl.into(), 0, 0], &body].concat())?)
    }

    /// Reads the next frame that is neither a heartbeat nor flow control.
    fn expect(&mut self, performative: u8) -> Result<(), Failure> {
        loop {
            read_frame(&mut self.socket, 4, &mut self.frame)?;
            match self.frame.get(4..) {
                Some([0, SMALL_ULONG, found, ..]) if *found == performative => return Ok(()),
                Some([] | [0, SMALL_ULONG, FLOW, ..]) => {}
                _ => return Err(unexpected(&self.frame)),
            }
        }
    }
}

/// Encodes a flight as a message whose application properties are the attributes.
pub(super) fn message(flight: &Flight, number: usize) -> Vec<u8> {
    let long = |number: i64| [&[LONG][..], &number.to_be_bytes()].concat();
    let mut properties = vec![string("distance"), long(flight.distance)];
    for (name, text) in [("carrier", &flight.carrier), ("origin", &flight.origin), ("dest", &flight.dest)] {
        properties.extend([string(name), string(text)]);
    }
    properties.extend(flight.dep_delay.into_iter().flat_map(|delay| [string("dep_delay"), long(delay)]));
    let body = variable(BINARY, &flight.payload(number));
    [described(APPLICATION_PROPERTIES, &compound(MAP, &properties)), described(DATA, &body)].concat()
}

fn described(descriptor: u8, value: &[u8]) -> Vec<u8> {
    [&[0, SMALL_ULONG, descriptor], value].concat()
}

fn compound(constructor: u8, items: &[Vec<u8>]) -> Vec<u8> {
    let bytes = items.concat();
    [&[constructor][..], &(bytes.len() as u32 + 4).to_be_bytes(), &(items.len() as u32).to_be_bytes(), &bytes].concat()
}

fn variable(constructor: u8, bytes: &[u8]) -> Vec<u8> {
    match u8::try_from(bytes.len()) {
        Ok(length) => [&[constructor, length], bytes].concat(),
        Err(_) => [&[constructor + 0x10][..], &(bytes.len() as u32).to_be_bytes(), bytes].concat(),
    }
}

fn string(text: &str) -> Vec<u8> {
    variable(STRING, text.as_bytes())
}

fn symbol(text: &str) -> Vec<u8> {
    variable(SYMBOL, text.as_bytes())
}

fn uint(number: u32) -> Vec<u8> {
    [&[UINT][..], &number.to_be_bytes()].concat()
}
