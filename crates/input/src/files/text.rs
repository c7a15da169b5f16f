//! A buffered reader that tracks its line.

use super::{BUFFER_BYTES, Reader};
use memchr::memchr_iter;
use std::io::{self, BufRead, BufReader};

pub(super) struct Text {
    reader: BufReader<Reader>,
    /// Counts from 1.
    pub(super) line: u64,
}

impl Text {
    pub(super) fn new(reader: Reader) -> Text {
        Text { reader: BufReader::with_capacity(BUFFER_BYTES, reader), line: 1 }
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Text {
        Text::new(Box::new(io::Cursor::new(bytes.to_vec())))
    }

    /// Returns the buffered input, which is empty only at the end. Calls `before_wait` before it may block.
    pub(super) fn fill_buf(&mut self, before_wait: &mut dyn FnMut()) -> io::Result<&[u8]> {
        if self.reader.buffer().is_empty() {
            before_wait();
        }
        self.reader.fill_buf()
    }

    /// Consumes `count` buffered bytes.
    pub(super) fn consume(&mut self, count: usize) {
        self.line += memchr_iter(b'\n', &self.reader.buffer()[..count]).count() as u64;
        self.reader.consume(count);
    }
}
