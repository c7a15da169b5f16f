//! A device that keeps MQTT's client state across its connections, and records what it sends and receives.

use enroute_testkit::Random;
use enroute_testkit::mqtt::{Client, Kind, Message, Packet};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

/// The packet id of the message that reports a device as online. Data has lower ones.
const ONLINE_ID: u16 = 0xfffe;
/// A device reconnects after one in this many of its packets, and of its idle moments while it has messages to send.
const RECONNECT_ODDS: u64 = 12;

/// The orders for all devices.
#[derive(Default)]
pub(super) struct Orders {
    /// The number of messages that each device is to have published.
    pub(super) messages: AtomicU64,
    pub(super) is_over: AtomicBool,
}

/// The observations of one device.
#[derive(Default)]
pub(super) struct Record {
    pub(super) connections: u64,
    /// Whether the current connection has reported the device as online, and the session has its subscription.
    pub(super) is_online: bool,
    /// The number of its messages that are acknowledged. Those with even numbers have QoS 2, the others QoS 1.
    pub(super) published: u64,
    /// The number of times that the application was given each message of the previous device.
    pub(super) received: BTreeMap<u64, u64>,
    pub(super) lost_sessions: u64,
}

pub(super) struct Device<'a> {
    pub(super) index: usize,
    /// The device that gets its messages. Without one it has a clean session, and only reports its status.
    pub(super) recipient: Option<usize>,
    pub(super) orders: &'a Orders,
    pub(super) record: &'a Mutex<Record>,
}

/// The client's half of the session.
#[derive(Default)]
struct Session {
    is_subscribed: bool,
    /// The number of the message in flight, which is its packet id, and whether the broker has sent PUBREC for it.
    sending: Option<(u16, bool)>,
    /// The packet ids of received QoS 2 messages that the broker has not released.
    unreleased: BTreeSet<u16>,
}

impl Device<'_> {
    fn record(&self) -> std::sync::MutexGuard<'_, Record> {
        self.record.lock().expect("no device has panicked")
    }

    pub(super) fn run(&self, port: u16, mut random: Random) {
        let (mut session, mut half_open) = (Session::default(), None);
        let (name, status) = (format!("device-{}", self.index), format!("status/{}", self.index));
        while !self.orders.is_over.load(SeqCst) {
            let opened = super::open(port, &name, self.recipient.is_none(), Some((&status, "offline")));
            let Ok(mut connection) = opened else { continue };
            let is_voluntary = self.converse(&mut connection, &mut session, &mut random).is_ok();
            self.record().is_online = false;
            match random.below(3) {
                0 if is_voluntary => drop(connection.send(Kind::Disconnect, &[])),
                // The broker does not notice that the device has left this connection.
                1 if is_voluntary => drop(half_open.replace(connection)),
                _ => {}
            }
        }
    }

    /// Uses a connection until it fails, or until the device decides to leave it.
    fn converse(&self, connection: &mut Client, session: &mut Session, random: &mut Random) -> io::Result<()> {
        let (mut is_accepted, mut has_reported) = (false, false);
        while !self.orders.is_over.load(SeqCst) {
            if let Some(packet) = connection.poll()? {
                match packet.kind {
                    Kind::ConnAck if packet.body[1] != 0 => return Err(io::ErrorKind::Other.into()),
                    Kind::ConnAck => {
                        is_accepted = true;
                        self.resume(connection, session, packet.body[0] == 1)?;
                    }
                    Kind::SubAck => session.is_subscribed = true,
                    Kind::PubAck if packet.id()? == ONLINE_ID => has_reported = true,
                    _ => self.on_packet(&packet, connection, session)?,
                }
            }
            let number = {
                let mut record = self.record();
                record.is_online = has_reported && (session.is_subscribed || self.recipient.is_none());
                record.published + 1
            };
            if !is_accepted || number > self.orders.messages.load(SeqCst) {
                continue;
            }
            if random.below(RECONNECT_ODDS) == 0 {
                break;
            }
            match self.recipient {
                Some(_) if session.sending.is_none() => {
                    session.sending = Some((number as u16, false));
                    self.send_data(connection, number as u16, false)?;
                }
                Some(_) => {}
                // It soon keeps still, so that no later report can hide a stale will.
                None => self.record().published += 1,
            }
        }
        Ok(())
    }

    fn send_data(&self, connection: &mut Client, id: u16, dup: bool) -> io::Result<()> {
        let topic = format!("data/{}", self.recipient.expect("only a device with a recipient sends data"));
        connection.send_message(&Message { qos: 2 - (id % 2) as u8, id, dup, ..Message::new(&topic, &id.to_string()) })
    }

    fn resume(&self, connection: &mut Client, session: &Session, is_present: bool) -> io::Result<()> {
        let payload = {
            let mut record = self.record();
            record.connections += 1;
            record.lost_sessions += u64::from(session.is_subscribed && !is_present);
            format!("online {}", record.connections)
        };
        match session.sending {
            Some((id, false)) => self.send_data(connection, id, true)?,
            Some((id, true)) => connection.send_ack(Kind::PubRel, id)?,
            None => {}
        }
        if self.recipient.is_some() && !session.is_subscribed {
            connection.send_subscribe(&format!("data/{}", self.index), 2, &[])?;
        }
        let topic = format!("status/{}", self.index);
        connection.send_message(&Message { qos: 1, id: ONLINE_ID, retain: true, ..Message::new(&topic, &payload) })
    }

    fn on_packet(&self, packet: &Packet, connection: &mut Client, session: &mut Session) -> io::Result<()> {
        let id = packet.id().expect("a valid packet");
        match packet.kind {
            Kind::Publish => {
                let message = packet.message()?;
                if message.qos < 2 || session.unreleased.insert(id) {
                    *self.record().received.entry(message.text().parse().expect("a number")).or_default() += 1;
                }
            }
            Kind::PubRel => _ = session.unreleased.remove(&id),
            Kind::PubRec => {
                if let Some((_, is_received)) = session.sending.as_mut().filter(|(sent, _)| *sent == id) {
                    *is_received = true;
                }
            }
            Kind::PubAck | Kind::PubComp => {
                if session.sending.take_if(|(sent, _)| *sent == id).is_some() {
                    self.record().published += 1;
                }
            }
            _ => panic!("device {} got {packet:?}", self.index),
        }
        packet.response().map_or(Ok(()), |response| connection.send_ack(response, id))
    }
}
