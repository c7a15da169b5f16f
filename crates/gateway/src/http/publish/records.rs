//! Reads JSON records from a request body.

use super::charset::CharsetDecoder;
use super::compression::unreadable;
use crate::problem::Problem;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use enroute_input::{Flaw, Splitter};
use http_body_util::BodyExt;
use std::task::Poll;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Maximum size of one object in UTF-8.
const MAX_OBJECT_BYTES: usize = 1 << 20;

/// Time limit for draining the body of a failed request.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads a body on demand, so that a slow broker applies backpressure to the client.
pub(crate) struct Records {
    body: Body,
    text: CharsetDecoder,
    splitter: Splitter,
    seen: Seen,
    stopping: CancellationToken,
}

/// The kind of content that has been read from the body so far.
enum Seen {
    Nothing,
    /// Only documents without the array of `each`. Skipping them all would answer a misspelt name with status 200.
    NoArray,
    Record,
}

/// The text of one object.
pub(crate) struct Record<'r> {
    /// The line on which the object starts, counted from 1.
    pub(crate) line: u64,
    pub(crate) json: Result<&'r str, Problem>,
    /// Whether the object is the first of a chunk, so that time may have passed since the previous one.
    pub(crate) follows_read: bool,
}

impl Records {
    /// With `each`, the records are the elements of the arrays of that name.
    pub(crate) fn of(
        headers: &HeaderMap,
        body: Body,
        each: Option<&str>,
        stopping: CancellationToken,
    ) -> Result<Records, Problem> {
        let splitter = Splitter::new(each, MAX_OBJECT_BYTES);
        Ok(Records { body, text: CharsetDecoder::of(headers)?, splitter, seen: Seen::Nothing, stopping })
    }

    /// Returns the next record, or `None` at the end of the body. After an error, no further record can be found.
    pub(crate) async fn next(&mut self) -> Result<Option<Record<'_>>, Problem> {
        let mut follows_read = false;
        let found = loop {
            match self.splitter.find() {
                Ok(Poll::Ready(Some(found))) => break found,
                Ok(Poll::Ready(None)) if matches!(self.seen, Seen::NoArray) => {
                    return Err(no_array("no document has the array that `each` names".to_owned()).with("line", 1));
                }
                Ok(Poll::Ready(None)) => return Ok(None),
                Ok(Poll::Pending) => self.read().await?,
                Err(broken) => return Err(Problem::bad("event_syntax", broken.to_string()).with("line", broken.line)),
            }
            follows_read = true;
        };
        let is_cut_off = found.is_cut_off;
        let enroute_input::Record { line, json, original, .. } = self.splitter.record(found);
        self.seen = match (&self.seen, &json) {
            (Seen::Nothing | Seen::NoArray, Err(Flaw::NoArray(_))) => Seen::NoArray,
            _ => Seen::Record,
        };
        let json = match json {
            Ok(_) | Err(Flaw::TooLong) if !original.starts_with(b"{") => Err(no_object(original)),
            Ok(_) if is_cut_off => Err(truncated("the object that starts on this line is not closed".to_owned())),
            json => json.map_err(|flaw| self.describe(&flaw)),
        };
        Ok(Some(Record { line, json, follows_read }))
    }

    fn describe(&self, flaw: &Flaw) -> Problem {
        match flaw {
            Flaw::TooLong => too_long(),
            Flaw::NotUtf8 => self.text.malformed(),
            Flaw::NoArray(_) => no_array(flaw.to_string()),
            Flaw::Remainder(_) | Flaw::OpenArray => truncated(flaw.to_string()),
        }
    }

    async fn read(&mut self) -> Result<(), Problem> {
        let line = self.splitter.line();
        let frame = tokio::select! {
            frame = self.body.frame() => frame.transpose(),
            // A body may be endless, so shutdown interrupts it. The error tells the client how far it got.
            () = self.stopping.cancelled() => return Err(shutting_down().with("line", line)),
        };
        let frame = frame.map_err(|error| unreadable(error).with("line", line))?;
        let is_last = frame.is_none();
        if is_last {
            self.splitter.finish();
        }
        let bytes = frame.and_then(|frame| frame.into_data().ok()).unwrap_or_default();
        self.text.decode(&bytes, is_last, self.splitter.buffer()).map_err(|problem| problem.with("line", line))
    }

    /// Drains the body for a while, because a client that is still sending might otherwise miss the response.
    pub(crate) async fn discard(self) {
        discard(self.body).await;
    }
}

fn no_object(text: &[u8]) -> Problem {
    let text = text.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let found: String = text.chars().take_while(|c| !matches!(c, '\r' | '\n')).take(20).collect();
    Problem::bad("event_syntax", format!("expected a JSON object, found {found:?}"))
        .hint(r#"an event looks like {"kind":"flight","dep_delay":75}"#)
}

fn no_array(detail: String) -> Problem {
    Problem::bad("event_syntax", detail).hint("check the parameter each")
}

fn truncated(detail: String) -> Problem {
    Problem::bad("event_syntax", detail).hint("check whether the body is truncated")
}

fn too_long() -> Problem {
    let detail = format!("the object that starts on this line exceeds {MAX_OBJECT_BYTES} bytes");
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "limit_object", detail)
        .hint("send smaller events, unwrap a batch with each=ARRAY, or check for a missing bracket or quote")
        .with("limit", MAX_OBJECT_BYTES)
}

fn shutting_down() -> Problem {
    Problem::shutting_down().hint("send the remaining events later, or to another broker")
}

/// See [`Records::discard`].
pub(crate) async fn discard(mut body: Body) {
    // A client that keeps sending after the timeout is not waited for.
    let _ = timeout(DRAIN_TIMEOUT, async { while let Some(Ok(_)) = body.frame().await {} }).await;
}
