//! Keeps a closed network closed: across restarts, and when an invitation is revoked, expires or is renewed.

pub(crate) mod expiry;
mod exposure;
pub(crate) mod file;
pub(crate) mod own_renewal;
pub(crate) mod renewals;
pub(crate) mod revocations;
pub(crate) mod roster;
