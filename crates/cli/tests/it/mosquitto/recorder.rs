//! Performs one client's operations, and records what it receives.

use super::schedule::{Connect, Message, Stall, Subscribe};
use crate::support::DEADLINE;
use enroute_testkit::mqtt::{self, Client, Kind, Packet, Version, take_text, text};
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;

/// The topic of barriers. No topic filter of a schedule matches it.
pub(super) const BARRIER: &str = "barrier";

const MESSAGE_EXPIRY: u8 = 0x02;
const CONTENT_TYPE: u8 = 0x03;
const RESPONSE_TOPIC: u8 = 0x08;
const CORRELATION_DATA: u8 = 0x09;
const SUBSCRIPTION_ID: u8 = 0x0b;
const SESSION_EXPIRY: u8 = 0x11;
const USER_PROPERTY: u8 = 0x26;
/// Nothing with this lifetime in seconds expires during a test.
const LIFETIME: u32 = 86_400;

/// A connection to a server.
pub(super) trait Socket: Read + Write {
    fn close_output(&self) -> io::Result<()>;
}

impl Socket for TcpStream {
    fn close_output(&self) -> io::Result<()> {
        self.shutdown(Shutdown::Write)
    }
}

impl Socket for UnixStream {
    fn close_output(&self) -> io::Result<()> {
        self.shutdown(Shutdown::Write)
    }
}

/// A received PUBLISH.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Received {
    pub(super) topic: String,
    pub(super) payload: String,
    pub(super) qos: u8,
    pub(super) retain: bool,
    pub(super) dup: bool,
    pub(super) subscription_ids: BTreeSet<u8>,
    /// The other properties, ordered by their ids. User properties keep their order.
    pub(super) properties: Vec<(u8, String)>,
}

/// Everything that a client has seen since it was last asked.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    /// The results of its own requests.
    pub(super) answers: Vec<String>,
    pub(super) messages: Vec<Received>,
    /// Whether the server has continued a QoS 2 exchange of an earlier connection.
    pub(super) has_resumed_release: bool,
}

pub(super) struct Recorder {
    client: Client<Box<dyn Socket>>,
    last_id: u16,
    /// The QoS 2 messages whose PUBREL has not arrived.
    unreleased: BTreeSet<u16>,
    last_barrier: String,
    pub(super) stall: Option<Stall>,
    pub(super) seen: Seen,
}

fn message_properties(message: &Message) -> Vec<u8> {
    if !message.has_properties {
        return Vec::new();
    }
    let user = |value| [vec![USER_PROPERTY], text("name"), text(value)].concat();
    let texts = [(CONTENT_TYPE, "text/plain"), (RESPONSE_TOPIC, "reply/here"), (CORRELATION_DATA, &message.payload)];
    let texts = texts.map(|(id, value)| [vec![id], text(value)].concat()).concat();
    [&texts[..], &user("z"), &user("a"), &[MESSAGE_EXPIRY], &LIFETIME.to_be_bytes()].concat()
}

fn with_properties<'a>(message: &'a Message, properties: &'a [u8]) -> mqtt::Message<'a> {
    let Message { topic, ref payload, qos, retain, .. } = *message;
    mqtt::Message { qos, retain, properties, ..mqtt::Message::new(topic, payload) }
}

impl Recorder {
    pub(super) fn connect(socket: Box<dyn Socket>, id: &str, is_v5: bool, connect: &Connect) -> io::Result<Recorder> {
        let mut client = Client::new(socket, if is_v5 { Version::V5 } else { Version::V3 });
        let expiry = [&[SESSION_EXPIRY][..], &(u32::from(connect.is_persistent) * LIFETIME).to_be_bytes()].concat();
        let will_properties = connect.will.as_ref().map(message_properties).unwrap_or_default();
        let will = connect.will.as_ref().map(|will| with_properties(will, &will_properties));
        let request = mqtt::Connect { is_clean: connect.is_clean, will, properties: &expiry, ..mqtt::Connect::new(id) };
        let is_present = client.connect(&request)?;
        let (unreleased, last_barrier, seen) = Default::default();
        let mut recorder = Recorder { client, last_id: 0, unreleased, last_barrier, stall: None, seen };
        recorder.seen.answers.push(format!("CONNACK, session present {}", u8::from(is_present)));
        recorder.client.send_subscribe(BARRIER, 1, &[])?;
        recorder.expect(Kind::SubAck)?;
        Ok(recorder)
    }

    fn record_reason_codes(&mut self, kind: Kind) -> io::Result<()> {
        let answer = self.expect(kind)?;
        self.seen.answers.push(format!("{kind:?} {:?}", answer.reason_codes()?));
        Ok(())
    }

    pub(super) fn subscribe(&mut self, subscribe: &Subscribe) -> io::Result<()> {
        let Subscribe { pattern, qos, no_local, retain_as_published, retain_handling, id } = *subscribe;
        let options = u8::from(no_local) << 2 | u8::from(retain_as_published) << 3 | retain_handling << 4;
        let properties = id.map(|id| vec![SUBSCRIPTION_ID, id]).unwrap_or_default();
        self.client.send_subscribe(pattern, qos | options, &properties)?;
        self.record_reason_codes(Kind::SubAck)
    }

    pub(super) fn unsubscribe(&mut self, pattern: &str) -> io::Result<()> {
        self.client.send_unsubscribe(pattern)?;
        self.record_reason_codes(Kind::UnsubAck)
    }

