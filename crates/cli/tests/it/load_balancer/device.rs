//! A device that keeps MQTT's client state across its connections, and records what it sends and receives.

use super::client::{CONNACK, Connection, DISCONNECT, Message, PUBACK, PUBCOMP, PUBREC, PUBREL, Packet, SUBACK};
use enroute_testkit::Random;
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
    /// The message in flight, and whether the broker has sent PUBREC for it.
    sending: Option<(Message, bool)>,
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
            let opened = Connection::open(port, &name, self.recipient.is_none(), Some((&status, "offline")));
            let Ok(mut connection) = opened else { continue };
            let is_voluntary = self.converse(&mut connection, &mut session, &mut random).is_ok();
            self.record().is_online = false;
            match random.below(3) {
                0 if is_voluntary => drop(connection.send(DISCONNECT, &[])),
                // The broker does not notice that the device has left this connection.
                1 if is_voluntary => drop(half_open.replace(connection)),
                _ => {}
            }
        }
    }

    /// Uses a connection until it fails, or until the device decides to leave it.
    fn converse(&self, connection: &mut Connection, session: &mut Session, random: &mut Random) -> io::Result<()> {
        let (mut is_accepted, mut has_reported) = (false, false);
        while !self.orders.is_over.load(SeqCst) {
            match connection.poll()? {
                Some(Packet::Other(CONNACK, answer)) if answer & 0xff != 0 => return Err(io::ErrorKind::Other.into()),
                Some(Packet::Other(CONNACK, answer)) => {
                    is_accepted = true;
                    self.resume(connection, session, answer >> 8 == 1)?;
                }
                Some(Packet::Other(SUBACK, _)) => session.is_subscribed = true,
                Some(Packet::Other(PUBACK, ONLINE_ID)) => has_reported = true,
                Some(packet) => self.on_packet(packet, connection, session)?,
                None => {}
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
                Some(recipient) if session.sending.is_none() => {
                    let (topic, payload, id) = (format!("data/{recipient}"), number.to_string(), number as u16);
                    let message = Message { topic, payload, qos: 2 - (number % 2) as u8, id, is_retained: false };
                    connection.publish(&session.sending.insert((message, false)).0, false)?;
                }
                Some(_) => {}
                // It soon keeps still, so that no later report can hide a stale will.
                None => self.record().published += 1,
            }
        }
        Ok(())
    }

    fn resume(&self, connection: &mut Connection, session: &Session, is_present: bool) -> io::Result<()> {
        let payload = {
            let mut record = self.record();
            record.connections += 1;
            record.lost_sessions += u64::from(session.is_subscribed && !is_present);
            format!("online {}", record.connections)
        };
        match &session.sending {
            Some((message, false)) => connection.publish(message, true)?,
            Some((message, true)) => connection.send(PUBREL, &message.id.to_be_bytes())?,
            None => {}
        }
        if self.recipient.is_some() && !session.is_subscribed {
            connection.subscribe(&format!("data/{}", self.index), 2)?;
        }
        let topic = format!("status/{}", self.index);
        connection.publish(&Message { topic, payload, qos: 1, id: ONLINE_ID, is_retained: true }, false)
    }

    fn on_packet(&self, packet: Packet, connection: &mut Connection, session: &mut Session) -> io::Result<()> {
        match packet {
            Packet::Publish(Message { payload, qos, id, .. }) => {
                if qos < 2 || session.unreleased.insert(id) {
                    *self.record().received.entry(payload.parse().expect("a number")).or_default() += 1;
                }
                connection.send(if qos < 2 { PUBACK } else { PUBREC }, &id.to_be_bytes())?;
            }
            Packet::Other(PUBREL, id) => {
                session.unreleased.remove(&id);
                connection.send(PUBCOMP, &id.to_be_bytes())?;
            }
            Packet::Other(PUBREC, id) => {
                if let Some((_, is_received)) = session.sending.as_mut().filter(|(message, _)| message.id == id) {
                    *is_received = true;
                }
                connection.send(PUBREL, &id.to_be_bytes())?;
            }
            Packet::Other(PUBACK | PUBCOMP, id) => {
                if session.sending.take_if(|(message, _)| message.id == id).is_some() {
                    self.record().published += 1;
                }
            }
            Packet::Other(first, _) => panic!("device {} got the packet {first:#x}", self.index),
        }
        Ok(())
    }
}
