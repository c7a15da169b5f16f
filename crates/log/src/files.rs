//! A log together with its state file.

use crate::disk::{Disk, RealDisk};
use crate::format::{FIRST_VERSION, VERSION};
use crate::state::State;
use crate::{Error, Log, Position, Recovered, Settings, recovery};
use std::path::PathBuf;
use std::time::Duration;

/// The location of a log and of its state file, which records how far the log reaches.
///
/// With the state file, opening detects what [`Log::open`] cannot: a truncated segment, a missing first or last
/// segment, and a deleted directory. Keep the file outside the log's directory.
#[derive(Clone, Debug)]
pub struct LogFiles {
    pub(crate) dir: PathBuf,
    pub(crate) state: PathBuf,
    /// The lowest format of new segments.
    pub(crate) format: u32,
}

/// The findings of [`LogFiles::open`], besides the entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Opening {
    /// Whether an incomplete, and therefore unacknowledged, write was removed from the end.
    pub was_torn: bool,
    /// Whether the state file exists but holds no valid record, so that the log's extent could not be verified.
    pub is_state_damaged: bool,
    /// The value of [`Log::set_downtime`], if there has been no commit or checkpoint since.
    pub downtime: Duration,
}

/// How [`LogFiles::open_strict`] treats an unreadable write that the state file does not prove to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Strictness {
    /// It is damage if a later commit follows it.
    Original,
    /// It is torn, and is removed with everything after it. This is for a log whose end the caller can write again,
    /// and is required after [`Log::end_batch`], because a crash can persist the batches of a commit in any order.
    Replayable,
}

impl LogFiles {
    /// Names the log's directory and its state file. Neither has to exist.
    pub fn new(dir: impl Into<PathBuf>, state: impl Into<PathBuf>) -> LogFiles {
        LogFiles { dir: dir.into(), state: state.into(), format: FIRST_VERSION }
    }

    /// As [`Log::raise_format`], and also for the first segment of a new log.
    ///
    /// # Panics
    /// If this release does not know the format.
    #[must_use]
    pub fn with_format(self, format: u32) -> LogFiles {
        assert!(format <= VERSION, "log format {format} is unknown");
        LogFiles { format: self.format.max(format), ..self }
    }

    /// Whether a log has ever been created here.
    pub fn exist(&self) -> bool {
        self.dir.exists() || self.state.exists()
    }

    /// Opens or creates the log, and verifies it against the state file. A log without one gets one.
    ///
    /// The times in [`Recovered`] are those of the last commit or [`Log::record_time`].
    ///
    /// # Errors
    /// As [`Log::open`]. After [`Error::Damaged`], use [`LogFiles::repair`].
    pub fn open(&self, settings: Settings) -> Result<(Log, Recovered, Opening), Error> {
        recovery::open_verified(&self.dir, Some(self), Strictness::Original, settings, Box::new(RealDisk))
    }

    /// Opens an existing log as [`LogFiles::open`] does, but reports a missing or unreadable state file as damage.
    ///
    /// # Errors
    /// As [`Log::open`].
    pub fn open_strict(
        &self,
        strictness: Strictness,
        settings: Settings,
        disk: Box<dyn Disk>,
    ) -> Result<(Log, Recovered, Opening), Error> {
        if self.read_state()?.is_none() {
            let cure = "the state file is missing or unreadable".into();
            return Err(Error::Damaged { file: self.state.clone(), offset: 0, cure });
        }
        recovery::open_verified(&self.dir, Some(self), strictness, settings, disk)
    }

    /// Reads what [`LogFiles::open`] would recover, and the last position, without writing or locking anything. Only
    /// this project's driver uses it, and it may change.
    #[doc(hidden)]
    pub fn inspect(&self) -> Result<(Recovered, Position), Error> {
        recovery::inspect(self)
    }

    pub(crate) fn read_state(&self) -> Result<Option<State>, Error> {
        State::read(&self.state).map_err(Error::io("read", &self.state))
    }
}
