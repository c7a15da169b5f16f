//! A buffered reader that tracks its line and column.

use super::{BUFFER_BYTES, Reader};
use memchr::{memchr_iter, memrchr};
use std::io::{self, BufRead, BufReader};

pub(crate) struct Text {
    reader: BufReader<Reader>,
    /// Counts from 1.
    pub(crate) line: u64,
    /// The bytes consumed from the current line.
    pub(crate) column: usize,
    /// Whether those bytes are all whitespace.
    pub(crate) is_line_start: bool,
}

impl Text {
    pub(crate) fn new(reader: Reader) -> Text {
        Text { reader: BufReader::with_capacity(BUFFER_BYTES, reader), line: 1, column: 0, is_line_start: true }
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Text {
        Text::new(Box::new(io::Cursor::new(bytes.to_vec())))
    }

    /// Returns the buffered input, which is empty only at the end. Calls `before_wait` before it may block.
    pub(crate) fn fill_buf(&mut self, before_wait: &mut dyn FnMut()) -> io::Result<&[u8]> {
        if self.reader.buffer().is_empty() {
            before_wait();
        }
        self.reader.fill_buf()
    }

    /// Consumes `count` buffered bytes.
    pub(crate) fn consume(&mut self, count: usize) {
        let mut passed = &self.reader.buffer()[..count];
        if let Some(end) = memrchr(b'\n', passed) {
            self.line += memchr_iter(b'\n', passed).count() as u64;
            (self.column, self.is_line_start) = (0, true);
            passed = &passed[end + 1..];
        }
        self.column += passed.len();
        self.is_line_start &= passed.trim_ascii().is_empty();
        self.reader.consume(count);
    }
}
