//! The keys by which indexes find sets of values. This module is internal to Enroute, and may change in any release.
//!
//! Every value of a set has one of the set's keys. Other values may have one too, so an index verifies what it finds.
//!
//! - `cells` serve single values, lists, narrow ranges and prefixes.
//! - `literals` serve patterns in the covering forest.
//! - `searches` serve patterns, regular expressions, words, folded strings and `ANY` in the matcher.
//! - `bodies` serve an `ANY` that has a range or several tests.
//! - A [`Threshold`] serves the quantifiers that differ only in the number with which they compare.
//! - `entries` give the alternatives of a nested filter their own keys.
//!
//! Any other test on an expression gets its keys from its [bounds](crate::FormulaTest::bounds).

mod arrays;
mod bodies;
mod cells;
mod conditions;
mod entries;
mod literals;
mod search;
mod tree;

pub use crate::formula::{Extreme, Threshold, Walk};
pub use arrays::Scope;
pub use bodies::Body;
pub use cells::{Cell, Grid, Grids, cells};
pub use conditions::{add_bound, describe_keys, is_computed_equality, is_computed_key, is_scanned};
pub use entries::entries;
pub(crate) use literals::string_literals;
pub use literals::{literals, pattern_literals};
pub(crate) use search::Needed;
pub use search::{Form, Search, Searched, searches};
pub(crate) use tree::{END, START};
pub use tree::{Literal, Tree, frames};

/// Returns the length of a prefix that all strings from `first` up to the exclusive `end` share. It may end inside a
/// character.
fn shared_bytes(first: &str, end: &str) -> usize {
    let (first, end) = (first.as_bytes(), end.as_bytes());
    let common = first.iter().zip(end).take_while(|(a, b)| a == b).count();
    // The strings with the prefix `ab` end at `ac`.
    let ends_prefix = matches!((first.get(common), &end[common..]), (Some(byte), [next]) if byte + 1 == *next);
    common + usize::from(ends_prefix)
}
