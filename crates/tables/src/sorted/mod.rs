//! An ordered map and an ordered set that compile to little code.
//!
//! They have the methods, the iteration order and the serialised form of the standard `BTreeMap` and `BTreeSet`. The
//! compiler generates those anew for each pair of key and value types, and a broker has more than a hundred such pairs.
//! See docs/decisions/0059-sorted-maps.md.
//!
//! A map is a list of sorted chunks. A lookup takes logarithmic time. An insertion or a removal also shifts part of one
//! chunk, which holds up to 32 entries in a small map and about 200 in a map of a million.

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
