//! The messages that other tasks send to the event loop and to the swarm task.

pub(crate) mod event_loop;
pub(crate) mod swarm;
