//! Permissions also apply to retained messages and persistent sessions.

use super::client::{Client, id, message, with_qos};
use crate::site::{Site, Stream, soon, user};
use enroute_client_core::{OpenMode, OpenSession, SessionEntry, SessionEvent};
use enroute_filter::Event;
use enroute_node::{AccessRules, Node, NodeBuilder};
use enroute_testkit::TempDir;
use rmqtt_codec::types::{Publish, QoS};
use rmqtt_codec::v5::{Connect, ConnectAckReason, Packet, Subscribe, SubscribeAckReason};
use std::sync::{Arc, Mutex};

/// Returns a broker that lets everyone publish, and reads the subscribe rule from the mutex.
fn node(rights: &Arc<Mutex<&'static str>>) -> NodeBuilder {
    let rights = Arc::clone(rights);
    Node::builder().access(move || {
        let rule = format!("[[access.rule]]\nname = 'all'\nwho = ['*']\npublish = 'TRUE'\n{}", rights.lock().unwrap());
        AccessRules::from_toml(&rule).map_err(|error| error.to_string())
    })
}

async fn publish(sender: &mut Client, topic: &str, retain: bool) {
    sender.publish(Publish { retain, ..message(topic, "1", QoS::AtLeastOnce) }).await;
}

#[tokio::test]
async fn retained_messages_follow_the_approved_filter_when_subscriptions_overlap() {
    for rights in ["subscribe = \"topic.l1 = 'public'\"", "subscribe = \"topic.l1 = 'public'\"\nnarrow = true"] {
        let site = Site::of(node(&Arc::new(Mutex::new(rights))), "mqtt = '127.0.0.1:0'").await;
        let (mut sender, mut reader) = (Client::new(&site, "sender").await, Client::new(&site, "reader").await);
        publish(&mut sender, "private/door", true).await;
        publish(&mut sender, "public/weather", true).await;
        let approved = vec![("$where".into(), "topic.l1 = 'public'".into())];
        for (number, user_properties) in (1..).zip([approved, Vec::new(), Vec::new()]) {
            let topic_filters = vec![("#".into(), with_qos(QoS::AtMostOnce))];
            reader
                .send(Packet::Subscribe(Subscribe { packet_id: id(number), id: None, user_properties, topic_filters }))
                .await;
        }
        let (mut answers, mut topics) = (0, Vec::new());
        while answers < 3 || topics.is_empty() {
            match reader.next().await {
                Packet::Publish(publish) => topics.push(publish.topic),
                _ => answers += 1,
            }
        }
        assert!(topics.iter().all(|topic| *topic == "public/weather"), "{topics:?}");
    }
}