    /// Publishes a message and completes its exchange. With `repeats`, a QoS 2 message is sent again before PUBREL.
    pub(super) fn publish(&mut self, message: &Message, repeats: bool) -> io::Result<()> {
        self.last_id += 1;
        let properties = message_properties(message);
        let message = mqtt::Message { id: self.last_id, ..with_properties(message, &properties) };
        self.client.send_message(&message)?;
        if message.qos == 0 {
            return Ok(());
        }
        let answer = self.expect(if message.qos == 1 { Kind::PubAck } else { Kind::PubRec })?;
        // A server may or may not say that there are no matching subscribers, which is code 0x10.
        if let Some(code @ 0x80..) = answer.body.get(2) {
            self.seen.answers.push(format!("refused with {code}"));
        } else if message.qos == 2 {
            if repeats {
                self.client.send_message(&mqtt::Message { dup: true, ..message })?;
                self.expect(Kind::PubRec)?;
            }
            self.client.send_ack(Kind::PubRel, message.id)?;
            self.expect(Kind::PubComp)?;
        }
        Ok(())
    }

    /// Sends DISCONNECT. An MQTT 5 client can ask for its will to be published.
    pub(super) fn disconnect(&mut self, with_will: bool) -> io::Result<()> {
        self.client.send(Kind::Disconnect, if with_will { &[0x04, 0] } else { &[] })?;
        self.drop_connection()
    }

    /// Ends the connection without DISCONNECT, and waits until the server has noticed.
    pub(super) fn drop_connection(&mut self) -> io::Result<()> {
        // The server may have closed it already.
        let _ = self.client.socket().close_output();
        self.wait_until_closed()
    }

    /// Discards the input until the server closes the connection.
    pub(super) fn wait_until_closed(&mut self) -> io::Result<()> {
        self.client.wait_until_closed()
    }

    pub(super) fn wait_for_message(&mut self, payload: &str) -> io::Result<()> {
        self.receive_until(|client| client.seen.messages.iter().any(|message| message.payload == payload))
    }

    /// Waits for a barrier, completes the open exchanges, and waits until the server has read the acknowledgements.
    pub(super) fn pass_barrier(&mut self, barrier: &str) -> io::Result<()> {
        self.receive_until(|client| client.last_barrier == barrier && client.unreleased.is_empty())?;
        self.client.send(Kind::PingReq, &[])?;
        self.expect(Kind::PingResp).map(drop)
    }

    fn receive_until(&mut self, is_done: impl Fn(&Recorder) -> bool) -> io::Result<()> {
        while !is_done(self) {
            if let Some(packet) = self.receive()? {
                return Err(io::Error::other(format!("unexpected packet {packet:x?}")));
            }
        }
        Ok(())
    }

    fn expect(&mut self, kind: Kind) -> io::Result<Packet> {
        loop {
            if let Some(packet) = self.receive()? {
                return packet.require(kind);
            }
        }
    }

    /// Reads one packet. Returns it unless it belongs to the delivery of a message.
    fn receive(&mut self) -> io::Result<Option<Packet>> {
        let Some(packet) = self.client.poll()? else {
            return Err(io::Error::other(format!("no packet for {DEADLINE:?}; seen {:?}", self.seen)));
        };
        match packet.kind {
            Kind::Publish => self.on_publish(packet.message()?)?,
            Kind::PubRel => {
                self.seen.has_resumed_release |= !self.unreleased.remove(&packet.id()?);
                if self.stall.is_none() {
                    self.client.send_ack(Kind::PubComp, packet.id()?)?;
                }
            }
            _ => return Ok(Some(packet)),
        }
        Ok(None)
    }

    fn on_publish(&mut self, publish: mqtt::Message) -> io::Result<()> {
        let mqtt::Message { topic, qos, id, retain, dup, .. } = publish;
        let mut message =
            Received { topic: topic.to_owned(), payload: publish.text(), qos, retain, dup, ..Received::default() };
        message.read_properties(publish.properties)?;
        let is_acknowledged = message.topic == BARRIER || self.stall != Some(Stall::Acknowledgements);
        if is_acknowledged && qos == 1 {
            self.client.send_ack(Kind::PubAck, id)?;
        } else if is_acknowledged && qos == 2 {
            self.unreleased.insert(id);
            self.client.send_ack(Kind::PubRec, id)?;
        }
        match message.topic == BARRIER {
            true => self.last_barrier = message.payload,
            false => self.seen.messages.push(message),
        }
        Ok(())
    }
}

impl Received {
    fn read_properties(&mut self, mut properties: &[u8]) -> io::Result<()> {
        let string = |bytes: &mut &[u8]| take_text(bytes).expect("a valid string").to_owned();
        while let Some(&id) = properties.split_off_first() {
            let value = match id {
                SUBSCRIPTION_ID => {
                    self.subscription_ids.extend(properties.split_off_first());
                    continue;
                }
                // The remaining lifetime depends on the time.
                MESSAGE_EXPIRY => properties.read_exact(&mut [0; 4]).map(|()| "expires".to_owned())?,
                USER_PROPERTY => format!("{}={}", string(&mut properties), string(&mut properties)),
                CONTENT_TYPE | RESPONSE_TOPIC | CORRELATION_DATA => string(&mut properties),
                _ => return Err(io::Error::other(format!("unexpected property {id:#x}"))),
            };
            self.properties.push((id, value));
        }
        self.properties.sort_by_key(|(id, _)| *id);
        Ok(())
    }
}
