//! Several listeners, WebSocket paths, and the limits that decide whether a client is admitted.

use super::{Device, Files, NOT_AUTHORIZED, PASSWORDS, SERVER_BUSY, login, reload};
use crate::limits::reached_limits;
use crate::site::{Site, soon};
use bytes::BytesMut;
use enroute_gateway::GatewayConfig;
use futures::{SinkExt, StreamExt};
use rmqtt_codec::v5::Codec;
use std::net::SocketAddr;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_util::codec::Encoder;

const LISTENER: &str = "[[listeners]]\naddress = '127.0.0.1:0'\n";

/// Returns whether a page of this origin gets a successful CONNACK.
async fn connects(address: SocketAddr, path: &str, origin: Option<&str>) -> bool {
    let mut request = format!("ws://{address}{path}").into_client_request().unwrap();
    request.headers_mut().insert("sec-websocket-protocol", "mqtt".parse().unwrap());
    request.headers_mut().extend(origin.map(|origin| (hyper::header::ORIGIN, origin.parse().unwrap())));
    let Ok((mut socket, _)) = soon(tokio_tungstenite::connect_async(request)).await else { return false };
    let mut bytes = BytesMut::new();
    Codec::default().encode(login("page", None, None).into(), &mut bytes).unwrap();
    socket.send(Message::Binary(bytes.freeze())).await.unwrap();
    matches!(soon(socket.next()).await, Some(Ok(Message::Binary(ack))) if ack[0] == 0x20 && ack[3] == 0)
}

#[tokio::test]
async fn websockets_connect_at_any_path_from_allowed_origins() {
    let site = Site::with(&format!("{LISTENER}websocket = true\norigins = ['https://app.example']")).await;
    let (http, (scheme, own)) = (site.gateway.address(), site.gateway.listeners()[0]);
    assert_eq!(scheme, "ws");
    for path in ["/", "/mqtt", "/status", "/a/b?c=d"] {
        assert!(connects(http, path, None).await && connects(own, path, None).await, "{path}");
    }
    assert!(connects(own, "/", Some("https://app.example")).await);
    assert!(!connects(own, "/", Some("https://other.example")).await);
    assert!(!connects(http, "/", Some("https://app.example")).await);
}

#[tokio::test]
async fn each_listener_admits_its_own_clients() {
    let passwords = Files::new("listeners").setting("password_file", PASSWORDS);
    let first = format!("{LISTENER}{passwords}client_id_from_user = true\nclient_id_prefix = 'sha'\n");
    let settings = format!("{first}{LISTENER}max_connections = 1\n");
    let site = Site::mqtt(&format!("{settings}[limits]\nmax_connections = 3")).await;
    let [guarded, small] = [0, 1].map(|index| site.gateway.listeners()[index].1);
    for user in [None, Some("pbkdf2")] {
        let refusal = Device::at(guarded, login("sha", user, user.and(Some("secret")))).await.err();
        assert_eq!(refusal, Some(Some(NOT_AUTHORIZED)), "{user:?}");
    }
    let mut named = Device::at(guarded, login("any", Some("sha512"), Some("secret"))).await.unwrap();
    assert_eq!(site.call("GET /v1/devices", "", "").await.json()["devices"][0]["client_id"], "sha512");

    let _only = Device::at(small, login("a", None, None)).await.unwrap();
    assert_eq!(Device::at(small, login("b", None, None)).await.err(), Some(Some(SERVER_BUSY)));
    let (_third, main) = (Device::new(&site, "c", None).await, site.gateway.mqtt_address().unwrap());
    assert_eq!(Device::at(main, login("d", None, None)).await.err(), Some(Some(SERVER_BUSY)));
    assert_eq!(reached_limits(&site).await, ["gateway.limits.max_connections", "gateway.listeners.max_connections"]);

    // A listener that the file no longer has keeps its restrictions until a restart.
    reload(&site, "");
    Device::new(&site, "d", None).await;
    assert!(named.is_connected().await && Device::at(guarded, login("sha", None, None)).await.is_err());
}

#[test]
fn settings_without_an_effect_are_refused() {
    for setting in ["client_ca = 'a'", "require_tls13 = true", "origins = ['*']", "trust_user_names = true"] {
        let config: GatewayConfig = toml::from_str(&format!("{LISTENER}{setting}")).unwrap();
        assert!(config.check_files().unwrap_err().to_string().contains(" needs `"), "{setting}");
    }
    for limit in ["max_inflight = 0", "max_packet_size = 0", "max_keep_alive = '1d'", "max_session_expiry = 7"] {
        assert!(toml::from_str::<GatewayConfig>(&format!("[limits]\n{limit}")).is_err(), "{limit}");
    }
}
