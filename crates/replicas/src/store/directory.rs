//! The data directory of a replica: its lock, its identity, and its replacement after damage.

use super::disk::private_file;
use super::{Contents, Disk, RaftLog, StateFiles, Store, encoding};
use crate::Error;
use crate::types::ReplicaId;
use enroute_log::platform::FileLock;
use enroute_node::{Keypair, NodeError};
use serde::{Deserialize, Serialize};
use std::fs::{self, TryLockError};
use std::path::{Path, PathBuf};

pub(super) const ROOT: &str = "replica";
pub(super) const KEY: &str = "identity.key";
pub(super) const IDENTITY: &str = "identity";
/// Marks a replica whose set may have entries that it lacks.
pub(super) const MAY_LAG: &str = "may-lag";
const DAMAGED_PREFIX: &str = "replica.damaged-";
/// Replaces the key of a single broker. Releases without replicas refuse to start with it.
const PLACEHOLDER: &str = "This directory belongs to a replica. Start it with `enroute run --replicas FILE`.\n\
                           Do not delete this file: it keeps older releases from starting an empty broker here.\n";

/// The file that says whose data this is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) set: u64,
    pub(super) id: ReplicaId,
    pub(super) phase: Phase,
}

/// The origin of a directory, or the step at which an interrupted command resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    /// It began empty.
    Member,
    /// It began with the log of a single broker.
    Founder,
    /// That log is being moved in.
    Converting,
    /// Uncommitted entries are being applied, so the replica must never take part in its set again.
    Detaching,
    /// The log is being moved out.
    Applied,
    /// Only the key remains to be moved.
    Moved,
}

impl Identity {
    pub(super) fn new(set: u64, phase: Phase) -> Identity {
        Identity { set, id: ReplicaId(rand::random()), phase }
    }

    pub(super) fn read(root: &Path) -> Result<Identity, Error> {
        encoding::read_file(&root.join(IDENTITY))
    }

    pub(super) fn write(&self, disk: &Disk, root: &Path) -> Result<(), Error> {
        encoding::write_file(disk, &root.join(IDENTITY), self)
    }

    /// Refuses a directory in which a command was interrupted.
    pub(super) fn require_settled(&self, dir: &Path) -> Result<(), Error> {
        let command = match self.phase {
            Phase::Member | Phase::Founder => return Ok(()),
            Phase::Converting => "enroute replicas new --from",
            Phase::Detaching | Phase::Applied | Phase::Moved => "enroute replicas detach",
        };
        Err(Error::refused(dir, format!("`{command}` was interrupted there"), "run that command again"))
    }
}

/// Whether a data directory belongs to a replica.
pub fn is_replica(data_dir: &Path) -> bool {
    data_dir.join(ROOT).is_dir()
}

/// A data directory that this process has locked.
pub(crate) struct Directory {
    pub(super) disk: Disk,
    pub(super) path: PathBuf,
    pub(super) root: PathBuf,
    _lock: FileLock,
}

