//! The disk space that a broker's log uses.

use std::path::Path;
use std::{fs, io};

const ZEROS: [u8; 4_096] = [0; 4_096];

/// The size of the log in a data directory, without the zeros that are written ahead.
pub(crate) fn log_bytes(data: &Path) -> io::Result<u64> {
    let size = |file: io::Result<fs::DirEntry>| match fs::read(file?.path()) {
        // Retention may delete a segment meanwhile.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        bytes => Ok(used_length(&bytes?) as u64),
    };
    match fs::read_dir(data.join("log")) {
        // A broker creates its log only when it has something to store.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        files => files?.map(size).sum(),
    }
}

fn used_length(mut bytes: &[u8]) -> usize {
    // Comparing whole blocks is fast even in an unoptimised build.
    while let Some(rest) = bytes.strip_suffix(&ZEROS) {
        bytes = rest;
    }
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}
