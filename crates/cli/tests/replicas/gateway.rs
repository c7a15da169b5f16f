//! HTTP and MQTT clients of a set. They connect to followers, which proxy them to the leader.

use crate::set::{Set, eventually, request};
use crate::support::{DEADLINE, lines};
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::TcpStream;

const CONNECT: u8 = 0x10;
const PUBLISH_QOS_1: u8 = 0x32;
const RETAIN: u8 = 0x01;
const SUBSCRIBE: u8 = 0x82;

/// An MQTT 3.1.1 client for short packets.
#[derive(Debug)]
struct Device {
    stream: TcpStream,
    is_session_present: bool,
}

fn text(text: &str) -> Vec<u8> {
    [&[0, text.len() as u8], text.as_bytes()].concat()
}

impl Device {
    fn connect(set: &Set, id: &str, is_clean: bool) -> io::Result<Device> {
        let stream = TcpStream::connect(&set.addresses[set.follower()].mqtt)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        let mut device = Device { stream, is_session_present: false };
        match device.exchange(CONNECT, &[text("MQTT"), vec![4, u8::from(is_clean) << 1, 0, 0], text(id)].concat())?[..]
        {
            [flags, 0] => Ok(Device { is_session_present: flags == 1, ..device }),
            ref refusal => Err(io::Error::other(format!("CONNACK {refusal:?}"))),
        }
    }

    /// Sends a packet, and returns the body of the next one.
    fn exchange(&mut self, header: u8, body: &[u8]) -> io::Result<Vec<u8>> {
        self.stream.write_all(&[&[header, body.len() as u8], body].concat())?;
        self.receive().map(|(_, body)| body)
    }

    fn receive(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let mut head = [0; 2];
        self.stream.read_exact(&mut head)?;
        let mut body = vec![0; head[1].into()];
        self.stream.read_exact(&mut body).map(|()| (head[0], body))
    }

    fn subscribe(&mut self, topic: &str) -> io::Result<()> {
        let suback = self.exchange(SUBSCRIBE, &[vec![0, 1], text(topic), vec![1]].concat())?;
        if suback == [0, 1, 1] { Ok(()) } else { Err(io::Error::other(format!("SUBACK {suback:?}"))) }
    }

    /// Receives a message of QoS 1 without acknowledging it. Returns its retain flag and its payload.
    fn message(&mut self) -> io::Result<(bool, String)> {
        let (header, body) = self.receive()?;
        assert_eq!(header & 0xf6, PUBLISH_QOS_1);
        Ok((header & RETAIN != 0, String::from_utf8_lossy(&body[usize::from(body[1]) + 4..]).into_owned()))
    }
}

fn publish(set: &Set, flags: u8, topic: &str, payload: &str) {
    let body = [&text(topic)[..], &[0, 1], payload.as_bytes()].concat();
    let puback =
        eventually("a PUBACK", || Device::connect(set, "sensor", true)?.exchange(PUBLISH_QOS_1 | flags, &body));
    assert_eq!(puback, [0, 1]);
}

#[test]
fn mqtt_sessions_and_retained_messages_survive_a_failover() {
    let mut set = Set::start("mqtt");
    eventually("a session", || Device::connect(&set, "printer", false)?.subscribe("orders/#"));
    publish(&set, 0, "orders/1", "before");
    publish(&set, RETAIN, "doors/1", "open");
    set.kill_leader();
    publish(&set, 0, "orders/2", "after");

    let backlog = eventually("the session's backlog", || {
        let (mut printer, mut payloads) = (Device::connect(&set, "printer", false)?, BTreeSet::new());
        assert!(printer.is_session_present);
        while !payloads.contains("after") {
            payloads.insert(printer.message()?.1);
        }
        io::Result::Ok(payloads)
    });
    assert_eq!(backlog, ["after".to_owned(), "before".to_owned()].into());
    let retained = eventually("the retained message", || {
        let mut screen = Device::connect(&set, "screen", true)?;
        screen.subscribe("doors/+")?;
        screen.message()
    });
    assert_eq!(retained, (true, "open".to_owned()));
}

#[test]
fn an_http_post_with_an_idempotency_key_is_stored_once_across_a_failover() {
    let mut set = Set::start("http");
    set.run_until_success(&["durable", "create", "orders", "n > 0"], "");
    let post = |set: &Set, n: u32| {
        let header = format!("idempotency-key: order-{n}\r\n");
        eventually("an accepted post", || {
            match request(&set.addresses[set.follower()].http, "POST /v1/events", &header, &lines([n])) {
                Ok((200, _)) => Ok(()),
                response => Err(response),
            }
        });
    };
    post(&set, 1);
    set.kill_leader();
    post(&set, 1);
    post(&set, 2);
    assert_eq!(set.run_until_success(&["durable", "peek", "orders", "--count", "9"], "").stdout, lines(1..=2));
}
