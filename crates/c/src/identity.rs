//! Lasting identities of clients.

use crate::enroute_code;
use crate::failure::{Failure, ffi_call};
use crate::pointers::{text, write_text};
use ::enroute_node::{DataDir, read_keypair};
use std::ffi::c_char;
use std::path::Path;

/// The size of a buffer that can hold any peer id.
pub const ENROUTE_PEER_ID_SIZE: usize = 64;

/// Creates a key in `directory` unless there is one, and copies its peer id to `peer_id`. Access rules and invitations
/// refer to that id. Pass the directory to enroute_connect_as().
///
/// # Safety
/// `directory` is a string. `peer_id` points to `size` writable bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_identity(directory: *const c_char, peer_id: *mut c_char, size: usize) -> enroute_code {
    ffi_call(|_| {
        // SAFETY: as the caller promises.
        let directory = Path::new(unsafe { text(directory) }?);
        // Reading takes no lock, so it works while a broker uses the directory.
        let keypair = match read_keypair(directory).map_err(Failure::failed)? {
            Some(keypair) => keypair,
            None => DataDir::open(directory).and_then(|locked| locked.keypair()).map_err(Failure::failed)?,
        };
        // SAFETY: as the caller promises.
        unsafe { write_text(peer_id, size, &keypair.public().to_peer_id().to_string()) }
    })
}
