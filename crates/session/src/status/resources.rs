//! The CPU time, memory and disk space of a broker.

use serde::{Deserialize, Serialize};

/// The resources that a broker uses. CPU time and memory are those of its whole process, so for an embedded broker
/// they include the application.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Resources {
    /// The time at which the broker started, in seconds since 1970.
    pub start_time_seconds: u64,
    /// The time since the broker started.
    pub uptime_seconds: u64,
    /// The user and system CPU time of all threads, in microseconds. It is measured on Linux and macOS.
    pub cpu_time_us: Option<u64>,
    /// The resident memory. It is measured on Linux.
    pub memory_bytes: Option<u64>,
    /// The disk space, or `None` if the broker has no data directory or the disk does not respond.
    pub disk: Option<DiskUsage>,
    /// The connections that were refused or had to wait because of the process's limit of open files.
    pub connections_turned_away: u64,
}

/// The size of a broker's log, and the file system that holds it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DiskUsage {
    /// The size of the log's files, including the space that is reserved for future events.
    pub log_bytes: u64,
    /// The free space that an unprivileged process can use.
    pub available_bytes: u64,
    /// The size of the file system.
    pub size_bytes: u64,
}
