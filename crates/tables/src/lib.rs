//! Tables for millions of items. They grow incrementally, so that no insertion copies a whole table.
//!
//! At that size, a lookup mostly waits for memory. A caller can [`prefetch`] many addresses first, so that the waits
//! overlap.
//!
//! The filter, matcher, covering and broker crates share this crate, including its [sorting](Order). Applications do
//! not need it.

mod cache;
mod directory;
mod flat;
mod hash;
mod order;
mod pages;
pub mod sorted;

pub use cache::{prefetch, prefetch_all};
pub use directory::Directory;
pub use flat::{Flat, Item};
pub use hash::{fold, hash_number};
pub use order::Order;
pub use pages::Pages;
pub use sorted::{SortedMap, SortedSet};
