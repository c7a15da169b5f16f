//! An ordered map and an ordered set that compile to little code.
//!
//! The compiler generates the standard `BTreeMap` and `BTreeSet` again for each pair of key and value types, and a
//! broker has more than a hundred such pairs.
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
