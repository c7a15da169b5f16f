//! Tables for millions of items. They grow piece by piece, so that no insertion waits for a whole table to be copied.
//!
//! At that size a look-up mostly waits for memory. So a caller can [ask](prefetch) for many places first, and wait for all of them once.
//!
//! Filters, the matcher, the covering forest and the broker's core share this crate, and [sort](Order) by it. Programs have no use for it.

mod cache;
mod directory;
mod flat;
mod hash;
mod order;
mod pages;

pub use cache::{prefetch, prefetch_all};
pub use directory::Directory;
pub use flat::{Flat, Item};
pub use hash::{fold, hash_number};
pub use order::Order;
pub use pages::Pages;
