//! Benchmarks of a single broker.

pub mod placing;
pub mod restart;
pub mod siege;
pub mod steps;
