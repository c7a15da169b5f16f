//! Reads a file or pipe as UTF-8 text: decompresses gzip, decodes UTF-16 and strips a byte-order mark.

use super::InputError;
use crate::Gunzip;
use encoding_rs::{UTF_16BE, UTF_16LE};
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::fs::File;
use std::io::{self, BufReader, Cursor, ErrorKind, Read, Seek, SeekFrom};

/// The first bytes of a gzip file.
pub const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The most bytes that format detection reads.
const MAX_SNIFF_BYTES: usize = 64 << 10;

/// A stream of bytes.
pub type Reader = Box<dyn Read + Send>;

/// A file or standard input.
pub struct Source {
    file: File,
    /// The start offset, if the input is seekable.
    start: Option<u64>,
}

impl Source {
    /// Reads nothing yet.
    pub fn new(mut file: File) -> Source {
        let is_file = file.metadata().is_ok_and(|metadata| metadata.is_file());
        let start = if is_file { file.stream_position().ok() } else { None };
        Source { file, start }
    }

    /// Whether the input can be read more than once.
    pub fn is_file(&self) -> bool {
        self.start.is_some()
    }

    /// Returns a reader for the text, from the start if the input is seekable. This invalidates earlier readers.
    pub fn text(&mut self) -> Result<Reader, InputError> {
        let failed = |error| InputError::new("cannot read the input").because(error);
        if let Some(start) = self.start {
            self.file.seek(SeekFrom::Start(start)).map_err(failed)?;
        }
        let mut reader: Reader = Box::new(self.file.try_clone().map_err(failed)?);
        loop {
            let (head, whole) = sniff(reader, |head| head.len() >= 4 || head.contains(&b'\n')).map_err(failed)?;
            if !head.starts_with(&GZIP_MAGIC) {
                return Ok(decode(&head, whole));
            }
            reader = Box::new(Gunzip::new(BufReader::new(whole)));
        }
    }
}

/// Reads until `enough` accepts the prefix. Returns the prefix, and a reader for the whole input including it.
pub(super) fn sniff(mut reader: Reader, enough: impl Fn(&[u8]) -> bool) -> io::Result<(Vec<u8>, Reader)> {
    let mut head = vec![0; MAX_SNIFF_BYTES];
    let mut length = 0;
    while length < MAX_SNIFF_BYTES && !enough(&head[..length]) {
        match reader.read(&mut head[length..]) {
            Ok(0) => break,
            Ok(count) => length += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    head.truncate(length);
    let whole = Cursor::new(head.clone()).chain(reader);
    Ok((head, Box::new(whole)))
}

/// Decodes the input to UTF-8 if its first bytes indicate UTF-16.
fn decode(head: &[u8], whole: Reader) -> Reader {
    let encoding = match head {
        // UTF-16 without a byte-order mark. JSON and tables start with ASCII characters.
        [1..=0xfe, 0, 1..=0xff, 0, ..] => Some(UTF_16LE),
        [0, 1..=0xff, 0, 1..=0xff, ..] => Some(UTF_16BE),
        // The decoder detects a byte-order mark itself.
        _ => None,
    };
    let decoder = DecodeReaderBytesBuilder::new().encoding(encoding).utf8_passthru(true).strip_bom(true).build(whole);
    Box::new(decoder)
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{Compression, write::GzEncoder};
    use std::io::Write;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    /// Returns the text of a file with this content.
    fn read(bytes: &[u8]) -> Result<String, String> {
        let directory = enroute_testkit::TempDir::new("input");
        let mut file = File::create_new(directory.join("input")).unwrap();
        file.write_all(bytes).unwrap();
        let mut source = Source { file, start: Some(0) };
        let mut texts = Vec::new();
        // A second read must return the same text.
        for _ in 0..2 {
            let mut text = String::new();
            let reader = source.text().map_err(|failure| format!("{failure:?}"))?;
            { reader }.read_to_string(&mut text).map_err(|error| error.to_string())?;
            texts.push(text);
        }
        assert_eq!(texts[0], texts[1]);
        Ok(texts.remove(0))
    }

    #[test]
    fn all_encodings_yield_the_same_text() {
        const TEXT: &str = "{\"city\":\"Zürich ☂ 🚀\"}\n{}\n";
        let marked = format!("\u{feff}{TEXT}");
        let mut padded = [gzip(&TEXT.as_bytes()[..9]), gzip(&TEXT.as_bytes()[9..])].concat();
        padded.resize(padded.len() + 100_000, 0);
        let forms = [
            TEXT.into(),
            marked.clone().into(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(TEXT, u16::to_le_bytes),
            utf16(TEXT, u16::to_be_bytes),
            gzip(TEXT.as_bytes()),
            gzip(&utf16(&marked, u16::to_le_bytes)),
            padded,
        ];
        for (number, form) in forms.into_iter().enumerate() {
            assert_eq!(read(&form).as_deref(), Ok(TEXT), "form {number}");
        }
        assert_eq!(read(b"").as_deref(), Ok(""));
    }

    #[test]
    fn truncated_gzip_is_an_error() {
        let mut bytes = gzip(b"{}\n{}\n");
        bytes.truncate(bytes.len() - 6);
        assert!(read(&bytes).is_err());
    }
}
