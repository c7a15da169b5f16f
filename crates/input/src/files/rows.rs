//! Splits CSV or TSV text into rows.

use super::{MAX_RECORD_BYTES, Text};
use csv_core::{ReadFieldResult, Reader, ReaderBuilder};
use std::io;

/// Extra capacity for the parser's output buffers, beyond the length of its input.
const SPARE_CAPACITY: usize = 16;

/// Splits a whole text into rows, each with its first line and its trimmed cells.
///
/// # Errors
/// If a quote is never closed, or a row is too long.
pub fn split_table(text: &str, delimiter: u8) -> io::Result<Vec<(usize, Vec<String>)>> {
    let (mut rows, mut all) = (Rows::new(Text::from_bytes(text.as_bytes()), delimiter), Vec::new());
    while rows.next(&mut || ())? {
        rows.check_quotes()?;
        let cells = rows.row.cells().map(|cell| String::from_utf8_lossy(cell).trim().to_owned());
        all.push((rows.row.line as usize, cells.collect()));
    }
    Ok(all)
}

/// A row reader, which skips blank lines and the spaces before a cell.
pub(super) struct Rows {
    text: Text,
    parser: Reader,
    delimiter: u8,
    /// Whether the current row was ended by the end of the input.
    pub(super) is_last: bool,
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
        self.row.original.clear();
        self.row.ends.clear();
        loop {
            self.skip_spaces(before_wait)?;
            if self.row.ends.is_empty() {
                self.row.line = self.text.line;
            }
            match self.read_cell(before_wait)? {
                ReadFieldResult::Field { record_end: false } => {}
                result => return Ok(result != ReadFieldResult::End),
            }
        }
    }

    /// The parser would take a quote after a space for text.
    fn skip_spaces(&mut self, before_wait: &mut dyn FnMut()) -> io::Result<()> {
        let spaces: &[u8] = if self.row.ends.is_empty() { b" \t\r\n" } else { b" \t" };
        loop {
            let available = self.text.fill_buf(before_wait)?;
            let count = available.iter().take_while(|byte| **byte != self.delimiter && spaces.contains(byte)).count();
            if count == 0 {
                return Ok(());
            }
            if !self.row.ends.is_empty() {
                self.row.original.extend_from_slice(&available[..count]);
            }
            self.text.consume(count);
            self.row.check_length()?;
        }
    }

    fn read_cell(&mut self, before_wait: &mut dyn FnMut()) -> io::Result<ReadFieldResult> {
        let Rows { text, parser, row, is_last, .. } = self;
        let (start, first) = (row.original.len(), row.ends.last().copied().unwrap_or(0));
        let mut length = first;
        let result = loop {
            let available = text.fill_buf(before_wait)?;
            *is_last = available.is_empty();
            row.content.resize(row.content.len().max(length + available.len() + SPARE_CAPACITY), 0);
            let (result, read, written) = parser.read_field(available, &mut row.content[length..]);
            row.original.extend_from_slice(&available[..read]);
            text.consume(read);
            length += written;
            row.check_length()?;
            if matches!(result, ReadFieldResult::Field { .. } | ReadFieldResult::End) {
                break result;
            }
        };
        if row.original.get(start) == Some(&b'"') {
            let written = row.original[start..row.original.len() - usize::from(!*is_last)].trim_ascii_end();
            let quotes = |text: &[u8]| text.iter().filter(|byte| **byte == b'"').count();
            // The parser would remove the quotes from a cell such as `"Weird Al" Yankovic`.
            if !written.ends_with(b"\"") || quotes(written) != 2 + 2 * quotes(&row.content[first..length]) {
                if written.contains(&b'\n') && !*is_last {
                    let error = format!("a quote in the row in line {} is not closed at the end of its cell", row.line);
                    return Err(io::Error::new(io::ErrorKind::InvalidData, error));
                }
                length = first + written.len();
                row.content.resize(row.content.len().max(length), 0);
                row.content[first..length].copy_from_slice(written);
            }
        }
        row.ends.push(length);
        Ok(result)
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
        before = if byte != delimiter && b" \t".contains(&byte) { before } else { byte };
    }
    open
}

impl Row {
    fn check_length(&self) -> io::Result<()> {
        if self.original.len() <= MAX_RECORD_BYTES {
            return Ok(());
        }
        let (line, limit) = (self.line, MAX_RECORD_BYTES >> 20);
        let error = format!("the row in line {line} is longer than {limit} MiB: a closing quote may be missing");
        Err(io::Error::new(io::ErrorKind::InvalidData, error))
    }

    pub(super) fn cells(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let mut start = 0;
        self.ends.iter().map(move |&end| &self.content[std::mem::replace(&mut start, end)..end])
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
    fn quotes_enclose_a_whole_cell_or_are_text() {
        let text = "\n \"a\", \"b, \"\"c\"\"\" ,\r\n  \r\n\"Al\" Y,\"a\" or \"b\", \"x\ny\"";
        let expected = [(2, ["a", "b, \"c\"", ""]), (4, ["\"Al\" Y", "\"a\" or \"b\"", "x\ny"])];
        assert_eq!(
            split_table(text, b',').unwrap(),
            expected.map(|(line, cells)| (line, cells.map(String::from).to_vec()))
        );
        assert!(["a, \"b\n", "1, \"a\n2, \"b\n"].iter().all(|text| split_table(text, b',').is_err()));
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
