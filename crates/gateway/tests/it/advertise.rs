//! The setting `advertise`.

use crate::mqtt::client::{Client, message, will};
use crate::publish::{everything, next};
use crate::site::{Site, Stream, soon};
use enroute_client_core::live::ask_filter;
use enroute_node::{AccessRules, Node};
use rmqtt_codec::types::QoS;
use rmqtt_codec::v5::{Connect, Packet, PublishAckReason};
use std::sync::{Arc, Mutex};

const SETTING: &str = "advertise = \"city = 'Oslo' OR topic = 'oslo'\"";

/// Waits until the broker announces a further advertisement, and checks that it does not announce all events.
async fn assert_narrow_scope(site: &Site) {
    let client = site.node.client().await.unwrap();
    client.advertise("last", "last = 1".parse().unwrap()).await.unwrap();
    let scope = format!("{:?}", client.status().await.unwrap().broker.scope);
    assert!(scope.contains("Oslo") && scope.contains("last"), "{scope}");
}

#[tokio::test]
async fn http_publishes_only_advertised_events() {
    let site = Site::with(SETTING).await;
    for (path, status) in [("events", 200), ("topics/a", 200), ("requests", 404)] {
        let line = format!("POST /v1/{path}");
        let refused = site.call(&line, "", r#"{"city":"Rome"}"#).await;
        assert!(refused.status == 403 && refused.body.contains("`advertise`"), "{refused:?}");
        assert_eq!(site.call(&line, "", r#"{"city":"Oslo"}"#).await.status, status);
    }
    let batch = site.call("POST /v1/events?invalid=skip", "", r#"{"city":"Rome"}{"city":"Oslo"}"#).await.json();
    assert_eq!([&batch["published"], &batch["skipped"]], [1, 1], "{batch}");
    let table = site.node.client().await.unwrap();
    table.subscribe("asks", ask_filter("north")).await.unwrap();
    let _query = Stream::open(&site, "/v1/live?table=north", "").await;
    soon(table.next()).await.unwrap();
    assert_narrow_scope(&site).await;
    let scope = table.status().await.unwrap().broker.scope;
    assert!(scope.contains("enroute.ask = 'north' AND enroute.internal_only IS NULL"), "{scope}");
}

#[tokio::test]
async fn mqtt_publishes_only_advertised_messages_and_wills() {
    let site = Site::mqtt(SETTING).await;
    let reader = everything(&site).await;
    for topic in ["rome", "oslo"] {
        let connect = Connect { client_id: "dying".into(), last_will: Some(will(topic, 0)), ..Connect::default() };
        drop(Client::connect(&site, connect).await);
    }
    assert!(next(&reader).await.contains("oslo"));
    let mut device = Client::new(&site, "device").await;
    for (topic, reason) in [("rome", PublishAckReason::NotAuthorized), ("oslo", PublishAckReason::Success)] {
        let answer = device.ask(Packet::Publish(message(topic, "1", QoS::AtLeastOnce).into())).await;
        assert!(matches!(&answer, Some(Packet::PublishAck(ack)) if ack.reason_code == reason), "{answer:?}");
    }
    assert!(next(&reader).await.contains("oslo"));
    assert_narrow_scope(&site).await;
}

#[tokio::test]
async fn a_user_advertises_what_its_current_rule_permits() {
    let right = Arc::new(Mutex::new("FALSE"));
    let current = Arc::clone(&right);
    let rules = move || {
        let rule = format!("[[access.rule]]\nname = 'all'\nwho = ['*']\npublish = '{}'", current.lock().unwrap());
        AccessRules::from_toml(&rule).map_err(|error| error.to_string())
    };
    let site = Site::of(Node::builder().access(rules), SETTING).await;
    for (filter, statuses) in
        [("FALSE", [403, 403]), ("n = 1", [200, 403]), ("n = 2", [403, 200]), ("TRUE", [200, 200])]
    {
        *right.lock().unwrap() = filter;
        site.node.reload_access().unwrap();
        for (n, status) in (1..).zip(statuses) {
            let answer = site.call("POST /v1/events", "", format!(r#"{{"city":"Oslo","n":{n}}}"#)).await;
            assert_eq!(answer.status, status, "{filter}: {answer:?}");
        }
    }
    assert_narrow_scope(&site).await;
}
