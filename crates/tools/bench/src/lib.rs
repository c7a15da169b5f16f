//! Benchmarks of the matching engine against published algorithms, and of whole networks against other messaging
//! systems. All workloads are reproducible. The modules are grouped in folders by what they measure:
//!
//! - `matching/`: [`measure`] and [`report`] compare the engines of [`contender`] and [`atree`]. [`churn`],
//!   [`formulas`] and [`threads`] measure one engine, and [`paper`] repeats the papers' experiments. [`shapes`]
//!   measures filters on real kinds of values, and [`rules`] sets of rules for text. [`cliffs`] draws random filters.
//! - `interest/`: [`covering`], [`merging`] and [`leaves`] measure how brokers reduce the filters that they announce.
//! - `broker/`: [`arrays`], [`placing`] and [`steps`] measure the core, and [`restart`] and [`siege`] a broker process.
//!   [`mqtt`] and [`filtering`] compare that process with MQTT brokers and with RabbitMQ, and [`replay`] measures
//!   its filtered replays.
//! - `forward/`: [`forward`] measures throughput and latency through chains of brokers.
//! - `replicas/`: [`replicas`] compares a replica set with JetStream.
//! - `uplink/`: [`uplink`] compares a leaf broker with an MQTT bridge on throttled links.
//! - `workload/`: [`workload`] generates seeded subscriptions and events.
//! - `support/`: [`allocation`], [`clock`], [`driver`], [`machine`] and [`random`] serve all benchmarks.

mod broker;
pub mod forward;
mod interest;
mod matching;
pub mod replicas;
mod support;
pub mod uplink;
pub mod workload;

pub use broker::*;
pub use interest::*;
pub use matching::*;
pub use support::*;

type Failure = Box<dyn std::error::Error + Send + Sync>;
