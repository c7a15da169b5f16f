//! An ordered map and an ordered set for programs that were written against release 0.1.2. Use `BTreeMap` and
//! `BTreeSet` instead, as all crates of Enroute do.
//!
//! These types cannot wrap the standard ones: methods such as `pop_first`, `retain` and those of [`Entry`] were
//! released without the bound `K: Ord`, which a B-tree requires.
//!
//! The types here have the common methods of the standard ones, and the same order and serialised form. Their iterators
//! do not know their length, and a range that ends before its start is empty instead of causing a panic.
//!
//! A map is a list of sorted chunks. A lookup takes logarithmic time. An insertion or a removal also shifts part of one
//! chunk, which holds up to 32 entries in a small map and a few hundred in a map of a million.

mod chunks;
mod entry;
mod iter;
mod map;
mod serialize;
mod set;
#[cfg(test)]
mod tests;

pub use entry::{Entry, OccupiedEntry, VacantEntry};
pub use iter::{IntoIter, IntoKeys, IntoValues, Iter, IterMut, Keys, Values, ValuesMut};
pub use map::SortedMap;
pub use set::SortedSet;
