//! Mosquitto's publisher and subscriber, which speak MQTT 3.1.1 and write 64 KiB at a time. QoS 0 is at most once,
//! QoS 1 at least once and QoS 2 exactly once.

use crate::Failure;
use crate::mqtt::{Client, Connect, Kind, Message, Packet, Version};
use crate::role::{Meter, STAMP, Sender, moment_of, serve_subscriber, tell_ready};
use std::sync::Arc;

const TOPIC: &str = "bench/x";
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

fn connect(address: &str) -> Result<Client, Failure> {
    let mut client = Client::open(address, None)?;
    client.connect(&Connect::new(""))?;
    Ok(client)
}

pub(crate) struct Publisher {
    connection: Client,
    /// The last packet received.
    packet: Packet,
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
        let message = Message { qos: quality, ..Message::new(TOPIC, &vec![0; body.max(STAMP)]) }.encode(Version::V3);
        let stamp = message.len() - body.max(STAMP);
        Ok(Publisher { connection, packet: Packet::default(), quality, message, stamp, number: 0, open: 0 })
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
            self.connection.queue(&self.message)?;
        }
        if moments.first().is_some_and(|&moment| moment != 0) {
            self.connection.flush()?;
        }
        // A QoS 2 message is delivered only after PUBREL. Mosquitto is slower when more of them are in flight.
        if self.quality == 2 {
            self.wait(0)?;
        }
        Ok(())
    }

    /// Waits until at most `open` messages are unacknowledged.
    fn wait(&mut self, open: usize) -> std::io::Result<()> {
        let last = if self.quality == 1 { Kind::PubAck } else { Kind::PubComp };
        while self.open > open {
            self.connection.receive_and_acknowledge(&mut self.packet)?;
            self.open -= usize::from(self.packet.kind == last);
        }
        Ok(())
    }
}

impl Sender for Publisher {
    fn send(&mut self, moments: &[u64]) {
        self.write(moments).expect("the connection lives");
    }

    fn finish(&mut self) {
        let ping = self.wait(0).and_then(|()| self.connection.send(Kind::PingReq, &[]));
        ping.and_then(|()| self.connection.expect(Kind::PingResp)).expect("the connection lives");
    }
}

pub(crate) fn subscribe(system: &str, address: &str, connections: usize) -> Result<(), Failure> {
    let meter = Arc::new(Meter::default());
    for _ in 0..connections {
        let (mut connection, quality) = (connect(address)?, quality(system));
        connection.subscribe(TOPIC, quality)?;
        let counting = Arc::clone(&meter);
        std::thread::spawn(move || {
            let mut packet = Packet::default();
            while connection.receive_and_acknowledge(&mut packet).is_ok() {
                if packet.kind == Kind::Publish
                    && let Ok(message) = packet.message()
                {
                    counting.take(&[moment_of(message.payload)]);
                }
            }
        });
    }
    tell_ready("");
    serve_subscriber(&meter);
    Ok(())
}
