//! The request-response loop of `filter eval` and `filter covers`: one output line per input line.

use crate::failure::{Context, Failure};
use crate::input::{Lines, open_source};
use crate::output::Output;
use enroute_filter::ParseError;
use serde::Serialize;

/// The response to an invalid line.
#[derive(Debug, Serialize)]
pub(super) struct ErrorResponse {
    error: Detail,
}

#[derive(Debug, Serialize)]
struct Detail {
    kind: String,
    message: String,
    /// The byte range in the filter, or `None` if the error is elsewhere.
    span: Option<[usize; 2]>,
    /// The member that contains the error, if the line has several filters.
    #[serde(rename = "in", skip_serializing_if = "Option::is_none")]
    member: Option<&'static str>,
}

impl ErrorResponse {
    pub(super) fn new(kind: impl Into<String>, message: impl Into<String>) -> ErrorResponse {
        ErrorResponse { error: Detail { kind: kind.into(), message: message.into(), span: None, member: None } }
    }

    pub(super) fn filter(error: &ParseError, member: Option<&'static str>) -> ErrorResponse {
        let span = Some([error.span.start, error.span.end]);
        ErrorResponse { error: Detail { kind: error.kind.name(), message: error.to_string(), span, member } }
    }

    /// The error for a line that is not the expected JSON object.
    pub(super) fn line(error: &serde_json::Error) -> ErrorResponse {
        ErrorResponse::new("line", error.to_string())
    }
}

/// Prints the result of `answer` for each line of standard input. Output is flushed before blocking on input.
pub(super) fn each_line<A: Serialize>(mut answer: impl FnMut(&str) -> Result<A, ErrorResponse>) -> Result<(), Failure> {
    let mut lines = Lines::of(open_source(None)?.text()?);
    let mut output = Output::new();
    loop {
        if !lines.is_ready() {
            output.flush()?;
        }
        let line = lines.next().context("cannot read standard input")?;
        let Some(line) = line else { return output.flush() };
        match line.text.map_err(|message| ErrorResponse::new("line", message)).and_then(&mut answer) {
            Ok(answer) => output.json(&answer)?,
            Err(refusal) => output.json(&refusal)?,
        }
    }
}
