//! The readers that use MQTT.

use super::context::Context;
use super::ledger::Repeat;
use super::plan::Kind;
use super::readers::{Reader, serial_of};
use crate::mqtt::*;
use std::collections::BTreeSet;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// An MQTT connection. Its methods return `None` when it has failed.
pub(super) struct Connection {
    stream: BufReader<TcpStream>,
    has_session: bool,
}

impl Connection {
    pub(super) async fn open(cx: &Context, broker: usize, client_id: &str, is_clean: bool) -> Option<Connection> {
        let mut stream = BufReader::new(TcpStream::connect(cx.gateway(broker)?.mqtt?).await.ok()?);
        stream.write_all(&connect(client_id, is_clean)).await.ok()?;
        let (first, body) = read_packet(&mut stream).await.ok()?;
        let (CONNACK, &[flags, 0]) = (first, &body[..]) else { return None };
        Some(Connection { stream, has_session: flags == 1 })
    }

    pub(super) async fn send(&mut self, first: u8, parts: &[&[u8]]) -> Option<()> {
        self.stream.write_all(&packet(first, parts)).await.ok()
    }

    pub(super) async fn read(&mut self) -> Option<(u8, Vec<u8>)> {
        read_packet(&mut self.stream).await.ok()
    }
}

/// A client's side of its session.
pub(super) struct Session {
    client_id: String,
    qos: u8,
    is_subscribed: bool,
    /// The ids of the QoS 2 messages that await their release.
    unreleased: BTreeSet<[u8; 2]>,
}

impl Session {
    pub(super) fn new(client_id: String, qos: u8) -> Session {
        Session { client_id, qos, is_subscribed: false, unreleased: BTreeSet::new() }
    }

    /// Reads until the connection fails.
    pub(super) async fn read(&mut self, reader: &Reader, broker: usize) -> Option<()> {
        let is_clean = reader.plan.kind == Kind::CleanSession;
        let mut connection = Connection::open(&reader.cx, broker, &self.client_id, is_clean).await?;
        if !connection.has_session {
            self.unreleased.clear();
            if std::mem::take(&mut self.is_subscribed) && !is_clean {
                reader.complain("session", "the broker has lost it");
            }
        }
        if !self.is_subscribed {
            let classes = &reader.plan.classes;
            let share = if reader.plan.kind == Kind::SharedSession { "$share/workers/" } else { "" };
            let level = if classes.len() == 1 { classes.start.to_string() } else { "+".into() };
            connection.send(SUBSCRIBE, &[&[0, 1], &string(&format!("{share}wanted/{level}")), &[self.qos]]).await?;
        }
        loop {
            let (first, body) = connection.read().await?;
            match (first & !DUP, &body[..]) {
                (SUBACK, &[_, _, qos]) if qos == self.qos => {
                    self.is_subscribed = true;
                    reader.confirm();
                }
                (SUBACK, _) => return None,
                (PUBREL, &[high, low]) => {
                    self.unreleased.remove(&[high, low]);
                    connection.send(PUBCOMP, &[&body]).await?;
                }
                (PUBLISH | PUBLISH_QOS_2, [high, low, rest @ ..]) => {
                    let (id, payload) =
                        rest.get(usize::from(u16::from_be_bytes([*high, *low]))..)?.split_first_chunk()?;
                    let answer = self.on_message(reader, first, *id, payload);
                    connection.send(answer, &[id]).await?;
                }
                _ => reader.complain("unwanted", format_args!("the packet {first:#x} {body:x?}")),
            }
        }
    }

    /// Returns the first byte of the acknowledgement.
    fn on_message(&mut self, reader: &Reader, first: u8, id: [u8; 2], payload: &[u8]) -> u8 {
        let serial = serde_json::from_slice(payload).ok().as_ref().and_then(serial_of);
        if first & !DUP == PUBLISH {
            // Another member of a shared subscription gets a repeated message as a new one.
            let may_repeat = first & DUP != 0 || reader.plan.kind == Kind::SharedSession;
            reader.receive(serial, if may_repeat { Repeat::IfUnacknowledged } else { Repeat::Never });
            return PUBACK;
        }
        if self.unreleased.insert(id) {
            reader.receive(serial, Repeat::Never);
        }
        PUBREC
    }
}
