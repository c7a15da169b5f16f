//! Benchmarks of the matching engine against published algorithms, and of whole networks against other messaging
//! systems. All workloads are reproducible. The modules are grouped in folders by what they measure:
//!
//! - `matching/`: [`measure`] and [`report`] compare the engines of [`contender`] and [`atree`]. [`churn`],
//!   [`formulas`] and [`threads`] measure one engine, and [`paper`] repeats the papers' experiments.
//! - `interest/`: [`covering`], [`merging`] and [`leaves`] measure how brokers reduce the filters that they announce.
//! - `broker/`: [`placing`] and [`steps`] measure the core, and [`restart`] and [`siege`] a broker process.
//! - `forward/`: [`forward`] measures throughput and latency through chains of brokers.
//! - `workload/`: [`workload`] generates seeded subscriptions and events.
//! - `support/`: [`allocation`], [`clock`], [`driver`], [`machine`] and [`random`] serve all benchmarks.

pub mod allocation;
#[cfg(feature = "a-tree")]
pub mod atree;
pub mod churn;
pub mod clock;
pub mod contender;
pub mod covering;
pub mod driver;
pub mod formulas;
pub mod forward;
pub mod leaves;
pub mod machine;
pub mod measure;
pub mod merging;
pub mod paper;
pub mod placing;
pub mod random;
pub mod report;
pub mod restart;
pub mod siege;
pub mod steps;
pub mod threads;
pub mod workload;

type Failure = Box<dyn std::error::Error + Send + Sync>;
