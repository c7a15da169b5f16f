//! An adjustable wall clock for one process.
//!
//! `clock.c` intercepts the process's calls to the C library. It is compiled when a run needs it.

use crate::preload;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const SOURCE: &str = include_str!("clock.c");

/// The wall clock of one broker.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    library: PathBuf,
    /// The file that holds the clock's offset and the suspended time, in seconds.
    shift: PathBuf,
}

impl Clock {
    /// Compiles the shared library that all clocks of a run use.
    pub(crate) fn library(folder: &Path) -> io::Result<PathBuf> {
        preload::compile(folder, "clock", SOURCE)
    }

    /// Creates a clock without an offset.
    pub(crate) fn new(library: &Path, folder: &Path) -> io::Result<Clock> {
        std::fs::create_dir_all(folder)?;
        let clock = Clock { library: library.to_owned(), shift: folder.join("clock") };
        clock.set(0)?;
        clock.set_suspended(Duration::ZERO)?;
        Ok(clock)
    }

    /// Sets the offset in seconds. A negative offset sets the clock back, at most to January 1970.
    pub(crate) fn set(&self, ahead_s: i64) -> io::Result<()> {
        preload::set(&self.shift, ahead_s.max(-unix_seconds()))
    }

    /// Sets the clock to January 1970, given the total time for which the machine has been suspended.
    pub(crate) fn unset(&self, suspended: Duration) -> io::Result<()> {
        preload::set(&self.shift, -unix_seconds() - suspended.as_secs() as i64)
    }

    /// Sets the total time for which the machine has been suspended. It adds to the offset, and to the boot clock.
    pub(crate) fn set_suspended(&self, total: Duration) -> io::Result<()> {
        preload::set_nth(&self.shift, 1, total.as_secs() as i64)
    }

    /// The environment variables that make a process use this clock.
    pub(crate) fn environment(&self) -> [(&'static str, OsString); 2] {
        [("LD_PRELOAD", self.library.clone().into()), ("ENROUTE_CLOCK", self.shift.clone().into())]
    }
}

fn unix_seconds() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs() as i64)
}

// Only Linux has `LD_PRELOAD`.
#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_process_uses_its_own_clock() {
        let folder = enroute_testkit::TempDir::new("clock");
        let clock = Clock::library(&folder).and_then(|library| Clock::new(&library, &folder)).expect("a C compiler");
        clock.set(i64::MIN).expect("written");
        let year = || Command::new("date").args(["-u", "+%Y"]).envs(clock.environment()).output().expect("date").stdout;
        assert_eq!(year(), b"1970\n");
        clock.set_suspended(Duration::from_hours(400 * 24)).expect("written");
        assert_eq!(year(), b"1971\n");
    }
}
