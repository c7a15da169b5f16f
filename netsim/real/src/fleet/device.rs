//! An MQTT 3.1.1 client with a persistent session, which reports to the ledger.

use enroute_netsim::fleet::{Ledger, Publication, name, subscription};
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::AbortHandle;

/// The first bytes of packets. PUBLISH has QoS 1.
const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x32;
const PUBACK: u8 = 0x40;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;
const RETAIN: u8 = 0x01;
const DUP: u8 = 0x08;

/// A connected client. Dropping it closes the connection.
pub(super) struct Device {
    outbox: UnboundedSender<Vec<u8>>,
    last_packet_id: u16,
    task: AbortHandle,
}

impl Device {
    pub(super) fn connect(client: usize, address: SocketAddr, ledger: Arc<Mutex<Ledger>>) -> Device {
        let (outbox, packets) = unbounded_channel();
        let connection = Connection { client, ledger, outbox: outbox.clone() };
        let task = tokio::spawn(async move {
            if let Err(error) = connection.run(address, packets).await {
                connection.ledger.lock().complain(client, format!("lost its MQTT connection: {error}"));
            }
        });
        Device { outbox, last_packet_id: 0, task: task.abort_handle() }
    }

    pub(super) fn publish(&mut self, message: &Publication) {
        self.last_packet_id = self.last_packet_id % u16::MAX + 1;
        let first = if message.is_retained { PUBLISH | RETAIN } else { PUBLISH };
        let parts = [&string(&message.topic)[..], &self.last_packet_id.to_be_bytes(), message.payload.as_bytes()];
        // The task has reported why it ended.
        let _ = self.outbox.send(packet(first, &parts));
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Connection {
    client: usize,
    ledger: Arc<Mutex<Ledger>>,
    outbox: UnboundedSender<Vec<u8>>,
}

impl Connection {
    async fn run(&self, address: SocketAddr, mut packets: UnboundedReceiver<Vec<u8>>) -> io::Result<()> {
        let mut stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        // Protocol level 4, no clean session, and no keep-alive.
        stream.write_all(&packet(CONNECT, &[&string("MQTT"), &[4, 0, 0, 0], &string(&name(self.client))])).await?;
        let (reader, mut writer) = stream.split();
        let writing = async {
            while let Some(packet) = packets.recv().await {
                writer.write_all(&packet).await?;
            }
            Ok(())
        };
        tokio::select! {
            result = self.read(BufReader::new(reader)) => result,
            result = writing => result,
        }
    }

    async fn read(&self, mut reader: impl AsyncRead + Unpin) -> io::Result<()> {
        loop {
            let (first, mut length) = (reader.read_u8().await?, 0);
            for shift in [0, 7, 14, 21] {
                let byte = reader.read_u8().await?;
                length |= usize::from(byte & 0x7f) << shift;
                if byte < 0x80 {
                    break;
                }
            }
            let mut body = vec![0; length];
            reader.read_exact(&mut body).await?;
            self.handle(first, &body)
                .ok_or_else(|| io::Error::other(format!("unexpected packet {first:#x} {body:x?}")))?;
        }
    }

    /// Returns `None` for a refusal or an invalid packet.
    fn handle(&self, first: u8, body: &[u8]) -> Option<()> {
        let mut ledger = self.ledger.lock();
        match (first & !(RETAIN | DUP), body) {
            (CONNACK, [1, 0]) => ledger.connected(self.client, true),
            (CONNACK, [0, 0]) => {
                ledger.connected(self.client, false);
                self.outbox.send(packet(SUBSCRIBE, &[&[0, 1], &string(&subscription(self.client)), &[1]])).ok()?;
            }
            (SUBACK, [_, _, 1]) => ledger.subscribed(self.client),
            (PUBACK, [_, _]) => ledger.acknowledged(self.client),
            (PUBLISH, [high, low, rest @ ..]) => {
                let (topic, rest) = rest.split_at_checked(u16::from_be_bytes([*high, *low]).into())?;
                let (packet_id, payload) = rest.split_at_checked(2)?;
                if first & RETAIN == 0 {
                    ledger.delivered(self.client, str::from_utf8(topic).ok()?, payload, first & DUP != 0);
                }
                self.outbox.send(packet(PUBACK, &[packet_id])).ok()?;
            }
            _ => return None,
        }
        Some(())
    }
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn packet(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let (mut packet, mut length) = (vec![first], body.len());
    while length >= 0x80 {
        packet.push(length as u8 | 0x80);
        length >>= 7;
    }
    packet.push(length as u8);
    packet.extend(body);
    packet
}
