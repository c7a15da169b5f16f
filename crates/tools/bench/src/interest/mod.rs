//! Benchmarks of covering and merging, which reduce the filters that a broker announces.

pub mod covering;
pub mod leaves;
pub mod merging;
