//! MQTT over WebSocket and TLS.

use super::client::{Client, message, with_qos};
use crate::site::{Site, soon};
use bytes::BytesMut;
use enroute_testkit::TempDir;
use futures::{SinkExt, StreamExt};
use rcgen::{CertificateParams, KeyPair, date_time_ymd, generate_simple_self_signed};
use rmqtt_codec::types::QoS;
use rmqtt_codec::v5::{Codec, Connect, Packet};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_util::codec::{Decoder, Encoder};

fn connect() -> BytesMut {
    let mut bytes = BytesMut::new();
    Codec::default().encode(Connect { clean_start: true, ..Connect::default() }.into(), &mut bytes).unwrap();
    bytes
}

fn is_welcome(mut answer: BytesMut) -> bool {
    matches!(Codec::default().decode(&mut answer), Ok(Some((Packet::ConnectAck(ack), _))) if ack.reason_code as u8 == 0)
}

#[tokio::test]
async fn mqtt_over_websocket() {
    let site = Site::mqtt("").await;
    let url = format!("ws://{}/mqtt", site.gateway.address());
    let request = |origin: Option<&str>| {
        let mut request = url.as_str().into_client_request().unwrap();
        request.headers_mut().insert("sec-websocket-protocol", "mqtt".parse().unwrap());
        if let Some(origin) = origin {
            request.headers_mut().insert("origin", origin.parse().unwrap());
        }
        request
    };
    let (mut socket, answer) = soon(tokio_tungstenite::connect_async(request(None))).await.unwrap();
    assert_eq!(answer.headers()["sec-websocket-protocol"], "mqtt");
    // One packet in two messages.
    let mut bytes = connect();
    let rest = bytes.split_off(5);
    for part in [bytes, rest] {
        socket.send(Message::Binary(part.freeze())).await.unwrap();
    }
    let Some(Ok(Message::Binary(answer))) = soon(socket.next()).await else { panic!("no answer") };
    assert!(is_welcome(BytesMut::from(answer)));
    let Err(Error::Http(refused)) =
        soon(tokio_tungstenite::connect_async(request(Some("https://other.example")))).await
    else {
        panic!("the page of another site is let in");
    };
    assert_eq!(refused.status(), 403);
}

#[tokio::test]
async fn a_renewed_certificate_encrypts_both_ports() {
    let (mut expired, key_pair) =
        (CertificateParams::new(["localhost".to_owned()]).unwrap(), KeyPair::generate().unwrap());
    expired.not_after = date_time_ymd(2020, 1, 1);
    let directory = TempDir::for_test("gateway-tls");
    let (certificate, key) = (directory.join("chain.pem"), directory.join("key.pem"));
    std::fs::write(&certificate, expired.self_signed(&key_pair).unwrap().pem()).unwrap();
    std::fs::write(&key, key_pair.serialize_pem()).unwrap();
    let settings = format!("certificate = {certificate:?}\nkey = {key:?}");
    let site = Site::mqtt(&settings).await;
    assert!(site.gateway.certificate_warning().is_some_and(|warning| warning.contains("expired")));
    // The certificate is renewed in place. The clients below trust only the new one.
    let made = generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(&certificate, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    site.gateway.reload(&toml::from_str(&settings).unwrap()).unwrap();
    assert_eq!(site.gateway.certificate_warning(), None);

    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let builder = ClientConfig::builder_with_provider(enroute_crypto::provider().into());
    let config =
        builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots).with_no_client_auth();
    let connector = TlsConnector::from(Arc::new(config));
    let open = async |address| {
        let stream = TcpStream::connect(address).await.unwrap();
        connector.connect(ServerName::try_from("localhost").unwrap(), stream).await.unwrap()
    };
    let mut mqtt = open(site.gateway.mqtt_address().unwrap()).await;
    mqtt.write_all(&connect()).await.unwrap();
    let mut answer = BytesMut::new();
    soon(mqtt.read_buf(&mut answer)).await.unwrap();
    assert!(is_welcome(answer));
    let mut http = open(site.gateway.address()).await;
    http.write_all(b"GET /healthz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    soon(http.read_to_string(&mut answer)).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

#[tokio::test]
async fn a_client_that_does_not_read_is_not_waited_for() {
    let site = Site::mqtt("").await;
    let (mut deaf, mut other) = (Client::new(&site, "deaf").await, Client::new(&site, "other").await);
    for client in [&mut deaf, &mut other] {
        client.subscribe("a", with_qos(QoS::AtMostOnce)).await;
    }
    let payload = "x".repeat(100_000);
    for _ in 0..300 {
        other.send(message("a", &payload, QoS::AtMostOnce)).await;
        assert_eq!(other.message().await.payload.len(), payload.len());
    }
}
