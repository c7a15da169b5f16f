//! Reads numbered lines of bounded length.

use enroute_input::files::{BUFFER_BYTES, GZIP_MAGIC, MAX_RECORD_BYTES, Reader};
use flate2::bufread::MultiGzDecoder;
use std::io::{self, BufRead, BufReader};

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A line reader for plain or gzip-compressed text.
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
    /// Reads nothing yet. Gzip is detected on the first read.
    pub(crate) fn of(reader: Reader) -> Lines {
        Lines { reader: BufReader::with_capacity(BUFFER_BYTES, reader), number: 0, buffer: Vec::new() }
    }

    fn decompress_if_gzip(&mut self) -> io::Result<()> {
        if self.reader.fill_buf()?.starts_with(&GZIP_MAGIC) {
            let compressed = std::mem::replace(&mut self.reader, BufReader::new(Box::new(io::empty())));
            self.reader = BufReader::with_capacity(BUFFER_BYTES, Box::new(MultiGzDecoder::new(compressed)));
        }
        Ok(())
    }

    /// Returns the next line without its terminator, or `None` at the end. An oversized or non-UTF-8 line is consumed
    /// whole.
    ///
    /// # Errors
    /// If reading or decompression fails. The reader is unusable afterwards.
    pub(crate) fn next(&mut self) -> io::Result<Option<Line<'_>>> {
        if self.number == 0 {
            self.decompress_if_gzip()?;
        }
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
            let mark = if self.number == 1 { BYTE_ORDER_MARK } else { &[] };
            let bytes = bytes.strip_prefix(mark).unwrap_or(bytes);
            std::str::from_utf8(bytes).map_err(|error| format!("the line is not UTF-8: {error}"))
        };
        Line { number: self.number, text }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{Compression, read::GzEncoder};
    use std::io::{Cursor, Read};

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
        assert_eq!(read("\u{feff}a\n\nb".into()), expected);
    }

    #[test]
    fn bad_lines_are_skipped_and_counted() {
        let mut bytes = vec![b'x'; MAX_RECORD_BYTES + 1];
        bytes.extend_from_slice(b"\n\xff\nok\n");
        assert_eq!(read(bytes), [(1, Err(())), (2, Err(())), (3, Ok("ok".to_owned()))]);
    }

    #[test]
    fn gzip_is_noticed() {
        let mut bytes = Vec::new();
        GzEncoder::new(&b"a\nb\n"[..], Compression::fast()).read_to_end(&mut bytes).unwrap();
        assert_eq!(read(bytes.clone()).len(), 2);
        bytes.truncate(bytes.len() - 6);
        let mut lines = Lines::of(Box::new(Cursor::new(bytes)));
        let failed =
            std::iter::repeat_with(|| lines.next().map(|line| line.is_some())).take(4).any(|next| next.is_err());
        assert!(failed, "a file cut short must be an error");
    }
}
