//! The messages of the socket. Each is one JSON object in a text frame.

use axum::extract::ws::Message;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The number that the client has chosen for a stream.
pub(super) type StreamId = u32;

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum ClientFrame {
    Open(Open),
    /// The client has read this many more bytes of the stream's text.
    Credit {
        id: StreamId,
        bytes: u32,
    },
    Close {
        id: StreamId,
    },
}

/// An HTTP request. It is a `POST` if it has a body, and otherwise a `GET`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Open {
    pub(super) id: StreamId,
    /// The path with its query.
    pub(super) path: String,
    #[serde(default)]
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: Option<String>,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum GatewayFrame {
    Response {
        id: StreamId,
        status: u16,
        headers: Value,
    },
    /// The next part of the response's body.
    Data {
        id: StreamId,
        text: String,
    },
    End {
        id: StreamId,
    },
    /// A page cannot see pings, so it needs this to detect a dead connection.
    Heartbeat,
}

impl From<GatewayFrame> for Message {
    fn from(frame: GatewayFrame) -> Message {
        // Plain structs under string keys always serialise.
        Message::text(serde_json::to_string(&frame).unwrap_or_default())
    }
}
