//! Benchmarks of a single broker.

pub mod arrays;
pub mod filtering;
pub mod json;
pub mod live;
pub mod mqtt;
pub mod placing;
pub mod replay;
pub mod restart;
pub mod siege;
pub mod steps;
