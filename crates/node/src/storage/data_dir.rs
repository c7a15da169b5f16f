//! The data directory, which holds the state that outlives a restart.
//!
//! | file | content |
//! | --- | --- |
//! | `identity.key` | the ed25519 key in libp2p's protobuf encoding, readable only by its owner |
//! | `incarnation` | the current incarnation, in decimal. Without it, the clock is used |
//! | `members` | known brokers, one address per line (`neighbours/address_book.rs`); optional |
//! | `peers`, `members.discarded` | see `neighbours/rejoin.rs` |
//! | `membership`, `revocations` | see `membership/file.rs` and `membership/revocations.rs` |
//! | `renewals`, `renewed-invitation` | see `membership/renewals.rs` and `membership/own_renewal.rs` |
//! | `log`, `log.*` | see `storage/mod.rs` |
//! | `replica/` | the data and the key of a replica; a node refuses such a directory |
//! | `lock` | locked while a node runs |

use crate::NodeError;
use crate::clock::{latest_incarnation, unix_milliseconds};
use crate::platform::{is_accessible_to_others, make_private};
use enroute_log::platform::{FileLock, create_directory, private_file, sync_directory};
use libp2p::identity::Keypair;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

const KEY: &str = "identity.key";
const INCARNATION: &str = "incarnation";
pub(crate) const LOCK: &str = "lock";
const REPLICA: &str = "replica";
/// The settings that keep a closed broker closed.
pub const MEMBERSHIP_FILE: &str = "membership";
/// The last peers that were configured, with one address in each line.
pub const PEERS_FILE: &str = "peers";
/// The address book of a backup. It is never dialled, and is emptied when the broker reaches another one.
pub const DISCARDED_FILE: &str = "members.discarded";

const KEY_REMEDY: &str = "restore it from a backup, or delete it to start with a new identity";

/// The highest incarnation that is accepted when the clock is not set. As a time, it is thousands of years away.
const MAX_INCARNATION: u64 = 1 << 48;

/// The distance from the last known incarnation to the next, if the clock is behind. A restored directory does not know
/// the runs that followed its backup, and a random step makes it unlikely to repeat their event ids. A step of 1 is
/// left to a running broker that hears of its own erased run.
const INCARNATION_STEP: RangeInclusive<u64> = 2..=1_000;

/// A size that no key or incarnation file reaches.
const MAX_FILE_BYTES: u64 = 4096;

/// A data directory that this process has locked. Dropping it releases the lock.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// `None` on a read-only file system without a lock file.
    _lock: Option<FileLock>,
}

