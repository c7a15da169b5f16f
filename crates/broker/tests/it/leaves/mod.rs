//! Leaf brokers and their parents.

mod confined_filters;
mod leases;
mod protocol;
