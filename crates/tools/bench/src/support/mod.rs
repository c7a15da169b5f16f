//! Measuring tools that all benchmarks share.

pub mod allocation;
pub mod clock;
pub mod driver;
pub mod machine;
pub mod random;
pub(crate) mod table;
