//! A replica's data on disk.

/// The files of a snapshot.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotFiles;
