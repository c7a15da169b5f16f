//! Benchmarks of a single broker.

pub mod alerts;
pub mod arrays;
pub mod catch_up;
pub mod fan_out;
pub mod filtering;
pub mod json;
pub mod live;
pub mod memory;
pub mod mqtt;
pub mod parallel;
pub mod placing;
pub mod replay;
pub mod restart;
pub mod siege;
pub mod steps;
