//! The simulated network: links, their connections and their faults.

pub(crate) mod impairments;
pub(crate) mod leaf;
mod lifecycle;
pub(crate) mod link;
mod round_trip;
mod signatures;
mod spoofing;
