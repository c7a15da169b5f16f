//! Replicated brokers: three processes that act as one broker.

mod error;
mod machine;
mod store;
mod types;

pub use error::Error;
pub use types::ReplicaId;
