//! Splits a request body into JSON objects: one per line, spanning several lines, in an array, or concatenated.

use super::charset::CharsetDecoder;
use crate::problem::Problem;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use enroute_filter::JsonScanner;
use http_body_util::BodyExt;
use std::ops::Range;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Maximum size of one object in UTF-8.
pub(crate) const MAX_OBJECT_BYTES: usize = 1 << 20;

/// Time limit for draining the body of a failed request.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads a body on demand, so that a slow broker applies backpressure to the client.
pub(crate) struct Records {
    body: Body,
    text: CharsetDecoder,
    objects: Objects,
    is_over: bool,
    stopping: CancellationToken,
}

/// The text of one object.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Record<'r> {
    /// The line on which the object starts, counted from 1.
    pub(crate) line: u64,
    pub(crate) json: &'r str,
    /// Whether the object is the first of a chunk, so that time may have passed since the previous one.
    pub(crate) follows_read: bool,
}

impl Records {
    pub(crate) fn of(headers: &HeaderMap, body: Body, stopping: CancellationToken) -> Result<Records, Problem> {
        Ok(Records { body, text: CharsetDecoder::of(headers)?, objects: Objects::default(), is_over: false, stopping })
    }

    /// Returns the next object, or `None` at the end of the body.
    pub(crate) async fn next(&mut self) -> Result<Option<Record<'_>>, Problem> {
        let mut follows_read = false;
        let (line, object) = loop {
            match self.objects.find()? {
                Some(found) => break found,
                None if self.is_over => return self.objects.end().map(|()| None),
                None => self.read().await?,
            }
            follows_read = true;
        };
        Ok(Some(Record { line, json: &self.objects.text[object], follows_read }))
    }

    async fn read(&mut self) -> Result<(), Problem> {
        self.objects.compact();
        let line = self.objects.line + 1;
        let frame = tokio::select! {
            frame = self.body.frame() => frame.transpose(),
            // A body may be endless, so shutdown interrupts it. The error tells the client how far it got.
            () = self.stopping.cancelled() => return Err(shutting_down().with("line", line)),
        };
        let broken = |error| Problem::bad("body", format!("cannot read the body: {error}")).with("line", line);
        let frame = frame.map_err(broken)?;
        self.is_over = frame.is_none();
        let bytes = frame.and_then(|frame| frame.into_data().ok()).unwrap_or_default();
        self.text.decode(&bytes, self.is_over, &mut self.objects.text).map_err(|problem| problem.with("line", line))
    }

    /// Drains the body for a while, because a client that is still sending might otherwise miss the response.
    pub(crate) async fn discard(self) {
        discard(self.body).await;
    }
}

fn shutting_down() -> Problem {
    Problem::shutting_down().hint("send the remaining events later, or to another broker")
}

/// See [`Records::discard`].
pub(crate) async fn discard(mut body: Body) {
    // A client that keeps sending after the timeout is not waited for.
    let _ = timeout(DRAIN_TIMEOUT, async { while let Some(Ok(_)) = body.frame().await {} }).await;
}

/// Finds objects in a buffer that grows as the body arrives.
#[derive(Default)]
struct Objects {
    text: String,
    /// Number of bytes scanned.
    at: usize,
    /// Number of line breaks scanned.
    line: u64,
    scanner: JsonScanner,
    /// The object whose end has not arrived yet.
    open: Option<OpenObject>,
}

/// The position of an unfinished object.
#[derive(Clone, Copy)]
struct OpenObject {
    begin: usize,
    line: u64,
}

impl Objects {
    /// Returns the line and byte range of the next object, if it is complete.
    fn find(&mut self) -> Result<Option<(u64, Range<usize>)>, Problem> {
        if self.open.is_none() {
            self.skip_separators()?;
        }
        let Some(open) = self.open else { return Ok(None) };
        let rest = &self.text.as_bytes()[self.at..];
        // A broken object keeps the offending byte, so that the parser's error points at it.
        let end = self.scanner.find_end(rest).map(|end| end + usize::from(self.scanner.is_broken()));
        let scanned = &rest[..end.unwrap_or(rest.len())];
        self.at += scanned.len();
        self.line += memchr::memchr_iter(b'\n', scanned).count() as u64;
        if self.at - open.begin > MAX_OBJECT_BYTES {
            return Err(open.too_long());
        }
        Ok(self.open.take_if(|_| end.is_some()).map(|open| (open.line + 1, open.begin..self.at)))
    }

    /// Skips to the start of the next object, and opens it.
    fn skip_separators(&mut self) -> Result<(), Problem> {
        while let Some(&byte) = self.text.as_bytes().get(self.at) {
            match byte {
                b'{' => {
                    self.scanner.start_record();
                    self.open = Some(OpenObject { begin: self.at, line: self.line });
                    break;
                }
                _ if self.scanner.skip_separator(byte) => self.line += u64::from(byte == b'\n'),
                // Concatenating files leaves byte-order marks between objects.
                _ if self.text[self.at..].starts_with('\u{feff}') => self.at += 2,
                _ => return Err(self.no_object()),
            }
            self.at += 1;
        }
        Ok(())
    }

