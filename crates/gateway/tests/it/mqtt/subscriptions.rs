//! Subscription filters, options and permissions.

use super::client::{Client, id, message, subscription, with_qos};
use crate::site::{Site, user};
use rmqtt_codec::types::QoS;
use rmqtt_codec::v5::{Connect, ConnectAckReason, Packet, Subscribe, SubscriptionOptions};
use std::num::NonZeroU32;

#[tokio::test]
async fn where_property_narrows_a_subscription() {
    let site = Site::mqtt("").await;
    let mut client = Client::new(&site, "a").await;
    let options = with_qos(QoS::AtMostOnce);
    assert_eq!(client.subscribe_where("site7/+/temp", options, &["value > 30"]).await, (vec![0], String::new()));
    for (topic, payload) in [("site7/a/temp", "29"), ("site8/a/temp", "31"), ("site7/b/temp", "32")] {
        client.send(message(topic, payload, QoS::AtMostOnce)).await;
    }
    assert_eq!(client.message().await.payload, "32");
    let (status, reason) = client.subscribe_where("a", options, &["value >"]).await;
    assert!(status == [0x83] && reason.contains("$where"), "{status:?} {reason}");
    assert_eq!(client.subscribe("a/#/b", options).await, [0x8f]);
    for wrong in ["$share/a", "$share/+/a", "$share/a/", ""] {
        assert_eq!(client.subscribe(wrong, options).await, [0x8f], "{wrong}");
    }
}

/// Clients dispatch messages by their subscription identifier.
#[tokio::test]
async fn one_copy_per_subscription_identifier_and_view() {
    let site = Site::mqtt("[[views]]\ntopic = 'hot'\nfilter = 'value > 30'").await;
    let mut client = Client::new(&site, "a").await;
    let subscriptions = [("rooms/#", 1), ("rooms/+", 1), ("rooms/a", 2), ("#", 0), ("+/a", 0), ("hot", 0)];
    for (pattern, number) in subscriptions {
        let topic_filters = vec![(pattern.into(), with_qos(QoS::AtMostOnce))];
        let (id, packet_id) = (NonZeroU32::new(number), id(9));
        client.send(Packet::Subscribe(Subscribe { packet_id, id, user_properties: Vec::new(), topic_filters })).await;
        assert!(matches!(client.next().await, Packet::SubscribeAck(_)));
    }
    client.send(message("rooms/a", "31", QoS::AtMostOnce)).await;
    let mut came = Vec::new();
    for _ in 0..4 {
        let message = client.message().await;
        let ids: Vec<u32> = message.properties.unwrap().subscription_ids.iter().map(|id| id.get()).collect();
        came.push((message.topic.to_string(), ids));
    }
    came.sort_unstable();
    let expected = [("hot", vec![]), ("rooms/a", vec![]), ("rooms/a", vec![1]), ("rooms/a", vec![2])];
    assert_eq!(came, expected.map(|(topic, ids)| (topic.to_owned(), ids)));
    client.send(message("b", "1", QoS::AtMostOnce)).await;
    assert_eq!(client.message().await.topic, "b", "there was no other copy");
}

#[tokio::test]
async fn clients_that_share_get_each_message_once() {
    let site = Site::mqtt("").await;
    let mut sharing = [Client::new(&site, "a").await, Client::new(&site, "b").await];
    for (client, qos) in sharing.iter_mut().zip([QoS::AtMostOnce, QoS::AtLeastOnce]) {
        assert_eq!(client.subscribe("$share/jobs/work/+", with_qos(qos)).await, [qos as u8]);
    }
    let mut sender = Client::new(&site, "c").await;
    for number in 0..8 {
        sender.send(message("work/x", &number.to_string(), QoS::AtMostOnce)).await;
    }
    let mut all = Vec::new();
    for client in &mut sharing {
        for _ in 0..4 {
            all.push(client.message().await.payload);
        }
    }
    all.sort_unstable();
    assert_eq!(all, ["0", "1", "2", "3", "4", "5", "6", "7"]);
}

