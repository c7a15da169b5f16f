//! Splits the input into records: JSON objects or table rows. The format is detected from the first bytes unless given.

use super::InputError;
use super::json::JsonRecords;
use super::numbers::Decimal;
use super::{Source, delimiter, sniff};
use super::{table::Table, unsupported};
use clap::ValueEnum;
use enroute_filter::JsonScanner;
use std::io;
use std::path::Path;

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
    /// The delimiter of a table, which is detected by default.
    pub delimiter: Option<u8>,
    /// Whether the name of the file ends in `.tsv`.
    pub is_tsv_file: bool,
    /// The columns with timestamps, in which a cell such as `NA` is missing.
    pub times: Vec<String>,
    /// The decimal separator of a table, which is detected by default.
    pub decimal: Option<Decimal>,
    /// The name of the array whose elements are the records.
    pub each: Option<String>,
}

impl RecordOptions {
    /// Returns the options that the name of a file implies.
    pub fn of_file(path: Option<&Path>) -> RecordOptions {
        let name = path.map(|path| path.to_string_lossy().to_lowercase()).unwrap_or_default();
        RecordOptions { is_tsv_file: name.trim_end_matches(".gz").ends_with(".tsv"), ..RecordOptions::default() }
    }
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
        if let Some(refusal) = unsupported::refusal(&source.head, &head) {
            return Err(refusal);
        }
        let delimiter = match options.format {
            Some(Format::Json) if options.delimiter.is_some() => {
                return Err(InputError::new("--delimiter needs a table, but the format is JSON"));
            }
            Some(Format::Json) => None,
            _ if options.delimiter.is_some() => options.delimiter,
            Some(Format::Csv) => Some(delimiter::of_csv(&head)?),
            Some(Format::Tsv) => Some(b'\t'),
            None if options.is_tsv_file
                && let Some(tab) = delimiter::detect(&head, b"\t")? =>
            {
                Some(tab)
            }
            None if begins_like_json(&head) => None,
            None if options.is_tsv_file => Some(delimiter::of_single_column(&head)?),
            None => match delimiter::detect(&head, b",;|\t")? {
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
            (Some(delimiter), None) => Table::begin(source, head, text, delimiter, options)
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
