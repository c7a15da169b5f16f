//! `GET /v1/socket`: many subscriptions and live queries over one WebSocket.
//!
//! Each stream is an HTTP request that passes through the usual guard and handler, with a token of its own. The socket
//! itself has no rights, so its handshake needs only an allowed origin.

mod frame;
mod streams;

use super::stream::KEEPALIVE_INTERVAL;
use super::{IDLE_TIMEOUT, MAX_BUFFER_BYTES, Place};
use crate::access::Peer;
use crate::app::App;
use crate::problem::Problem;
use axum::body::{Body, Bytes};
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN, SEC_WEBSOCKET_PROTOCOL, USER_AGENT};
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use frame::{ClientFrame, GatewayFrame, Open};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use streams::Streams;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};

pub(super) const PATH: &str = "/v1/socket";
const SUBPROTOCOL: &str = "enroute.v1";
/// It has room for the largest filter. A client without a token can make the gateway buffer this much.
const MAX_MESSAGE_BYTES: usize = 128 << 10;
const READ_BUFFER_BYTES: usize = 8 << 10;
/// The headers that a stream may set. Its origin and host are always those of the handshake.
const STREAM_HEADERS: [&str; 3] = ["accept", "authorization", "last-event-id"];

/// The guarded routes that a socket carries.
#[derive(Clone)]
pub(super) struct SocketRoutes(pub(super) Router);

/// Returns whether a WebSocket handshake is for this endpoint. MQTT clients may use the same path.
pub(super) fn is_requested(request: &Request) -> bool {
    let offered = super::header_text(request.headers(), SEC_WEBSOCKET_PROTOCOL);
    request.uri().path() == PATH && offered.split(',').any(|name| name.trim() == SUBPROTOCOL)
}

pub(super) async fn upgrade(
    State(app): State<App>,
    Extension(SocketRoutes(router)): Extension<SocketRoutes>,
    Extension(peer): Extension<Peer>,
    Extension(place): Extension<Place>,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, Problem> {
    let upgrade = upgrade.map_err(|_| {
        Problem::bad("no_websocket", "the request has not reached the gateway as a WebSocket handshake")
            .hint("a proxy must forward the headers Upgrade, Connection and Host")
    })?;
    let inherit = |name| headers.get(&name).map(|value| (name, value.clone()));
    let headers = [AUTHORIZATION, HOST, ORIGIN, USER_AGENT].into_iter().filter_map(inherit).collect();
    let dispatcher = Dispatcher { router: TowerToHyperService::new(router), peer, headers };
    let upgrade = upgrade.protocols([SUBPROTOCOL]).read_buffer_size(READ_BUFFER_BYTES).write_buffer_size(0);
    let (upgrade, stopping) = (upgrade.max_message_size(MAX_MESSAGE_BYTES), app.stopping());
    Ok(upgrade.max_frame_size(MAX_MESSAGE_BYTES).on_upgrade(async move |mut socket| {
        let served = stopping.run_until_cancelled(serve(&mut socket, &dispatcher)).await;
        if let Some(frame) = served.unwrap_or_else(|| close(close_code::AWAY, "the gateway is shutting down")) {
            send(&mut socket, Message::Close(Some(frame))).await;
        }
        // Until here, the socket counts as an HTTP connection.
        drop(place);
    }))
}

/// Serves a socket until it fails, or until it must be closed with the returned frame.
async fn serve(socket: &mut WebSocket, dispatcher: &Dispatcher) -> Option<CloseFrame> {
    let mut streams = Streams::default();
    let (mut last_received, mut last_used) = (Instant::now(), Instant::now());
    let mut heartbeats = interval_at(last_used + KEEPALIVE_INTERVAL, KEEPALIVE_INTERVAL);
    heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            message = socket.recv(), if streams.has_room() => {
                last_received = Instant::now();
                if let Err(reason) = on_message(message?.ok()?, &mut streams, dispatcher) {
                    return close(close_code::POLICY, &reason);
                }
            }
            Some(frame) = streams.next() => send(socket, frame.into()).await?,
            _ = heartbeats.tick() => {
                if streams.has_accepted() {
                    last_used = Instant::now();
                }
                if last_received.min(last_used).elapsed() >= IDLE_TIMEOUT {
                    return close(close_code::NORMAL, "the connection is idle");
                }
                send(socket, Message::Ping(Bytes::new())).await?;
                send(socket, GatewayFrame::Heartbeat.into()).await?;
            }
        }
    }
}

/// Fails if the message violates the protocol.
fn on_message(message: Message, streams: &mut Streams, dispatcher: &Dispatcher) -> Result<(), String> {
    let text = match message {
        Message::Text(text) => text,
        Message::Binary(_) => return Err("messages must be text".to_owned()),
        Message::Ping(_) | Message::Pong(_) | Message::Close(_) => return Ok(()),
    };
    match serde_json::from_str(&text).map_err(|error| format!("invalid message: {error}"))? {
        ClientFrame::Open(Open { id, .. }) if streams.contains(id) => return Err(format!("stream {id} is open")),
        ClientFrame::Open(open) => streams.open(open.id, dispatcher.call(open)),
        ClientFrame::Credit { id, bytes } => streams.grant(id, bytes),
        ClientFrame::Close { id } => streams.close(id),
    }
    Ok(())
}

/// Returns `None` if the connection has failed or is stalled.
async fn send(socket: &mut WebSocket, message: Message) -> Option<()> {
    timeout(IDLE_TIMEOUT, socket.send(message)).await.ok()?.ok()
}

fn close(code: u16, reason: &str) -> Option<CloseFrame> {
    /// See RFC 6455, section 5.5.
    const MAX_REASON_BYTES: usize = 123;
    Some(CloseFrame { code, reason: reason[..reason.floor_char_boundary(MAX_REASON_BYTES)].into() })
}

/// Runs the requests of one socket.
struct Dispatcher {
    router: TowerToHyperService<Router>,
    peer: Peer,
    /// The headers of the handshake that apply to each request.
    headers: HeaderMap,
}

impl Dispatcher {
    fn call(&self, open: Open) -> BoxFuture<'static, Response> {
        match self.request(open) {
            Ok(request) => self.router.call(request).map(IntoResponse::into_response).boxed(),
            Err(problem) => ready(problem.into_response()).boxed(),
        }
    }

    fn request(&self, Open { path, headers, body, .. }: Open) -> Result<Request, Problem> {
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let request = Request::builder().method(method).uri(&path).extension(self.peer.clone());
        // A full URL would replace the host that the guard checks.
        let request = request.body(Body::from(body.unwrap_or_default())).ok().filter(|it| it.uri().host().is_none());
        let mut request = request.ok_or_else(|| Problem::bad("options", "path must be a path with a query"))?;
        *request.headers_mut() = self.headers.clone();
        for (name, value) in headers {
            let name = STREAM_HEADERS.into_iter().find(|known| known.eq_ignore_ascii_case(&name));
            let value = HeaderValue::from_bytes(value.as_bytes()).ok().filter(|it| it.len() <= MAX_BUFFER_BYTES);
            let Some((name, value)) = name.zip(value) else {
                let hint = format!("a stream may set {}", STREAM_HEADERS.join(", "));
                return Err(Problem::bad("options", "a header has an unknown name or an invalid value").hint(hint));
            };
            request.headers_mut().insert(name, value);
        }
        Ok(request)
    }
}
