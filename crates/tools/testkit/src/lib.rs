//! Support code shared by the tests and benchmarks of the workspace.

pub mod allocation;
mod cases;
pub mod clustered;
pub mod documents;
pub mod mqtt;
mod namespace;
mod ports;
mod process;
mod programs;
mod random;
mod size;
mod temp_dir;
#[cfg(unix)]
pub mod transcript;

pub use cases::{MatchCase, match_cases};
pub use namespace::{in_network_namespace, ip};
pub use ports::reserve_port;
pub use process::{ProcessGuard, spawn_line_reader};
pub use programs::{find_fit_program, find_program, skip};
pub use random::{Random, seed};
pub use size::size;
pub use temp_dir::TempDir;
