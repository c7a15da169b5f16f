//! Streams over one WebSocket.

use crate::limits::reached_limits;
use crate::site::{Site, Stream, soon, user};
use futures::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

const EVENTS: &str = "/v1/events?filter=TRUE";

struct Socket(WebSocketStream<TcpStream>);

impl Socket {
    /// Fails with the status of a refused handshake.
    async fn connect(site: &Site, headers: &[(&'static str, &str)]) -> Result<Socket, u16> {
        let mut request = "ws://localhost/v1/socket".into_client_request().unwrap();
        for (name, value) in [("sec-websocket-protocol", "enroute.v1")].iter().chain(headers) {
            request.headers_mut().insert(*name, value.parse().unwrap());
        }
        match soon(client_async(request, TcpStream::connect(site.gateway.address()).await.unwrap())).await {
            Ok((socket, _)) => Ok(Socket(socket)),
            Err(Error::Http(response)) => Err(response.status().as_u16()),
            Err(error) => panic!("{error}"),
        }
    }

    async fn send(&mut self, frame: Value) {
        self.0.send(Message::text(frame.to_string())).await.unwrap();
    }

    /// Returns the next frame of a stream, or the reason for which the socket was closed.
    async fn next(&mut self, id: u32) -> Value {
        loop {
            let frame: Value = match soon(self.0.next()).await.unwrap().unwrap() {
                Message::Text(text) => serde_json::from_str(&text).unwrap(),
                Message::Close(frame) => return frame.unwrap().reason.as_str().into(),
                _ => continue,
            };
            if frame["id"] == id {
                return frame;
            }
        }
    }

    /// Returns the status. A refused stream is read to its end.
    async fn open(&mut self, id: u32, path: &str, headers: Value) -> Value {
        self.send(json!({ "type": "open", "id": id, "path": path, "headers": headers })).await;
        let status = self.next(id).await["status"].take();
        while status != 200 && self.next(id).await["type"] != "end" {}
        status
    }

    async fn line(&mut self, id: u32) -> Value {
        serde_json::from_str(self.next(id).await["text"].as_str().unwrap()).unwrap()
    }
}

#[tokio::test]
async fn each_stream_has_the_rights_and_the_quota_of_its_token() {
    let (ann, bob) = (user("ann", "a") + "subscribe = 'n > 1'\npublish = '*'\n", user("bob", "b"));
    let site = Site::with(&format!("{ann}{bob}[http_limits]\nmax_streams_per_user = 1")).await;
    let as_ann = || json!({ "Authorization": "Bearer a" });
    let mut socket = Socket::connect(&site, &[]).await.unwrap();
    assert_eq!(socket.open(1, EVENTS, json!({})).await, 401);
    assert_eq!(socket.open(1, "/status", as_ann()).await, 404);
    assert_eq!(socket.open(1, EVENTS, as_ann()).await, 200);
    assert_eq!(socket.open(2, EVENTS, as_ann()).await, 503);
    socket.send(json!({ "type": "close", "id": 1 })).await;
    assert_eq!(socket.open(2, EVENTS, as_ann()).await, 200);

    site.call("POST /v1/events", "authorization: Bearer b", r#"{"n":1}{"n":2}"#).await;
    assert_eq!(socket.line(2).await["attributes"], json!({ "n": 2 }));
    site.gateway.reload(&toml::from_str(&bob).unwrap()).unwrap();
    assert!(socket.line(2).await["ended"].is_string());
    assert_eq!(socket.next(2).await["type"], "end");
}

#[tokio::test]
async fn the_origin_and_the_host_are_checked() {
    let site = Site::mqtt("origins = ['https://app.example']").await;
    assert_eq!(Socket::connect(&site, &[("origin", "https://other.example")]).await.err(), Some(403));
    let mut allowed = Socket::connect(&site, &[("origin", "https://app.example")]).await.unwrap();
    assert_eq!(allowed.open(1, EVENTS, json!({})).await, 200);

    let rebound = [("origin", "http://other.example"), ("host", "other.example")];
    let mut rebound = Socket::connect(&site, &rebound).await.unwrap();
    assert_eq!(rebound.open(1, EVENTS, json!({})).await, 421);
    assert_eq!(rebound.open(1, EVENTS, json!({ "host": "localhost" })).await, 400);
    assert_eq!(rebound.open(1, &format!("http://localhost{EVENTS}"), json!({})).await, 400);

    // The client checks that the response names its subprotocol.
    assert!(Socket::connect(&site, &[("sec-websocket-protocol", "mqtt")]).await.is_ok());
}

#[tokio::test]
async fn a_socket_counts_as_a_connection_until_it_is_closed() {
    let site = Site::with("[http_limits]\nmax_connections = 1").await;
    let mut socket = Socket::connect(&site, &[]).await.unwrap();
    assert_eq!(socket.open(1, EVENTS, json!({})).await, 200);
    let violate_protocol = async {
        while reached_limits(&site).await.is_empty() {}
        socket.send(json!({ "type": "open", "id": 1, "path": EVENTS })).await;
        assert_eq!(socket.next(1).await, "stream 1 is open");
    };
    let (next, ()) = tokio::join!(Socket::connect(&site, &[]), soon(violate_protocol));
    assert_eq!(next.unwrap().open(1, "/status", json!({})).await, 404);
}

#[tokio::test]
async fn streams_without_a_token_share_their_quotas_with_http() {
    const LIVE: &str = "/v1/live?filter=TRUE&key=n";
    for (setting, path) in [("max_streams", EVENTS), ("max_streams_per_user", EVENTS), ("max_live_queries", LIVE)] {
        let site = Site::with(&format!("[http_limits]\n{setting} = 2")).await;
        let _over_http = Stream::open(&site, path, "").await;
        let mut socket = Socket::connect(&site, &[]).await.unwrap();
        assert_eq!(socket.open(1, path, json!({})).await, 200);
        assert_eq!(socket.open(2, path, json!({})).await, 503);
        assert_eq!(Socket::connect(&site, &[]).await.unwrap().open(1, path, json!({})).await, 503);
        assert_eq!(reached_limits(&site).await, [format!("gateway.http_limits.{setting}")]);
    }
}
