//! Benchmarks of matching engines.

#[cfg(feature = "a-tree")]
pub mod atree;
pub mod churn;
pub mod cliffs;
pub mod contender;
pub mod formulas;
pub mod measure;
pub mod paper;
pub mod report;
pub mod rules;
pub mod shapes;
pub mod threads;
