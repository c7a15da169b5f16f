//! Reads a file or pipe as UTF-8 text: decompresses gzip, decodes UTF-16 and strips a byte-order mark.

use super::{BUFFER_BYTES, InputError};
use crate::{Decoder, Gunzip};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read, Seek, SeekFrom};

/// The first bytes of a gzip file.
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The most bytes that format detection reads.
pub(super) const MAX_SNIFF_BYTES: usize = 64 << 10;

/// A stream of bytes.
pub type Reader = Box<dyn Read + Send>;

/// A file or standard input.
pub struct Source {
    file: File,
    /// The start offset, if the input is seekable.
    start: Option<u64>,
    /// The first bytes before they are decoded, once they have been read.
    pub(super) head: Vec<u8>,
}

impl Source {
    /// Reads nothing yet.
    pub fn new(mut file: File) -> Source {
        let is_file = file.metadata().is_ok_and(|metadata| metadata.is_file());
        let start = if is_file { file.stream_position().ok() } else { None };
        Source { file, start, head: Vec::new() }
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
        let begin = |reader: Reader| sniff(reader, |head| head.len() >= 4 || head.contains(&b'\n')).map_err(failed);
        let (mut head, mut whole) = begin(Box::new(self.file.try_clone().map_err(failed)?))?;
        if head.starts_with(&GZIP_MAGIC) {
            (head, whole) = begin(Box::new(Gunzip::new(BufReader::new(whole))))?;
        }
        self.head = head;
        let bytes = BufReader::with_capacity(BUFFER_BYTES, whole);
        Ok(Box::new(Decoded { bytes, decoder: Some(Decoder::default()), text: Cursor::default() }))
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

/// The output of a [`Decoder`].
struct Decoded {
    bytes: BufReader<Reader>,
    /// `None` after the end.
    decoder: Option<Decoder>,
    text: Cursor<Vec<u8>>,
}

impl Read for Decoded {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.text.fill_buf()?.is_empty()
            && let Some(decoder) = &mut self.decoder
        {
            let chunk = self.bytes.fill_buf()?;
            let length = chunk.len();
            self.text.set_position(0);
            self.text.get_mut().clear();
            let decoded = decoder.decode(chunk, length == 0, self.text.get_mut());
            decoded.map_err(|error| io::Error::new(ErrorKind::InvalidData, format!("{error}; save it as UTF-8")))?;
            self.bytes.consume(length);
            self.decoder.take_if(|_| length == 0);
        }
        self.text.read(buffer)
    }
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
        let mut source = Source { file, start: Some(0), head: Vec::new() };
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
    fn other_encodings_are_refused_by_name() {
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            assert!(read(&utf16("{}", to_bytes)).unwrap_err().contains("UTF-16 without a byte-order mark"));
        }
        assert!(read(&gzip(&gzip(b"{}"))).unwrap_err().contains("gzip"));
    }

    #[test]
    fn truncated_gzip_is_an_error() {
        let mut bytes = gzip(b"{}\n{}\n");
        bytes.truncate(bytes.len() - 6);
        assert!(read(&bytes).is_err());
    }
}
