//! The sizes of a replica's buffers and of its Raft log.
//!
//! The buffers have their full sizes without a `memory_limit`. Under a small one, they shrink in proportion to the share
//! that the node sets aside for replication.

use enroute_node::replication::replication_share;

const MIB: usize = 1 << 20;
/// The proxy's buffers may take the limit divided by this. Only a follower has them, and it runs no broker.
const PROXY_DIVISOR: u64 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) segment_bytes: u64,
    /// How much of the Raft log stays behind the last snapshot.
    pub(crate) kept_bytes: u64,
    /// How much of the Raft log's end stays in memory for members that lack it.
    pub(crate) cached_bytes: usize,
    /// How much of the Raft log may be in memory before an append waits for the disk. Raft sends no heartbeats
    /// meanwhile, so this exceeds what a leader proposes before a slow event log delays its receipts.
    pub(crate) backlog_bytes: usize,
    /// The most bytes of applied commands that wait for the event log. Beyond that, a slow disk delays the receipts.
    pub(crate) queued_bytes: usize,
    /// A commit of this size takes no more records, in either log.
    pub(crate) commit_bytes: usize,
    /// The size at which a read for replication takes no further entry.
    pub(crate) read_bytes: usize,
    /// The most appends that await their responses on one connection. Each has the result of one read.
    pub(crate) append_window: usize,
    /// A leader takes no more requests while this many batches are pending. The core limits the requests that wait.
    pub(crate) pending_batches: usize,
    /// A member is too slow if it has received this much less than the Raft log has grown.
    pub(crate) deficit_bytes: u64,
    /// The total of the large buffers with which a follower proxies its clients.
    pub(crate) proxy_bytes: u64,
}

impl Limits {
    /// The sizes for a `memory_limit` in bytes.
    pub(crate) fn new(memory_limit: Option<u64>) -> Limits {
        let share = replication_share(memory_limit.unwrap_or(u64::MAX)) as usize;
        Limits {
            segment_bytes: 32 << 20,
            kept_bytes: 256 << 20,
            cached_bytes: share / 8,
            backlog_bytes: share / 2,
            queued_bytes: share / 4,
            commit_bytes: share / 32,
            read_bytes: MIB,
            // Two batches and the notices of their commits must not wait for each other.
            append_window: (share / 8 / MIB).max(4),
            pending_batches: (share / 16 / MIB).max(2),
            deficit_bytes: 8 << 20,
            proxy_bytes: memory_limit.map_or(u64::MAX, |limit| limit / PROXY_DIVISOR),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffers_have_their_full_sizes_without_a_limit() {
        let limits = Limits::new(None);
        let sizes = [limits.cached_bytes, limits.backlog_bytes, limits.queued_bytes, limits.commit_bytes];
        assert_eq!(sizes, [16 * MIB, 64 * MIB, 32 * MIB, 4 * MIB]);
        assert_eq!([limits.append_window, limits.pending_batches], [16, 8]);
    }

    #[test]
    fn the_buffers_fit_into_the_share_of_a_limit() {
        for limit in [96 << 20, 128 << 20, 256 << 20, 4 << 30] {
            let limits = Limits::new(Some(limit));
            let in_flight = limits.append_window * limits.read_bytes;
            let total = limits.backlog_bytes + limits.queued_bytes + 2 * limits.commit_bytes + in_flight;
            assert!(total as u64 <= replication_share(limit), "{limits:?}");
            assert!(limits.queued_bytes + limits.commit_bytes + limits.pending_batches * MIB < limits.backlog_bytes);
        }
    }
}
