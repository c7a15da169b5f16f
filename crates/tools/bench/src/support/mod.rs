//! Measuring tools that all benchmarks share.

pub mod allocation;
pub mod clock;
pub mod driver;
pub mod machine;
pub(crate) mod platform;
pub mod random;
pub(crate) mod table;
