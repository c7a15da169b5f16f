//! The files in a client's identity directory, which `enroute key` and `enroute fleet add` write.

use libp2p::identity::Keypair;
use std::fmt::Display;
use std::path::Path;
use std::{fs, io};

const KEY: &str = "identity.key";
pub(crate) const INVITATION: &str = "identity.invitation";

pub(crate) fn stored_keypair(directory: &Path) -> io::Result<Keypair> {
    let file = directory.join(KEY);
    let bytes = fs::read(&file).map_err(|error| unreadable(&file, error.kind(), error))?;
    Keypair::from_protobuf_encoding(&bytes)
        .map_err(|_| unreadable(&file, io::ErrorKind::InvalidData, "it is not a key"))
}

/// Reads the invitation beside a key, if there is one. This is internal to Enroute's crates.
///
/// # Errors
/// The file exists, but cannot be read as text.
#[doc(hidden)]
pub fn stored_invitation(directory: &Path) -> io::Result<Option<String>> {
    let file = directory.join(INVITATION);
    match fs::read_to_string(&file) {
        Ok(text) => Ok(Some(text.trim_start_matches('\u{feff}').trim().to_owned()).filter(|line| !line.is_empty())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(unreadable(&file, error.kind(), error)),
    }
}

fn unreadable(file: &Path, kind: io::ErrorKind, cause: impl Display) -> io::Error {
    io::Error::new(kind, format!("cannot read {}: {cause}", file.display()))
}
