//! Sessions and wills after a restart, a crash and an upgrade.

use super::client::{Client, ack, id, message, persistent, release, subscription, will, with_qos};
use crate::site::Site;
use enroute_client_core::Mode;
use enroute_filter::Event;
use enroute_node::Node;
use enroute_testkit::TempDir;
use rmqtt_codec::types::{Publish, QoS};
use rmqtt_codec::v5::RetainHandling::NoAtSubscribe;
use rmqtt_codec::v5::{Connect, Packet, SubscriptionOptions};
use std::path::{Path, PathBuf};

/// A broker that can be started again on its data.
struct Broker {
    site: Site,
    directory: PathBuf,
}

#[derive(Clone, Copy, Debug)]
enum Stop {
    Shutdown,
    Crash,
}

impl Broker {
    async fn start(directory: PathBuf) -> Broker {
        Broker { site: Site::of(Node::builder().data_dir(&directory), "mqtt = '127.0.0.1:0'").await, directory }
    }

    /// A crash continues with a copy of the data from before the shutdown.
    async fn restart(self, stop: Stop) -> Broker {
        let Broker { site, mut directory } = self;
        if matches!(stop, Stop::Crash) {
            let image = directory.with_extension(format!("{}+", directory.extension().unwrap_or_default().display()));
            copy(&directory, &image);
            directory = image;
        }
        site.gateway.shutdown().await;
        site.node.shutdown().await;
        drop(site);
        Broker::start(directory).await
    }

    async fn resume(&self, client: &str) -> Client {
        let (client, ack) = Client::connect(&self.site, persistent(client)).await;
        assert!(ack.session_present);
        client
    }

    async fn publish(&self, topic: &str, payload: &str) {
        Client::new(&self.site, "").await.publish(message(topic, payload, QoS::AtLeastOnce)).await;
    }
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let kind = entry.file_type().unwrap();
        if kind.is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()));
        } else if let Err(error) = std::fs::copy(entry.path(), to.join(entry.file_name())) {
            // The running broker replaces some files by renaming temporary ones.
            assert!(!kind.is_file() || error.kind() == std::io::ErrorKind::NotFound, "{error}");
        }
    }
}

async fn fresh(name: &str, stop: Stop) -> Broker {
    Broker::start(TempDir::for_test(&format!("mqtt-{name}-{stop:?}")).join("data")).await
}

#[tokio::test]
async fn a_session_resumes_with_its_options_and_its_queue() {
    for stop in [Stop::Shutdown, Stop::Crash] {
        let broker = fresh("resume", stop).await;
        let (mut logger, _) = Client::connect(&broker.site, persistent("logger")).await;
        let options = SubscriptionOptions { no_local: true, ..with_qos(QoS::AtLeastOnce) };
        logger.subscribe_where("plant/#", options, &["value > 1"]).await;
        logger.subscribe("live", with_qos(QoS::AtMostOnce)).await;
        logger.disconnect().await;
        for payload in ["1", "2"] {
            broker.publish("plant/a", payload).await;
        }
        assert_eq!(broker.site.call("POST /v1/topics/plant/b?durable", "", "3").await.status, 200);

        let broker = broker.restart(stop).await;
        let mut logger = broker.resume("logger").await;
        for payload in ["2", "3"] {
            let publish = logger.take().await;
            assert_eq!((publish.qos, &publish.payload[..]), (QoS::AtLeastOnce, payload.as_bytes()), "{stop:?}");
        }
        logger.publish(message("plant/own", "4", QoS::AtLeastOnce)).await;
        broker.publish("live", "5").await;
        assert_eq!(logger.message().await, message("live", "5", QoS::AtMostOnce));

        Client::connect(&broker.site, Connect { clean_start: true, ..persistent("logger") }).await;
        drop(logger);
        broker.publish("plant/a", "6").await;
        let broker = broker.restart(stop).await;
        let mut logger = broker.resume("logger").await;
        logger.subscribe("plant/#", with_qos(QoS::AtLeastOnce)).await;
        broker.publish("plant/a", "7").await;
        assert_eq!(logger.take().await.payload, "7", "a clean start discards the subscriptions");
    }
}