#[tokio::test]
async fn views_deliver_filtered_events_under_a_topic() {
    let site = Site::mqtt("[[views]]\ntopic = 'late/flights'\nfilter = \"kind = 'flight' AND dep_delay >= 60\"").await;
    let mut client = Client::new(&site, "a").await;
    client.subscribe("late/flights", with_qos(QoS::AtMostOnce)).await;
    let flights = "{\"kind\":\"flight\",\"dep_delay\":5}\n{\"kind\":\"flight\",\"dep_delay\":75}";
    site.call("POST /v1/events", "", flights).await;
    let late = client.message().await;
    assert_eq!((&*late.topic, &late.payload[..]), ("late/flights", &br#"{"dep_delay":75,"kind":"flight"}"#[..]));
}

#[tokio::test]
async fn no_local_suppresses_own_messages() {
    let site = Site::mqtt("").await;
    let (mut one, mut other) = (Client::new(&site, "a").await, Client::new(&site, "b").await);
    let options = SubscriptionOptions { no_local: true, ..with_qos(QoS::AtMostOnce) };
    for client in [&mut one, &mut other] {
        client.subscribe("a", options).await;
    }
    one.send(message("a", "1", QoS::AtMostOnce)).await;
    assert_eq!(other.message().await.payload, "1");
    other.send(message("a", "2", QoS::AtMostOnce)).await;
    assert_eq!(one.message().await.payload, "2");
}

#[tokio::test]
async fn users_have_their_rights_here_too() {
    let users = user("ann", "secret") + "publish = \"topic.l1 = 'site7'\"\nsubscribe = \"topic.l1 = 'site7'\"";
    let site = Site::mqtt(&users).await;
    let connect = |password: &str| Connect {
        clean_start: true,
        username: Some("ann".into()),
        password: Some(password.to_owned().into()),
        ..Connect::default()
    };
    let refused = Client::connect(&site, connect("guess")).await.1;
    assert_eq!(refused.reason_code, ConnectAckReason::BadUserNameOrPassword);
    let (mut ann, _) = Client::connect(&site, connect("secret")).await;
    assert_eq!(ann.subscribe("site8/#", with_qos(QoS::AtMostOnce)).await, [0x87]);
    assert_eq!(ann.subscribe("#", with_qos(QoS::AtMostOnce)).await, [0]);
    for (topic, reason) in [("site8/a", 0x87), ("site7/a", 0)] {
        ann.send(message(topic, "x", QoS::AtLeastOnce)).await;
        let reasons = async |ann: &mut Client| match ann.next().await {
            Packet::PublishAck(ack) => Some(ack.reason_code as u8),
            _ => None,
        };
        let first = reasons(&mut ann).await;
        let answer = if first.is_none() { reasons(&mut ann).await } else { first };
        assert_eq!(answer, Some(reason), "{topic}");
    }
    let metrics = site.call("GET /metrics", "authorization: Bearer secret", "").await.body;
    assert!(metrics.contains("\nenroute_refused_messages_total 1\n"), "{metrics}");
}

#[tokio::test]
async fn a_subscription_applies_to_a_message_that_is_sent_before_its_suback() {
    let site = Site::mqtt("").await;
    let mut client = Client::new(&site, "a").await;
    client.send(subscription("a", with_qos(QoS::AtMostOnce), &[])).await;
    client.send(message("a", "1", QoS::AtMostOnce)).await;
    assert!(matches!(client.next().await, Packet::SubscribeAck(_)));
    assert_eq!(client.message().await.payload, "1");
}

#[tokio::test]
async fn the_copies_of_a_message_are_limited() {
    let site = Site::mqtt("").await;
    let mut client = Client::new(&site, "a").await;
    for number in 1..=257_u32 {
        let levels: Vec<&str> = (0..9).map(|level| if (number >> level) & 1 == 1 { "+" } else { "a" }).collect();
        let pattern = levels.join("/");
        let topic_filters = vec![(pattern.as_str().into(), with_qos(QoS::AtMostOnce))];
        let (id, packet_id) = (NonZeroU32::new(number), id(9));
        client.send(Packet::Subscribe(Subscribe { packet_id, id, user_properties: Vec::new(), topic_filters })).await;
        assert!(matches!(client.next().await, Packet::SubscribeAck(_)));
    }
    // Together, the copies exceed the output buffer, so sending has to pause and continue.
    let large = "x".repeat(1_024);
    for payload in [large.as_str(), "next"] {
        client.send(message("a/a/a/a/a/a/a/a/a", payload, QoS::AtMostOnce)).await;
    }
    for _ in 0..256 {
        assert_eq!(client.message().await.payload.len(), large.len());
    }
    assert_eq!(client.message().await.payload, "next");
}

#[tokio::test]
async fn messages_that_end_their_connection_are_counted_as_refused() {
    let site = Site::mqtt("").await;
    // These are the header of a PUBLISH of 2 MiB, and a PUBLISH to a wildcard.
    for (packet, reason) in [(&[0x30, 0x80, 0x80, 0x80, 1][..], 0x95), (&[0x30, 4, 0, 1, b'#', 0], 0x90)] {
        let mut client = Client::new(&site, "a").await;
        client.send_bytes(packet).await;
        assert_eq!(client.disconnection().await, reason);
    }
    let metrics = site.call("GET /metrics", "", "").await.body;
    assert!(metrics.contains("\nenroute_refused_messages_total 2\n"), "{metrics}");
}

#[tokio::test]
async fn a_retained_message_with_qos_0_can_be_a_best_effort_event() {
    for (is_durable, first_stored) in [(true, "state"), (false, "alarm")] {
        let directory = enroute_testkit::TempDir::new("retained");
        let settings = format!("mqtt = '127.0.0.1:0'\nlimits.durable_retained_qos_0 = {is_durable}");
        let site = Site::of(enroute_node::Node::builder().data_dir(directory.join("data")), &settings).await;
        let (mut client, mut state) = (Client::new(&site, "a").await, message("t", "state", QoS::AtMostOnce));
        state.retain = true;
        client.send(state).await;
        client.publish(message("t", "alarm", QoS::AtLeastOnce)).await;
        client.subscribe("t", with_qos(QoS::AtMostOnce)).await;
        assert_eq!(client.message().await.payload, "state");
        let reader = site.node.client().await.unwrap();
        let since = std::time::Duration::from_secs(3_600);
        let mut replay = reader.consumer(enroute_filter::Filter::always()).since(since).await.unwrap();
        assert_eq!(replay.next().await.unwrap().unwrap().event().payload(), first_stored);
    }
}

#[tokio::test]
async fn a_clean_session_at_a_leaf_gets_the_messages_of_an_outage_after_a_change_of_qos() {
    use tokio::net::{TcpListener, TcpStream};
    let directory = enroute_testkit::TempDir::new("hub");
    let hub = enroute_node::Node::builder().listen("/ip4/127.0.0.1/tcp/0".parse().unwrap());
    let hub = Site::of(hub.data_dir(directory.join("data")), "mqtt = '127.0.0.1:0'").await;
    let port: u16 = hub.node.addresses()[0].to_string().split('/').nth(4).unwrap().parse().unwrap();
    let uplink = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("/ip4/127.0.0.1/tcp/{}", uplink.local_addr().unwrap().port());
    let leaf = Site::of(enroute_node::Node::builder().leaf([address.parse().unwrap()]), "mqtt = '127.0.0.1:0'").await;
    let (mut valve, mut sender) = (Client::new(&leaf, "valve").await, Client::new(&hub, "sender").await);
    for (qos, command) in [(QoS::AtLeastOnce, "open"), (QoS::AtMostOnce, "close")] {
        assert_eq!(valve.subscribe("valve", with_qos(qos)).await, [qos.value()]);
        sender.publish(message("valve", command, QoS::AtLeastOnce)).await;
    }
    tokio::spawn(async move {
        while let Ok((mut lower, _)) = uplink.accept().await {
            let mut upper = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut lower, &mut upper).await });
        }
    });
    assert_eq!([valve.take().await.payload, valve.take().await.payload], ["open", "close"]);
}
