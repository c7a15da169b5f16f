//! The CPU time, memory and disk space that a broker uses.

use std::path::Path;
use std::{fs, io};

/// The unit of times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// The user and system time of a process.
pub(super) fn cpu_seconds(pid: u32) -> Option<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let times = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(2);
    times.map(|ticks| Some(ticks.parse::<f64>().ok()? / TICKS_PER_SECOND)).sum()
}

/// The peak resident size of a process.
pub(super) fn memory_bytes(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    Some(status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

/// The size of the log in a data directory, without the zeros that are written ahead.
pub(super) fn log_bytes(data: &Path) -> io::Result<u64> {
    let size = |file: io::Result<fs::DirEntry>| {
        Ok(fs::read(file?.path())?.iter().rposition(|&byte| byte != 0).map_or(0, |last| last as u64 + 1))
    };
    fs::read_dir(data.join("log"))?.map(size).sum()
}
