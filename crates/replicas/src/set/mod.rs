//! Forms a set, keeps three voters in it, and decides when this replica runs the broker.
//!
//! | file | job |
//! | --- | --- |
//! | `file.rs` | the set file |
//! | `replica.rs`, `tenure.rs`, `admin.rs` | the public handles, and the operator's commands |
//! | `supervisor.rs` | opens the directory, and sets it aside if it is damaged |
//! | `participant.rs` | runs Raft under one id: formation, heartbeats, snapshots and scrubs |
//! | `observer.rs` | keeps this replica's report current, and decides when it has to leave Raft |
//! | `rollback.rs` | the precautions against a replica that was rolled back, and the report of its losses |
//! | `timers.rs` | the election timeout, and the timers that depend on it |
//! | `leader.rs` | the leader's duties: tenures, changes of membership, and the transfer of leadership |
//! | `deficits.rs` | finds the members that are too slow to catch up |
//! | `view.rs`, `report.rs` | what the replicas know about each other |
//! | `plan.rs`, `status.rs` | decisions and status, as functions of that knowledge |

mod admin;
mod deficits;
mod file;
mod leader;
mod observer;
mod participant;
mod plan;
mod replica;
mod report;
mod rollback;
mod status;
mod supervisor;
mod tenure;
#[cfg(test)]
mod tests;
mod timers;
mod view;

pub use admin::{move_replica, query_status};
pub use file::{DEFAULT_PORT, SetFile};
pub use replica::{Replica, ReplicaConfig};
pub use tenure::Tenure;
