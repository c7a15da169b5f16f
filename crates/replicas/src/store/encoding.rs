//! The encoding of stored values, and the envelope of the small files that are replaced as a whole.

use super::Disk;
use crate::Error;
use bincode::config::standard;
use bytes::{Buf, BufMut};
use crc32c::crc32c;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::ErrorKind;
use std::path::Path;

/// The format of the directory. A change to any stored type, including the state machine's, needs a new one.
const VERSION: u32 = 1;
const MAGIC: [u8; 8] = *b"ENRT-REP";
/// The magic, the version and their checksum, which are the same in all formats.
const HEADER_BYTES: usize = 16;

pub(crate) fn put(bytes: &mut Vec<u8>, value: &impl Serialize) {
    bincode::serde::encode_into_std_write(value, bytes, standard()).expect("stored types can be encoded");
}

/// Decodes a value from the start of `bytes`, which came from `path`, and advances them.
pub(crate) fn take<T: DeserializeOwned>(bytes: &mut &[u8], path: &Path) -> Result<T, Error> {
    let decoded = bincode::serde::decode_from_slice(bytes, standard());
    let (value, length) = decoded.map_err(|error| Error::damaged(path, format!("cannot decode a record: {error}")))?;
    bytes.advance(length);
    Ok(value)
}

/// Replaces a file atomically.
pub(super) fn write_file(disk: &Disk, path: &Path, value: &impl Serialize) -> Result<(), Error> {
    let mut bytes = MAGIC.to_vec();
    bytes.put_u32_le(VERSION);
    bytes.put_u32_le(crc32c(&bytes));
    put(&mut bytes, value);
    bytes.put_u32_le(crc32c(&bytes));
    disk.replace(path, &bytes)
}

/// Reads a file that must exist.
pub(super) fn read_file<T: DeserializeOwned>(path: &Path) -> Result<T, Error> {
    let bytes = std::fs::read(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => Error::damaged(path, "the file is missing"),
        _ => Error::read(path, error),
    })?;
    let header = bytes.get(..HEADER_BYTES).and_then(checked).and_then(|header| header.strip_prefix(&MAGIC));
    let version = header.ok_or_else(|| Error::damaged(path, "the header is unreadable"))?.get_u32_le();
    if version > VERSION {
        let reason = format!("it has format {version}, but this release reads formats up to {VERSION}");
        return Err(Error::refused(path, reason, "use a newer release"));
    }
    let body = checked(&bytes).and_then(|bytes| bytes.get(HEADER_BYTES..));
    take(&mut body.ok_or_else(|| Error::damaged(path, "the checksum does not match"))?, path)
}

/// The bytes before a final checksum, if that matches.
fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (bytes, checksum) = bytes.split_last_chunk()?;
    (crc32c(bytes) == u32::from_le_bytes(*checksum)).then_some(bytes)
}
