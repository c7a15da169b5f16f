//! Data structures that several subsystems use. None of them knows a subsystem.

mod batch_match;
mod cleanup;
mod consumer;

pub(crate) use batch_match::Ahead;
pub use cleanup::Room;
pub(crate) use consumer::{Wanted, Window, is_over};
