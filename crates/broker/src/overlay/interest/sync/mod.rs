//! Keeps a copy of a filter set at another broker up to date: a full sync first, then incremental steps with a digest.

pub(super) mod difference;
pub(crate) mod receiver;
pub(crate) mod sender;
pub(super) mod snapshot;