#[tokio::test]
async fn an_event_whose_topic_contradicts_its_levels_reaches_no_topic_subscriber() {
    let site = Site::mqtt("").await;
    let mut reader = Client::new(&site, "reader").await;
    reader.subscribe("+", with_qos(QoS::AtMostOnce)).await;
    let mut stream = Stream::open(&site, "/v1/events?topic=%2B", "").await;
    let posted = site.call("POST /v1/events", "", r#"{"topic":"theirs","topic.l1":"mine"}"#).await;
    assert_eq!((posted.status, posted.problem().as_str()), (400, "topic"));
    let native = site.node.client().await.unwrap();
    for topic in ["theirs", "mine"] {
        let event = Event::builder().attribute("topic", topic).attribute("topic.l1", "mine");
        native.publish(event.build().unwrap()).await.unwrap();
    }
    assert_eq!(reader.message().await.topic, "mine");
    assert_eq!(stream.json().await["attributes"]["topic"], "mine");
}

#[tokio::test]
async fn a_persistent_session_continues_with_a_narrower_rule_or_filter() {
    let directory = TempDir::for_test("gateway-narrowed");
    let rights = Arc::new(Mutex::new("subscribe = 'TRUE'"));
    let site = Site::of(node(&rights).data_dir(&directory), "mqtt = '127.0.0.1:0'").await;
    let connect = || Connect { session_expiry_interval_secs: 100, ..Connect::default() }.client_id("a".to_owned());
    let (mut reader, _) = Client::connect(&site, connect()).await;
    assert_eq!(reader.subscribe("a/+", with_qos(QoS::AtLeastOnce)).await, [1]);
    reader.disconnect().await;
    let mut sender = Client::new(&site, "sender").await;
    publish(&mut sender, "a/private", false).await;
    publish(&mut sender, "a/public", false).await;

    *rights.lock().unwrap() = "subscribe = \"topic.l2 = 'public'\"\nnarrow = true";
    site.node.reload_access().unwrap();
    let (mut reader, _) = Client::connect(&site, connect()).await;
    assert_eq!(reader.message().await.topic, "a/public");
    // That message is unacknowledged, and the new filter does not match it.
    assert_eq!(reader.subscribe_where("a/+", with_qos(QoS::AtLeastOnce), &["value > 1"]).await.0, [1]);
    site.node.shutdown().await;
}

#[tokio::test]
async fn a_holder_of_a_shared_queue_leaves_the_events_that_it_may_no_longer_read_to_the_others() {
    let rights = Arc::new(Mutex::new("subscribe = 'TRUE'\nowns = ['jobs']"));
    let node = node(&rights).start().await.unwrap();
    let mut options = OpenSession::default();
    (options.mode, options.change.is_persistent) = (OpenMode::Shared, Some(true));
    options.change.put.push(("all".into(), SessionEntry::subscription("", "n > 0".parse().unwrap(), true)));
    let (member, own) = (node.client_for(None, Default::default()).await.unwrap(), node.client().await.unwrap());
    let narrowed = member.open_session("jobs", options.clone()).await.unwrap();
    member.subscribe("probe", "probe = 1".parse().unwrap()).await.unwrap();
    *rights.lock().unwrap() = "subscribe = 'n > 1'\nowns = ['jobs']";
    node.reload_access().unwrap();
    soon(member.next_notice()).await;
    own.publish(Event::builder().attribute("n", 1).attribute("mqtt.qos", 1).build().unwrap()).await.unwrap();
    assert!(matches!(soon(narrowed.next()).await, SessionEvent::Ended(_)));
    let other = own.open_session("jobs", options).await.unwrap();
    assert!(matches!(soon(other.next()).await, SessionEvent::Message(it) if it.sequence == Some(1)));
}

#[tokio::test]
async fn a_shared_subscription_needs_the_name_of_its_group_and_no_other() {
    let rights = Arc::new(Mutex::new("subscribe = 'TRUE'"));
    let site = Site::of(node(&rights).data_dir(TempDir::for_test("gateway-owned-share")), "mqtt = '127.0.0.1:0'").await;
    let mut worker = Client::new(&site, "worker").await;
    let (codes, reason) = worker.subscribe_where("$share/workers/jobs/+", with_qos(QoS::AtLeastOnce), &[]).await;
    assert_eq!(codes, [SubscribeAckReason::NotAuthorized as u8]);
    assert!(reason.ends_with(r#"owns = ["workers/jobs/+"]"#), "{reason}");

    *rights.lock().unwrap() = "subscribe = 'TRUE'\nowns = ['workers/jobs/+']";
    site.node.reload_access().unwrap();
    let mut worker = Client::new(&site, "owner").await;
    assert_eq!(worker.subscribe("$share/workers/jobs/+", with_qos(QoS::AtLeastOnce)).await, [1]);
    publish(&mut Client::new(&site, "sender").await, "jobs/1", false).await;
    assert_eq!(worker.take().await.topic, "jobs/1");

    *rights.lock().unwrap() = "subscribe = 'TRUE'";
    site.node.reload_access().unwrap();
    assert_eq!(worker.disconnection().await, SubscribeAckReason::NotAuthorized as u8);
}

#[tokio::test]
async fn a_user_for_monitoring_gets_no_session() {
    let site = Site::mqtt(&(user("prometheus", "secret") + "monitor = true")).await;
    let connect = Connect { password: Some("secret".into()), username: Some("a".into()), ..Connect::default() };
    let (_, ack) = Client::connect(&site, connect.client_id("a".to_owned())).await;
    assert_eq!(ack.reason_code, ConnectAckReason::NotAuthorized);
}
