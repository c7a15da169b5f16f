//! Benchmarks of a single broker.

pub mod arrays;
pub mod placing;
pub mod restart;
pub mod siege;
pub mod steps;
