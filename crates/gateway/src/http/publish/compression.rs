//! Unpacks a request body with `Content-Encoding: gzip` while it arrives.

use crate::problem::Problem;
use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_ENCODING;
use axum::http::{HeaderMap, StatusCode};
use bytes::Buf;
use enroute_client_core::memory::STEP_BYTES;
use enroute_input::Gunzip;
use futures::{StreamExt, stream};
use http_body_util::BodyExt;
use std::error::Error;
use std::io::{self, BufRead, ErrorKind, Read};

/// The reason why a compressed body ends early.
#[derive(Debug, thiserror::Error)]
enum UnpackError {
    #[error(transparent)]
    Body(axum::Error),
    #[error(transparent)]
    Damaged(io::Error),
    #[error("the unpacked body exceeds the limit of {0} bytes")]
    TooLarge(usize),
}

struct Unpacker {
    body: Body,
    gunzip: Gunzip<Arrived>,
    unpacked: usize,
    limit: usize,
}

/// The compressed bytes that have arrived. Reading beyond them fails with [`ErrorKind::WouldBlock`].
#[derive(Default)]
struct Arrived {
    bytes: Bytes,
    is_last: bool,
}

/// Returns the content codings of a request in lower case, if it has any.
pub(super) fn coding(headers: &HeaderMap) -> Option<String> {
    let mut codings = Vec::new();
    for header in headers.get_all(CONTENT_ENCODING) {
        codings.extend(String::from_utf8_lossy(header.as_bytes()).split(',').map(|it| it.trim().to_ascii_lowercase()));
    }
    codings.retain(|coding| !coding.is_empty() && coding != "identity");
    (!codings.is_empty()).then(|| codings.join(", "))
}

/// Returns the body without its content coding. Reading it fails after `limit` unpacked bytes.
pub(super) async fn unpack(headers: &HeaderMap, body: Body, limit: impl Fn() -> usize) -> Result<Body, Problem> {
    match coding(headers).as_deref() {
        None => Ok(body),
        Some("gzip" | "x-gzip") => {
            let unpacker = Unpacker { body, gunzip: Gunzip::new(Arrived::default()), unpacked: 0, limit: limit() };
            Ok(Body::from_stream(stream::try_unfold(unpacker, Unpacker::step).fuse()))
        }
        Some(other) => {
            super::discard(body).await;
            Err(compressed(other).hint("send it uncompressed, or with gzip"))
        }
    }
}

/// Refuses a body with a content coding, for an endpoint that does not unpack it.
pub(crate) fn refuse_compressed(headers: &HeaderMap) -> Result<(), Problem> {
    coding(headers).map_or(Ok(()), |coding| Err(compressed(&coding).hint("send it uncompressed")))
}

pub(super) fn compressed(coding: &str) -> Problem {
    unsupported(format!("the body is compressed: {coding}"))
}

fn unsupported(detail: String) -> Problem {
    Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "content_encoding", detail)
}

/// Describes the error with which a body has ended.
pub(crate) fn unreadable(error: axum::Error) -> Problem {
    match std::iter::successors(error.source(), |&cause| cause.source()).find_map(|cause| cause.downcast_ref()) {
        Some(UnpackError::Damaged(_)) => unsupported(error.to_string())
            .hint("check that the body is gzip; curl needs --data-binary for that, because -d alters it"),
        Some(UnpackError::TooLarge(limit)) => {
            Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "limit_unpacked", error.to_string())
                .hint("send smaller batches, or raise gateway.http_limits.max_unpacked_size")
                .with("limit", *limit)
        }
        Some(UnpackError::Body(_)) | None => Problem::bad("body", format!("cannot read the body: {error}")),
    }
}

impl Unpacker {
    async fn step(mut self) -> Result<Option<(Vec<u8>, Unpacker)>, UnpackError> {
        // One packet can unpack to megabytes, which must not keep other tasks from this thread.
        tokio::task::yield_now().await;
        match self.read().await {
            Ok(chunk) => Ok((!chunk.is_empty()).then_some((chunk, self))),
            Err(error) => {
                super::discard(self.body).await;
                Err(error)
            }
        }
    }

    /// Returns the next unpacked chunk, which is empty at the end.
    async fn read(&mut self) -> Result<Vec<u8>, UnpackError> {
        let mut chunk = vec![0; STEP_BYTES];
        let length = loop {
            match self.gunzip.read(&mut chunk) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => break result.map_err(UnpackError::Damaged)?,
            }
            let frame = self.body.frame().await.transpose().map_err(UnpackError::Body)?;
            let is_last = frame.is_none();
            let bytes = frame.and_then(|frame| frame.into_data().ok()).unwrap_or_default();
            *self.gunzip.get_mut() = Arrived { bytes, is_last };
        };
        chunk.truncate(length);
        self.unpacked = self.unpacked.saturating_add(length);
        if self.unpacked > self.limit { Err(UnpackError::TooLarge(self.limit)) } else { Ok(chunk) }
    }
}

impl Read for Arrived {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

impl BufRead for Arrived {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.bytes.is_empty() && !self.is_last { Err(ErrorKind::WouldBlock.into()) } else { Ok(&self.bytes) }
    }

    fn consume(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    #[tokio::test]
    async fn members_may_be_split_anywhere_and_the_limit_is_exact() {
        let (text, mut member) = ("{}\n".repeat(20_000), Vec::new());
        let builder = flate2::GzBuilder::new().filename("events.jsonl");
        builder.read(text.as_bytes(), Default::default()).read_to_end(&mut member).unwrap();
        let packed = [&member[..], &[0; 3], &member].concat();
        let headers = HeaderMap::from_iter([(CONTENT_ENCODING, HeaderValue::from_static("identity, GZip"))]);
        for size in [1, 2, 7, member.len(), packed.len()] {
            for limit in [2 * text.len(), 2 * text.len() - 1] {
                let chunks: Vec<io::Result<_>> = packed.chunks(size).map(|chunk| Ok(chunk.to_vec())).collect();
                let body = unpack(&headers, Body::from_stream(stream::iter(chunks)), || limit).await.unwrap();
                let unpacked = body.collect().await.ok().map(|all| all.to_bytes());
                assert_eq!(unpacked, (limit == 2 * text.len()).then(|| text.repeat(2).into()), "{size}");
            }
        }
    }
}