impl Directory {
    /// Takes the lock that a single broker takes too, and creates the directory if it does not exist.
    pub(crate) fn lock(disk: Disk, path: &Path) -> Result<Directory, Error> {
        disk.create_dir(path)?;
        let file = path.join("lock");
        let lock = private_file().open(&file).map_err(Error::io("open", &file))?;
        match FileLock::take(lock) {
            Ok(lock) => Ok(Directory { disk, path: path.to_owned(), root: path.join(ROOT), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(NodeError::DataDirInUse { path: path.to_owned() }.into()),
            Err(TryLockError::Error(source)) => Err(Error::io("lock", &file)(source)),
        }
    }

    /// Opens the replica's data, or creates it with a new id. After [`Error::Damaged`], the files stay in place.
    pub(crate) fn open(&self, set: u64, key: &Keypair) -> Result<Store, Error> {
        self.open_or_create(set, key).inspect_err(|error| {
            if matches!(error, Error::Damaged { .. }) {
                tracing::error!("{error}");
            }
        })
    }

    fn open_or_create(&self, set: u64, key: &Keypair) -> Result<Store, Error> {
        if !is_replica(&self.path) {
            self.create(set, key)?;
        }
        let foreign = || {
            let hint = "start it with the file of its own set, or give this replica an empty directory";
            Error::refused(&self.path, "it belongs to another replica set", hint)
        };
        // The key identifies the set even if the identity is damaged, so that another set's data is never replaced.
        let stored_key = read_key(&self.root);
        if stored_key.as_ref().is_some_and(|stored| stored.public() != key.public()) {
            return Err(foreign());
        }
        let identity = Identity::read(&self.root)?;
        identity.require_settled(&self.path)?;
        if identity.set != set {
            return Err(foreign());
        }
        if stored_key.is_none() {
            write_key(&self.disk, &self.root, key)?;
        }
        if read_key(&self.path).is_none_or(|other| other.public() == key.public()) {
            self.write_placeholder()?;
        }
        let (store, writer) = Store::open(&self.disk, &self.root, &identity)?;
        if !self.root.join(MAY_LAG).exists() {
            self.disk.replace(&self.root.join(MAY_LAG), &[])?;
        }
        self.disk.spawn("raft-log", writer.run())?;
        Ok(store)
    }

    fn create(&self, set: u64, key: &Keypair) -> Result<(), Error> {
        if read_key(&self.path).is_some() || ["log", "log.state"].iter().any(|name| self.path.join(name).exists()) {
            let hint = "convert it with `enroute replicas new --from`, or give this replica an empty directory";
            return Err(Error::refused(&self.path, "it holds the data of a single broker", hint));
        }
        self.write_placeholder()?;
        self.create_root(key, &Identity::new(set, Phase::Member), |root| {
            RaftLog::create(&self.disk, root)?;
            StateFiles::create(&self.disk, root, Contents::default())
        })
    }

    /// Builds `replica/` under another name, so that a file that is missing from it always means damage.
    pub(super) fn create_root(
        &self,
        key: &Keypair,
        identity: &Identity,
        fill: impl FnOnce(&Path) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let new = self.root.with_extension("new");
        self.disk.remove(&new)?;
        self.disk.create_dir(&new)?;
        write_key(&self.disk, &new, key)?;
        identity.write(&self.disk, &new)?;
        fill(&new)?;
        self.disk.rename(&new, &self.root)
    }

    pub(super) fn write_placeholder(&self) -> Result<(), Error> {
        let path = self.path.join(KEY);
        match fs::read(&path).is_ok_and(|bytes| bytes == PLACEHOLDER.as_bytes()) {
            true => Ok(()),
            false => self.disk.replace(&path, PLACEHOLDER.as_bytes()),
        }
    }

    /// Moves the replica's data out of the way, and returns where it is now. The store must be closed.
    pub(crate) fn set_aside(&self) -> Result<PathBuf, Error> {
        let files = fs::read_dir(&self.path).map_err(Error::io("read", &self.path))?;
        let number = |file: fs::DirEntry| file.file_name().to_str()?.strip_prefix(DAMAGED_PREFIX)?.parse().ok();
        let mut numbers: Vec<u32> = files.flatten().filter_map(number).collect();
        numbers.sort_unstable();
        let path = |number: u32| self.path.join(format!("{DAMAGED_PREFIX}{number}"));
        // Only one copy is kept for inspection, so that twice the size of the log is always enough.
        for &old in &numbers {
            self.disk.remove(&path(old))?;
        }
        let target = path(numbers.last().map_or(1, |last| last.saturating_add(1)));
        self.disk.rename(&self.root, &target)?;
        Ok(target)
    }
}

/// The key in exactly this directory, if it has an intact one.
pub(super) fn read_key(dir: &Path) -> Option<Keypair> {
    Keypair::from_protobuf_encoding(&fs::read(dir.join(KEY)).ok()?).ok()
}

pub(super) fn write_key(disk: &Disk, dir: &Path, key: &Keypair) -> Result<(), Error> {
    let path = dir.join(KEY);
    let bytes = key.to_protobuf_encoding().map_err(|error| Error::io("write", &path)(std::io::Error::other(error)))?;
    disk.replace(&path, &bytes)
}
