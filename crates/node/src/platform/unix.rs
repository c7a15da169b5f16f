//! Linux, macOS and other Unix systems.

use enroute_client_core::DiskUsage;
use rustix::fs::{Access, AtFlags, CWD, accessat, statvfs};
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Raises the soft limit on open files as far as an unprivileged process may, and returns it.
pub(crate) fn raise_file_limit() -> u32 {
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

/// The size and the free space of the file system that holds `dir`.
pub(crate) fn disk_usage(dir: &Path) -> Option<DiskUsage> {
    let file_system = statvfs(dir).ok()?;
    let mut usage = DiskUsage::default();
    usage.available_bytes = file_system.f_bavail.saturating_mul(file_system.f_frsize);
    usage.size_bytes = file_system.f_blocks.saturating_mul(file_system.f_frsize);
    Some(usage)
}

pub(crate) fn is_writable(dir: &Path) -> bool {
    !matches!(accessat(CWD, dir, Access::WRITE_OK, AtFlags::EACCESS), Err(Errno::ROFS | Errno::ACCESS))
}

/// Whether renaming another directory can replace this empty one.
pub(crate) fn is_replaceable(dir: &Path) -> bool {
    !enroute_log::platform::is_mount_point(dir)
}

/// Gives a file the owner of another, so that a tool run by root leaves files that the broker's user can write.
pub(crate) fn copy_owner(from: &Path, to: &Path) {
    if let Ok(owner) = from.metadata() {
        // Only root may do this, and other users do not need to.
        let _ = lchown(to, Some(owner.uid()), Some(owner.gid()));
    }
}

/// Denies other users access to a file or directory. Only its owner can do that, so a failure is ignored.
pub(crate) fn make_private(path: &Path) {
    let _ = fs::set_permissions(path, Permissions::from_mode(if path.is_dir() { 0o700 } else { 0o600 }));
}

pub(crate) fn is_accessible_to_others(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o077 != 0)
}
