//! Subscription handles, which replace the names in a delivery that matches many subscriptions.

use smallvec::SmallVec;
use std::sync::Arc;

/// The subscriptions of one client that match an event, as handles.
///
/// A handle is a small number that the broker assigns to a subscription. It is local to the client's connection, and is
/// reused after the subscription is removed. The first delivery that lists a subscription defines its handle, and the
/// definition holds for all later deliveries until another one replaces it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Handles {
    /// The handles of the matching subscriptions, each once and in arbitrary order.
    pub matching: SmallVec<u32, 4>,
    /// New handles and their subscriptions' names. The client needs them even if this delivery is dropped.
    pub definitions: Vec<(u32, Arc<str>)>,
}

/// The subscriptions of one client that an event matches. Only this project's crates use it, and it may change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MatchedSubscriptions {
    /// Their names, sorted.
    Names(Arc<[Arc<str>]>),
    /// Their handles.
    Handles(Box<Handles>),
}
