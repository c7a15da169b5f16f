//! The process's limit on open files.

use enroute_session::descriptors::BUDGET;

/// The limit on clients grows with the limit on open files up to this number, because some systems set none.
pub(crate) const MAX_COUNTED_FILES: u32 = 1 << 19;

/// Raises the limit on open files as far as an unprivileged process may, and returns it. All listeners of the process
/// share that limit from then on.
pub fn raise_open_file_limit() -> u32 {
    let files = raise_system_limit();
    BUDGET.set_limit(files);
    files
}

#[cfg(unix)]
fn raise_system_limit() -> u32 {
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
fn raise_system_limit() -> u32 {
    u32::MAX
}
