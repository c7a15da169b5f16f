//! Tests of the protocol core through its public API, as a driver uses it.

mod administration;
mod bounds;
mod costs;
mod durable;
mod gaps;
mod gone;
mod groups;
mod invariants;
mod leaf_streams;
mod leases;
mod leaves;
mod letters;
mod lives;
mod merging;
mod parts;
mod patience;
mod reliable;
mod replay;
mod replay_gaps;
mod requests;
mod scopes;
mod shared;
mod status;
mod support;
mod trace;
mod transcript;
