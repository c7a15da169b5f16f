//! The open streams of one socket, and their flow control.

use super::frame::{GatewayFrame, StreamId};
use crate::http::leases::Revocation;
use crate::problem::Problem;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures::future::{BoxFuture, ready};
use futures::stream::{AbortHandle, BoxStream, SelectAll, abortable, once, unfold};
use futures::{FutureExt, StreamExt};
use std::collections::HashMap;
use tokio::sync::watch;

/// A stream pauses while the client has not read this many of its bytes.
const WINDOW_BYTES: u64 = 256 << 10;
const MAX_STREAMS: usize = 1_000;
/// Requests that are not accepted yet hold memory without a quota.
const MAX_UNACCEPTED: usize = 64;

#[derive(Default)]
pub(super) struct Streams {
    handles: HashMap<StreamId, Handle>,
    frames: SelectAll<BoxStream<'static, GatewayFrame>>,
    unaccepted: usize,
}

struct Handle {
    abort: AbortHandle,
    /// The total number of bytes after which the stream pauses.
    credit: watch::Sender<u64>,
    /// Whether the response has a successful status.
    is_accepted: bool,
}

impl Streams {
    pub(super) fn contains(&self, id: StreamId) -> bool {
        self.handles.contains_key(&id)
    }

    pub(super) fn has_accepted(&self) -> bool {
        self.handles.len() > self.unaccepted
    }

    /// Whether another message can be read. It cannot while many refusals wait to be sent.
    pub(super) fn has_room(&self) -> bool {
        self.unaccepted < 2 * MAX_UNACCEPTED
    }

    pub(super) fn open(&mut self, id: StreamId, mut response: BoxFuture<'static, Response>) {
        let limits =
            [(self.handles.len(), MAX_STREAMS, "streams"), (self.unaccepted, MAX_UNACCEPTED, "pending requests")];
        if let Some((_, limit, things)) = limits.into_iter().find(|(count, limit, _)| count >= limit) {
            let detail = format!("the limit of {limit} {things} per WebSocket is reached");
            let problem = Problem::new(StatusCode::TOO_MANY_REQUESTS, "limit_streams", detail);
            response = ready(problem.with("limit", limit).into_response()).boxed();
        }
        let (credit, granted) = watch::channel(WINDOW_BYTES);
        let (frames, abort) = abortable(response.map(move |response| frames(id, response, granted)).flatten_stream());
        self.handles.insert(id, Handle { abort, credit, is_accepted: false });
        self.unaccepted += 1;
        self.frames.push(frames.boxed());
    }

    /// Ignores an unknown stream, which may just have ended. So does [`Streams::close`].
    pub(super) fn grant(&self, id: StreamId, bytes: u32) {
        if let Some(handle) = self.handles.get(&id) {
            handle.credit.send_modify(|credit| *credit = credit.saturating_add(bytes.into()));
        }
    }

    pub(super) fn close(&mut self, id: StreamId) {
        if let Some(handle) = self.handles.remove(&id) {
            self.unaccepted -= usize::from(!handle.is_accepted);
            handle.abort.abort();
        }
    }

    /// Waits for the next frame of any stream. Returns `None` if there is no stream. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Option<GatewayFrame> {
        let frame = self.frames.next().await?;
        match frame {
            GatewayFrame::Response { id, status: 200, .. } => {
                self.handles.get_mut(&id)?.is_accepted = true;
                self.unaccepted -= 1;
            }
            GatewayFrame::End { id } => self.close(id),
            _ => {}
        }
        Some(frame)
    }
}

fn frames(id: StreamId, response: Response, credit: watch::Receiver<u64>) -> BoxStream<'static, GatewayFrame> {
    let (head, body) = response.into_parts();
    let headers = head.headers.iter().filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?))).collect();
    let first = GatewayFrame::Response { id, status: head.status.as_u16(), headers };
    // An error needs no credit, so that a client without a token cannot make the gateway keep anything.
    let is_error = !head.status.is_success();
    let Revocation(revoked) = head.extensions.get().cloned().unwrap_or_default();
    let state = (body.into_data_stream(), credit, revoked, 0);
    let data = unfold(state, move |(mut body, mut credit, revoked, sent)| async move {
        // A revoked stream must be read to its end, which frees its quota.
        revoked.run_until_cancelled(credit.wait_for(|credit| is_error || sent < *credit)).await;
        let chunk = body.next().await?.ok()?;
        // A chunk holds whole lines, so it never splits a character.
        let text = String::from_utf8_lossy(&chunk).into_owned();
        Some((GatewayFrame::Data { id, text }, (body, credit, revoked, sent + chunk.len() as u64)))
    });
    once(ready(first)).chain(data).chain(once(ready(GatewayFrame::End { id }))).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use std::convert::Infallible;

    const CHUNK_BYTES: u32 = WINDOW_BYTES as u32 / 4;

    fn endless() -> BoxFuture<'static, Response> {
        let chunks = futures::stream::repeat(Ok::<_, Infallible>("x".repeat(CHUNK_BYTES as usize)));
        ready(Response::new(Body::from_stream(chunks))).boxed()
    }

    /// Returns the stream of each chunk that is available.
    fn chunks(streams: &mut Streams) -> Vec<StreamId> {
        let frames = (0..100).filter_map(|_| streams.next().now_or_never().flatten());
        frames.filter_map(|frame| if let GatewayFrame::Data { id, .. } = frame { Some(id) } else { None }).collect()
    }

    #[test]
    fn a_stream_without_credit_pauses_alone() {
        let mut streams = Streams::default();
        for id in [1, 2] {
            streams.open(id, endless());
            assert_eq!(chunks(&mut streams), [id; 4]);
        }
        streams.grant(1, 2 * CHUNK_BYTES);
        streams.grant(2, CHUNK_BYTES);
        streams.close(2);
        assert_eq!((chunks(&mut streams), streams.frames.len()), (vec![1, 1], 1));
    }

    #[test]
    fn a_revoked_stream_needs_no_credit() {
        let (mut streams, revocation) = (Streams::default(), Revocation::default());
        let extension = axum::Extension(revocation.clone());
        streams.open(1, endless().map(|response| (extension, response).into_response()).boxed());
        assert_eq!(chunks(&mut streams).len(), 4);
        revocation.0.cancel();
        assert!(!chunks(&mut streams).is_empty());
    }

    #[tokio::test]
    async fn a_stream_beyond_the_limit_is_refused() {
        let mut streams = Streams::default();
        for id in 0..1_000 {
            let body = Body::from_stream(futures::stream::pending::<Result<String, Infallible>>());
            streams.open(id, ready(Response::new(body)).boxed());
            assert!(matches!(streams.next().await, Some(GatewayFrame::Response { status: 200, .. })));
        }
        streams.open(1_000, endless());
        assert!(matches!(streams.next().await, Some(GatewayFrame::Response { id: 1_000, status: 429, .. })));
    }

    #[tokio::test]
    async fn slow_requests_do_not_stop_the_reading() {
        let mut streams = Streams::default();
        for id in 0..=64 {
            streams.open(id, std::future::pending().boxed());
        }
        assert!(streams.has_room());
        assert!(matches!(streams.next().await, Some(GatewayFrame::Response { id: 64, status: 429, .. })));
    }
}
