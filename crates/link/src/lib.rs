//! The rules that decide which bytes a link between brokers carries, and when: its send window, its compression and its
//! heartbeats. This crate is internal to Enroute, and its API may change in any release.
//!
//! It has no sockets and no clock. The node applies it to connections and the simulator to virtual links, so a
//! prediction cannot drift away from the product.

#![doc(hidden)]

pub mod compression;
pub mod keep_alive;
pub mod urgent;
pub mod window;

use std::ops::{Add, Sub};
use std::time::Duration;

/// A reading of the caller's clock.
pub trait Moment: Copy + Ord + Add<Duration, Output = Self> + Sub<Output = Duration> {}

impl<T: Copy + Ord + Add<Duration, Output = T> + Sub<Output = Duration>> Moment for T {}
