//! Support for the brokers and the stored data of release 0.1.1.

pub(super) mod local;
pub(super) mod migration;
