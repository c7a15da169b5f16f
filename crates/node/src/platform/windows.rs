//! Windows, where a file inherits its access rights from its directory. `unix.rs` documents the functions.

use enroute_client_core::DiskUsage;
use std::path::Path;

pub(crate) fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

/// Windows has no such limit.
pub(crate) fn raise_file_limit() -> u32 {
    u32::MAX
}

pub(crate) fn disk_usage(dir: &Path) -> Option<DiskUsage> {
    let file_system = fs4::statvfs(dir.canonicalize().ok()?).ok()?;
    let mut usage = DiskUsage::default();
    usage.available_bytes = file_system.available_space();
    usage.size_bytes = file_system.total_space();
    Some(usage)
}

/// Only a write tells.
pub(crate) fn is_writable(_: &Path) -> bool {
    true
}

/// Not every file system of Windows lets a rename replace a directory.
pub(crate) fn is_replaceable(_: &Path) -> bool {
    false
}

pub(crate) fn copy_owner(_: &Path, _: &Path) {}

pub(crate) fn make_private(_: &Path) {}

pub(crate) fn is_accessible_to_others(_: &Path) -> bool {
    false
}
