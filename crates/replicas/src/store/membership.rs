//! Reads the broker's stored membership before a replica starts, so that a follower can check its settings too.

use super::directory::Identity;
use super::{Directory, Disk, Store};
use crate::{Error, machine};
use enroute_node::replication::MEMBERSHIP_FILE;
use std::path::Path;

/// The broker's file `membership`, as far as this stopped replica has received it. It blocks.
///
/// # Errors
/// [`Error::Node`] while the replica runs, [`Error::Damaged`], [`Error::Directory`], [`Error::Io`].
pub fn stored_membership(data_dir: &Path) -> Result<Option<Vec<u8>>, Error> {
    let directory = Directory::lock(Disk::real(), data_dir)?;
    let identity = Identity::read(&directory.root)?;
    identity.require_settled(data_dir)?;
    let (store, _writer) = Store::open(&directory.disk, &directory.root, &identity)?;
    let manifest = store.files.manifest();
    let later = store.raft.entries_from(manifest.meta.last_log_id.map_or(0, |id| id.index + 1));
    let in_snapshot = manifest.contents.files.get(MEMBERSHIP_FILE).map(|content| content.to_vec());
    Ok(machine::last_written(MEMBERSHIP_FILE, later)?.or(in_snapshot))
}
