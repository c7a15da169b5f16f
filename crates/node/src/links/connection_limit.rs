//! Derives connection limits from the process's limit on open files, since each connection needs one.

/// The files that a node needs besides connections: listeners, the data directory, DNS lookups and the runtime.
const RESERVED_FILES: u32 = 32;
/// The most connections reserved for links, in each direction.
const MAX_RESERVED_FOR_LINKS: u32 = 256;
/// The most inbound connections in their transport handshake.
const MAX_PENDING: u32 = 1_024;

/// The limits on inbound connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionLimit {
    /// Connections in their transport handshake.
    pub(crate) max_pending: u32,
    pub(crate) max_established: u32,
    /// The number of established connections above which clients are refused. The rest is reserved for links.
    pub(crate) max_for_clients: u32,
}

impl ConnectionLimit {
    /// Raises the limit on open files as far as an unprivileged process may, and divides it up.
    pub(crate) fn from_system() -> ConnectionLimit {
        let files = raise_open_file_limit();
        let limit = ConnectionLimit::of(files);
        tracing::info!(files, clients = limit.max_for_clients, "client limit derived from the open-file limit");
        limit
    }

    pub(crate) fn of(files: u32) -> ConnectionLimit {
        let connections = files.saturating_sub(RESERVED_FILES).max(RESERVED_FILES);
        let (max_pending, links) = (MAX_PENDING.min(connections / 8), MAX_RESERVED_FOR_LINKS.min(connections / 16));
        let max_established = connections - max_pending - links;
        ConnectionLimit { max_pending, max_established, max_for_clients: max_established - links }
    }
}

/// Raises the limit on open files as far as an unprivileged process may, and returns it.
#[cfg(unix)]
pub fn raise_open_file_limit() -> u32 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    /// The most that macOS grants, whatever hard limit it reports.
    const MACOS_MAX_FILES: u64 = 10_240;
    let limit = getrlimit(Resource::Nofile);
    for wanted in [limit.maximum, Some(MACOS_MAX_FILES)] {
        let more = wanted.is_none_or(|wanted| limit.current.is_some_and(|current| current < wanted));
        if more && setrlimit(Resource::Nofile, Rlimit { current: wanted, ..limit }).is_ok() {
            break;
        }
    }
    getrlimit(Resource::Nofile).current.and_then(|files| u32::try_from(files).ok()).unwrap_or(u32::MAX)
}

/// Windows has no such limit.
#[cfg(not(unix))]
pub fn raise_open_file_limit() -> u32 {
    u32::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_reserved_for_links_at_any_limit() {
        for files in [0, 64, 256, 1_024, 20_000, u32::MAX] {
            let ConnectionLimit { max_pending, max_established, max_for_clients } = ConnectionLimit::of(files);
            assert!(max_for_clients > 0 && max_pending > 0 && max_established > max_for_clients, "{files}");
            let dialled = max_established - max_for_clients;
            assert!(
                files < 2 * RESERVED_FILES || RESERVED_FILES + max_pending + max_established + dialled <= files,
                "{files}"
            );
        }
        assert!(
            ConnectionLimit::of(1_024).max_for_clients > 700 && ConnectionLimit::of(20_000).max_for_clients > 18_000
        );
    }
}
