//! A log together with its state file.

use crate::disk::RealDisk;
use crate::state::State;
use crate::{Error, Log, Recovered, Settings, recovery};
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

impl LogFiles {
    /// Names the log's directory and its state file. Neither has to exist.
    pub fn new(dir: impl Into<PathBuf>, state: impl Into<PathBuf>) -> LogFiles {
        LogFiles { dir: dir.into(), state: state.into() }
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
        recovery::open_verified(&self.dir, Some(self), settings, Box::new(RealDisk))
    }

    pub(crate) fn read_state(&self) -> Result<Option<State>, Error> {
        State::read(&self.state).map_err(Error::io("read", &self.state))
    }
}
