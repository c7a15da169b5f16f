//! Tables for millions of items. They grow incrementally, so that no insertion copies a whole table.
//!
//! At that size, a lookup mostly waits for memory. A caller can [`prefetch`] many addresses first, so that the waits
//! overlap.
//!
//! This crate also has [sorting](Order) that compiles to little code. The other crates of Enroute share it, and
//! applications do not need it.

mod cache;
mod directory;
mod flat;
mod hash;
mod multimap;
mod order;
mod pages;

pub use cache::{prefetch, prefetch_all};
pub use directory::Directory;
pub use flat::{Flat, Item};
pub use hash::{fold, hash_number};
pub use multimap::Multimap;
pub use order::Order;
pub use pages::Pages;
