//! Reloading the users of a running gateway.

use crate::mqtt::client::Client;
use crate::site::{Site, Stream};
use enroute_gateway::GatewayConfig;
use rmqtt_codec::v5::{Connect, DisconnectReasonCode, Packet};

fn user(name: &str) -> String {
    crate::site::user(name, name)
}

fn config(settings: &str) -> GatewayConfig {
    toml::from_str(settings).unwrap()
}

async fn publish(site: &Site, token: Option<&str>) -> u16 {
    let header = token.map(|token| format!("authorization: Bearer {token}")).unwrap_or_default();
    site.call("POST /v1/events", &header, r#"{"n":1}"#).await.status
}

#[tokio::test]
async fn a_reload_ends_only_the_connections_of_changed_and_removed_users() {
    let site = Site::mqtt(&["kept", "changed", "removed"].map(user).concat()).await;
    let mut connected = Vec::new();
    for name in ["kept", "changed", "removed"] {
        let stream = Stream::open(&site, &format!("/v1/events?filter=TRUE&token={name}"), "").await;
        let connect = Connect { password: Some(name.into()), ..Connect::default() }.client_id(name.to_owned());
        connected.push((name, stream, Client::connect(&site, connect).await.0));
    }
    let users = ["kept", "new", "changed"].map(user).concat() + "subscribe = 'n > 1'\npublish = '*'";
    site.gateway.reload(&config(&users)).unwrap();
    assert_eq!([publish(&site, Some("new")).await, publish(&site, Some("removed")).await], [200, 401]);
    for (name, mut stream, mut mqtt) in connected {
        if name == "kept" {
            mqtt.send(Packet::PingRequest).await;
            assert!(matches!(mqtt.next().await, Packet::PingResponse));
            assert_eq!(stream.json().await["attributes"]["n"], 1);
        } else {
            let last = mqtt.next().await;
            assert!(matches!(last, Packet::Disconnect(it) if it.reason_code == DisconnectReasonCode::NotAuthorized));
            assert!(stream.json().await["ended"].is_string(), "{name}");
        }
    }
}

#[tokio::test]
async fn a_failed_reload_changes_nothing() {
    let site = Site::with(&user("old")).await;
    let missing = "certificate = 'missing.pem'\nkey = 'missing.pem'\n".to_owned();
    assert!(site.gateway.reload(&config(&(missing + &user("new")))).is_err());
    assert_eq!([publish(&site, Some("old")).await, publish(&site, Some("new")).await], [200, 401]);
}

#[tokio::test]
async fn the_first_user_closes_the_gateway_and_only_an_explicit_setting_opens_it() {
    let site = Site::start().await;
    let mut anonymous = Stream::open(&site, "/v1/events?filter=TRUE", "").await;
    site.gateway.reload(&config(&user("ann"))).unwrap();
    assert!(anonymous.json().await["ended"].is_string());
    for (settings, status) in [("", 401), ("", 401), ("anonymous = true", 200)] {
        site.gateway.reload(&config(settings)).unwrap();
        assert_eq!([publish(&site, None).await, publish(&site, Some("ann")).await], [status; 2]);
    }
}
