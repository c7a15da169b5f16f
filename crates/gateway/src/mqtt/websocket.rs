//! MQTT over WebSocket, for browsers and for networks that allow only HTTP.

use super::Mqtt;
use super::packet::MAX_PACKET_BYTES;
use crate::access::Peer;
use crate::app::App;
use crate::problem::Problem;
use axum::Extension;
use axum::body::Bytes;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade, rejection::WebSocketUpgradeRejection};
use axum::http::StatusCode;
use axum::response::Response;
use futures::{Sink, Stream};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::task::TaskTracker;

/// Size of the read buffer.
const READ_BUFFER_BYTES: usize = 8 << 10;

pub(crate) async fn upgrade(
    Extension(mqtt): Extension<Option<Mqtt>>,
    Extension(app): Extension<App>,
    Extension(connections): Extension<TaskTracker>,
    Extension(mut peer): Extension<Peer>,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, Problem> {
    let Some(mqtt) = mqtt else {
        let problem = Problem::new(StatusCode::NOT_FOUND, "no_mqtt", "MQTT is not enabled on this gateway");
        return Err(problem.hint("start the broker with --mqtt"));
    };
    let upgrade = upgrade.map_err(|error| {
        Problem::bad("no_websocket", error.body_text())
            .hint("this endpoint serves MQTT over WebSocket; connect with an MQTT client")
    })?;
    let Some(permit) = app.devices().admit_socket() else {
        return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "limit_connections", "too many connections"));
    };
    // One WebSocket message may carry several packets.
    let upgrade = upgrade
        .protocols(["mqtt", "mqttv3.1"])
        .max_message_size(2 * MAX_PACKET_BYTES)
        .max_frame_size(2 * MAX_PACKET_BYTES);
    peer.scheme = if matches!(peer.scheme, "https" | "mqtts" | "wss") { "wss" } else { "ws" };
    // Shutdown waits for the tracked connections, so that their wills are published.
    let tracked = connections.token();
    Ok(upgrade.read_buffer_size(READ_BUFFER_BYTES).write_buffer_size(0).on_upgrade(async move |socket| {
        mqtt.serve(app.devices().meter(Box::new(Socket { socket, read: Bytes::new() })), peer, permit).await;
        drop(tracked);
    }))
}

/// Adapts a WebSocket to a byte stream, ignoring message boundaries.
struct Socket {
    socket: WebSocket,
    /// Bytes received and not yet read.
    read: Bytes,
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.read.is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_next(context)) {
                Some(Ok(Message::Binary(bytes))) => self.read = bytes,
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => {}
                Some(Ok(Message::Text(_))) => {
                    return Poll::Ready(Err(io::Error::other("MQTT requires binary WebSocket messages")));
                }
                Some(Ok(Message::Close(_))) | None => return Poll::Ready(Ok(())),
                Some(Err(error)) => return Poll::Ready(Err(io::Error::other(error))),
            }
        }
        let count = self.read.len().min(buffer.remaining());
        buffer.put_slice(&self.read.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(Pin::new(&mut self.socket).poll_ready(context)).map_err(io::Error::other)?;
        let message = Message::Binary(Bytes::copy_from_slice(bytes));
        Pin::new(&mut self.socket).start_send(message).map_err(io::Error::other)?;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context).map_err(io::Error::other)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(context).map_err(io::Error::other)
    }
}
