//! Writes the small files of the data directory in the background, and retries until it succeeds.

use crate::NodeError;
use crate::storage::LogRequest;
use crate::storage::data_dir::{DataDir, read_if_exists, replace, stored_incarnation};
use crate::storage::replication::ReplicatedFiles;
use crate::tasks::Tasks;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;

const RETRY_DELAY: Duration = Duration::from_secs(10);

/// A file's name and its new content.
type FileUpdate = (&'static str, String);

/// A handle to the task that writes the files, or to the replicated storage that replaces it.
#[derive(Clone)]
pub(crate) enum FileWriter {
    Local(mpsc::UnboundedSender<FileUpdate>),
    Replicated(mpsc::UnboundedSender<LogRequest>),
}

impl FileWriter {
    /// Tries to write the first file, and starts the task. The task keeps the directory locked until all handles are
    /// dropped.
    pub(crate) fn start(tasks: &Tasks, data_dir: DataDir, first: FileUpdate) -> FileWriter {
        let (sender, updates) = mpsc::unbounded_channel();
        let files = Files { data_dir, unwritten: BTreeMap::from([first]), is_failing: false };
        tasks.spawn(write(files.write(), updates));
        FileWriter::Local(sender)
    }

    /// Schedules the atomic replacement of a file.
    pub(crate) fn write(&self, (name, content): FileUpdate) {
        // After the task has been cancelled, nothing more is stored.
        match self {
            FileWriter::Local(updates) => drop(updates.send((name, content))),
            FileWriter::Replicated(requests) => drop(requests.send(LogRequest::File { name, content, stored: None })),
        }
    }

    /// Replaces a file in a local directory before it returns, and otherwise or after a failure schedules that.
    pub(crate) fn write_now(&self, dir: &Path, (name, content): FileUpdate) {
        if matches!(self, FileWriter::Replicated(_)) || replace(dir, name, content.as_bytes()).is_err() {
            self.write((name, content));
        }
    }

    /// Schedules the storing of an incarnation. A replicated storage keeps it in order with the log's entries.
    pub(crate) fn write_incarnation(&self, incarnation: u64) {
        match self {
            FileWriter::Local(_) => self.write(stored_incarnation(incarnation)),
            FileWriter::Replicated(requests) => drop(requests.send(LogRequest::Incarnation(incarnation))),
        }
    }
}

/// Reads a file of the data directory, or of the replica set that replaces it. Returns `None` if it does not exist.
pub(crate) fn read_small_file(
    dir: &Path,
    replicated: Option<&ReplicatedFiles>,
    name: &str,
) -> Result<Option<Vec<u8>>, NodeError> {
    replicated.map_or_else(|| read_if_exists(&dir.join(name)), |files| Ok(files.get(name)))
}

/// The pending writes.
#[derive(Debug)]
struct Files {
    data_dir: DataDir,
    unwritten: BTreeMap<&'static str, String>,
    is_failing: bool,
}

impl Files {
    /// Tries to write all files, and keeps those that fail.
    fn write(mut self) -> Files {
        let mut failure = None;
        self.unwritten.retain(|name, content| {
            let error = replace(self.data_dir.path(), name, content.as_bytes()).err();
            let is_left = error.is_some();
            failure = error.or(failure.take());
            is_left
        });
        match &failure {
            Some(error) if !self.is_failing => {
                tracing::warn!(%error, "cannot write to the data directory; the broker keeps trying");
            }
            None if self.is_failing => tracing::info!("the data directory is writable again"),
            Some(_) | None => {}
        }
        self.is_failing = failure.is_some();
        self
    }
}

async fn write(mut files: Files, mut updates: mpsc::UnboundedReceiver<FileUpdate>) {
    loop {
        let next = if files.is_failing { timeout(RETRY_DELAY, updates.recv()).await } else { Ok(updates.recv().await) };
        match next {
            Ok(Some((name, content))) => drop(files.unwritten.insert(name, content)),
            Ok(None) => return,
            Err(_) => {}
        }
        match tokio::task::spawn_blocking(|| files.write()).await {
            Ok(left) => files = left,
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_failed_write_is_retried() {
        let path = enroute_testkit::TempDir::new("files");
        fs::create_dir_all(path.join("members/in the way")).unwrap();
        let unwritten = BTreeMap::from([("incarnation", "7".to_owned()), ("members", "many".to_owned())]);
        let files = Files { data_dir: DataDir::open(&*path).unwrap(), unwritten, is_failing: false }.write();
        assert_eq!((files.unwritten.keys().collect::<Vec<_>>(), files.is_failing), (vec![&"members"], true));
        fs::remove_dir_all(path.join("members")).unwrap();
        let files = files.write();
        assert!(files.unwritten.is_empty() && !files.is_failing);
        let read = ["incarnation", "members"].map(|name| fs::read_to_string(path.join(name)).unwrap());
        assert_eq!(read, ["7", "many"]);
    }
}
