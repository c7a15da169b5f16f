//! Support code shared by the tests and benchmarks of the workspace.

pub mod allocation;
mod cases;
pub mod clustered;
pub mod documents;
mod namespace;
mod ports;
mod programs;
mod random;

pub use cases::{MatchCase, match_cases};
pub use namespace::{in_network_namespace, ip};
pub use ports::reserve_port;
pub use programs::find_program;
pub use random::{Random, seed};