    fn no_object(&self) -> Problem {
        let found: String = self.text[self.at..].chars().take_while(|c| !c.is_control()).take(20).collect();
        Problem::bad("event_syntax", format!("expected a JSON object, found {found:?}"))
            .hint(r#"an event looks like {"kind":"flight","dep_delay":75}"#)
            .with("line", self.line + 1)
    }

    /// Removes the consumed text from the buffer.
    fn compact(&mut self) {
        let begin = self.open.as_ref().map_or(self.at, |open| open.begin);
        self.text.drain(..begin);
        self.at -= begin;
        if let Some(open) = &mut self.open {
            open.begin = 0;
        }
    }

    /// Fails if the body ends inside an object or array.
    fn end(&self) -> Result<(), Problem> {
        let (what, line) = match &self.open {
            Some(open) => ("object that starts on this line", open.line),
            None if self.scanner.in_array() => ("array", self.line),
            None => return Ok(()),
        };
        let problem = Problem::bad("event_syntax", format!("the {what} is not closed"))
            .hint("check whether the body is truncated");
        Err(problem.with("line", line + 1))
    }
}

impl OpenObject {
    fn too_long(&self) -> Problem {
        let detail = format!("the object that starts on this line exceeds {MAX_OBJECT_BYTES} bytes");
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "limit_object", detail)
            .hint("send smaller events, and check for a missing bracket or quote")
            .with("limit", MAX_OBJECT_BYTES)
            .with("line", self.line + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns each object with its line, followed by the final error if any. Checks several chunk sizes.
    fn read(text: &str) -> Vec<(u64, String)> {
        let read = |piece: usize| {
            let (mut objects, mut all) = (Objects::default(), Vec::new());
            let chars: Vec<char> = text.chars().collect();
            for piece in chars.chunks(piece) {
                objects.compact();
                objects.text.extend(piece);
                loop {
                    match objects.find() {
                        Ok(None) => break,
                        Ok(Some((line, object))) => all.push((line, objects.text[object].to_owned())),
                        Err(problem) => {
                            all.push((0, format!("{problem:?}")));
                            return all;
                        }
                    }
                }
            }
            all.extend(objects.end().err().map(|problem| (0, format!("{problem:?}"))));
            all
        };
        let whole = read(usize::MAX);
        assert!((1..10).all(|piece| read(piece).len() == whole.len()), "{text}");
        whole
    }

    #[test]
    fn objects_are_found_in_every_layout() {
        let (a, b) = (r#"{"a":"}\"{"}"#, r#"{"b":[{},{"c":[1]}]}"#);
        for (text, lines) in [
            (format!("{a}\n{b}"), [1, 2]),
            (format!("\r\n{a}\r\n\r\n{b}\r\n"), [2, 4]),
            (format!("[{a},{b}]\n"), [1, 1]),
            (format!("[\n  {a}\n,\n  {b}\n]\n"), [2, 4]),
            (format!("{a}{b}"), [1, 1]),
            (format!("\u{1e}{a}\n\u{1e}{b}\n"), [1, 2]),
            (format!("{a}\n\u{feff}{b}\n"), [1, 2]),
        ] {
            assert_eq!(read(&text), [(lines[0], a.to_owned()), (lines[1], b.to_owned())], "{text}");
        }
        let lines = "{\n  \"a\":\n  {\n\"b\": [\n1, {}]\n}}";
        assert_eq!(read(&format!("{lines}\n{lines}")), [(1, lines.to_owned()), (7, lines.to_owned())]);
        assert_eq!(read(" \r\n"), []);
    }

    #[test]
    fn truncated_input_is_rejected() {
        for (text, complaint) in [
            ("{\"a\":1", "this line is not closed"),
            ("[{},", "the array is not closed"),
            ("kind=flight", "kind=flight"),
            ("[[{}]]", "JSON object"),
        ] {
            let last = read(text).pop().unwrap();
            assert!(last.0 == 0 && last.1.contains(complaint), "{text}: {last:?}");
        }
        assert_eq!(
            read("{\"a\":1\n{\"b\":2}\n")[0],
            (1, "{\"a\":1\n{".to_owned()),
            "refused as it is, and not with what follows"
        );
        assert_eq!(read("{\"a\":\"x\n{\"b\":2}\n")[0].1, "{\"a\":\"x\n");
    }

    #[test]
    fn an_endless_object_is_refused() {
        let mut objects = Objects::default();
        objects.text.push_str("{\"a\":\"");
        let refused = (0..2 * MAX_OBJECT_BYTES / 1000).any(|_| {
            objects.text.push_str(&"x".repeat(1000));
            let refused = objects.find().is_err();
            objects.compact();
            refused
        });
        assert!(refused && objects.text.len() < MAX_OBJECT_BYTES + 10_000);
    }
}
