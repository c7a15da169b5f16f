//! Released types that Enroute itself does not use.

pub mod sorted;
