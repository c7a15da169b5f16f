//! Decodes request bodies from their charset to UTF-8.

use super::compression::compressed;
use crate::http::header_text;
use crate::problem::Problem;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use enroute_input::{Decoder, NotText};

/// An incremental decoder. A byte-order mark overrides the charset in the content type.
pub(crate) struct CharsetDecoder(Decoder);

impl CharsetDecoder {
    /// Selects the decoder from a request's headers.
    pub(crate) fn of(headers: &HeaderMap) -> Result<CharsetDecoder, Problem> {
        Ok(CharsetDecoder(match charset(header_text(headers, CONTENT_TYPE)) {
            None => Decoder::default(),
            Some(name) => Decoder::of_charset(name).ok_or_else(|| unsupported(name))?,
        }))
    }

    /// See [`Decoder::decode`].
    pub(super) fn decode(&mut self, bytes: &[u8], is_last: bool, text: &mut Vec<u8>) -> Result<(), Problem> {
        self.0.decode(bytes, is_last, text).map_err(not_text)
    }

    /// Decodes a whole body.
    pub(crate) fn decode_all(self, bytes: &[u8]) -> Result<String, Problem> {
        self.0.decode_all(bytes).map_err(not_text)
    }

    pub(super) fn malformed(&self) -> Problem {
        not_text(self.0.malformed())
    }
}

fn not_text(error: NotText) -> Problem {
    match error {
        NotText::Gzip => compressed("gzip").hint("send it uncompressed, or publish with Content-Encoding: gzip"),
        NotText::UnmarkedUtf16 | NotText::Malformed(_) => {
            Problem::bad("not_text", error.to_string()).hint("save it as UTF-8, or name its charset in Content-Type")
        }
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
