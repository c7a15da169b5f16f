//! Published matching algorithms, for benchmarks and differential tests. Their sources are in `src/algorithms`.
//!
//! | name | algorithm | file |
//! | --- | --- | --- |
//! | `naive`, `naive-rows` | a scan over encoded predicates, with a cache-friendly layout | `naive.rs` |
//! | `counting` | Yan, Garcia-Molina 1994 | `counting.rs` |
//! | `enindex-letter` | Cui et al. 2016, algorithm 4 exactly as published | `enindex.rs` |
//! | `enindex` | Enindex with colours, evaluating each predicate once per event | `memoised_enindex/` |
//! | `ppsmtboad`, `ppsmtboad-parallel` | Zhang, Gao, Zeng | `ppsmtboad.rs` |
//! | `carzaniga` | Carzaniga, Rosenblum, Wolf 2001: SIENA's poset | `carzaniga.rs` |
//! | `k-index` | Whang et al. 2009 | `k_index.rs` |
//! | `be-tree` | Sadoghi, Jacobsen 2011 | `be_tree.rs` |
//! | `opindex` | Zhang, Chan, Tan 2014 | `opindex.rs` |
//! | `rein` | Qian et al. 2014 | `rein.rs` |
//! | `scan` | `enroute-matcher`'s naive scan, the reference for tests | `matcher.rs` |
//! | `enroute` | `enroute-matcher`'s Enindex, which brokers use | `matcher.rs` |
//!
//! # Common design
//!
//! The papers assume one value type and a few operators. Enroute has four value types, and a constraint can be any set
//! of values, presence or absence. These rules ensure that each algorithm is measured on the problem that it was
//! designed for:
//!
//! - Each pair of attribute and type is a small number, a *slot*. Each value is an order-preserving 64-bit code
//!   (`index/code.rs`, `index/coded.rs`). An event is encoded once, into an array indexed by slot.
//! - A filter is a disjunction of conjunctions. Each conjunction is indexed separately, and a subscription is reported
//!   once.
//! - A predicate that an algorithm does not support is dropped from its index, or widened to an interval. The index
//!   then returns candidates, and `Conjunction::matches` verifies them. Verification also handles whatever codes cannot
//!   express exactly: patterns, integers beyond 2^53, strings longer than seven bytes, sets of several types, and
//!   expressions. Each algorithm's module lists what else it leaves to verification.
//!
//! ```
//! use enroute_baselines::{Engine, all};
//! use enroute_filter::{Event, Filter};
//! use enroute_matcher::SubscriptionId;
//!
//! let event = Event::builder().attribute("delay", 75).build().unwrap();
//! for mut engine in all() {
//!     engine.insert(SubscriptionId(1), &Filter::parse("delay >= 60").unwrap());
//!     let mut found = Vec::new();
//!     engine.matches(&event, &mut found);
//!     assert_eq!(found, [SubscriptionId(1)], "{}", engine.name());
//! }
//! ```

mod algorithms;
mod index;
#[cfg(test)]
mod samples;

use algorithms::matcher::MatcherAdapter;
use algorithms::{be_tree, carzaniga, counting, enindex, k_index, memoised_enindex, naive, opindex, ppsmtboad, rein};
use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, NaiveScan, SubscriptionId};
use index::{Index, Indexed};

/// The common interface of all matching algorithms.
pub trait Engine {
    /// The algorithm's name on the command line.
    fn name(&self) -> &'static str;

    /// Adds a subscription. Returns false and changes nothing if the id already exists.
    fn insert(&mut self, id: SubscriptionId, filter: &Filter) -> bool;

    /// Removes a subscription. Returns false if the id is unknown.
    fn remove(&mut self, id: SubscriptionId) -> bool;

    /// Replaces the contents of `out` with the subscriptions that the event matches, each once, in any order.
    fn matches(&mut self, event: &Event, out: &mut Vec<SubscriptionId>);

    /// Number of subscriptions.
    fn len(&self) -> usize;

    /// Whether there is no subscription.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Estimates the bytes in use. Takes time linear in the number of subscriptions.
    fn memory_usage(&self) -> usize;
}

/// Creates one engine of every kind. The first is the reference, `scan`.
pub fn all() -> Vec<Box<dyn Engine>> {
    vec![
        Box::new(MatcherAdapter::<NaiveScan>::default()),
        Box::new(MatcherAdapter::<Enindex>::default()),
        new::<naive::Naive<true>>(),
        new::<naive::Naive<false>>(),
        new::<counting::Counting>(),
        Box::new(memoised_enindex::Enindex::default()),
        new::<enindex::Enindex>(),
        new::<ppsmtboad::Ppsmtboad<false>>(),
        new::<ppsmtboad::Ppsmtboad<true>>(),
        new::<carzaniga::Poset>(),
        new::<k_index::KIndex>(),
        new::<be_tree::BeTree>(),
        new::<opindex::OpIndex>(),
        new::<rein::Rein>(),
    ]
}

/// Creates the engine with this name.
pub fn engine(name: &str) -> Option<Box<dyn Engine>> {
    all().into_iter().find(|engine| engine.name() == name)
}

fn new<I: Index + 'static>() -> Box<dyn Engine> {
    Box::new(Indexed::<I>::default())
}
