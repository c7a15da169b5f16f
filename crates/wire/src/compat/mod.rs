//! Support for the peers and the API of earlier releases.

pub(crate) mod downgrade;
