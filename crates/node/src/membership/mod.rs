//! Keeps a closed network closed: across restarts, and when an invitation is revoked or expires.

pub(crate) mod expiry;
pub(crate) mod file;
pub(crate) mod revocations;