/// The broker crashes after each step of the QoS 2 exchange, in both directions.
#[tokio::test]
async fn qos_2_is_delivered_exactly_once() {
    let broker = fresh("qos2", Stop::Crash).await;
    let (mut reader, _) = Client::connect(&broker.site, persistent("reader")).await;
    reader.subscribe("bill", with_qos(QoS::ExactlyOnce)).await;
    let (mut sender, _) = Client::connect(&broker.site, persistent("sender")).await;
    sender.send(message("bill", "1", QoS::ExactlyOnce)).await;
    assert_eq!(sender.next().await, Packet::PublishReceived(ack(id(1))));
    let first = reader.message().await;
    let packet_id = first.packet_id.unwrap();
    drop((reader, sender));

    let broker = broker.restart(Stop::Crash).await;
    let (mut reader, mut sender) = (broker.resume("reader").await, broker.resume("sender").await);
    sender.send(Publish { dup: true, ..message("bill", "1", QoS::ExactlyOnce) }).await;
    assert_eq!(sender.next().await, Packet::PublishReceived(ack(id(1))));
    sender.send(Packet::PublishRelease(release(id(1)))).await;
    assert_eq!(sender.next().await, Packet::PublishComplete(release(id(1))));
    assert_eq!(reader.message().await, Publish { dup: true, ..first });
    reader.send(Packet::PublishReceived(ack(packet_id))).await;
    assert_eq!(reader.next().await, Packet::PublishRelease(release(packet_id)));
    drop((reader, sender));

    let broker = broker.restart(Stop::Crash).await;
    let (mut reader, mut sender) = (broker.resume("reader").await, broker.resume("sender").await);
    assert_eq!(reader.next().await, Packet::PublishRelease(release(packet_id)));
    reader.send(Packet::PublishComplete(release(packet_id))).await;
    sender.send(message("bill", "2", QoS::ExactlyOnce)).await;
    assert_eq!(reader.message().await.payload, "2", "the released packet id stands for a new message");
}

#[tokio::test]
async fn a_retained_qos_2_message_keeps_its_packet_id() {
    let broker = fresh("pinned", Stop::Crash).await;
    let mut sender = Client::new(&broker.site, "sender").await;
    sender.send(Publish { retain: true, ..message("state", "on", QoS::ExactlyOnce) }).await;
    sender.next().await;
    let (mut reader, _) = Client::connect(&broker.site, persistent("reader")).await;
    reader.subscribe("state", with_qos(QoS::ExactlyOnce)).await;
    let first = reader.message().await;
    drop((reader, sender));
    let broker = broker.restart(Stop::Crash).await;
    assert_eq!(broker.resume("reader").await.message().await, Publish { dup: true, ..first });
}

#[tokio::test]
async fn no_local_applies_to_the_will() {
    for stop in [Stop::Shutdown, Stop::Crash] {
        let broker = fresh("own-will", stop).await;
        let connect = Connect { last_will: Some(will("t", 0)), ..persistent("a") };
        let (mut device, _) = Client::connect(&broker.site, connect).await;
        device.subscribe("t", SubscriptionOptions { no_local: true, ..with_qos(QoS::AtLeastOnce) }).await;
        let closed = tokio::spawn(async move { device.disconnection().await });
        let broker = broker.restart(stop).await;
        closed.await.unwrap();
        let mut device = broker.resume("a").await;
        broker.publish("t", "other").await;
        assert_eq!(device.take().await.payload, "other", "{stop:?}");
    }
}

#[tokio::test]
async fn a_message_does_not_overtake_a_retained_one_that_is_being_stored() {
    let broker = fresh("order", Stop::Shutdown).await;
    let mut client = Client::new(&broker.site, "a").await;
    client.subscribe("t", SubscriptionOptions { retain_handling: NoAtSubscribe, ..with_qos(QoS::AtMostOnce) }).await;
    client.send(Publish { retain: true, ..message("t", "1", QoS::AtMostOnce) }).await;
    client.send(message("t", "2", QoS::AtMostOnce)).await;
    assert_eq!([client.message().await.payload, client.message().await.payload], ["1", "2"]);
}

