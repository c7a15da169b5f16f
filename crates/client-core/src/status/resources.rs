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
    /// The limits on memory, and its use by owner.
    pub memory: Option<MemoryUsage>,
}

/// The limits on a broker's memory, and estimates of the bytes that each owner holds. The owners do not add up to the
/// resident memory, which also has subscriptions, other caches and the allocator's free memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MemoryUsage {
    /// The setting `memory_limit`, if it is set.
    pub limit_bytes: Option<u64>,
    /// The limit of the process's control group, if it has one.
    pub container_limit_bytes: Option<u64>,
    /// The memory that retained messages, sessions, filter sets and tables may take together under `memory_limit`.
    pub stored_limit_bytes: Option<u64>,
    /// Messages that are being read, or that wait for the broker.
    pub input_bytes: u64,
    /// Events that wait for clients.
    pub client_queue_bytes: u64,
    /// Durable events that replays, consumers and sessions have read and their receivers have not taken.
    pub reader_bytes: u64,
    /// The buffers and the unacknowledged messages of MQTT connections.
    pub connection_bytes: u64,
    /// Events that wait for other brokers.
    pub link_queue_bytes: u64,
    /// Retained MQTT messages and their tombstones.
    pub retained_bytes: u64,
    /// Stored MQTT sessions.
    pub session_bytes: u64,
    /// The filters of sets.
    pub filter_set_bytes: u64,
    /// The stored form of tables.
    pub table_bytes: u64,
    /// The cache of the latest durable events, which the log has too.
    pub durable_cache_bytes: u64,
    /// The rows, readers and indexes of the tables in the broker's process, including those of HTTP queries.
    pub live_query_bytes: u64,
    /// The idempotency keys that the broker remembers.
    pub idempotency_key_bytes: u64,
    /// The Raft entries that the leader of a replica set holds for its disk and for its followers.
    pub replication_bytes: u64,
    /// The resident memory without the program's code, if `memory_limit` applies only to that.
    pub own_bytes: Option<u64>,
}

impl MemoryUsage {
    /// The name and the bytes of each owner.
    pub fn owners(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        [
            ("input", self.input_bytes),
            ("client_queues", self.client_queue_bytes),
            ("readers", self.reader_bytes),
            ("connections", self.connection_bytes),
            ("link_queues", self.link_queue_bytes),
            ("retained", self.retained_bytes),
            ("sessions", self.session_bytes),
            ("filter_sets", self.filter_set_bytes),
            ("tables", self.table_bytes),
            ("durable_cache", self.durable_cache_bytes),
            ("live_queries", self.live_query_bytes),
            ("idempotency_keys", self.idempotency_key_bytes),
            ("replication", self.replication_bytes),
        ]
        .into_iter()
    }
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