impl DataDir {
    /// Locks a data directory, and creates it if it does not exist.
    ///
    /// # Errors
    /// [`NodeError::DataDirInUse`] if another node holds the lock, [`NodeError::DataDir`] if it cannot be used.
    pub fn open(path: impl Into<PathBuf>) -> Result<DataDir, NodeError> {
        let path = path.into();
        refuse_replica(&path)?;
        create(&path).map_err(|source| failed("create", &path, source))?;
        let file = path.join(LOCK);
        let lock = open_lock(&file).map_err(|source| failed("open", &file, source))?;
        match lock.map(FileLock::take).transpose() {
            // A conversion may have ended since the first check.
            Ok(lock) => refuse_replica(&path).map(|()| DataDir { path, _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(NodeError::DataDirInUse { path }),
            Err(TryLockError::Error(source)) => Err(failed("lock", &file, source)),
        }
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the broker's key. The first call generates and stores it.
    ///
    /// # Errors
    /// [`NodeError::DataDir`], [`NodeError::Damaged`].
    pub fn keypair(&self) -> Result<Keypair, NodeError> {
        if let Some(keypair) = read_keypair(&self.path)? {
            return Ok(keypair);
        }
        let keypair = Keypair::generate_ed25519();
        self.store_keypair(&keypair)?;
        Ok(keypair)
    }

    /// Stores a key in a directory that has none yet.
    pub(crate) fn store_keypair(&self, keypair: &Keypair) -> Result<(), NodeError> {
        let bytes = keypair.to_protobuf_encoding().map_err(|e| NodeError::Damaged {
            path: self.path.join(KEY),
            reason: format!("this kind of key cannot be stored: {e}"),
        })?;
        replace(&self.path, KEY, &bytes)
    }

    /// Chooses the incarnation of this run: the clock, or a number above all known incarnations if the clock is not
    /// ahead of them. `in_log` is the last incarnation in the log, or 0.
    ///
    /// Positions in the log must ascend, so a broker with a log stays above a run whose clock was ahead. One without a
    /// log returns to its clock.
    pub(crate) fn begin_incarnation(&self, in_log: u64) -> u64 {
        let latest = latest_incarnation().unwrap_or(MAX_INCARNATION);
        let stored = match self.read_incarnation() {
            Ok(stored) if stored <= latest || (in_log > 0 && stored < MAX_INCARNATION) => stored,
            Ok(stored) => {
                tracing::warn!(stored, "ignoring the stored incarnation, which is ahead of the clock");
                0
            }
            Err(error) => {
                tracing::warn!(%error, "ignoring the stored incarnation");
                0
            }
        };
        let clock = unix_milliseconds();
        let known = stored.max(in_log);
        let incarnation =
            if clock > known { clock } else { known.saturating_add(rand::random_range(INCARNATION_STEP)) };
        if incarnation > latest {
            tracing::warn!(incarnation, "the clock is more than a day behind that of an earlier run");
        }
        incarnation
    }

    /// Returns 0 before the first run.
    fn read_incarnation(&self) -> Result<u64, NodeError> {
        let path = self.path.join(INCARNATION);
        let Some(bytes) = read(&path, MAX_FILE_BYTES)? else { return Ok(0) };
        let number = std::str::from_utf8(&bytes).ok().and_then(|text| text.trim().parse().ok());
        number.ok_or_else(|| NodeError::Damaged { path, reason: "not a number".into() })
    }
}

/// The name and content of the file that stores an incarnation.
pub(crate) fn stored_incarnation(incarnation: u64) -> (&'static str, String) {
    (INCARNATION, format!("{incarnation}\n"))
}

/// Whether a path holds the key or the data of a broker or a replica. One that cannot be examined may do so.
pub(crate) fn has_broker(path: &Path) -> bool {
    [KEY, INCARNATION, REPLICA].iter().any(|name| path.join(name).try_exists().unwrap_or(true))
}

/// Refuses a path where no broker has ever run, so that a mistyped one is not taken for an empty data directory.
pub(crate) fn require_data_dir(path: &Path) -> Result<(), NodeError> {
    refuse_replica(path)?;
    let names = path.read_dir().map_err(|source| failed("read", path, source))?;
    match names.flatten().any(|entry| [KEY, INCARNATION].iter().any(|name| entry.file_name() == *name)) {
        true => Ok(()),
        false => Err(failed("use", path, io::Error::other("it is not the data directory of a broker"))),
    }
}

/// Refuses the directory of a replica, whose data is valid only together with that of the other replicas.
fn refuse_replica(path: &Path) -> Result<(), NodeError> {
    if !path.join(REPLICA).join(KEY).exists() && !path.join(REPLICA).join("raft").exists() {
        return Ok(());
    }
    let reason = "it belongs to a replica, which checks its own log and is restored by its set. Start it with \
                  `enroute run --replicas FILE`, or make it a single broker with `enroute replicas detach`";
    Err(failed("use", path, io::Error::other(reason)))
}

/// Opens the lock file. Other users may not even read it, because read access is enough to lock it.
fn open_lock(file: &Path) -> io::Result<Option<File>> {
    let lock = match private_file().create(true).truncate(false).write(true).open(file) {
        // A lock file from an earlier run can still be locked without writing.
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
            return File::open(file).map(Some).or_else(|error| match error.kind() {
                io::ErrorKind::NotFound => Ok(None),
                _ => Err(error),
            });
        }
        lock => lock?,
    };
    // An existing file may be readable by others.
    make_private(file);
    Ok(Some(lock))
}

/// Creates a directory that only its owner can access, unless it exists.
pub(crate) fn create(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::create_dir_all(parent)?;
    create_directory(path)?;
    // Sync the new directory entry. If the parent is unreadable, the directory is still usable.
    let _ = sync_directory(parent);
    Ok(())
}

/// Reads the key of a data directory without locking it. Returns `None` if the directory has no key.
///
/// # Errors
/// [`NodeError::DataDir`], [`NodeError::Damaged`].
pub fn read_keypair(data_dir: &Path) -> Result<Option<Keypair>, NodeError> {
    let path = Some(data_dir.join(REPLICA).join(KEY)).filter(|it| it.exists()).unwrap_or_else(|| data_dir.join(KEY));
    let Some(bytes) = read(&path, MAX_FILE_BYTES)? else { return Ok(None) };
    if is_accessible_to_others(&path) {
        tracing::warn!(path = %path.display(), "the key file is accessible to other users; run `chmod 600` on it");
    }
    // For an empty file, the decoder's error misleadingly names another key type.
    match Keypair::from_protobuf_encoding(&bytes) {
        Ok(keypair) => Ok(Some(keypair)),
        Err(_) if bytes.is_empty() => Err(NodeError::Damaged { path, reason: format!("it is empty; {KEY_REMEDY}") }),
        Err(e) => Err(NodeError::Damaged { path, reason: format!("not a key: {e}; {KEY_REMEDY}") }),
    }
}

/// Replaces a file atomically: a crash leaves either the old or the new content.
pub(crate) fn replace(data_dir: &Path, name: &str, content: &[u8]) -> Result<(), NodeError> {
    let new = data_dir.join(format!("{name}.new"));
    let file = data_dir.join(name);
    let write = || -> io::Result<()> {
        // A temporary file left by a crash would keep its old mode.
        match fs::remove_file(&new) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
            _ => {}
        }
        let mut out = private_file().write(true).create_new(true).open(&new)?;
        out.write_all(content)?;
        out.sync_all()?;
        fs::rename(&new, &file)
    };
    write().map_err(|source| failed("write", &file, source))?;
    sync_directory(data_dir).map_err(|source| failed("sync", data_dir, source))
}

/// Reads a whole file. Returns `None` if it does not exist.
pub(crate) fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>, NodeError> {
    read(path, u64::MAX)
}

/// Reads at most `max_bytes` of a file. Returns `None` if it does not exist.
fn read(path: &Path, max_bytes: u64) -> Result<Option<Vec<u8>>, NodeError> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(failed("read", path, source)),
    };
    let mut bytes = Vec::new();
    file.take(max_bytes).read_to_end(&mut bytes).map_err(|source| failed("read", path, source))?;
    Ok(Some(bytes))
}

pub(crate) fn failed(action: &'static str, path: &Path, source: io::Error) -> NodeError {
    NodeError::DataDir { action, path: path.to_owned(), source }
}
