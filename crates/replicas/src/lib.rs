//! Replicated brokers: three processes that act as one broker.

mod error;
mod machine;
mod net;
mod relay;
mod store;
mod types;

pub use error::Error;
pub use relay::RelayLink;
pub use store::{Detached, backup, detach, is_replica};
pub use types::ReplicaId;
