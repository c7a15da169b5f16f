//! HTTP and MQTT clients of a set. They connect to followers, which proxy them to the leader.

use crate::set::{Set, eventually, request};
use crate::support::{DEADLINE, lines};
use enroute_testkit::mqtt::{Client, Connect, Kind, Message};
use std::collections::BTreeSet;
use std::io;

/// Connects to a follower, and also returns whether the session is present.
fn connect(set: &Set, id: &str, is_clean: bool) -> io::Result<(Client, bool)> {
    let mut client = Client::open(&set.addresses[set.follower()].mqtt, DEADLINE)?;
    let is_present = client.connect(&Connect { is_clean, ..Connect::new(id) })?;
    Ok((client, is_present))
}

/// Receives a message of QoS 1 without acknowledging it. Returns its retain flag and its payload.
fn receive(client: &mut Client) -> io::Result<(bool, String)> {
    let packet = client.receive()?;
    let message = packet.message().unwrap();
    assert_eq!(message.qos, 1);
    Ok((message.retain, message.text()))
}

fn publish(set: &Set, message: Message) {
    let answer = eventually("a PUBACK", || {
        let (mut sensor, _) = connect(set, "sensor", true)?;
        sensor.send_message(&Message { qos: 1, id: 1, ..message })?;
        sensor.receive()
    });
    assert_eq!((answer.kind, answer.body), (Kind::PubAck, vec![0, 1]));
}

#[test]
fn mqtt_sessions_and_retained_messages_survive_a_failover() {
    let mut set = Set::start("mqtt");
    eventually("a session", || connect(&set, "printer", false)?.0.subscribe("orders/#", 1));
    publish(&set, Message::new("orders/1", "before"));
    publish(&set, Message { retain: true, ..Message::new("doors/1", "open") });
    set.kill_leader();
    publish(&set, Message::new("orders/2", "after"));

    let backlog = eventually("the session's backlog", || {
        let ((mut printer, is_present), mut payloads) = (connect(&set, "printer", false)?, BTreeSet::new());
        assert!(is_present);
        while !payloads.contains("after") {
            payloads.insert(receive(&mut printer)?.1);
        }
        io::Result::Ok(payloads)
    });
    assert_eq!(backlog, ["after".to_owned(), "before".to_owned()].into());
    let retained = eventually("the retained message", || {
        let (mut screen, _) = connect(&set, "screen", true)?;
        screen.subscribe("doors/+", 1)?;
        receive(&mut screen)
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
