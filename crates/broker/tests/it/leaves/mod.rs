//! Leaf brokers and their parents.

mod leases;
mod protocol;
