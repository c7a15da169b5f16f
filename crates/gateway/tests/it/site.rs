//! The test fixture: a broker with a gateway, and an HTTP client.

use enroute_gateway::{Behalf, Gateway, GatewayConfig, TokenHash};
use enroute_node::{Node, NodeBuilder};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// Far longer than any step takes. Reaching it fails the test.
const DEADLINE: Duration = Duration::from_secs(60);

/// Returns the TOML entry of a user.
pub(crate) fn user(name: &str, token: &str) -> String {
    format!("[[users]]\nname = '{name}'\ntoken = '{}'\n", TokenHash::of(token))
}

pub(crate) struct Site {
    pub(crate) node: Arc<Node>,
    pub(crate) gateway: Gateway,
}

/// A complete response.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    pub(crate) headers: hyper::HeaderMap,
    pub(crate) body: String,
}

impl Site {
    pub(crate) async fn start() -> Site {
        Site::with("").await
    }

    /// Starts a gateway that also serves MQTT.
    pub(crate) async fn mqtt(settings: &str) -> Site {
        Site::with(&format!("mqtt = '127.0.0.1:0'\n{settings}")).await
    }

    /// Starts a gateway with these TOML settings.
    pub(crate) async fn with(settings: &str) -> Site {
        Site::of(Node::builder(), settings).await
    }

    pub(crate) async fn of(node: NodeBuilder, settings: &str) -> Site {
        Site::in_front_of(Arc::new(node.start().await.unwrap()), settings, None).await
    }

    /// Starts a gateway, which itself has the rights of the user `own`, or else all.
    pub(crate) async fn in_front_of(node: Arc<Node>, settings: &str, own: Option<&'static str>) -> Site {
        let mut config: GatewayConfig = toml::from_str(settings).unwrap();
        config.http.get_or_insert("127.0.0.1:0".parse().unwrap());
        let broker = Arc::clone(&node);
        let connect = move |behalf, options| {
            let broker = Arc::clone(&broker);
            async move {
                match behalf {
                    Behalf::User(name) => broker.client_for(Some(&name), options).await,
                    Behalf::Anybody => broker.client_for(None, options).await,
                    _ if own.is_some() => broker.client_for(own, options).await,
                    _ => broker.client_with(options).await,
                }
            }
        };
        let gateway = Gateway::start(config, connect).await.unwrap();
        if let Some(devices) = gateway.devices() {
            node.report_devices(devices);
        }
        node.report_gateway_problems(gateway.problem_source());
        Site { gateway, node }
    }

    /// Sends a request and returns as soon as the response headers arrive.
    pub(crate) async fn ask(&self, request: Request<Full<Bytes>>) -> Response<Incoming> {
        let stream = TcpStream::connect(self.gateway.address()).await.unwrap();
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        soon(sender.send_request(request)).await.unwrap()
    }

    /// Sends `GET /path` or `POST /path`, with one header per line of `headers`.
    pub(crate) async fn call(&self, line: &str, headers: &str, body: impl Into<Bytes>) -> HttpResponse {
        HttpResponse::of(self.ask(self.request(line, headers, body)).await).await
    }

    pub(crate) fn request(&self, line: &str, headers: &str, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
        let (method, path) = line.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(path);
        if !headers.contains("host: ") {
            request = request.header("host", self.gateway.address().to_string());
        }
        for (name, value) in headers.lines().filter_map(|header| header.split_once(": ")) {
            request = request.header(name, value.as_bytes());
        }
        request.body(Full::new(body.into())).unwrap()
    }
}

impl HttpResponse {
    pub(crate) async fn of(response: Response<Incoming>) -> HttpResponse {
        let (head, body) = response.into_parts();
        let body = soon(body.collect()).await.unwrap().to_bytes();
        let body = String::from_utf8(body.to_vec()).unwrap();
        HttpResponse { status: head.status.as_u16(), headers: head.headers, body }
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Checks that the response is an RFC 9457 problem, and returns its kind.
    pub(crate) fn problem(&self) -> String {
        let problem = self.json();
        assert_eq!(self.headers["content-type"], "application/problem+json", "{self:?}");
        assert_eq!(problem["status"], self.status, "{self:?}");
        assert!(problem["detail"].as_str().is_some_and(|detail| !detail.is_empty()), "{self:?}");
        problem["kind"].as_str().unwrap().to_owned()
    }
}

/// A streaming response, read line by line.
pub(crate) struct Stream {
    pub(crate) head: hyper::http::response::Parts,
    body: Incoming,
    read: Vec<u8>,
}

impl Stream {
    pub(crate) async fn open(site: &Site, path: &str, headers: &str) -> Stream {
        let answer = site.ask(site.request(&format!("GET {path}"), headers, "")).await;
        if answer.status() != 200 {
            panic!("{:?}", HttpResponse::of(answer).await);
        }
        let (head, body) = answer.into_parts();
        Stream { head, body, read: Vec::new() }
    }

    /// Returns the next line, or `None` at the end.
    pub(crate) async fn line(&mut self) -> Option<String> {
        loop {
            if let Some(end) = self.read.iter().position(|&byte| byte == b'\n') {
                let line: Vec<u8> = self.read.drain(..=end).collect();
                return Some(String::from_utf8(line).unwrap().trim_end().to_owned());
            }
            let frame = soon(self.body.frame()).await?.unwrap();
            self.read.extend_from_slice(frame.data_ref().unwrap());
        }
    }

    /// Reads the id with which a stream of server-sent events starts.
    pub(crate) async fn first_id(&mut self) -> String {
        let id = self.line().await.unwrap().strip_prefix("id: ").unwrap().to_owned();
        assert_eq!(self.line().await.unwrap(), "");
        id
    }

    /// Returns the next object, and skips keepalives.
    pub(crate) async fn json(&mut self) -> Value {
        let mut line = String::new();
        soon(async {
            while line.is_empty() {
                line = self.line().await.unwrap();
            }
        })
        .await;
        serde_json::from_str(&line).unwrap()
    }
}

/// Awaits a future, and fails the test after the deadline.
pub(crate) async fn soon<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, work).await.expect("it does not come")
}

/// Stops the clock of a single-threaded runtime until it is dropped, while sockets and the disk keep working.
pub(crate) struct FrozenClock {
    _release: std::sync::mpsc::Sender<()>,
}

impl FrozenClock {
    pub(crate) fn new() -> FrozenClock {
        tokio::time::pause();
        let (release, released) = std::sync::mpsc::channel();
        // A paused clock jumps to the next timer unless a blocking task runs. The timeout lets a test that hangs fail.
        tokio::task::spawn_blocking(move || released.recv_timeout(std::time::Duration::from_secs(60)));
        FrozenClock { _release: release }
    }
}

impl Drop for FrozenClock {
    fn drop(&mut self) {
        tokio::time::resume();
    }
}
