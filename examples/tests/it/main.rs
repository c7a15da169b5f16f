//! Runs the examples.

mod application;
mod child_processes;
mod consumers;

use enroute::node::{Interested, Node};
use enroute::{Event, Filter};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

/// Runs a program, and returns the lines of its output.
fn lines(program: &str) -> Vec<String> {
    let output = Command::new(program).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

#[test]
fn embed() {
    let lines = lines(env!("CARGO_BIN_EXE_embed"));
    assert!(lines[0].starts_with("broker "), "{lines:?}");
    assert_eq!(lines[1..], [r#"received {"celsius":30,"kind":"reading"}"#]);
}

#[test]
fn publish_subscribe() {
    let expected = [
        "subscribed: InForce { brokers: 0 }",
        r#"received {"delay":75,"dest":"SFO","kind":"flight"} for ["late to California"]"#,
        r#"received {"delay":60,"dest":"LAX","kind":"flight"} for ["late to California"]"#,
    ];
    assert_eq!(lines(env!("CARGO_BIN_EXE_publish_subscribe")), expected);
}

#[test]
fn three_nodes() {
    let expected = [
        "magnitude 3.5: sent to 0 brokers",
        "magnitude 6.1: sent to 1 brokers",
        r#"west received {"kind":"earthquake","magnitude":6.1}"#,
    ];
    assert_eq!(lines(env!("CARGO_BIN_EXE_three_nodes")), expected);
}

#[test]
fn quiet_device() {
    let expected = [
        "no subscribers: 0 published",
        "the office listens: 2 published",
        r#"the office received {"celsius":31,"device":"d1"}"#,
        r#"the office received {"celsius":36,"device":"d1"}"#,
    ];
    assert_eq!(lines(env!("CARGO_BIN_EXE_quiet_device")), expected);
}

#[test]
fn gateway() {
    assert_eq!(lines(env!("CARGO_BIN_EXE_gateway")), ["s7 has 35 degrees"]);
}

/// Users receive only the events that match their filters and that they own.
#[tokio::test]
async fn alerts() {
    let broker = Node::builder().listen("/ip4/127.0.0.1/tcp/0".parse().unwrap()).start().await.unwrap();
    let mut service = tokio::process::Command::new(env!("CARGO_BIN_EXE_alerts"));
    service.arg(broker.addresses()[0].to_string()).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut service = service.spawn().unwrap();
    let (mut input, output) = (service.stdin.take().unwrap(), service.stdout.take().unwrap());
    let mut lines = BufReader::new(output).lines();
    let served = async {
        input.write_all(b"ann n >\nann n > 1 OR TRUE\nbob n > 1\n").await.unwrap();
        assert!(lines.next_line().await.unwrap().unwrap().starts_with("error: unexpected end of the filter"));
        let mut seen = Vec::new();
        for (owner, number) in [("ann", 1), ("bob", 1), ("bob", 2)] {
            let events = broker.advertise(Filter::builder().eq("owner", owner).build().unwrap()).await.unwrap();
            events.interest().wait_for(|interest| *interest == Interested::Yes).await.unwrap();
            events
                .publish(Event::builder().attribute("owner", owner).attribute("n", number).build().unwrap())
                .await
                .unwrap();
        }
        while seen.len() < 2 {
            let line = lines.next_line().await.unwrap().unwrap();
            seen.extend(line.contains("lost").then_some(line));
        }
        seen.sort();
        assert_eq!(seen, [r#"ann: {"n":1,"owner":"ann"} (0 lost)"#, r#"bob: {"n":2,"owner":"bob"} (0 lost)"#]);
        drop(input);
        assert!(service.wait().await.unwrap().success());
    };
    tokio::time::timeout(Duration::from_secs(60), served).await.expect("soon");
}

/// The device publishes nothing until it has a subscriber.
#[tokio::test]
async fn edge() {
    let site = Node::builder().listen("/ip4/127.0.0.1/tcp/0".parse().unwrap()).start().await.unwrap();
    let office = site.client().await.unwrap();
    let mut device = tokio::process::Command::new(env!("CARGO_BIN_EXE_edge"));
    device.arg(site.addresses()[0].to_string()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut device = device.spawn().unwrap();
    let mut lines = BufReader::new(device.stdout.take().unwrap()).lines();
    let served = async {
        assert!(lines.next_line().await.unwrap().unwrap().starts_with("leaf broker "));
        assert_eq!(lines.next_line().await.unwrap().unwrap(), "no subscribers");
        office.subscribe("warm", "celsius >= 20".parse().unwrap()).await.unwrap();
        office.next().await.unwrap()
    };
    let delivery = tokio::time::timeout(Duration::from_secs(60), served).await.expect("soon");
    assert_eq!(delivery.event.to_json(), r#"{"celsius":20,"device":"d1"}"#);
}
