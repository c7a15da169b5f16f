//! Splits CSV or TSV text into rows.

use super::{MAX_RECORD_BYTES, Text};
use csv_core::{ReadRecordResult, Reader, ReaderBuilder};
use std::io;

/// Extra capacity for the parser's output buffers, beyond the length of its input.
const SPARE_CAPACITY: usize = 16;

/// A row reader, which skips blank lines.
pub(super) struct Rows {
    text: Text,
    parser: Reader,
    delimiter: u8,
    /// Whether the current row was ended by the end of the input.
    is_last: bool,
    /// The current row.
    pub(super) row: Row,
}

#[derive(Default)]
pub(super) struct Row {
    /// The first line, counted from 1.
    pub(super) line: u64,
    /// The row as it appears in the input.
    pub(super) original: Vec<u8>,
    /// The unquoted cells, concatenated. `ends` has their end offsets.
    content: Vec<u8>,
    ends: Vec<usize>,
    count: usize,
}

impl Rows {
    pub(super) fn new(text: Text, delimiter: u8) -> Rows {
        let parser = ReaderBuilder::new().delimiter(delimiter).build();
        Rows { text, parser, delimiter, is_last: false, row: Row::default() }
    }

    /// Advances to the next row, and returns whether there is one.
    ///
    /// # Errors
    /// If reading fails, or if the row is too long, because its end is then unknown.
    pub(super) fn next(&mut self, before_wait: &mut dyn FnMut()) -> io::Result<bool> {
        let Rows { text, parser, row, is_last, .. } = self;
        row.original.clear();
        let mut length = 0;
        let mut count = 0;
        let line = text.line;
        loop {
            let available = text.fill_buf(before_wait)?;
            *is_last = available.is_empty();
            row.content.resize(row.content.len().max(length + available.len() + SPARE_CAPACITY), 0);
            row.ends.resize(row.ends.len().max(count + available.len() + SPARE_CAPACITY), 0);
            let (result, read, written, ended) =
                parser.read_record(available, &mut row.content[length..], &mut row.ends[count..]);
            row.original.extend_from_slice(&available[..read]);
            text.consume(read);
            (length, count) = (length + written, count + ended);
            match result {
                ReadRecordResult::Record => break,
                ReadRecordResult::End => return Ok(false),
                _ if row.original.len() > MAX_RECORD_BYTES => {
                    let error = format!(
                        "the row in line {line} is longer than {} MiB: a closing quote may be missing",
                        MAX_RECORD_BYTES >> 20
                    );
                    return Err(io::Error::new(io::ErrorKind::InvalidData, error));
                }
                _ => {}
            }
        }
        // The parser consumes the preceding line breaks with the row.
        let blank = row.original.iter().take_while(|byte| matches!(byte, b'\r' | b'\n'));
        row.line = line + blank.filter(|&&byte| byte == b'\n').count() as u64;
        row.count = count;
        Ok(true)
    }

    /// Fails if the input ended inside a quote, which has then swallowed all later rows.
    pub(super) fn check_quotes(&self) -> io::Result<()> {
        let Some(at) = self.is_last.then(|| open_quote(&self.row.original, self.delimiter)).flatten() else {
            return Ok(());
        };
        let lines_before = self.row.original[..at].trim_ascii_start().iter().filter(|&&byte| byte == b'\n').count();
        let line = self.row.line + lines_before as u64;
        let error = format!("the quote that opens in line {line} is never closed");
        Err(io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

/// Returns the offset of an unclosed quote. A quote inside an unquoted cell is literal, as in 5" pipe.
fn open_quote(row: &[u8], delimiter: u8) -> Option<usize> {
    let mut open = None;
    let mut closed = None;
    let mut before = delimiter;
    for (at, &byte) in row.iter().enumerate() {
        let begins = before == delimiter || before == b'\n' || before == b'\r';
        (open, closed) = match (byte, open, closed) {
            (b'"', Some(_), _) => (None, open),
            (b'"', None, Some(_)) => (closed, None),
            (b'"', None, None) if begins => (Some(at), None),
            (_, Some(_), _) => (open, None),
            _ => (None, None),
        };
        before = byte;
    }
    open
}

impl Row {
    pub(super) fn cells(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let mut start = 0;
        self.ends[..self.count].iter().map(move |&end| &self.content[std::mem::replace(&mut start, end)..end])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of valid rows, and the error in the next one.
    fn read(text: &str) -> (usize, Option<String>) {
        let mut rows = Rows::new(Text::from_bytes(text.as_bytes()), b',');
        let mut good = 0;
        while rows.next(&mut || ()).unwrap() {
            if let Err(error) = rows.check_quotes() {
                return (good, Some(error.to_string()));
            }
            good += 1;
        }
        (good, None)
    }

    #[test]
    fn unclosed_quote_is_reported_with_its_line() {
        for (text, good, line) in [
            ("id,name\n1,\"unclosed\n2,b\n3,c\n", 1, 2),
            ("id,name\n\"1\",\"a \"\"b\"\"\nc\"\n\n2,\"x\ny\",\"\"\"\n", 2, 6),
            ("id,name\r\n1,\"\"\"", 1, 2),
        ] {
            let (rows, error) = read(text);
            assert_eq!(rows, good, "{text}");
            assert!(error.as_ref().is_some_and(|error| error.contains(&format!("line {line} "))), "{text}: {error:?}");
        }
        for text in ["a,b\n1,\"x\"", "a,b\n5\" pipe,6\"\n", "a,b\n\"\",\"\"\"\"", "a,b\n\"x\"y\",1\n", ""] {
            assert_eq!(read(text).1, None, "{text}");
        }
    }
}
