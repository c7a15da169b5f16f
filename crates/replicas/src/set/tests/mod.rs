//! Whole sets in paused time, on an in-memory network and on disks that lose unsynced writes.
//!
//! A seed fixes the faults, the network's delays and the disks' losses. openraft draws its own election timeouts, so
//! each test must hold for any of them.

mod cluster;
mod membership;
mod publisher;
mod rollbacks;
mod schedules;
mod sickness;
