//! Decodes request bodies from their charset to UTF-8.

use super::compression::compressed;
use crate::http::header_text;
use crate::problem::Problem;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

/// The first byte of a gzip file. No JSON text starts with it.
const GZIP: u8 = 0x1f;
/// A byte that never occurs in UTF-8.
const MALFORMED: u8 = 0xff;
/// The most bytes of one character in UTF-8.
const MAX_CHARACTER_BYTES: usize = 4;

/// An incremental decoder. A byte-order mark overrides the charset in the content type.
pub(crate) struct CharsetDecoder {
    decoder: Decoder,
    is_at_start: bool,
}

impl CharsetDecoder {
    /// Selects the decoder from a request's headers.
    pub(crate) fn of(headers: &HeaderMap) -> Result<CharsetDecoder, Problem> {
        let content_type = header_text(headers, CONTENT_TYPE);
        let encoding = match charset(content_type) {
            None => UTF_8,
            Some(name) => Encoding::for_label(name.as_bytes()).ok_or_else(|| unsupported(name))?,
        };
        Ok(CharsetDecoder { decoder: encoding.new_decoder(), is_at_start: true })
    }

    /// Decodes the next chunk and appends it to `text`. The last chunk may be empty. A malformed sequence stays
    /// malformed, so that only its own record is refused.
    pub(super) fn decode(&mut self, mut bytes: &[u8], is_last: bool, text: &mut Vec<u8>) -> Result<(), Problem> {
        if !bytes.is_empty() && std::mem::take(&mut self.is_at_start) && matches!(bytes, [GZIP] | [GZIP, 0x8b, ..]) {
            return Err(compressed("gzip").hint("send it uncompressed, or publish with Content-Encoding: gzip"));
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

    /// Decodes a whole body.
    pub(crate) fn decode_all(mut self, bytes: &[u8]) -> Result<String, Problem> {
        let mut text = Vec::new();
        self.decode(bytes, true, &mut text)?;
        String::from_utf8(text).map_err(|_| self.malformed())
    }

    pub(super) fn malformed(&self) -> Problem {
        Problem::bad("not_text", format!("the text is not valid {}", self.decoder.encoding().name()))
            .hint("save it as UTF-8, or name its charset in Content-Type")
    }
}

fn unsupported(charset: &str) -> Problem {
    Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "charset", format!("unsupported charset {charset:?}"))
        .hint("send UTF-8")
}

/// Returns the charset parameter of a content type.
fn charset(content_type: &str) -> Option<&str> {
    let parameters = content_type.split(';').skip(1).filter_map(|parameter| parameter.split_once('='));
    let mut charsets = parameters.filter(|(name, _)| name.trim().eq_ignore_ascii_case("charset"));
    charsets.next().map(|(_, name)| name.trim().trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    fn decode(content_type: &'static str, bytes: &[u8]) -> Option<String> {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(content_type))]);
        let (mut text, mut decoded) = (CharsetDecoder::of(&headers).ok()?, Vec::new());
        // Feed single bytes, because chunks may split characters.
        bytes.iter().try_for_each(|byte| text.decode(&[*byte], false, &mut decoded)).ok()?;
        text.decode(&[], true, &mut decoded).ok()?;
        String::from_utf8(decoded).ok()
    }

    #[test]
    fn common_charsets_are_decoded() {
        let utf16 = |mark: &str, text: &str| {
            format!("{mark}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()
        };
        let expected = Some("Zürich".to_owned());
        assert_eq!(decode("", "Zürich".as_bytes()), expected);
        assert_eq!(decode("application/json", "\u{feff}Zürich".as_bytes()), expected);
        assert_eq!(decode("text/plain; Charset=\"utf-8\"", "Zürich".as_bytes()), expected);
        assert_eq!(decode("text/plain; x=y; charset=ISO-8859-1", b"Z\xfcrich"), expected);
        assert_eq!(decode("application/json", &utf16("\u{feff}", "Zürich")), expected);
        assert_eq!(decode("application/json; charset=utf-16le", &utf16("", "Zürich")), expected);
    }

    #[test]
    fn invalid_text_is_rejected() {
        assert_eq!(decode("application/json", b"Z\xfcrich"), None);
        assert_eq!(decode("application/json", b"Z\xc3"), None, "cut short");
        assert_eq!(decode("text/plain; charset=klingon", b"Z"), None);
    }
}
