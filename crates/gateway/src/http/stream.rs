//! The formats of a streaming response.

use super::header_text;
use axum::body::Body;
use axum::http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName};
use axum::response::{IntoResponse, Response};
use futures::Stream;
use serde::Serialize;
use std::convert::Infallible;
use std::time::Duration;

/// Target size of a body chunk when many objects are waiting.
pub(super) const CHUNK_BYTES: usize = 32 << 10;
/// Interval between keepalives on an idle stream.
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The value "no" disables response buffering in nginx.
const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// The output format of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamFormat {
    /// Server-sent events, for browsers.
    EventStream,
    /// One JSON object per line.
    JsonLines,
}

impl StreamFormat {
    /// Returns the format that a request accepts.
    pub(super) fn of(headers: &HeaderMap) -> StreamFormat {
        if header_text(headers, ACCEPT).contains("text/event-stream") {
            StreamFormat::EventStream
        } else {
            StreamFormat::JsonLines
        }
    }

    pub(super) fn response(self, chunks: impl Stream<Item = Result<Vec<u8>, Infallible>> + Send + 'static) -> Response {
        let content_type = match self {
            StreamFormat::EventStream => "text/event-stream",
            StreamFormat::JsonLines => "application/x-ndjson",
        };
        let headers = [(CONTENT_TYPE, content_type), (CACHE_CONTROL, "no-store"), (ACCEL_BUFFERING, "no")];
        (headers, Body::from_stream(chunks)).into_response()
    }

    /// Encodes one object. Notices have a `name`, and events have none.
    pub(super) fn write(self, name: Option<&str>, value: &impl Serialize, written: &mut Vec<u8>) {
        self.begin(name, written);
        // Writing string-keyed JSON to memory cannot fail, and the output has no line breaks.
        let _ = serde_json::to_writer(&mut *written, value);
        self.finish(written);
    }

    /// Writes the event that `write` appends as one line of JSON.
    pub(super) fn write_event(self, written: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
        self.begin(None, written);
        write(written);
        self.finish(written);
    }

    /// Writes an object that is already one line of JSON.
    pub(super) fn write_text(self, name: &str, json: &str, written: &mut Vec<u8>) {
        self.begin(Some(name), written);
        written.extend_from_slice(json.as_bytes());
        self.finish(written);
    }

    pub(super) fn keepalive(self) -> &'static [u8] {
        match self {
            StreamFormat::EventStream => b":\n\n",
            StreamFormat::JsonLines => b"\n",
        }
    }

    fn begin(self, name: Option<&str>, written: &mut Vec<u8>) {
        if self == StreamFormat::EventStream {
            if let Some(name) = name {
                written.extend_from_slice(format!("event: {name}\n").as_bytes());
            }
            written.extend_from_slice(b"data: ");
        }
    }

    fn finish(self, written: &mut Vec<u8>) {
        written.extend_from_slice(if self == StreamFormat::EventStream { b"\n\n" } else { b"\n" });
    }
}
