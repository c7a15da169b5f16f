//! Devices in the status and the metrics, and the `$SYS` topics.

use super::{Device, Files, PASSWORDS, login};
use crate::site::{Site, soon, user};
use enroute_node::{AccessRules, Node};
use rmqtt_codec::types::QoS;
use rmqtt_codec::v5::Connect;
use serde_json::json;

#[tokio::test]
async fn connected_and_disconnected_devices_are_listed() {
    let passwords = Files::new("devices").setting("password_file", PASSWORDS);
    let site = Site::mqtt(&format!("anonymous = true\n{passwords}")).await;
    let status = async || site.call("GET /status", "", "").await.json()["mqtt"].take();
    let persistent = Connect { session_expiry_interval_secs: 3_600, ..login("a\"\nway", None, None) };
    let mut away = Device::at(site.gateway.mqtt_address().unwrap(), persistent).await.unwrap();
    away.subscribe(&["orders/#"], QoS::AtLeastOnce).await;
    drop(away);
    soon(async { while status().await["disconnected"] != 1 {} }).await;
    let mut pump = Device::new(&site, "pump", Some("pbkdf2")).await;
    pump.subscribe(&["commands/+"], QoS::AtMostOnce).await;
    assert!(pump.publish("orders/1").await && pump.publish("orders/2").await);
    soon(async { while status().await["backlog"] != 2 {} }).await;

    let mqtt = status().await;
    let [away, pump] = [0, 1].map(|index| &mqtt["devices"][index]);
    assert_eq!((&away["backlog"], &away["subscriptions"]), (&json!(2), &json!([{"topic": "orders/#", "qos": 1}])));
    assert_eq!((&pump["user"], &pump["subscriptions"][0]["topic"]), (&json!("pbkdf2"), &json!("commands/+")));
    assert!(pump["connection"]["address"].as_str().unwrap().starts_with("127.0.0.1:") && away["connection"].is_null());
    let found = site.call("GET /v1/devices?search=pbk", "", "").await.json();
    assert_eq!((found["devices"].as_array().unwrap().len(), &found["devices"][0]["client_id"]), (1, &json!("pump")));
    let metrics = site.call("GET /metrics", "", "").await.body;
    for line in [
        "enroute_mqtt_connected 1",
        "enroute_mqtt_subscriptions 2",
        "enroute_mqtt_messages_received_total 2",
        r#"enroute_mqtt_device_backlog{client_id="a\"\nway",user=""} 2"#,
    ] {
        assert!(metrics.lines().any(|other| other == line), "{line} is not in {metrics}");
    }
}

#[tokio::test]
async fn only_admins_see_devices_and_the_fleet() {
    let rules = "[[access.rule]]\nname = 'admins'\nwho = ['user:ann']\nadmin = true\n\
                 [[access.rule]]\nname = 'devices'\nwho = ['gateway']\npublish = 'TRUE'";
    let node = Node::builder().access(move || Ok(AccessRules::from_toml(rules).unwrap()));
    let users = user("ann", "ann") + &user("bob", "bob");
    let site = Site::of(node, &format!("mqtt = '127.0.0.1:0'\nanonymous = true\n{users}")).await;
    let mut pump = Device::new(&site, "pump", None).await;
    assert!(pump.publish("a").await);
    for path in ["/status", "/metrics", "/v1/devices", "/v1/fleet"] {
        for (token, status) in [("ann", 200), ("bob", 403)] {
            assert_eq!(site.call(&format!("GET {path}?token={token}"), "", "").await.status, status, "{path} {token}");
        }
    }
    for (token, status) in [("ann", 400), ("bob", 403)] {
        assert_eq!(site.call(&format!("POST /v1/fleet/unknown/retire?token={token}"), "", "").await.status, status);
    }
}

#[tokio::test]
async fn under_an_acl_file_only_readers_of_statistics_see_the_devices_of_others() {
    let acl = Files::new("monitors").setting("acl_file", "topic #\nuser ann\ntopic read $SYS/#\nuser bob\ntopic #");
    let site = Site::mqtt(&format!("anonymous = true\n{acl}\n{}{}", user("ann", "ann"), user("bob", "bob"))).await;
    let mut pump = Device::new(&site, "pump-7", None).await;
    assert!(pump.publish("a").await);
    for path in ["/status", "/v1/devices"] {
        for (query, is_shown) in [("?token=ann", true), ("?token=bob", false), ("", false)] {
            let response = site.call(&format!("GET {path}{query}"), "", "").await;
            assert_eq!((response.status, response.body.contains("pump-7")), (200, is_shown), "{path}{query}");
        }
    }
    for request in
        ["GET /v1/fleet?token=bob", "GET /v1/fleet/unknown/status?token=bob", "POST /v1/fleet/unknown/retire?token=bob"]
    {
        assert_eq!(site.call(request, "", "").await.status, 403, "{request}");
    }
}

#[tokio::test]
async fn system_topics_need_their_own_subscription_and_right() {
    let files = Files::new("system");
    let acl = "topic #\nuser sha512\ntopic $SYS/#\ntopic deny $SYS/broker/version\ntopic a";
    let files = files.setting("acl_file", acl) + &files.setting("password_file", PASSWORDS);
    let site = Site::mqtt(&format!("anonymous = true\n{files}[limits]\nsys_interval = '10ms'")).await;
    let mut plain = Device::new(&site, "plain", None).await;
    plain.subscribe(&["#", "$SYS/#"], QoS::AtMostOnce).await;
    let mut admin = Device::new(&site, "admin", Some("sha512")).await;
    assert!(!admin.publish("$SYS/broker/uptime").await && admin.publish("$SYS/broker/connection/bridge/state").await);
    admin.subscribe(&["$SYS/+/version", "$SYS/broker/clients/connected"], QoS::AtMostOnce).await;
    let first = admin.client.message().await;
    assert_eq!((&*first.topic, &*first.payload, first.retain), ("$SYS/broker/clients/connected", &b"2"[..], true));
    let mut third = Device::new(&site, "third", None).await;
    let changed = admin.client.message().await;
    assert_eq!((&*changed.payload, changed.retain), (&b"3"[..], false));
    assert!(third.publish("a").await);
    assert_eq!(plain.client.message().await.topic, "a");
}

#[tokio::test]
async fn an_access_rule_narrows_the_system_topics() {
    let rules = "[[access.rule]]\nname = 'all'\nwho = ['*']\nsubscribe = \"topic.l3 = 'uptime'\"\nnarrow = true";
    let node = Node::builder().access(move || Ok(AccessRules::from_toml(rules).unwrap()));
    let site = Site::of(node, "mqtt = '127.0.0.1:0'").await;
    let mut device = Device::new(&site, "device", None).await;
    device.subscribe(&["$SYS/#"], QoS::AtMostOnce).await;
    assert_eq!(device.client.message().await.topic, "$SYS/broker/uptime", "the version would come first");
}
