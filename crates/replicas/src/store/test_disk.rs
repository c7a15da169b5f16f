//! A disk for tests, which loses unsynced writes when its power fails and needs no threads.
//!
//! The files are real. A failure copies them to a new directory and undoes unsynced sectors there at random, so
//! whatever still runs on the old directory has no effect. Changes to directories count as durable at once.

use super::{Disk, Monitor};
use crate::limits::Limits;
use enroute_log::{Disk as _, RealDisk};
use enroute_testkit::{Random, TempDir};
use parking_lot::Mutex;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const SECTOR_BYTES: u64 = 512;

/// The disk of one machine. Its files are removed when it is dropped.
pub(crate) struct TestDisk(Mutex<Arc<Simulation>>);

/// A disk from one start of its machine to the next failure.
pub(super) struct Simulation {
    dir: TempDir,
    state: Mutex<State>,
    monitor: Monitor,
}

struct State {
    random: Random,
    /// The former content of each sector that was written since its file's last sync, oldest first.
    unsynced: Vec<Sector>,
    is_off: bool,
    is_full: bool,
    /// The time that each commit of the Raft log takes, beyond a few milliseconds.
    delay: Duration,
    /// The number of steps that complete before the power fails.
    steps_left: Option<u64>,
    /// The disk as the next start finds it, once this one is off.
    successor: Option<Arc<Simulation>>,
    syncs: u64,
}

struct Sector {
    inode: u64,
    offset: u64,
    bytes: Vec<u8>,
}

impl TestDisk {
    pub(crate) fn new(seed: u64) -> TestDisk {
        TestDisk(Mutex::new(Simulation::new(seed)))
    }

    /// The disk, until the next failure.
    pub(crate) fn disk(&self) -> Disk {
        let simulation = self.0.lock().clone();
        let limits = Limits {
            segment_bytes: 16 << 10,
            kept_bytes: 64 << 10,
            cached_bytes: 4 << 10,
            backlog_bytes: 256 << 10,
            read_bytes: 4 << 10,
            deficit_bytes: 256 << 10,
            ..Limits::new(None)
        };
        Disk { limits, monitor: simulation.monitor.clone(), simulation: Some(simulation) }
    }

    /// The data directory, until the next failure.
    pub(crate) fn path(&self) -> PathBuf {
        self.0.lock().dir.to_path_buf()
    }

    pub(crate) fn set_full(&self, is_full: bool) {
        self.0.lock().state.lock().is_full = is_full;
    }

    /// Slows the Raft log down. The delay also applies to the commit that is waiting.
    pub(crate) fn set_delay(&self, delay: Duration) {
        self.0.lock().state.lock().delay = delay;
    }

    /// Cuts the power, unless [`TestDisk::fail_after`] has done so, and turns it on again.
    pub(crate) fn power_failure(&self) {
        let mut current = self.0.lock();
        let successor = current.turn_off(&mut current.state.lock());
        *current = successor;
    }

    /// Ends the process that uses the disk. Unlike a power failure, this keeps unsynced writes.
    pub(crate) fn kill(&self) {
        self.0.lock().state.lock().unsynced.clear();
        self.power_failure();
    }

    /// Replaces the disk with an empty one.
    pub(crate) fn wipe(&self) {
        self.kill();
        fs::remove_dir_all(self.path()).and_then(|()| fs::create_dir(self.path())).unwrap();
    }

    /// Kills the process, flips a bit in one file or truncates it, and returns that file. The change is always damage.
    pub(crate) fn corrupt(&self, seed: u64) -> PathBuf {
        self.kill();
        let (mut random, root) = (Random(seed), self.path().join("replica"));
        let mut candidates = vec![(root.join("identity"), u64::MAX), (root.join("state/manifest"), u64::MAX)];
        for log in ["raft", "state/log"] {
            let segments =
                files_in(&root.join(log)).into_iter().filter(|it| it.extension().is_some_and(|it| it == "log"));
            candidates.extend(segments.map(|segment| (segment, u64::MAX)));
            // After its header, the last segment may hold unused space.
            candidates.last_mut().unwrap().1 = 68;
        }
        let (path, limit) = random.pick(&candidates).clone();
        let mut bytes = fs::read(&path).unwrap();
        let at = random.below(limit.min(bytes.len() as u64)) as usize;
        if random.below(2) == 0 {
            bytes[at] ^= 1 << random.below(8)
        } else {
            bytes.truncate(at)
        }
        fs::write(&path, bytes).unwrap();
        path
    }

