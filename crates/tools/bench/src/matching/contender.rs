//! A common interface for the engines under test, which keeps input conversion out of the timed sections.

use crate::workload::Kind;
use enroute_baselines::Engine;
use enroute_filter::{Event, Filter};
use enroute_matcher::SubscriptionId;

/// An engine under test. [`load`](Contender::load) and [`prepare`](Contender::prepare) convert inputs to the engine's
/// format and are not timed.
pub trait Contender {
    /// Replaces the current batch of subscriptions without inserting any. An empty batch frees the previous one.
    fn load(&mut self, batch: Vec<(SubscriptionId, Filter)>);
    /// Inserts the subscription at this index of the batch.
    fn insert(&mut self, index: usize);
    /// Removes a subscription.
    fn remove(&mut self, id: SubscriptionId);
    /// Converts the events. Call this again after inserting subscriptions.
    fn prepare(&mut self, events: &[Event]);
    /// Replaces the contents of `out` with the subscriptions that match the event at this index, in any order.
    fn matches(&mut self, event: usize, out: &mut Vec<SubscriptionId>);
    /// Whether the engine can still match after a removal.
    fn survives_removal(&self) -> bool {
        true
    }
}

/// The production engine.
pub const ENROUTE: &str = "enroute";
/// The optimised scan that an index has to beat.
pub const NAIVE: &str = "naive";
/// The simplest scan, which is the reference for correctness.
pub const SCAN: &str = "scan";
/// The external `a-tree` crate.
pub const A_TREE: &str = "a-tree";

/// The command-line names of all engines.
pub fn names() -> Vec<&'static str> {
    let mut names: Vec<&'static str> = enroute_baselines::all().into_iter().map(|engine| engine.name()).collect();
    if cfg!(feature = "a-tree") {
        names.push(A_TREE);
    }
    names
}

/// Parses an engine's name on the command line.
pub(crate) fn parse_name(text: &str) -> Result<&'static str, String> {
    names().into_iter().find(|name| *name == text).ok_or_else(|| format!("known are {}", names().join(", ")))
}

/// Creates an empty engine, or returns `None` if the name is not in [`names`]. Only a-tree needs `attributes`.
pub fn open(name: &str, attributes: &[(String, Kind)]) -> Option<Box<dyn Contender>> {
    #[cfg(feature = "a-tree")]
    if name == A_TREE {
        return Some(Box::new(crate::atree::ATreePeer::new(attributes)));
    }
    let _ = attributes;
    let engine = enroute_baselines::engine(name)?;
    Some(Box::new(Direct { engine, batch: Vec::new(), events: Vec::new() }))
}

/// An engine that needs no conversion of filters and events.
struct Direct {
    engine: Box<dyn Engine>,
    batch: Vec<(SubscriptionId, Filter)>,
    events: Vec<Event>,
}

impl Contender for Direct {
    fn load(&mut self, batch: Vec<(SubscriptionId, Filter)>) {
        self.batch = batch;
    }

    fn insert(&mut self, index: usize) {
        let (id, filter) = &self.batch[index];
        assert!(self.engine.insert(*id, filter), "each subscription is inserted once");
    }

    fn remove(&mut self, id: SubscriptionId) {
        assert!(self.engine.remove(id), "only what is there is removed");
    }

    fn prepare(&mut self, events: &[Event]) {
        self.events = events.to_vec();
    }

    fn matches(&mut self, event: usize, out: &mut Vec<SubscriptionId>) {
        self.engine.matches(&self.events[event], out);
    }
}
