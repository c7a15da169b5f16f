//! Decides whether filters cover or overlap each other, so that brokers can announce fewer of them.
//!
//! The forest comes from SIENA's poset of filters, and its index from the predicate trees of PPSMTBOAD.
//! `docs/design/papers.md` in the repository leads from each idea of those papers to its code.
//!
//! Filter `f` **covers** `g` if every event that matches `g` also matches `f`. A broker that has announced `f` need not
//! announce `g`. Two filters **overlap** if some event could match both. A publisher that advertises `f` is irrelevant
//! to a subscriber of `g` unless they overlap. [`covers`] and [`overlaps`] compare conjunctions, [`filter_covers`] and
//! [`filter_overlaps`] compare filters, and [`relation`] classifies a pair of filters.
//!
//! A wrong `true` from `covers` would lose events, while a wrong `false` only costs traffic. For `overlaps` the reverse
//! holds. In undecided cases `covers` therefore returns `false` and `overlaps` returns `true`.
//!
//! # What is decided
//!
//! - **Conjunctions without patterns** are decided exactly. `f` covers `g` if `g` is at least as strict on every
//!   attribute that `f` constrains. They overlap unless their constraints on some attribute are disjoint.
//! - **Filters without patterns** are decided exactly, even if it takes several conjunctions of `f` to cover one of
//!   `g`: `a < 5 AND b = 1 OR a >= 5` covers `b = 1 AND a > 0`. The search is bounded, so filters with very many
//!   conjunctions over the same attributes may remain undecided.
//! - **Patterns** (`SUFFIX`, `CONTAINS` and general `LIKE`, but not `PREFIX`, which is an interval) are compared
//!   exactly as sets of strings while a bounded search suffices. This includes negations and combinations with other
//!   patterns, intervals and values. The search gives up on patterns longer than 127 characters, on many `_` after a
//!   `%` (`%a____________`), and on many patterns or values on one attribute. It then compares pattern by pattern; if
//!   both sets have hundreds of patterns, only equal sets cover each other.
//! - [`covers`] also misses two cases regardless of size: when only the search would show that the patterns of `g`
//!   contradict each other, and when the intervals around the patterns of `g` extend beyond `f` although no matching
//!   string does (`s IN ('a', 'b', 'c')` and `s LIKE '_' AND s BETWEEN 'a' AND 'cz'`). [`relation`] reports whether a
//!   result is certain, by searching for an event that proves it.
//! - **Expressions** (`price * quantity > 1000`) are compared syntactically. Each expression in `f` must also appear in
//!   `g`, with the same or fewer accepted values. There is no algebra: `a + 1 > 2` does not cover `a > 1`. This
//!   includes tests on arrays: quantifiers are compared only if their bodies are equal, and two memberships overlap.
//! - **Marks**, by which brokers announce expressions, are ordinary `IS NULL` constraints here. A conjunction with a
//!   mark covers only conjunctions with the same mark, and merging either keeps a mark or drops it, which only widens.
//!
//! `covers` is reflexive, and it is transitive wherever it is exact.
//!
//! # The forest
//!
//! A [`Forest`] orders the conjunctions of many owners by covering. Its roots are the conjunctions that no other one
//! covers, and they are all that a broker must announce. Each change reports which roots were added and removed.
//!
//! The cost of a change depends little on the size of the forest, because roots are indexed by attribute, in a sorted
//! list of predicates that is also ordered by covering (see [`Forest::predicates`]). A look-up examines at most a few
//! hundred candidates if one constraint is selective: a single value, an interval, a prefix or `<>`. Lists and patterns
//! that cover a new conjunction are found by hashes of their values and literals. The index cannot narrow down wide
//! overlapping intervals, or the roots that a new list or pattern covers. Such candidates are examined one by one
//! unless another constraint separates them, as are all conjunctions with more than 256 constraints, or with nothing
//! but expressions that need no attribute. Among hundreds of lists or patterns that search is cut short, so a covered
//! conjunction may remain a root.
//!
//! [`Joined`] maintains the combined roots of two forests.
//!
//! # Merging
//!
//! [`Merging`] reduces the number of announced filters further, either without changing what matches or by accepting a
//! bounded share of false positives.

mod budget;
#[cfg(test)]
mod domain;
mod forest;
mod index;
mod merge;
mod relation;

pub use forest::joined::{Joined, Part};
pub use forest::summary::{PredicateShape, PredicateSummary, RootSummary};
pub use forest::{Forest, RootChange, RootDifference};
pub use merge::{Budget, Merging, MergingConfig};
pub use relation::{Kind, Relation, covers, filter_covers, filter_overlaps, overlaps, relation};
