//! Splits the input into records: JSON objects or table rows. The format is detected from the first bytes unless given.

use super::InputError;
use super::json::JsonRecords;
use super::numbers::Decimal;
use super::rows::{Row, Rows};
use super::{Source, Text, sniff};
use super::{table::Table, unsupported};
use clap::ValueEnum;
use enroute_filter::JsonScanner;
use std::io;

/// An input format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// JSON objects: one per line, spanning several lines, or in an array
    Json,
    /// A header and one row per event, separated by commas, semicolons or vertical bars
    Csv,
    /// A header and one row per event, separated by tabs
    Tsv,
}

/// The options that control how an input is split.
#[derive(Default)]
pub struct RecordOptions {
    /// The format, which is detected by default.
    pub format: Option<Format>,
    /// The decimal separator of a table, which is detected by default.
    pub decimal: Option<Decimal>,
    /// The name of the array whose elements are the records.
    pub each: Option<String>,
}

/// The text of one event.
pub struct Record<'a> {
    /// The first line, counted from 1.
    pub line: u64,
    /// The byte offset within that line.
    pub column: usize,
    /// The record as JSON, not yet validated, or the reason why it is unreadable.
    pub json: Result<&'a str, String>,
    /// The record as it appears in the input.
    pub original: &'a [u8],
    /// The guesses and changes that its conversion to JSON has needed.
    pub warnings: Warnings,
}

/// Line numbers and messages.
pub(super) type Warnings = Vec<(u64, String)>;

/// A reader for one of the formats.
pub struct Records(Layout);

enum Layout {
    Json(Box<JsonRecords>),
    Table(Box<Table>),
}

impl Records {
    /// Detects the format and starts reading. Fails if the format is not supported.
    pub fn begin(source: &mut Source, options: &RecordOptions) -> Result<Records, InputError> {
        let failed = |error| InputError::new("cannot read the input").because(error);
        let (head, text) = sniff(source.text()?, identifies_format).map_err(failed)?;
        if let Some(refusal) = unsupported::refusal(&head) {
            return Err(refusal);
        }
        let delimiter = match options.format {
            Some(Format::Json) => None,
            Some(Format::Csv) => Some(delimiter(&head, b",;|").unwrap_or(b',')),
            Some(Format::Tsv) => Some(b'\t'),
            None if begins_like_json(&head) => None,
            None => match delimiter(&head, b",;|\t") {
                None if source.is_file()
                    && !head.trim_ascii().is_empty()
                    && !head.split(|&byte| byte == b'\n').any(begins_like_json) =>
                {
                    return Err(unknown(&head));
                }
                delimiter => delimiter,
            },
        };
        match (delimiter, &options.each) {
            (Some(_), Some(_)) => Err(InputError::new("--each needs JSON, but the input is a table")),
            (Some(delimiter), None) => Table::begin(source, head, text, delimiter, options.decimal)
                .map(|table| Records(Layout::Table(Box::new(table)))),
            (None, each) => Ok(Records(Layout::Json(Box::new(JsonRecords::new(text, each.clone()))))),
        }
    }

    /// Explains why the input has no records.
    pub fn empty_reason(&self) -> String {
        match &self.0 {
            Layout::Json(json) => json.empty_reason(),
            Layout::Table(table) => format!("the table has no rows below its header, '{}'", table.header()),
        }
    }

    /// Returns the next record, or `None` at the end. Calls `before_wait` before it may block on input.
    pub fn next(&mut self, before_wait: &mut dyn FnMut()) -> io::Result<Option<Record<'_>>> {
        match &mut self.0 {
            Layout::Json(json) => json.next(before_wait),
            Layout::Table(table) => table.next(before_wait),
        }
    }
}

/// Whether `head` suffices to detect the format. JSON needs one byte, and a table needs two rows.
fn identifies_format(head: &[u8]) -> bool {
    begins_like_json(head) || head.trim_ascii_start().iter().filter(|&&byte| byte == b'\n').count() >= 2
}

fn begins_like_json(text: &[u8]) -> bool {
    matches!(text.trim_ascii_start(), [b'{' | b'[' | JsonScanner::RECORD_SEPARATOR, ..])
}

/// Detects the delimiter that splits the first two rows into the largest equal number of cells. A single row must look
/// like a header. Returns `None` if the input is not a table.
fn delimiter(head: &[u8], known: &[u8]) -> Option<u8> {
    if let Some(declared) = super::preamble::declared_delimiter(head) {
        return Some(declared);
    }
    let cells = |&delimiter: &u8| {
        let mut rows = Rows::new(Text::from_bytes(head), delimiter);
        let mut next = || {
            rows.next(&mut || ())
                .unwrap_or(false)
                .then(|| (rows.row.cells().len(), has_names(&rows.row), is_log_or_json_line(&rows.row)))
        };
        let (header, has_names, is_log_or_json_line) = next()?;
        let is_table = next().map_or(has_names, |(first, ..)| first == header);
        (is_table && !is_log_or_json_line && header > 1).then_some((header, delimiter))
    };
    // Ties go to the first delimiter.
    known.iter().rev().filter_map(cells).max_by_key(|&(count, _)| count).map(|(_, delimiter)| delimiter)
}

/// Whether all cells look like column names, and not like values, pairs such as `a=1`, or prose with a space after each
/// comma.
fn has_names(row: &Row) -> bool {
    row.cells().all(|cell| {
        let cell = String::from_utf8_lossy(cell);
        !cell.contains(['=', ':']) && cell.chars().next().is_none_or(|first| first.is_alphabetic() || first == '_')
    })
}

/// Whether a row is a log line that starts with a time, or the tail of a JSON object, and therefore not a header.
fn is_log_or_json_line(row: &Row) -> bool {
    let first = row.cells().next().map(String::from_utf8_lossy).unwrap_or_default();
    let begins_with_time = first.starts_with(|first: char| first.is_ascii_digit()) && first.contains(':');
    begins_with_time || row.original.windows(2).any(|pair| pair == b"\":")
}

fn unknown(head: &[u8]) -> InputError {
    if let Some(hint) = super::preamble::title_hint(head) {
        return InputError::new("the input does not start with JSON or with the header of a table").hint(hint);
    }
    let line = head.trim_ascii_start().split(|&byte| byte == b'\n').next().unwrap_or_default();
    let line: String = String::from_utf8_lossy(line).chars().take(60).collect();
    InputError::new(format!(
        "the input is neither JSON nor a table with a header; it begins with '{}'",
        line.trim_end()
    ))
    .hint("use --format json, csv or tsv to override the detection")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_lines_and_partial_json_are_not_tables() {
        for (text, expected) in [
            ("name,delay\nUA1,5\n", Some(b',')),
            ("station;00:00;01:00\nA;5;6\n", Some(b';')),
            ("2026-12-24 20:00:00,123 INFO start\n2026-12-24 20:00:01,456 WARN disk full\n", None),
            ("1\",\"b\":2}\n{\"a\":\"1\",\"b\":2}\n", None),
        ] {
            assert_eq!(delimiter(text.as_bytes(), b",;|\t"), expected, "{text}");
        }
    }
}
