//! A broker's status and health, as its clients read them.

pub(crate) mod devices;
mod fleet;
pub(crate) mod health;
pub(crate) mod node;
pub(crate) mod replicas;
pub(crate) mod report;
pub(crate) mod resources;
pub(crate) mod revocations;
