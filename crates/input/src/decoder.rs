//! Turns the bytes of a file or a request into UTF-8.

use encoding_rs::{DecoderResult, Encoding, UTF_8};

/// A byte that never occurs in UTF-8.
const MALFORMED: u8 = 0xff;
/// The most bytes of one character in UTF-8.
const MAX_CHARACTER_BYTES: usize = 4;

/// An incremental decoder, by default of UTF-8. A byte-order mark overrides its charset, and is removed.
pub struct Decoder {
    decoder: encoding_rs::Decoder,
    is_at_start: bool,
}

/// The reason why an input cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum NotText {
    /// It starts like a gzip file.
    #[error("the text is still compressed with gzip")]
    Gzip,
    /// It starts with two characters of UTF-16.
    #[error("the text is UTF-16 without a byte-order mark")]
    UnmarkedUtf16,
    /// It has a sequence that this charset lacks.
    #[error("the text is not valid {0}")]
    Malformed(&'static str),
}

impl Default for Decoder {
    fn default() -> Decoder {
        Decoder { decoder: UTF_8.new_decoder(), is_at_start: true }
    }
}

impl Decoder {
    /// Returns `None` if the name is unknown.
    pub fn of_charset(name: &str) -> Option<Decoder> {
        Some(Decoder { decoder: Encoding::for_label(name.as_bytes())?.new_decoder(), is_at_start: true })
    }

    /// Decodes the next chunk and appends it to `text`. The last chunk may be empty. A malformed sequence stays
    /// malformed, so that only its own record is refused.
    pub fn decode(&mut self, mut bytes: &[u8], is_last: bool, text: &mut Vec<u8>) -> Result<(), NotText> {
        if !bytes.is_empty() && std::mem::take(&mut self.is_at_start) {
            match bytes {
                [0x1f] | [0x1f, 0x8b, ..] => return Err(NotText::Gzip),
                [1..=0xfe, 0, 1..=0xff, 0, ..] | [0, 1..=0xff, 0, 1..=0xff, ..] if self.decoder.encoding() == UTF_8 => {
                    return Err(NotText::UnmarkedUtf16);
                }
                _ => {}
            }
        }
        let mut length = text.len();
        loop {
            text.resize(text.len().max(length + bytes.len() + 2 * MAX_CHARACTER_BYTES), 0);
            // The last byte is kept free for the mark.
            let room = length..text.len() - 1;
            let (result, read, written) =
                self.decoder.decode_to_utf8_without_replacement(bytes, &mut text[room], is_last);
            (bytes, length) = (&bytes[read..], length + written);
            match result {
                DecoderResult::InputEmpty => break,
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(..) => {
                    text[length] = MALFORMED;
                    length += 1;
                }
            }
        }
        text.truncate(length);
        Ok(())
    }

    /// Decodes a whole input.
    pub fn decode_all(mut self, bytes: &[u8]) -> Result<String, NotText> {
        let mut text = Vec::new();
        self.decode(bytes, true, &mut text)?;
        String::from_utf8(text).map_err(|_| self.malformed())
    }

    /// Returns the error for a part of the output that is not UTF-8.
    pub fn malformed(&self) -> NotText {
        NotText::Malformed(self.decoder.encoding().name())
    }
}
