//! Turns the data directory of a single broker into that of a replica, and back.
//!
//! Both directions move the log and copy nothing. Each records its [`Phase`], so that it can be repeated after an
//! interruption. While the log is not in its usual place, neither is the key, so no release starts an empty broker.

use super::directory::{Identity, KEY, MAY_LAG, Phase, ROOT, read_key, write_key};
use super::state::{MANIFEST, STATE, log_files};
use super::{Contents, Directory, Disk, Manifest, RaftLog, StateFiles, Store, encoding, is_replica};
use crate::{Error, machine};
use enroute_log::Settings;
use enroute_node::replication::{DISCARDED_FILE, GAPS_FILE, MEMBERSHIP_FILE, PEERS_FILE, from_log, note_detached_tail};
use enroute_node::{Keypair, PeerId};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::AtomicBool;

const LOG_FILES: [&str; 3] = ["log", "log.state", "log.summaries"];
/// The files of a single broker that a replica keeps in its manifest.
const SMALL_FILES: [&str; 6] = ["members", PEERS_FILE, DISCARDED_FILE, MEMBERSHIP_FILE, "revocations", GAPS_FILE];
const INCARNATION: &str = "incarnation";
/// A broker ignores a stored incarnation from this one on. As a time, it is thousands of years away.
const MAX_INCARNATION: u64 = 1 << 48;

/// The result of [`detach`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Detached {
    /// The identity of the broker.
    pub peer: PeerId,
    /// The index of the last Raft entry that the directory includes, if that is known.
    pub applied_index: Option<u64>,
    /// False if the directory was already that of a single broker.
    pub was_replica: bool,
    /// Whether the broker will report a gap at its next start, because its log may lack acknowledged events.
    pub has_gap: bool,
}

/// Makes a stopped broker the founder of a set, and returns its key. Until that set forms, a repeated call hands the
/// directory to another set, because the first one's file may never have been saved.
pub(crate) fn convert(data_dir: &Path, set: u64) -> Result<Keypair, Error> {
    run(Disk::real(), data_dir, |directory| directory.convert(set))
}

/// Turns the directory of a stopped replica into that of a single broker with the same identity. It blocks.
///
/// All entries of the replica's Raft log are applied, including those that it does not know to be committed, because
/// another replica may have acknowledged them. The log ends with a gap, unless this replica saw the other two stop
/// before it. The call can be repeated after an interruption.
///
/// # Errors
/// [`Error::Damaged`] or [`Error::Directory`] if this replica cannot be used, [`Error::Node`] while it runs,
/// [`Error::Io`].
pub fn detach(data_dir: &Path) -> Result<Detached, Error> {
    run(Disk::real(), data_dir, Directory::detach)
}

/// Runs a command in an existing data directory.
fn run<T>(disk: Disk, path: &Path, command: impl FnOnce(&Directory) -> Result<T, Error>) -> Result<T, Error> {
    path.read_dir().map_err(Error::io("read", path))?;
    if !is_replica(path) && !path.join(KEY).exists() {
        return Err(Error::refused(path, "it is not the data directory of a broker", "check the path"));
    }
    let directory = Directory::lock(disk, path)?;
    let result = command(&directory);
    for name in [ROOT, KEY, INCARNATION, "lock"].iter().chain(&LOG_FILES).chain(&SMALL_FILES) {
        copy_owner(path, &path.join(name));
    }
    result
}

impl Directory {
    pub(super) fn convert(&self, set: u64) -> Result<Keypair, Error> {
        let Directory { disk, path, root, .. } = self;
        if !is_replica(path) {
            self.require_convertible()?;
            self.create_root(&self.key()?, &Identity::new(set, Phase::Converting), |_| Ok(()))?;
        }
        let (key, identity) = (self.key()?, Identity::read(root)?);
        if identity.phase == Phase::Converting {
            self.write_placeholder()?;
            disk.create_dir(&root.join(STATE))?;
            self.move_log(path, &root.join(STATE))?;
            RaftLog::create(disk, root)?;
            StateFiles::create(disk, root, self.read_contents()?)?;
        } else {
            identity.require_settled(path)?;
            if !Store::open(disk, root, &identity)?.0.holds_converted_log {
                let hint = "to found a new set with its data, run `enroute replicas detach` on it first";
                return Err(Error::refused(path, "it belongs to a replica set already", hint));
            }
        }
        Identity { set, phase: Phase::Founder, ..identity }.write(disk, root)?;
        for name in SMALL_FILES.iter().chain(&[INCARNATION]) {
            disk.remove(&path.join(name))?;
        }
        Ok(key)
    }

    fn require_convertible(&self) -> Result<(), Error> {
        let refused = |reason: &str, hint: &str| Err(Error::refused(&self.path, reason, hint));
        if self.path.join("backup.incomplete").exists() {
            return refused("it is a backup that was not completed", "use a complete one");
        }
        if let Some(damage) = log_files(&self.path).check()?.damage.first() {
            let reason = format!("{} is damaged: {}", damage.file.display(), damage.reason);
            return refused(&reason, "restore a backup, or run `enroute log repair` first");
        }
        Ok(())
    }

