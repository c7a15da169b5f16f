//! The bincode configuration for frames.

use crate::{Kind, MAX_CONTROL, ShortText, WireError};
use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use bincode::enc::write::{SizeWriter, Writer};
use bincode::error::EncodeError;
use bytes::BytesMut;
use serde::{Serialize, de::DeserializeOwned};

/// bincode's limit on the bytes that a decoder may claim.
///
/// bincode counts integers at their full width, however short their encoding, and no integer in a list is wider than
/// eight bytes. Content within [`MAX_CONTROL`] therefore never reaches this limit (the last term allows for a digest),
/// while a forged length beyond it fails before anything is allocated. Lists grow as their elements are read, whatever
/// length they claim. An empty filter takes one byte on the wire and 32 in memory, or three times that while its list
/// grows, so decoding needs less than a hundred times the size of its input, plus this limit.
const MAX_CLAIM: usize = 8 * MAX_CONTROL + 64;

const CONFIGURATION: Configuration<LittleEndian, Varint, Limit<MAX_CLAIM>> =
    bincode::config::standard().with_limit::<MAX_CLAIM>();

struct Appender<'a>(&'a mut BytesMut);

impl Writer for Appender<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Appends a value.
pub(crate) fn put<T: Serialize>(out: &mut BytesMut, kind: Kind, value: &T) -> Result<(), WireError> {
    bincode::serde::encode_into_writer(value, Appender(out), CONFIGURATION).map_err(|error| malformed(kind, &error))
}

/// The number of bytes that [`put`] appends, or 0 if the value cannot be encoded.
pub(crate) fn size<T: Serialize>(value: &T) -> usize {
    let mut counter = SizeWriter::default();
    match bincode::serde::encode_into_writer(value, &mut counter, CONFIGURATION) {
        Ok(()) => counter.bytes_written,
        Err(_) => 0,
    }
}

/// Reads a value that must fill `content`.
pub(crate) fn read<T: DeserializeOwned>(kind: Kind, content: &[u8]) -> Result<T, WireError> {
    match read_first(kind, content)? {
        (value, []) => Ok(value),
        (_, rest) => Err(WireError::LeftOver { kind, count: rest.len() }),
    }
}

/// Reads a value from the start of `content`, and returns it with the remaining bytes.
pub(crate) fn read_first<T: DeserializeOwned>(kind: Kind, content: &[u8]) -> Result<(T, &[u8]), WireError> {
    let (value, used) =
        bincode::serde::decode_from_slice(content, CONFIGURATION).map_err(|error| malformed(kind, &error))?;
    Ok((value, &content[used..]))
}

/// Clips the error message, because it may quote the input.
pub(crate) fn malformed(kind: Kind, error: &impl ToString) -> WireError {
    WireError::Malformed { kind, what: ShortText::clip(error.to_string()).to_string() }
}
