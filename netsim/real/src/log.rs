//! A broker's log output: a pipe whose reader can stall or close it.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use tokio::io::AsyncReadExt;
use tokio::process::ChildStderr;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The pipe's capacity. It is small, so that a stalled reader soon blocks the broker's writes.
#[cfg(target_os = "linux")]
const PIPE_BYTES: usize = 4096;

/// The behaviour of a log's reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reader {
    /// The reader copies the log to a file.
    Reads,
    /// The reader stops reading but keeps the pipe open.
    Stalls,
    /// The reader closes the pipe, which stays broken until the broker restarts.
    Goes,
}

/// The log of one broker process.
#[derive(Debug)]
pub(crate) struct Log {
    path: PathBuf,
    reader: watch::Sender<Reader>,
    reading: JoinHandle<()>,
}

impl Log {
    /// Appends the log to a file, in a task on the current tokio runtime.
    pub(crate) fn keep(pipe: ChildStderr, path: &Path) -> io::Result<Log> {
        let file = File::options().create(true).append(true).open(path)?;
        #[cfg(target_os = "linux")]
        rustix::pipe::fcntl_setpipe_size(&pipe, PIPE_BYTES)?;
        let (reader, control) = watch::channel(Reader::Reads);
        Ok(Log { path: path.to_owned(), reader, reading: tokio::spawn(copy(pipe, file, control)) })
    }

    pub(crate) fn reader(&self, reader: Reader) {
        self.reader.send_replace(reader);
    }

    /// Returns the whole log after the broker has exited.
    pub(crate) async fn end(self) -> String {
        // The task ends when the pipe closes.
        let _ = self.reading.await;
        std::fs::read(&self.path).map(|text| String::from_utf8_lossy(&text).into_owned()).unwrap_or_default()
    }
}

async fn copy(mut pipe: ChildStderr, mut file: File, mut control: watch::Receiver<Reader>) {
    let mut buffer = [0; 4096];
    loop {
        let reader = *control.borrow_and_update();
        let told = match reader {
            Reader::Goes => return,
            Reader::Stalls => control.changed().await,
            Reader::Reads => tokio::select! {
                told = control.changed() => told,
                length = pipe.read(&mut buffer) => match length {
                    Ok(length @ 1..) if file.write_all(&buffer[..length]).is_ok() => Ok(()),
                    _ => return,
                },
            },
        };
        // The `Log` was dropped. Drain the rest of the pipe.
        if told.is_err() {
            while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
                let _ = file.write_all(&buffer[..length]);
            }
            return;
        }
    }
}