    /// Cuts the power after this many further writes, syncs and changes to directories.
    pub(crate) fn fail_after(&self, steps: u64) {
        self.0.lock().state.lock().steps_left = Some(steps);
    }

    pub(crate) fn is_off(&self) -> bool {
        self.0.lock().state.lock().is_off
    }

    pub(super) fn syncs(&self) -> u64 {
        self.0.lock().state.lock().syncs
    }
}

impl Simulation {
    fn new(seed: u64) -> Arc<Simulation> {
        // In memory, the syncs of directories take no time.
        let base = Some(PathBuf::from("/dev/shm")).filter(|it| it.is_dir()).unwrap_or_else(std::env::temp_dir);
        let dir = TempDir::new_in(base, "disk").unwrap();
        let state = State {
            random: Random(seed),
            unsynced: Vec::new(),
            is_off: false,
            is_full: false,
            delay: Duration::ZERO,
            steps_left: None,
            successor: None,
            syncs: 0,
        };
        Arc::new(Simulation { dir, state: Mutex::new(state), monitor: Monitor::default() })
    }

    fn turn_off(&self, state: &mut State) -> Arc<Simulation> {
        state.is_off = true;
        state.successor.take().unwrap_or_else(|| {
            let successor = Simulation::new(state.random.next_u64());
            state.copy(&self.dir, &successor.dir);
            successor
        })
    }

    /// Counts an operation that has just taken effect.
    pub(super) fn step(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.steps_left == Some(0) && !state.is_off {
            state.successor = Some(self.turn_off(&mut state));
        }
        state.steps_left = state.steps_left.and_then(|steps| steps.checked_sub(1));
        if state.is_off { Err(io::Error::other("the power has failed")) } else { Ok(()) }
    }

    pub(super) fn write(&self, mut file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let (mut state, metadata, end) = (self.state.lock(), file.metadata()?, offset + bytes.len() as u64);
        if state.is_full && end > metadata.len() {
            return Err(ErrorKind::StorageFull.into());
        }
        let inode = inode(file)?;
        for offset in (offset / SECTOR_BYTES * SECTOR_BYTES..end).step_by(SECTOR_BYTES as usize) {
            let mut bytes = Vec::new();
            file.seek(SeekFrom::Start(offset))?;
            file.take(SECTOR_BYTES).read_to_end(&mut bytes)?;
            bytes.resize(SECTOR_BYTES as usize, 0);
            state.unsynced.push(Sector { inode, offset, bytes });
        }
        RealDisk.write(file, offset, bytes)?;
        drop(state);
        self.step()
    }

    pub(super) fn sync(&self, file: &File) -> io::Result<()> {
        let (mut state, inode) = (self.state.lock(), inode(file)?);
        state.unsynced.retain(|sector| sector.inode != inode);
        state.syncs += 1;
        drop(state);
        self.step()
    }

    pub(super) async fn delay(&self) {
        let delay = Duration::from_millis(self.state.lock().random.below(5));
        tokio::time::sleep(delay).await; // sleep: the simulated duration of a sync, in paused time
        let started = tokio::time::Instant::now();
        while started.elapsed() < self.state.lock().delay {
            tokio::time::sleep(Duration::from_millis(10)).await; // sleep: as above
        }
    }
}

impl State {
    fn copy(&mut self, from: &Path, to: &Path) {
        for path in files_in(from) {
            let target = to.join(path.file_name().unwrap());
            if path.is_dir() {
                fs::create_dir(&target).unwrap();
                self.copy(&path, &target);
                continue;
            }
            let (mut bytes, inode) = (fs::read(&path).unwrap(), inode(&File::open(&path).unwrap()).unwrap());
            // A file loses all, some or few of its unsynced sectors.
            let odds = *self.random.pick(&[1, 2, 8]);
            for sector in self.unsynced.iter().rev().filter(|sector| sector.inode == inode) {
                if self.random.below(odds) == 0 {
                    for (byte, old) in bytes.iter_mut().skip(sector.offset as usize).zip(&sector.bytes) {
                        *byte = *old;
                    }
                }
            }
            fs::write(target, bytes).unwrap();
        }
    }
}

/// The number that identifies a file, also after it has been renamed.
fn inode(file: &File) -> io::Result<u64> {
    #[cfg(unix)]
    return Ok(std::os::unix::fs::MetadataExt::ino(&file.metadata()?));
    #[cfg(windows)]
    return Ok(winapi_util::file::information(file)?.file_index());
}

/// The files and directories in a directory, by name.
pub(super) fn files_in(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = dir.read_dir().unwrap().map(|file| file.unwrap().path()).collect();
    paths.sort();
    paths
}
