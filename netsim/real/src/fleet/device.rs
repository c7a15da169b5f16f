//! An MQTT 3.1.1 client with a persistent session, which reports to the ledger.

use crate::mqtt::{
    CONNACK, DUP, PUBACK, PUBLISH, RETAIN, SUBACK, SUBSCRIBE, connect, connect_with_token, packet, read_packet, string,
};
use enroute_netsim::fleet::{Ledger, Publication, name};
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::AbortHandle;

/// A connected client. Dropping it closes the connection.
pub(super) struct Device {
    outbox: UnboundedSender<Vec<u8>>,
    last_packet_id: u16,
    task: AbortHandle,
}

impl Device {
    pub(super) fn connect(
        client: usize,
        address: SocketAddr,
        token: Option<String>,
        ledger: Arc<Mutex<Ledger>>,
    ) -> Device {
        let (outbox, packets) = unbounded_channel();
        let connection = Connection { client, token, ledger, outbox: outbox.clone() };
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
    token: Option<String>,
    ledger: Arc<Mutex<Ledger>>,
    outbox: UnboundedSender<Vec<u8>>,
}

impl Connection {
    async fn run(&self, address: SocketAddr, mut packets: UnboundedReceiver<Vec<u8>>) -> io::Result<()> {
        let mut stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let id = name(self.client);
        let hello = self.token.as_ref().map_or_else(|| connect(&id, false), |token| connect_with_token(&id, token));
        stream.write_all(&hello).await?;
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
            let (first, body) = read_packet(&mut reader).await?;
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
                let filter = string(&ledger.subscription(self.client));
                self.outbox.send(packet(SUBSCRIBE, &[&[0, 1], &filter, &[1]])).ok()?;
            }
            (SUBACK, [_, _, 1]) => ledger.subscribed(self.client),
            (PUBACK, [_, _]) => ledger.acknowledged(self.client),
            (PUBLISH, [high, low, rest @ ..]) => {
                let (topic, rest) = rest.split_at_checked(u16::from_be_bytes([*high, *low]).into())?;
                let (packet_id, payload) = rest.split_at_checked(2)?;
                let topic = str::from_utf8(topic).ok()?;
                match first & RETAIN {
                    0 => ledger.delivered(self.client, topic, payload, first & DUP != 0),
                    _ => ledger.delivered_retained(self.client, topic, payload),
                }
                self.outbox.send(packet(PUBACK, &[packet_id])).ok()?;
            }
            _ => return None,
        }
        Some(())
    }
}