#[tokio::test]
async fn the_will_of_a_connected_client_is_published() {
    for stop in [Stop::Shutdown, Stop::Crash] {
        let broker = fresh("will", stop).await;
        let (mut watcher, _) = Client::connect(&broker.site, persistent("watcher")).await;
        watcher.subscribe("state/+", with_qos(QoS::AtLeastOnce)).await;
        watcher.disconnect().await;
        let device = |name: &str| {
            let last_will = Some(will(&format!("state/{name}"), 0));
            Connect { last_will, clean_start: true, ..Connect::default() }.client_id(name.to_owned())
        };
        Client::connect(&broker.site, device("polite")).await.0.disconnect().await;
        let (mut plug, _) = Client::connect(&broker.site, device("plug")).await;
        let closed = tokio::spawn(async move { plug.disconnection().await });

        let broker = broker.restart(stop).await;
        assert_eq!(closed.await.unwrap(), 0x8b);
        let mut watcher = broker.resume("watcher").await;
        assert_eq!(watcher.take().await.topic, "state/plug", "{stop:?}");
        broker.publish("state/end", "").await;
        assert_eq!(watcher.take().await.topic, "state/end", "{stop:?}");
    }
}

/// The names and filters are those that release 0.1.1 gave to the durable subscriptions of a session.
#[tokio::test]
async fn sessions_of_the_previous_release_are_converted() {
    let directory = TempDir::for_test("mqtt-migration");
    let long = "x".repeat(300);
    let hashed = "mqtt f7c3a7cb60f319f03c0f744d215314cd03310142ff513ec8dc6bdc1e6e3b3748";
    let node = Node::builder().data_dir(&directory).start().await.unwrap();
    let old = node.client().await.unwrap();
    let exact = "mqtt.qos IS NOT NULL AND topic.l1 = 'a' AND topic.l2 IS NULL";
    let narrowed = "mqtt.qos IS NOT NULL AND topic.l1 NOT PREFIX '$' AND value > 1";
    for (name, filter) in [(r#"mqtt "" "d\"1" "a""#, exact), (r##"mqtt "" "d\"1" "#""##, narrowed), (hashed, exact)] {
        drop(old.consumer(filter.parse().unwrap()).durable(name).await.unwrap());
    }
    for (topic, value) in [("a", 0), ("b", 1), ("b", 2), ("a", 3)] {
        let event = Event::builder().attribute("topic", topic).attribute("topic.l1", topic).attribute("mqtt.qos", 1);
        let event = event.attribute("value", value).payload(value.to_string()).build().unwrap();
        old.publish_as(Mode::Durable, event).await.unwrap();
    }
    drop(old);
    node.shutdown().await;
    drop(node);

    let broker = Broker::start(directory).await.restart(Stop::Shutdown).await;
    // The session may lack subscriptions, so it is not reported as present until the client has subscribed.
    let (mut device, connack) = Client::connect(&broker.site, persistent("d\"1")).await;
    assert!(!connack.session_present);
    broker.publish("b", "1").await;
    Client::new(&broker.site, "").await.send(message("b", "4", QoS::AtMostOnce)).await;
    for payload in ["0", "2", "3", "4"] {
        assert_eq!(device.take().await.payload, payload);
    }
    drop(device);
    let (mut device, connack) = Client::connect(&broker.site, persistent("d\"1")).await;
    assert!(!connack.session_present);
    device.send(subscription("c", with_qos(QoS::AtMostOnce), &[])).await;
    while !matches!(device.next().await, Packet::SubscribeAck(_)) {}
    drop(device);
    broker.resume("d\"1").await;
    let (mut device, _) = Client::connect(&broker.site, persistent(&long)).await;
    device.send(subscription("a", with_qos(QoS::AtLeastOnce), &[])).await;
    let mut payloads = Vec::new();
    for _ in 0..3 {
        if let Packet::Publish(publish) = device.next().await {
            payloads.push(publish.payload);
        }
    }
    assert_eq!(payloads, ["0", "3"]);
    assert_eq!(broker.site.node.client().await.unwrap().list_durable().await.subscriptions, []);
}
