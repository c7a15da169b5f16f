//! Finds the subscriptions that match an event.
//!
//! `docs/design/papers.md` in the repository leads from each idea of the papers Enindex and PPSMTBOAD to its code.
//!
//! A subscription is a [`Filter`](enroute_filter::Filter) with an id and an owner. In a broker, the owners are clients
//! and other brokers. There are two engines with the same methods: `matches` returns the matching subscriptions, and
//! `interested` returns their owners.
//!
//! - [`Enindex`] is the index that brokers use. It is based on Cui, Wu, Zhou et al. (Knowledge-Based Systems 110,
//!   2016), but its keys are predicates rather than attributes. `engine/mod.rs` describes the design.
//! - [`NaiveScan`] tests every filter in turn, and is the reference for tests.
//!
//! `enroute-baselines` has the index as published, and other algorithms from the literature.
//!
//! Matching takes `&self` and keeps its mutable state in a [`Scratch`], so threads can share an engine if each has its
//! own scratch.
//!
//! ```
//! use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter};
//! use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
//!
//! let mut index = Enindex::new();
//! let late = Conjunction::new([Constraint::compare("dep_delay", Comparison::Ge, 60)]).unwrap();
//! index.insert(SubscriptionId(1), Owner(7), &Filter::from(late));
//!
//! let event = Event::builder().attribute("dep_delay", 75).build().unwrap();
//! let mut scratch = Scratch::default();
//! let mut ids = Vec::new();
//! index.matches(&event, &mut scratch, &mut ids);
//! assert_eq!(ids, [SubscriptionId(1)]);
//! ```

// The unit tests share a fixture with the integration tests, which refer to this crate by name.
#[cfg(test)]
extern crate self as enroute_matcher;
#[cfg(test)]
#[path = "../tests/it/checked.rs"]
mod checked;
mod engine;
mod naive;
mod parallel;
mod scratch;

pub use engine::Enindex;
pub use naive::NaiveScan;
pub use parallel::answer_all;
pub use scratch::Scratch;

/// Identifies a subscription. Ids are unique within an engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct SubscriptionId(pub u64);

/// Identifies the owner of a subscription, such as a client. [`Enindex::interested`] reports owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Owner(pub u64);
