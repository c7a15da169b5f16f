//! `pub --topic`: divides the input into the payloads of messages.

use crate::failure::Failure;
use crate::output::tell;
use enroute_client::Mode;
use enroute_client::conversion::payload::{self, Converted};
use enroute_client::conversion::topics::envelope;
use enroute_filter::Value;
use enroute_input::files::{MAX_RECORD_BYTES, RecordOptions};
use serde::de::IgnoredAny;
use std::path::Path;

/// The topic of all messages.
pub(super) struct Topic {
    attributes: Vec<(String, Value)>,
    /// Whether the payloads are lines, and not the records of a format.
    pub(super) reads_lines: bool,
}

impl Topic {
    pub(super) fn new(name: &str, mode: Mode, records: &RecordOptions, file: Option<&Path>) -> Result<Topic, Failure> {
        let attributes = envelope(name, mode).map_err(|error| Failure::usage(error.to_string()))?;
        if name.split('/').next() == Some("$SYS") {
            tell(
                "warning: $SYS topics are meant for the broker's statistics, and MQTT subscribers will take these \
                 messages for the broker's own",
            );
        }
        let file = file.map(|file| file.to_string_lossy().to_lowercase()).unwrap_or_default();
        let is_table = matches!(file.trim_end_matches(".gz").rsplit_once('.'), Some((_, "csv" | "tsv")));
        let has_format = records.format.is_some()
            || records.decimal.is_some()
            || records.delimiter.is_some()
            || records.each.is_some();
        Ok(Topic { attributes, reads_lines: !is_table && !has_format })
    }

    pub(super) fn message(&self, text: String) -> Result<Converted, String> {
        payload::event(self.attributes.clone(), text.into()).map_err(|error| error.to_string())
    }
}

/// The number of a payload's first line, and its text or the reason why it is invalid.
type Payload = (u64, Result<String, String>);

/// Yields each line that is not blank as a payload, but joins the lines of indented JSON.
#[derive(Default)]
pub(super) struct Messages {
    open: Option<OpenJson>,
}

struct OpenJson {
    line: u64,
    text: String,
    /// The number of brackets that are not closed yet.
    depth: i64,
}

impl Messages {
    /// Returns the payloads that a line ends.
    pub(super) fn push(&mut self, line: u64, text: Result<&str, String>) -> impl Iterator<Item = Payload> + use<> {
        // A truncated object must not swallow the messages that follow it.
        let continues = text.as_ref().is_ok_and(|it| it.is_empty() || it.starts_with([' ', '\t', '"', '}', ']']));
        let unfinished = if continues { None } else { self.take_unfinished() };
        let finished = match text {
            Ok(text) => self.add(line, text),
            Err(error) => Some((line, Err(error))),
        };
        unfinished.map(|(line, error)| (line, Err(error))).into_iter().chain(finished)
    }

    /// Returns the line and the error of JSON that has not ended.
    pub(super) fn take_unfinished(&mut self) -> Option<(u64, String)> {
        let error = "the JSON does not end; if it spans lines without indentation, add --format json";
        self.open.take().map(|open| (open.line, error.to_owned()))
    }

    fn add(&mut self, line: u64, text: &str) -> Option<Payload> {
        if let Some(open) = &mut self.open {
            open.depth += opened_brackets(text);
            // A longer text is refused in any case.
            if open.text.len() <= MAX_RECORD_BYTES {
                open.text.extend(["\n", text]);
            }
            return self.open.take_if(|open| open.depth <= 0).map(|open| (open.line, Ok(open.text)));
        }
        if text.trim_start().starts_with(['{', '['])
            && serde_json::from_str::<IgnoredAny>(text).is_err_and(|error| error.is_eof())
        {
            self.open = Some(OpenJson { line, text: text.to_owned(), depth: opened_brackets(text) });
            return None;
        }
        (!text.trim().is_empty()).then(|| (line, Ok(text.to_owned())))
    }
}

/// The brackets that a line of JSON opens, less those that it closes.
fn opened_brackets(line: &str) -> i64 {
    let mut bytes = line.bytes();
    let mut in_string = false;
    let mut opened = 0;
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => in_string = !in_string,
            b'{' | b'[' if !in_string => opened += 1,
            b'}' | b']' if !in_string => opened -= 1,
            _ => {}
        }
    }
    opened
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_is_a_line_or_indented_json() {
        let indented = "{\n  \"a\": [\"\\\"}\"]\n}";
        let input = format!("21.5\n\n{indented}\n[INFO] x\n{{\"cut\":\nopen\n{{");
        let (mut messages, mut read) = (Messages::default(), Vec::new());
        for (line, text) in (1..).zip(input.lines()) {
            read.extend(messages.push(line, Ok(text)).map(|(line, text)| (line, text.unwrap_or_default())));
        }
        let expected = [(1, "21.5"), (3, indented), (6, "[INFO] x"), (7, ""), (8, "open")];
        assert_eq!(read, expected.map(|(line, text)| (line, text.to_owned())));
        assert_eq!(messages.take_unfinished().unwrap().0, 9);
    }
}
