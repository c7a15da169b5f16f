//! Reads the records of a file or pipe, for `enroute pub` and for netsim's `replay`: JSON objects or the rows of a
//! table, in UTF-8 or UTF-16, plain or gzip-compressed.

mod delimiter;
mod json;
mod numbers;
mod preamble;
mod records;
mod rows;
mod source;
mod table;
mod text;
mod unsupported;

pub use delimiter::parse_delimiter;
pub use json::EACH_HINT;
pub use numbers::Decimal;
pub use preamble::declared_delimiter;
pub use records::{Format, Record, RecordOptions, Records};
pub use rows::split_table;
pub use source::{Reader, Source};

use source::sniff;
use std::io;
use text::Text;

/// The limit on a line, object or row. It exceeds the limits on events and filters, so that those report their own
/// errors.
pub const MAX_RECORD_BYTES: usize = 16 << 20;

/// The size of one read.
pub const BUFFER_BYTES: usize = 64 << 10;

const NOT_UTF8: &str =
    "the line is not UTF-8; if a Windows program wrote it, convert it with `iconv -f WINDOWS-1252 -t UTF-8 FILE`";

/// The reason why an input cannot be read at all.
#[derive(Debug)]
pub struct InputError {
    /// A one-line summary.
    pub what: String,
    /// The underlying error.
    pub cause: Option<io::Error>,
    /// A suggested remedy.
    pub hint: Option<String>,
}

impl InputError {
    fn new(what: impl Into<String>) -> InputError {
        InputError { what: what.into(), cause: None, hint: None }
    }

    fn because(self, cause: io::Error) -> InputError {
        InputError { cause: Some(cause), ..self }
    }

    fn hint(self, hint: impl Into<String>) -> InputError {
        InputError { hint: Some(hint.into()), ..self }
    }
}