    fn read_contents(&self) -> Result<Contents, Error> {
        let read = |name: &str| match std::fs::read(self.path.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(Error::io("read", &self.path.join(name))),
        };
        let incarnation = read(INCARNATION)?.and_then(|bytes| String::from_utf8(bytes).ok()?.trim().parse().ok());
        let incarnation = incarnation.filter(|incarnation| *incarnation < MAX_INCARNATION).unwrap_or(0);
        let mut contents = Contents { incarnation, ..Contents::default() };
        for name in SMALL_FILES {
            contents.files.extend(read(name)?.map(|bytes| (name.to_owned(), bytes.into())));
        }
        // An empty file of gaps is damaged, and still proves a loss. Among a set's files it would count as cleared.
        if let Some(gaps) = contents.files.get_mut(GAPS_FILE).filter(|gaps| gaps.is_empty()) {
            *gaps = "\n".into();
        }
        Ok(contents)
    }

    pub(super) fn detach(&self) -> Result<Detached, Error> {
        let Directory { disk, path, root, .. } = self;
        let key = self.key()?;
        let was_replica = is_replica(path);
        let old = root.with_extension("old");
        let mut applied_index = None;
        disk.remove(&old)?;
        if was_replica {
            let mut identity = Identity::read(root)?;
            if matches!(identity.phase, Phase::Member | Phase::Founder | Phase::Detaching) {
                self.apply_all(&identity)?;
                identity.phase = Phase::Applied;
                identity.write(disk, root)?;
            }
            // After an interrupted conversion, the small files are still in place.
            if identity.phase == Phase::Applied {
                let manifest: Manifest = encoding::read_file(&root.join(STATE).join(MANIFEST))?;
                applied_index = manifest.meta.last_log_id.map(|id| id.index);
                self.write_contents(&manifest.contents)?;
                let is_lone_founder = manifest.meta.last_membership.voter_ids().all(|voter| voter == identity.id);
                if root.join(MAY_LAG).exists() && !is_lone_founder {
                    note_detached_tail(path, from_log(manifest.last_position()))?;
                }
            }
            self.move_log(&root.join(STATE), path)?;
            Identity { phase: Phase::Moved, ..identity }.write(disk, root)?;
            write_key(disk, path, &key)?;
            disk.rename(root, &old)?;
            disk.remove(&old)?;
        }
        Ok(Detached {
            peer: key.public().to_peer_id(),
            applied_index,
            was_replica,
            has_gap: path.join(GAPS_FILE).exists(),
        })
    }

    fn apply_all(&self, identity: &Identity) -> Result<(), Error> {
        let (store, _writer) = Store::open(&self.disk, &self.root, identity)?;
        store.scrub(&AtomicBool::new(false))?;
        let applied = store.files.manifest().meta.last_log_id;
        if identity.phase == Phase::Member && applied.or(store.raft.last()).is_none() {
            return Err(Error::refused(&self.path, "this replica has not received any data", "use another replica"));
        }
        Identity { phase: Phase::Detaching, ..*identity }.write(&self.disk, &self.root)?;
        let before = store.files.open_log(Settings::default())?.1;
        machine::replay(&store.files, store.raft.entries_from(applied.map_or(0, |id| id.index + 1)))?;
        // The event log can be ahead of the Raft log, and its running time must not go back.
        let (log, after, _) = store.files.open_log(Settings::default())?;
        Ok(log.close(after.clock.max(before.clock), after.running.max(before.running))?)
    }

    fn write_contents(&self, contents: &Contents) -> Result<(), Error> {
        for name in SMALL_FILES {
            if let Some(bytes) = contents.files.get(name).filter(|bytes| name != GAPS_FILE || !bytes.is_empty()) {
                self.disk.replace(&self.path.join(name), bytes)?;
            }
        }
        self.disk.replace(&self.path.join(INCARNATION), format!("{}\n", contents.incarnation).as_bytes())
    }

    /// Moves the files of the log that have not been moved yet.
    fn move_log(&self, from: &Path, to: &Path) -> Result<(), Error> {
        for name in LOG_FILES.iter().filter(|name| from.join(name).exists()) {
            self.disk.rename(&from.join(name), &to.join(name))?;
        }
        Ok(())
    }

    fn key(&self) -> Result<Keypair, Error> {
        let dir = if is_replica(&self.path) { &self.root } else { &self.path };
        let path = dir.join(KEY);
        std::fs::File::open(&path).map_err(Error::io("read", &path))?;
        read_key(dir).ok_or_else(|| Error::damaged(&path, "it is not a key"))
    }
}

/// Gives files the owner of a directory, so that a command run by root leaves files that the broker's user can write.
#[cfg(unix)]
pub(super) fn copy_owner(from: &Path, to: &Path) {
    use std::os::unix::fs::{MetadataExt, lchown};
    let (Ok(owner), Ok(file)) = (from.metadata(), to.symlink_metadata()) else { return };
    // A volume may belong to root and be shared through its group, and then its files belong to the broker's user.
    if file.uid() == 0 && owner.uid() != 0 {
        // Only root may do this, and other users do not need to.
        let _ = lchown(to, Some(owner.uid()), Some(owner.gid()));
    }
    if file.is_dir() {
        for inner in to.read_dir().into_iter().flatten().flatten() {
            copy_owner(from, &inner.path());
        }
    }
}

#[cfg(not(unix))]
pub(super) fn copy_owner(_: &Path, _: &Path) {}
