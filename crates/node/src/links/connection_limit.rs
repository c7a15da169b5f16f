//! Open files: each connection is one, and the system lets a process have only so many.

/// What a node has open besides its connections: listeners, the data directory, look-ups of names, the runtime's own.
const OWN: u32 = 32;
/// The most connections that are kept free for links, be it dialled ones or others' to this broker.
const LINKS: u32 = 256;
/// Connections from outside that may be at their beginnings.
const BEGINNING: u32 = 1_024;

/// How many connections there may be from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Room {
    /// At their beginnings.
    pub(crate) beginning: u32,
    /// That stand.
    pub(crate) standing: u32,
    /// That stand when no further clients are taken in: what is left is for links.
    pub(crate) with_clients: u32,
}

impl Room {
    /// Raises the limit of open files as far as the system lets anybody, and shares out what there is.
    pub(crate) fn make() -> Room {
        let files = raise_limit();
        let room = Room::of(files);
        tracing::info!(files, clients = room.with_clients, "client limit derived from the open-file limit");
        room
    }

    pub(crate) fn of(files: u32) -> Room {
        let connections = files.saturating_sub(OWN).max(OWN);
        let (beginning, links) = (BEGINNING.min(connections / 8), LINKS.min(connections / 16));
        let standing = connections - beginning - links;
        Room { beginning, standing, with_clients: standing - links }
    }
}

#[cfg(unix)]
fn raise_limit() -> u32 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    /// What macOS grants at most, whatever it says.
    const GRANTED: u64 = 10_240;
    let limit = getrlimit(Resource::Nofile);
    for wanted in [limit.maximum, Some(GRANTED)] {
        let more = wanted.is_none_or(|wanted| limit.current.is_some_and(|current| current < wanted));
        if more && setrlimit(Resource::Nofile, Rlimit { current: wanted, ..limit }).is_ok() {
            break;
        }
    }
    getrlimit(Resource::Nofile).current.and_then(|files| u32::try_from(files).ok()).unwrap_or(u32::MAX)
}

/// Windows has no such limit.
#[cfg(not(unix))]
fn raise_limit() -> u32 {
    u32::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_room_for_links_behind_the_clients_whatever_the_limit() {
        for files in [0, 64, 256, 1_024, 20_000, u32::MAX] {
            let Room { beginning, standing, with_clients } = Room::of(files);
            assert!(with_clients > 0 && beginning > 0 && standing > with_clients, "{files}");
            let dialled = standing - with_clients;
            assert!(files < 2 * OWN || OWN + beginning + standing + dialled <= files, "{files}");
        }
        assert!(Room::of(1_024).with_clients > 700 && Room::of(20_000).with_clients > 18_000);
    }
}
