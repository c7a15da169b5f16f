//! The process's limit on open files.

use enroute_client_core::descriptors::BUDGET;

/// The limit on clients grows with the limit on open files up to this number, because some systems set none.
pub(crate) const MAX_COUNTED_FILES: u32 = 1 << 19;

/// Raises the limit on open files as far as an unprivileged process may, and returns it. All listeners of the process
/// share that limit from then on.
pub fn raise_open_file_limit() -> u32 {
    let files = crate::platform::raise_file_limit();
    BUDGET.set_limit(files);
    files
}
