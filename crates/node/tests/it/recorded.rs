//! Replays a recorded client and broker of release 0.1.0 against the current code.
//!
//! `testdata/promised` holds one frame per line: its sender and its bytes. These files must never change.

use crate::raw::{RawPeer, next_frame};
use crate::support::{address, event, filter, listening, within};
use enroute_broker::{BrokerId, Delivery, EventId, Receipt, Reply};
use enroute_filter::Limits;
use enroute_node::{Client, ClientError, Options};
use enroute_wire::{
    BROKER_PROTOCOL, CLIENT_PROTOCOL, Frame, FrameReader, Kind, ServerFrame, ServerHello, ShortText, Traffic,
};
use futures::AsyncWriteExt;
use libp2p::identity::Keypair;
use tokio::io::{AsyncReadExt, AsyncWriteExt as _, DuplexStream, duplex};

const CLIENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/promised/client.txt");
const BROKER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/promised/broker.txt");

/// Makes the calls that the recorded client made.
pub(crate) async fn repeat_recorded_session(client: &Client) {
    within("subscribe", client.subscribe("more", filter("n >= 5"))).await.expect("subscribed");
    within("publish", client.publish(event(7))).await.expect("published");
    within("a delivery", client.next()).await.expect("it wants this event");
    within("withdraw", client.unsubscribe("more")).await.expect("withdrawn");
    within("publish", client.publish(event(8))).await.expect("published");
    within("advertise", client.advertise("less", filter("n < 5"))).await.expect("advertised");
    within("publish", client.publish(event(9))).await.expect_err("it is outside of what is advertised");
    within("withdraw", client.unadvertise("less")).await.expect("withdrawn");
    within("the end", client.close()).await;
}

/// The frames of a recording, grouped into runs from the same sender.
fn recorded(path: &str) -> Vec<(String, Vec<Vec<u8>>)> {
    let text = std::fs::read_to_string(path).expect("a recording");
    let mut turns: Vec<(String, Vec<Vec<u8>>)> = Vec::new();
    for line in text.lines() {
        let (who, bytes) = line.split_once(' ').expect("a name and bytes");
        let byte = |place| u8::from_str_radix(&bytes[place..place + 2], 16).expect("hexadecimal");
        let frame = (0..bytes.len()).step_by(2).map(byte).collect();
        match turns.last_mut().filter(|(last, _)| last == who) {
            Some((_, frames)) => frames.push(frame),
            None => turns.push((who.to_owned(), vec![frame])),
        }
    }
    turns
}

fn frame(traffic: Traffic, bytes: &[u8]) -> Frame {
    let mut reader = FrameReader::new(traffic);
    reader.push(bytes);
    reader.next_frame().expect("it is still understood").expect("a whole frame")
}

/// A broker's frames without the fields that vary between brokers. They are sorted, because their order within a run
/// may vary.
fn normalized_replies(frames: impl IntoIterator<Item = Frame>) -> Vec<String> {
    let nobody = BrokerId(0);
    let id = |id: EventId| EventId { origin: nobody, incarnation: 0, ..id };
    let receipt = |receipt: Receipt| Receipt { id: id(receipt.id), ..receipt };
    let plain = |frame| match ServerFrame::decode(frame).expect("it is still understood") {
        ServerFrame::Hello(ServerHello { version, .. }) => {
            let software = ShortText::clip("");
            ServerFrame::Hello(ServerHello {
                version,
                broker: nobody,
                max_requests: 0,
                limits: Limits::default(),
                software,
            })
        }
        ServerFrame::Reply { request, reply: Reply::Published(it) } => {
            ServerFrame::Reply { request, reply: Reply::Published(receipt(it)) }
        }
        ServerFrame::Receipts { first, count, receipt: it } => {
            ServerFrame::Receipts { first, count, receipt: receipt(it) }
        }
        ServerFrame::Delivery(it) => ServerFrame::Delivery(Delivery { id: id(it.id), ..it }),
        other => other,
    };
    let mut normalized_replies: Vec<String> = frames.into_iter().map(|frame| format!("{:?}", plain(frame))).collect();
    normalized_replies.sort();
    normalized_replies
}

#[tokio::test]
async fn the_recorded_client_is_served() {
    let node = listening().await;
    let mut peer = RawPeer::connect(address(&node)).await;
    let mut stream = peer.open(CLIENT_PROTOCOL, &[]).await;
    let mut reader = FrameReader::new(Traffic::ToClient);
    for (who, frames) in recorded(CLIENT) {
        if who == "client" {
            stream.write_all(&frames.concat()).await.expect("it listens");
            stream.flush().await.expect("it listens");
        } else {
            let mut answers = Vec::new();
            for _ in &frames {
                answers.push(next_frame(&mut stream, &mut reader).await);
            }
            assert_eq!(
                normalized_replies(answers),
                normalized_replies(frames.iter().map(|bytes| frame(Traffic::ToClient, bytes)))
            );
        }
    }
}

#[tokio::test]
async fn the_recorded_broker_serves_the_current_client() {
    let (near, far) = duplex(1 << 16);
    let serving = tokio::spawn(replay_recorded_broker(far));
    let mut near = Some(near);
    let connect = move || std::future::ready(near.take().ok_or(ClientError::Disconnected { reason: "over".into() }));
    let client = within("a session", Client::start(connect, Options::default())).await.expect("it is let in");
    repeat_recorded_session(&client).await;
    within("the end", serving).await.expect("all was as it was then");
}

/// A client's frames without its hello. They are sorted, because their order within a run may vary.
fn normalized_requests(frames: impl IntoIterator<Item = Frame>) -> Vec<String> {
    let beyond_hello = frames.into_iter().filter(|frame| frame.kind != Kind::ClientHello);
    let mut normalized_requests: Vec<String> = beyond_hello.map(|frame| format!("{frame:?}")).collect();
    normalized_requests.sort();
    normalized_requests
}

/// Sends the recorded broker's frames, and checks that the client sends the recorded ones. Only its hello may differ.
async fn replay_recorded_broker(mut stream: DuplexStream) {
    let mut reader = FrameReader::new(Traffic::FromClient);
    for (who, frames) in recorded(CLIENT) {
        if who == "broker" {
            stream.write_all(&frames.concat()).await.expect("it listens");
            continue;
        }
        let mut requests = Vec::new();
        while requests.len() < frames.len() {
            match reader.next_frame().expect("it sends frames") {
                Some(frame) => requests.push(frame),
                None => {
                    let mut chunk = [0; 4096];
                    let count = within("a request", stream.read(&mut chunk)).await.expect("it lives");
                    assert!(count > 0, "it has gone before {frames:?}");
                    reader.push(&chunk[..count]);
                }
            }
        }
        let expected = frames.iter().map(|bytes| frame(Traffic::FromClient, bytes));
        assert_eq!(normalized_requests(requests), normalized_requests(expected));
    }
}

#[tokio::test]
async fn the_recorded_broker_is_refused_because_it_signs_nothing() {
    let node = listening().await;
    let key = Keypair::ed25519_from_bytes([1; 32]).expect("a key");
    let mut peer = RawPeer::connect_as(key, address(&node)).await;
    let hellos = recorded(BROKER);
    let mut control = peer.open(BROKER_PROTOCOL, &hellos[0].1[0]).await;
    let answer = next_frame(&mut control, &mut FrameReader::new(Traffic::Control)).await;
    // The recorded broker supports only version 1.
    assert_eq!(answer.kind, Kind::HelloRefused);
    assert!(String::from_utf8_lossy(&answer.content).contains("signs nothing"), "{answer:?}");
}
