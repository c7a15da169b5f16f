//! The limits that an invitation places on the events of a broker.

use crate::envelope::reserved::attribute::REVOCATION_PREFIX;
use enroute_filter::{Event, Filter};

/// What a broker may publish and get, with its clients and the leaf brokers below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bound {
    /// Others take only events from it that match this.
    pub publish: Filter,
    /// Others send it only events that match this.
    pub subscribe: Filter,
}

impl Bound {
    /// Whether an event may come from the broker.
    pub fn may_publish(&self, event: &Event) -> bool {
        self.publish.matches(event) || is_revocation(event)
    }

    /// Whether an event may go to the broker.
    pub fn may_get(&self, event: &Event) -> bool {
        self.subscribe.matches(event) || is_revocation(event)
    }
}

/// Whether an event only tells brokers who is out of the network, or asks for that.
pub fn is_revocation(event: &Event) -> bool {
    let mut names = event.attributes().map(|(name, _)| name).peekable();
    names.peek().is_some() && names.all(|name| name.starts_with(REVOCATION_PREFIX))
}
