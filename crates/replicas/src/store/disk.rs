//! The file operations and threads of a replica, which tests replace with a simulation.

use super::Monitor;
#[cfg(test)]
use super::test_disk::Simulation;
use crate::Error;
use crate::limits::Limits;
#[cfg(test)]
use enroute_log::RealDisk;
use enroute_log::platform;
use enroute_log::{Disk as _, Log};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::Path;

/// A disk. Each change to a directory is durable when its method returns.
#[derive(Clone)]
pub(crate) struct Disk {
    pub(crate) limits: Limits,
    pub(crate) monitor: Monitor,
    #[cfg(test)]
    pub(super) simulation: Option<std::sync::Arc<Simulation>>,
}

impl Disk {
    pub(crate) fn real() -> Disk {
        Disk::with_limits(Limits::new(None))
    }

    pub(crate) fn with_limits(limits: Limits) -> Disk {
        Disk {
            limits,
            monitor: Monitor::default(),
            #[cfg(test)]
            simulation: None,
        }
    }

    /// Starts a worker that may block, on a thread of its own. Its calls of [`Disk::run`] execute one at a time.
    pub(crate) fn spawn(&self, name: &str, worker: impl Future<Output = ()> + Send + 'static) -> Result<(), Error> {
        #[cfg(test)]
        if self.simulation.is_some() {
            tokio::spawn(worker);
            return Ok(());
        }
        let thread = std::thread::Builder::new().name(name.to_owned());
        // A larger pool spreads the worker's reads over many threads, and the allocator keeps free memory for each.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().max_blocking_threads(1).build();
        let started = runtime.and_then(|runtime| thread.spawn(move || runtime.block_on(worker)));
        started.map(drop).map_err(Error::io("start the thread", Path::new(name)))
    }

    /// Runs a function that may block.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        #[cfg(test)]
        if self.simulation.is_some() {
            return work();
        }
        match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and is about to drop this task too.
            Err(Err(_)) => std::future::pending().await,
        }
    }

    /// Updates the free space in the monitor. A test sets that of a simulated disk.
    pub(crate) fn measure_space(&self, dir: &Path, log: &Log) {
        #[cfg(test)]
        if self.simulation.is_some() {
            return;
        }
        self.monitor.measure_space(dir, log.checkpoint_bytes());
    }

    /// Begins a segment of a log, and allocates its space in advance unless that is scarce.
    pub(crate) fn begin_segment(&self, log: &mut Log, checkpoint: &[u8]) -> Result<(), enroute_log::Error> {
        match (!self.monitor.is_space_scarce()).then(|| log.begin_segment(checkpoint)) {
            None | Some(Err(enroute_log::Error::Full { .. })) => log.begin_small_segment(checkpoint),
            Some(begun) => begun,
        }
    }

    /// Lets time pass on a simulated disk, as it does in a real one's sync.
    pub(super) async fn delay(&self) {
        #[cfg(test)]
        if let Some(simulation) = &self.simulation {
            simulation.delay().await;
        }
    }

    /// Creates a directory and its parents, which only their owner can access.
    pub(super) fn create_dir(&self, path: &Path) -> Result<(), Error> {
        if path.is_dir() {
            return Ok(());
        }
        self.create_dir(parent(path))?;
        platform::create_directory(path).and_then(|()| self.sync_parent(path)).map_err(Error::io("create", path))
    }

    /// Replaces a file atomically: a crash leaves either the old or the new content.
    pub(super) fn replace(&self, path: &Path, content: &[u8]) -> Result<(), Error> {
        let (mut disk, new) = (self.clone(), path.with_added_extension("new"));
        let file = private_file().truncate(true).open(&new);
        let written = file.and_then(|file| disk.write(&file, 0, content).and_then(|()| disk.sync(&file)));
        written.map_err(Error::io("write", path))?;
        self.rename(&new, path)
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> Result<(), Error> {
        fs::rename(from, to).and_then(|()| self.sync_parent(to)).map_err(Error::io("rename", from))?;
        if parent(from) != parent(to) {
            self.sync_parent(from).map_err(Error::io("rename", from))?;
        }
        Ok(())
    }

    /// Gives a file that never changes a second name, or copies it where the file system has no hard links.
    pub(super) fn link(&self, from: &Path, to: &Path) -> Result<(), Error> {
        let copy = |_| fs::copy(from, to).and_then(|_| File::options().write(true).open(to)?.sync_all());
        fs::hard_link(from, to).or_else(copy).and_then(|()| self.sync_parent(to)).map_err(Error::io("link", from))
    }

    /// Removes a file or a whole directory, if it exists.
    pub(super) fn remove(&self, path: &Path) -> Result<(), Error> {
        match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| self.sync_parent(path)).map_err(Error::io("remove", path)),
        }
    }

    pub(super) fn sync_parent(&self, path: &Path) -> io::Result<()> {
        #[cfg(test)]
        if let Some(simulation) = &self.simulation {
            return simulation.step();
        }
        platform::sync_directory(parent(path))
    }
}

#[cfg(not(test))]
impl enroute_log::Disk for Disk {}

#[cfg(test)]
impl enroute_log::Disk for Disk {
    fn write(&mut self, file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        match &self.simulation {
            Some(simulation) => simulation.write(file, offset, bytes),
            None => RealDisk.write(file, offset, bytes),
        }
    }

    fn sync(&mut self, file: &File) -> io::Result<()> {
        self.simulation.as_ref().map_or_else(|| RealDisk.sync(file), |simulation| simulation.sync(file))
    }

    fn reserve(&mut self, file: &File, bytes: u64) -> io::Result<()> {
        if self.simulation.is_some() { Ok(()) } else { RealDisk.reserve(file, bytes) }
    }
}

/// Options that open or create a file that only its owner can access.
pub(super) fn private_file() -> OpenOptions {
    let mut options = platform::private_file();
    options.read(true).write(true).create(true);
    options
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;
    use std::thread;
    use tokio::sync::oneshot;

    #[test]
    fn a_worker_runs_all_its_blocking_functions_on_one_thread() {
        let (report, reported) = oneshot::channel();
        let worker = async move {
            let disk = Disk::real();
            let (release, released) = oneshot::channel();
            // While the first function blocks its thread, a larger pool would start threads for the others.
            let first = disk.run(move || released.blocking_recv().map(|()| thread::current().id()));
            let others = join_all((0..30).map(|_| disk.run(|| thread::current().id())));
            let (first, others, _) = futures::join!(first, others, async { release.send(()) });
            report.send((first.unwrap(), others)).unwrap();
        };
        Disk::real().spawn("worker", worker).unwrap();
        let (first, others) = reported.blocking_recv().unwrap();
        assert_eq!(others, [first; 30]);
    }
}
