//! Reads numbered lines of bounded length.

use enroute_input::files::{BUFFER_BYTES, MAX_RECORD_BYTES, Reader};
use std::io::{self, BufRead, BufReader};

/// A line reader for UTF-8.
pub(crate) struct Lines {
    reader: BufReader<Reader>,
    number: u64,
    buffer: Vec<u8>,
}

/// A line, or the reason why it is unreadable.
pub(crate) struct Line<'a> {
    /// Counts from 1.
    pub(crate) number: u64,
    pub(crate) text: Result<&'a str, String>,
}

impl Lines {
    /// Reads nothing yet.
    pub(crate) fn of(reader: Reader) -> Lines {
        Lines { reader: BufReader::with_capacity(BUFFER_BYTES, reader), number: 0, buffer: Vec::new() }
    }

    /// Returns the next line without its terminator, or `None` at the end. An oversized or non-UTF-8 line is consumed
    /// whole.
    ///
    /// # Errors
    /// If reading fails. The reader is unusable afterwards.
    pub(crate) fn next(&mut self) -> io::Result<Option<Line<'_>>> {
        self.buffer.clear();
        let mut length = 0;
        loop {
            let available = self.reader.fill_buf()?;
            if available.is_empty() {
                break;
            }
            let end = available.iter().position(|&byte| byte == b'\n');
            let part = &available[..end.unwrap_or(available.len())];
            length += part.len();
            if length <= MAX_RECORD_BYTES {
                self.buffer.extend_from_slice(part);
            }
            let consumed = part.len() + usize::from(end.is_some());
            self.reader.consume(consumed);
            if end.is_some() {
                return Ok(Some(self.line(length)));
            }
        }
        Ok(if length == 0 { None } else { Some(self.line(length)) })
    }

    /// Whether a whole line is buffered, so that [`Lines::next`] will not block.
    pub(crate) fn is_ready(&self) -> bool {
        self.reader.buffer().contains(&b'\n')
    }

    fn line(&mut self, length: usize) -> Line<'_> {
        self.number += 1;
        let text = if length > MAX_RECORD_BYTES {
            Err(format!("the line is longer than {} MiB", MAX_RECORD_BYTES >> 20))
        } else {
            let bytes = self.buffer.strip_suffix(b"\r").unwrap_or(&self.buffer);
            std::str::from_utf8(bytes).map_err(|error| format!("the line is not UTF-8: {error}"))
        };
        Line { number: self.number, text }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Cursor;

    fn read(bytes: Vec<u8>) -> Vec<(u64, Result<String, ()>)> {
        let mut lines = Lines::of(Box::new(Cursor::new(bytes)));
        let mut all = Vec::new();
        while let Some(line) = lines.next().unwrap() {
            all.push((line.number, line.text.map(str::to_owned).map_err(|_| ())));
        }
        all
    }

    #[test]
    fn every_kind_of_line_end() {
        let expected = [(1, Ok("a".to_owned())), (2, Ok(String::new())), (3, Ok("b".to_owned()))];
        for text in ["a\n\nb\n", "a\r\n\r\nb\r\n", "a\n\nb"] {
            assert_eq!(read(text.into()), expected, "{text:?}");
        }
        assert_eq!(read(Vec::new()), []);
    }

    #[test]
    fn bad_lines_are_skipped_and_counted() {
        let mut bytes = vec![b'x'; MAX_RECORD_BYTES + 1];
        bytes.extend_from_slice(b"\n\xff\nok\n");
        assert_eq!(read(bytes), [(1, Err(())), (2, Err(())), (3, Ok("ok".to_owned()))]);
    }
}
