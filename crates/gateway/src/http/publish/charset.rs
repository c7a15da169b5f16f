//! Decodes request bodies from their charset to UTF-8.

use crate::http::header_text;
use crate::problem::Problem;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

/// The first byte of a gzip file, which is also valid text.
const GZIP: char = '\x1f';

/// An incremental decoder. A byte-order mark overrides the charset in the content type.
pub(crate) struct CharsetDecoder {
    decoder: Decoder,
    encoding: &'static Encoding,
}

impl CharsetDecoder {
    /// Selects the decoder from a request's headers.
    pub(crate) fn of(headers: &HeaderMap) -> Result<CharsetDecoder, Problem> {
        refuse_compressed(headers)?;
        let content_type = header_text(headers, CONTENT_TYPE);
        let encoding = match charset(content_type) {
            None => UTF_8,
            Some(name) => Encoding::for_label(name.as_bytes())
                .ok_or_else(|| unsupported("charset", format!("unsupported charset {name:?}")).hint("send UTF-8"))?,
        };
        Ok(CharsetDecoder { decoder: encoding.new_decoder(), encoding })
    }

    /// Decodes the next chunk and appends it to `text`. The last chunk may be empty.
    pub(crate) fn decode(&mut self, mut bytes: &[u8], is_last: bool, text: &mut String) -> Result<(), Problem> {
        loop {
            text.reserve(self.decoder.max_utf8_buffer_length_without_replacement(bytes.len()).unwrap_or(bytes.len()));
            let (result, read) = self.decoder.decode_to_string_without_replacement(bytes, text, is_last);
            bytes = &bytes[read..];
            match result {
                DecoderResult::InputEmpty => return Ok(()),
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(..) if text.starts_with(GZIP) => return Err(compressed("gzip")),
                DecoderResult::Malformed(..) => {
                    let detail = format!("the body is not valid {}", self.encoding.name());
                    return Err(
                        Problem::bad("not_text", detail).hint("save it as UTF-8, or name its charset in Content-Type")
                    );
                }
            }
        }
    }
}

/// Refuses a body with a content coding, which would otherwise be published as it is.
pub(crate) fn refuse_compressed(headers: &HeaderMap) -> Result<(), Problem> {
    let mut codings = headers.get_all(CONTENT_ENCODING).iter().map(|coding| String::from_utf8_lossy(coding.as_bytes()));
    codings
        .find(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case("identity"))
        .map_or(Ok(()), |it| Err(compressed(&it)))
}

fn unsupported(kind: &str, detail: String) -> Problem {
    Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, kind, detail)
}

fn compressed(how: &str) -> Problem {
    unsupported("content_encoding", format!("the body is compressed: {how}"))
        .hint("send it uncompressed: gunzip -c FILE | curl --data-binary @- URL")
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
        let (mut text, mut decoded) = (CharsetDecoder::of(&headers).ok()?, String::new());
        // Feed single bytes, because chunks may split characters.
        bytes.iter().try_for_each(|byte| text.decode(&[*byte], false, &mut decoded)).ok()?;
        text.decode(&[], true, &mut decoded).ok()?;
        Some(decoded)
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
